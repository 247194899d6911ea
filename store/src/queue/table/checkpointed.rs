//! A fingerprint of where the queues ended at the last checkpoint.
//!
//! After a crash a queue ends at its first entry that is zero. Only this fingerprint tells entries that were never
//! written from fsynced ones that are lost, whose offsets would be assigned again. Newer entries and files do not change
//! it, so a power loss alone does not make recovery read the whole log. A checkpoint visits only the queues that changed.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::QueueTable;
use crate::checkpoint::QueueEnds;
use crate::error::StoreError;
use crate::queue::{Queue, fingerprint};

impl QueueTable {
    /// The fingerprint for the checkpoint file.
    pub(crate) fn checkpointed_ends(&self) -> QueueEnds {
        let last_record = self.checkpointed_record.load(Ordering::Acquire);
        let fingerprint = self.shared.checkpointed.load(Ordering::Acquire).wrapping_add(self.lite.fingerprint());
        QueueEnds { last_record, fingerprint }
    }

    /// Computes the fingerprint of all queues for the records up to the one at `last_record`.
    pub(crate) fn compute_checkpointed_ends(&self, last_record: i64) -> Result<QueueEnds, StoreError> {
        *self.flushed_since_checkpoint.lock() = self.all_in_files();
        self.advance_checkpointed_ends(last_record)?;
        Ok(self.checkpointed_ends())
    }

    /// Updates it after all entries up to that of the record at `last_record` were flushed.
    pub(crate) fn advance_checkpointed_ends(&self, last_record: i64) -> Result<(), StoreError> {
        let mut result = Ok(());
        self.flushed_since_checkpoint.lock().retain(|queue| match queue.set_checkpointed_end(last_record) {
            _ if queue.is_deleted() => false,
            Ok(end) => end < queue.end.load(Ordering::Acquire),
            Err(error) => {
                result = Err(error);
                true
            }
        });
        self.checkpointed_record.store(last_record, Ordering::Release);
        result
    }

    /// Lets the next checkpoint visit queues.
    pub(super) fn note_flushed(&self, queues: &[Arc<Queue>]) {
        let mut flushed = self.flushed_since_checkpoint.lock();
        flushed.extend_from_slice(queues);
        flushed.sort_unstable_by_key(Arc::as_ptr);
        flushed.dedup_by_key(|queue| Arc::as_ptr(queue));
    }
}

impl Queue {
    /// Returns the index after the entries of the records up to the one at `last_record`.
    fn set_checkpointed_end(&self, last_record: i64) -> Result<i64, StoreError> {
        let (max_phys, first, end) = {
            let writer = self.writer.lock();
            (writer.max_phys, writer.first, self.end.load(Ordering::Acquire))
        };
        let start = self.files.get().and_then(|files| files.snapshot().first().map(|file| file.base())).unwrap_or(0);
        let (index, has_entry) = match first {
            _ if max_phys <= last_record => (end, max_phys >= 0),
            Some(first) if first.offset == 0 && first.unit.phys > last_record => (0, false),
            _ => {
                let index = self.partition(start, end, |entry| entry.unit.phys <= last_record)?;
                (index, self.at_index(index - 1)?.is_some_and(|entry| !entry.unit.is_filler()))
            }
        };
        let _writer = self.writer.lock();
        self.checkpointed_end.store(if has_entry { index } else { 0 }, Ordering::Relaxed);
        self.update_checkpointed();
        Ok(index)
    }

    /// Updates the part of this queue in the fingerprint. The caller holds the writer's lock.
    pub(in crate::queue) fn update_checkpointed(&self) {
        let first = self.files.get().and_then(|files| files.snapshot().first().map(|file| file.base()));
        let now = match (first, self.checkpointed_end.load(Ordering::Relaxed)) {
            (Some(first), end @ 1..) if !self.is_deleted() => fingerprint(&self.topic, self.id, &[first, end]),
            _ => 0,
        };
        let before = self.own_checkpointed.swap(now, Ordering::Relaxed);
        self.shared.checkpointed.fetch_add(now.wrapping_sub(before), Ordering::Release);
    }
}
