//! Counts all that would be stranded without this broker, or without its part of one topic.
//!
//! A message moves by being appended to its next queue before it leaves its last one, and retries move in a circle. So
//! no order of counting is safe by itself, but a count misses nothing if no message was appended meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use config::member_groups::{parent_of, public_name};
use remoting::body::backlog::{Backlog, Pending, State, Subscription};
use store::Queue;
use store::lmq::is_lmq;

use super::{BacklogCounter, Subscriptions};
use crate::base::names;
use crate::consume::lite;
use crate::metadata::tables::topics::Topic;
use crate::produce::pending::Holder;

/// A send that was admitted before the end of the grace period is in the log after this time.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(1);

/// The numbers of messages by state, group and topic.
#[derive(Default)]
struct Counts(BTreeMap<(State, Option<String>, Option<String>), u64>);

/// Says which messages count.
struct Scope<'a> {
    /// Without a topic, those of all topics count.
    topic: Option<&'a str>,
    /// With a topic, the push retries of these groups count too. Their retry topics do not tell topics apart.
    groups_with_retries: BTreeSet<String>,
    /// Returns the offset before which the messages of a queue count.
    end_of: &'a dyn Fn(&Queue) -> i64,
}

impl Counts {
    fn add(&mut self, state: State, group: Option<&str>, topic: Option<&str>, messages: u64) {
        if messages > 0 {
            *self.0.entry((state, group.map(public_name).map(str::to_owned), topic.map(str::to_owned))).or_default() +=
                messages;
        }
    }

    fn into_pending(self) -> Vec<Pending> {
        self.0.into_iter().map(|((state, group, topic), count)| Pending::new(state, group, topic, count)).collect()
    }
}

impl BacklogCounter {
    /// Sets the fields of [`Part::Pending`](remoting::body::backlog::Part::Pending), for one topic or for all. It may block
    /// for a second.
    pub(crate) fn count_pending(
        &self,
        topic: Option<&str>,
        own: Vec<Subscription>,
        others: Vec<Subscription>,
        backlog: &mut Backlog,
    ) {
        let drain = self.tables.topics.drain_of(topic);
        let since_grace = drain.and_then(|drain| drain.time_since_grace());
        let is_in_grace = drain.is_some() && since_grace.is_none();
        if let Some(elapsed) = since_grace {
            std::thread::sleep(SETTLE_TIME.saturating_sub(elapsed));
        }
        backlog.draining_since = drain.map(|drain| drain.since);
        backlog.subscriptions.clone_from(&own);
        let (subscriptions, mut counts) = (self.merge(own, others), Counts::default());
        let scope = &Scope { topic, groups_with_retries: BTreeSet::new(), end_of: &|_| i64::MAX };
        let appended = self.appended_messages(scope);
        self.count_waiting(scope, &mut counts);
        self.count_unread(scope, &subscriptions, &mut counts);
        self.count_dead_letters(scope, &mut counts);
        backlog.is_changing = is_in_grace || appended.is_none() || appended != self.appended_messages(scope);
        backlog.pending = counts.into_pending();

        let mut consumed: BTreeSet<_> = subscriptions.into_keys().map(|(_, topic)| topic).collect();
        consumed.extend(self.lite_groups().map(|(_, parent)| parent));
        for topic in self.tables.topics.snapshot().iter().filter(|topic| self.is_in(scope, &topic.topic_name)) {
            let name = &topic.topic_name;
            let own = &self.tables.identity.name;
            let has_messages = || self.store.queues_of(name).iter().any(|it| it.max_offset() > it.min_offset());
            if self.is_of_application(name) && !consumed.contains(name) && has_messages() {
                backlog.unconsumed_topics.push(name.clone());
            }
            if self.tables.topics.queue_layouts.get(topic, own).is_some_and(|layout| layout.queues(own) > 0) {
                backlog.sharded_topics.push(name.clone());
            }
        }
    }

