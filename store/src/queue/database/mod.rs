//! The queues of numerous lite topics, in one redb database instead of a directory each.
//!
//! A [`Queue`] is resident only while it has a handle, an append that is not dispatched, or changes that are not
//! committed. The commit log is the write-ahead log: a commit belongs to each checkpoint, and recovery dispatches the
//! later records again.
//!
//! Invariant: a name that is neither resident nor in [`Residents::deleted`] is as the last commit has it.

mod backend;
mod inspect;
mod storage;
mod tables;
mod units;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

use parking_lot::Mutex;

pub(crate) use self::inspect::{StoredQueue, for_each_stored};
pub(crate) use self::storage::Storage;
#[cfg(any(debug_assertions, feature = "failpoints"))]
pub use self::storage::limit_lite_cache;
use self::tables::{Meta, Row};
pub(super) use self::units::StoredUnits;
use super::{Queue, Shared};
use crate::error::StoreError;
use crate::lmq::LiteTopic;

/// The share of the memory for queues that wait for a commit, and the memory for each.
const UNSAVED_DIVISOR: u64 = 16;
const RESIDENT_BYTES: u64 = 700;
/// More would delay a recovery.
const MAX_UNSAVED: u64 = 1 << 17;
/// At least so many queues become resident between two evictions.
const MIN_EVICTION_INTERVAL: usize = 8192;
/// The rows that a scan reads under one lock.
const PAGE_ROWS: usize = 1024;

#[derive(Debug)]
pub(crate) struct Database {
    shared: Arc<Shared>,
    residents: Mutex<Residents>,
    /// That of the last commit, or of the next one. Held during a commit, and locked before `residents`.
    meta: Mutex<Meta>,
    count: AtomicUsize,
    /// The start of the commit log. A queue learns it when it becomes resident.
    log_start: AtomicI64,
    /// A commit is due with so many unsaved queues.
    max_unsaved: usize,
}

#[derive(Debug, Default)]
struct Residents {
    queues: BTreeMap<Arc<str>, Arc<Queue>>,
    /// The names whose rows a commit has to remove, each with the number of its last deletion.
    deleted: BTreeMap<Arc<str>, u64>,
    deletions: u64,
    /// The next eviction is due with so many queues.
    evict_at: usize,
}

/// What [`Database::find`] does about a queue that does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IfMissing {
    Nothing,
    Create,
}

impl Database {
    pub(super) fn new(shared: Arc<Shared>, max_unsaved: Option<usize>) -> Database {
        let by_memory = || (config::memory::heap_limit() / UNSAVED_DIVISOR / RESIDENT_BYTES).min(MAX_UNSAVED) as usize;
        Database {
            shared,
            residents: Mutex::default(),
            meta: Mutex::default(),
            count: AtomicUsize::new(0),
            log_start: AtomicI64::new(0),
            max_unsaved: max_unsaved.unwrap_or_else(by_memory).max(1),
        }
    }

    pub(crate) fn storage(&self) -> &Storage {
        &self.shared.storage
    }

    /// Opens the file. Returns the log offset before which it has all entries; `None` without a usable file.
    pub(super) fn load(&self) -> Result<Option<i64>, StoreError> {
        let Some((meta, count)) = self.storage().load()? else { return Ok(None) };
        *self.meta.lock() = meta;
        self.count.store(count, Ordering::Relaxed);
        Ok(Some(meta.dispatched))
    }

    /// The number of queues.
    pub(super) fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    pub(super) fn find(&self, name: &str, if_missing: IfMissing) -> Result<Option<Arc<Queue>>, StoreError> {
        let mut residents = self.residents.lock();
        if let Some(queue) = residents.queues.get(name) {
            return Ok(Some(queue.clone()));
        }
        let row = match residents.deleted.contains_key(name) {
            true => None,
            false => self.storage().read(|snapshot| snapshot.row(name))?.flatten(),
        };
        if row.is_none() && if_missing == IfMissing::Nothing {
            return Ok(None);
        }
        self.count.fetch_add(usize::from(row.is_none()), Ordering::Relaxed);
        let queue = Arc::new(Queue::in_database(name.into(), self.shared.clone(), row));
        if let log_start @ 1.. = self.log_start.load(Ordering::Relaxed) {
            queue.correct_min(log_start)?;
        }
        queue.apply_purge();
        if residents.queues.len() >= residents.evict_at {
            self.evict_from(&mut residents);
        }
        residents.queues.insert(queue.topic.clone(), queue.clone());
        Ok(Some(queue))
    }

