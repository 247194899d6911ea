//! Access to single entries by their index in the queue's files, for the scrub and for repairs. It maps no file.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use super::Queue;
use crate::error::StoreError;
use crate::unit::Entry;

impl Queue {
    /// The indexes of the readable entries.
    pub(crate) fn indexes(&self) -> Range<i64> {
        self.first.load(Ordering::Acquire)..self.end.load(Ordering::Acquire)
    }

    /// The directory of the files.
    pub(crate) fn directory(&self) -> PathBuf {
        let database = self.stored.as_ref().map(|_| self.shared.storage.path());
        self.files.get().map(|files| files.dir()).or(database).map(Into::into).unwrap_or_default()
    }

    /// The readable entry at a queue offset as the file has it.
    pub(crate) fn stored_entry(&self, offset: i64) -> Result<Option<Entry>, StoreError> {
        self.stored_index(offset).map_or(Ok(None), |index| self.at_index(index))
    }

    /// The index of the readable entry at a queue offset.
    pub(super) fn stored_index(&self, offset: i64) -> Option<i64> {
        let indexes = self.indexes();
        let index = if self.is_batch() { self.batch_index(offset, indexes.end) } else { Some(offset) };
        index.filter(|index| indexes.contains(index))
    }

    /// The index of a readable entry.
    pub(crate) fn index_of(&self, entry: &Entry) -> Result<Option<i64>, StoreError> {
        if !self.is_batch() {
            return Ok(self.indexes().contains(&entry.offset).then_some(entry.offset));
        }
        // A corrupt entry would mislead a binary search.
        let mut cursor = self.cursor();
        for index in self.indexes() {
            if cursor.at_index(index)? == Some(*entry) {
                return Ok(Some(index));
            }
        }
        Ok(None)
    }

    /// The queue offsets of the records that begin in a range of the log, and of the fillers that may stand for some.
    pub(crate) fn offsets_in(&self, log: Range<u64>) -> Option<Range<i64>> {
        let Range { start, end } = self.indexes();
        if self.max_phys() <= log.start.cast_signed() {
            return None;
        }
        let mut first = self.first_kept(start, end, log.start.cast_signed()).ok()?;
        let after = self.first_kept(first, end, log.end.cast_signed()).ok()?;
        let mut cursor = self.cursor();
        while first > start && cursor.at_index(first - 1).ok()??.unit.is_filler() {
            first -= 1;
        }
        (first < after)
            .then(|| Some(self.at_index(first).ok()??.offset..self.at_index(after - 1).ok()??.next_offset()))?
    }

    /// Replaces a readable entry. A reader that meets half of it takes it for corrupt, and reads it again.
    pub(crate) fn overwrite(&self, index: i64, entry: &Entry) -> Result<(), StoreError> {
        let mut writer = self.writer.lock();
        if self.is_deleted() || !self.indexes().contains(&index) {
            return Ok(());
        }
        match (&self.stored, self.files.get().and_then(|files| files.find(index))) {
            (Some(stored), _) => self.overwrite_stored(stored, index, entry.unit)?,
            (None, Some(file)) if self.is_batch() => file.overwrite(index, &entry.encode_batch())?,
            (None, Some(file)) => file.overwrite(index, &entry.unit.encode())?,
            (None, None) => return Ok(()),
        }
        writer.first = None;
        if index + 1 == self.indexes().end {
            writer.max_phys = entry.unit.end();
        }
        Ok(())
    }

    /// Fsyncs replaced entries.
    pub(crate) fn sync_overwritten(&self, indexes: Range<i64>) -> Result<(), StoreError> {
        self.files.get().map_or(Ok(()), |files| files.flush_range(indexes.start, indexes.end, false))
    }
}
