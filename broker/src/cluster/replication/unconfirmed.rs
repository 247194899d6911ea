//! A shadow appends a record of a master with controllers only when all in-sync replicas have it. An election therefore
//! removes nothing that the shadow has, and the shadow needs neither epochs nor truncation.

use std::collections::VecDeque;

/// The shadow closes its connection when more bytes wait.
const MAX_BYTES: u64 = 32 << 20;

/// Holds adjacent runs of whole records, each with its log offset.
#[derive(Default)]
pub(super) struct Unconfirmed(VecDeque<(u64, Vec<u8>)>);

impl Unconfirmed {
    pub(super) fn push(&mut self, offset: u64, records: &[u8]) -> Result<(), String> {
        if self.0.front().is_some_and(|(first, _)| offset - first > MAX_BYTES) {
            return Err("the replicas of the source do not confirm its messages".to_owned());
        }
        self.0.push_back((offset, records.to_vec()));
        Ok(())
    }

    /// Removes the oldest run if it ends at or before the confirm offset.
    pub(super) fn pop(&mut self, confirm_offset: u64) -> Option<(u64, Vec<u8>)> {
        self.0.front().filter(|(offset, records)| offset + records.len() as u64 <= confirm_offset)?;
        self.0.pop_front()
    }
}
