//! The mappings of all static topics: `config/topicQueueMapping.json`.
//!
//! Readers take no lock. Invariant: a change is on disk when it returns, unless the disk fails.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use program::off_worker;
use remoting::body::topic::DataVersion;
use remoting::body::topic_queue_mapping::{TopicQueueMappingDetail, TopicQueueMappingInfo};
use serde::{Deserialize, Serialize};
use store::StoreError;

use super::mapping::Mapping;
use super::rules::{self, MappingError};
use crate::tables::replicated::{ChangedKeys, Replicated};
use crate::tables::saved_table::{SavedTable, encode};

/// The static topics of this broker.
pub struct StaticTopics {
    file: SavedTable,
    /// Whether there is a static topic.
    any: AtomicBool,
    table: ArcSwap<Table>,
    generation: AtomicU64,
    /// Held during a change, until it is on disk.
    writing: Mutex<()>,
    changed_keys: ChangedKeys,
}

#[derive(Clone)]
struct Table {
    by_topic: HashMap<String, Arc<Mapping>>,
    version: DataVersion,
    /// The version after the current change, if it is not the next one.
    copied: Option<DataVersion>,
}

/// The format of the file.
#[derive(Serialize, Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct Shape {
    data_version: DataVersion,
    topic_queue_mapping_info_map: BTreeMap<String, TopicQueueMappingDetail>,
}

impl StaticTopics {
    /// Loads the table from `dir` (`config/` of the store).
    ///
    /// # Errors
    /// The file and its backup are damaged. Without its mapping a static topic would have wrong offsets.
    pub fn load(dir: &Path) -> Result<StaticTopics, StoreError> {
        let file = SavedTable::new(dir.join("topicQueueMapping.json"));
        let shape = file
            .load_or_refuse::<Shape>()?
            .unwrap_or_else(|| Shape { data_version: DataVersion::new(), ..Shape::default() });
        let mappings = shape.topic_queue_mapping_info_map.into_iter();
        let by_topic: HashMap<_, _> = mappings.map(|(topic, detail)| (topic, Arc::new(Mapping::new(detail)))).collect();
        Ok(StaticTopics {
            file,
            any: AtomicBool::new(!by_topic.is_empty()),
            table: ArcSwap::from_pointee(Table { by_topic, version: shape.data_version, copied: None }),
            generation: AtomicU64::new(0),
            writing: Mutex::new(()),
            changed_keys: ChangedKeys::default(),
        })
    }

    /// The mapping for a request about a topic. `logical` is the request's field `lo`: a request with `false`
    /// is about the queues of this broker.
    pub fn find(&self, topic: &str, logical: Option<bool>) -> Option<Arc<Mapping>> {
        if !self.any.load(Ordering::Acquire) || logical == Some(false) {
            return None;
        }
        self.get(topic)
    }

    /// The mapping of a topic.
    pub fn get(&self, topic: &str) -> Option<Arc<Mapping>> {
        self.table.load().by_topic.get(topic).cloned()
    }

    /// The number of changes.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }

    /// All mappings by topic, with the version of the table.
    pub fn snapshot(&self) -> (BTreeMap<String, Arc<Mapping>>, DataVersion) {
        let table = self.table.load();
        (table.by_topic.iter().map(|(topic, mapping)| (topic.clone(), mapping.clone())).collect(), table.version)
    }

    /// The part of all mappings that routes contain.
    pub fn infos(&self) -> BTreeMap<String, TopicQueueMappingInfo> {
        let table = self.table.load();
        table.by_topic.iter().map(|(topic, mapping)| (topic.clone(), mapping.info())).collect()
    }

