//! Creates topics that do not exist when they are needed.

use std::collections::BTreeMap;
use std::sync::Arc;

use remoting::body::topic::TopicConfig;
use thiserror::Error;

use super::{PERM_INHERIT, PERM_READ, PERM_WRITE, Topic, TopicTable, Topics, perm_text};
use crate::base::limits;
use crate::base::names;
use crate::metadata::tables::replicated::Contents;

/// Why a topic is not created automatically.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum CreateError {
    /// The default topic does not exist.
    #[error("the default topic[{0}] does not exist")]
    NoDefault(String),
    /// The default topic does not allow it.
    #[error("the default topic[{topic}] has perm {perm}, which new topics cannot inherit")]
    NotInheritable {
        /// The default topic.
        topic: String,
        /// Its permission.
        perm: String,
    },
    /// There are too many topics.
    #[error("there are {0} topics, and clients create no more")]
    TooMany(usize),
}

impl TopicTable {
    /// The topic, created from `default_topic` if it does not exist. It gets the permission of the default
    /// topic without the right to inherit, and the requested number of queues, at most those of the default
    /// topic.
    ///
    /// # Errors
    /// The default topic cannot be used, or automatic creation is off.
    pub(crate) fn create_for_send(
        &self,
        name: &str,
        default_topic: &str,
        client_queue_nums: i32,
        sys_flag: i32,
        remote: &dyn std::fmt::Display,
    ) -> Result<Arc<Topic>, CreateError> {
        if let Some(topic) = self.get(name) {
            return Ok(self.on_disk(topic));
        }
        let _no_deletion = self.deletion_lock.shared([name]);
        let created = {
            let mut topics = self.topics.write();
            if let Some(topic) = topics.get(name).cloned() {
                drop(topics);
                return Ok(self.on_disk(topic));
            }
            let topic = self.inherit(&topics, name, default_topic, client_queue_nums).inspect_err(|error| {
                tracing::warn!(topic = name, %remote, "the topic was not created: {error}; create it with mqadmin");
            })?;
            let topic = TopicConfig { topic_sys_flag: sys_flag, ..topic };
            self.put(&mut topics, topic)
        };
        tracing::info!(topic = name, default_topic, queues = created.write_queue_nums, %remote, "a topic was created");
        self.changed(std::slice::from_ref(&created));
        Ok(created)
    }

    /// Whether a request for a topic with these settings does no more than a send could: the topic has them already, or
    /// is missing and can inherit them.
    pub(crate) fn is_within_reach_of_send(&self, wanted: &TopicConfig) -> bool {
        let name = wanted.topic_name.as_str();
        let topics = self.topics.read();
        let result = match topics.get(name) {
            // The attributes of a request are changes.
            Some(topic) => Some(TopicConfig { attributes: BTreeMap::new(), ..topic.config().clone() }),
            None if names::is_send_forbidden(name) => None,
            None => self.inherit(&topics, name, names::AUTO_CREATE_TOPIC, wanted.write_queue_nums).ok(),
        };
        result.as_ref() == Some(wanted)
    }

    /// Returns the settings that a new topic gets from `default_topic`.
    fn inherit(
        &self,
        topics: &Contents<Arc<Topic>>,
        name: &str,
        default_topic: &str,
        queues: i32,
    ) -> Result<TopicConfig, CreateError> {
        if topics.len() >= self.most_created || limits::check_new_topic(topics.len()).is_err() {
            return Err(CreateError::TooMany(topics.len()));
        }
        let default = topics.get(default_topic).ok_or_else(|| CreateError::NoDefault(default_topic.to_owned()))?;
        let is_built_in = default_topic == names::AUTO_CREATE_TOPIC || self.system.contains(default_topic);
        let off = is_built_in && !self.config.load().auto_create_topic_enable;
        if off || default.perm & PERM_INHERIT == 0 {
            let perm = if off { PERM_READ | PERM_WRITE } else { default.perm };
            return Err(CreateError::NotInheritable { topic: default_topic.to_owned(), perm: perm_text(perm) });
        }
        let topic = TopicConfig::new(name, queues.min(default.write_queue_nums).max(0), default.perm & !PERM_INHERIT);
        Ok(TopicConfig { topic_filter_type: default.topic_filter_type, ..topic })
    }

