//! Counts all that would be stranded without this broker.
//!
//! A message moves by being appended to its next queue before it leaves its last one, and retries move in a circle. So
//! no order of counting is safe by itself, but a count misses nothing if no message was appended meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use config::member_groups::{parent_of, public_name};
use remoting::body::backlog::{Backlog, Pending, State, Subscription};
use store::lmq::is_lmq;

use super::{BacklogCounter, Subscriptions};
use crate::base::names;
use crate::consume::lite;
use crate::metadata::tables::topics::Topic;
use crate::produce::pending::Holder;

/// A send that was admitted before the end of the grace period is in the log after this time.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// The numbers of messages by state, group and topic.
#[derive(Default)]
struct Counts(BTreeMap<(State, Option<String>, Option<String>), u64>);

impl Counts {
    fn add(&mut self, state: State, group: Option<&str>, topic: Option<&str>, messages: u64) {
        if messages > 0 {
            *self.0.entry((state, group.map(public_name).map(str::to_owned), topic.map(str::to_owned))).or_default() +=
                messages;
        }
    }
}

impl BacklogCounter {
    /// Sets the fields of [`Part::Pending`](remoting::body::backlog::Part::Pending). It may block for a second.
    pub(crate) fn count_pending(&self, own: Vec<Subscription>, others: Vec<Subscription>, backlog: &mut Backlog) {
        let since_grace = self.tables.topics.time_since_drain_grace();
        let is_in_grace = backlog.draining_since.is_some() && since_grace.is_none();
        if let Some(elapsed) = since_grace {
            std::thread::sleep(SETTLE_TIME.saturating_sub(elapsed));
        }
        backlog.subscriptions.clone_from(&own);
        let (subscriptions, mut counts) = (self.merge(own, others), Counts::default());
        let appended = self.appended_messages();
        self.count_waiting(&mut counts);
        self.count_unread(&subscriptions, &mut counts);
        self.count_dead_letters(&mut counts);
        backlog.is_changing = is_in_grace || appended.is_none() || appended != self.appended_messages();
        let entries = counts.0.into_iter();
        backlog.pending =
            entries.map(|((state, group, topic), count)| Pending::new(state, group, topic, count)).collect();

        let mut consumed: BTreeSet<_> = subscriptions.into_keys().map(|(_, topic)| topic).collect();
        consumed.extend(self.lite_groups().map(|(_, parent)| parent));
        for topic in self.tables.topics.snapshot() {
            let name = &topic.topic_name;
            let own = &self.tables.identity.name;
            let has_messages = || self.store.queues_of(name).iter().any(|it| it.max_offset() > it.min_offset());
            if self.is_of_application(name) && !consumed.contains(name) && has_messages() {
                backlog.unconsumed_topics.push(name.clone());
            }
            if self.tables.topics.queue_layouts.get(&topic, own).is_some_and(|layout| layout.queues(own) > 0) {
                backlog.sharded_topics.push(name.clone());
            }
        }
    }

    /// The sum of the ends of all queues in which messages wait; `None` while the dispatch or a restore is behind.
    fn appended_messages(&self) -> Option<i64> {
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

    fn count_waiting(&self, counts: &mut Counts) {
        let waiting = self.pending.messages(None, &[Holder::Timer, Holder::DelayLevel, Holder::Transaction]).count();
        for ((holder, topic), messages) in waiting.by_destination {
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

    fn count_unread(&self, subscriptions: &Subscriptions, counts: &mut Counts) {
        let mut count = |group: &str, topic: &Topic, since| {
            let name = &*topic.topic_name;
            let (state, shown) = match name.starts_with(names::RETRY_PREFIX) {
                true => (State::Retry, None),
                false => (State::Unread, Some(name)),
            };
            for unread in self.lag.unread(group, topic, since) {
                counts.add(state, Some(group), shown, unread.ready);
                counts.add(State::InFlight, Some(group), shown, unread.in_flight);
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
        for (group, parent) in self.lite_groups() {
            let Some(lag) =
                self.tables.topics.get(&parent).and_then(|topic| self.lag.of_lite_group(&(*group).into(), topic))
            else {
                continue;
            };
            counts.add(State::Unread, Some(&group), Some(&parent), lag.ready.count.unsigned_abs());
            counts.add(State::InFlight, Some(&group), Some(&parent), lag.total.count.abs_diff(lag.ready.count));
        }
    }

    fn count_dead_letters(&self, counts: &mut Counts) {
        for topic in self.tables.topics.snapshot() {
            let Some(group) = topic.topic_name.strip_prefix(names::DLQ_PREFIX) else { continue };
            for queue in self.store.queues_of(&topic.topic_name) {
                let end = queue.max_offset();
                let redriven =
                    self.tables.offsets.query(names::TOOLS_GROUP, queue.topic(), queue.id()).filter(|it| *it <= end);
                let first = redriven.unwrap_or(0).max(queue.min_offset());
                counts.add(State::DeadLetter, Some(group), None, u64::try_from(end - first).unwrap_or(0));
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
