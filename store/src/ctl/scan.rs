//! Reads the intact records of a commit log, and goes on after corrupt bytes. Files are read in windows, because a
//! mapping would fault when a running broker truncates one.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use config::MessageStoreConfig;

use super::log::LogFile;
use super::{CtlError, read_error};
use crate::record::{BLANK_MIN, Checksums, Entry, FileBytes, RecordError, RecordView};

/// The bytes that are read at a time.
const BLOCK_LEN: u64 = 256 << 10;
/// The bytes that are searched at a time. A record of more than half of this may count as part of a corrupt range.
const WINDOW_LEN: u64 = 32 << 20;
/// A larger size field counts as corrupt, which bounds the memory.
const MAX_RECORD_LEN: u64 = 256 << 20;
/// The number of records in each file that show whether it was written with the CRC property.
const SAMPLE_RECORDS: usize = 16;

static ZEROS: [u8; BLOCK_LEN as usize] = [0; BLOCK_LEN as usize];

/// Bytes of the log without an intact record.
#[derive(Debug)]
pub(super) struct Corrupt {
    pub(super) range: Range<u64>,
    /// What is wrong with the first entry.
    pub(super) error: RecordError,
}

/// The result of [`walk`].
#[derive(Debug, Default)]
pub(super) struct Walked {
    /// The ranges that an intact record follows, in order.
    pub(super) corrupt: Vec<Corrupt>,
    /// The offset after the last intact entry.
    pub(super) end: u64,
    /// The reason why no record is there; `None` at the end of the last file.
    pub(super) stop: Option<RecordError>,
}

/// The checksums that the records of a broker have.
pub(super) fn configured_checksums(config: &MessageStoreConfig) -> Checksums {
    if config.enabled_append_prop_crc || config.force_verify_prop_crc { Checksums::Record } else { Checksums::Body }
}

/// The checksums of a log whose configuration is unknown. A single CRC property may have come from a client.
pub(super) fn observed_checksums(files: &[LogFile]) -> Result<Checksums, CtlError> {
    for file in files {
        let (mut reader, mut offset, mut sample) = (Reader::new(file), file.base, Vec::new());
        while sample.len() < SAMPLE_RECORDS {
            let Ok(Entry::Record(record)) = reader.entry(offset, Checksums::None)? else { break };
            sample.push(record.property_crc_fits());
            offset += record.size() as u64;
        }
        if sample.iter().filter(|fits| **fits).count() * 2 > sample.len() {
            return Ok(Checksums::Record);
        }
    }
    Ok(Checksums::Body)
}

