//! Keeps a checkpoint together with its acknowledgements although the timer reorders them.
//!
//! The timer postpones each record that it cannot download from tiered storage. An acknowledgement can then reach the
//! revive topic before its checkpoint, or long after it. That happens only to a pop whose checkpoint has left the local log.

use std::collections::HashMap;

use store::Store;

use crate::consume::pop::clock::Timestamp;
use crate::produce::timer::Timer;

/// Says which records the timer may have reordered.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Reordering {
    /// The checkpoints of pops until this time may have left the local log.
    evicted_until: Option<Timestamp>,
    /// Whether the timer may still hold postponed records.
    pub(super) has_postponed_records: bool,
}

impl Reordering {
    pub(super) fn observe(store: &Store, timer: &Timer) -> Reordering {
        let has_postponed_records = timer.oldest_postponed().is_some();
        let has_evicted = store.is_tiered() && store.log_range().start > 0;
        let evicted_until = has_evicted.then(|| Timestamp(store.first_local_store_time().unwrap_or(i64::MAX)));
        Reordering { evicted_until, has_postponed_records }
    }

    /// Whether the records of a pop may arrive in any order.
    pub(super) fn affects(self, pop_time: Timestamp) -> bool {
        Some(pop_time) <= self.evicted_until
    }

    /// Whether the timer may still hold an acknowledgement of a pop whose time is over.
    pub(super) fn delays(self, pop_time: Timestamp) -> bool {
        self.has_postponed_records && self.affects(pop_time)
    }
}

/// The acknowledgements whose checkpoint may follow, by its key.
#[derive(Debug, Default)]
pub(super) struct EarlyAcks(HashMap<String, EarlyAck>);

#[derive(Debug)]
struct EarlyAck {
    revive_offset: i64,
    message_offsets: Vec<i64>,
}

impl EarlyAcks {
    pub(super) fn add(&mut self, key: &str, revive_offset: i64, message_offset: i64) {
        let ack = self.0.entry(key.to_owned()).or_insert(EarlyAck { revive_offset, message_offsets: Vec::new() });
        ack.message_offsets.push(message_offset);
    }

    /// Removes the acknowledgements of a checkpoint, and returns the offsets of their messages.
    pub(super) fn take(&mut self, key: &str) -> Vec<i64> {
        self.0.remove(key).map(|ack| ack.message_offsets).unwrap_or_default()
    }

    /// Forgets the acknowledgements before a revive offset.
    pub(super) fn forget_before(&mut self, revive_offset: i64) {
        self.0.retain(|_, ack| ack.revive_offset >= revive_offset);
    }

    /// Returns the revive offset of the first acknowledgement.
    pub(super) fn first(&self) -> Option<i64> {
        self.0.values().map(|ack| ack.revive_offset).min()
    }
}
