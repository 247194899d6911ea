//! The read path: every read yields verified records, or says why there are none.
//!
//! A read that finds corrupt data reports it. While a repair can still bring the message back it is *unavailable*, and
//! the reader must keep its position. After that it is *corrupt*, and reads of a queue skip it.

use std::ops::{ControlFlow, Range};
use std::sync::atomic::Ordering;
use std::time::Duration;

use thiserror::Error;

use crate::background::Core;
use crate::commitlog::{Scanned, bytes_of};
use crate::corruption::Repair;
use crate::limits::ReadLimits;
use crate::query;
use crate::queue::Queue;
use crate::read::{self, Source};
use crate::record::{Entry, RecordError, RecordView};
use crate::store::Store;
use crate::types::{All, ReadFilter, ReadRequest, ReadResult, RecordSlice};

/// How long the calls without a [`ReadError`] wait for unavailable data.
const FETCH_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a read yields no record.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReadError {
    /// Retention or a deletion has removed it.
    #[error("the message has expired")]
    Expired,
    /// No record begins at the offset.
    #[error("no message is stored at this offset")]
    NoRecord,
    /// No copy of it is intact.
    #[error("the stored message is corrupt: {0}")]
    Corrupt(RecordError),
    /// It cannot be read now. The read is to be repeated after [`Store::fetch`].
    #[error("the stored message is being repaired")]
    Unavailable(Missing),
}

/// What a reader of unavailable data waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Missing {
    /// The number of changes that the reader has seen.
    pub(crate) changes: u64,
}

/// The records of a read are not in memory, and are not verified yet. See [`Store::read_queue_or_defer`].
#[derive(Debug)]
#[must_use = "the records are not verified"]
pub struct Deferred {
    offset: i64,
    /// The records that the next reads will want.
    next: Vec<Range<u64>>,
}

impl Deferred {
    /// Waits for the disk, and completes the read.
    ///
    /// # Errors
    /// As [`Store::read_queue`].
    pub fn finish(self, store: &Store, queue: &Queue, result: &mut ReadResult) -> Result<(), ReadError> {
        store.core().log.read_ahead(&result.records, &self.next);
        Ok(store.core().source().verify(queue, self.offset, result)?)
    }
}

impl From<Missing> for ReadError {
    fn from(missing: Missing) -> ReadError {
        ReadError::Unavailable(missing)
    }
}