    /// Counts the undelivered messages of a topic that are before an offset in each queue, and all that wait for it.
    pub(crate) fn undelivered_before(&self, topic: &str, end_of: &dyn Fn(&Queue) -> i64) -> Vec<Pending> {
        let groups = self.tables.offsets.groups_of(topic).into_iter().chain(self.consumers.groups_of(topic));
        let scope = &Scope { topic: Some(topic), groups_with_retries: groups.collect(), end_of };
        let groups = scope.groups_with_retries.iter().filter(|group| parent_of(group).is_none());
        let mut subscriptions = self.merge(self.subscriptions(&Vec::from_iter(groups.cloned())), Vec::new());
        for (group, declared) in self.tables.groups.declared_pairs().into_iter().filter(|(_, it)| it == topic) {
            let since = self.tables.groups.declared_at(&group, topic).unwrap_or(0);
            subscriptions.entry((group, declared)).or_insert(since);
        }
        let mut counts = Counts::default();
        self.count_waiting(scope, &mut counts);
        self.count_unread(scope, &subscriptions, &mut counts);
        self.count_dead_letters(scope, &mut counts);
        counts.into_pending()
    }

    /// Whether the messages of a topic count. With a topic in the scope, those are its own and its retries.
    fn is_in(&self, scope: &Scope<'_>, topic: &str) -> bool {
        let Some(wanted) = scope.topic.filter(|wanted| *wanted != topic) else { return true };
        let Some(group) = topic.strip_prefix(names::RETRY_PREFIX) else { return false };
        scope.groups_with_retries.contains(group)
            || self.tables.topics.retry_owner(topic).is_some_and(|owner| *owner.topic == *wanted)
    }

