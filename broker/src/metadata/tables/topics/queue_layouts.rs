//! The queue layouts of topics with ordered messages: `config/queueLayouts.json`.

use std::collections::BTreeMap;
use std::path::Path;

use config::store_layout;
use remoting::body::topic::DataVersion;
use remoting::sharding::{FAILOVER_BROKERS, QueueLayout};
use serde::{Deserialize, Serialize};
use store::StoreError;

use super::Topic;
use crate::metadata::tables::replicated::{Replicated, ReplicatedTable};
use crate::metadata::tables::saved_table::{Change, SavedTable, encode};

/// By topic. A topic has no entry until this broker has asked the name servers about it.
pub(crate) struct QueueLayouts {
    table: ReplicatedTable<Entry>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Entry {
    /// The name that this broker had.
    broker: String,
    layout: QueueLayout,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct File {
    topics: BTreeMap<String, Entry>,
}

impl QueueLayouts {
    /// Loads the entries of the topics that exist. The other brokers replace a corrupt file.
    pub(super) fn load(dir: &Path, exists: impl Fn(&str) -> bool) -> Result<QueueLayouts, StoreError> {
        let file = SavedTable::new(dir.join(store_layout::QUEUE_LAYOUTS.name()));
        let topics = file.load::<File>()?.unwrap_or_default().topics.into_iter().filter(|(topic, _)| exists(topic));
        Ok(QueueLayouts { table: ReplicatedTable::new(file, topics.collect(), DataVersion::default()) })
    }

    /// The layout of a topic for senders, on the broker with the name `own`.
    pub(crate) fn get(&self, topic: &Topic, own: &str) -> Option<QueueLayout> {
        let entry = self.table.read().get(&topic.topic_name)?.clone();
        Some(entry.renamed(own).layout.with_failover_brokers(topic.attributes.get(FAILOVER_BROKERS)))
    }

    /// Changes the layout of a topic in memory. Only a master does so. Returns whether the layout differs now.
    pub(crate) fn update(&self, topic: &str, own: &str, change: impl FnOnce(&mut QueueLayout)) -> bool {
        let mut table = self.table.write();
        let mut entry = table.get(topic).cloned().unwrap_or_default().renamed(own);
        change(&mut entry.layout);
        entry.layout = entry.layout.with_failover_brokers(None);
        let has_changed = table.get(topic) != Some(&entry);
        if has_changed {
            table.update(topic, |_, _| Some(entry));
        }
        has_changed
    }

    pub(super) fn remove(&self, topic: &str) {
        self.table.write().remove(topic);
    }

    /// Whether the file lacks changes.
    pub(crate) fn is_unsaved(&self) -> bool {
        self.table.file().is_behind()
    }
}

impl Entry {
    /// A former name of this broker has no queues any more.
    fn renamed(mut self, own: &str) -> Entry {
        if self.broker != own {
            self.layout.set(&self.broker, 0);
            own.clone_into(&mut self.broker);
        }
        self
    }
}

impl Replicated for QueueLayouts {
    type Value = Entry;
    type Entry = Entry;
    const HAS_VERSION: bool = false;

    fn table(&self) -> &ReplicatedTable<Entry> {
        &self.table
    }

    fn to_entry(entry: &Entry) -> Entry {
        entry.clone()
    }

    fn to_value(&self, _: &str, entry: Entry, _: Option<Entry>, _: Change) -> Entry {
        entry
    }

    fn save(&self) -> Result<(), StoreError> {
        let topics = || self.table.read().iter().map(|(topic, entry)| (topic.clone(), entry.clone())).collect();
        if self.is_unsaved() { self.table.file().save(|| encode(&File { topics: topics() }, true)) } else { Ok(()) }
    }
}
