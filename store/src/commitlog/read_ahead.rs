//! Finds the messages that have to be read from the disk, and reads their pages before a thread touches them.
//!
//! The records of a queue lie between those of the others. A reader gets only its own pages, unless a good part of the
//! range is wanted by someone: then large reads are cheaper.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use platform::page_size;

use super::CommitLog;
use crate::segment::Segment;
use crate::types::RecordSlice;

/// Records this close to the end of the log (in bytes) are in memory if they were written since the start.
const NEW: u64 = 64 << 20;
/// Records with at most this many bytes between them share a system call that asks whether they are in memory.
const MAX_CHECKED_GAP: usize = 128 << 10;
/// Records with at most this many bytes between them share a read.
const MAX_READ_GAP: usize = 16 << 10;
/// A range is read whole if one of so many pages is wanted or in memory.
const DENSE_RATIO: usize = 4;
/// Such a read goes on for this many times its length, up to [`MAX_EXTRA_BYTES`].
const EXTRA_FACTOR: usize = 16;
const MAX_EXTRA_BYTES: usize = 4 << 20;
/// The records that a reader wants next are read along within this distance.
const MAX_LOOKAHEAD_BYTES: u64 = 16 << 20;

impl CommitLog {
    /// Whether a thread that reads the records may have to wait for the disk.
    pub(crate) fn is_on_disk(&self, records: &[RecordSlice]) -> bool {
        let Some(first) = records.first() else { return false };
        let is_present = |near: &[RecordSlice]| {
            let (segment, span) = (near[0].segment(), near[0].offset()..range_of(&near[near.len() - 1]).end);
            segment.has_pages(within(segment, &span), near.iter().map(|record| within(segment, &range_of(record))))
        };
        self.may_be_on_disk(first.offset())
            && !records.chunk_by(|record, next| record.is_followed_by(next, MAX_CHECKED_GAP)).all(is_present)
    }

    /// False for an offset that was written a moment ago.
    #[inline]
    pub(crate) fn may_be_on_disk(&self, offset: u64) -> bool {
        offset < self.written_within(NEW)
    }

    /// As [`CommitLog::is_on_disk`], for ascending ranges.
    pub(crate) fn has_ranges_on_disk(&self, ranges: &[Range<u64>]) -> bool {
        self.by_file(ranges)
            .any(|(segment, ranges)| !segment.has_pages(ranges[0].start..ranges[ranges.len() - 1].end, ranges))
    }

    /// The offset from which on reads of a queue skip the checksums, because the records have not come from the disk.
    #[inline]
    pub(crate) fn recent_from(&self) -> u64 {
        self.written_within(NEW.min(self.segments.segment_len() as u64 / 4))
    }

    /// A lower bound for what [`CommitLog::recent_from`] was a moment ago, before further appends and findings.
    pub(crate) fn lately_recent_from(&self) -> u64 {
        self.wrote.get().saturating_sub(2 * NEW).max(self.opened_at.load(Ordering::Relaxed))
    }

    /// The start of the last bytes of the log, as far as they were written since the start and follow all corrupt ones.
    #[inline]
    fn written_within(&self, bytes: u64) -> u64 {
        self.wrote.get().saturating_sub(bytes).max(self.trusted_from.load(Ordering::Relaxed))
    }

    /// Makes the system read the records from the disk, all at the same time, and those in `next`, which their reader
    /// wants afterwards. Does not wait for the disk.
    pub(crate) fn read_ahead(&self, records: &[RecordSlice], next: &[Range<u64>]) {
        for near in records.chunk_by(|record, next| std::ptr::eq(record.segment(), next.segment())) {
            // The files of a compacted log have offsets of their own.
            let (segment, last) = (near[0].segment(), range_of(&near[near.len() - 1]));
            let is_near = |range: &&Range<u64>| {
                (last.end..segment.end().min(last.end + MAX_LOOKAHEAD_BYTES)).contains(&range.start)
            };
            let next = next.iter().filter(is_near).filter(|_| !self.segments.is_random());
            let ranges: Vec<_> =
                near.iter().map(range_of).chain(next.cloned()).map(|it| within(segment, &it)).collect();
            self.read_pages(segment, &ranges);
        }
    }

    /// As [`CommitLog::read_ahead`], for ascending ranges.
    pub(crate) fn read_ranges_ahead(&self, ranges: &[Range<u64>]) {
        self.by_file(ranges).for_each(|(segment, ranges)| self.read_pages(&segment, &ranges));
    }

    fn by_file(&self, ranges: &[Range<u64>]) -> impl Iterator<Item = (Arc<Segment>, Vec<Range<usize>>)> {
        let len = self.segments.segment_len() as u64;
        ranges.chunk_by(move |range, next| range.start / len == next.start / len).filter_map(|ranges| {
            let segment = self.segments.find(ranges[0].start)?;
            let ranges = ranges.iter().map(|range| within(&segment, range)).collect();
            Some((segment, ranges))
        })
    }

    /// Starts the reads outside the async workers, because the system blocks while the device's queue is full.
    fn read_pages(&self, segment: &Segment, ranges: &[Range<usize>]) {
        self.block(&mut || self.advise_pages(segment, ranges));
    }

