//! Replaces a corrupt range of the commit log with the bytes of a replica, whose log is the same byte for byte.
//!
//! A replica may also have another log at these offsets, from a former master. So a request carries the checksums of
//! the records next to the range: two logs with the same record at the same offset are the same before it.
//!
//! Crash: an interrupted repair leaves the range corrupt, and it is found again.

use std::ops::{ControlFlow, Range};

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::commitlog::{CommitLog, Located, bytes_of};
use crate::corruption::Repair;
use crate::error::{StoreError, io_error};
use crate::read_error::ReadError;
use crate::record::{BLANK_MIN, Entry, FileBytes, RecordError, RecordView};
use crate::store::Store;
use crate::types::RecordSlice;

/// A copy ends with the first record that reaches this size.
const MAX_COPY_BYTES: u64 = 1 << 20;

/// Asks a replica for a range of the commit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyRequest {
    start: u64,
    end: u64,
    before: Option<Anchor>,
    after: Option<Anchor>,
}

/// A record that both logs must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Anchor {
    offset: u64,
    crc: u32,
}

impl Anchor {
    fn at(log: &CommitLog, offset: u64) -> Option<Anchor> {
        let segment = log.segments().find(offset)?;
        match bytes_of(&segment).entry(offset, log.checksums()) {
            Ok(Entry::Record(record)) => Some(Anchor { offset, crc: crc32fast::hash(record.bytes()) }),
            _ => None,
        }
    }
}

impl CopyRequest {
    /// The corrupt range.
    pub fn range(&self) -> Range<u64> {
        self.start..self.end
    }

    /// The request for the part from a later record on, for a replica that has no intact copy before that.
    pub fn rest_from(&self, start: u64) -> Option<CopyRequest> {
        (self.start < start && start < self.end).then(|| CopyRequest { start, ..self.clone() })
    }
}

/// Why a replica gives no copy.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum NoCopy {
    /// The range has expired there, or is not replicated yet.
    #[error("this broker does not have the range")]
    Absent,
    /// Its log has other records next to the range.
    #[error("this broker has another log at the range")]
    Diverged,
    /// The replica has the range, but cannot compare the logs until it has replicated the next record.
    #[error("this broker has not replicated the record after the range yet")]
    Behind,
    /// It has no intact record at the start of the range either.
    #[error("the range is corrupt on this broker too")]
    Corrupt,
}

/// A copy was not written.
#[derive(Debug, Error)]
pub enum RepairError {
    /// The copy is no sequence of intact records within the range.
    #[error("the copy is not intact: {0}")]
    Invalid(RecordError),
    /// The copy has the same bytes as this log.
    #[error("the copy has the same corrupt bytes")]
    Same,
    /// The disk.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Store {
    /// A request for each corrupt range of the commit log, with the state of its repair.
    pub fn copy_requests(&self) -> Vec<(CopyRequest, Repair)> {
        let log = &self.core().log;
        let request = |Range { start, end }: Range<u64>| {
            let before =
                start.checked_sub(1).and_then(|last| bytes_of(&*log.segments().find(last)?).record_before(start));
            let mut after = None;
            log.scan(end..u64::MAX, log.checksums(), |offset, _| {
                after = Anchor::at(log, offset);
                ControlFlow::Break(())
            });
            CopyRequest { start, end, before: before.and_then(|offset| Anchor::at(log, offset)), after }
        };
        log.corruption.ranges().into_iter().map(|(range, repair)| (request(range), repair)).collect()
    }

    /// The intact records from the start of a replica's corrupt range on, for its [`Store::repair`].
    pub fn copy_for(&self, request: &CopyRequest) -> Result<RecordSlice, NoCopy> {
        let log = &self.core().log;
        // The end of the log is read before the anchors, which may arrive meanwhile.
        let wrote = log.wrote().get();
        let segment = log.segments().find(request.start).filter(|_| request.start < wrote);
        let segment = segment.ok_or(NoCopy::Absent)?;
        // An anchor may be corrupt here, or beyond the end of this log.
        let is_same = |anchor: Anchor| Anchor::at(log, anchor.offset).map(|own| own == anchor);
        let is_same = request.after.and_then(is_same).or_else(|| request.before.and_then(is_same));
        if is_same == Some(false) {
            return Err(NoCopy::Diverged);
        }
        let (file, mut end) = (bytes_of(&segment), request.start);
        while end < request.end.min(file.end()) && end - request.start < MAX_COPY_BYTES {
            match file.entry(end, log.checksums()) {
                Ok(Entry::Record(record)) => end += record.size() as u64,
                Ok(Entry::Blank(_)) => {
                    end = file.end().min(end + BLANK_MIN as u64);
                    break;
                }
                Err(_) => break,
            }
        }
        if end == request.start {
            return Err(if self.corrupt_range_at(end).is_some() { NoCopy::Corrupt } else { NoCopy::Diverged });
        }
        if is_same.is_none() && request.before.or(request.after).is_some() {
            let is_behind = request.after.is_some_and(|anchor| anchor.offset >= wrote);
            return Err(if is_behind { NoCopy::Behind } else { NoCopy::Diverged });
        }
        segment.slice((request.start - file.start) as usize..(end - file.start) as usize).ok_or(NoCopy::Absent)
    }