/// Visits the intact records. The log is known to have had a record at `known`.
pub(super) fn walk(
    files: &[LogFile],
    checksums: Checksums,
    known: u64,
    mut each: impl FnMut(u64, &RecordView<'_>) -> Result<(), CtlError>,
) -> Result<Walked, CtlError> {
    let mut walked = Walked { end: files.first().map_or(0, |file| file.base), ..Walked::default() };
    let (mut pending, mut last_timestamp) = (None::<(&LogFile, Corrupt)>, i64::MIN);
    for file in files {
        let (mut reader, mut offset) = (Reader::new(file), file.base);
        while offset < file.end() {
            match reader.entry(offset, checksums)? {
                Ok(Entry::Record(record)) => {
                    if let Some((first, corrupt)) = pending.take() {
                        // Java leaves the records of a truncated log in the file, and a running broker appends.
                        let is_stale = offset > known && record.store_timestamp() < last_timestamp;
                        if is_stale || Reader::new(first).entry(corrupt.range.start, checksums)?.is_ok() {
                            return Ok(Walked { stop: Some(corrupt.error), ..walked });
                        }
                        walked.corrupt.push(corrupt);
                    }
                    each(offset, &record)?;
                    last_timestamp = record.store_timestamp();
                    offset += record.size() as u64;
                }
                Ok(Entry::Blank(_)) => offset = file.end(),
                Err(error) => {
                    let (_, corrupt) = pending.get_or_insert((file, Corrupt { range: offset..offset, error }));
                    let next = next_intact(file.file(), file.base..file.end(), offset..file.end(), checksums);
                    offset = next.map_err(|source| read_error(&file.path, source))?.unwrap_or(file.end());
                    corrupt.range.end = offset;
                    // The search may have found records that a running broker has appended since the buffer was read.
                    reader = Reader::new(file);
                }
            }
            walked.end = pending.as_ref().map_or(offset, |(_, corrupt)| corrupt.range.start);
        }
    }
    Ok(Walked { stop: pending.map(|(_, corrupt)| corrupt.error), ..walked })
}

/// The offset of the first intact entry in `search`, which begins with a corrupt one. `span` has the log offsets of
/// the file.
pub(super) fn next_intact(
    file: &File,
    span: Range<u64>,
    search: Range<u64>,
    checksums: Checksums,
) -> io::Result<Option<u64>> {
    let (mut from, until, mut buffer) = (search.start, search.end.min(span.end), Vec::new());
    let read = |from: u64, len: u64, buffer: &mut Vec<u8>| {
        buffer.resize(len.min(until - from) as usize, 0);
        file.read_exact_at(buffer, from - span.start).map(|()| from + buffer.len() as u64)
    };
    while from < until {
        // Most of the last file is unwritten.
        let end = read(from, BLOCK_LEN, &mut buffer)?;
        if ZEROS.starts_with(&buffer) {
            let data = platform::next_data(file, end - span.start)?.filter(|_| end < until);
            let Some(data) = data else { return Ok(None) };
            // The size field of an entry begins with zeros.
            from = end.max(span.start + data) - BLANK_MIN as u64;
            continue;
        }
        let end = read(from, WINDOW_LEN, &mut buffer)?;
        let found = FileBytes { bytes: &buffer, start: from, file_end: span.end }.next_intact(from, checksums);
        from += WINDOW_LEN / 2;
        // In the second half the window may have cut off an earlier record.
        if end == until || found.is_some_and(|found| found <= from) {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Reads the entries of a file through a buffer.
struct Reader<'a> {
    file: &'a LogFile,
    buffer: Vec<u8>,
    /// The log offset of the buffer.
    start: u64,
}

impl<'a> Reader<'a> {
    fn new(file: &'a LogFile) -> Reader<'a> {
        Reader { file, buffer: Vec::new(), start: file.base }
    }

    fn entry(&mut self, offset: u64, checksums: Checksums) -> Result<Result<Entry<'_>, RecordError>, CtlError> {
        let size = self.load(offset, BLANK_MIN as u64)?.first_chunk().map_or(0, |size| u32::from_be_bytes(*size));
        let (size, file_end) = (u64::from(size), self.file.end());
        // The bytes after a record show whether zeros at its end are corrupt.
        let bytes = self.load(offset, if size > MAX_RECORD_LEN { 0 } else { size } + BLANK_MIN as u64)?;
        Ok(FileBytes { bytes, start: offset, file_end }.entry(offset, checksums))
    }

    /// At least `len` bytes from an offset on, or the rest of the file.
    fn load(&mut self, offset: u64, len: u64) -> Result<&[u8], CtlError> {
        let room = self.file.end() - offset;
        if offset < self.start || offset + len.min(room) > self.start + self.buffer.len() as u64 {
            self.buffer.resize(len.max(BLOCK_LEN).min(room) as usize, 0);
            self.file.read_exact(offset - self.file.base, &mut self.buffer)?;
            self.start = offset;
        }
        Ok(&self.buffer[(offset - self.start) as usize..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::fixture::record;
    use crate::record::write_blank;

    fn append_record(file: &File, offset: u64) -> u64 {
        let bytes = record(offset, b"body");
        file.write_all_at(&bytes, offset).unwrap();
        offset + bytes.len() as u64
    }

    /// The kernel counts the bytes that this thread has read.
    fn bytes_read() -> u64 {
        let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        counters.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse().unwrap()
    }

    #[test]
    fn records_that_are_appended_during_the_walk_need_only_one_search() {
        const LOG_FILE_BYTES: u64 = 4 * BLOCK_LEN;
        let dir = tempfile::tempdir().unwrap();
        let file = File::create(dir.path().join("00000000000000000000")).unwrap();
        file.set_len(LOG_FILE_BYTES).unwrap();
        let end = append_record(&file, 0);
        let (files, before) = (LogFile::all(&[dir.path().to_owned()]).unwrap(), bytes_read());
        let walked = walk(&files, Checksums::Body, 0, |offset, _| {
            assert_eq!(offset, 0);
            (0..100).fold(end, |offset, _| append_record(&file, offset));
            Ok(())
        });
        let (walked, read) = (walked.unwrap(), bytes_read() - before);
        assert_eq!((walked.end, walked.corrupt.len()), (end, 0));
        assert!(read < 3 * LOG_FILE_BYTES, "the walk has read {read} bytes");
    }

    #[test]
    fn the_search_finds_an_entry_at_the_edges_of_blocks_and_windows() {
        const LEN: u64 = WINDOW_LEN + 2 * BLOCK_LEN;
        // Zeros are skipped by blocks, and other bytes by windows.
        let cases = [(0, BLOCK_LEN - 1), (0, BLOCK_LEN), (0, WINDOW_LEN), (1, WINDOW_LEN / 2 + 1), (1, WINDOW_LEN - 4)];
        for (first, at) in cases {
            let (file, mut blank) = (tempfile::tempfile().unwrap(), [0; BLANK_MIN]);
            write_blank(&mut blank, (LEN - at) as u32);
            file.set_len(LEN).unwrap();
            file.write_all_at(&[first], 0).unwrap();
            file.write_all_at(&blank, at).unwrap();
            let found = next_intact(&file, LEN..2 * LEN, LEN..u64::MAX, Checksums::Body).unwrap();
            assert_eq!(found, Some(LEN + at), "{first} {at}");
        }
    }
}
