//! Moves a group's retries to the topic that its members read, after the group has changed between pulls and pops.
//!
//! Remoting push consumers read `%RETRY%group`, and pops read `%RETRY%group_topic`. The group's offset in the former topic
//! tracks the progress, so a crash can repeat a copy but not skip one.

use std::sync::Arc;
use std::time::Duration;

use store::record::RecordView;
use store::{NewMessage, Queue};

use crate::forward::{Destination, Forwarded, copy_of};
use crate::message::properties::{Known, Properties};
use crate::names;
use crate::parts::Parts;
use crate::pop::origin;

/// A group has stopped popping when its last pull is so much later than its last pop.
const MIN_POP_PAUSE: Duration = Duration::from_secs(5);
const MAX_MESSAGES_PER_RUN: usize = 10_000;

/// Finds and moves the retries that no member reads.
pub(crate) struct RetryTransfer(Arc<Parts>);

/// The way in which a group consumes now.
#[derive(Clone, Copy)]
enum ConsumeMode {
    Pull,
    Pop,
}

impl RetryTransfer {
    pub(crate) fn new(parts: &Arc<Parts>) -> RetryTransfer {
        RetryTransfer(parts.clone())
    }

    pub(crate) fn run(&self) {
        let Parts { identity, master_services, store, clients, topics, .. } = &*self.0;
        let groups = clients.consumers.names();
        if groups.is_empty() || identity.role.is_slave() || !master_services.are_running() || store.awaits_restore() {
            return;
        }
        program::off_worker(|| {
            for group in &groups {
                let _no_deletion = topics.deletion_lock.running.lock();
                self.transfer_group(group);
            }
        });
    }

    fn transfer_group(&self, group: &str) {
        let Parts { clients, topics, offsets, popper, config, .. } = &*self.0;
        let own = names::retry_topic(group);
        // A topic with an owner also has the pop retries of another group.
        if !topics.contains(&own) || topics.retry_owners.get(&own).is_some() {
            return;
        }
        let popped_at = |topic: &str| popper.topics.find(topic, group).map_or(0, |pops| pops.requested.used_at());
        let pulled_at = |topic: &str| offsets.pulls(group, topic).map_or(0, |pulls| pulls.subscription.used_at());
        let consumed = offsets.topics_except_lite(group);
        if clients.consumers.subscription(group, &own).is_none() {
            if consumed.iter().any(|topic| popped_at(topic) > pulled_at(&own).max(popped_at(&own))) {
                self.transfer_topic(group, &own, ConsumeMode::Pop);
            }
            return;
        }
        let is_pulled = |topic: &&String| pulled_at(topic) - popped_at(topic) > MIN_POP_PAUSE.as_millis() as i64;
        for topic in consumed.iter().filter(is_pulled) {
            let retries = popper.retry_topics(&config.load(), topic, group);
            retries.iter().for_each(|retry| self.transfer_topic(group, &retry.topic_name, ConsumeMode::Pull));
        }
    }

    fn transfer_topic(&self, group: &str, topic: &str, mode: ConsumeMode) {
        let Parts { store, offsets, .. } = &*self.0;
        for queue in store.queues_of(topic) {
            let position = offsets.position(group, topic, queue.id());
            if position.is_some_and(|position| position.next_pop != position.committed) {
                continue;
            }
            let first = position.map_or(0, |position| position.committed).max(queue.min_offset());
            let unread = (first..queue.max_offset()).take(MAX_MESSAGES_PER_RUN);
            if let Some(last) =
                unread.take_while(|offset| self.copy(group, &queue, *offset, mode) != Forwarded::Later).last()
            {
                store.dispatch();
                offsets.take_reset(group, topic, queue.id());
                offsets.set(group, topic, queue.id(), last + 1);
            }
        }
    }

    fn copy(&self, group: &str, queue: &Queue, offset: i64, mode: ConsumeMode) -> Forwarded {
        let Parts { store, topics, groups, offsets, forwarder, .. } = &*self.0;
        let record = match store.queue_record(queue, offset) {
            Ok(record) => record,
            Err(error) => return forwarder.unreadable(Some(queue.topic()), offset, error),
        };
        let (Ok(view), Some(settings)) = (RecordView::parse(&record), groups.get(group)) else {
            return Forwarded::Later;
        };
        let mut properties = Properties::default();
        properties.fill_from(&view, &[Known::Delay, Known::RetryTopic, Known::OriginGroup]);
        let destination = match mode {
            ConsumeMode::Pull => {
                properties.put(Known::RetryTopic, origin(queue.topic(), group).as_bytes());
                names::retry_topic(group)
            }
            ConsumeMode::Pop => {
                let topic = origin(view.properties().get(Known::RetryTopic.name()).unwrap_or_default(), group);
                if store.deletions().topic_deleted_after(topic, view.phys_offset().cast_unsigned()) {
                    return Forwarded::Never;
                }
                // No pop could read the copy, so the message stays and counts as consumer lag.
                if !topics.contains(topic) || topic.starts_with(names::RETRY_PREFIX) {
                    return Forwarded::Later;
                }
                let Ok(retry_topic) = topics.claim_pop_retry_topic(group, topic) else { return Forwarded::Later };
                if !topics.contains(&retry_topic) {
                    topics.create_with_queues(&retry_topic, 1);
                }
                properties.put(Known::OriginGroup, group.as_bytes());
                retry_topic
            }
        };
        if offsets.query(group, &destination, 0).is_none() {
            offsets.set(group, &destination, 0, 0);
        }
        // With a higher count, the gRPC service would make the message a dead letter without delivering it.
        let reconsume_times = view.reconsume_times().min(settings.retry_max_times.max(0));
        let copy = NewMessage { reconsume_times, ..copy_of(&view) };
        forwarder.put_changed(&view, &copy, Destination { topic: &destination, queue_id: 0 }, &mut properties)
    }
}