    /// The sum of the ends of some topics' queues; `None` while one of them has a message that is not readable yet.
    pub(super) fn end_of_topics<'t>(&self, topics: impl IntoIterator<Item = &'t str>) -> Option<i64> {
        self.store.catch_up();
        let mut queues = topics.into_iter().flat_map(|topic| self.store.queues_of(topic));
        let sum = queues.try_fold(0_i64, |sum, queue| {
            let end = queue.max_offset();
            (queue.next_offset().load(Ordering::Relaxed) <= end).then(|| sum.wrapping_add(end))
        });
        sum.filter(|_| !self.store.awaits_restore())
    }

    /// The sum of the ends of all queues in which messages wait; `None` while the dispatch or a restore is behind.
    fn appended_messages(&self, scope: &Scope<'_>) -> Option<i64> {
        if scope.topic.is_some() {
            // The other topics keep the log and the queues of waiting messages moving.
            let topics = self.tables.topics.snapshot();
            return self.end_of_topics(topics.iter().map(|it| &*it.topic_name).filter(|name| self.is_in(scope, name)));
        }
        let log_end = self.store.wrote().get();
        self.store.catch_up();
        if self.store.dispatched() < log_end || self.store.awaits_restore() {
            return None;
        }
        let waiting = [names::HALF_TOPIC, names::TIMER_TOPIC, names::SCHEDULE_TOPIC];
        let topics = self.tables.topics.snapshot().into_iter();
        let topics = topics
            .filter(|it| waiting.contains(&&*it.topic_name) || !self.tables.topics.system.contains(&it.topic_name));
        let queues = topics.flat_map(|topic| self.store.queues_of(&topic.topic_name));
        Some(queues.fold(0, |sum, queue| sum.wrapping_add(queue.max_offset())))
    }

    fn count_waiting(&self, scope: &Scope<'_>, counts: &mut Counts) {
        let waiting = self.pending.messages(None, &[Holder::Timer, Holder::DelayLevel, Holder::Transaction]).count();
        for ((holder, topic), messages) in waiting.by_destination {
            if topic.as_deref().is_some_and(|topic| !self.is_in(scope, topic)) {
                continue;
            }
            let state = match holder {
                Holder::Timer => State::Scheduled,
                Holder::DelayLevel => State::Delayed,
                Holder::Transaction | Holder::AbandonedTransaction => State::Transaction,
            };
            match topic.as_deref().and_then(|topic| self.retry_group(topic)) {
                Some(group) => counts.add(State::Retry, Some(&group), None, messages),
                None => counts.add(state, None, topic.as_deref(), messages),
            }
        }
    }

    fn count_unread(&self, scope: &Scope<'_>, subscriptions: &Subscriptions, counts: &mut Counts) {
        let mut count = |group: &str, topic: &Topic, since| {
            let name = &*topic.topic_name;
            if !self.is_in(scope, name) {
                return;
            }
            let (state, shown) = match name.starts_with(names::RETRY_PREFIX) {
                true => (State::Retry, None),
                false => (State::Unread, Some(name)),
            };
            for unread in self.lag.unread(group, topic, since) {
                let end = (scope.end_of)(&unread.queue);
                let before_end = u64::try_from(end.saturating_sub(unread.oldest)).unwrap_or(0);
                let after_end = u64::try_from(unread.queue.max_offset() - end).unwrap_or(0);
                counts.add(state, Some(group), shown, unread.ready.saturating_sub(after_end));
                counts.add(State::InFlight, Some(group), shown, unread.in_flight.min(before_end));
            }
        };
        for ((group, topic), since) in subscriptions {
            self.tables.topics.get(topic).iter().for_each(|topic| count(group, topic, *since));
        }
        for topic in self.tables.topics.snapshot() {
            let is_absent_member =
                |group: &str| parent_of(group).is_some() && self.consumers.client_ids(group).is_none();
            let group = self
                .retry_group(&topic.topic_name)
                .filter(|it| self.tables.groups.contains(it) && !is_absent_member(it));
            group.iter().for_each(|group| count(group, &topic, 0));
        }
        // Groups of light queues are in no table.
        for (group, topic) in self.tables.offsets.pairs().iter().filter(|(group, _)| is_lmq(group)) {
            self.tables.topics.get(topic).iter().for_each(|topic| count(group, topic, 0));
        }
        for (group, parent) in self.lite_groups().filter(|(_, parent)| self.is_in(scope, parent)) {
            let Some(lag) =
                self.tables.topics.get(&parent).and_then(|topic| self.lag.of_lite_group(&(*group).into(), topic))
            else {
                continue;
            };
            counts.add(State::Unread, Some(&group), Some(&parent), lag.ready.count.unsigned_abs());
            counts.add(State::InFlight, Some(&group), Some(&parent), lag.total.count.abs_diff(lag.ready.count));
        }
    }

    fn count_dead_letters(&self, scope: &Scope<'_>, counts: &mut Counts) {
        for topic in self.tables.topics.snapshot().iter().filter(|topic| self.is_in(scope, &topic.topic_name)) {
            let Some(group) = topic.topic_name.strip_prefix(names::DLQ_PREFIX) else { continue };
            for queue in self.store.queues_of(&topic.topic_name) {
                let end = queue.max_offset();
                let redriven =
                    self.tables.offsets.query(names::TOOLS_GROUP, queue.topic(), queue.id()).filter(|it| *it <= end);
                let first = redriven.unwrap_or(0).max(queue.min_offset());
                counts.add(
                    State::DeadLetter,
                    Some(group),
                    None,
                    u64::try_from(end.min((scope.end_of)(&queue)) - first).unwrap_or(0),
                );
            }
        }
    }

    fn retry_group(&self, topic: &str) -> Option<String> {
        let name = topic.strip_prefix(names::RETRY_PREFIX)?;
        Some(self.tables.topics.retry_owner(topic).map_or_else(|| name.to_owned(), |owner| owner.group.to_string()))
    }

    /// Each with its parent topic.
    pub(super) fn lite_groups(&self) -> impl Iterator<Item = (String, String)> {
        let parent = |group: &str| Some(lite::bound_topic(&*self.tables.groups.get(group)?)?.to_owned());
        self.tables.groups.names().into_iter().filter_map(move |group| parent(&group).map(|parent| (group, parent)))
    }

    fn is_of_application(&self, topic: &str) -> bool {
        !topic.starts_with(names::RETRY_PREFIX)
            && !topic.starts_with(names::DLQ_PREFIX)
            && !self.tables.topics.system.contains(topic)
    }
}
