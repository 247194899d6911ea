//! Where the queue of a lite topic lives. The first ones get Java's files; once there are many, new ones are in the
//! database. None moves while the store is open.

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use super::{QueueTable, clamp};
use crate::error::StoreError;
use crate::lmq::{LITE_PREFIX, LiteTopic, QUEUE_ID, split_lite};
use crate::queue::database::{Database, IfMissing};
use crate::queue::{Queue, Shared, Storage};

/// With so many light queues in files, the database comes into use.
const MAX_QUEUES_IN_FILES: usize = 1000;
/// The part of the database in the fingerprints of the queues.
const DATABASE_FINGERPRINT: u64 = 0x6c69_7465_746f_7069;

#[cfg(any(debug_assertions, feature = "failpoints"))]
static LIMITS: parking_lot::Mutex<Option<(usize, usize)>> = parking_lot::Mutex::new(None);

/// Sets the number of light queues in files, and of unsaved ones in the database, for the next stores. For tests.
#[cfg(any(debug_assertions, feature = "failpoints"))]
pub fn limit_lite_topics(in_files: usize, unsaved: usize) {
    *LIMITS.lock() = Some((in_files, unsaved));
}

/// The state of a table for its lite topics.
pub(super) struct Lite {
    pub(super) database: Database,
    max_in_files: usize,
    /// Set under the write lock of the table's topics.
    is_in_use: AtomicBool,
    /// During recovery: the log offset before which the loaded database has all entries; -1 without one.
    loaded_until: AtomicI64,
}

impl Lite {
    pub(super) fn new(shared: &Arc<Shared>) -> Lite {
        #[cfg(any(debug_assertions, feature = "failpoints"))]
        let (max_in_files, max_unsaved) = LIMITS.lock().unzip();
        #[cfg(not(any(debug_assertions, feature = "failpoints")))]
        let (max_in_files, max_unsaved) = (None, None);
        Lite {
            database: Database::new(shared.clone(), max_unsaved),
            max_in_files: max_in_files.unwrap_or(MAX_QUEUES_IN_FILES),
            is_in_use: shared.storage.has_directory().into(),
            loaded_until: AtomicI64::new(-1),
        }
    }

    #[inline]
    pub(super) fn is_in_use(&self) -> bool {
        self.is_in_use.load(Ordering::Acquire)
    }

    /// Returns whether a new lite topic beside so many light queues belongs into the database.
    pub(super) fn begin_use(&self, in_files: usize) -> bool {
        self.is_in_use.fetch_or(in_files >= self.max_in_files, Ordering::AcqRel);
        self.is_in_use()
    }

    #[inline]
    pub(super) fn fingerprint(&self) -> u64 {
        if self.database.storage().has_directory() { DATABASE_FINGERPRINT } else { 0 }
    }
}

pub(super) fn is_lite(topic: &str, id: i32) -> bool {
    id == QUEUE_ID && split_lite(topic).is_some()
}

/// The [`QueueTable::fingerprint`] of the same files beside a database.
pub(super) fn with_database(fingerprint: u64) -> u64 {
    fingerprint.wrapping_add(DATABASE_FINGERPRINT) | 1 << 63
}

impl QueueTable {
    pub(crate) fn storage(&self) -> &Storage {
        self.lite.database.storage()
    }

    /// After an error of the database the queue is missing, and the store rejects all appends.
    pub(super) fn get_in_database(&self, topic: &str, id: i32) -> Option<Arc<Queue>> {
        let is_possible = self.lite.is_in_use() && is_lite(topic, id);
        is_possible.then(|| self.lite.database.find(topic, IfMissing::Nothing).ok())??
    }

    pub(super) fn get_or_create_in_database(&self, topic: &str) -> Arc<Queue> {
        let found = self.lite.database.find(topic, IfMissing::Create).ok().flatten();
        found.unwrap_or_else(|| Arc::new(Queue::impossible(topic, QUEUE_ID, Arc::clone(&self.shared))))
    }

    /// Opens the database. A crash can have left a name in both places; the queue with the later record counts.
    pub(super) fn load_database(&self) -> Result<(), StoreError> {
        let Some(dispatched) = self.lite.database.load()? else { return Ok(()) };
        self.lite.loaded_until.store(dispatched, Ordering::Relaxed);
        for in_files in self.all_in_files() {
            if let Some(in_database) = self.get_in_database(in_files.topic(), in_files.id()) {
                self.delete_queue(if in_database.max_phys() < in_files.max_phys() { &in_database } else { &in_files })?;
            }
        }
        Ok(())
    }

    /// Whether the store has had a database that is not there, so that its queues must be rebuilt.
    pub(crate) fn is_database_lost(&self) -> bool {
        self.storage().has_directory() && self.database_dispatched().is_none()
    }

    /// Whether a store whose checkpoint has `known` has lost its database, alone or with its directory. The files have
    /// the [`QueueTable::fingerprint`] `found`.
    pub(crate) fn lacks_database(&self, found: u64, known: u64) -> bool {
        self.is_database_lost() || !self.storage().has_directory() && with_database(found) == known
    }

