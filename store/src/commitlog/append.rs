//! Appending, under the one lock.
//!
//! In the lock, in this order: queue offset, physical offset, store timestamp, bytes, publish. Everything that needs
//! no position (checks, lengths, crc of the body) is done before.

use std::cell::Cell;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::MutexGuard;
use platform::simd;
use workers::clock::MAX_SMALL_STEP;

use super::{Accepts, CommitLog, DiskSpace, Tail};
use crate::clock::now_millis;
use crate::error::AppendError;
use crate::failpoint::{self, Point};
use crate::record::batch::Inner;
use crate::record::{
    BLANK_MIN, ChecksumPlace, NewRecord, Version, crc32, hidden_checksum, last_crc_property, sys_flag, write_blank,
};
use crate::segment::{Segment, SegmentWriter, Stage};
use crate::types::{Appended, NewMessage};
use crate::unit::RETIRED;

/// The longest property string that its 2-byte length field allows (signed, in Java).
const MAX_PROPERTIES: usize = i16::MAX as usize;
/// Java allows a record this much more than the longest body.
const OUTSIDE_BODY: usize = 64 * 1024;
/// How long an append waits for the lock before the other tasks of its thread are moved away. That takes longer than
/// most waits.
const SHORT_WAIT: Duration = Duration::from_millis(1);
/// How long an append waits for the lock at all: its holder stands still while the device takes no writes.
const LONGEST_WAIT: Duration = Duration::from_secs(1);
/// How long a refusal waits for records that are written and not published. Only a dead thread takes so long.
const PUBLISH_LIMIT: Duration = Duration::from_secs(30);

thread_local! {
    static THREAD_APPENDS: Cell<u64> = const { Cell::new(0) };
}

/// The queue of a message.
#[derive(Clone, Copy, Debug)]
pub struct NextOffset<'a> {
    pub topic: &'a str,
    pub queue_id: i32,
    /// The queue offset of the next message. Used only under the append lock.
    pub next: &'a AtomicI64,
}

impl NextOffset<'_> {
    /// The offset for a new message. To be called under the append lock.
    pub(crate) fn get(&self) -> Result<i64, AppendError> {
        match self.next.load(Ordering::Relaxed) {
            RETIRED.. => Err(AppendError::NotWritable("the queue is being deleted")),
            next => Ok(next),
        }
    }
}

/// The limits and the format of a record.
#[derive(Clone, Copy, Debug)]
pub struct AppendLimits {
    /// `maxMessageSize`: longest body in bytes.
    pub max_body: usize,
    /// `autoMessageVersionOnTopicLen`: V2 records for long topics.
    pub long_topics: bool,
    /// `enabledAppendPropCRC`: every record has a crc in its properties. Records with a zero byte in the properties
    /// always have one. After a loss of power such zeros would look like a part that was never written.
    pub crc_property: bool,
    /// Every record that has room for it gets a checksum of its fields and properties that no response has.
    pub hidden_checksum: bool,
    /// The store host that records carry.
    pub store_host: SocketAddr,
}

/// Several messages for one queue that become consecutive records.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    /// The fields that all messages share. Its body is the whole batch body, for the size limit; its properties are
    /// ignored.
    pub common: &'a NewMessage<'a>,
    /// The messages.
    pub inner: &'a [Inner<'a>],
}

/// What is computed of a message in a batch before the lock.
struct Measured {
    len: usize,
    body_crc: u32,
    crc_property: bool,
    hidden_checksum: Option<ChecksumPlace>,
}

