//! Sums up the sizes of a queue's records in the commit log.
//!
//! Each queue file remembers which of its entries are in its sum. A count reads only the entries that were added or have
//! expired since the last one, and a deleted file takes its sum with it. So an append does no work for the count.

use std::ops::Range;
use std::time::Instant;

use super::Queue;
use super::unit_file::UnitFile;
use crate::error::StoreError;
use crate::unit::Unit;

/// A count reads so many entries at a time.
const BLOCK_ENTRIES: u32 = 2048;

/// The result of [`Queue::count_log_bytes`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogBytes {
    /// The size of the queue's records; `None` if the deadline has interrupted the count. The next call continues it.
    pub total: Option<u64>,
    /// The size of the records that this call has counted for the first time.
    pub added: u64,
}

/// The entries of one file that are counted, by their position in that file.
#[derive(Debug, Default)]
pub(super) struct CountedEntries {
    positions: Range<u32>,
    bytes: u64,
}

impl Queue {
    /// Returns the lowest offset with a record in the commit log, even if the topic's retention time hides that record.
    pub fn first_offset_in_log(&self) -> i64 {
        self.min_stored_offset()
    }

    /// Counts the records that begin before `log_end`, which must be the end of a record, without the purged ones. Only one
    /// thread may count.
    pub fn count_log_bytes(&self, log_end: u64, deadline: Instant) -> LogBytes {
        let Some(files) = self.files.get() else { return LogBytes { total: Some(0), added: 0 } };
        let (log_end, mut indexes) = (log_end.cast_signed(), self.indexes());
        if self.max_phys() > log_end {
            let first_later = self.partition(indexes.start, indexes.end, |entry| entry.unit.phys < log_end);
            indexes.end = first_later.unwrap_or(indexes.start);
        }
        if let purged @ 1.. = self.purged_offset() {
            let first_kept = self.partition(indexes.start, indexes.end, |entry| entry.offset < purged);
            indexes.start = first_kept.unwrap_or(indexes.start);
        }
        let (mut total, mut added) = (0, 0);
        for file in files.snapshot().iter() {
            let position = |index: i64| (index.clamp(file.base(), file.end()) - file.base()) as u32;
            let (reader, mut counted) = (SizeReader { file, unit_len: self.unit_len(), log_end }, file.counted.lock());
            let wanted = position(indexes.start)..position(indexes.end);
            loop {
                match counted.approach(&wanted, &reader) {
                    Ok(Some(bytes)) => added += bytes,
                    Ok(None) => break,
                    Err(error) => {
                        tracing::debug!(%error, "cannot count the entries of a queue file; the next count tries again");
                        break;
                    }
                }
                if Instant::now() >= deadline {
                    return LogBytes { total: None, added };
                }
            }
            total += counted.bytes;
        }
        LogBytes { total: Some(total), added }
    }
}

impl CountedEntries {
    /// Reads one block on the way to the `wanted` entries, and returns the bytes that it has added. Returns `None` if those
    /// entries are counted.
    fn approach(&mut self, wanted: &Range<u32>, reader: &SizeReader<'_>) -> Result<Option<u64>, StoreError> {
        if wanted.start >= self.positions.end {
            *self = CountedEntries { positions: wanted.start..wanted.start, bytes: 0 };
        }
        let Range { start, end } = self.positions;
        if start < wanted.start {
            let block = start..wanted.start.min(start + BLOCK_ENTRIES);
            self.bytes = self.bytes.saturating_sub(reader.sum(&block)?);
            self.positions.start = block.end;
            Ok(Some(0))
        } else if end < wanted.end {
            let block = end..wanted.end.min(end + BLOCK_ENTRIES);
            let bytes = reader.sum(&block)?;
            (self.bytes, self.positions.end) = (self.bytes + bytes, block.end);
            Ok(Some(bytes))
        } else {
            Ok(None)
        }
    }
}

/// Reads the record sizes of one queue file, and does not map it.
struct SizeReader<'a> {
    file: &'a UnitFile,
    unit_len: usize,
    log_end: i64,
}

impl SizeReader<'_> {
    fn sum(&self, positions: &Range<u32>) -> Result<u64, StoreError> {
        let mut bytes = vec![0; positions.len() * self.unit_len];
        self.file.peek(self.file.base() + i64::from(positions.start), &mut bytes)?;
        let units = bytes.chunks_exact(self.unit_len).filter_map(<[u8]>::first_chunk).map(Unit::decode);
        // A corrupt entry must not add gigabytes.
        let records = units.filter(|unit| unit.is_written() && (1..=self.log_end).contains(&unit.end()));
        Ok(records.map(|unit| u64::from(unit.size.unsigned_abs())).sum())
    }
}
