//! Consumer lag: what a group has yet to consume. Metrics and admin requests share this one calculation.
//!
//! Lag is the sum of *ready* messages, which no consumer has, and messages *in flight*, which are pulled or popped and
//! not consumed. Only readable queues count, and no expired message.
//!
//! In each queue, a group with `consume.mode=BROADCAST` has the lag of its slowest connected client.

mod estimate;
mod filters;
mod group;
mod message;
mod report;
mod unread;

use std::collections::BTreeSet;
use std::sync::Arc;

use remoting::body::consume_stats::OffsetWrapper;
use remoting::body::heartbeat::{ConsumeType, MessageModel};
use store::clock::now_millis;
use store::{Queue, Store};

pub(crate) use self::estimate::TopicLag;
use crate::access::clients::{Consumers, Found};
use crate::access::filter::ConsumerFilters;
use crate::base::names;
use crate::consume::lite::LiteTopics;
use crate::consume::pop::Popper;
use crate::metadata::tables::Tables;
use crate::metadata::tables::offsets::{PullState, RequestSubscription};
use crate::metadata::tables::topics::Topic;
use crate::wiring::parts::Parts;

/// Calculates consumer lag.
pub(crate) struct ConsumerLag {
    tables: Arc<Tables>,
    consumers: Arc<Consumers>,
    filters: Arc<ConsumerFilters>,
    popper: Arc<Popper>,
    lite: Arc<LiteTopics>,
    store: Arc<Store>,
}

/// Where a group is in a queue.
#[derive(Clone, Copy, Debug)]
struct Progress {
    /// Messages from here to `fetched` are in flight. Popped ones may lie anywhere before, and count as the last ones.
    consumed: i64,
    /// Messages from here on are ready.
    fetched: i64,
    /// For a group that pops: the real offset of its oldest unacknowledged message.
    oldest_popped: Option<i64>,
}

/// What the progress of a group depends on in all queues of a topic.
struct TopicReaders {
    /// Whether the group has `consume.mode=BROADCAST`.
    has_member_groups: bool,
    members: Option<Found>,
    pulls: Option<Arc<PullState>>,
}

impl ConsumerLag {
    pub(crate) fn new(parts: &Parts) -> ConsumerLag {
        ConsumerLag {
            tables: parts.tables.clone(),
            consumers: parts.clients.consumers.clone(),
            filters: parts.filters.clone(),
            popper: parts.popper.clone(),
            lite: parts.lite.clone(),
            store: parts.store.clone(),
        }
    }

    /// The topics in which a group has a position and that it still consumes, with their retry topics, sorted.
    pub(crate) fn topics_of(&self, group: &str) -> Vec<Arc<Topic>> {
        if self.tables.groups.is_broadcast(group) {
            return self.subscribed_topics_of(group);
        }
        self.consumed_topics(group, self.tables.offsets.topics_except_lite(group).into_iter().collect())
    }

    /// As [`ConsumerLag::topics_of`], and those that its members subscribe to without having a position.
    pub(crate) fn subscribed_topics_of(&self, group: &str) -> Vec<Arc<Topic>> {
        let subscribed = self.consumers.membership(group).into_iter().flat_map(|it| it.subscriptions.into_keys());
        self.consumed_topics(group, subscribed.chain(self.tables.offsets.topics_except_lite(group)).collect())
    }

    fn consumed_topics(&self, group: &str, mut names: BTreeSet<String>) -> Vec<Arc<Topic>> {
        let config = self.tables.config.load();
        let retries: Vec<_> = names.iter().flat_map(|name| self.popper.retry_topics(&config, name, group)).collect();
        names.extend(retries.iter().map(|retry| retry.topic_name.clone()));
        names.extend(Some(names::retry_topic(group)).filter(|own| self.has_unread_retries(group, own)));
        names.iter().filter(|name| self.consumes(group, name)).filter_map(|name| self.tables.topics.get(name)).collect()
    }

    /// False if the group has members, and neither their heartbeats nor recent requests name the topic. Unread retries always count.
    pub(crate) fn consumes(&self, group: &str, topic: &str) -> bool {
        if self.has_unread_retries(group, topic) {
            return true;
        }
        let owner = self.tables.topics.retry_owner(topic).filter(|owner| *owner.group == *group);
        let topic = owner.as_ref().map_or(topic, |owner| &owner.topic);
        self.consumers.subscription_count(group) == 0
            || self.consumers.subscription(group, topic).is_some()
            || self.with_recent_request(group, topic, |_| ()).is_some()
    }

    /// Whether each member of a group has its own offsets, because of its message model or of `consume.mode=BROADCAST`.
    pub(crate) fn broadcasts(&self, group: &str, topic: &str) -> bool {
        let model = self.consumers.find(group, topic).and_then(|members| members.message_model);
        model == Some(MessageModel::Broadcasting) || self.tables.groups.is_broadcast(group)
    }

    fn is_retry_topic_of(&self, group: &str, topic: &str) -> bool {
        let Some(name) = topic.strip_prefix(names::RETRY_PREFIX) else { return false };
        self.tables.topics.retry_owner(topic).map_or(name == group, |owner| *owner.group == *group)
    }

    fn has_unread_retries(&self, group: &str, topic: &str) -> bool {
        let next =
            |queue: &Queue| self.tables.offsets.query(group, topic, queue.id()).unwrap_or(0).max(queue.min_offset());
        self.is_retry_topic_of(group, topic)
            && self.store.queues_of(topic).iter().any(|queue| next(queue) < queue.max_offset())
    }

