//! The topics of this broker and their settings: `config/topics.json`.
//!
//! Readers take a shared lock for one hash lookup and keep the [`Topic`] afterwards. A changed topic is a new
//! [`Topic`] with the same statistics. Invariant: a change is on disk when it returns, and so is a topic that
//! [`TopicTable::on_disk`] returns. So a message is never acknowledged for a topic that a crash would lose.
//! Concurrent changes share one write of the file.

mod create;
mod drain;
mod initial;
mod moves;
mod pull_cache;
mod queue_layouts;
mod replicated;
mod retry_owners;
mod send_cache;
mod sorted;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use config::store_layout;
use config::{BrokerConfig, Live, MessageStoreConfig};
use parking_lot::Mutex;
use remoting::body::topic::{DataVersion, TopicConfig, TopicConfigTable};
use remoting::body::topic_move::MoveRole;
use store::json_file::Patch;
use store::lmq::is_lmq;
use store::{AppendError, Queue, Store, StoreError};

use crate::base::limits;
use crate::base::names::{self, SystemTopics};
use crate::metadata::stats::{RejectedSends, RejectionReason, TopicStats, TopicUsage};
use crate::metadata::tables::attributes::{self, AttributeError};
use crate::metadata::tables::case_conflict::{CaseConflict, CaseRule};
use crate::metadata::tables::deletions::{Deletion, DeletionLock, DeletionLog, Deletions};
use crate::metadata::tables::groups::Groups;
use crate::metadata::tables::queue_limit;
use crate::metadata::tables::replicated::{Replicated, ReplicatedTable, Writer};
use crate::metadata::tables::saved_table::{Change, SavedTable, encode, log_failure, to_text};

pub(crate) use create::CreateError;
pub(crate) use drain::Drain;
pub(crate) use pull_cache::{GroupPulls, PullCache};
pub(crate) use queue_layouts::QueueLayouts;
pub(crate) use remoting::body::topic::{PERM_INHERIT, PERM_READ, PERM_WRITE};
pub(crate) use retry_owners::{Ownership, RetryOwner, RetryOwners};
pub(crate) use send_cache::{CachedQueue, SendCache};

/// The number of queues of [`SCHEDULE_TOPIC`](crate::names::SCHEDULE_TOPIC), one for each delay level.
pub(crate) const SCHEDULE_QUEUES: i32 = 18;

/// A permission as logs and remarks show it: `RWX`, with `-` for missing rights.
pub(crate) fn perm_text(perm: i32) -> String {
    let letter = |bit: i32, letter: char| if perm & bit != 0 { letter } else { '-' };
    [letter(PERM_READ, 'R'), letter(PERM_WRITE, 'W'), letter(PERM_INHERIT, 'X')].into_iter().collect()
}

/// The settings of a topic at one moment, and its statistics.
#[derive(Debug)]
pub struct Topic {
    config: TopicConfig,
    /// The change of the table that created the topic; later changes of its settings keep it.
    made: Change,
    /// Statistics; changes of the settings keep them.
    pub stats: Arc<TopicStats>,
    /// Its bytes in the commit log; changes of the settings keep them.
    pub(crate) usage: Arc<TopicUsage>,
    /// Cached data for sends.
    pub(crate) send_cache: SendCache,
    /// Cached data for pulls.
    pub(crate) pull_cache: PullCache,
    /// What the attributes say about a move.
    move_role: Option<Box<MoveRole>>,
}

impl Topic {
    fn new(config: TopicConfig, stats: Arc<TopicStats>, system: &SystemTopics) -> Topic {
        let (send_cache, made) = (SendCache::new(&config, system), Change::default());
        let move_role = MoveRole::of(&config.attributes).map(Box::new);
        Topic { send_cache, config, made, stats, usage: Arc::default(), pull_cache: PullCache::default(), move_role }
    }

    /// A topic of the table. It keeps the statistics of the one that it replaces.
    fn replacing(old: Option<Arc<Topic>>, mut config: TopicConfig, system: &SystemTopics, made: Change) -> Arc<Topic> {
        queue_limit::clamp(&mut config.read_queue_nums, &config.topic_name);
        queue_limit::clamp(&mut config.write_queue_nums, &config.topic_name);
        Arc::new(match old {
            Some(old) => {
                Topic { made: old.made, usage: old.usage.clone(), ..Topic::new(config, old.stats.clone(), system) }
            }
            None => Topic { made, ..Topic::new(config, Arc::default(), system) },
        })
    }

