//! The topics as a table of the state log.

use remoting::body::topic::{DataVersion, TopicConfig};
use store::StoreError;

use super::{TopicTable, insert};
use crate::tables::replicated::{ChangedKeys, Replicated};

impl Replicated for TopicTable {
    type Entry = TopicConfig;

    fn changed_keys(&self) -> &ChangedKeys {
        &self.changed_keys
    }

    fn keys(&self) -> Vec<String> {
        self.topics.read().by_name.keys().cloned().collect()
    }

    fn entry(&self, name: &str) -> Option<TopicConfig> {
        self.topics.read().by_name.get(name).map(|topic| topic.config.clone())
    }

    fn set_entry(&self, name: &str, config: Option<TopicConfig>) {
        let mut topics = self.topics.write();
        if topics.by_name.get(name).map(|topic| &topic.config) == config.as_ref() {
            return;
        }
        let change = self.count();
        match config {
            Some(config) => {
                insert(
                    &mut topics.by_name,
                    TopicConfig { topic_name: name.to_owned(), ..config },
                    &self.system,
                    change,
                );
            }
            None => _ = topics.by_name.remove(name),
        }
    }

    fn version(&self) -> Option<DataVersion> {
        Some(self.data_version())
    }

    fn set_version(&self, version: DataVersion) {
        let mut topics = self.topics.write();
        // A new master has set its epoch before it applies the last records.
        let version = DataVersion { state_version: version.state_version.max(topics.version.state_version), ..version };
        if std::mem::replace(&mut topics.version, version) != version {
            self.count();
        }
    }

    fn save(&self) -> Result<(), StoreError> {
        self.file.save(|| self.encode_file())
    }
}
