//! Consume queues that a Java broker keeps in RocksDB: all of them with `storeType=defaultRocksDB`, the light queues
//! with `combineCQUseRocksdbForLmq`. Their files are missing or stale.
//!
//! Recovery rebuilds such queues from the commit log. One whose messages have all expired would restart at 0, before the
//! offsets of its groups, so its next offset is imported. The column family `offset` has the last message of each queue:
//!
//! | | |
//! | --- | --- |
//! | key | length of the topic (4 bytes), 1, topic, 1, `max`, 1, queue id (4 bytes) |
//! | value | log offset, queue offset (8 bytes each) |
//!
//! The database is only read.

use std::path::{Path, PathBuf};

use config::system_names::CHECKPOINT_TOPIC;
use rocksdb_files::{Database, Records};

use crate::error::StoreError;
use crate::queue::QueueTable;
use crate::topic_dir;

/// Where the database can be; the second is that of `useSeparateStorePathForRocksdbCQ`.
const DIRECTORIES: [&str; 2] = ["consumequeue", "consumequeue_rocksdb"];
/// The memory limit for a column family.
const MAX_BYTES: u64 = 4 << 30;
/// The database for scheduled messages, transactions and the index. Java creates it even if it uses none of them.
pub(crate) const MESSAGE_DATABASE: &str = "rocksdbstore";

/// Reads a column family of [`MESSAGE_DATABASE`], without locking it; empty if either is missing.
pub(crate) fn read_message_family(root: &Path, family: &str) -> Result<Records, StoreError> {
    let path = root.join(MESSAGE_DATABASE);
    if !path.join("CURRENT").is_file() {
        return Ok(Records::new());
    }
    let contents = Database::peek(&path, MAX_BYTES, Some(family)).map_err(|error| {
        let hint = "If the Java broker used neither timerRocksDBEnable nor transRocksDBEnable, move the directory away";
        let source = std::io::Error::other(format!("cannot read the column family {family}: {error}. {hint}"));
        StoreError::Io { path, source }
    })?;
    Ok(contents.into_values().next().unwrap_or_default())
}

/// The RocksDB database with a store's consume queues.
pub(crate) struct RocksDbQueues {
    directory: PathBuf,
}

impl RocksDbQueues {
    /// Finds the database of the store in `root`.
    pub(crate) fn find(root: &Path) -> Option<Self> {
        let mut directories = DIRECTORIES.iter().map(|name| root.join(name));
        directories.find(|directory| directory.join("CURRENT").is_file()).map(|directory| Self { directory })
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Topic, id and next offset of the queues whose messages are all before `log_start`.
    pub(crate) fn expired(&self, log_start: u64) -> Result<Vec<(String, i32, i64)>, StoreError> {
        if log_start == 0 {
            return Ok(Vec::new());
        }
        let records = Database::read_family(&self.directory, MAX_BYTES, "offset").map_err(|error| {
            let hint = "To start without them, move the directories consumequeue and consumequeue_rocksdb away: all \
                        queues are then rebuilt from the commit log, and those without messages restart at offset 0";
            let source = std::io::Error::other(format!("cannot read the queue offsets in RocksDB: {error}. {hint}"));
            StoreError::Io { path: self.directory.clone(), source }
        })?;
        let found = records.iter().filter_map(|(key, value)| queue_of(key).zip(message_of(value)));
        let is_expired = |((topic, id), (phys, _)): &((&str, i32), (u64, i64))| {
            *phys < log_start && *topic != CHECKPOINT_TOPIC && topic_dir::is_possible(topic.as_bytes(), *id)
        };
        Ok(found.filter(is_expired).map(|((topic, id), (_, last))| (topic.to_owned(), id, last + 1)).collect())
    }

    /// Lets queues without messages continue at their next offset in the database. Returns the number of changed
    /// queues. A queue that has messages, or is further already, stays as it is: the database may be stale.
    pub(crate) fn import_next_offsets(&self, queues: &QueueTable, log_start: u64) -> Result<usize, StoreError> {
        let mut imported = 0;
        for (topic, id, next) in self.expired(log_start)? {
            if let Some(queue) = queues.get(&topic, id) {
                if queue.min_offset() < queue.max_offset() || queue.max_offset() >= next {
                    continue;
                }
                queues.delete_queue(&queue)?;
            }
            let queue = queues.get_or_create(&topic, id);
            queue.begin_empty(next)?;
            queue.flush()?;
            imported += 1;
        }
        Ok(imported)
    }
}

/// Topic and queue id of a key for a last message.
fn queue_of(key: &[u8]) -> Option<(&str, i32)> {
    let (length, rest) = key.split_first_chunk()?;
    let (topic, rest) = rest.strip_prefix(&[1])?.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    let id = rest.strip_prefix(b"\x01max\x01")?.try_into().ok()?;
    Some((std::str::from_utf8(topic).ok()?, i32::from_be_bytes(id)))
}

/// Log offset and queue offset of a message.
fn message_of(value: &[u8]) -> Option<(u64, i64)> {
    let (phys, last) = value.split_first_chunk()?;
    let last = i64::from_be_bytes(last.try_into().ok()?);
    // No queue is longer. A damaged number would name impossible files.
    (0..1 << 48).contains(&last).then_some((u64::from_be_bytes(*phys), last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_records_name_a_queue() {
        let key = b"\x00\x00\x00\x02\x01T1\x01max\x01\x00\x00\x00\x07";
        assert_eq!(queue_of(key), Some(("T1", 7)));
        assert!((0..key.len()).all(|end| queue_of(&key[..end]).is_none()));
        assert_eq!(queue_of(b"\x00\x00\x00\x02\x01T1\x01min\x01\x00\x00\x00\x07"), None);
        assert_eq!(queue_of(b"\xff\xff\xff\xff\x01T1\x01max\x01\x00\x00\x00\x07"), None);
        let value = [[0, 0, 0, 0, 0, 0, 0, 5], [0, 0, 0, 0, 0, 0, 0, 9]].concat();
        assert_eq!((message_of(&value), message_of(&value[1..]), message_of(&[255; 16])), (Some((5, 9)), None, None));
    }
}
