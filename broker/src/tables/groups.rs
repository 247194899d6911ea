//! The consumer groups of this broker and their settings: `config/subscriptionGroup.json`.
//!
//! Readers take a shared lock for one hash lookup and keep the [`Arc`]. Invariant: an administrator's change is
//! on disk when it returns. Automatically created groups are saved within a second per MiB of the file.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use config::{BrokerConfig, Live};
use parking_lot::RwLock;
use remoting::body::subscription_group::{SubscriptionGroupConfig, SubscriptionGroupTable};
use remoting::body::topic::DataVersion;
use serde::{Deserialize, Serialize};
use store::lmq::is_lmq;
use store::{NameCase, Store, StoreError};

use crate::limits::{self, LimitExceeded};
use crate::names;
use crate::tables::attributes::{self, AttributeError};
use crate::tables::case_conflict::{CaseConflict, CaseRule};
use crate::tables::deletions::{Deletion, Deletions};
use crate::tables::queue_limit;
use crate::tables::replicated::{ChangedKeys, Replicated};
use crate::tables::saved_table::{SavedTable, encode};

/// The bit of `forbiddenTable` that forbids reading.
const READ_BIT: u32 = 2;
/// The bit that e8683af and b167253 set instead.
const FORMER_READ_BIT: u32 = 0;

/// All consumer groups of the broker.
pub struct Groups {
    config: Arc<Live<BrokerConfig>>,
    table: RwLock<Table>,
    file: SavedTable,
    /// With `enableLmq` every group with the prefix of light queues exists without an entry in the table.
    light: bool,
    /// The number of groups from which on clients create no more.
    most_created: usize,
    deletions: OnceLock<Arc<Deletions>>,
    /// For the names of retry and dead-letter topics.
    case_rule: CaseRule,
    store: OnceLock<Weak<Store>>,
    changed_keys: ChangedKeys,
}

#[derive(Default)]
struct Table {
    groups: HashMap<String, Arc<SubscriptionGroupConfig>>,
    /// Forbidden topics of each group, as bits; see [`READ_BIT`].
    forbidden: BTreeMap<String, BTreeMap<String, i32>>,
    version: DataVersion,
}

impl Groups {
    /// Creates the system groups and loads the others from `dir` (`config/` of the store).
    ///
    /// # Errors
    /// The file and its backup are damaged.
    pub fn load(dir: &Path, config: Arc<Live<BrokerConfig>>) -> Result<Groups, StoreError> {
        let file = SavedTable::new(dir.join("subscriptionGroup.json"));
        let loaded = file
            .load_or_refuse::<SubscriptionGroupTable>()?
            .unwrap_or_else(|| SubscriptionGroupTable { data_version: DataVersion::new(), ..Default::default() });
        let mut table = Table { forbidden: loaded.forbidden_table, version: loaded.data_version, ..Table::default() };
        for name in names::INITIAL_GROUPS {
            table.groups.insert(name.to_owned(), Arc::new(SubscriptionGroupConfig::named(name)));
        }
        for (name, group) in loaded.subscription_group_table {
            table.groups.insert(name.clone(), known(name, group));
        }
        Ok(Groups {
            config,
            table: RwLock::new(table),
            file,
            light: false,
            most_created: limits::CREATED_GROUPS,
            deletions: OnceLock::new(),
            case_rule: CaseRule::default(),
            store: OnceLock::new(),
            changed_keys: ChangedKeys::default(),
        })
    }

    /// Enables light groups (`enableLmq`), which need no creation.
    pub fn with_light(mut self, light: bool) -> Groups {
        self.light = light;
        self
    }

    /// Sets what depends on the opened store; later calls have no effect.
    pub(crate) fn attach(&self, store: &Arc<Store>) {
        let _ = self.deletions.set(store.deletions().clone());
        self.case_rule.set(store.name_case());
        let _ = self.store.set(Arc::downgrade(store));
    }

    /// The latest deletion of a group together with its offsets (`cleanOffset`).
    pub(crate) fn deletion(&self, group: &str) -> Option<Deletion> {
        self.deletions.get()?.group(group)
    }

