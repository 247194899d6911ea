//! Counts the messages that are deleted before their time, if no consumer offset can show that loss.
//!
//! That concerns a topic with its own retention time, and a topic that no group consumes. In any other topic a deleted
//! message was either consumed, or counts as expired for its group.

use std::cell::OnceCell;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use remoting::attributes::retention;
use remoting::body::backlog::Undelivered;
use store::clock::now_millis;
use store::{Queue, Store};

use crate::base::names;
use crate::metadata::tables::Tables;
use crate::metadata::tables::topics::Topic;
use crate::wiring::parts::Parts;

/// A pass notices a deletion within this time.
const MAX_DETECTION_DELAY: Duration = Duration::from_secs(600);

/// Returns what each topic has lost since the startup.
pub(crate) fn early_deletions(topics: &[Arc<Topic>]) -> impl Iterator<Item = Undelivered> {
    topics.iter().filter_map(|topic| {
        let (messages, noticed_at) = topic.usage.early_deletion()?;
        Some(Undelivered::new(&topic.topic_name, None, messages, noticed_at.elapsed().as_millis() as u64))
    })
}

/// The first offsets of a topic's queues, summed up.
#[derive(Clone, Copy, Default)]
pub(super) struct QueueStarts {
    in_log: u64,
    /// This sum is higher if the topic's retention time hides messages.
    readable: u64,
}

impl QueueStarts {
    pub(super) fn add(&mut self, queue: &Queue) {
        // Compaction keeps the messages of deleted files.
        if !queue.is_compacted() {
            self.in_log += u64::try_from(queue.first_offset_in_log()).unwrap_or(0);
            self.readable += u64::try_from(queue.local_min_offset()).unwrap_or(0);
        }
    }
}

pub(crate) struct EarlyDeletionCheck {
    tables: Arc<Tables>,
    store: Arc<Store>,
    /// The topics in which a group of an application has an offset. The first use reads them.
    consumed_topics: OnceCell<HashSet<Arc<str>>>,
}

impl EarlyDeletionCheck {
    pub(crate) fn new(parts: &Parts) -> EarlyDeletionCheck {
        EarlyDeletionCheck {
            tables: parts.tables.clone(),
            store: parts.store.clone(),
            consumed_topics: OnceCell::new(),
        }
    }

    pub(super) fn begin_pass(&mut self) {
        self.consumed_topics.take();
    }

    /// Counts the messages that the previous pass found readable, and that have left the commit log too early since.
    pub(super) fn observe(&self, topic: &Topic, starts: QueueStarts) {
        let Some(previous) = topic.usage.replace_readable_start(starts.readable) else { return };
        let count = starts.in_log.saturating_sub(previous);
        if count > 0 && !self.tables.identity.role.is_slave() && self.is_deletion_early(topic) && self.is_watched(topic)
        {
            tracing::warn!(topic = topic.topic_name, count, "messages were deleted before their retention time ended");
            topic.usage.add_early_deletion(count);
        }
    }

    /// Whether a deletion of the topic's oldest messages would count, if the disk usage forced it now.
    pub(crate) fn is_endangered(&self, topic: &Topic) -> bool {
        let has_only_readable_messages = |queue: &Arc<Queue>| {
            let first = queue.first_offset_in_log();
            !queue.is_compacted() && first < queue.max_offset() && first == queue.local_min_offset()
        };
        self.is_watched(topic) && self.store.queues_of(&topic.topic_name).iter().any(has_only_readable_messages)
    }

    fn is_watched(&self, topic: &Topic) -> bool {
        let name = topic.topic_name.as_str();
        let is_brokers_own = self.tables.topics.system.contains(name)
            || [names::RETRY_PREFIX, names::DLQ_PREFIX].iter().any(|prefix| name.starts_with(prefix));
        // The groups of a lite topic have their offsets in its light queues.
        let has_group = || topic.is_lite_parent() || self.consumed_topics().contains(name);
        !self.store.is_tiered() && !is_brokers_own && (retention(&topic.attributes, false).is_some() || !has_group())
    }

    fn consumed_topics(&self) -> &HashSet<Arc<str>> {
        self.consumed_topics.get_or_init(|| {
            let pairs = self.tables.offsets.pairs().into_iter();
            pairs.filter(|(group, _)| !names::is_system_group(group)).map(|(_, topic)| topic).collect()
        })
    }

    /// The oldest record of the commit log directly followed the deleted ones, so it tells their age.
    fn is_deletion_early(&self, topic: &Topic) -> bool {
        let retention_of_forced_deletion = || {
            self.store.time_since_early_deletion().filter(|time| *time < MAX_DETECTION_DELAY)?;
            Some(Duration::from_hours(self.tables.store_config.load().file_reserved_time.try_into().ok()?))
        };
        let retention = retention(&topic.attributes, false).or_else(retention_of_forced_deletion);
        // The record cannot be read while a further deletion removes it.
        retention.is_some_and(|retention| self.age_of_log().unwrap_or_default() < retention)
    }

    fn age_of_log(&self) -> Option<Duration> {
        let millis = now_millis() - self.store.first_local_store_time()?;
        Some(Duration::from_millis(millis.try_into().ok()?))
    }
}
