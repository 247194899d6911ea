//! Consume queues: for each topic and queue id a list of its records, in files of fixed-length units.
//!
//! [`crate::dispatch`] builds the queues from the log, both live and in recovery, and can rebuild them. Layout of a
//! unit: [`crate::unit`]. Files: `files.rs`. Recovery and truncation: `recover.rs`. The extension: `ext.rs`. Numerous
//! lite topics have no files: `database/`.

mod append;
mod by_time;
mod checksums;
mod cursor;
mod database;
mod entries;
mod ext;
pub mod files;
mod flush;
mod listing;
mod log_bytes;
mod mapped;
mod mark;
mod purge;
mod recover;
mod repair;
mod sync;
mod table;
mod torn;
mod unit_file;
mod write_buffer;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

pub use crate::types::Bound;
pub(crate) use append::Put;
pub(crate) use checksums::{Block, Checksum};
pub(crate) use cursor::EntryCache;
#[cfg(any(debug_assertions, feature = "failpoints"))]
pub use database::limit_lite_cache;
pub(crate) use database::{Storage, StoredQueue, for_each_stored};
pub use ext::ExtUnit;
pub(crate) use ext::is_address;
#[cfg(any(debug_assertions, feature = "failpoints"))]
pub use mapped::limit_mapped_files;
pub(crate) use mark::ByMark;
pub(crate) use mark::mark;
pub(crate) use sync::sync_file_systems;
#[cfg(any(debug_assertions, feature = "failpoints"))]
pub use table::limit_lite_topics;
pub(crate) use table::{CompactedLogs, configured_batch_topics};
pub use table::{QueueTable, TableOptions};
pub(crate) use torn::UnsyncedEntries;

use self::checksums::BlockChecksums;
use self::database::StoredUnits;
use self::ext::QueueExt;
use self::files::{Shape, UnitFiles};
pub(crate) use self::purge::{PurgeEnd, PurgeRecord};
use crate::compacted::CompactionLog;
use crate::error::StoreError;
use crate::index::KeyHash;
use crate::lmq::LiteTopic;
use crate::pending_restore::PendingRestore;
use crate::topic_dir;
use crate::unit::{BATCH_UNIT_LEN, Entry, RETIRED, UNIT_LEN};

/// The data that all queues of a table share: directories, file layouts, and whether files are missing.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) simple_dir: PathBuf,
    pub(crate) simple: Shape,
    pub(crate) batch_dir: PathBuf,
    pub(crate) batch: Shape,
    pub(crate) ext_dir: PathBuf,
    /// Whether the extension existed when the queues were loaded.
    pub(crate) ext_found: bool,
    pub(crate) ext: Shape,
    /// New entries get units in the extension.
    pub(crate) ext_enabled: bool,
    /// Identifies the set of queue files: the sum of their hashes by [`fingerprint`].
    pub(crate) fingerprint: AtomicU64,
    /// Identifies the ends of the queues at the last checkpoint, see `table/checkpointed.rs`.
    pub(crate) checkpointed: AtomicU64,
    /// Files are missing, and the whole log is being dispatched again.
    pub(crate) files_missing: AtomicBool,
    pub(crate) storage: Arc<Storage>,
    /// Tiered storage is on.
    pub(crate) has_remote: AtomicBool,
    pub(crate) restore: PendingRestore,
    /// It is set when the store has recovered.
    pub(crate) purges: OnceLock<Arc<dyn PurgeRecord>>,
}

impl Shared {
    /// The directory and the file layout for batch or simple queues.
    fn of(&self, batch: bool) -> (&Path, Shape) {
        match batch {
            false => (&self.simple_dir, self.simple),
            true => (&self.batch_dir, self.batch),
        }
    }
}

/// Hashes numbers of a queue.
fn fingerprint(topic: &str, id: i32, numbers: &[i64]) -> u64 {
    let name = topic.bytes().chain([0]).chain(id.to_le_bytes()).chain(numbers.iter().flat_map(|n| n.to_le_bytes()));
    // FNV-1a with the last steps of murmur, because the hashes are summed up.
    let hash =
        name.fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3));
    let hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    hash ^ (hash >> 33)
}

