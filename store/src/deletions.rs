//! The latest deletion of each topic and consumer group: `config/deletions.json`. The commit log does not record
//! deletions, so only this file tells the messages of a deleted topic from those of a new one with the same name.
//!
//! Invariant: a deletion never covers a message that was stored after it. Each one has a checksum of the log before its
//! offset, and is checked before the first append, because the log may have been truncated or rewritten since.
//!
//! Threads: any thread may read; changes are saved one after another. Crash: a deletion is saved as *pending* before
//! anything is removed, so that the broker can finish it at the next startup.

mod purges;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use config::store_layout;
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};

pub use self::purges::Purge;
use self::purges::PurgeEntry;
use crate::commitlog::CommitLog;
use crate::error::StoreError;
use crate::json_file::{JsonFile, Parsed, Patch};
use crate::lmq::{LiteTopic, is_lmq, split_lite};
use crate::remote_log::{RemoteLog, retained_start};

/// There is room for so many deletions of topics, of light queues, and of groups with any memory.
const MIN_DELETIONS: usize = 50_000;
/// There is room for more within this share of the memory.
const MEMORY_DIVISOR: u64 = 16;
/// The memory for a deletion, with its text during a save.
const DELETION_BYTES: u64 = 400;
/// No topic's name has it.
pub(crate) const EXPIRY_SUFFIX: char = '$';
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
    /// The same for purges.
    max_purge_offset: AtomicU64,
    dirty: AtomicBool,
    saving: Mutex<()>,
    /// A deletion is also kept while tiered storage has messages that it covers.
    pub(crate) remote: OnceLock<Arc<dyn RemoteLog>>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Table {
    topics: BTreeMap<String, Entry>,
    groups: BTreeMap<String, Entry>,
    pending: Targets,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    purges: BTreeMap<String, PurgeEntry>,
    /// The names whose entries have changed since the last save.
    #[serde(skip)]
    unsaved: Targets,
    #[serde(skip)]
    unsaved_purges: BTreeSet<String>,
    /// The number of entries after the last search for needless ones.
    #[serde(skip)]
    pruned_len: usize,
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

    /// Whether the table has room for these deletions. It keeps each one while the commit log, which begins at
    /// `log_start`, has records that it covers: a recovery would restore them otherwise.
    pub fn has_room_for(&self, targets: &Targets, log_start: u64) -> bool {
        let Table { topics, groups, .. } = &*self.table.read();
        let limit = max_deletions();
        has_room(topics, &targets.topics, log_start, limit) && has_room(groups, &targets.groups, log_start, limit)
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
        self.write().inspect_err(|_| self.dirty.store(true, Ordering::SeqCst))
    }

    /// As [`Deletions::save`], and leaves no journal: for a graceful shutdown.
    pub(crate) fn save_whole(&self) -> Result<(), StoreError> {
        let saving = self.saving.lock();
        self.dirty.fetch_or(self.file.end_appends(), Ordering::SeqCst);
        drop(saving);
        self.save()
    }

    fn write(&self) -> Result<(), StoreError> {
        let unsaved = std::mem::take(&mut self.table.write().unsaved);
        let unsaved_purges = std::mem::take(&mut self.table.write().unsaved_purges);
        let table = self.table.read();
        if !self.file.can_append() {
            let text = to_json(&*table);
            drop(table);
            return self.file.save(&text);
        }
        let mut patch = Patch::default();
        patch.set("pending", Some(to_json(&table.pending)));
        for (member, entries, names) in
            [("topics", &table.topics, unsaved.topics), ("groups", &table.groups, unsaved.groups)]
        {
            names.iter().for_each(|name| patch.set_row(member, name, entries.get(name).map(to_json)));
        }
        unsaved_purges.iter().for_each(|topic| patch.set_row("purges", topic, table.purges.get(topic).map(to_json)));
        drop(table);
        self.file.append(&patch)
    }

    /// Whether a lite topic was deleted after its last message: by its name, with its parent, or by an expiry.
    pub(crate) fn covers_lite_topic(&self, topic: &LiteTopic) -> bool {
        let Some(last) = topic.log_end.checked_sub(1).filter(|last| self.any_after(*last)) else { return false };
        let parent = split_lite(&topic.queue).map_or("", |(parent, _)| parent);
        [&topic.queue, parent, &expiry_name(parent)].iter().any(|name| self.topic_deleted_after(name, last))
    }

    /// Records a deletion in memory, and drops those that are no longer needed.
    pub fn record(&self, targets: &Targets, deletion: Deletion, log: &CommitLog) {
        let entry = Entry::new(deletion, log);
        let Table { topics, groups, purges, unsaved, unsaved_purges, pruned_len, .. } = &mut *self.table.write();
        for topic in &targets.topics {
            if purges.get(topic).is_some_and(|purge| purge.position.log_offset <= deletion.log_offset) {
                purges.remove(topic);
                unsaved_purges.insert(topic.clone());
            }
        }
        // A search visits all entries, so it waits until there are an eighth more.
        let is_due = topics.len() + groups.len() + targets.topics.len() + targets.groups.len() > *pruned_len / 8 * 9;
        for (entries, names, unsaved) in
            [(&mut *topics, &targets.topics, &mut unsaved.topics), (&mut *groups, &targets.groups, &mut unsaved.groups)]
        {
            for name in names {
                let known = entries.entry(name.clone()).or_insert(entry);
                *known = Entry { time: entry.time.max(known.time), ..entry.max(*known) };
            }
            unsaved.extend(names.iter().cloned());
            if is_due {
                unsaved.extend(prune(
                    entries,
                    retained_start(log, self.remote.get().map(Arc::as_ref), None)..log.range().start,
                    deletion.time,
                    max_deletions(),
                ));
            }
        }
        *pruned_len = if is_due { topics.len() + groups.len() } else { *pruned_len };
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
        let file = JsonFile::new(store_layout::DELETIONS.path(root));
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
        let has_journal = file.has_journal();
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
        let still_holds = |name: &String, entry: &mut Entry| {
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
        };
        table.topics.retain(still_holds);
        table.groups.retain(still_holds);
        table.purges.retain(|topic, purge| still_holds(topic, &mut purge.position));
        let max_deletion = table.topics.values().chain(table.groups.values()).map(|entry| entry.log_offset).max();
        let max_purge = table.purges.values().map(|purge| purge.position.log_offset).max();
        let deletions = Deletions {
            file,
            remote: OnceLock::new(),
            max_offset: AtomicU64::new(max_deletion.unwrap_or(0)),
            max_purge_offset: AtomicU64::new(max_purge.unwrap_or(0)),
            table: RwLock::new(table),
            dirty: AtomicBool::new(changed || has_journal),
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
        self.topics.values().chain(self.groups.values()).chain(self.purges.values().map(|purge| &purge.position))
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

/// The name of the deletion that stands for all expired lite topics of a parent: those that end before its log offset.
pub(crate) fn expiry_name(parent: &str) -> String {
    format!("{parent}{EXPIRY_SUFFIX}")
}

fn to_json(value: &impl Serialize) -> String {
    // Maps of strings and numbers can always be encoded.
    serde_json::to_string(value).unwrap_or_default()
}

fn max_deletions() -> usize {
    usize::try_from(config::memory::heap_limit() / MEMORY_DIVISOR / DELETION_BYTES)
        .unwrap_or(usize::MAX)
        .max(MIN_DELETIONS)
}

/// Light queues have a limit of their own.
fn has_room(entries: &BTreeMap<String, Entry>, names: &BTreeSet<String>, log_start: u64, limit: usize) -> bool {
    let is_needed = |entry: &Entry| entry.log_offset > log_start;
    let has_room_of_kind = |is_light: bool| {
        let is_new = |name: &String| is_lmq(name) == is_light && !entries.get(name).is_some_and(is_needed);
        let needed = entries.iter().filter(|(name, entry)| is_lmq(name) == is_light && is_needed(entry));
        !names.iter().any(is_new) || needed.count() < limit
    };
    entries.len() < limit || has_room_of_kind(false) && has_room_of_kind(true)
}

/// Of the entries that cover no record, drops the expired ones and the oldest beyond `limit`. Returns their names.
/// `remote` is the part of the log that only tiered storage has, which knows the deletions of its topics too.
fn prune(entries: &mut BTreeMap<String, Entry>, remote: Range<u64>, now: i64, limit: usize) -> Vec<String> {
    let expired = now.saturating_sub(MIN_RETENTION.as_millis() as i64);
    let is_expired = |entry: &Entry| entry.log_offset <= remote.start && entry.time <= expired;
    let mut dropped: Vec<_> = entries.extract_if(.., |_, entry| is_expired(entry)).map(|(name, _)| name).collect();
    if entries.len() > limit {
        let mut all: Vec<_> = entries.iter().map(|(name, entry)| (*entry, name)).collect();
        all.sort_unstable();
        let (light, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|(_, name)| is_lmq(name));
        let oldest = [light, others].into_iter().flat_map(|kind| kind.into_iter().rev().skip(limit));
        let oldest = oldest.filter(|(entry, _)| entry.log_offset <= remote.end);
        let oldest: Vec<_> = oldest.map(|(_, name)| name.clone()).collect();
        oldest.iter().for_each(|name| _ = entries.remove(name));
        dropped.extend(oldest);
    }
    dropped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_and_the_expired_deletions_are_dropped() {
        let entry = |log_offset: u64| (log_offset.to_string(), Entry { log_offset, time: 1, checksum: None });
        let mut entries = (1..=22).map(entry).collect();
        assert_eq!(prune(&mut entries, 10..10, 2, 20), ["2", "1"]);
        entries.insert("%LMQ%a".into(), entry(u64::MAX).1);
        prune(&mut entries, 10..10, 2, 20);
        assert_eq!(entries.len(), 21, "light queues have their own limit");
        prune(&mut entries, 10..10, i64::MAX, 20);
        assert!(!entries.contains_key("10") && entries.contains_key("11"));
    }

    #[test]
    fn a_deletion_that_covers_records_is_kept_and_takes_room() {
        let entry = |log_offset: u64| (log_offset.to_string(), Entry { log_offset, time: 1, checksum: None });
        let mut entries = (1..=22).map(entry).collect();
        assert_eq!(prune(&mut entries, 1..1, 2, 20), ["1"]);
        assert_eq!(prune(&mut entries, 1..1, i64::MAX, 5), [""; 0]);
        let fits = |name: &str, log_start| has_room(&entries, &[name.to_owned()].into(), log_start, 20);
        assert!(!fits("new", 2) && fits("new", 3));
        assert!(fits("7", 2) && fits("%LMQ%new", 2));
        assert_eq!(prune(&mut entries, 2..10, i64::MAX, 19), ["2", "3"], "the others cover remote records");
    }
}
