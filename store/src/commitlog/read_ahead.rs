//! Finds the messages that have to be read from the disk, and reads them in large pieces.

use std::sync::atomic::Ordering;

use super::CommitLog;
use crate::types::RecordSlice;

/// Records this close to the end of the log (in bytes) are in memory if they were written since the start.
const NEW: u64 = 64 << 20;
/// Records with at most this many bytes between them are read as one piece.
const GAP: usize = 128 << 10;
/// A reader gets this many times as much as it has asked for, up to [`MOST`] bytes more.
const TIMES: usize = 16;
const MOST: usize = 4 << 20;

impl CommitLog {
    /// Whether a thread that reads the records may have to wait for the disk.
    pub(crate) fn is_on_disk(&self, records: &[RecordSlice]) -> bool {
        let Some(first) = records.first() else { return false };
        first.offset() < self.written_within(NEW) && !pieces(records).all(|piece| piece.is_present())
    }

    /// The offset from which on reads of a queue skip the checksums, because the records have not come from the disk.
    #[inline]
    pub(crate) fn recent_from(&self) -> u64 {
        self.written_within(NEW.min(self.segments.segment_len() as u64 / 4))
    }

    /// The start of the last bytes of the log, as far as they were written since the start.
    #[inline]
    fn written_within(&self, bytes: u64) -> u64 {
        self.wrote.get().saturating_sub(bytes).max(self.opened_at.load(Ordering::Relaxed))
    }

    /// Makes the system read the records from the disk, all at the same time. It also reads the bytes behind them,
    /// because most readers continue there. Does not wait for the disk.
    pub(crate) fn read_ahead(&self, records: &[RecordSlice]) {
        let more = if self.segments.is_random() { 0 } else { TIMES };
        pieces(records).for_each(|piece| piece.read_ahead((piece.len() * more).min(MOST)));
    }
}

/// The records with what lies between them, as few and large pieces.
fn pieces(records: &[RecordSlice]) -> impl Iterator<Item = RecordSlice> {
    records
        .chunk_by(|record, next| record.is_followed_by(next, GAP))
        .filter_map(|near| near.first()?.up_to(near.last()?))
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
    fn near_records_are_one_piece() {
        let dir = tempfile::tempdir().unwrap();
        let log = on_disk(dir.path(), 2, 1 << 20);
        let records = [(0, 100), (100, 50), (GAP + 150, 10), (2 * GAP + 161, 9), (1 << 20, 5)];
        let records = records.map(|(offset, len)| log.slice(offset as u64, len).unwrap());
        let pieces: Vec<_> = pieces(&records).map(|piece| (piece.offset() as usize, piece.len())).collect();
        assert_eq!(pieces, [(0, GAP + 160), (2 * GAP + 161, 9), (1 << 20, 5)]);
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
        log.read_ahead(&records);
        assert_eq!(records[1].iter().max(), Some(&0));
        assert!(!log.is_on_disk(&records));
    }
}
