//! The owners of pop retry topics: `config/retryTopics.json`.
//!
//! The name `%RETRY%a_b_c` does not tell whose retries it holds: those of the group `a` from the topic `b_c`, of `a_b`
//! from `c`, or the messages that the group `a_b_c` has sent back. Invariant: the owner is on disk before a retry is
//! stored. After a crash an entry may have no topic: recovery creates that if it has retries, or drops the entry.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use config::store_layout;
use parking_lot::Mutex;
use remoting::body::topic::DataVersion;
use serde::{Deserialize, Serialize};
use store::StoreError;

use super::TopicTable;
use crate::base::names;
use crate::metadata::tables::replicated::{Replicated, ReplicatedTable};
use crate::metadata::tables::saved_table::{Change, SavedTable, encode};

/// The group whose retries a pop retry topic holds, and the topic from which it popped them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RetryOwner {
    pub(crate) group: Arc<str>,
    pub(crate) topic: Arc<str>,
}

/// Whose messages a retry topic holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ownership {
    Exclusive(RetryOwner),
    /// Messages of several owners. Pop neither reads nor writes it.
    Shared,
}

pub(crate) struct RetryOwners {
    table: ReplicatedTable<(Ownership, Change)>,
    /// Entries without a topic. They stay in the file until recovery, which in controller mode follows an election.
    orphans: Mutex<HashMap<String, (Ownership, Change)>>,
}

/// An entry of the file; a shared topic has no group and no topic.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Saved {
    group: Option<String>,
    topic: Option<String>,
}

impl From<Saved> for Ownership {
    fn from(saved: Saved) -> Ownership {
        match saved.group.zip(saved.topic) {
            Some((group, topic)) => Ownership::Exclusive(RetryOwner { group: group.into(), topic: topic.into() }),
            None => Ownership::Shared,
        }
    }
}

impl From<Ownership> for Saved {
    fn from(ownership: Ownership) -> Saved {
        match ownership {
            Ownership::Exclusive(RetryOwner { group, topic }) => {
                Saved { group: Some(group.to_string()), topic: Some(topic.to_string()) }
            }
            Ownership::Shared => Saved::default(),
        }
    }
}

impl TopicTable {
    /// The owner of a pop retry topic. `None` for all other topics, also for the retry topic of an existing group.
    pub(crate) fn retry_owner(&self, retry_topic: &str) -> Option<RetryOwner> {
        match self.retry_owners.get(retry_topic)? {
            Ownership::Exclusive(owner) if !self.is_group_retry_topic(retry_topic) => Some(owner),
            _ => None,
        }
    }

    /// The topic for the retries of a group that pops `topic`, durably recorded as theirs. The caller creates it. It
    /// has the unambiguous V2 name with `enableRetryTopicV2`, or if the V1 name belongs to someone else.
    ///
    /// # Errors
    /// The owner cannot be saved.
    pub(crate) fn claim_pop_retry_topic(&self, group: &str, topic: &str) -> Result<String, StoreError> {
        let owners = &self.retry_owners;
        let wanted = Ownership::Exclusive(RetryOwner { group: group.into(), topic: topic.into() });
        let v1 = names::pop_retry_topic_v1(topic, group);
        let allows_v1 = !self.config.load().enable_retry_topic_v2 && !self.is_group_retry_topic(&v1);
        let v1_exists = self.contains(&v1);
        let (name, change) = {
            let mut table = owners.table.write();
            let is_free = table.get(&v1).map_or(!v1_exists, |(known, _)| *known == wanted);
            let name = if allows_v1 && is_free { v1 } else { names::pop_retry_topic_v2(topic, group) };
            if !table.contains_key(&name) {
                table.update(&name, |_, change| Some((wanted, change)));
            }
            let change = table.get(&name).map(|(_, change)| *change);
            (name, change)
        };
        if change.is_some_and(|change| !owners.table.file().has(change)) {
            owners.write_file()?;
        }
        Ok(name)
    }

