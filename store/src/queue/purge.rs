//! Raises the first offset of a queue past its purged messages.

use std::fmt::Debug;
use std::sync::atomic::Ordering;

use super::Queue;
use crate::lmq::split_lite;

/// Says where the latest purge of a topic ends in one of its queues.
pub(crate) struct PurgeEnd {
    pub(crate) log_offset: u64,
    /// The first offset that the queue keeps, as far as it is recorded.
    pub(crate) first_offset: i64,
}

/// What the queues ask of the record of purges.
pub(crate) trait PurgeRecord: Debug + Send + Sync {
    fn has_purges(&self) -> bool;

    fn purge_end(&self, topic: &str, queue_id: i32) -> Option<PurgeEnd>;

    /// Notes the first offset that a queue keeps, for the time after its local entries have expired.
    fn raise_first_offset(&self, topic: &str, queue_id: i32, offset: i64);
}

impl Queue {
    /// Returns the offset before which the messages are purged.
    pub fn purged_offset(&self) -> i64 {
        self.purged.load(Ordering::Relaxed)
    }

    /// Counts the messages from an offset on that have expired. Purged messages are no loss, so they do not count.
    pub fn expired_from(&self, offset: i64) -> u64 {
        u64::try_from(self.reported_min_offset() - offset.max(self.purged_offset())).unwrap_or(0)
    }

    /// Returns the offset in the commit log of the record at a queue offset; `None` also for a filler.
    pub fn log_offset(&self, offset: i64) -> Option<u64> {
        let unit = self.entry(offset)?.unit;
        (unit.is_written() && !unit.is_filler()).then_some(unit.phys.cast_unsigned())
    }

    /// Returns the queue offset of the first local record at or after an offset of the commit log, readable or not.
    pub fn first_offset_from(&self, log_offset: u64) -> i64 {
        let mut low = self.min_stored_offset();
        let mut high = self.max_offset();
        while low < high {
            let middle = low + (high - low) / 2;
            // An entry without a record counts as the next one.
            match (middle..high).find_map(|offset| self.log_offset(offset)) {
                None if middle >= self.min_stored_offset() => high = middle,
                Some(found) if found >= log_offset => high = middle,
                _ => low = middle + 1,
            }
        }
        low
    }

    /// Follows the recorded purge of the queue's topic, or of the parent of a lite topic.
    ///
    /// Invariant: no local message is hidden that was stored after the purge, whatever offsets the record has.
    pub(crate) fn apply_purge(&self) {
        let Some(purges) = self.shared.purges.get().filter(|purges| purges.has_purges()) else {
            return;
        };
        let parent = split_lite(&self.topic).map(|(parent, _)| parent);
        let purged = purges.purge_end(parent.unwrap_or(&self.topic), self.id).map_or(0, |end| {
            let first_kept = self.first_offset_from(end.log_offset);
            let recorded = if parent.is_none() { end.first_offset } else { 0 };
            if first_kept > self.min_stored_offset() { first_kept } else { recorded.min(first_kept) }
        });
        self.purged.store(purged, Ordering::Relaxed);
        if parent.is_none() {
            purges.raise_first_offset(&self.topic, self.id, purged);
        }
    }
}