    /// The settings.
    pub fn config(&self) -> &TopicConfig {
        &self.config
    }

    /// Returns what tells this topic from a deleted one with the same name.
    pub(crate) fn creation(&self) -> Change {
        self.made
    }

    pub(crate) fn quota_bytes(&self) -> Option<NonZeroU64> {
        self.send_cache.limits?.bytes
    }

    /// Whether its messages belong to lite topics.
    pub(crate) fn is_lite_parent(&self) -> bool {
        self.attributes.get("message.type").is_some_and(|kind| kind == "LITE")
    }

    /// Whether the topic has a queue with this id.
    pub(crate) fn has_queue(&self, id: i32) -> bool {
        (0..self.read_queue_nums.max(self.write_queue_nums)).contains(&id)
    }

    /// The remark about a queue that a consumer asks for and cannot have.
    pub(crate) fn illegal_queue(&self, id: i32, consumer: SocketAddr) -> String {
        let (name, queues) = (&self.topic_name, self.read_queue_nums);
        format!("queueId[{id}] is illegal, topic:[{name}] topicConfig.readQueueNums:[{queues}] consumer:[/{consumer}]")
    }

    /// The cached data of a queue. `None` for a queue that is not cached.
    pub(crate) fn cached(&self, store: &Store, id: i32) -> Option<&CachedQueue> {
        self.send_cache.get(&self.config, store, id)
    }

    /// The queue, created if it does not exist.
    pub(crate) fn queue(&self, store: &Store, id: i32) -> Arc<Queue> {
        match self.cached(store, id) {
            Some(cached) => cached.queue.clone(),
            None => store.queue_or_create(&self.topic_name, id),
        }
    }
}

impl Deref for Topic {
    type Target = TopicConfig;
    fn deref(&self) -> &TopicConfig {
        &self.config
    }
}

/// Called with created and changed topics; registers them with the name servers.
pub(crate) type Listener = dyn Fn(&[Arc<Topic>]) + Send + Sync;

/// Called with each topic that an administrator has set, before the request is answered; updates the store.
pub(crate) type SettingsListener = dyn Fn(&Topic) + Send + Sync;

/// All topics of the broker.
pub struct TopicTable {
    config: Arc<Live<BrokerConfig>>,
    /// System topics.
    pub(crate) system: Arc<SystemTopics>,
    topics: ReplicatedTable<Arc<Topic>>,
    /// All topics in the order of their names, as of the last snapshot. Locked before `topics`.
    sorted: Mutex<Vec<Arc<Topic>>>,
    listener: OnceLock<Box<Listener>>,
    settings_listener: OnceLock<Box<SettingsListener>>,
    /// With `enableLmq` the topic of every light queue exists without an entry in the table. They share these
    /// counters.
    light: Option<Arc<TopicStats>>,
    /// The number of topics from which on sends create no more.
    most_created: usize,
    pub(crate) retry_owners: Arc<RetryOwners>,
    pub(crate) queue_layouts: Arc<QueueLayouts>,
    pub(crate) deletion_lock: DeletionLock,
    pub(crate) deletion_log: DeletionLog,
    /// See [`TopicTable::set_write_ahead`].
    write_ahead: OnceLock<Box<WriteAhead>>,
    /// Whether the last call of `write_ahead` has failed. Changed under `writing_ahead`.
    is_log_behind: AtomicBool,
    writing_ahead: Mutex<()>,
    deletions: OnceLock<Arc<Deletions>>,
    case_rule: CaseRule,
    groups: OnceLock<Arc<Groups>>,
    /// Set when a message of an unknown topic arrives. A replica then copies the topics soon.
    pub(crate) has_unknown_topic: AtomicBool,
    /// The topic that records a drain.
    drain_topic: String,
    /// The names that are not in the table share these counters, because a client can invent any number of names.
    pub(crate) rejected_sends_without_topic: RejectedSends,
}

type WriteAhead = dyn Fn() -> Result<(), AppendError> + Send + Sync;

type Topics<'a> = Writer<'a, Arc<Topic>>;