    /// Whether the topic is `%RETRY%group` of an existing group.
    pub(crate) fn is_group_retry_topic(&self, topic: &str) -> bool {
        let group = topic.strip_prefix(names::RETRY_PREFIX);
        self.groups.get().zip(group).is_some_and(|(groups, group)| groups.contains(group))
    }
}

impl RetryOwners {
    /// Loads the file. Only the entries of topics that exist take effect.
    pub(super) fn load(dir: &Path, exists: impl Fn(&str) -> bool) -> Result<RetryOwners, StoreError> {
        let file = SavedTable::new(dir.join(store_layout::RETRY_TOPICS.name()));
        let (mut table, mut orphans) = (HashMap::new(), HashMap::new());
        for (name, saved) in file.load::<HashMap<String, Saved>>()?.unwrap_or_default() {
            let entries = if exists(&name) { &mut table } else { &mut orphans };
            entries.insert(name, (saved.into(), Change::default()));
        }
        Ok(RetryOwners {
            table: ReplicatedTable::new(file, table, DataVersion::default()),
            orphans: Mutex::new(orphans),
        })
    }

    /// The topics with one owner, including those that did not exist at startup.
    pub(crate) fn recorded(&self) -> Vec<(String, RetryOwner)> {
        let exclusive = self.all().into_iter().filter_map(|(name, ownership)| match ownership {
            Ownership::Exclusive(owner) => Some((name, owner)),
            Ownership::Shared => None,
        });
        exclusive.collect()
    }

    /// Forgets the entries that had no topic at startup.
    pub(crate) fn drop_orphans(&self) {
        if !std::mem::take(&mut *self.orphans.lock()).is_empty() {
            self.table.file().changed();
        }
    }

    fn all(&self) -> HashMap<String, Ownership> {
        let (orphans, table) = (self.orphans.lock(), self.table.read());
        orphans.iter().chain(table.iter()).map(|(name, (ownership, _))| (name.clone(), ownership.clone())).collect()
    }

    /// The entry of a topic. Takes no lock unless it is a retry topic.
    pub(crate) fn get(&self, topic: &str) -> Option<Ownership> {
        if !topic.starts_with(names::RETRY_PREFIX) {
            return None;
        }
        self.table.read().get(topic).map(|(ownership, _)| ownership.clone())
    }

    /// The topics whose entry matches.
    pub(crate) fn find(&self, matches: impl Fn(&Ownership) -> bool) -> Vec<String> {
        let table = self.table.read();
        table.iter().filter(|(_, (ownership, _))| matches(ownership)).map(|(name, _)| name.clone()).collect()
    }

    pub(crate) fn set(&self, topic: &str, ownership: Ownership) {
        self.table.write().update(topic, |_, change| Some((ownership, change)));
    }

    pub(super) fn remove(&self, topic: &str) {
        self.table.write().remove(topic);
    }

    /// Saves the table if it has changed. A broker without pop retries has no file.
    pub(crate) fn persist(&self) -> Result<(), StoreError> {
        if self.table.file().is_behind() { self.write_file() } else { Ok(()) }
    }

    fn write_file(&self) -> Result<(), StoreError> {
        self.table.file().save(|| {
            let entries: HashMap<_, Saved> =
                self.all().into_iter().map(|(name, ownership)| (name, ownership.into())).collect();
            encode(&entries, true)
        })
    }
}

impl Replicated for RetryOwners {
    type Value = (Ownership, Change);
    type Entry = Saved;
    const HAS_VERSION: bool = false;

    fn table(&self) -> &ReplicatedTable<Self::Value> {
        &self.table
    }

    fn to_entry((ownership, _): &Self::Value) -> Saved {
        ownership.clone().into()
    }

    fn to_value(&self, _: &str, saved: Saved, _: Option<Self::Value>, change: Change) -> Self::Value {
        (saved.into(), change)
    }

    fn save(&self) -> Result<(), StoreError> {
        self.persist()
    }

    fn replayed(&self, topic: &str) {
        if self.orphans.lock().remove(topic).is_some() {
            self.table.file().changed();
        }
    }
}