    /// Checks a new name against the `known` ones, and against the retry and dead-letter queues of deleted groups.
    fn check_case<'k>(&self, name: &str, known: impl Iterator<Item = &'k str>) -> Result<(), CaseConflict> {
        self.case_rule.check(name, known)?;
        let store = self.store.get().and_then(Weak::upgrade).filter(|store| store.name_case() == NameCase::Insensitive);
        let topics = store.map(|store| store.topics()).unwrap_or_default();
        let owners = topics.iter().filter_map(|topic| {
            let rest = topic.strip_prefix(names::RETRY_PREFIX).or_else(|| topic.strip_prefix(names::DLQ_PREFIX))?;
            let (group, popped_topic) = rest.split_at_checked(name.len())?;
            (popped_topic.is_empty() || popped_topic.starts_with(['_', '+'])).then_some(group)
        });
        self.case_rule.check(name, owners)
    }

    fn is_light(&self, name: &str) -> bool {
        self.light && is_lmq(name)
    }

    /// The group, if it exists.
    pub fn get(&self, name: &str) -> Option<Arc<SubscriptionGroupConfig>> {
        if self.is_light(name) {
            return Some(Arc::new(SubscriptionGroupConfig::named(name)));
        }
        self.table.read().groups.get(name).cloned()
    }

    /// Whether the group exists.
    pub fn contains(&self, name: &str) -> bool {
        self.is_light(name) || self.table.read().groups.contains_key(name)
    }

    /// The group. If it does not exist it is created with default settings, provided that
    /// `autoCreateSubscriptionGroup` is on, the name is legal, and there are not too many groups.
    pub fn find_or_create(&self, name: &str) -> Option<Arc<SubscriptionGroupConfig>> {
        if let Some(group) = self.get(name) {
            return Some(group);
        }
        let config = self.config.load();
        let system = config.enable_create_sys_group && name.starts_with(names::SYSTEM_GROUP_PREFIX);
        if !config.auto_create_subscription_group && !system {
            return None;
        }
        if names::check_group(name).is_err() {
            return None;
        }
        let created = {
            let mut table = self.table.write();
            if let Some(group) = table.groups.get(name) {
                return Some(group.clone());
            }
            if table.groups.len() >= self.most_created || limits::check_new_group(table.groups.len()).is_err() {
                tracing::warn!(
                    group = name,
                    groups = table.groups.len(),
                    "a consumer group was not created, because there are too many; delete unused ones with \
                     `mqadmin deleteSubGroup`, or create this one with `mqadmin updateSubGroup`"
                );
                return None;
            }
            if let Err(error) = self.check_case(name, table.groups.keys().map(String::as_str)) {
                tracing::warn!(%error, "a consumer group was not created");
                return None;
            }
            let group = Arc::new(SubscriptionGroupConfig::named(name));
            table.groups.insert(name.to_owned(), group.clone());
            self.count(&mut table, name);
            group
        };
        // The periodic save writes it together with other new groups. After a crash the next use creates it
        // again.
        tracing::info!(group = name, "a consumer group was created");
        Some(created)
    }

    /// Fails if the memory limit is what keeps [`Groups::find_or_create`] from creating groups.
    pub(crate) fn check_limit(&self) -> Result<(), LimitExceeded> {
        if !self.config.load().auto_create_subscription_group {
            return Ok(());
        }
        limits::check_new_group(self.table.read().groups.len())
    }

    /// Creates or replaces groups for an administrator. Attributes of a request carry a sign, see
    /// [`attributes::alter`].
    ///
    /// # Errors
    /// An attribute that cannot be changed this way, or a name that conflicts with another. No group is changed then.
    pub fn update(&self, requested: Vec<SubscriptionGroupConfig>) -> Result<(), AttributeError> {
        {
            let mut table = self.table.write();
            let mut ready: Vec<SubscriptionGroupConfig> = Vec::with_capacity(requested.len());
            for mut group in requested {
                let current = table.groups.get(group.name()).map(|old| old.attributes.clone().unwrap_or_default());
                if current.is_none() {
                    let known = table.groups.keys().map(String::as_str).chain(ready.iter().map(|group| group.name()));
                    self.check_case(group.name(), known)?;
                }
                let request = group.attributes.take().unwrap_or_default();
                group.attributes = Some(attributes::alter(attributes::GROUP, current.as_ref(), &request)?);
                ready.push(group);
            }
            for group in ready.into_iter().filter(|group| !self.is_light(group.name())) {
                tracing::info!(group = group.name(), settings = ?group, "an administrator has set a consumer group");
                self.count(&mut table, group.name());
                table.groups.insert(group.name().to_owned(), Arc::new(group));
            }
        }
        self.persist();
        Ok(())
    }

    /// Replaces the table by a copy of the master's, and saves it. Does nothing if both have the same version.
    pub fn take_over(&self, of_master: SubscriptionGroupTable) {
        {
            let mut table = self.table.write();
            if table.version == of_master.data_version {
                return;
            }
            let groups = of_master.subscription_group_table.into_iter();
            table.groups = groups.map(|(name, group)| (name.clone(), known(name, group))).collect();
            table.forbidden = of_master.forbidden_table;
            table.version = of_master.data_version;
            self.file.changed();
        }
        self.persist();
        tracing::info!("the consumer groups were replaced by those of the master");
    }

    /// Deletes a group; false when it did not exist.
    pub fn delete(&self, name: &str) -> bool {
        {
            let mut table = self.table.write();
            let (forbidden, group) = (table.forbidden.remove(name), table.groups.remove(name));
            if forbidden.is_some() || group.is_some() {
                self.count(&mut table, name);
            }
            if group.is_none() {
                return false;
            }
        }
        tracing::info!(group = name, "a consumer group was deleted");
        self.persist();
        true
    }

    /// Whether the group is forbidden to read this topic.
    pub(crate) fn is_read_forbidden(&self, group: &str, topic: &str) -> bool {
        self.forbidden(group, topic) & (1 << READ_BIT | 1 << FORMER_READ_BIT) != 0
    }

    /// Forbids the group to read this topic, or allows it again.
    pub(crate) fn set_readable(&self, group: &str, topic: &str, readable: bool) {
        self.set_forbidden(group, topic, READ_BIT, !readable);
        if self.is_forbidden(group, topic, FORMER_READ_BIT) {
            self.set_forbidden(group, topic, FORMER_READ_BIT, false);
        }
    }

    /// Whether bit `index` forbids this topic to the group.
    pub fn is_forbidden(&self, group: &str, topic: &str, index: u32) -> bool {
        let bits = self.forbidden(group, topic);
        1i32.checked_shl(index).is_some_and(|bit| bits & bit == bit)
    }

    /// The bits that forbid this topic to the group.
    pub fn forbidden(&self, group: &str, topic: &str) -> i32 {
        let table = self.table.read();
        if table.forbidden.is_empty() {
            return 0;
        }
        table.forbidden.get(group).and_then(|topics| topics.get(topic)).copied().unwrap_or(0).max(0)
    }

    /// Sets or clears a bit.
    pub fn set_forbidden(&self, group: &str, topic: &str, index: u32, forbid: bool) {
        let bit = 1i32.checked_shl(index).unwrap_or(0);
        {
            let mut table = self.table.write();
            let topics = table.forbidden.get(group);
            let old = topics.and_then(|topics| topics.get(topic)).copied().unwrap_or(0).max(0);
            let bits = if forbid { old | bit } else { old & !bit };
            let topics = table.forbidden.entry(group.to_owned()).or_default();
            if bits > 0 {
                topics.insert(topic.to_owned(), bits);
            } else {
                topics.remove(topic);
            }
            if topics.is_empty() {
                table.forbidden.remove(group);
            }
            self.count(&mut table, group);
        }
        self.persist();
    }

    /// All groups sorted by name, with forbidden topics and version: the answer to
    /// GET_ALL_SUBSCRIPTIONGROUP_CONFIG.
    pub fn snapshot(&self) -> SubscriptionGroupTable {
        let table = self.table.read();
        SubscriptionGroupTable {
            data_version: table.version,
            forbidden_table: table.forbidden.clone(),
            subscription_group_table: table
                .groups
                .iter()
                .map(|(name, group)| (name.clone(), (**group).clone()))
                .collect(),
        }
    }

    /// Names of all groups, sorted.
    pub fn names(&self) -> Vec<String> {
        let mut names: Vec<_> = self.table.read().groups.keys().cloned().collect();
        names.sort();
        names
    }

    /// The version of the table; every change increments it.
    pub fn data_version(&self) -> DataVersion {
        self.table.read().version
    }

    /// Saves the table if it has changed. An error is logged; the next change or the stop tries again.
    pub fn persist(&self) {
        self.file.save_or_log(|| encode(&self.snapshot(), true));
    }

    /// As [`Groups::persist`], but returns the error.
    pub(crate) fn save(&self) -> Result<(), StoreError> {
        self.file.save(|| encode(&self.snapshot(), true))
    }

    /// As [`Groups::persist`], but less often for a large table.
    pub(crate) fn persist_if_due(&self) {
        if self.file.is_due(Instant::now()) {
            self.persist();
        }
    }

    /// Must be called under the table's lock, so that a later save contains the change.
    fn count(&self, table: &mut Table, group: &str) {
        table.version = table.version.next(0);
        self.changed_keys.insert(group);
        self.file.changed();
    }
}

