//! The read path: every read yields verified records, or says why there are none.
//!
//! A read that finds corrupt data reports it. While a repair can still bring the message back it is *unavailable*, and
//! the reader must keep its position. After that it is *corrupt*, and reads of a queue skip it. A message in tiered
//! storage is unavailable until it is downloaded.

mod compacted;

use std::collections::VecDeque;
use std::ops::{ControlFlow, Range};
use std::time::{Duration, Instant};

use crate::background::Core;
use crate::commitlog::Scanned;
use crate::index::KeyKind;
use crate::limits::ReadLimits;
use crate::query::{self, KeyQuery};
use crate::queue::{Bound, Queue};
use crate::read::{self, Source};
use crate::read_error::{Awaited, Missing, ReadError};
use crate::record::{RecordView, VirtualOffset};
use crate::remote_log::{RemoteLog, retained_start};
use crate::store::Store;
use crate::types::{All, QueryResult, ReadFilter, ReadRequest, ReadResult, RecordSlice};

/// How long the calls without a [`ReadError`] wait for unavailable data.
const FETCH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a blocking read waits for tiered storage. Clients wait 3 s for a response.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(2);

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
    pub fn finish(self, store: &Store, queue: &Queue, result: &mut ReadResult) -> Result<(), ReadError> {
        store.core().log.read_ahead(&result.records, &self.next);
        Ok(store.core().source().verify(queue, self.offset, result)?)
    }
}

impl Store {
    /// The verified record at an offset of the commit log, or the one that a compacted topic has delivered with this
    /// physical offset. The offset may come from a client.
    pub fn record(&self, log_offset: u64) -> Result<RecordSlice, ReadError> {
        let core = self.core();
        if let Some(offset) = VirtualOffset::parse(log_offset) {
            let mut found = Err(ReadError::NoRecord);
            core.log.block(&mut || found = self.compacted_record(offset));
            return found;
        }
        if (core.log.wrote().get()..core.log.appended()).contains(&log_offset) {
            core.commit_pool();
        }
        core.source().record(log_offset)
    }

    /// The verified record that holds the message at an offset of a queue.
    pub fn queue_record(&self, queue: &Queue, offset: i64) -> Result<RecordSlice, ReadError> {
        self.check_restored(queue.topic(), queue.id())?;
        let end = queue.compacted_log().map_or(0, |log| log.end()).max(queue.max_offset());
        if !(0..end).contains(&offset) {
            return Err(ReadError::NoRecord);
        }
        if queue.is_compacted() {
            let mut read = ReadResult::default();
            self.read_queue(queue, &ReadRequest { offset, max_messages: 1, max_bytes: i32::MAX }, &All, &mut read)?;
            return read.records.pop().filter(|_| read.offsets == [offset]).ok_or(ReadError::Compacted);
        }
        self.core().source().queue_record(queue, offset)
    }

