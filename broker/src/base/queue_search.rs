//! Finds the records of a queue in the commit log, and their store times.

use std::time::Duration;

use store::clock::now_millis;
use store::{Queue, ReadError, RecordSlice, Store};

/// The record at a queue offset for the replay of a journal, which precedes serving and so cannot wait for a replica.
/// A corrupt record is logged and skipped.
pub(crate) fn replayed_record(store: &Store, queue: &Queue, offset: i64) -> Option<RecordSlice> {
    match store.queue_record_now(queue, offset) {
        Ok(record) => Some(record),
        Err(ReadError::Expired | ReadError::Compacted | ReadError::NoRecord) => None,
        Err(error) => {
            tracing::error!(topic = queue.topic(), queue = queue.id(), offset, %error, "a replay skips a record");
            None
        }
    }
}

/// The queue offset of the first readable record at or after an offset of the commit log.
pub(crate) fn first_offset_from(queue: &Queue, start: u64) -> i64 {
    queue.first_offset_from(start).max(queue.local_min_offset())
}

/// Whether a message is known to have been stored at or before a time (ms). It waits for no download.
pub(crate) fn was_stored_by(store: &Store, queue: &Queue, offset: i64, time: i64) -> bool {
    stored_by(store, queue, offset).is_some_and(|stored| stored <= time)
}

/// Returns an upper bound of a message's store time (ms), and waits for no download. It is exact unless the time is only
/// in tiered storage, whose messages are older than the first local one.
pub(crate) fn stored_by(store: &Store, queue: &Queue, offset: i64) -> Option<i64> {
    store
        .try_store_time(queue, offset)
        .unwrap_or_else(|_| store.first_local_store_time().filter(|_| offset < queue.local_min_offset()))
}

/// Returns the age by [`stored_by`], so that an outage does not reset a gauge. It is zero without a message.
pub(crate) fn min_age(store: &Store, queue: &Queue, offset: i64) -> Duration {
    let stored = stored_by(store, queue, offset).filter(|time| *time > 0);
    Duration::from_millis(stored.and_then(|stored| u64::try_from(now_millis() - stored).ok()).unwrap_or(0))
}