    /// Reads the subscription of the latest pop or pull, unless it is older than `subscriptionExpiredTimeout`.
    fn with_recent_request<T>(
        &self,
        group: &str,
        topic: &str,
        read: impl FnOnce(&RequestSubscription) -> T,
    ) -> Option<T> {
        let pops = self.popper.subscriptions.find(topic, group);
        let pulls = self.tables.offsets.pulls(group, topic);
        let both = pops.iter().map(|pops| &pops.requested).chain(pulls.iter().map(|pulls| &pulls.subscription));
        let oldest = now_millis().saturating_sub(self.tables.config.load().subscription_expired_timeout).max(1);
        both.max_by_key(|request| request.used_at()).filter(|request| request.used_at() >= oldest).map(read)
    }

    fn readers(&self, group: &str, topic: &str) -> TopicReaders {
        TopicReaders {
            has_member_groups: self.tables.groups.is_broadcast(group),
            members: self.consumers.find(group, topic),
            pulls: self.tables.offsets.pulls(group, topic),
        }
    }

    /// `None`: the group has not begun to consume the topic, so it is unknown where it will start.
    fn progress(&self, group: &str, queue: &Queue) -> Option<Progress> {
        self.progress_of(group, &self.readers(group, queue.topic()), queue)
    }

    /// As [`ConsumerLag::progress`], for a caller that visits many queues of a topic.
    fn progress_of(&self, group: &str, readers: &TopicReaders, queue: &Queue) -> Option<Progress> {
        if !readers.has_member_groups {
            return self.own_progress(group, readers, queue);
        }
        let members = self.consumers.consuming_groups(group);
        let of_member = |member: &String| self.own_progress(member, &self.readers(member, queue.topic()), queue);
        let slowest = members.iter().filter_map(of_member).min_by_key(|it| it.consumed);
        let end = queue.max_offset();
        slowest.or(Some(Progress { consumed: end, fetched: end, oldest_popped: None }))
    }

    /// As [`ConsumerLag::progress_of`], without the group's member groups.
    fn own_progress(&self, group: &str, readers: &TopicReaders, queue: &Queue) -> Option<Progress> {
        let (topic, min) = (queue.topic(), queue.reported_min_offset().max(0));
        if let Some((taken, oldest)) = self.popper.progress(group, queue) {
            let fetched = taken.next.max(min);
            return Some(Progress { consumed: fetched - taken.in_flight, fetched, oldest_popped: Some(oldest) });
        }
        let TopicReaders { members, pulls, .. } = readers;
        let pulled = pulls.as_ref().and_then(|pulls| pulls.offsets.lock().get(&queue.id()).copied());
        let committed = self.tables.offsets.query(group, topic, queue.id());
        let has_begun = || {
            self.tables.offsets.positions(group, topic).is_some_and(|positions| !positions.is_empty())
                || self.is_retry_topic_of(group, topic)
        };
        let consumed = match members.as_ref().map(|members| members.message_model) {
            // Its members keep their offsets themselves.
            Some(Some(MessageModel::Broadcasting)) => pulled.or(committed)?,
            _ if committed.is_some() || has_begun() => committed.unwrap_or(min),
            // A push consumer commits nothing while it hangs in its first messages.
            Some(_) if members.as_ref().is_some_and(|it| it.consume_type == Some(ConsumeType::Passively)) => {
                pulls.as_ref()?.first_offset(queue.id()).or(pulled)?
            }
            Some(_) => pulled?,
            None => return None,
        };
        if consumed < min && !self.tables.identity.role.is_slave() {
            self.tables.stats.expired.observe(group, queue, consumed);
        }
        let consumed = consumed.max(min);
        Some(Progress { consumed, fetched: pulled.unwrap_or(consumed).max(consumed), oldest_popped: None })
    }

    /// The offsets of a topic's readable queues as admin tools show them. Their differences are the lag without the group's
    /// filter. A queue has no time if tiered storage is unavailable, because operators need the offsets then too.
    pub(crate) fn offsets(&self, group: &str, topic: &Topic) -> Vec<OffsetWrapper> {
        let (mut offsets, delivered): (Vec<_>, Vec<_>) =
            (0..topic.read_queue_nums).map(|id| self.queue_offsets(group, &topic.topic_name, id)).unzip();
        let times = self.store.map_with_downloads(delivered, |last| {
            last.as_ref().map_or(Ok(None), |(queue, offset)| self.store.try_store_time(queue, *offset))
        });
        for (offsets, time) in offsets.iter_mut().zip(times) {
            if let Ok(Some(time)) = time {
                offsets.last_timestamp = time;
            }
        }
        offsets
    }

    /// Also returns the last delivered message.
    fn queue_offsets(&self, group: &str, topic: &str, queue_id: i32) -> (OffsetWrapper, Option<(Arc<Queue>, i64)>) {
        let queue = self.store.queue(topic, queue_id);
        let progress = queue.as_ref().and_then(|queue| self.progress(group, queue));
        let (consumer_offset, pull_offset) = match progress {
            Some(progress) => (progress.consumed, progress.fetched),
            None => {
                let first = queue.as_ref().map_or(0, |queue| queue.reported_min_offset());
                let consumed = self.tables.offsets.query(group, topic, queue_id).unwrap_or(first).max(0);
                (consumed, self.tables.offsets.query_pull(group, topic, queue_id).unwrap_or(0).max(consumed))
            }
        };
        // As in Java the time is that of the last popped message: `brokerConsumeStats` hides a queue without a time.
        let delivered =
            if progress.is_some_and(|it| it.oldest_popped.is_some()) { pull_offset } else { consumer_offset };
        let broker_offset = queue.as_ref().map_or(0, |queue| queue.max_offset().max(0));
        let last = queue.filter(|_| delivered > 0).map(|queue| (queue, delivered - 1));
        (OffsetWrapper { broker_offset, consumer_offset, last_timestamp: 0, pull_offset }, last)
    }
}
