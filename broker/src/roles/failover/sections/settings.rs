//! The sections of topics, static topics, groups, retry topic owners, queue layouts and request modes.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use store::{Store, StoreError, TopicPolicy};

use crate::metadata::tables::attributes;
use crate::metadata::tables::replicated::{Replicated, VERSION_KEY, replay_entry, replay_version};
use crate::metadata::tables::topics::TopicTable;
use crate::produce::send::is_batch;
use crate::produce::state_log::{ApplyError, Collected, Entries, Section, Value};

/// A table of settings. Its data version is an entry that follows the others, so a replica never has a version without
/// its changes.
pub(crate) struct SettingsSection<T>(Arc<T>);

impl<T: Replicated> SettingsSection<T> {
    pub(crate) fn new(table: Arc<T>) -> SettingsSection<T> {
        table.table().changed_keys().enable();
        SettingsSection(table)
    }

    fn put<K: IntoIterator<Item = String>>(&self, keys: impl FnOnce() -> K, out: &mut Entries<'_>) {
        let table = self.0.table();
        let current_version = || T::HAS_VERSION.then(|| table.read().version());
        let version = current_version();
        let mut is_empty = true;
        for key in keys() {
            is_empty = false;
            if key != VERSION_KEY {
                let entry = table.read().get(&key).map(T::to_entry);
                out.put(&key, &entry);
            }
        }
        // If the version has changed meanwhile, the keys may or may not include that change. The next flush decides.
        if version != current_version() {
            table.changed_keys().insert(VERSION_KEY);
        } else if let Some(version) = version.filter(|_| !is_empty) {
            out.put(VERSION_KEY, &version);
        }
    }
}

impl<T: Replicated> Section for SettingsSection<T> {
    fn changes(&self, out: &mut Entries<'_>) {
        self.put(|| self.0.table().changed_keys().take(), out);
    }

    fn snapshot(&self, out: &mut Entries<'_>) {
        self.put(|| self.keys().into_iter().chain([VERSION_KEY.to_owned()]), out);
    }

    fn apply(&self, key: &str, value: Option<Value<'_>>, _: Collected) -> Result<(), ApplyError> {
        match (key, value) {
            (VERSION_KEY, Some(version)) => replay_version(&*self.0, version.parse()?),
            _ => replay_entry(&*self.0, key, value.map(Value::parse).transpose()?),
        }
        Ok(())
    }

    fn keys(&self) -> Vec<String> {
        self.0.table().read().keys().cloned().collect()
    }

    fn save(&self) -> Result<(), StoreError> {
        self.0.save()
    }
}

/// The topics. The store follows their settings only after a run of records, because a replay passes through outdated
/// ones, for which it would rebuild or delete files.
pub(crate) struct TopicsSection {
    settings: SettingsSection<TopicTable>,
    store: Arc<Store>,
    /// The topics that the current run has changed.
    changed: Mutex<BTreeSet<String>>,
}

impl TopicsSection {
    pub(crate) fn new(topics: Arc<TopicTable>, store: Arc<Store>) -> TopicsSection {
        TopicsSection { settings: SettingsSection::new(topics), store, changed: Mutex::default() }
    }
}

impl Section for TopicsSection {
    fn changes(&self, out: &mut Entries<'_>) {
        self.settings.changes(out);
    }

    fn snapshot(&self, out: &mut Entries<'_>) {
        self.settings.snapshot(out);
    }

    fn apply(&self, key: &str, value: Option<Value<'_>>, at: Collected) -> Result<(), ApplyError> {
        let before = self.settings.0.generation();
        self.settings.apply(key, value, at)?;
        if key != VERSION_KEY && self.settings.0.generation() != before {
            self.changed.lock().insert(key.to_owned());
        }
        Ok(())
    }

    fn keys(&self) -> Vec<String> {
        self.settings.keys()
    }

    fn applied(&self) {
        let (topics, changed) = (&self.settings.0, std::mem::take(&mut *self.changed.lock()));
        if !changed.is_empty() {
            // Recovery reads the queue types from the file.
            topics.persist();
        }
        changed.iter().for_each(|name| configure_store(&self.store, topics, name));
    }

    fn save(&self) -> Result<(), StoreError> {
        self.settings.save()
    }
}

/// Gives a replica's queues the settings that their topic has now.
pub(super) fn configure_store(store: &Store, topics: &TopicTable, name: &str) {
    let configured = match topics.get(name) {
        Some(topic) => attributes::apply(store, name, &topic.attributes)
            .and(store.set_queue_kind(name, is_batch(&topic)).map(drop)),
        // Queues wait for the topic's deletion, or belong to a new topic of the same name.
        None if store.queues_of(name).iter().any(|queue| queue.max_offset() > 0) => Ok(()),
        None => store.set_topic_policy(name, TopicPolicy::default()).and(store.set_queue_kind(name, false).map(drop)),
    };
    if let Err(error) = configured {
        tracing::error!(topic = name, %error, "the store cannot apply the topic's attributes");
    }
}

#[cfg(test)]
mod tests {
    use config::{BrokerConfig, Live, MessageStoreConfig};

    use super::*;
    use crate::metadata::tables::topics::Ownership;
    use crate::produce::state_log::replicate;

    #[test]
    fn owners_of_retry_topics_and_their_removal_reach_the_file_of_a_replica() {
        let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let load = |index: usize| {
            let config = Arc::new(Live::new(BrokerConfig::default()));
            TopicTable::load(dirs[index].path(), config, &MessageStoreConfig::default()).unwrap()
        };
        let (master, replica) = (load(0), load(1));
        let [from, to] = [&master, &replica].map(|topics| SettingsSection::new(topics.retry_owners.clone()));
        let names = ["kept", "deleted"].map(|topic| master.claim_pop_retry_topic("a_b", topic).unwrap());
        master.retry_owners.set("%RETRY%shared", Ownership::Shared);
        replicate(|out| from.changes(out), &to, Collected(0));
        assert_eq!(replica.retry_owners.get("%RETRY%shared"), Some(Ownership::Shared));
        assert!(replica.retry_owner(&names[1]).is_some());
        master.delete(&names[1]);
        replicate(|out| from.changes(out), &to, Collected(0));
        to.save().unwrap();
        assert_eq!(load(1).retry_owners.recorded(), [(names[0].clone(), master.retry_owner(&names[0]).unwrap())]);
    }
}
