//! Finds the end of the log after a stop, clean or not.
//!
//! Records are read in order from the start of a file. A position without a valid record is the end of the log, unless
//! the log is known to have been written there: then the bytes are corrupt, and the search continues after them. The
//! caller chooses the first file: all records before it must be flushed and dispatched.

use std::ops::Range;

use super::cut_off::data_end;
use crate::commitlog::{CommitLog, bytes_of};
use crate::progress::Progress;
use crate::record::{Checksums, Entry, FileBytes, RecordError, RecordView};
use crate::segment::{SECTOR_SIZE, Segment};

/// The checks besides the lengths of a record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Checks {
    /// `checkCRCOnRecover`: the body's crc.
    pub crc: bool,
    /// `forceVerifyPropCRC`: also the checksum of the properties, in each record that has one.
    pub crc_property: bool,
    /// From this offset on, parts of records may never have reached the device. The body's crc does not cover topic and
    /// properties, and zeros there may leave all lengths intact.
    pub lost_pages_from: Option<u64>,
    /// From this offset on, the last record may be half written, because the broker was killed while it copied topic or
    /// properties.
    pub half_from: Option<u64>,
}

/// The end of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct End {
    /// Offset behind the last record.
    pub offset: u64,
    /// Offset of the last record that was read, for the checkpoint.
    pub last_record: Option<u64>,
    /// Store timestamp (ms) of that record.
    pub last_timestamp: i64,
    /// The reason why no record follows; `None` at the end of the last file.
    pub reason: Option<RecordError>,
}

/// What is known about how much of the log was written.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Written {
    /// The end of a record up to which the log was fsynced; 0 when unknown.
    pub(crate) recovery_point: u64,
    /// The log has had this end, whether or not it was fsynced.
    pub(crate) reached: u64,
    /// A record that begins before this offset was fsynced.
    pub(crate) synced_before: u64,
    /// So was a record with an earlier store timestamp (ms).
    pub(crate) synced_until: i64,
    /// From this offset on, intact records may be ones that a Java broker has truncated: it does not erase them.
    pub(crate) stale_from: u64,
    pub(crate) rest: Rest,
}

/// The state of the log after the part that is known to be fsynced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rest {
    /// Nothing was appended there.
    Empty,
    /// It has all that was appended.
    Complete,
    /// Any sector may be missing.
    Torn,
}

impl Written {
    /// Whether the invalid bytes before an intact record are corrupt, so that the log continues there. `before` and
    /// `after` are the store timestamps of the records around them.
    fn is_corrupt(&self, log: &CommitLog, invalid: Range<u64>, before: i64, after: i64) -> bool {
        // A sector that was not written, or only earlier, ends with zeros.
        let is_torn = || {
            let ends = (invalid.start + 1).next_multiple_of(SECTOR_SIZE as u64)..=invalid.end;
            let file_len = log.segments().segment_len() as u64;
            invalid.start / file_len != invalid.end / file_len
                || !file_len.is_multiple_of(SECTOR_SIZE as u64)
                || ends.step_by(SECTOR_SIZE).any(|end| log.slice(end - 1, 1).is_none_or(|last| last[0] == 0))
        };
        invalid.start < self.synced_before
            || invalid.end < self.stale_from
                && match self.rest {
                    Rest::Empty => false,
                    Rest::Complete => true,
                    Rest::Torn => after >= before && (after < self.synced_until || !is_torn()),
                }
    }
}

impl CommitLog {
    /// Start of the last file whose first record satisfies `matches(physical offset, store timestamp)`; of the
    /// first file when none does. Files without records, such as one created in advance, are skipped.
    pub(crate) fn file_to_recover_from(&self, matches: impl Fn(u64, i64) -> bool, checks: Checks) -> u64 {
        let fits = |bytes: &[u8], base: u64| {
            read_checked(bytes, base, checks).is_ok_and(|entry| match entry {
                Entry::Record(view) => view.store_timestamp() != 0 && matches(base, view.store_timestamp()),
                Entry::Blank(_) => false,
            })
        };
        let found = self.segments().iter_back().find(|segment| fits(segment.bytes(), segment.base()));
        found.or_else(|| self.segments().first()).map_or(0, |segment| segment.base())
    }

    /// Reads from the start of a file to the first position without a valid record.
    #[cfg(test)]
    pub(crate) fn find_end(&self, from: u64, checks: Checks, progress: Progress) -> End {
        let unknown = Written {
            recovery_point: 0,
            reached: 0,
            synced_before: 0,
            synced_until: 0,
            stale_from: 0,
            rest: Rest::Empty,
        };
        self.find_written_end(from, checks, unknown, progress).0
    }