impl CommitLog {
    /// Appends one message. On return it is published.
    ///
    /// # Errors
    /// See [`AppendError`]; nothing was appended, and no queue offset was assigned.
    #[inline]
    pub fn append(
        &self,
        space: DiskSpace,
        queue: NextOffset<'_>,
        message: &NewMessage<'_>,
        limits: &AppendLimits,
    ) -> Result<Appended, AppendError> {
        let mut record = new_record(queue, message, limits)?;
        record.prepared_transaction_offset = message.prepared_transaction_offset;
        let len = measure(&mut record, limits)?;

        let mut tail = self.lock_tail(space)?;
        // Half and rolled-back messages are in no queue: they carry 0 and use no offset.
        let in_queue = !matches!(
            message.sys_flag & sys_flag::TRANSACTION,
            sys_flag::TRANSACTION_PREPARED | sys_flag::TRANSACTION_ROLLBACK
        );
        let queue_offset = if in_queue { queue.get()? } else { 0 };
        let writer = self.writer_with_room(&mut tail, len)?;
        let phys_offset = writer.end();
        record.queue_offset = queue_offset;
        record.phys_offset = phys_offset as i64;
        record.store_timestamp = self.stamp();
        let written = writer.append(len, |out| record.encode(out));
        failpoint::pass(Point::AppendPublished);
        if in_queue && written.is_ok() {
            queue.next.store(queue_offset + 1, Ordering::Relaxed);
        }
        self.unlock(tail);
        written.map_err(|error| self.not_written(error))?;

        let appended = Appended {
            phys_offset,
            end: phys_offset + len as u64,
            queue_offset,
            store_timestamp: record.store_timestamp,
        };
        self.published(&appended);
        Ok(appended)
    }

    /// Appends a batch as consecutive records with one store timestamp, all in one file. Calls `each` with the offset
    /// of every record.
    ///
    /// # Errors
    /// As [`CommitLog::append`], for the whole batch.
    pub fn append_batch(
        &self,
        queue: NextOffset<'_>,
        batch: &Batch<'_>,
        limits: &AppendLimits,
        each: &mut dyn FnMut(u64),
    ) -> Result<Appended, AppendError> {
        let mut record = new_record(queue, &NewMessage { properties: &[], body: &[], ..*batch.common }, limits)?;
        let always_has_crc = record.crc_property;
        let mut records = smallvec::SmallVec::<Measured, 32>::with_capacity(batch.inner.len());
        let mut total = 0;
        for inner in batch.inner {
            if inner.body.len() > limits.max_body {
                return Err(AppendError::TooLarge { size: inner.body.len(), limit: limits.max_body });
            }
            (record.properties, record.body) = (inner.properties, inner.body);
            record.crc_property = always_has_crc || has_zero(inner.properties);
            let len = measure(&mut record, limits)?;
            total += len;
            let NewRecord { crc_property, hidden_checksum, .. } = record;
            records.push(Measured { len, body_crc: crc32(inner.body), crc_property, hidden_checksum });
        }
        if records.is_empty() || batch.common.body.len() > limits.max_body {
            return Err(AppendError::TooLarge { size: batch.common.body.len(), limit: limits.max_body });
        }

        let mut tail = self.lock_tail(DiskSpace::BelowWarningLevel)?;
        let first = queue.get()?;
        let writer = self.writer_with_room(&mut tail, total)?;
        let phys_offset = writer.end();
        let store_timestamp = self.stamp();
        // The batch is published at once: a reader sees all of it or nothing.
        let fill = |mut out: &mut [u8]| {
            (record.queue_offset, record.phys_offset, record.store_timestamp) =
                (first, phys_offset as i64, store_timestamp);
            let mut head = None;
            for (inner, measured) in batch.inner.iter().zip(&records) {
                (record.flag, record.properties, record.body) = (inner.flag, inner.properties, inner.body);
                (record.body_crc, record.crc_property) = (measured.body_crc, measured.crc_property);
                record.hidden_checksum = measured.hidden_checksum;
                let bytes;
                (bytes, out) = out.split_at_mut(measured.len);
                match head {
                    Some(head) => record.encode_with_head(head, bytes),
                    None => {
                        record.encode(bytes);
                        head = Some(&bytes[..record.head_len()]);
                    }
                }
                record.queue_offset += 1;
                record.phys_offset += measured.len as i64;
            }
        };
        let written = writer.append(total, fill);
        failpoint::pass(Point::AppendPublished);
        if written.is_ok() {
            queue.next.store(first + batch.inner.len() as i64, Ordering::Relaxed);
        }
        self.unlock(tail);
        written.map_err(|error| self.not_written(error))?;

        let mut phys = phys_offset;
        for Measured { len, .. } in &records {
            each(phys);
            phys += *len as u64;
        }
        let appended = Appended { phys_offset, end: phys, queue_offset: first, store_timestamp };
        self.published(&appended);
        Ok(appended)
    }

