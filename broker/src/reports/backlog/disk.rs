//! Tells `doctor` what a filling disk endangers, and which topics fill it.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use remoting::body::backlog::{RetentionHolder, Undelivered};
use remoting::body::topic_sizes::{DiskForecast, TopicSize};
use store::disk::EarlyDeletion;
use store::{DeletionReason, Queue};

use super::BacklogCounter;
use crate::base::names;
use crate::base::queue_search::{first_offset_from, min_age};
use crate::reports::usage::{first_unread_dead_letter, predict_disk_limit, size_of_topic};

/// The report has so many of the largest topics, and the one that grows fastest.
const LARGEST_TOPICS: usize = 3;
/// A group keeps up if its oldest unread message is younger than this, and in the newest commit log file.
const MAX_HEALTHY_LAG: Duration = Duration::from_secs(60);

/// What a filling disk will do.
pub(crate) struct DiskReport {
    /// This is set if the disk will soon reach its limit.
    pub(crate) forecast: Option<DiskForecast>,
    /// The group that keeps the oldest file, or that will stop the deletion.
    pub(crate) holder: Option<RetentionHolder>,
}

impl BacklogCounter {
    /// The report names only `groups`.
    pub(crate) fn disk_report(&self, groups: &[String]) -> DiskReport {
        let config = self.tables.store_config.load();
        let limit = predict_disk_limit(&self.store, &config, &self.tables.topics.snapshot());
        let spares_unread = EarlyDeletion::of(&config) == EarlyDeletion::IfUnneeded && !self.store.is_tiered();
        let is_blocked = self.store.log().retention_blocker().is_some();
        let needed = (spares_unread && (is_blocked || limit.is_some()))
            .then(|| self.unread.oldest_needed(DeletionReason::DiskUsage))
            .flatten();
        let deleted_before = limit.and_then(|limit| limit.deleted_before);
        let holder = needed.filter(|needed| {
            let first_file_end =
                self.store.log_range().start + u64::from(config.mapped_file_size_commit_log.unsigned_abs());
            let RetentionHolder { group, topic, .. } = &needed.holder;
            is_blocked && needed.log_offset < first_file_end
                || deleted_before.is_some_and(|end| self.endangered(group, end).iter().any(|it| it.topic == *topic))
        });
        let holder = holder.map(|needed| needed.holder);
        let deleted_before = deleted_before.filter(|_| holder.is_none());
        let holder = holder.filter(|holder| groups.contains(&holder.group));
        // If the broker rejects sends already, `doctor` reports that by itself.
        let Some(limit) = limit.filter(|_| deleted_before.is_some() || !self.store.health().disk_full) else {
            return DiskReport { forecast: None, holder };
        };
        let mut endangered = Vec::new();
        if let Some(log_end) = deleted_before {
            for group in groups.iter().filter(|group| self.reads_queues(group)) {
                endangered.extend(self.endangered(group, log_end));
            }
            endangered.retain(|loss| !spares_unread || !loss.topic.starts_with(names::DLQ_PREFIX));
        }
        let (time, max_usage) = match deleted_before {
            Some(_) => (limit.time, limit.max_usage),
            None => (limit.time_until_full, config.disk_warning_level()),
        };
        let percent = |usage: f64| (usage * 100.0).round() as u8;
        let forecast = Some(DiskForecast {
            time: time.as_millis() as u64,
            usage_percent: percent(limit.usage),
            max_usage_percent: percent(max_usage),
            rejects_sends: deleted_before.is_none(),
            endangered,
        });
        DiskReport { forecast, holder }
    }

    /// Returns the largest of the topics that `is_visible` accepts, followed by the one that grows fastest.
    pub(crate) fn largest_topics(&self, is_visible: impl Fn(&str) -> bool) -> Vec<TopicSize> {
        let mut topics = self.tables.topics.snapshot();
        topics.retain(|topic| topic.usage.bytes() > 0 && is_visible(&topic.topic_name));
        // The sizes change meanwhile, so each is read only once.
        topics.sort_by_cached_key(|topic| Reverse(topic.usage.bytes()));
        let fastest = (0..topics.len()).min_by_key(|index| Reverse(topics[*index].usage.bytes_per_second() as u64));
        let listed: BTreeSet<_> = (0..topics.len().min(LARGEST_TOPICS)).chain(fastest).collect();
        listed.into_iter().map(|index| size_of_topic(&topics[index])).collect()
    }

    /// Returns a group's unread messages and dead letters before an offset of the commit log, by topic.
    fn endangered(&self, group: &str, log_end: u64) -> Vec<Undelivered> {
        let mut all = Vec::new();
        let mut add = |topic: &str, queues: &mut dyn Iterator<Item = (&Queue, i64)>| {
            let mut loss = Undelivered::new(topic, Some(group), 0, 0);
            for (queue, first) in queues.filter(|(queue, _)| !queue.is_compacted()) {
                loss.messages += u64::try_from(first_offset_from(queue, log_end) - first).unwrap_or(0);
                loss.age = loss.age.max(self.age(queue, first));
            }
            all.extend(Some(loss).filter(|loss| loss.messages > 0));
        };
        for topic in self.lag.topics_of(group) {
            let unread = self.lag.unread(group, &topic, i64::MAX);
            let lagging = unread.iter().filter(|it| self.is_lagging(&it.queue, it.oldest));
            add(&topic.topic_name, &mut lagging.map(|it| (&*it.queue, it.oldest)));
        }
        let topic = names::dlq_topic(group);
        let first_unread =
            |queue: &Queue| first_unread_dead_letter(&self.tables.offsets, queue).max(queue.min_offset());
        add(&topic, &mut self.store.queues_of(&topic).iter().map(|queue| (&**queue, first_unread(queue))));
        all
    }

    fn is_lagging(&self, queue: &Queue, oldest_unread: i64) -> bool {
        let newest_file = self.store.source().newest_file(self.store.log_range().end);
        queue.log_offset(oldest_unread).is_some_and(|offset| offset < newest_file)
            || min_age(&self.store, queue, oldest_unread) >= MAX_HEALTHY_LAG
    }
}