    fn advise_pages(&self, segment: &Segment, ranges: &[Range<usize>]) {
        let wanted = joined(ranges);
        let Some(span) = wanted.first().zip(wanted.last()).map(|(first, last)| first.start..last.end) else { return };
        if !self.segments.is_random() && is_dense(segment, &wanted) {
            segment.read_ahead(span.start..span.end + (span.len() * EXTRA_FACTOR).min(MAX_EXTRA_BYTES));
        } else {
            wanted.into_iter().for_each(|range| segment.read_ahead(range));
        }
    }
}

fn range_of(record: &RecordSlice) -> Range<u64> {
    record.offset()..record.offset() + record.len() as u64
}

/// A range of the log as one of its file. A corrupt queue entry may have any range.
fn within(segment: &Segment, range: &Range<u64>) -> Range<usize> {
    let position = |offset: u64| (offset.clamp(segment.base(), segment.end()) - segment.base()) as usize;
    position(range.start)..position(range.end)
}

/// The pages of some ranges, in order and with small gaps closed.
fn joined(ranges: &[Range<usize>]) -> Vec<Range<usize>> {
    let page = page_size();
    let mut pages: Vec<_> = ranges.iter().map(|it| it.start / page * page..it.end.next_multiple_of(page)).collect();
    pages.sort_unstable_by_key(|range| range.start);
    pages.dedup_by(|next, kept| {
        let is_near = next.start <= kept.end + MAX_READ_GAP;
        kept.end = if is_near { kept.end.max(next.end) } else { kept.end };
        is_near
    });
    pages
}

/// Whether enough of the pages from the first to the last of `wanted` are wanted, or in memory for other readers.
fn is_dense(segment: &Segment, wanted: &[Range<usize>]) -> bool {
    let (page, start, end) = (page_size(), wanted[0].start, wanted[wanted.len() - 1].end);
    let gaps = wanted.windows(2).flat_map(|pair| pair[0].end / page..pair[1].start / page);
    let useful = wanted.iter().map(Range::len).sum::<usize>() + segment.count_pages(end, gaps) * page;
    useful * DENSE_RATIO >= end - start
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log whose files have no pages in memory.
    fn on_disk(dir: &std::path::Path, files: u64, len: usize) -> CommitLog {
        let log = CommitLog::load(dir.to_owned(), len).unwrap();
        for number in 0..files {
            std::fs::File::create(log.segments().path_of(number * len as u64)).unwrap().set_len(len as u64).unwrap();
        }
        CommitLog::load(dir.to_owned(), len).unwrap()
    }

    #[test]
    fn near_records_share_a_read() {
        let page = page_size();
        let (near, far) = (page + MAX_READ_GAP, 3 * page + 2 * MAX_READ_GAP);
        assert_eq!(joined(&[0..100, 100..150, near..near + 1, far + 5..far + 9]), [0..near + page, far..far + page]);
    }

    #[test]
    fn a_range_is_read_whole_once_enough_of_it_is_wanted() {
        const STRIDE: usize = 1 << 20;
        let dir = tempfile::tempdir().unwrap();
        let log = on_disk(dir.path(), 1, 64 << 20);
        let (segment, page) = (log.segments().find(0).unwrap(), page_size());
        segment.advise_read_ahead(false);
        let wanted: Vec<_> = (0..8).map(|number| number * STRIDE..number * STRIDE + page).collect();
        assert!(!is_dense(&segment, &wanted) && is_dense(&segment, &wanted[..1]));
        segment.read_in(0..2 * STRIDE);
        assert_eq!(segment.bytes()[..2 * STRIDE].iter().step_by(page).max(), Some(&0));
        assert!(is_dense(&segment, &wanted));
    }

    #[test]
    fn what_was_read_is_in_memory() {
        let dir = tempfile::tempdir().unwrap();
        let log = on_disk(dir.path(), 1, 128 << 20);
        // Further apart than any device reads ahead.
        let records = [0, 64 << 20].map(|offset| log.slice(offset, 5000).unwrap());
        assert!(log.is_on_disk(&records) && !log.is_on_disk(&[]));
        assert_eq!(records[0].iter().max(), Some(&0));
        assert!(!log.is_on_disk(&records[..1]) && log.is_on_disk(&records));
        log.read_ahead(&records, &[]);
        assert_eq!(records[1].iter().max(), Some(&0));
        assert!(!log.is_on_disk(&records));
    }

    #[test]
    fn only_the_pages_of_the_records_have_to_be_in_memory() {
        let dir = tempfile::tempdir().unwrap();
        let log = on_disk(dir.path(), 1, 64 << 20);
        log.segments().find(0).unwrap().advise_read_ahead(false);
        // They share the checks, and need more than one system call.
        let records: Vec<_> = (0..40).map(|at| log.slice((at * MAX_CHECKED_GAP) as u64, 100).unwrap()).collect();
        for record in &records {
            assert!(log.is_on_disk(&records));
            assert_eq!(record.iter().max(), Some(&0));
        }
        assert!(!log.is_on_disk(&records) && !records[0].up_to(&records[39]).unwrap().is_present());
    }
}