/// What the table has under a name. Topics can be forbidden to a group that does not exist.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct GroupEntry {
    #[serde(skip_serializing_if = "Option::is_none")]
    settings: Option<SubscriptionGroupConfig>,
    #[serde(skip_serializing_if = "Option::is_none")]
    forbidden: Option<BTreeMap<String, i32>>,
}

impl Replicated for Groups {
    type Entry = GroupEntry;

    fn changed_keys(&self) -> &ChangedKeys {
        &self.changed_keys
    }

    fn keys(&self) -> Vec<String> {
        let table = self.table.read();
        let without_settings = table.forbidden.keys().filter(|name| !table.groups.contains_key(*name));
        table.groups.keys().chain(without_settings).cloned().collect()
    }

    fn entry(&self, name: &str) -> Option<GroupEntry> {
        let table = self.table.read();
        let settings = table.groups.get(name).map(|group| (**group).clone());
        Some(GroupEntry { settings, forbidden: table.forbidden.get(name).cloned() })
            .filter(|entry| *entry != GroupEntry::default())
    }

    fn set_entry(&self, name: &str, entry: Option<GroupEntry>) {
        if self.entry(name) == entry {
            return;
        }
        let GroupEntry { settings, forbidden } = entry.unwrap_or_default();
        let mut table = self.table.write();
        match settings {
            Some(group) => table.groups.insert(name.to_owned(), known(name.to_owned(), group)),
            None => table.groups.remove(name),
        };
        match forbidden {
            Some(topics) => table.forbidden.insert(name.to_owned(), topics),
            None => table.forbidden.remove(name),
        };
        self.file.changed();
    }

