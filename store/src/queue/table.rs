//! All queues of the store, by topic and id.

mod check;
mod checkpointed;
mod delete;
mod export;
mod flush;
mod lite;
mod load;
mod recover;
mod retention;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use config::MessageStoreConfig;
use parking_lot::{Mutex, RwLock};

use self::lite::Lite;
#[cfg(any(debug_assertions, feature = "failpoints"))]
pub use self::lite::limit_lite_topics;
pub(crate) use self::load::configured_batch_topics;
use self::retention::RetentionIndex;
use super::ext::QueueExt;
use super::files::Shape;
use super::{PurgeRecord, Queue, Shared, Storage};
use crate::error::StoreError;
use crate::lmq::{LITE_PREFIX, QUEUE_ID, is_lmq};
use crate::name_case::NameCase;
use crate::pending_restore::PendingRestore;
use crate::record::RecordView;
use crate::topic_dir;
use crate::unit::{BATCH_UNIT_LEN, UNIT_LEN};

/// Where the queues are and how long their files are.
#[derive(Clone, Debug)]
pub struct TableOptions {
    /// The store's root directory (`storePathRootDir`).
    pub root: PathBuf,
    /// `mappedFileSizeConsumeQueue`, in bytes.
    pub file_size: i32,
    /// `mapperFileSizeBatchConsumeQueue`, in bytes.
    pub batch_file_size: i32,
    /// `mappedFileSizeConsumeQueueExt`, in bytes.
    pub ext_file_size: i32,
    /// `enableConsumeQueueExt`: new entries get units in the extension. An existing extension is always read.
    pub ext: bool,
}

impl TableOptions {
    /// The options of a configuration.
    pub(crate) fn new(root: &Path, config: &MessageStoreConfig) -> TableOptions {
        TableOptions {
            root: root.to_owned(),
            file_size: config.mapped_file_size_consume_queue,
            batch_file_size: config.mapper_file_size_batch_consume_queue,
            ext_file_size: config.mapped_file_size_consume_queue_ext,
            ext: config.enable_consume_queue_ext,
        }
    }
}

/// The compacted logs of the queues of compaction topics.
pub(crate) trait CompactedLogs: Send + Sync {
    /// Opens the compacted log of a new queue when the queue belongs to a compaction topic.
    fn attach_to(&self, queue: &Queue);

    /// Called before a queue is deleted because the record at `log_offset` has its offset 0 again.
    ///
    /// # Errors
    /// The disk; the queue must stay.
    fn before_restart(&self, queue: &Queue, log_offset: u64) -> Result<(), StoreError>;

    /// Deletes the compacted log of a queue.
    ///
    /// # Errors
    /// A file could not be removed.
    fn delete(&self, topic: &str, id: i32) -> Result<(), StoreError>;
}

/// All queues of the store. A lookup holds a shared lock for two map lookups; callers that use a queue often keep
/// its handle.
pub struct QueueTable {
    shared: Arc<Shared>,
    topics: RwLock<HashMap<Arc<str>, ById>>,
    /// The lite topics that are not in `topics`.
    lite: Lite,
    name_case: NameCase,
    /// Topics whose queues have batch units (`queue.type=BatchCQ`).
    batch_topics: RwLock<HashSet<String>>,
    /// Returns whether another topic is a batch topic.
    is_batch: OnceLock<IsBatch>,
    /// Opens and deletes the compacted logs of compaction topics.
    compaction: OnceLock<Arc<dyn CompactedLogs>>,
    /// The number of light queues in `topics`, see [`crate::lmq`].
    light: AtomicUsize,
    /// The light queues that were created since the last [`QueueTable::remove_unused`], or were in use then.
    new_light: Mutex<Vec<Arc<str>>>,
    /// Locked after `topics`.
    retention: Mutex<RetentionIndex>,
    /// Queues are being converted to the other type, so their files are incomplete.
    converting: AtomicBool,
    /// Queues with unflushed units.
    pub(super) dirty: Mutex<Vec<Arc<Queue>>>,
    /// Queues with at least `min_bytes` unflushed bytes.
    flush_due: Mutex<Vec<Arc<Queue>>>,
    min_bytes: AtomicUsize,
    /// Queues that may have flushed units which the checkpoint does not cover.
    flushed_since_checkpoint: Mutex<Vec<Arc<Queue>>>,
    /// The log offset of the last record that the checkpoint covers.
    checkpointed_record: AtomicI64,
    /// Position of the next queue for [`QueueTable::unmap_idle`].
    next_to_unmap: Mutex<usize>,
}

/// Whether the queues of a topic have batch units.
type IsBatch = Box<dyn Fn(&str) -> bool + Send + Sync>;