    /// From now on every append fails with this reason. The first reason stays.
    pub fn refuse(&self, reason: &'static str) {
        self.refusal.lock().get_or_insert(reason);
        self.closed.store(true, Ordering::SeqCst);
        // A thread that holds the lock may have read the flag before.
        let end = self.tail.lock().writer.as_ref().map_or(0, SegmentWriter::end);
        // It publishes its records after it has released the lock. After this no append is running.
        match &self.pool {
            None => _ = self.wrote.wait(end, PUBLISH_LIMIT),
            Some(pool) => pool.raise(end),
        }
    }

    /// Lets the appends to a queue continue at `first`, unless it has had one. Returns whether they do.
    pub(crate) fn begin_numbering(&self, next: &AtomicI64, first: i64) -> bool {
        let _tail = self.tail.lock();
        next.compare_exchange(0, first, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }

    /// Makes all later appends to a queue fail, if `is_wanted` accepts its next offset. The queue must be deleted then.
    /// Returns whether it was accepted.
    pub(crate) fn retire(&self, next: &AtomicI64, is_wanted: impl FnOnce(i64) -> bool) -> bool {
        let _tail = self.tail.lock();
        let wanted = is_wanted(next.load(Ordering::Relaxed));
        if wanted {
            next.store(RETIRED, Ordering::Relaxed);
        }
        wanted
    }

    /// The reason for refusing appends until a restart, if there is one.
    pub(crate) fn refusal(&self) -> Option<&'static str> {
        *self.refusal.lock()
    }

    /// Rejects appends, but no copies, while the log ends before an offset up to which tiered storage has messages.
    pub fn require_end(&self, end: u64) {
        self.required_end.store(end, Ordering::Relaxed);
    }

    /// The error when the last file does not accept a record. A damaged file ends all appends.
    #[cold]
    pub(super) fn not_written(&self, error: std::io::Error) -> AppendError {
        let Some(damaged) = self.segments.last().filter(|last| last.is_damaged()) else {
            return AppendError::NoSpace(error);
        };
        const REASON: &str = "the last file of the log is damaged";
        if self.refusal().is_none() {
            tracing::error!(
                path = %damaged.path().display(), %error,
                "{REASON}: no more appends. Repair the disk or the file and start again; see docs/troubleshooting.md"
            );
        }
        self.refuse(REASON);
        AppendError::NotWritable(REASON)
    }

    /// The time (ms) for which the current append has held the lock; `None` while the lock is free. A high value
    /// means that the device is too slow and the kernel blocks the writer.
    #[inline]
    pub(crate) fn locked_for(&self) -> Option<i64> {
        match self.locked_at.load(Ordering::Relaxed) {
            0 => None,
            since => Some((now_millis() - since).max(0)),
        }
    }