    fn version(&self) -> Option<DataVersion> {
        Some(self.data_version())
    }

    fn set_version(&self, version: DataVersion) {
        if std::mem::replace(&mut self.table.write().version, version) != version {
            self.file.changed();
        }
    }

    fn save(&self) -> Result<(), StoreError> {
        Groups::save(self)
    }
}

/// The settings of a group from a file or another broker, with its name.
fn known(name: String, mut group: SubscriptionGroupConfig) -> Arc<SubscriptionGroupConfig> {
    queue_limit::clamp(&mut group.retry_queue_nums, &name);
    Arc::new(SubscriptionGroupConfig { group_name: Some(name), ..group })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn groups(dir: &Path, config: BrokerConfig) -> Groups {
        Groups::load(dir, Arc::new(Live::new(config))).unwrap()
    }

    #[test]
    fn reading_is_forbidden_by_javas_bit_and_by_that_of_the_first_releases() {
        let dir = tempfile::tempdir().unwrap();
        let file = r#"{"subscriptionGroupTable":{},"forbiddenTable":{"G":{"Java":4,"Released":1,"Other":2}}}"#;
        std::fs::write(dir.path().join("subscriptionGroup.json"), file).unwrap();
        let groups = groups(dir.path(), BrokerConfig::default());
        let forbidden = || ["Java", "Released", "Other"].map(|topic| groups.is_read_forbidden("G", topic));
        assert_eq!(forbidden(), [true, true, false]);
        groups.set_readable("G", "Released", true);
        assert_eq!(forbidden(), [true, false, false]);
        groups.set_readable("G", "New", false);
        assert_eq!(groups.forbidden("G", "New"), 4);
    }

    #[test]
    fn made_on_the_fly_and_back_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let first = groups(dir.path(), BrokerConfig::default());
        assert!(first.find_or_create("G1").is_some() && first.find_or_create("bad.name").is_none());
        first.set_forbidden("G1", "T1", 0, true);
        let second = groups(dir.path(), BrokerConfig::default());
        assert_eq!(second.get("G1"), first.get("G1"));
        assert!(second.is_forbidden("G1", "T1", 0) && !second.is_forbidden("G1", "T2", 0));
        assert_eq!(second.data_version().counter, first.data_version().counter);
        assert!(second.delete("G1") && !second.delete("G1") && !second.is_forbidden("G1", "T1", 0));
    }

    #[test]
    fn nothing_is_made_when_that_is_off() {
        let dir = tempfile::tempdir().unwrap();
        let config = BrokerConfig { auto_create_subscription_group: false, ..BrokerConfig::default() };
        let groups = groups(dir.path(), config);
        assert!(groups.find_or_create("G1").is_none());
        assert!(groups.get(names::TOOLS_GROUP).is_some());
    }

    #[test]
    fn clients_cannot_create_any_number_of_groups() {
        let dir = tempfile::tempdir().unwrap();
        let groups = Groups { most_created: 1000, ..groups(dir.path(), BrokerConfig::default()) };
        let created = (0..=1000).filter(|number| groups.find_or_create(&format!("G{number}")).is_some());
        assert_eq!(created.count(), 1000 - names::INITIAL_GROUPS.len());
        assert!(groups.find_or_create("G0").is_some());
        groups.update(vec![SubscriptionGroupConfig::named("by-an-administrator")]).unwrap();
        assert!(groups.find_or_create("by-an-administrator").is_some() && groups.find_or_create("another").is_none());
    }

    #[test]
    fn a_file_with_too_many_retry_queues_is_harmless() {
        let dir = tempfile::tempdir().unwrap();
        let text = r#"{"subscriptionGroupTable":{"G":{"groupName":"G","retryQueueNums":2000000000}}}"#;
        std::fs::write(dir.path().join("subscriptionGroup.json"), text).unwrap();
        let groups = groups(dir.path(), BrokerConfig::default());
        assert_eq!(groups.get("G").unwrap().retry_queue_nums, queue_limit::MAX_QUEUES);
    }
}