/// The queues of a topic by id.
type ById = BTreeMap<i32, Arc<Queue>>;

impl QueueTable {
    /// A table without queues.
    pub fn empty(options: &TableOptions) -> QueueTable {
        let shared = Arc::new(Shared {
            simple_dir: options.root.join("consumequeue"),
            simple: Shape::new(UNIT_LEN, options.file_size),
            batch_dir: options.root.join("batchconsumequeue"),
            batch: Shape::new(BATCH_UNIT_LEN, options.batch_file_size),
            ext_dir: options.root.join("consumequeue_ext"),
            ext_found: options.root.join("consumequeue_ext").is_dir(),
            ext: QueueExt::shape(options.ext_file_size),
            ext_enabled: options.ext,
            fingerprint: AtomicU64::new(0),
            checkpointed: AtomicU64::new(0),
            files_missing: AtomicBool::new(false),
            has_remote: AtomicBool::new(false),
            restore: PendingRestore::new(&options.root),
            purges: OnceLock::new(),
            storage: Arc::new(Storage::new(&options.root.join("consumequeue"))),
        });
        QueueTable {
            name_case: NameCase::of(&shared.simple_dir),
            lite: Lite::new(&shared),
            shared,
            topics: RwLock::default(),
            batch_topics: RwLock::default(),
            is_batch: OnceLock::new(),
            compaction: OnceLock::new(),
            light: AtomicUsize::new(0),
            new_light: Mutex::default(),
            retention: Mutex::default(),
            converting: AtomicBool::new(false),
            dirty: Mutex::default(),
            flush_due: Mutex::default(),
            min_bytes: AtomicUsize::new(usize::MAX),
            flushed_since_checkpoint: Mutex::default(),
            checkpointed_record: AtomicI64::new(-1),
            next_to_unmap: Mutex::default(),
        }
    }

    /// The queue when it exists.
    pub(crate) fn get(&self, topic: &str, id: i32) -> Option<Arc<Queue>> {
        self.get_in_files(topic, id).or_else(|| self.get_in_database(topic, id))
    }

    #[inline]
    fn get_in_files(&self, topic: &str, id: i32) -> Option<Arc<Queue>> {
        self.topics.read().get(topic)?.get(&id).cloned()
    }

    /// Whether the queue that a record names has an entry that points to `log_offset`.
    pub(crate) fn has_entry_for(&self, record: &[u8], log_offset: u64) -> bool {
        let entry = |record: RecordView<'_>| self.get(record.topic(), record.queue_id())?.entry(record.queue_offset());
        RecordView::parse(record).ok().and_then(entry).is_some_and(|entry| entry.unit.phys as u64 == log_offset)
    }

    /// Returns a queue, and creates it in memory if necessary. A queue that cannot have a directory of its own is not
    /// in the table and accepts no entries.
    pub fn get_or_create(&self, topic: &str, id: i32) -> Arc<Queue> {
        // Read first: from then on no lite topic is added to `topics`.
        let uses_database = self.lite.is_in_use();
        if let Some(queue) = self.get_in_files(topic, id) {
            return queue;
        }
        if !topic_dir::is_possible(topic.as_bytes(), id) {
            return Arc::new(Queue::impossible(topic, id, Arc::clone(&self.shared)));
        }
        let is_lite = lite::is_lite(topic, id);
        if is_lite && uses_database {
            return self.get_or_create_in_database(topic);
        }
        let batch = self.is_batch_topic(topic);
        let mut topics = self.topics.write();
        if is_lite && self.lite.begin_use(self.light.load(Ordering::Relaxed)) {
            drop(topics);
            return self.get_or_create(topic, id);
        }
        let topic = match topics.get_key_value(topic) {
            Some((topic, _)) => Arc::clone(topic),
            None if self.name_case.conflict(topic, topics.keys().map(|known| &**known)).is_some() => {
                return Arc::new(Queue::impossible(topic, id, Arc::clone(&self.shared)));
            }
            None => Arc::from(topic),
        };
        self.index_for_retention(&topic, topics.len(), |known| *known == *topic || topics.contains_key(known));
        let queues = topics.entry(Arc::clone(&topic)).or_default();
        Arc::clone(queues.entry(id).or_insert_with(|| {
            if is_lmq(&topic) {
                self.light.fetch_add(1, Ordering::Relaxed);
                self.new_light.lock().push(Arc::clone(&topic));
            }
            let queue = Arc::new(Queue::new(topic, id, Arc::clone(&self.shared), batch));
            if let Some(compaction) = self.compaction.get() {
                compaction.attach_to(&queue);
            }
            queue
        }))
    }

    pub(crate) fn name_case(&self) -> NameCase {
        self.name_case
    }

