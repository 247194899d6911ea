//! The lag of a group in a topic as GET_DIAGNOSTICS reports it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use remoting::body::diagnostics::{QueueProgress, TopicProgress};
use store::clock::now_millis;

use super::ConsumerLag;
use super::estimate::{Messages, QueueLag, UnstartedQueueLag};
use crate::metadata::stats::{MESSAGES, Stats};
use crate::metadata::tables::topics::Topic;

impl ConsumerLag {
    /// See [`ConsumerLag::of_group`] for `deadline`.
    pub(crate) fn report(&self, group: &str, topic: &Topic, stats: &Stats, deadline: Instant) -> TopicProgress {
        let name = topic.topic_name.as_str();
        let owner = self.tables.topics.retry_owner(name).filter(|owner| *owner.group == *group);
        let origin = owner.as_ref().map_or(name, |owner| &owner.topic);
        let is_broadcast = self.tables.groups.is_broadcast(group);
        let members = if is_broadcast { self.consumers.consuming_groups(group) } else { [group.to_owned()].into() };
        let pops = members.iter().filter_map(|member| self.popper.subscriptions.find(origin, member));
        let popped_at = pops.map(|pops| pops.requested.used_at()).max().unwrap_or(0);
        let pulls = self.tables.offsets.pulls(group, name);
        // The members of a shared queue get single messages, as with pops.
        let popped_at = popped_at.max(pulls.as_ref().map_or(0, |pulls| pulls.shared_at()));
        let pulled_at = pulls.map_or(0, |pulls| pulls.subscription.used_at());
        let lags = self.of_queues(group, topic, UnstartedQueueLag::Omitted, deadline);
        let mut queues: Vec<_> = lags.iter().map(|lag| self.queue_report(group, lag)).collect();
        queues.sort_by_key(|queue| queue.id);
        // Offsets also advance over messages that a filter skips or a slave delivers.
        let config = self.tables.config.load();
        let counts_all = config.estimate_accumulation
            && !config.slave_read_enable
            && !is_broadcast
            && self.filters_of(group, name, &self.readers(group, name)).is_none();
        TopicProgress {
            topic: name.to_owned(),
            read_queues: u32::try_from(topic.read_queue_nums).unwrap_or(0),
            pops: popped_at > pulled_at,
            request_age: Some(popped_at.max(pulled_at)).filter(|at| *at > 0).map(|at| unsigned(now_millis() - at)),
            delivered: stats.find_reading(group, name).filter(|_| counts_all).map(|reading| reading.got.sum(MESSAGES)),
            queues,
        }
    }

    /// All lite topics of a parent count as one queue.
    pub(crate) fn lite_report(&self, group: &str, parent: Arc<Topic>) -> Option<TopicProgress> {
        let lag = self.of_lite_group(&group.into(), parent)?;
        let queues = vec![QueueProgress { id: -1, ..counts(lag.total, lag.ready) }];
        Some(TopicProgress { topic: lag.topic.topic_name.clone(), pops: true, queues, ..TopicProgress::default() })
    }

    fn queue_report(&self, group: &str, lag: &QueueLag) -> QueueProgress {
        let committed = self.tables.offsets.query(group, lag.queue.topic(), lag.queue.id());
        // A broadcast group may still have the offsets of its time as an ordinary group.
        let committed = committed.filter(|offset| *offset >= 0 && !self.tables.groups.is_broadcast(group));
        QueueProgress {
            id: lag.queue.id(),
            end: unsigned(lag.end),
            consumed: unsigned(lag.consumed),
            expired: committed.map_or(0, |committed| lag.queue.expired_from(committed)),
            oldest: lag.oldest.map(unsigned),
            ..counts(lag.total, lag.ready)
        }
    }
}

fn counts(total: Messages, ready: Messages) -> QueueProgress {
    let millis = |age: Duration| u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
    QueueProgress {
        lag: unsigned(total.count),
        in_flight: unsigned(total.count - ready.count),
        age: total.age.map(millis),
        ready_age: ready.age.map(millis),
        ..QueueProgress::default()
    }
}

fn unsigned(value: i64) -> u64 {
    u64::try_from(value).unwrap_or(0)
}