    /// As [`Store::queue_record`], for a caller that cannot wait for a replica. A corrupt entry of the queue is rebuilt
    /// on the calling thread, which also waits for a download.
    pub fn queue_record_now(&self, queue: &Queue, offset: i64) -> Result<RecordSlice, ReadError> {
        match (self.with_downloads(|| self.queue_record(queue, offset)), self.core()) {
            (Err(ReadError::Unavailable(missing)), core) if !missing.is_remote() => {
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
        let purge_filter = read::PurgeFilter::new(&core.deletions, queue, request.offset, filter);
        let filter = purge_filter.as_ref().map_or(filter, |filter| filter as &dyn ReadFilter);
        // A read before a purge gets the status of any queue whose start has moved.
        let is_purged = || queue.purged_offset() > request.offset.max(0);
        if let Some(compacted) = queue.compacted_log().filter(|_| !is_purged()) {
            compacted.read(&limits, request, result);
            if let purged @ 1.. = queue.purged_offset() {
                result.min_offset = result.min_offset.max(purged);
            }
        } else if queue.awaits_restore() {
            result.begin(0, 0);
            result.next_offset = request.offset;
            return Err(Missing::RESTORE.into());
        } else {
            let mut selected = Ok(());
            let mut select = || selected = read::select(queue, source, &limits, request, filter, result);
            match read::waits_for_disk(queue, &core.log, request.offset, filter) {
                true => core.log.block(&mut || {
                    read::read_ahead(queue, &core.log, request.offset, filter);
                    select();
                }),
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
        let log = &self.core().log;
        match (missing.0, self.core().remote()) {
            (Awaited::Repair(changes), _) => _ = log.corruption.changes.reached(changes + 1).await,
            (Awaited::Download(fetch), Some(remote)) => remote.fetched(fetch).await,
            (Awaited::Download(_), None) => {}
            (Awaited::Restore, _) => self.core().queues.restore().ended().await,
        }
    }

    /// Repeats a read until it has its data from tiered storage. Blocks, so the caller should hold no lock.
    ///
    /// # Errors
    /// The last error of the read. A download that fails or takes too long leaves [`ReadError::Unavailable`].
    pub fn with_downloads<T>(&self, mut read: impl FnMut() -> Result<T, ReadError>) -> Result<T, ReadError> {
        let (log, mut deadline) = (&self.core().log, None);
        loop {
            let result = read();
            let (Err(ReadError::Unavailable(Missing(Awaited::Download(fetch)))), Some(remote)) =
                (&result, self.core().remote())
            else {
                return result;
            };
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + DOWNLOAD_TIMEOUT);
            let mut waited = Err(*fetch);
            if let Some(left) = deadline.checked_duration_since(Instant::now()) {
                log.block(&mut || waited = remote.wait(*fetch, left));
            }
            waited?;
        }
    }

    /// As [`Store::with_downloads`] for each item, with all downloads running concurrently. The timeout begins again
    /// whenever an item has its data.
    pub fn map_with_downloads<I, T>(
        &self,
        items: impl IntoIterator<Item = I>,
        mut read: impl FnMut(&I) -> Result<T, ReadError>,
    ) -> Vec<Result<T, ReadError>> {
        let download = |result: &Result<T, ReadError>| match result {
            Err(ReadError::Unavailable(Missing(Awaited::Download(fetch)))) => Some(*fetch),
            _ => None,
        };
        let (mut results, mut pending) = (Vec::new(), VecDeque::new());
        for item in items {
            let result = read(&item);
            pending.extend(download(&result).map(|fetch| (results.len(), item, fetch)));
            results.push(result);
        }
        let Some(remote) = self.core().remote().filter(|_| !pending.is_empty()) else { return results };
        let mut deadline = Instant::now() + DOWNLOAD_TIMEOUT;
        self.core().log.block(&mut || {
            while let Some((index, item, fetch)) = pending.pop_front() {
                let left = deadline.saturating_duration_since(Instant::now());
                if remote.wait(fetch, left).is_ok() {
                    results[index] = read(&item);
                    match download(&results[index]) {
                        _ if left.is_zero() => {}
                        Some(fetch) => pending.push_back((index, item, fetch)),
                        None => deadline = Instant::now() + DOWNLOAD_TIMEOUT,
                    }
                }
            }
        });
        results
    }

    /// [`Store::record`] within [`Store::with_downloads`].
    pub fn record_now(&self, log_offset: u64) -> Result<RecordSlice, ReadError> {
        self.with_downloads(|| self.record(log_offset))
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
        retained_start(self.log(), self.core().remote(), None)
    }

    /// The same for the messages of a topic.
    pub fn retained_start_of(&self, topic: &str) -> u64 {
        retained_start(self.log(), self.core().remote(), Some(topic))
    }

    /// Removes the corrupt records that [`Store::read_queue`] has trusted because they are recent. A caller needs this if the
    /// messages may get a new checksum.
    ///
    /// # Errors
    /// The first record awaits its repair.
    pub fn verify_recent(
        &self,
        queue: &Queue,
        request: &ReadRequest,
        result: &mut ReadResult,
    ) -> Result<(), ReadError> {
        Ok(self.core().source().verify_recent(queue, request.offset, result)?)
    }

    /// [`Store::read_queue`] for a caller that cannot wait for a repair. It finds no message at an unavailable one.
    pub fn read(&self, queue: &Queue, request: &ReadRequest, filter: &dyn ReadFilter, result: &mut ReadResult) {
        while let Err(ReadError::Unavailable(Missing(Awaited::Repair(changes)))) =
            self.with_downloads(|| self.read_queue(queue, request, filter, result))
            && self.core().log.corruption.changes.wait(changes + 1, FETCH_TIMEOUT)
        {}
    }

    /// [`Store::record`] without the reason for a miss.
    pub fn record_at(&self, phys_offset: u64) -> Option<RecordSlice> {
        self.record_now(phys_offset).ok()
    }

    /// The store timestamp (ms) of the first record of the local log, unless that log is empty.
    pub fn first_local_store_time(&self) -> Option<i64> {
        let record = self.record(self.log_range().start).ok()?;
        RecordView::parse(&record).ok().map(|view| view.store_timestamp())
    }

    /// [`Store::try_store_time`] within [`Store::with_downloads`], with -1 for no message.
    ///
    /// # Errors
    /// Tiered storage is unavailable.
    pub fn store_time_now(&self, queue: &Queue, offset: i64) -> Result<i64, ReadError> {
        self.check_restored(queue.topic(), queue.id())?;
        Ok(self.with_downloads(|| self.try_store_time(queue, offset))?.unwrap_or(-1))
    }

    /// The store timestamp (ms) of the message at a queue offset; `None` if there is none. It waits for no download.
    /// In a gap of a compacted queue it is that of the next message, which a consumer would get.
    ///
    /// # Errors
    /// The message is in tiered storage, and its entry is not downloaded.
    pub fn try_store_time(&self, queue: &Queue, offset: i64) -> Result<Option<i64>, ReadError> {
        if let Some(compacted) = queue.compacted_log() {
            return Ok(compacted.entry_from(offset).filter(|_| offset >= 0).map(|entry| entry.store_timestamp));
        }
        let log = &self.core().log;
        match (query::store_time(queue, log, offset), self.core().remote()) {
            (-1, Some(remote)) if (queue.min_offset()..queue.max_offset()).contains(&offset) => {
                Ok(read::remote::entry(remote, queue, offset)?.map(|entry| entry.store_timestamp))
            }
            (time, _) => Ok(Some(time).filter(|time| *time >= 0)),
        }
    }

    /// The first or last queue offset for a store timestamp (ms), as Java's `getOffsetInQueueByTime`. Blocks.
    ///
    /// # Errors
    /// Tiered storage is unavailable.
    pub fn search_offset(&self, queue: &Queue, timestamp: i64, bound: Bound) -> Result<i64, ReadError> {
        self.with_downloads(|| self.try_search_offset(queue, timestamp, bound))
    }

    /// As [`Store::search_offset`], but it waits for no download.
    ///
    /// # Errors
    /// The offset is in tiered storage, and its entry is not downloaded.
    pub fn try_search_offset(&self, queue: &Queue, timestamp: i64, bound: Bound) -> Result<i64, ReadError> {
        self.check_restored(queue.topic(), queue.id())?;
        if let Some(compacted) = queue.compacted_log() {
            let end = queue.max_offset();
            return Ok(compacted
                .offset_by_time(timestamp, bound)
                .map_or(end, |offset| offset.min(end))
                .max(queue.min_offset()));
        }
        read::remote::offset_by_time(self.core().source(), queue, timestamp, bound)
    }

    /// The newest records of a topic with a key or a tag, stored within `time` (ms), in log order; at most `max` and
    /// `maxMsgsNumBatch`. Blocks.
    ///
    /// # Errors
    /// No local record has the key, and tiered storage could not be searched.
    pub fn search_key(
        &self,
        topic: &str,
        key: &str,
        kind: KeyKind,
        max: usize,
        time: Range<i64>,
    ) -> Result<QueryResult, ReadError> {
        let query = KeyQuery { topic, key, kind, max, begin: time.start, end: time.end.saturating_sub(1) };
        self.search(query, false)
    }

    /// As [`Store::search_key`], for a caller that draws conclusions from the absence of a record.
    ///
    /// # Errors
    /// A part of tiered storage could not be searched.
    pub fn search_key_strictly(
        &self,
        topic: &str,
        key: &str,
        max: usize,
        time: Range<i64>,
    ) -> Result<QueryResult, ReadError> {
        let query =
            KeyQuery { topic, key, kind: KeyKind::Key, max, begin: time.start, end: time.end.saturating_sub(1) };
        self.search(query, true)
    }

    fn search(&self, mut query: KeyQuery<'_>, is_strict: bool) -> Result<QueryResult, ReadError> {
        let core = self.core();
        let Some(index) = &core.index else { return Ok(QueryResult::default()) };
        query.max = query.max.min(usize::try_from(core.options.config.load().max_msgs_num_batch).unwrap_or(0));
        // Earlier records are purged, or belong to a deleted topic with the same name.
        let topic_start = core.deletions.start_of_topic(query.topic);
        let mut result = read::by_key(index, core.source(), &query, topic_start);
        let mut completed = Ok(());
        if let Some(remote) = core.remote() {
            let log = topic_start..core.log.range().start;
            core.log.block(&mut || {
                completed = read::remote::complete_query(remote, &query, log.clone(), is_strict, &mut result)
            });
        }
        completed.map(|()| result)
    }
}

impl Core {
    #[inline]
    pub(crate) fn source(&self) -> Source<'_> {
        Source { log: &self.log, queues: &self.queues, remote: self.remote() }
    }

    /// Returns tiered storage, if it is on.
    pub(crate) fn remote(&self) -> Option<&dyn RemoteLog> {
        self.options.remote.as_deref()
    }
}
