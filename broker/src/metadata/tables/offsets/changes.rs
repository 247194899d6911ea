//! Tracks which entries have changed, for readers that must not visit the whole table.
//!
//! Each entry has a bit for each [`Tracker`], under the lock that a change holds anyway. Only the first change after a
//! [`Offsets::take_changes`] locks the tracker's set of keys, and without an enabled tracker none does.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::positions::{Entry, Joined};
use super::{Offsets, QueueOffsets, split_key};

/// A reader of changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tracker {
    /// Replication: all entries, while this broker is the master.
    StateLog,
    /// The journal of a large table, in every role.
    Journal,
}

impl Tracker {
    const ALL: [Tracker; 2] = [Tracker::StateLog, Tracker::Journal];

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// The name of an entry, `topic@group`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    text: Arc<str>,
    topic_len: usize,
}

impl Key {
    pub(super) fn new(group: &str, topic: &str) -> Key {
        Key { text: format!("{topic}@{group}").into(), topic_len: topic.len() }
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }

    pub(crate) fn topic(&self) -> &str {
        &self.text[..self.topic_len]
    }

    pub(crate) fn group(&self) -> &str {
        &self.text[self.topic_len + 1..]
    }
}

/// The whole value of an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct EntryValue {
    pub(crate) offsets: QueueOffsets,
    /// See [`Joined::log_offset`].
    pub(crate) joined_at: u64,
    /// See [`Joined::time`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) join_time: Option<i64>,
    /// Resets by an operator that no pull has reported yet.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) resets: QueueOffsets,
    /// Queues that have restarted at offset 0.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) restarted: Vec<i32>,
    /// The first offsets that may have had other messages.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) reused: QueueOffsets,
}

/// The trackers that need no notice of an entry's next change.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Notified(u8);

/// The changed keys of each tracker.
#[derive(Default)]
pub(super) struct Changes {
    enabled: AtomicU8,
    keys: [Mutex<HashSet<Key>>; Tracker::ALL.len()],
}

impl Offsets {
    /// Tracks changes from now on.
    pub(crate) fn enable_tracker(&self, tracker: Tracker) {
        self.changes.enabled.fetch_or(tracker.bit(), Ordering::SeqCst);
    }

    pub(super) fn is_tracked(&self, tracker: Tracker) -> bool {
        self.changes.enabled.load(Ordering::SeqCst) & tracker.bit() != 0
    }

    /// The number of entries that [`Offsets::take_changes`] would visit.
    pub(super) fn change_count(&self, tracker: Tracker) -> usize {
        self.changes.keys[tracker as usize].lock().len()
    }

    /// Visits the entries that have changed since the last call; `None` is a removed one.
    pub(crate) fn take_changes(&self, tracker: Tracker, mut visit: impl FnMut(&Key, Option<EntryValue>)) {
        let keys = std::mem::take(&mut *self.changes.keys[tracker as usize].lock());
        for key in keys {
            let entry = self.committed.peek(key.group(), key.topic());
            if let Some(entry) = &entry {
                entry.lock().notified.0 &= !tracker.bit();
            }
            visit(&key, entry.map(|entry| self.value(&key, &entry)));
        }
    }

    /// Visits all entries.
    pub(crate) fn for_each_entry(&self, mut visit: impl FnMut(&Key, EntryValue)) {
        for entry in self.committed.entries() {
            let key = entry.lock().key.clone();
            visit(&key, self.value(&key, &entry));
        }
    }

    /// Replaces or removes the entry with the text of a [`Key`]. An invalid key is ignored.
    pub(crate) fn restore_entry(&self, key: &str, value: Option<EntryValue>) {
        let Some((topic, group)) = split_key(key) else { return };
        let Some(value) = value else { return self.remove_entry(group, topic) };
        self.replace_resets(group, topic, &value.resets, &value.restarted);
        self.add_reuses(group, topic, &value.reused);
        self.change(group, topic, Joined::default(), |entry| {
            entry.replace(value.offsets);
            entry.joined = Joined { log_offset: value.joined_at, time: value.join_time };
        });
        self.mark_changed();
    }

    /// Notes that the table has all changes that the master made before an offset of the commit log.
    pub(crate) fn set_replicated_until(&self, log_offset: u64) {
        self.set_copied_at(log_offset);
        // A new master that has dropped its horizon must not get one again.
        if self.is_replica() || self.lite_horizon.lock().is_some() {
            self.set_lite_horizon(log_offset);
        }
    }

    fn value(&self, key: &Key, entry: &Mutex<Entry>) -> EntryValue {
        let entry = entry.lock();
        let offsets = entry.committed();
        let Joined { log_offset: joined_at, time: join_time } = entry.joined;
        // A reset locks the entry while it holds the lock of the resets.
        drop(entry);
        let (resets, restarted) = self.pending_resets(key.group(), key.topic());
        EntryValue { offsets, joined_at, join_time, resets, restarted, reused: self.reuses(key.group(), key.topic()) }
    }

    /// Changes an entry and tracks that. A new one gets `joined`.
    pub(super) fn change<T>(
        &self,
        group: &str,
        topic: &str,
        joined: Joined,
        change: impl FnOnce(&mut Entry) -> T,
    ) -> T {
        self.committed.with_created(group, topic, joined, |entry| {
            let mut entry = entry.lock();
            self.track(&mut entry);
            change(&mut entry)
        })
    }

    /// Tracks a change of a locked entry. If the change appends a record to the commit log, this must come first: then
    /// a reader that starts after the record finds the key, and waits for the lock.
    #[inline]
    pub(super) fn track(&self, entry: &mut Entry) {
        let trackers = self.changes.enabled.load(Ordering::Relaxed) & !entry.notified.0;
        if trackers != 0 {
            entry.notified.0 |= self.notify(trackers, &entry.key);
        }
    }

    /// Tracks entries that were removed from the table. Returns whether there is one.
    pub(super) fn track_removed(&self, keys: Vec<Key>) -> bool {
        let trackers = self.changes.enabled.load(Ordering::Relaxed);
        keys.iter().for_each(|key| _ = self.notify(trackers, key));
        !keys.is_empty()
    }

    /// Returns the trackers that need no further notice.
    fn notify(&self, mut trackers: u8, key: &Key) -> u8 {
        if self.is_replica() {
            trackers &= !Tracker::StateLog.bit();
        }
        for tracker in Tracker::ALL.into_iter().filter(|tracker| trackers & tracker.bit() != 0) {
            self.changes.keys[tracker as usize].lock().insert(key.clone());
        }
        trackers
    }
}