/// The consume queue of one topic and queue id, with the next offset for appends.
///
/// Callers look a queue up once and keep the handle, which is valid until the topic is deleted
/// ([`Queue::is_deleted`]). No file exists before the first entry.
///
/// Threads: entries are added under the queue's lock. Readers take no lock: they load `max_offset` (Acquire) and
/// never read units behind it.
#[derive(Debug)]
pub struct Queue {
    topic: Arc<str>,
    id: i32,
    /// The next offset for an append to the log.
    next: AtomicI64,
    /// The queue offset after the last readable message. Equal to `end`, except in batch queues.
    max: AtomicI64,
    /// The unit index after the last readable unit.
    end: AtomicI64,
    /// The number of flushed units. Changed only under the writer's lock.
    flushed: AtomicI64,
    waiters: AtomicUsize,
    /// Hash of `topic#`, the prefix of all index keys of this topic.
    key_prefix: KeyHash,
    /// The topic is configured as a batch topic.
    batch: bool,
    /// The queue cannot have a directory of its own.
    impossible: bool,
    deleted: AtomicBool,
    dirty: AtomicBool,
    /// The queue is in the list of queues with enough bytes to flush.
    flush_due: AtomicBool,
    /// The queue is in the dispatcher's list of queues to report.
    report_due: AtomicBool,
    shared: Arc<Shared>,
    /// The compacted log of a compaction topic. Consumers read it instead of this queue.
    compacted: OnceLock<Arc<CompactionLog>>,
    /// The files. They are set when a queue is loaded from disk, or by the first entry, which decides the type of
    /// the queue.
    files: OnceLock<UnitFiles>,
    /// The units of a queue in the database, which has no files.
    stored: Option<Arc<StoredUnits>>,
    writer: Mutex<Writer>,
    checksums: BlockChecksums,
    /// The unit index of the first readable unit.
    first: AtomicI64,
    /// The queue offset of the first readable unit.
    min: AtomicI64,
    /// Lower offsets are not readable, because their messages have passed the topic's retention time.
    hidden: AtomicI64,
    /// Lower offsets are not readable, because their messages are purged.
    purged: AtomicI64,
    /// Tiered storage has no message below this offset; -1 until it has been asked.
    remote_min: AtomicI64,
    /// The consume queue extension, if the queue has one.
    ext: OnceLock<Arc<QueueExt>>,
    /// The part of this queue in [`Shared::fingerprint`].
    own_fingerprint: AtomicU64,
    /// The unit index after the last unit that the checkpoint covers.
    checkpointed_end: AtomicI64,
    /// The part of this queue in [`Shared::checkpointed`].
    own_checkpointed: AtomicU64,
}

/// The state that only the writing thread uses.
#[derive(Debug)]
struct Writer {
    /// The log offset after the last record with a unit; -1 without one.
    max_phys: i64,
    /// The first readable unit when it was last looked for.
    first: Option<Entry>,
    /// The file has invalid data behind the last unit.
    stale: bool,
    /// The end of the queue before files were found to be missing. Lower offsets have been assigned and must not be
    /// used again.
    assigned_end: i64,
}

impl Queue {
    pub(crate) fn new(topic: Arc<str>, id: i32, shared: Arc<Shared>, batch: bool) -> Queue {
        let key_prefix = KeyHash::new().push(topic.as_bytes()).push(b"#");
        let waiters = AtomicUsize::new(permanent_waiters(&topic));
        Queue {
            topic,
            id,
            shared,
            batch,
            files: OnceLock::new(),
            stored: None,
            checksums: BlockChecksums::default(),
            ext: OnceLock::new(),
            first: AtomicI64::new(0),
            end: AtomicI64::new(0),
            min: AtomicI64::new(0),
            max: AtomicI64::new(0),
            next: AtomicI64::new(0),
            waiters,
            impossible: false,
            deleted: AtomicBool::new(false),
            dirty: AtomicBool::new(false),
            flush_due: AtomicBool::new(false),
            report_due: AtomicBool::new(false),
            flushed: AtomicI64::new(0),
            compacted: OnceLock::new(),
            hidden: AtomicI64::new(0),
            purged: AtomicI64::new(0),
            remote_min: AtomicI64::new(-1),
            key_prefix,
            own_fingerprint: AtomicU64::new(0),
            checkpointed_end: AtomicI64::new(0),
            own_checkpointed: AtomicU64::new(0),
            writer: Mutex::new(Writer { max_phys: -1, first: None, stale: false, assigned_end: 0 }),
        }
    }

    /// The topic.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// The queue id.
    pub fn id(&self) -> i32 {
        self.id
    }

    /// Lowest readable queue offset. With tiered storage it may be too low, until that has been asked.
    ///
    /// Nothing expires from a compacted queue, so only a purge moves its start. Replaced messages leave a gap there as
    /// they do elsewhere, and a consumer in a gap has lost nothing.
    pub fn min_offset(&self) -> i64 {
        if self.is_compacted() {
            return self.purged_offset();
        }
        let remote_min = if self.is_tiered() { self.remote_min.load(Ordering::Relaxed) } else { i64::MAX };
        self.min_stored_offset().min(remote_min).max(self.hidden.load(Ordering::Relaxed)).max(self.purged_offset())
    }

