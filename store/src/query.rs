//! Looking for messages by key, and by store time.

use crate::commitlog::CommitLog;
use crate::index::{KeyKind, Keys};
use crate::queue::{Bound, Queue};
use crate::record::RecordView;
use crate::unit::Unit;

/// The number of entries that a search by time skips to find a readable record.
const MAX_UNREADABLE_ENTRIES: usize = 4096;

/// A query by key or tag.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyQuery<'a> {
    pub(crate) topic: &'a str,
    pub(crate) key: &'a str,
    pub(crate) kind: KeyKind,
    /// The maximum number of records; the newest ones are returned.
    pub(crate) max: usize,
    /// Store time in ms, both ends included. The index keeps seconds, so up to a second more on either side is found.
    pub(crate) begin: i64,
    pub(crate) end: i64,
}

pub(crate) fn has_key(record: &[u8], query: &KeyQuery<'_>) -> bool {
    let Ok(record) = RecordView::parse(record) else { return false };
    if record.topic_bytes() != query.topic.as_bytes() {
        return false;
    }
    let keys = Keys::of(&record);
    let wanted = query.key.as_bytes();
    match query.kind {
        KeyKind::Tag => keys.tags == Some(wanted),
        KeyKind::Key => {
            keys.unique == Some(wanted)
                || (!wanted.is_empty()
                    && keys.keys.is_some_and(|keys| keys.split(|byte| *byte == b' ').any(|key| key == wanted)))
        }
    }
}

/// The local queue offset for a store time, see [`crate::Store::offset_by_time`].
pub(crate) fn offset_by_time(queue: &Queue, log: &CommitLog, timestamp: i64, bound: Bound) -> i64 {
    queue.offset_by_time(timestamp, bound, |entry| time_from(queue, log, entry.offset))
}

/// Store time (ms) of the first readable message from a queue offset on, for searches: a corrupt record is not an old
/// one. -1 if the message has expired, and the highest time if there is none.
pub(crate) fn time_from(queue: &Queue, log: &CommitLog, offset: i64) -> i64 {
    let (start, mut at) = (log.range().start.cast_signed(), offset);
    let mut previous = queue.entry(offset - 1);
    for _ in 0..MAX_UNREADABLE_ENTRIES {
        let Some(entry) = queue.entry(at) else { return if at < queue.min_stored_offset() { -1 } else { i64::MAX } };
        let is_ordered = entry.is_written() && previous.is_none_or(|before| entry.unit.follows(before.unit));
        match unit_time(log, &entry.unit) {
            -1 if is_ordered && !entry.unit.is_filler() && entry.unit.phys < start => return -1,
            -1 => (at, previous) = (entry.next_offset(), Some(entry)),
            time => return time,
        }
    }
    i64::MAX
}

/// Store time (ms) of the message at a queue offset, or -1.
pub(crate) fn store_time(queue: &Queue, log: &CommitLog, offset: i64) -> i64 {
    queue.entry(offset).map_or(-1, |entry| unit_time(log, &entry.unit))
}

fn unit_time(log: &CommitLog, unit: &Unit) -> i64 {
    if unit.is_filler() || !unit.is_written() {
        return -1;
    }
    let record = u64::try_from(unit.phys).ok().and_then(|phys| log.record_at(phys));
    record.and_then(|record| RecordView::parse(&record).ok().map(|view| view.store_timestamp())).unwrap_or(-1)
}