    /// The records from the start of a corrupt range on that tiered storage has, for [`Store::repair`]. Blocks.
    ///
    /// # Errors
    /// [`ReadError::Unavailable`] if it cannot be asked now; any other if it has no copy.
    pub fn remote_copy(&self, request: &CopyRequest) -> Result<Vec<u8>, ReadError> {
        let remote = self.core().remote().ok_or(ReadError::NoRecord)?;
        let end = request.end.min(request.start + MAX_COPY_BYTES).min(remote.uploaded_end());
        let mut copy = Vec::new();
        while let at = request.start + copy.len() as u64
            && at < end
            && let Some(record) = self.with_downloads(|| Ok(remote.record(at)?))?
        {
            copy.extend_from_slice(&record);
        }
        Some(copy).filter(|copy| !copy.is_empty()).ok_or(ReadError::NoRecord)
    }

    /// Verifies a replica's copy, writes it from the start of the request on, and fsyncs it. What is left of the
    /// range needs another request.
    pub fn repair(&self, request: &CopyRequest, copy: &[u8]) -> Result<(), RepairError> {
        let core = self.core();
        let (log, start) = (&core.log, request.start);
        let Some(_change) = core.begin_change() else { return Ok(()) };
        let known = log.corruption.range_in(start..start + 1);
        let (Some((range, _)), Some(segment)) = (known, log.segments().find(start)) else { return Ok(()) };
        let file = FileBytes { bytes: copy, start, file_end: segment.end() };
        let (mut end, mut records) = (start, Vec::new());
        while end < file.end() {
            end = match file.entry(end, log.checksums()).map_err(RepairError::Invalid)? {
                Entry::Record(record) => {
                    records.push((end, record));
                    end + record.size() as u64
                }
                Entry::Blank(_) => file.file_end,
            };
        }
        if end == start || end.max(file.end()) > range.end {
            return Err(RepairError::Invalid(RecordError::Truncated));
        }
        // Corrupt fields that no checksum covers pass the verification of both sides.
        if end == range.end && log.slice(start, copy.len()).is_some_and(|own| *own == *copy) && !self.lists(&records) {
            return Err(RepairError::Same);
        }
        core.log_corrupt_ranges();
        // A dispatch in between could skip the range, or put fillers where an entry is being restored.
        let mut paused = core.dispatcher.pause();
        let written = log.segments().overwrite(start, copy).map_err(|source| io_error(segment.path(), source));
        let restored: Result<Vec<_>, _> = written.and_then(|()| {
            records.iter().map(|(offset, record)| core.restore_entries(&mut paused, *offset, record)).collect()
        });
        drop(paused);
        core.dispatch();
        restored?.iter().flatten().try_for_each(|(queue, offset)| queue.sync_overwritten(*offset..offset + 1))?;
        let part = start..end;
        core.forget_resolved_entries();
        log.corruption.repaired(part.clone(), core.messages_in(&[part]).concat());
        core.log_corrupt_ranges();
        Ok(())
    }

    /// Lets readers skip a corrupt range, because no replica has it. A later [`Store::repair`] is still possible.
    pub fn give_up_repair(&self, request: &CopyRequest) {
        self.core().log.corruption.give_up(request.start);
    }

    /// Verifies the record that contains an offset of the commit log. If it is corrupt, reports and returns its range.
    pub fn corrupt_range_at(&self, offset: u64) -> Option<Range<u64>> {
        match self.core().log.locate(offset) {
            Located::Corrupt(range) => Some(range),
            Located::Other | Located::Padding(_) => None,
        }
    }

    /// Whether the queues that these records name have entries for them.
    fn lists(&self, records: &[(u64, RecordView<'_>)]) -> bool {
        records.iter().all(|(offset, record)| self.core().queues.has_entry_for(record.bytes(), *offset))
    }
}