    pub(crate) fn is_tiered(&self) -> bool {
        self.shared.has_remote.load(Ordering::Relaxed)
    }

    /// The lowest readable queue offset with a local entry.
    pub fn local_min_offset(&self) -> i64 {
        self.min_stored_offset().max(self.hidden.load(Ordering::Relaxed)).max(self.purged_offset())
    }

    /// Whether the queue has no local record, and may yet get its offsets from tiered storage. Ask before reading them.
    #[inline]
    pub fn awaits_restore(&self) -> bool {
        self.shared.restore.is_pending() && self.max_phys() <= self.shared.restore.log_start()
    }

    /// Whether [`Queue::expire_remote_before`] has been called.
    pub fn knows_remote_min(&self) -> bool {
        self.remote_min.load(Ordering::Relaxed) >= 0
    }

    /// Notes that tiered storage has no message below an offset.
    pub fn expire_remote_before(&self, offset: i64) {
        self.remote_min.fetch_max(offset, Ordering::Relaxed);
    }

    /// The minimum offset that clients see: as in Java -1 for a batch queue that never had a message.
    pub fn reported_min_offset(&self) -> i64 {
        if self.max_offset() == 0 && self.is_batch() { -1 } else { self.min_offset() }
    }

    /// The lowest offset with a message in the log, readable or not.
    pub(crate) fn min_stored_offset(&self) -> i64 {
        self.min.load(Ordering::Acquire)
    }

    /// The highest readable queue offset + 1.
    pub fn max_offset(&self) -> i64 {
        self.max.load(Ordering::Acquire)
    }

    /// The next offset for an append. Only recovery and the holder of the append lock change it.
    pub fn next_offset(&self) -> &AtomicI64 {
        &self.next
    }

    /// The number of waiting pulls on this queue; the dispatcher reports new messages only while it is above 0.
    pub fn waiters(&self) -> &AtomicUsize {
        &self.waiters
    }

    /// Makes the messages below an offset unreadable, even when the log still has them.
    pub(crate) fn hide_before(&self, offset: i64) {
        self.hidden.store(offset.min(self.max_offset()), Ordering::Relaxed);
    }

    /// The compacted log of a compaction topic's queue.
    #[inline]
    pub(crate) fn compacted_log(&self) -> Option<&Arc<CompactionLog>> {
        self.compacted.get().filter(|log| !log.is_deleted())
    }

    /// Whether this queue belongs to a compaction topic: its messages can be older than the log.
    pub fn is_compacted(&self) -> bool {
        self.compacted_log().is_some()
    }

    /// Attaches the compacted log. Returns false when the queue already has one.
    pub(crate) fn set_compacted_log(&self, log: Arc<CompactionLog>) -> bool {
        self.compacted.set(log).is_ok()
    }

    /// Whether the topic was deleted after this handle was looked up.
    pub fn is_deleted(&self) -> bool {
        self.deleted.load(Ordering::Acquire)
    }

    /// Whether the queue is deleted, or about to be: it accepts no more messages.
    pub fn is_retired(&self) -> bool {
        self.is_deleted() || self.next.load(Ordering::Relaxed) >= RETIRED
    }

    #[inline]
    pub(crate) fn is_in_database(&self) -> bool {
        self.stored.is_some()
    }

    fn as_lite_topic(&self) -> LiteTopic {
        LiteTopic::new(self.topic.clone(), self.min_offset()..self.max_offset(), self.max_phys())
    }

    /// A queue that cannot have a directory of its own. It is not in the table and accepts no entries.
    #[cold]
    fn impossible(topic: &str, id: i32, shared: Arc<Shared>) -> Queue {
        let mut queue = Queue::new(topic.into(), id, shared, false);
        queue.impossible = true;
        queue.deleted.store(true, Ordering::Release);
        queue
    }

    /// Whether the topic or id cannot name a directory, or names that of another topic.
    #[inline]
    pub(crate) fn is_impossible(&self) -> bool {
        self.impossible
    }

    /// Whether a record at `phys` with queue offset 0 belongs to a newer queue of the same name.
    #[cold]
    pub(crate) fn is_before(&self, phys: u64) -> bool {
        let end = self.max_phys();
        // While files are missing, a queue may have lost its units. Their offsets stay assigned.
        let known = end >= 0 || !self.shared.files_missing.load(Ordering::Relaxed);
        known && self.max_offset() > 0 && end <= i64::try_from(phys).unwrap_or(i64::MAX)
    }

