//! Reads whole, valid records from a file of the commit log or of a compacted log, while the broker appends to it.

use std::ops::Range;

use super::invalid;
use super::manifest::MAX_CHUNK_LEN;
use super::source_file::SourceFile;
use crate::ctl::CtlError;
use crate::record::{BLANK_MAGIC, BLANK_MIN, Checksums, Entry, FileBytes, RecordError};

/// The bytes that a search for the end reads at a time.
const SCAN_LEN: usize = 256 << 10;

/// A file of records.
pub(super) struct RecordFile {
    /// The log offset of its first byte.
    pub(super) base: u64,
    pub(super) file: SourceFile,
    pub(super) checksums: Checksums,
}

/// What follows the records that were read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Bytes that were not read yet.
    Unread,
    /// A blank record, which closes the file.
    Blank,
    /// No valid record.
    Invalid(RecordError),
}

impl RecordFile {
    /// The log offset after its last byte.
    pub(super) fn end(&self) -> u64 {
        self.base + self.file.len()
    }

    /// Reads the first records of `range` into `buffer`: up to `limit` bytes of them, or one larger record. `each` gets
    /// the place of every record.
    pub(super) fn read(
        &self,
        range: Range<u64>,
        limit: usize,
        buffer: &mut Vec<u8>,
        mut each: impl FnMut(Range<u64>),
    ) -> Result<Next, CtlError> {
        let available = range.end.min(self.end()).saturating_sub(range.start).min(MAX_CHUNK_LEN as u64) as usize;
        self.file.read(range.start - self.base, limit.min(available), buffer)?;
        let mut at = 0;
        let next = loop {
            let (offset, head) = (range.start + at as u64, head_of(&buffer[at..]));
            let bytes = FileBytes { bytes: buffer, start: range.start, file_end: self.end() };
            let error = match (bytes.entry(offset, self.checksums), head) {
                (Ok(Entry::Blank(_)), _) | (_, Some((_, BLANK_MAGIC))) => break Next::Blank,
                (Ok(Entry::Record(record)), _) => {
                    each(offset..offset + record.size() as u64);
                    at += record.size();
                    continue;
                }
                (Err(RecordError::Truncated), _) if at > 0 => break Next::Unread,
                (Err(RecordError::Truncated), Some((size, _))) if size <= available => {
                    self.file.read(range.start - self.base, size, buffer)?;
                    continue;
                }
                (Err(error), _) => error,
            };
            break Next::Invalid(error);
        };
        buffer.truncate(at);
        Ok(next)
    }

    /// The bytes of the record at an offset; `None` if no valid one is there.
    pub(super) fn record_at(&self, offset: u64) -> Result<Option<Vec<u8>>, CtlError> {
        let mut buffer = Vec::new();
        if (self.base..self.end()).contains(&offset) {
            self.read(offset..self.end(), BLANK_MIN, &mut buffer, drop)?;
        }
        Ok(Some(buffer).filter(|record| !record.is_empty()))
    }

    /// Reads from an offset as long as there are records. Returns the offset after them, and what is there.
    pub(super) fn scan(&self, from: u64, mut each: impl FnMut(Range<u64>)) -> Result<(u64, Next), CtlError> {
        let (mut at, mut buffer) = (from, Vec::new());
        loop {
            let next = self.read(at..self.end(), SCAN_LEN, &mut buffer, &mut each)?;
            at += buffer.len() as u64;
            if next != Next::Unread {
                return Ok((at, next));
            }
        }
    }

    /// As [`RecordFile::scan`], for the whole file.
    ///
    /// # Errors
    /// An invalid record that another one follows: it is corrupt, not an append in progress.
    pub(super) fn scan_intact(&self) -> Result<(u64, Next), CtlError> {
        let mut found = self.scan(self.base, drop)?;
        while let (at, Next::Invalid(error)) = found
            && self.is_followed(at)?
        {
            // Its append may have finished since it was read.
            found = self.scan(at, drop)?;
            if matches!(found, (end, Next::Invalid(_)) if end == at) {
                let what = format!("the log is corrupt or was truncated at offset {at}: {error}");
                return Err(invalid(&self.file.path, what));
            }
        }
        Ok(found)
    }

    /// The offset of the first intact entry after a corrupt one; the end of the file without one.
    pub(super) fn skip_corrupt(&self, offset: u64) -> Result<u64, CtlError> {
        Ok(self.file.next_intact(self.base, offset..self.end(), self.checksums)?.unwrap_or(self.end()))
    }

    /// Whether the size field at an offset leads to a valid record.
    pub(super) fn is_followed(&self, offset: u64) -> Result<bool, CtlError> {
        let mut head = Vec::new();
        self.file.read(offset - self.base, (self.end() - offset).min(BLANK_MIN as u64) as usize, &mut head)?;
        match head_of(&head) {
            Some((size, _)) => Ok(self.record_at(offset + size as u64)?.is_some()),
            None => Ok(false),
        }
    }
}

/// The size and the magic code at the start of an entry.
fn head_of(bytes: &[u8]) -> Option<(usize, u32)> {
    let [a, b, c, d, magic @ ..] = *bytes.first_chunk::<BLANK_MIN>()?;
    Some((u32::from_be_bytes([a, b, c, d]) as usize, u32::from_be_bytes(magic)))
}