    /// Sets the mapping that a tool sends. `force` skips the comparison with the current one.
    ///
    /// # Errors
    /// See [`MappingError`]. No mapping is changed then.
    pub fn set(&self, detail: TopicQueueMappingDetail, force: bool) -> Result<(), MappingError> {
        let topic = detail.topic.clone().ok_or(MappingError::NoTopic)?;
        detail.hosted_queues.values().try_for_each(|items| rules::check_items(items))?;
        self.change(|table| {
            let detail = match table.by_topic.get(&topic) {
                Some(old) => rules::succeed(old.detail(), detail, force)?,
                None => detail,
            };
            tracing::info!(topic, force, mapping = ?detail, "the queue mapping of a static topic was set");
            table.by_topic.insert(topic.clone(), Arc::new(Mapping::new(detail)));
            Ok(true)
        })
        .map(|_| self.changed_keys.insert(&topic))
    }

    /// Replaces a mapping if it is still the current one; false when another change came first.
    pub fn replace(&self, from: &Arc<Mapping>, detail: TopicQueueMappingDetail) -> bool {
        self.change(|table| {
            let current = table.by_topic.get_mut(from.topic()).filter(|current| Arc::ptr_eq(current, from));
            Ok(current.map(|current| *current = Arc::new(Mapping::new(detail))).is_some())
        })
        .is_ok_and(|changed| self.note(from.topic(), changed))
    }

    /// Deletes the mapping of a topic; false when there was none.
    pub fn delete(&self, topic: &str) -> bool {
        self.change(|table| Ok(table.by_topic.remove(topic).is_some())).is_ok_and(|changed| self.note(topic, changed))
    }

    /// Notes the topic for the state log if it has `changed`, and returns that.
    fn note(&self, topic: &str, changed: bool) -> bool {
        if changed {
            self.changed_keys.insert(topic);
        }
        changed
    }

    /// Replaces the table by a copy of the master's, and saves it. Does nothing if both have the same version.
    pub fn take_over(&self, of_master: BTreeMap<String, TopicQueueMappingDetail>, version: DataVersion) {
        // This cannot fail because no rule is checked.
        let _ = self.change(|table| {
            if table.version == version {
                return Ok(false);
            }
            let mappings = of_master.into_iter().map(|(topic, detail)| (topic, Arc::new(Mapping::new(detail))));
            table.by_topic = mappings.collect();
            table.copied = Some(version);
            Ok(true)
        });
    }

    /// Repeats a save that has failed.
    pub(crate) fn retry_save(&self) {
        if self.file.needs_retry() {
            off_worker(|| {
                let _writing = self.writing.lock();
                self.file.save_or_log(|| encode_table(&self.table.load(), true));
            });
        }
    }

    /// Changes the table and saves it if `edit` returns true. Requests see the change after the save, so that
    /// no message is acknowledged with an offset that a crash would change. After a failed save they see it as
    /// well.
    fn change(&self, edit: impl FnOnce(&mut Table) -> Result<bool, MappingError>) -> Result<bool, MappingError> {
        off_worker(|| {
            let _writing = self.writing.lock();
            let mut table = Table::clone(&self.table.load());
            if !edit(&mut table)? {
                return Ok(false);
            }
            table.version = table.copied.take().unwrap_or_else(|| table.version.next(0));
            self.file.changed();
            self.file.save_or_log(|| encode_table(&table, true));
            self.publish(table);
            Ok(true)
        })
    }

    fn publish(&self, table: Table) {
        self.any.store(!table.by_topic.is_empty(), Ordering::Release);
        self.table.store(Arc::new(table));
        self.generation.fetch_add(1, Ordering::SeqCst);
    }

    /// Changes the table in memory only, as the state log says.
    fn replay(&self, edit: impl FnOnce(&mut Table)) {
        let _writing = self.writing.lock();
        let mut table = Table::clone(&self.table.load());
        edit(&mut table);
        self.publish(table);
        self.file.changed();
    }
}

impl Replicated for StaticTopics {
    type Entry = TopicQueueMappingDetail;

    fn changed_keys(&self) -> &ChangedKeys {
        &self.changed_keys
    }

    fn keys(&self) -> Vec<String> {
        self.table.load().by_topic.keys().cloned().collect()
    }

