//! Scheduled messages that a Java broker with `timerRocksDBEnable` tracks in RocksDB instead of the timer wheel.
//!
//! The messages are in the timer topic. The column family `timer` of `rocksdbstore` has, big-endian:
//!
//! | key | value |
//! | --- | --- |
//! | delivery time in ms (8 bytes), unique key | size (4) and commit log offset (8) of the message |
//! | `timeline_checkpoint` | the time in ms before which all messages were delivered (8) |
//! | `sys_topic_scan_offset_checkpoint` | the offset of the next message to read from the timer topic (8) |
//!
//! A recall deletes its entry at once, a delivery only much later.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rocksdb_files::Records;

use crate::dirs::sync_parent;
use crate::error::{StoreError, io_error};
use crate::rocksdb_queues::{MESSAGE_DATABASE, read_message_family};

const DELIVERED_UNTIL: &[u8] = b"timeline_checkpoint";
const NEXT_OFFSET: &[u8] = b"sys_topic_scan_offset_checkpoint";

/// The state of Java's RocksDB timer engine; empty if it was never used.
#[derive(Debug)]
pub struct RocksDbTimers {
    directory: PathBuf,
    pending: BTreeSet<u64>,
    next_offset: i64,
}

impl RocksDbTimers {
    /// Reads the state from the store in `root`, without changing anything.
    ///
    /// # Errors
    /// The database cannot be read.
    pub fn read(root: &Path) -> Result<Self, StoreError> {
        Ok(Self::decode(root.join(MESSAGE_DATABASE), &read_message_family(root, "timer")?))
    }

    fn decode(directory: PathBuf, records: &Records) -> Self {
        let number = |key| records.get(key).and_then(|value| value[..].try_into().ok()).map_or(0, i64::from_be_bytes);
        let delivered_until = number(DELIVERED_UNTIL);
        let pending = records.iter().filter_map(|(key, value)| {
            let due = i64::from_be_bytes(*key.first_chunk()?);
            let phys = u64::from_be_bytes(value.get(4..)?.try_into().ok()?);
            (due >= delivered_until).then_some(phys)
        });
        Self { directory, pending: pending.collect(), next_offset: number(NEXT_OFFSET) }
    }

    /// The commit log offsets of the messages that were neither delivered nor recalled.
    pub fn pending(&self) -> &BTreeSet<u64> {
        &self.pending
    }

    /// The engine has processed the timer topic up to this offset.
    pub fn next_offset(&self) -> i64 {
        self.next_offset
    }

    /// Renames the database, so that after a rollback Java does not deliver its messages a second time.
    ///
    /// # Errors
    /// The directory cannot be renamed.
    pub fn retire(self) -> Result<(), StoreError> {
        let retired = self.directory.with_extension("taken-over");
        let removed = match fs::remove_dir_all(&retired) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        };
        removed
            .and_then(|()| fs::rename(&self.directory, &retired))
            .and_then(|()| sync_parent(&retired))
            .map_err(|source| io_error(&self.directory, source))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_from_the_checkpoint_on_are_pending() {
        let entry = |due: i64, phys: u64| {
            ([&due.to_be_bytes()[..], b"key"].concat(), [&[0, 0, 0, 99][..], &phys.to_be_bytes()].concat())
        };
        let mut records = Records::from([entry(1999, 1), entry(2000, 2), entry(9000, 3), (vec![1], vec![2])]);
        let decode = |records: &Records| {
            let timers = RocksDbTimers::decode(PathBuf::new(), records);
            (Vec::from_iter(timers.pending), timers.next_offset)
        };
        assert_eq!(decode(&records), (vec![1, 2, 3], 0));
        records.insert(DELIVERED_UNTIL.into(), 2000_i64.to_be_bytes().into());
        records.insert(NEXT_OFFSET.into(), 7_i64.to_be_bytes().into());
        assert_eq!(decode(&records), (vec![2, 3], 7));
    }
}