impl TopicTable {
    /// Creates the system topics and loads the others from `dir` (`config/` of the store).
    ///
    /// # Errors
    /// The file and its backup are damaged.
    pub(crate) fn load(
        dir: &Path,
        config: Arc<Live<BrokerConfig>>,
        store: &MessageStoreConfig,
    ) -> Result<TopicTable, StoreError> {
        let file = SavedTable::new(dir.join(store_layout::TOPICS.name()));
        let shape = file
            .load_or_refuse::<TopicConfigTable>()?
            .unwrap_or_else(|| TopicConfigTable { data_version: DataVersion::new(), ..TopicConfigTable::default() });
        let system = Arc::new(SystemTopics::default());
        let mut by_name = HashMap::new();
        for topic in initial::initial_topics(&config.load(), store) {
            let is_unsaved = !shape.topic_config_table.contains_key(&topic.topic_name);
            let prefixes = [names::REVIVE_PREFIX, names::SYNC_MEMBER_PREFIX];
            if is_unsaved && file.path().exists() && prefixes.iter().any(|it| topic.topic_name.starts_with(it)) {
                // These topics record the names under which the store has run.
                file.changed();
            }
            system.add(&topic.topic_name);
            by_name.insert(topic.topic_name.clone(), Topic::replacing(None, topic, &system, Change::default()));
        }
        for (name, topic) in shape.topic_config_table {
            let topic = TopicConfig { topic_name: name.clone(), ..topic };
            by_name.insert(name, Topic::replacing(None, topic, &system, Change::default()));
        }
        let retry_owners = RetryOwners::load(dir, |topic| by_name.contains_key(topic))?;
        let queue_layouts = QueueLayouts::load(dir, |topic| by_name.contains_key(topic))?;
        let drain_topic = format!("{}{}", names::SYNC_MEMBER_PREFIX, config.load().broker_name);
        Ok(TopicTable {
            drain_topic,
            rejected_sends_without_topic: RejectedSends::default(),
            config,
            system,
            topics: ReplicatedTable::new(file, by_name, shape.data_version),
            sorted: Mutex::default(),
            listener: OnceLock::new(),
            settings_listener: OnceLock::new(),
            light: store.enable_lmq.then(Arc::default),
            most_created: limits::CREATED_TOPICS,
            retry_owners: Arc::new(retry_owners),
            queue_layouts: Arc::new(queue_layouts),
            deletion_lock: DeletionLock::default(),
            deletion_log: DeletionLog::default(),
            write_ahead: OnceLock::new(),
            has_unknown_topic: AtomicBool::new(false),
            is_log_behind: AtomicBool::new(false),
            writing_ahead: Mutex::default(),
            deletions: OnceLock::new(),
            case_rule: CaseRule::default(),
            groups: OnceLock::new(),
        })
    }

    /// Sets what depends on the opened store, and the groups, whose names decide about retry topics. Later calls have
    /// no effect.
    pub(crate) fn attach(&self, store: &Store, groups: Arc<Groups>) {
        let _ = self.deletions.set(store.deletions().clone());
        self.case_rule.set(store.name_case());
        let _ = self.groups.set(groups);
    }

    /// The path of `topics.json`.
    pub(crate) fn path(&self) -> &Path {
        self.topics.file().path()
    }

    /// The latest deletion of a topic.
    pub(crate) fn deletion(&self, topic: &str) -> Option<Deletion> {
        self.deletions.get()?.topic(topic)
    }

    /// Sets the function that is called after changes; later calls have no effect.
    pub(crate) fn set_listener(&self, listener: Box<Listener>) {
        let _ = self.listener.set(listener);
    }

    /// Sets the function that is called when an administrator sets a topic; later calls have no effect.
    pub(crate) fn set_settings_listener(&self, listener: Box<SettingsListener>) {
        let _ = self.settings_listener.set(listener);
    }

    /// Sets the function that appends the changes to the state log before each save. So a topic that is on disk is in
    /// the log before its first message. Later calls have no effect.
    pub(crate) fn set_write_ahead(&self, append: impl Fn() -> Result<(), AppendError> + Send + Sync + 'static) {
        let _ = self.write_ahead.set(Box::new(append));
    }

    /// Fails if the state log lacks a change because the store has rejected it. A message must not overtake its topic.
    pub(crate) fn check_logged(&self) -> Result<(), AppendError> {
        if self.is_log_behind.load(Ordering::SeqCst) { self.write_ahead() } else { Ok(()) }
    }

    fn write_ahead(&self) -> Result<(), AppendError> {
        let Some(append) = self.write_ahead.get() else { return Ok(()) };
        let _turn = self.writing_ahead.lock();
        let appended = append();
        self.is_log_behind.store(appended.is_err(), Ordering::SeqCst);
        appended
    }

    /// The topic with a name.
    pub fn get(&self, name: &str) -> Option<Arc<Topic>> {
        if let Some(light) = self.light(name) {
            return Some(light);
        }
        self.topics.read().get(name).cloned()
    }