    /// Returns the resident queues whose names begin with a prefix.
    pub(super) fn resident_queues(&self, prefix: &str) -> Vec<Arc<Queue>> {
        self.residents.lock().queues.values().filter(|queue| queue.topic().starts_with(prefix)).cloned().collect()
    }

    /// Frees the queues that need not be resident. Returns the number of those that never had an entry.
    pub(super) fn evict(&self) -> usize {
        self.evict_from(&mut self.residents.lock())
    }

    fn evict_from(&self, residents: &mut Residents) -> usize {
        // Under this lock no other thread can get a handle.
        let is_idle = |queue: &mut Arc<Queue>| {
            Arc::get_mut(queue).is_some_and(|it| !it.is_unsaved() && it.next.load(Ordering::Relaxed) <= it.max_offset())
        };
        let evicted = residents.queues.extract_if(.., |_, queue| is_idle(queue));
        let unused = evicted.filter(|(_, queue)| queue.max_offset() == 0).count();
        self.count.fetch_sub(unused, Ordering::Relaxed);
        residents.evict_at = residents.queues.len() + MIN_EVICTION_INTERVAL.max(residents.queues.len() / 4);
        unused
    }

    /// Returns false if the database has another queue of this name.
    pub(super) fn delete(&self, queue: &Queue) -> bool {
        let mut residents = self.residents.lock();
        if residents.queues.get(queue.topic()).is_none_or(|known| !std::ptr::eq(&**known, queue)) {
            return false;
        }
        residents.queues.remove(queue.topic());
        residents.deletions += 1;
        let number = residents.deletions;
        residents.deleted.insert(queue.topic.clone(), number);
        self.count.fetch_sub(1, Ordering::Relaxed);
        self.storage().unsaved.fetch_add(1, Ordering::Relaxed);
        // It has no files that could fail.
        let _ = queue.delete();
        queue.stored.iter().for_each(|stored| stored.mark_deleted());
        true
    }

    /// Forgets all queues. The directory stays without a file, so that a recovery would rebuild them.
    pub(super) fn discard(&self) -> Result<(), StoreError> {
        let mut meta = self.meta.lock();
        for queue in std::mem::take(&mut *self.residents.lock()).queues.into_values() {
            queue.delete()?;
            queue.stored.iter().for_each(|stored| stored.mark_deleted());
        }
        *meta = Meta::default();
        self.count.store(0, Ordering::Relaxed);
        self.storage().remove_file()
    }

    /// Whether the unsaved queues have filled their memory so many times.
    #[inline]
    pub(super) fn is_full(&self, times: usize) -> bool {
        self.storage().unsaved.load(Ordering::Relaxed) >= times * self.max_unsaved
    }

    /// Lowers or raises the offset of the next commit before which all records have their entries.
    pub(super) fn set_dispatched(&self, dispatched: i64) {
        self.meta.lock().dispatched = dispatched;
    }

    /// Writes all changes to the disk. The records before `dispatched` have their entries, here or in flushed files.
    pub(super) fn commit(&self, dispatched: i64) -> Result<(), StoreError> {
        let mut meta = self.meta.lock();
        meta.dispatched = meta.dispatched.max(dispatched);
        let unsaved = self.storage().unsaved.load(Ordering::Relaxed);
        let (queues, deleted) = {
            let residents = self.residents.lock();
            let queues: Vec<_> = residents.queues.values().filter(|queue| queue.is_unsaved()).cloned().collect();
            (queues, residents.deleted.clone())
        };
        let is_current = match self.storage().read(|snapshot| Ok(snapshot.meta))? {
            Some(saved) => saved == *meta && deleted.is_empty(),
            None => !self.storage().has_directory(),
        };
        let mut saved = Vec::with_capacity(queues.len());
        if !is_current || !queues.is_empty() {
            let committed = self.storage().commit(|changes| {
                deleted.keys().try_for_each(|name| changes.remove_queue(name))?;
                for queue in &queues {
                    saved.extend(queue.save(changes)?.map(|it| (queue, it)));
                }
                meta.max_phys = saved.iter().map(|(_, it)| it.max_phys).fold(meta.max_phys, i64::max);
                Ok(*meta)
            });
            // They still count as unsaved.
            committed.inspect_err(|_| queues.iter().for_each(|queue| _ = queue.mark_dirty()))?;
        }
        saved.into_iter().for_each(|(queue, saved)| queue.note_saved(saved));
        drop(queues);
        self.storage().unsaved.fetch_sub(unsaved, Ordering::Relaxed);
        let mut residents = self.residents.lock();
        residents.deleted.retain(|name, number| deleted.get(name) != Some(number));
        self.evict_from(&mut residents);
        Ok(())
    }