    /// Whether the next commit creates the database.
    pub(crate) fn is_database_new(&self) -> bool {
        self.lite.is_in_use() && !self.storage().has_directory()
    }

    /// The log offset before which the loaded database has all entries.
    pub(crate) fn database_dispatched(&self) -> Option<u64> {
        self.lite.loaded_until.load(Ordering::Relaxed).try_into().ok()
    }

    /// Tells the database before the dispatch of a recovery that all records before a log offset have their entries.
    pub(crate) fn begin_recovery(&self, dispatched: u64) {
        self.lite.database.set_dispatched(clamp(dispatched));
        self.lite.loaded_until.fetch_min(clamp(dispatched), Ordering::Relaxed);
    }

    pub(crate) fn end_recovery(&self) {
        self.lite.loaded_until.store(-1, Ordering::Relaxed);
    }

    /// Whether recovery can skip the entry of a record in a light queue.
    pub(crate) fn has_committed(&self, queue: &str, phys: u64) -> bool {
        self.database_dispatched().is_some_and(|until| phys < until)
            && is_lite(queue, QUEUE_ID)
            && self.get_in_files(queue, QUEUE_ID).is_none()
    }

    /// Truncates the queues in the database. If that cannot be saved, they are rebuilt.
    pub(super) fn truncate_database(&self, phys: u64) -> Result<(), StoreError> {
        self.lite.loaded_until.fetch_min(clamp(phys), Ordering::Relaxed);
        self.lite.database.truncate(clamp(phys)).or_else(|error| {
            tracing::warn!(%error, "cannot truncate the database of lite topics");
            self.end_recovery();
            self.lite.database.discard()
        })
    }

    /// Commits the database for a checkpoint at a log offset, after the files were flushed.
    pub(crate) fn commit_database(&self, dispatched: i64) -> Result<(), StoreError> {
        self.lite.database.commit(dispatched)
    }

    /// Whether a checkpoint is due, to free the memory of unsaved queues.
    #[inline]
    pub(crate) fn needs_commit(&self) -> bool {
        self.lite.database.is_full(1)
    }

    /// Commits on the caller's thread if the checkpoints do not keep up.
    pub(crate) fn limit_unsaved(&self) -> Result<(), StoreError> {
        if self.lite.database.is_full(2) { self.lite.database.commit(0) } else { Ok(()) }
    }

    /// Removes a database without queues, so that Java can start. For the end of a store.
    pub(crate) fn remove_empty_database(&self) -> Result<(), StoreError> {
        self.lite.database.evict();
        if self.lite.database.count() > 0 || self.storage().has_failed() {
            return Ok(());
        }
        self.lite.database.discard()?;
        self.storage().remove_directory()
    }

    /// See [`crate::Store::lite_topics`].
    pub(crate) fn lite_topics(
        &self,
        parent: Option<&str>,
        after: Option<&str>,
    ) -> impl Iterator<Item = LiteTopic> + use<'_> {
        let is_wanted = |name: &str| {
            split_lite(name).is_some_and(|it| parent.is_none_or(|parent| parent == it.0)) && Some(name) > after
        };
        let mut in_files: Vec<_> = match self.light.load(Ordering::Relaxed) {
            0 => Vec::new(),
            _ => {
                let topics = self.topics.read();
                let queues = topics.iter().filter(|(name, _)| is_wanted(name)).filter_map(|(_, it)| it.get(&QUEUE_ID));
                queues.filter(|queue| queue.max_offset() > 0).map(|queue| queue.as_lite_topic()).collect()
            }
        };
        in_files.sort_unstable_by(|left, right| right.queue.cmp(&left.queue));
        let mut in_database = self.lite_topics_in_database(parent, after).peekable();
        std::iter::from_fn(move || {
            let next = in_database.next_if(|it| in_files.last().is_none_or(|other| it.queue < other.queue));
            next.or_else(|| in_files.pop())
        })
    }

    pub(super) fn lite_topics_in_database(
        &self,
        parent: Option<&str>,
        after: Option<&str>,
    ) -> impl Iterator<Item = LiteTopic> + use<'_> {
        let prefix = parent.map_or_else(|| LITE_PREFIX.to_owned(), |parent| format!("{LITE_PREFIX}{parent}$"));
        // Each prefix ends with '$', which '%' follows.
        let end = format!("{}%", &prefix[..prefix.len() - 1]);
        let start = after.map_or(&*prefix, |after| after.max(&prefix)).to_owned();
        let mut after = Some(start).filter(|start| self.lite.is_in_use() && *start < end);
        let pages = std::iter::from_fn(move || {
            let (topics, last) =
                self.lite.database.page((Bound::Excluded(&after.take()?), Bound::Excluded(&end))).ok()?;
            after = last;
            Some(topics)
        });
        pages.flatten()
    }
}