    pub(super) fn lock_tail(&self, space: DiskSpace) -> Result<MutexGuard<'_, Tail>, AppendError> {
        let tail = match self.tail.try_lock_for(SHORT_WAIT) {
            Some(tail) => tail,
            None => self.wait_for_tail()?,
        };
        if self.closed.load(Ordering::Relaxed) {
            drop(tail);
            return Err(AppendError::NotWritable(self.refusal().unwrap_or("closed")));
        }
        if tail.accepts != Accepts::Messages {
            return Err(AppendError::NotWritable("the log is copied from a master"));
        }
        if self.wrote.get() < self.required_end.load(Ordering::Relaxed) {
            return Err(AppendError::NotWritable("tiered storage has later messages than the commit log"));
        }
        if !self.has_room(space) {
            return Err(self.disk_full_error());
        }
        Ok(tail)
    }

    #[cold]
    fn wait_for_tail(&self) -> Result<MutexGuard<'_, Tail>, AppendError> {
        let mut tail = None;
        self.block(&mut || tail = self.tail.try_lock_for(LONGEST_WAIT));
        tail.ok_or(AppendError::Busy)
    }

    /// Sets the function that runs long waits, see [`crate::Store::block_with`].
    pub(crate) fn block_with(&self, block: fn(&mut dyn FnMut())) {
        let _ = self.block.set(block);
    }

    /// Runs a wait of the caller's thread that may be long.
    pub(crate) fn block(&self, wait: &mut dyn FnMut()) {
        match self.block.get() {
            Some(block) => block(wait),
            None => wait(),
        }
    }

    /// Returns the store time of an append that holds the lock. Searches by time need ascending times, so the time stands
    /// still after a small step back, or after a failover to a host that is behind.
    #[inline]
    pub(super) fn stamp(&self) -> i64 {
        let (now, newest) = (self.mark_locked(), self.newest_stamp.load(Ordering::Relaxed));
        if (0..=MAX_SMALL_STEP.as_millis() as i64).contains(&newest.saturating_sub(now)) {
            return newest;
        }
        self.newest_stamp.store(now, Ordering::Relaxed);
        now
    }

    /// Starts the time of [`CommitLog::locked_for`], and returns it.
    #[inline]
    pub(super) fn mark_locked(&self) -> i64 {
        let now = now_millis();
        self.locked_at.store(now, Ordering::Relaxed);
        now
    }

    pub(super) fn unlock(&self, tail: MutexGuard<'_, Tail>) {
        self.locked_at.store(0, Ordering::Relaxed);
        drop(tail);
    }

    /// See [`crate::Store::appends_of_this_thread`].
    pub(crate) fn appends_of_this_thread() -> u64 {
        THREAD_APPENDS.get()
    }

    #[inline]
    pub(super) fn published(&self, appended: &Appended) {
        THREAD_APPENDS.set(THREAD_APPENDS.get() + 1);
        if let Some(pool) = &self.pool {
            return self.pooled(pool, appended);
        }
        self.readable(appended);
    }

    /// Publishes records that are in the files.
    #[inline]
    pub(super) fn readable(&self, appended: &Appended) {
        self.wrote.advance(appended.end);
        // Stored after the watermark moved: a reader that loads this first and then the watermark finds the record
        // below the watermark.
        self.last_timestamp.store(appended.store_timestamp, Ordering::Release);
        self.next.count_append(appended.end - appended.phys_offset);
        self.next.passed(appended.end);
        self.flush_bell.passed(appended.end);
    }

    /// Returns the writer of a file with room for `len` bytes: the current file, or a new one after closing the
    /// current file with a blank record.
    #[inline]
    pub(super) fn writer_with_room<'t>(
        &self,
        tail: &'t mut Tail,
        len: usize,
    ) -> Result<&'t mut SegmentWriter, AppendError> {
        let has_room = |writer: &SegmentWriter| len + BLANK_MIN <= writer.room();
        if !tail.writer.as_ref().is_some_and(has_room) {
            // A new file may take long, and counts for [`CommitLog::locked_for`].
            self.mark_locked();
            self.roll(tail, len).inspect_err(|_| self.locked_at.store(0, Ordering::Relaxed))?;
        }
        match &mut tail.writer {
            Some(writer) => Ok(writer),
            None => Err(AppendError::NotWritable("no file")),
        }
    }

    #[cold]
    fn roll(&self, tail: &mut Tail, len: usize) -> Result<(), AppendError> {
        let limit = self.segments.segment_len();
        if len + BLANK_MIN > limit {
            return Err(AppendError::TooLarge { size: len, limit });
        }
        if tail.writer.is_none()
            && let Some(last) = self.segments.last()
        {
            tail.writer = last.writer().map(|writer| writer.staged(self.stage()));
            if tail.writer.is_none() {
                return Err(AppendError::NotWritable("the last file has another writer"));
            }
        }
        let base = match &mut tail.writer {
            Some(writer) if len + BLANK_MIN <= writer.room() => return Ok(()),
            Some(writer) => writer.segment().end(),
            None => self.wrote.get(),
        };
        // The new file is created first. If that fails, the current file stays open, and a shorter message may
        // still fit.
        let segment = self.next_segment(base)?;
        let Some(next) = segment.writer() else {
            return Err(AppendError::NotWritable("the new file has another writer"));
        };
        if let Some(old) = &mut tail.writer
            && let Err(error) = close_file(old)
        {
            // The next attempt creates the file again.
            let _ = segment.delete();
            return Err(error);
        }
        failpoint::pass(Point::RollBlank);
        self.segments.push(segment);
        tail.writer = Some(next.staged(self.stage()));
        if self.pool.is_none() {
            self.wrote.advance(base);
        }
        Ok(())
    }

    fn stage(&self) -> Option<&Arc<Stage>> {
        self.pool.as_ref().map(|pool| &pool.stage)
    }

    pub(super) fn next_segment(&self, base: u64) -> Result<Arc<Segment>, AppendError> {
        self.next.take(base, || self.make_file(base)).map_err(AppendError::NoSpace)
    }
}