    /// Counts a send for the metrics.
    #[cold]
    pub(crate) fn count_rejected_send(&self, name: &str, reason: RejectionReason) {
        match self.get(name).filter(|_| !is_lmq(name)) {
            Some(topic) => topic.stats.rejected_sends.add(reason),
            None => self.rejected_sends_without_topic.add(reason),
        }
    }

    /// Whether the topic exists.
    pub fn contains(&self, name: &str) -> bool {
        self.light.is_some() && is_lmq(name) || self.topics.read().contains_key(name)
    }

    /// The settings of a light queue's topic: one queue, readable and writable.
    fn light(&self, name: &str) -> Option<Arc<Topic>> {
        let stats = self.light.as_ref().filter(|_| is_lmq(name))?.clone();
        let config = TopicConfig::new(name, 1, PERM_READ | PERM_WRITE);
        Some(Arc::new(Topic::new(config, stats, &self.system)))
    }

    /// Fails if a new topic with this name would share its directory with another one.
    pub(crate) fn check_case(&self, name: &str) -> Result<(), CaseConflict> {
        self.case_rule.check(name, self.topics.read().keys().map(String::as_str))
    }

    /// Whether the topic exists and is ordered.
    pub fn is_ordered(&self, name: &str) -> bool {
        self.topics.read().get(name).is_some_and(|topic| topic.order)
    }

    /// The number of topics.
    pub fn len(&self) -> usize {
        self.topics.read().len()
    }

    /// The number of changes. Cached results are valid as long as it stays the same.
    pub(crate) fn generation(&self) -> u64 {
        self.topics.generation()
    }

    /// Returns the topic once the file contains it. Another thread may be creating it at this moment.
    pub(crate) fn on_disk(&self, topic: Arc<Topic>) -> Arc<Topic> {
        if !self.topics.file().has(topic.made) {
            self.persist();
        }
        topic
    }

    /// As [`TopicTable::persist`], but does not create the file of an unchanged table.
    pub(crate) fn persist_if_changed(&self) {
        if self.topics.file().is_behind() {
            self.persist();
        }
    }

    /// The version of the table; every change increments it.
    pub fn data_version(&self) -> DataVersion {
        self.topics.read().version()
    }

    /// Creates or replaces topics for an administrator. Attributes of a request carry a sign, see
    /// [`attributes::alter`]. The caller registers the topics with the name servers and waits for them.
    ///
    /// # Errors
    /// An attribute that cannot be changed this way, or a name that conflicts with another. No topic is changed then.
    pub fn update(&self, requested: Vec<TopicConfig>) -> Result<Vec<Arc<Topic>>, AttributeError> {
        let _no_deletion = self.deletion_lock.shared(requested.iter().map(|topic| &*topic.topic_name));
        let changed = {
            let mut topics = self.topics.write();
            let mut ready: Vec<TopicConfig> = Vec::with_capacity(requested.len());
            for mut topic in requested {
                let current = topics.get(&topic.topic_name).map(|topic| topic.attributes.clone());
                if current.is_none() {
                    let known = topics.keys().chain(ready.iter().map(|topic| &topic.topic_name));
                    self.case_rule.check(&topic.topic_name, known.map(String::as_str))?;
                }
                let request = std::mem::take(&mut topic.attributes);
                let has_tier = !self.config.load().message_store_plug_in.trim().is_empty();
                if !has_tier && (request.contains_key("+reserve.time") || request.contains_key("reserve.time")) {
                    return Err(AttributeError::new("Update topic reserveTime not supported"));
                }
                topic.attributes = attributes::alter(attributes::TOPIC, current.as_ref(), &request)?;
                ready.push(topic);
            }
            ready.into_iter().map(|topic| self.put(&mut topics, topic)).collect::<Vec<_>>()
        };
        self.persist();
        for topic in &changed {
            tracing::info!(topic = topic.topic_name, settings = ?topic.config, "an administrator has set a topic");
            if let Some(listener) = self.settings_listener.get() {
                listener(topic);
            }
        }
        Ok(changed)
    }

