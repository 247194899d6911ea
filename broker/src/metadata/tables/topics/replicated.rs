//! The topics as a table of the state log.

use std::sync::Arc;

use remoting::body::topic::TopicConfig;
use store::StoreError;

use super::{Topic, TopicTable};
use crate::metadata::tables::replicated::{Replicated, ReplicatedTable};
use crate::metadata::tables::saved_table::Change;

impl Replicated for TopicTable {
    type Value = Arc<Topic>;
    type Entry = TopicConfig;
    const HAS_VERSION: bool = true;

    fn table(&self) -> &ReplicatedTable<Arc<Topic>> {
        &self.topics
    }

    fn to_entry(topic: &Arc<Topic>) -> TopicConfig {
        topic.config.clone()
    }

    fn to_value(&self, name: &str, config: TopicConfig, old: Option<Arc<Topic>>, change: Change) -> Arc<Topic> {
        Topic::replacing(old, TopicConfig { topic_name: name.to_owned(), ..config }, &self.system, change)
    }

    fn save(&self) -> Result<(), StoreError> {
        self.save_table()
    }
}