    /// Whether the queue never had an entry or an append.
    pub(super) fn is_unused(&self) -> bool {
        self.next.load(Ordering::Relaxed) == 0
            && self.files.get().is_none()
            && self.waiters.load(Ordering::SeqCst) == permanent_waiters(&self.topic)
    }

    /// Whether this is a batch queue, in which a unit can stand for several messages.
    pub fn is_batch(&self) -> bool {
        self.files.get().map_or(self.batch, |files| files.shape().unit_len != UNIT_LEN)
    }

    /// Whether the queue is a batch queue, or becomes one with this record; `inner_batch` is the bit of the
    /// record's sys flag.
    pub(crate) fn takes_batches(&self, inner_batch: bool) -> bool {
        if self.files.get().is_some() || self.is_in_database() { self.is_batch() } else { self.batch || inner_batch }
    }

    /// Hash of `topic#`, the part that all index keys of the topic share.
    pub(crate) fn key_prefix(&self) -> KeyHash {
        self.key_prefix
    }

    /// Length of a unit in bytes.
    pub(crate) fn unit_len(&self) -> usize {
        self.files.get().map_or(if self.batch { BATCH_UNIT_LEN } else { UNIT_LEN }, |files| files.shape().unit_len)
    }

    /// The first offset of the next file after `offset`.
    pub(crate) fn next_file_offset(&self, offset: i64) -> i64 {
        let per_file = self.files.get().map_or(self.shared.simple, UnitFiles::shape).per_file;
        offset.saturating_add(per_file - offset.rem_euclid(per_file))
    }

    /// The log offset after the last record with a unit in this queue; -1 without one.
    pub fn max_phys(&self) -> i64 {
        self.writer.lock().max_phys
    }

    /// The size of all files in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.files.get().map_or(0, UnitFiles::bytes) + self.ext.get().map_or(0, |ext| ext.bytes())
    }

    fn ext_dir(&self) -> Result<PathBuf, StoreError> {
        topic_dir::of_queue(&self.shared.ext_dir, &self.topic, self.id)
    }

    fn files(&self, batch: bool) -> Result<&UnitFiles, StoreError> {
        if let Some(files) = self.files.get() {
            return Ok(files);
        }
        let (dir, shape) = self.shared.of(batch);
        let dir = topic_dir::of_queue(dir, &self.topic, self.id)?;
        Ok(self.files.get_or_init(|| UnitFiles::empty(dir, shape)))
    }

    /// Updates the part of this queue in [`Shared::fingerprint`]. The caller holds the writer's lock.
    #[cold]
    fn update_fingerprint(&self) {
        self.update_checkpointed();
        let files = self.files.get().filter(|_| !self.is_deleted()).map(UnitFiles::snapshot).unwrap_or_default();
        let sum = |sum: u64, base| sum.wrapping_add(fingerprint(&self.topic, self.id, &[base]));
        let now = files.iter().map(|file| file.base()).fold(0, sum);
        let before = self.own_fingerprint.swap(now, Ordering::Relaxed);
        self.shared.fingerprint.fetch_add(now.wrapping_sub(before), Ordering::Release);
    }

    /// Adds the queue to the list of queues to report. Returns false when it was already there.
    pub(crate) fn mark_report_due(&self) -> bool {
        // On aarch64 a weaker load can pass the store of `max`, and find the mark of a report that misses the new units.
        !self.report_due.load(Ordering::SeqCst) && !self.report_due.swap(true, Ordering::AcqRel)
    }

    /// Removes the mark of [`Queue::mark_report_due`]. It must be removed before the report.
    pub(crate) fn clear_report_due(&self) {
        self.report_due.store(false, Ordering::Release);
    }

    /// Deletes the files. Later entries are ignored.
    pub(crate) fn delete(&self) -> Result<(), StoreError> {
        let mut writer = self.writer.lock();
        self.deleted.store(true, Ordering::Release);
        self.update_fingerprint();
        writer.max_phys = -1;
        let ext = self.ext.get().map_or(Ok(()), |ext| ext.delete_all());
        self.files.get().map_or(Ok(()), UnitFiles::delete_all).and(ext)
    }
}

/// The broker's index of lite topics needs all their arrivals, so it counts as a waiter.
fn permanent_waiters(topic: &str) -> usize {
    usize::from(crate::lmq::split_lite(topic).is_some())
}

#[cfg(test)]
mod tests;
