//! The latest deletion of each topic and consumer group: `config/deletions.json`. The commit log does not record
//! deletions, so only this file tells the messages of a deleted topic from those of a new one with the same name.
//!
//! Invariant: a deletion never covers a message that was stored after it. Each one has a checksum of the log before its
//! offset, and is checked before the first append, because the log may have been truncated or rewritten since.
//!
//! Threads: any thread may read; changes are saved one after another. Crash: a deletion is saved as *pending* before
//! anything is removed, so that the broker can finish it at the next startup.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};

use crate::commitlog::CommitLog;
use crate::error::{StoreError, io_error};
use crate::json_file::{JsonFile, Parsed};
use crate::lmq::is_lmq;

/// The maximum number of deletions of topics, of light queues, and of groups. The oldest are dropped first.
const MAX_DELETIONS: usize = 50_000;
/// A deletion whose messages have expired is kept until it is this old, for receipt handles that clients still hold.
const MIN_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);
/// The number of bytes before a deletion's offset that its checksum covers.
const CHECKSUM_BYTES: u64 = 4096;

/// The latest deletion of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// Whatever was stored before this offset of the commit log belongs to the deleted topic or group.
    pub log_offset: u64,
    /// So does whatever was popped before this time (ms since the epoch).
    pub time: i64,
}

/// Topics and consumer groups that are deleted together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Targets {
    /// Names of topics.
    pub topics: BTreeSet<String>,
    /// Names of consumer groups.
    pub groups: BTreeSet<String>,
}

/// The deletions of a store.
#[derive(Debug)]
pub struct Deletions {
    file: JsonFile,
    table: RwLock<Table>,
    /// The highest log offset of a deletion. Later records need no lookup.
    max_offset: AtomicU64,
    dirty: AtomicBool,
    saving: Mutex<()>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Table {
    topics: BTreeMap<String, Entry>,
    groups: BTreeMap<String, Entry>,
    pending: Targets,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    log_offset: u64,
    time: i64,
    /// `None` if the log had nothing before the offset.
    checksum: Option<u32>,
}

impl Deletions {
    /// The latest deletion of a topic.
    pub fn topic(&self, name: &str) -> Option<Deletion> {
        self.table.read().topics.get(name).map(Entry::deletion)
    }

    /// The latest deletion of a consumer group.
    pub fn group(&self, name: &str) -> Option<Deletion> {
        self.table.read().groups.get(name).map(Entry::deletion)
    }

    /// The names that have a deletion.
    pub fn names(&self) -> Targets {
        let table = self.table.read();
        Targets { topics: table.topics.keys().cloned().collect(), groups: table.groups.keys().cloned().collect() }
    }

    /// Whether the topic was deleted after the record at `log_offset` was stored.
    #[inline]
    pub fn topic_deleted_after(&self, topic: &str, log_offset: u64) -> bool {
        self.any_after(log_offset) && self.topic(topic).is_some_and(|deletion| log_offset < deletion.log_offset)
    }

    /// Whether the consumer group was deleted after the record at `log_offset` was stored.
    #[inline]
    pub fn group_deleted_after(&self, group: &str, log_offset: u64) -> bool {
        self.any_after(log_offset) && self.group(group).is_some_and(|deletion| log_offset < deletion.log_offset)
    }

    #[inline]
    pub(crate) fn any_after(&self, log_offset: u64) -> bool {
        log_offset < self.max_offset.load(Ordering::Acquire)
    }

    /// The deletions that have begun and are not finished.
    pub fn pending(&self) -> Targets {
        self.table.read().pending.clone()
    }

    /// Replaces the pending deletions, and saves the table.
    ///
    /// # Errors
    /// The disk; the pending deletions stay as they were.
    pub fn set_pending(&self, targets: Targets) -> Result<(), StoreError> {
        let before = std::mem::replace(&mut self.table.write().pending, targets);
        self.dirty.store(true, Ordering::SeqCst);
        self.save().inspect_err(|_| self.table.write().pending = before)
    }

    /// Saves the table if it has changed.
    ///
    /// # Errors
    /// The disk; the next call tries again.
    pub fn save(&self) -> Result<(), StoreError> {
        let _saving = self.saving.lock();
        if !self.dirty.swap(false, Ordering::SeqCst) {
            return Ok(());
        }
        let text = serde_json::to_string(&*self.table.read()).map_err(|error| io_error(self.file.path(), error.into()));
        text.and_then(|text| self.file.save(&text)).inspect_err(|_| self.dirty.store(true, Ordering::SeqCst))
    }

    /// Records a deletion in memory, and drops those that are no longer needed.
    pub fn record(&self, targets: &Targets, deletion: Deletion, log: &CommitLog) {
        let entry = Entry::new(deletion, log);
        let Table { topics, groups, .. } = &mut *self.table.write();
        for (entries, names) in [(topics, &targets.topics), (groups, &targets.groups)] {
            for name in names {
                let known = entries.entry(name.clone()).or_insert(entry);
                *known = Entry { time: entry.time.max(known.time), ..entry.max(*known) };
            }
            prune(entries, log.range().start, deletion.time);
        }
        self.max_offset.fetch_max(deletion.log_offset, Ordering::AcqRel);
        self.dirty.store(true, Ordering::SeqCst);
    }