/// Fills the rest of the file with a blank record.
fn close_file(writer: &mut SegmentWriter) -> Result<(), AppendError> {
    let rest = writer.room() as u32;
    if rest as usize >= BLANK_MIN {
        let blank = |out: &mut [u8]| {
            if let Some(head) = out.first_chunk_mut() {
                write_blank(head, rest);
            }
        };
        writer.append(BLANK_MIN, blank).map_err(AppendError::NoSpace)?;
    }
    writer.seal();
    Ok(())
}

pub(super) fn new_record<'a>(
    queue: NextOffset<'a>,
    message: &NewMessage<'a>,
    limits: &AppendLimits,
) -> Result<NewRecord<'a>, AppendError> {
    if message.body.len() > limits.max_body {
        return Err(AppendError::TooLarge { size: message.body.len(), limit: limits.max_body });
    }
    let version = if limits.long_topics { Version::for_topic(queue.topic.len()) } else { Version::V1 };
    if queue.topic.len() > if version == Version::V1 { i8::MAX as usize } else { i16::MAX as usize } {
        return Err(AppendError::TopicTooLong(queue.topic.len()));
    }
    Ok(NewRecord {
        version,
        body_crc: crc32(message.body),
        queue_id: queue.queue_id,
        flag: message.flag,
        queue_offset: 0,
        phys_offset: 0,
        sys_flag: message.sys_flag,
        born_timestamp: message.born_timestamp,
        born_host: message.born_host,
        store_timestamp: 0,
        store_host: limits.store_host,
        reconsume_times: message.reconsume_times,
        prepared_transaction_offset: 0,
        body: message.body,
        topic: queue.topic,
        properties: message.properties,
        crc_property: limits.crc_property || has_zero(message.properties) || has_zero(queue.topic.as_bytes()),
        hidden_checksum: None,
    })
}

#[inline]
fn has_zero(bytes: &[u8]) -> bool {
    simd::position(bytes, |block| block.any_of([0])).is_some()
}

/// Decides where a record gets the hidden checksum, and returns its length. That checksum lowers no limit.
#[inline]
pub(super) fn measure(record: &mut NewRecord<'_>, limits: &AppendLimits) -> Result<usize, AppendError> {
    // The properties in a batch are stored as they were sent.
    if hidden_checksum::needs_trailer(record.properties) {
        record.hidden_checksum = Some(ChecksumPlace::Trailer);
        return checked_len(record, limits);
    }
    // Without a checksum, recovery could take a client's CRC property for the record's own.
    let needs_checksum =
        limits.hidden_checksum || !record.crc_property && last_crc_property(record.properties).is_some();
    record.hidden_checksum = needs_checksum.then(|| ChecksumPlace::of(record));
    checked_len(record, limits).or_else(|_| {
        record.hidden_checksum = None;
        checked_len(record, limits)
    })
}

fn checked_len(record: &NewRecord<'_>, limits: &AppendLimits) -> Result<usize, AppendError> {
    if record.properties_len() > MAX_PROPERTIES {
        return Err(AppendError::PropertiesTooLong(record.properties_len()));
    }
    let len = record.encoded_len();
    let limit = limits.max_body.saturating_add(OUTSIDE_BODY);
    if len > limit { Err(AppendError::TooLarge { size: len, limit }) } else { Ok(len) }
}