    fn entry(&self, topic: &str) -> Option<TopicQueueMappingDetail> {
        self.get(topic).map(|mapping| mapping.detail().clone())
    }

    fn set_entry(&self, topic: &str, detail: Option<TopicQueueMappingDetail>) {
        if self.entry(topic) != detail {
            self.replay(|table| match detail {
                Some(detail) => _ = table.by_topic.insert(topic.to_owned(), Arc::new(Mapping::new(detail))),
                None => _ = table.by_topic.remove(topic),
            });
        }
    }

    fn version(&self) -> Option<DataVersion> {
        Some(self.table.load().version)
    }

    fn set_version(&self, version: DataVersion) {
        if self.version() != Some(version) {
            self.replay(|table| table.version = version);
        }
    }

    fn save(&self) -> Result<(), StoreError> {
        let _writing = self.writing.lock();
        if self.file.is_behind() { self.file.save(|| encode_table(&self.table.load(), true)) } else { Ok(()) }
    }
}

fn encode_table(table: &Table, pretty: bool) -> Vec<u8> {
    let mappings = table.by_topic.iter().map(|(topic, mapping)| (topic.clone(), mapping.detail().clone()));
    encode(&Shape { data_version: table.version, topic_queue_mapping_info_map: mappings.collect() }, pretty)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tables::static_topics::items::item;

    fn detail(topic: &str, epoch: i64) -> TopicQueueMappingDetail {
        TopicQueueMappingDetail {
            bname: Some("a".into()),
            topic: Some(topic.into()),
            epoch,
            total_queues: 1,
            hosted_queues: [(0, vec![item(0, "a", 0, 0)])].into(),
            ..TopicQueueMappingDetail::default()
        }
    }

    #[test]
    fn changes_outlive_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let table = StaticTopics::load(dir.path()).unwrap();
        assert!(table.find("T", None).is_none() && !table.delete("T"));
        assert!(!dir.path().join("topicQueueMapping.json").exists());
        table.set(detail("T", 5), false).unwrap();
        table.set(detail("U", 5), false).unwrap();
        assert_eq!(table.generation(), 2);
        assert_eq!(table.set(detail("T", 4), false), Err(MappingError::Epoch { new: 4, old: 5 }));
        assert_eq!(table.set(TopicQueueMappingDetail::default(), false), Err(MappingError::NoTopic));
        assert!(table.find("T", None).is_some() && table.find("T", Some(true)).is_some());
        assert!(table.find("T", Some(false)).is_none() && table.find("X", None).is_none());
        let again = StaticTopics::load(dir.path()).unwrap();
        assert_eq!(again.get("T").unwrap().detail(), &detail("T", 5));
        assert_eq!(again.snapshot().1, table.snapshot().1);
        let known = again.get("T").unwrap();
        assert!(again.replace(&known, detail("T", 6)) && !again.replace(&known, detail("T", 7)));
        assert!(again.delete("T") && again.delete("U") && again.find("T", None).is_none());
        // The copy has the last change, which the backup lacks.
        std::fs::remove_file(dir.path().join("topicQueueMapping.json")).unwrap();
        assert!(StaticTopics::load(dir.path()).unwrap().infos().is_empty());
    }

    /// Written by a Java 5.5.0 broker after `updateStaticTopic -t CliStatic -qn 2`.
    #[test]
    fn the_file_of_a_java_broker() {
        let java = include_str!("testdata/topicQueueMapping.json");
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("topicQueueMapping.json"), java).unwrap();
        let table = StaticTopics::load(dir.path()).unwrap();
        assert_eq!(table.find("CliStatic", None).unwrap().info().curr_id_map, [(0, 0), (1, 1)].into());
        assert_eq!(String::from_utf8(encode_table(&table.table.load(), true)).unwrap(), java);
    }

    #[test]
    fn a_damaged_file_is_not_taken_for_no_mapping() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("topicQueueMapping.json"), "{\"topicQueueMappingInfoMap\":{").unwrap();
        assert!(StaticTopics::load(dir.path()).is_err());
    }
}