    /// Reads the file as [`Deletions::open`] does, without changing it.
    pub(crate) fn check_file(root: &Path) -> Result<(), StoreError> {
        Deletions::read(root).map(drop)
    }

    /// The log offset of each topic's deletion as the file has it, not checked against the log.
    pub(crate) fn topic_offsets(root: &Path) -> Result<BTreeMap<String, u64>, StoreError> {
        Ok(Deletions::read(root)?.1.topics.into_iter().map(|(name, entry)| (name, entry.log_offset)).collect())
    }

    fn read(root: &Path) -> Result<(JsonFile, Table), StoreError> {
        let file = JsonFile::new(root.join("config/deletions.json"));
        let table = match file.load_with(|text| serde_json::from_str(text).map_err(|error| error.to_string()))? {
            Parsed::Text { value, .. } => value,
            Parsed::Missing | Parsed::Damaged => Table::default(),
        };
        Ok((file, table))
    }

    /// Loads the table and checks it against the recovered log, whose last record was stored at `last_timestamp`.
    pub(crate) fn open(root: &Path, log: &CommitLog, last_timestamp: i64) -> Result<Deletions, StoreError> {
        let (file, mut table) = Deletions::read(root)?;
        file.repair();
        // A log that is unchanged at one deletion is unchanged at all earlier ones.
        let range = log.range();
        let is_valid = |entry: &&Entry| {
            entry.log_offset <= range.start
                || entry.checksum.is_some() && entry.checksum == checksum(log, entry.log_offset)
                || entry.log_offset <= range.end
                    && log.is_corrupt_in(entry.log_offset.saturating_sub(CHECKSUM_BYTES)..entry.log_offset)
        };
        let sorted: BTreeSet<_> = table.entries().copied().collect();
        let valid_until = sorted.iter().rev().find(is_valid).map_or(0, |entry| entry.log_offset);
        let changed = sorted.last().is_some_and(|last| last.log_offset > valid_until);
        for entries in [&mut table.topics, &mut table.groups] {
            entries.retain(|name, entry| {
                if entry.log_offset <= valid_until {
                    return true;
                }
                let only_truncated = entry.log_offset > range.end && last_timestamp < entry.time;
                if only_truncated {
                    *entry = Entry::new(Deletion { log_offset: range.end, time: entry.time }, log);
                } else {
                    tracing::warn!(name, "the commit log was rewritten after a deletion: the deletion is forgotten");
                }
                only_truncated
            });
        }
        let deletions = Deletions {
            file,
            max_offset: AtomicU64::new(table.entries().map(|entry| entry.log_offset).max().unwrap_or(0)),
            table: RwLock::new(table),
            dirty: AtomicBool::new(changed),
            saving: Mutex::new(()),
        };
        // A full disk must not prevent the startup. The next one finds the outdated entries again.
        if let Err(error) = deletions.save() {
            tracing::error!(%error, "cannot save the deletions");
        }
        Ok(deletions)
    }
}

impl Table {
    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.topics.values().chain(self.groups.values())
    }
}

impl Entry {
    fn new(Deletion { log_offset, time }: Deletion, log: &CommitLog) -> Entry {
        Entry { log_offset, time, checksum: checksum(log, log_offset) }
    }

    fn deletion(&self) -> Deletion {
        Deletion { log_offset: self.log_offset, time: self.time }
    }
}

/// The checksum of the bytes before `end`; `None` if the log does not have them.
fn checksum(log: &CommitLog, end: u64) -> Option<u32> {
    let start = end.saturating_sub(CHECKSUM_BYTES).max(log.segments().find(end.checked_sub(1)?)?.base());
    Some(crc32fast::hash(&log.slice(start, (end - start) as usize)?))
}

fn prune(entries: &mut BTreeMap<String, Entry>, log_start: u64, now: i64) {
    let expired = now.saturating_sub(MIN_RETENTION.as_millis() as i64);
    entries.retain(|_, entry| entry.log_offset > log_start || entry.time > expired);
    if entries.len() > MAX_DELETIONS {
        let mut all: Vec<_> = std::mem::take(entries).into_iter().collect();
        all.sort_by_key(|(_, entry)| *entry);
        let (light, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|(name, _)| is_lmq(name));
        entries.extend([light, others].into_iter().flat_map(|kind| kind.into_iter().rev().take(MAX_DELETIONS)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_and_the_expired_deletions_are_dropped() {
        let entry = |log_offset: u64| (log_offset.to_string(), Entry { log_offset, time: 1, checksum: None });
        let mut entries = (1..=MAX_DELETIONS as u64 + 2).map(entry).collect();
        prune(&mut entries, 10, 2);
        assert!(entries.len() == MAX_DELETIONS && !entries.contains_key("2") && entries.contains_key("3"));
        entries.insert("%LMQ%a".into(), entry(u64::MAX).1);
        prune(&mut entries, 10, 2);
        assert!(entries.contains_key("3"), "light queues have their own limit");
        prune(&mut entries, 10, i64::MAX);
        assert!(!entries.contains_key("10") && entries.contains_key("11"));
    }
}