impl Store {
    /// The verified record at an offset of the commit log. The offset may come from a client.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn record(&self, log_offset: u64) -> Result<RecordSlice, ReadError> {
        let core = self.core();
        if (core.log.wrote().get()..core.log.appended()).contains(&log_offset) {
            core.commit_pool();
        }
        core.source().record(log_offset)
    }

    /// The verified record that holds the message at an offset of a queue.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn queue_record(&self, queue: &Queue, offset: i64) -> Result<RecordSlice, ReadError> {
        if !(0..queue.max_offset()).contains(&offset) {
            return Err(ReadError::NoRecord);
        }
        if queue.is_compacted() {
            let mut read = ReadResult::default();
            self.read_queue(queue, &ReadRequest { offset, max_messages: 1, max_bytes: i32::MAX }, &All, &mut read)?;
            return read.records.pop().filter(|_| read.offsets == [offset]).ok_or(ReadError::Expired);
        }
        self.core().source().queue_record(queue, offset)
    }

    /// As [`Store::queue_record`], for a caller that cannot wait for a replica. A corrupt entry of the queue is rebuilt
    /// on the calling thread.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn queue_record_now(&self, queue: &Queue, offset: i64) -> Result<RecordSlice, ReadError> {
        match (self.queue_record(queue, offset), self.core()) {
            (Err(ReadError::Unavailable(_)), core) => {
                core.log.block(&mut || core.rebuild_suspects());
                self.queue_record(queue, offset)
            }
            (read, _) => read,
        }
    }

    /// Reads verified messages of a queue. Corrupt ones are skipped, and the read ends before an unavailable one. Never
    /// blocks on a lock of the append path.
    ///
    /// # Errors
    /// Only [`ReadError::Unavailable`], if no message comes before the unavailable one.
    pub fn read_queue(
        &self,
        queue: &Queue,
        request: &ReadRequest,
        filter: &dyn ReadFilter,
        result: &mut ReadResult,
    ) -> Result<(), ReadError> {
        let mut deferred = self.read_queue_or_defer(queue, request, filter, result)?;
        let mut finished = Ok(());
        if deferred.is_some() {
            // The other tasks of the thread must not wait for the disk.
            self.core()
                .log
                .block(&mut || finished = deferred.take().map_or(Ok(()), |it| it.finish(self, queue, result)));
        }
        finished
    }

    /// As [`Store::read_queue`], but leaves it to the caller to wait for records that are not in memory. Until then
    /// only their number and sizes may be used.
    ///
    /// # Errors
    /// As [`Store::read_queue`].
    pub fn read_queue_or_defer(
        &self,
        queue: &Queue,
        request: &ReadRequest,
        filter: &dyn ReadFilter,
        result: &mut ReadResult,
    ) -> Result<Option<Deferred>, ReadError> {
        let core = self.core();
        let source = core.source();
        let limits = ReadLimits::of(&core.options.config.load(), core.dispatcher.has_copied_log());
        if let Some(compacted) = queue.compacted_log() {
            compacted.read(&limits, request, result);
        } else {
            let mut selected = Ok(());
            let mut select = || selected = read::select(queue, source, &limits, request, filter, result);
            match read::waits_for_disk(queue, &core.log, request.offset, filter) {
                true => core.log.block(&mut select),
                false => select(),
            }
            selected?;
        }
        if core.log.is_on_disk(&result.records) {
            let next = read::next_records(queue, result.next_offset, filter, read::READ_AHEAD_ENTRIES);
            return Ok(Some(Deferred { offset: request.offset, next }));
        }
        source.verify(queue, request.offset, result)?;
        Ok(None)
    }

    /// Waits until a read that has met unavailable data may have another result. The caller sets the timeout, holds no
    /// lock meanwhile, and repeats the read.
    pub async fn fetch(&self, missing: Missing) {
        self.core().log.corruption.changes.reached(missing.changes + 1).await;
    }

    /// Visits the intact records that begin in a range of the commit log, and reports corrupt ones. The range must
    /// start at a record or before the log.
    pub fn scan(&self, range: Range<u64>, mut visit: impl FnMut(u64, &RecordView<'_>)) -> Scanned {
        let log = &self.core().log;
        log.scan(range, log.checksums(), |offset, record| {
            visit(offset, record);
            ControlFlow::Continue(())
        })
    }

    /// The offset of the commit log before which all messages have expired.
    pub fn retained_start(&self) -> u64 {
        self.core().log.range().start
    }

    /// [`Store::read_queue`] for a caller that cannot wait for a repair. It finds no message at an unavailable one.
    pub fn read(&self, queue: &Queue, request: &ReadRequest, filter: &dyn ReadFilter, result: &mut ReadResult) {
        while let Err(ReadError::Unavailable(Missing { changes })) = self.read_queue(queue, request, filter, result)
            && self.core().log.corruption.changes.wait(changes + 1, FETCH_TIMEOUT)
        {}
    }

    /// [`Store::record`] without the reason for a miss.
    pub fn record_at(&self, phys_offset: u64) -> Option<RecordSlice> {
        self.record(phys_offset).ok()
    }

    /// Store timestamp (ms) of the message at a queue offset; -1 if it is unknown. That does not mean that the message
    /// has expired.
    pub fn store_time(&self, queue: &Queue, offset: i64) -> i64 {
        query::store_time(queue, &self.core().log, offset)
    }
}

impl Core {
    #[inline]
    pub(crate) fn source(&self) -> Source<'_> {
        Source { log: &self.log, queues: &self.queues }
    }
}

impl Source<'_> {
    /// See [`Store::record`].
    pub(crate) fn record(self, offset: u64) -> Result<RecordSlice, ReadError> {
        let missing = self.missing();
        let Some(segment) = self.log.segments().find(offset) else {
            return Err(if offset < self.log.wrote().get() { ReadError::Expired } else { ReadError::NoRecord });
        };
        let file = bytes_of(&segment);
        let error = match file.entry(offset, self.log.checksums()) {
            Ok(Entry::Record(record)) => {
                let start = (offset - file.start) as usize;
                return segment.slice(start..start + record.size()).ok_or(ReadError::NoRecord);
            }
            Ok(Entry::Blank(_)) => return Err(ReadError::NoRecord),
            Err(error) => error,
        };
        // Only a queue knows that a record begins here: a body can look like one.
        let rest = file.bytes.get((offset - file.start) as usize..).unwrap_or_default();
        if self.queues.has_entry_for(rest, offset) {
            self.log.report(&segment, offset);
        }
        Err(self.corrupt_at(offset, error, missing).unwrap_or(ReadError::NoRecord))
    }

    /// The error for a record in a range that is known to be corrupt.
    pub(crate) fn corrupt_at(self, offset: u64, error: RecordError, missing: Missing) -> Option<ReadError> {
        Some(match self.log.corruption.range_in(offset..offset.saturating_add(1))? {
            (_, Repair::Pending) => ReadError::Unavailable(missing),
            _ => self.corrupt(error),
        })
    }

    /// Counts a failed read.
    pub(crate) fn corrupt(self, error: RecordError) -> ReadError {
        self.log.corruption.failed_reads.fetch_add(1, Ordering::Relaxed);
        ReadError::Corrupt(error)
    }

    /// To be taken before the look at the data, so that no change is missed.
    #[inline]
    pub(crate) fn missing(self) -> Missing {
        Missing { changes: self.log.corruption.changes.get() }
    }
}