    /// Durably removes the entries of records that do not end before `phys`. No reader or writer may exist yet.
    pub(super) fn truncate(&self, phys: i64) -> Result<(), StoreError> {
        let old = *self.meta.lock();
        if old.dispatched.max(old.max_phys) <= phys {
            return Ok(());
        }
        self.set_dispatched(old.dispatched.min(phys));
        let mut from = Bound::Unbounded;
        while let (topics, Some(last)) = self.page((from.as_ref().map(String::as_str), Bound::Unbounded))? {
            for topic in topics.iter().filter(|topic| topic.log_end.cast_signed() > phys) {
                let Some(queue) = self.find(&topic.queue, IfMissing::Nothing)? else { continue };
                queue.truncate_stored(phys)?;
                if queue.max_phys() < 0 && queue.max_offset() == 0 {
                    self.delete(&queue);
                }
            }
            if self.is_full(1) {
                self.commit(0)?;
            }
            from = Bound::Excluded(last);
        }
        self.meta.lock().max_phys = old.max_phys.min(phys);
        self.commit(0)
    }

    /// Hides the entries before the start of the commit log.
    pub(super) fn set_log_start(&self, start: i64) -> Result<(), StoreError> {
        let queues: Vec<_> = {
            let residents = self.residents.lock();
            self.log_start.store(start, Ordering::Relaxed);
            residents.queues.values().cloned().collect()
        };
        queues.iter().try_for_each(|queue| queue.correct_min(start))
    }

    /// The first lite topics with messages in a range of names, without making them resident. Also returns the last name
    /// that it has visited; `None` if the range is empty.
    pub(super) fn page(
        &self,
        names: (Bound<&str>, Bound<&str>),
    ) -> Result<(Vec<LiteTopic>, Option<String>), StoreError> {
        let residents = self.residents.lock();
        let rows = self.storage().read(|snapshot| snapshot.rows(names, PAGE_ROWS))?.unwrap_or_default();
        let queues: Vec<_> = residents.queues.range::<str, _>(names).take(PAGE_ROWS).map(|(_, queue)| queue).collect();
        // Beyond the end of a full list the other one alone would be incomplete.
        let lasts = [rows.last().map(|(name, _)| name.as_str()), queues.last().map(|queue| queue.topic())];
        let full = lasts.iter().zip([rows.len(), queues.len()]).filter(|(_, len)| *len == PAGE_ROWS);
        let Some(last) = full.filter_map(|(last, _)| *last).min().or(lasts.into_iter().flatten().max()) else {
            return Ok((Vec::new(), None));
        };
        let is_saved = |name: &str| !residents.queues.contains_key(name) && !residents.deleted.contains_key(name);
        let log_start = self.log_start.load(Ordering::Relaxed);
        let of_row = |(name, Row { offsets, max_phys, .. }): &(String, Row)| {
            let first = if *max_phys <= log_start { offsets.end } else { offsets.start };
            LiteTopic::new(name.as_str().into(), first..offsets.end, *max_phys)
        };
        let mut topics: Vec<_> = rows.iter().filter(|(name, _)| is_saved(name)).map(of_row).collect();
        topics.extend(queues.iter().map(|queue| queue.as_lite_topic()));
        topics.retain(|topic| *topic.queue <= *last && topic.offsets.end > 0);
        topics.sort_by(|left, right| left.queue.cmp(&right.queue));
        Ok((topics, Some(last.to_owned())))
    }
}
