//! Reading a queue from an offset on.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Queue;
use super::database::StoredUnits;
use super::ext::{ExtUnit, QueueExt, is_address};
use super::files::{UnitFile, UnitFiles};
use crate::error::StoreError;
use crate::unit::{BATCH_UNIT_LEN, Entry, UNIT_LEN};

/// Bytes that are copied out of the map at a time.
const CHUNK: usize = 32 * UNIT_LEN;
/// Entries this close to the end of a queue are taken to be in memory.
const NEW: i64 = 4096;

/// Iterates over the entries from an offset to the end of its file, or to the maximum offset at its creation.
///
/// Holds the file, not its mapping; the units are copied out in small groups. The tags code of an entry with a unit in the
/// extension is the one from there; where that unit is missing it is the address of it.
#[derive(Debug)]
pub struct Entries {
    units: Units,
    unit_len: usize,
    /// Index of the next unit to be copied, and the end.
    next: i64,
    end: i64,
    chunk: [u8; CHUNK],
    /// Index and number of the units in `chunk`, and which is next.
    chunk_base: i64,
    chunk_units: usize,
    chunk_next: usize,
    ext: Option<Arc<QueueExt>>,
    /// The extension unit of the last entry.
    ext_unit: ExtUnit,
    extended: bool,
}

#[derive(Debug)]
enum Units {
    File(Arc<UnitFile>),
    Database(Arc<StoredUnits>),
}

impl Entries {
    /// The extension unit of the entry that was returned last.
    #[inline]
    pub fn ext(&self) -> Option<&ExtUnit> {
        self.extended.then_some(&self.ext_unit)
    }

    /// Whether the extension unit of the entry that was returned last is lost.
    pub fn lacks_ext(&self, entry: &Entry) -> bool {
        !self.extended && is_address(entry.unit.tags_code)
    }

    /// Steps back to the entry that was returned last, and drops the units that were copied ahead.
    pub(crate) fn reread(&mut self) {
        self.next = self.chunk_base + self.chunk_next.saturating_sub(1) as i64;
        (self.chunk_next, self.chunk_units) = (0, 0);
    }

    /// `None` at the end.
    #[inline(never)]
    fn read_chunk(&mut self) -> Option<()> {
        self.chunk_units = match &self.units {
            Units::File(file) => file.read(self.next, self.end, &mut self.chunk).ok()?,
            Units::Database(stored) => stored.read(self.next..self.end, &mut self.chunk).ok()?,
        };
        self.chunk_base = self.next;
        self.chunk_next = 0;
        self.next += self.chunk_units as i64;
        (self.chunk_units > 0).then_some(())
    }

    /// The tags code at an address of the extension; the address if its unit is lost.
    #[cold]
    fn look_up(&mut self, address: i64) -> i64 {
        self.extended = self.ext.as_ref().is_some_and(|ext| ext.read(address, &mut self.ext_unit));
        if self.extended { self.ext_unit.tags_code } else { address }
    }
}

impl Iterator for Entries {
    type Item = Entry;

    #[inline(always)]
    fn next(&mut self) -> Option<Entry> {
        if self.chunk_next == self.chunk_units {
            self.read_chunk()?;
        }
        let at = self.chunk_next * self.unit_len;
        let index = self.chunk_base + self.chunk_next as i64;
        self.chunk_next += 1;
        let mut entry = Entry::decode(index, self.chunk.get(at..at + self.unit_len)?)?;
        self.extended = false;
        if is_address(entry.unit.tags_code) {
            entry.unit.tags_code = self.look_up(entry.unit.tags_code);
        }
        Some(entry)
    }
}

impl Queue {
    /// The entries from a queue offset to the end of its file. `None` without such a file, or below the minimum
    /// offset. In a batch queue the first entry is the record that contains the offset.
    pub fn entries(&self, offset: i64) -> Option<Entries> {
        let end = self.end.load(Ordering::Acquire);
        let index = if self.is_batch() { self.batch_index(offset, end)? } else { offset };
        if index < self.first.load(Ordering::Acquire) || index >= end {
            return None;
        }
        let (end, units, unit_len) = match self.files.get() {
            Some(files) => {
                let file = files.find(index)?;
                (end.min(file.end()), Units::File(file), files.shape().unit_len)
            }
            None => (end, Units::Database(self.stored.clone()?), UNIT_LEN),
        };
        Some(Entries {
            end,
            units,
            unit_len,
            next: index,
            chunk: [0; CHUNK],
            chunk_base: index,
            chunk_units: 0,
            chunk_next: 0,
            ext: self.ext.get().cloned(),
            ext_unit: ExtUnit::default(),
            extended: false,
        })
    }

    /// Whether a reader from an offset on has to wait for the disk.
    pub(crate) fn is_on_disk(&self, offset: i64) -> bool {
        // In a batch queue an offset is no index.
        if self.is_batch() || offset.saturating_add(NEW) >= self.max_offset() {
            return false;
        }
        self.files.get().and_then(|files| files.find(offset)).is_some_and(|file| file.is_on_disk(offset))
    }

    /// Makes the system read the entries for which [`Queue::is_on_disk`] holds.
    pub(crate) fn read_ahead(&self, offset: i64) {
        if let Some(file) = self.files.get().and_then(|files| files.find(offset)) {
            file.read_ahead(offset);
        }
    }

    /// The entry that holds a queue offset.
    pub fn entry(&self, offset: i64) -> Option<Entry> {
        self.entries(offset)?.next().filter(|entry| entry.offset <= offset && offset < entry.next_offset())
    }

    /// Index of the unit whose record contains a queue offset.
    pub(super) fn batch_index(&self, offset: i64, end: i64) -> Option<i64> {
        if offset < self.min_stored_offset() || offset >= self.max_offset() {
            return None;
        }
        let behind = self.partition(self.first.load(Ordering::Acquire), end, |entry| entry.offset <= offset).ok()?;
        Some(behind - 1)
    }

    /// The first index of a range for which `before` is false, when it is true up to there and false from there.
    pub(super) fn partition(
        &self,
        mut from: i64,
        mut to: i64,
        before: impl Fn(&Entry) -> bool,
    ) -> Result<i64, StoreError> {
        while from < to {
            let middle = from + (to - from) / 2;
            match self.at_index(middle)? {
                Some(entry) if before(&entry) => from = middle + 1,
                // A file that is missing in the middle counts as old.
                None => from = middle + 1,
                Some(_) => to = middle,
            }
        }
        Ok(from)
    }

    /// The unit at an index, read from the mapping if there is one. `None` without such a file.
    pub(crate) fn at_index(&self, index: i64) -> Result<Option<Entry>, StoreError> {
        if let Some(stored) = &self.stored {
            let mut bytes = [0; UNIT_LEN];
            let count = stored.read(index..index + 1, &mut bytes)?;
            return Ok(Entry::decode(index, &bytes[..count * UNIT_LEN]));
        }
        let Some(file) = self.files.get().and_then(|files: &UnitFiles| files.find(index)) else { return Ok(None) };
        let mut bytes = [0; BATCH_UNIT_LEN];
        let bytes = &mut bytes[..self.unit_len()];
        file.peek(index, bytes)?;
        Ok(Entry::decode(index, bytes))
    }
}