    /// Replaces the table by a copy of the master's, and saves it. Does nothing if both have the same version.
    /// Returns the removed topics.
    pub(crate) fn take_over(&self, of_master: BTreeMap<String, TopicConfig>, version: DataVersion) -> Vec<String> {
        let mut changed = Vec::new();
        let gone = {
            let mut topics = self.topics.write();
            if topics.version() == version {
                return Vec::new();
            }
            let of_master = of_master.into_iter().filter(|(name, _)| self.light(name).is_none());
            topics.replace_all(of_master, version, |name, config, old, change| {
                let config = TopicConfig { topic_name: name.to_owned(), ..config };
                old.clone().filter(|old| old.config == config).unwrap_or_else(|| {
                    let topic = Topic::replacing(old, config, &self.system, change);
                    changed.push(topic.clone());
                    topic
                })
            })
        };
        gone.iter().for_each(|name| self.retry_owners.remove(name));
        self.persist();
        tracing::info!(changed = changed.len(), gone = gone.len(), "the topics were replaced by those of the master");
        if let Some(listener) = self.settings_listener.get() {
            changed.iter().for_each(|topic| listener(topic));
        }
        gone
    }

    /// Marks the topics of the name server's order configuration as ordered.
    pub(crate) fn mark_ordered<'n>(&self, names: impl IntoIterator<Item = &'n str>) {
        let mut any = false;
        {
            let mut topics = self.topics.write();
            for name in names {
                let Some(topic) = topics.get(name).filter(|topic| !topic.order) else { continue };
                let ordered = TopicConfig { order: true, ..topic.config.clone() };
                self.put(&mut topics, ordered);
                any = true;
            }
        }
        if any {
            self.persist();
        }
    }

    /// Increments the version without changing a topic. Needed when the configuration changes what is
    /// registered.
    pub fn touch(&self) {
        let mut topics = self.topics.write();
        topics.touch(topics.version().state_version);
    }

    /// Sets the epoch in which this broker is the master. Name servers prefer the master with the highest one.
    pub(crate) fn set_epoch(&self, epoch: i32) {
        self.topics.write().touch(epoch.into());
    }

    /// Deletes a topic; false when it did not exist.
    pub fn delete(&self, name: &str) -> bool {
        let existed = self.remove(name);
        self.persist();
        existed
    }

    /// Deletes topics with one write of the file.
    pub(crate) fn delete_all(&self, names: &BTreeSet<String>) -> Result<(), StoreError> {
        names.iter().for_each(|name| _ = self.remove(name));
        self.save_table()?;
        self.retry_owners.persist().and(self.queue_layouts.save())
    }

    fn remove(&self, name: &str) -> bool {
        self.retry_owners.remove(name);
        if self.topics.write().remove(name).is_none() {
            return false;
        }
        self.queue_layouts.remove(name);
        tracing::info!(topic = name, "a topic was deleted");
        true
    }

    /// Saves the table if it has changed. An error is logged, and the save is retried.
    pub(crate) fn persist(&self) {
        log_failure(self.save_table());
    }

    /// As [`TopicTable::persist`], for a graceful shutdown: Java's file gets everything.
    pub(crate) fn persist_whole(&self) {
        self.topics.file().end_journal();
        self.persist();
    }

    /// Repeats a save that has failed.
    pub(crate) fn retry_save(&self) {
        if self.topics.file().needs_retry() {
            self.persist();
        }
    }

    /// The table as JSON, on one line or indented by tabs as in `topics.json`.
    pub fn encode(&self, pretty: bool) -> Vec<u8> {
        let (topics, data_version) = self.snapshot_with_version();
        let by_name = topics.iter().map(|topic| (topic.topic_name.clone(), topic.config.clone()));
        let shape = TopicConfigTable { data_version, topic_config_table: by_name.collect() };
        encode(&shape, pretty)
    }

    fn save_table(&self) -> Result<(), StoreError> {
        let row = |patch: &mut Patch, name: &str, topic: Option<&Arc<Topic>>| {
            patch.set_row("topicConfigTable", name, topic.map(|topic| to_text(&topic.config)));
        };
        // After a failure `check_logged` and the periodic flush try again.
        self.topics.save(|| _ = self.write_ahead(), || self.encode(true), row)
    }

    fn put(&self, topics: &mut Topics<'_>, config: TopicConfig) -> Arc<Topic> {
        let name = config.topic_name.clone();
        if let Some(light) = self.light(&name) {
            return light;
        }
        topics.update(&name, |old, change| Some(Topic::replacing(old, config, &self.system, change)));
        topics[&name].clone()
    }

    fn changed(&self, topics: &[Arc<Topic>]) {
        self.persist();
        if let Some(listener) = self.listener.get() {
            listener(topics);
        }
    }
}

#[cfg(test)]
mod tests;