    /// Reads from the start of a file to the end of the log. Also returns the corrupt ranges before the end.
    pub(crate) fn find_written_end(
        &self,
        from: u64,
        checks: Checks,
        written: Written,
        mut progress: Progress,
    ) -> (End, Vec<Range<u64>>) {
        let mut end = End { offset: from, last_record: None, last_timestamp: 0, reason: None };
        let (mut before, mut next, mut corrupt) = (end, from, Vec::new());
        for segment in self.segments().iter_from(from).skip_while(|segment| segment.base() < from) {
            let (bytes, base) = (segment.bytes(), segment.base());
            next = next.max(base);
            while next < segment.end() {
                end.offset = next;
                progress.at(next);
                match read_written(&segment, next, checks) {
                    Ok(Entry::Record(view)) => {
                        before = end;
                        end.last_record = Some(next);
                        end.last_timestamp = view.store_timestamp();
                        next += view.size() as u64;
                    }
                    // The next file may only be missing. If it is put back, the log continues there.
                    Ok(Entry::Blank(_)) if written.reached >= segment.end() => next = segment.end(),
                    // Otherwise the blank record of the last file is not part of the log: the next append writes it again.
                    Ok(Entry::Blank(_)) => break,
                    Err(_) if let Some(after) = self.skip_corrupt(&end, checks, written) => {
                        corrupt.push(next..after);
                        next = after;
                    }
                    Err(error) => {
                        let half_from = checks.half_from.map(|from| from.max(written.recovery_point));
                        let last = end.last_record.filter(|last| half_from.is_some_and(|from| *last >= from));
                        let last = last.and_then(|last| usize::try_from(last.checked_sub(base)?).ok());
                        if last.is_some_and(|last| is_half_written(&bytes[last..]))
                            && corrupt.last().is_none_or(|it| it.end < next)
                        {
                            return (End { reason: Some(RecordError::Unwritten), ..before }, corrupt);
                        }
                        return (End { reason: Some(error), ..end }, corrupt);
                    }
                }
                end.offset = next;
            }
        }
        (end, corrupt)
    }

    /// The offset at which the log continues after the invalid bytes at `end`; `None` if it ends there.
    #[cold]
    fn skip_corrupt(&self, end: &End, checks: Checks, written: Written) -> Option<u64> {
        let at = end.offset;
        // Beyond the files the point tells that some are missing, which the caller checks.
        let is_synced = at < written.recovery_point && written.recovery_point <= self.range().end;
        if !is_synced && written.rest == Rest::Empty {
            return None;
        }
        let next = self.next_written(at, checks);
        if is_synced {
            return Some(next.map_or(u64::MAX, |(offset, _)| offset).min(written.recovery_point));
        }
        let (offset, timestamp) = next?;
        written.is_corrupt(self, at..offset, end.last_timestamp, timestamp).then_some(offset)
    }

    /// The offset and the store timestamp of the first valid record after the invalid bytes at an offset.
    fn next_written(&self, invalid: u64, checks: Checks) -> Option<(u64, i64)> {
        self.segments().iter_from(invalid).find_map(|segment| {
            let segment = &*segment;
            let whole = bytes_of(segment);
            let file = FileBytes { bytes: &whole.bytes[..data_end(segment)], ..whole };
            let mut at = invalid.max(file.start);
            while at < file.end() {
                match read_written(segment, at, checks) {
                    Ok(Entry::Record(record)) => return Some((at, record.store_timestamp())),
                    Ok(Entry::Blank(_)) => return None,
                    Err(_) => at = file.next_intact(at, self.checksums())?,
                }
            }
            None
        })
    }
}

/// Reads the entry at an offset of a file with all checks, including that for missing sectors.
fn read_written(segment: &Segment, offset: u64, checks: Checks) -> Result<Entry<'_>, RecordError> {
    let (bytes, at) = (segment.bytes(), (offset - segment.base()) as usize);
    match read_checked(&bytes[at..], offset, checks)? {
        Entry::Record(view)
            if checks.lost_pages_from.is_some_and(|from| offset >= from) && misses_a_part(bytes, at, &view) =>
        {
            Err(RecordError::Unwritten)
        }
        entry => Ok(entry),
    }
}

/// Whether a part of the record was never written. `at` is its position in the file. A sector that a device has not
/// written is zero to its end.
///
/// A record with a zero byte in topic or properties has a crc over the whole record
/// ([`crate::commitlog::AppendLimits::crc_property`]), so no valid message looks like an incomplete record.
fn misses_a_part(file: &[u8], at: usize, record: &RecordView<'_>) -> bool {
    if record.topic_bytes().contains(&0) {
        return !record.property_crc_fits();
    }
    let end = at + record.size();
    let from = end - record.property_bytes().len();
    let mut sector_end = from;
    while sector_end < end {
        sector_end = (sector_end / SECTOR_SIZE + 1) * SECTOR_SIZE;
        let until = sector_end.min(end);
        if file[until - 1] == 0 && file[until..sector_end.min(file.len())].iter().all(|byte| *byte == 0) {
            return !record.property_crc_fits();
        }
    }
    false
}

/// Whether bytes of the record are missing: bytes that were not copied yet are zero. See [`misses_a_part`] for the
/// reason why valid records are not affected.
pub(crate) fn is_half_written(record: &[u8]) -> bool {
    RecordView::parse(record).is_ok_and(|record| record.has_zero_after_body() && !record.property_crc_fits())
}

/// Reads the entry at `offset` with all checks.
fn read_checked(bytes: &[u8], offset: u64, checks: Checks) -> Result<Entry<'_>, RecordError> {
    let entry = Entry::read(bytes)?;
    if let Entry::Record(view) = &entry {
        if view.phys_offset() as u64 != offset {
            return Err(RecordError::Misplaced(view.phys_offset()));
        }
        if checks.crc && !crc_fits(view, checks) {
            return Err(RecordError::Crc);
        }
    }
    Ok(entry)
}

fn crc_fits(view: &RecordView<'_>, checks: Checks) -> bool {
    if checks.crc_property { Checksums::Record.verify(view).is_ok() } else { view.body_crc_fits() }
}