    /// The topic, created with these settings if it does not exist. Used for retry and dead letter topics. Of
    /// an existing topic only the order is adjusted.
    pub(crate) fn create_for_send_back(
        &self,
        name: &str,
        queues: i32,
        perm: i32,
        order: bool,
        sys_flag: i32,
    ) -> Arc<Topic> {
        if let Some(topic) = self.get(name)
            && topic.order == order
        {
            return self.on_disk(topic);
        }
        let _no_deletion = self.deletion_lock.shared([name]);
        let wanted = TopicConfig { order, topic_sys_flag: sys_flag, ..TopicConfig::new(name, queues, perm) };
        let (topic, is_changed) = self.create_or_adjust(&mut self.topics.write(), wanted);
        if !is_changed {
            return self.on_disk(topic);
        }
        self.changed(std::slice::from_ref(&topic));
        topic
    }

    /// As [`TopicTable::create_for_send_back`] for many topics, with one write of the file. It does not wait for topics
    /// that another thread is creating.
    pub fn create_all_for_send_back(&self, mut wanted: Vec<TopicConfig>) {
        wanted.retain(|wanted| self.get(&wanted.topic_name).is_none_or(|topic| topic.order != wanted.order));
        if wanted.is_empty() {
            return;
        }
        let _no_deletion = self.deletion_lock.shared(wanted.iter().map(|topic| &*topic.topic_name));
        let changed: Vec<_> = {
            let mut topics = self.topics.write();
            let all = wanted.into_iter().map(|wanted| self.create_or_adjust(&mut topics, wanted));
            all.filter(|(_, is_changed)| *is_changed).map(|(topic, _)| topic).collect()
        };
        self.changed(&changed);
    }

    /// Also returns whether the topic was created or changed.
    fn create_or_adjust(&self, topics: &mut Topics<'_>, wanted: TopicConfig) -> (Arc<Topic>, bool) {
        let topic = match topics.get(&wanted.topic_name) {
            Some(topic) if topic.order == wanted.order => return (topic.clone(), false),
            Some(topic) => TopicConfig { order: wanted.order, ..topic.config.clone() },
            None => wanted,
        };
        let topic = self.put(topics, topic);
        let (name, queues, order) = (&topic.topic_name, topic.write_queue_nums, topic.order);
        tracing::info!(topic = name, queues, order, "a topic was created, or its order was changed");
        (topic, true)
    }

    /// The topic with at least so many queues. If it does not exist, it is created readable and writable.
    pub fn create_with_queues(&self, name: &str, queues: i32) -> Arc<Topic> {
        let _no_deletion = self.deletion_lock.shared([name]);
        let changed = {
            let mut topics = self.topics.write();
            let wanted = match topics.get(name) {
                Some(topic) if topic.write_queue_nums.min(topic.read_queue_nums) >= queues => {
                    let topic = topic.clone();
                    drop(topics);
                    return self.on_disk(topic);
                }
                Some(topic) => TopicConfig {
                    read_queue_nums: topic.read_queue_nums.max(queues),
                    write_queue_nums: topic.write_queue_nums.max(queues),
                    ..topic.config.clone()
                },
                None => TopicConfig::new(name, queues, PERM_READ | PERM_WRITE),
            };
            self.put(&mut topics, wanted)
        };
        tracing::info!(topic = name, queues, "a topic was created or got more queues");
        self.changed(std::slice::from_ref(&changed));
        changed
    }

    /// Returns the trace topic, which is created if it does not exist.
    pub(crate) fn create_trace_topic(&self) -> Arc<Topic> {
        self.create_if_absent(TopicConfig::new(names::TRACE_TOPIC, 1, PERM_READ | PERM_WRITE))
    }

    /// The topic, created with these settings if it does not exist. An existing topic stays as it is.
    pub(crate) fn create_if_absent(&self, topic: TopicConfig) -> Arc<Topic> {
        let created = {
            let mut topics = self.topics.write();
            if let Some(topic) = topics.get(&topic.topic_name).cloned() {
                drop(topics);
                return self.on_disk(topic);
            }
            self.put(&mut topics, topic)
        };
        self.changed(std::slice::from_ref(&created));
        created
    }
}