    /// Whether the directory of a topic belongs to another one, whose name differs only in case.
    pub(crate) fn has_case_conflict(&self, topic: &str) -> bool {
        let topics = self.topics.read();
        !topics.contains_key(topic) && self.name_case.conflict(topic, topics.keys().map(|known| &**known)).is_some()
    }

    /// Whether new queues of a topic have batch units.
    pub(crate) fn is_batch_topic(&self, topic: &str) -> bool {
        self.batch_topics.read().contains(topic) || self.is_batch.get().is_some_and(|is| is(topic))
    }

    /// Sets what opens the compacted logs of new queues. Only the first call has an effect.
    pub(crate) fn set_compaction(&self, compaction: Arc<dyn CompactedLogs>) {
        let _ = self.compaction.set(compaction);
    }

    /// Sets the function that tells whether a new queue of a topic is a batch queue. Only the first call has an
    /// effect.
    pub(crate) fn set_batch_topics(&self, is_batch: IsBatch) {
        let _ = self.is_batch.set(is_batch);
    }

    /// The number of light queues.
    pub(crate) fn light(&self) -> usize {
        self.light.load(Ordering::Relaxed) + self.lite.database.count()
    }

    /// The number of topics that have queues.
    pub(crate) fn topic_count(&self) -> usize {
        self.topics.read().len() + self.lite.database.count()
    }

    /// The queues of a topic, by id.
    pub(crate) fn of_topic(&self, topic: &str) -> Vec<Arc<Queue>> {
        let in_files = self.topics.read().get(topic).map(|queues| queues.values().cloned().collect::<Vec<_>>());
        self.get_in_database(topic, QUEUE_ID).into_iter().chain(in_files.unwrap_or_default()).collect()
    }

    /// All queues. There may be millions.
    #[cfg(test)]
    pub(crate) fn all(&self) -> Vec<Arc<Queue>> {
        self.all_in_files().into_iter().chain(self.all_in_database()).collect()
    }

    fn all_in_database(&self) -> impl Iterator<Item = Arc<Queue>> {
        self.lite_topics_in_database(None, None).filter_map(|topic| self.get_in_database(&topic.queue, QUEUE_ID))
    }

    /// The queues outside of the database of lite topics.
    pub(crate) fn all_in_files(&self) -> Vec<Arc<Queue>> {
        self.topics.read().values().flat_map(|queues| queues.values().cloned()).collect()
    }

    /// The topics that have queues.
    pub(crate) fn topics(&self) -> Vec<Arc<str>> {
        let in_database = self.lite_topics_in_database(None, None).map(|topic| topic.queue);
        self.topics_in_files().into_iter().chain(in_database).collect()
    }

    /// The topics outside of the database of lite topics.
    pub(crate) fn topics_in_files(&self) -> Vec<Arc<str>> {
        self.topics.read().keys().cloned().collect()
    }

    /// Makes the queues follow the recorded purges from now on. Only the first call sets the record.
    pub(crate) fn follow_purges(&self, purges: Arc<dyn PurgeRecord>) {
        if self.shared.purges.get_or_init(|| purges).has_purges() {
            let queues = self.all_in_files().into_iter().chain(self.lite.database.resident_queues(""));
            queues.for_each(|queue| queue.apply_purge());
        }
    }

    /// Makes the queues of a topic and its lite topics follow its recorded purge.
    pub(crate) fn apply_purge(&self, topic: &str) {
        let prefix = format!("{LITE_PREFIX}{topic}$");
        let mut queues = self.of_topic(topic);
        if self.light() > 0 {
            queues.extend(self.all_in_files().into_iter().filter(|queue| queue.topic().starts_with(&prefix)));
            // The others follow when they are loaded.
            queues.extend(self.lite.database.resident_queues(&prefix));
        }
        queues.iter().for_each(|queue| queue.apply_purge());
    }

    /// Makes the minimum offsets cover tiered storage.
    pub(crate) fn set_has_remote(&self) {
        self.shared.has_remote.store(true, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn restore(&self) -> &PendingRestore {
        &self.shared.restore
    }

    /// Whether queues are being rebuilt or converted, so that they may lack entries.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.shared.files_missing.load(Ordering::Acquire) || self.converting.load(Ordering::Acquire)
    }

    /// Whether entries get units in the extension.
    pub(crate) fn is_extended(&self) -> bool {
        self.shared.ext_enabled
    }
}

impl std::fmt::Debug for QueueTable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("QueueTable").field("topics", &self.topics.read().len()).finish_non_exhaustive()
    }
}

fn clamp(offset: u64) -> i64 {
    i64::try_from(offset).unwrap_or(i64::MAX)
}
