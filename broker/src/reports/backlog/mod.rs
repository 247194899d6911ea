//! The messages that this broker has yet to deliver, for retention and for the admin tools.

mod count;
mod disk;
mod list;
mod locate;
mod moves;
mod pending;
mod retention;
mod unread;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use remoting::body::backlog::{Blocked, Obstacle, Overdue, Subscription, Undelivered};
use store::clock::now_millis;
use store::{Queue, Store};

pub(crate) use self::list::parse_cursor;
pub(crate) use self::retention::RetentionGuard;
pub(crate) use self::unread::GroupActivity;
use self::unread::UnreadIndex;
use crate::access::clients::Consumers;
use crate::base::names;
use crate::base::queue_search::min_age;
use crate::consume::lite;
use crate::metadata::tables::Tables;
use crate::produce::pending::PendingSources;
use crate::produce::schedule::Schedule;
use crate::produce::timer::Timer;
use crate::reports::lag::ConsumerLag;
use crate::wiring::parts::Parts;

pub(crate) struct BacklogCounter {
    tables: Arc<Tables>,
    consumers: Arc<Consumers>,
    store: Arc<Store>,
    timer: Option<Arc<Timer>>,
    schedule: Arc<Schedule>,
    pending: Arc<PendingSources>,
    lag: ConsumerLag,
    unread: Arc<UnreadIndex>,
}

/// [`Subscription::since`] by group and topic.
type Subscriptions = BTreeMap<(String, String), i64>;

impl BacklogCounter {
    pub(crate) fn new(parts: &Parts) -> BacklogCounter {
        BacklogCounter {
            tables: parts.tables.clone(),
            consumers: parts.clients.consumers.clone(),
            store: parts.store.clone(),
            timer: parts.timer.clone(),
            schedule: parts.schedule.clone(),
            pending: parts.pending.clone(),
            lag: ConsumerLag::new(parts),
            unread: Arc::new(UnreadIndex::new(parts)),
        }
    }

    /// The topics of some groups, without retry topics. A group that has begun is owed all since its creation.
    pub(crate) fn subscriptions(&self, groups: &[String]) -> Vec<Subscription> {
        let mut all = Vec::new();
        for group in groups.iter().filter(|group| self.reads_queues(group) && self.tables.groups.contains(group)) {
            let mut topics: BTreeMap<_, _> =
                self.consumers.subscription_times(group).into_iter().map(|(topic, at)| (topic, (at, false))).collect();
            let created_at = self.tables.groups.created_at(group).unwrap_or(0);
            let begun = self.tables.offsets.topics_except_lite(group).into_iter();
            let begun = begun.filter(|topic| self.tables.topics.contains(topic) && self.lag.consumes(group, topic));
            topics.extend(begun.map(|topic| (topic, (created_at, true))));
            topics.retain(|topic, _| !topic.starts_with(names::RETRY_PREFIX));
            all.extend(topics.iter().map(|(topic, (since, begun))| Subscription::new(group, topic, *since, *begun)));
        }
        all
    }

    /// Returns the topics of the subscriptions whose groups broadcast.
    pub(crate) fn broadcast_topics(&self, subscriptions: &[Subscription]) -> BTreeSet<String> {
        let broadcasts = |it: &&Subscription| {
            self.tables.groups.is_broadcast(&it.group) || self.lag.broadcasts(&it.group, &it.topic)
        };
        subscriptions.iter().filter(broadcasts).map(|it| it.topic.clone()).collect()
    }

    /// What the groups of this broker and of `others` do not get, although their lag does not show it.
    pub(crate) fn blocked(&self, own: Vec<Subscription>, others: Vec<Subscription>) -> Vec<Blocked> {
        let mut all = Vec::new();
        for ((group, name), since) in self.merge(own, others) {
            let Some(topic) = self.tables.topics.get(&name) else { continue };
            let is_unknown =
                !self.tables.groups.contains(&group) && !self.tables.config.load().auto_create_subscription_group;
            let mut found = BTreeMap::new();
            let new = |obstacle| Blocked::new(obstacle, &group, &name);
            if is_unknown {
                found.insert(Obstacle::UnknownGroup, new(Obstacle::UnknownGroup));
            }
            for unread in self.lag.unread(&group, &topic, since) {
                let obstacle = match () {
                    () if is_unknown => Obstacle::UnknownGroup,
                    () if unread.queue.id() >= topic.read_queue_nums => Obstacle::UnreadableQueues,
                    () if !unread.has_position => Obstacle::NotStarted,
                    () => continue,
                };
                let blocked = found.entry(obstacle).or_insert_with(|| new(obstacle));
                blocked.messages += unread.ready + unread.in_flight;
                blocked.age = blocked.age.max(self.age(&unread.queue, unread.oldest));
                blocked.last_queue = blocked.last_queue.max(unread.queue.id());
            }
            all.extend(found.into_values());
        }
        all
    }

    /// What the timer has not read, and what it or a delay level has not delivered in time.
    pub(crate) fn overdue(&self) -> Option<Overdue> {
        let (now, mut overdue) = (now_millis(), Overdue::default());
        let late = self.timer.iter().flat_map(|timer| timer.next_work()).chain(self.schedule.next_work());
        for (due, messages) in late.filter(|(due, _)| *due < now) {
            overdue.messages += messages;
            overdue.age = overdue.age.max(now.abs_diff(due));
        }
        overdue.is_timer_stopped = self.tables.store_config.load().timer_stop_enqueue;
        (overdue.messages > 0).then_some(overdue)
    }

    /// Returns the losses to retention that no consumer offset shows.
    pub(crate) fn expired(&self) -> Vec<Undelivered> {
        let mut all = Vec::new();
        self.tables.stats.expired.for_each(|topic, group, loss| {
            let age = loss.skipped_at.map(|at| at.elapsed().as_millis() as u64);
            all.extend(age.map(|age| Undelivered::new(topic, Some(group), loss.messages, age)));
        });
        all
    }

    /// False for the broker's own groups, and for those that consume lite topics.
    fn reads_queues(&self, group: &str) -> bool {
        !names::is_system_group(group)
            && self.tables.groups.get(group).is_none_or(|it| lite::bound_topic(&it).is_none())
    }

    fn merge(&self, own: Vec<Subscription>, others: Vec<Subscription>) -> Subscriptions {
        let others = others.into_iter().filter(|it| self.reads_queues(&it.group));
        let mut merged = Subscriptions::new();
        for Subscription { group, topic, since, .. } in others.chain(own) {
            let earliest = merged.entry((group, topic)).or_insert(since);
            *earliest = since.min(*earliest);
        }
        merged
    }

    /// In ms.
    fn age(&self, queue: &Queue, offset: i64) -> u64 {
        min_age(&self.store, queue, offset).as_millis() as u64
    }
}
