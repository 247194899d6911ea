//! Finds the message that a request names, and decides whether the group may skip it.
//!
//! A group has one offset in a queue, so only its oldest unconsumed message there can be skipped alone.

use std::cell::Cell;
use std::sync::Arc;

use remoting::ResponseCode;
use remoting::attributes::{has_shared_queues, is_broadcast};
use remoting::body::heartbeat::{ConsumeType, MessageModel};
use remoting::body::skip::{SkipOutcome, SkippedMessage};
use remoting::body::subscription_group::SubscriptionGroupConfig;
use store::lmq::is_lmq;
use store::record::{MessageId, RecordView};
use store::{Queue, ReadError, RecordSlice, Store};

use super::dead_letters::{DeadLetters, offset_id, origin_id};
use super::rejection;
use crate::access::authorization::is_shared_retry_topic;
use crate::access::clients::{Consumers, Found, QueueLocks, lock_time};
use crate::base::message::refusal::Refusal;
use crate::base::names;
use crate::consume::lite::bound_topic;
use crate::consume::pop::Popper;
use crate::metadata::tables::Tables;
use crate::metadata::tables::topics::Topic;
use crate::reports::lag::ConsumerLag;
use crate::wiring::parts::Parts;

/// A request reads past at most so many messages that the group's filter rejects.
const MAX_FILTERED_MESSAGES: usize = 100_000;

pub(super) struct SkipSearch {
    tables: Arc<Tables>,
    consumers: Arc<Consumers>,
    locks: Arc<QueueLocks>,
    popper: Arc<Popper>,
    store: Arc<Store>,
    lag: ConsumerLag,
    pub(super) dead_letters: DeadLetters,
}

/// The queues of a topic in which a group can skip messages.
pub(super) struct SkippableQueues<'a> {
    search: &'a SkipSearch,
    group: Arc<SubscriptionGroupConfig>,
    topic: Arc<Topic>,
    /// This is `None` if no member subscribes to the topic.
    members: Option<Found>,
    filtered_messages: Cell<usize>,
}

/// A message that the group can skip, or has skipped.
pub(super) struct SkipTarget {
    pub(super) queue: Arc<Queue>,
    pub(super) offset: i64,
    /// The group's offset. The group's filter rejects the messages from there to `offset`.
    pub(super) position: i64,
    record: RecordSlice,
    repeated: u64,
}

impl SkipSearch {
    pub(super) fn new(parts: &Parts) -> SkipSearch {
        SkipSearch {
            tables: parts.tables.clone(),
            consumers: parts.clients.consumers.clone(),
            locks: parts.clients.locks.clone(),
            popper: parts.popper.clone(),
            store: parts.store.clone(),
            lag: ConsumerLag::new(parts),
            dead_letters: DeadLetters::new(parts),
        }
    }

    /// Rejects the kinds of groups and topics in which a reset cannot skip a single message.
    pub(super) fn queues_of(&self, group: &str, topic: &str) -> Result<SkippableQueues<'_>, Refusal> {
        let missing = |what: String| Refusal::new(ResponseCode::QUERY_NOT_FOUND, format!("{what} does not exist"));
        let settings = self.tables.topics.get(topic).ok_or_else(|| missing(format!("the topic {topic}")))?;
        let config = self.tables.groups.get(group).ok_or_else(|| missing(format!("the group {group}")))?;
        let members = self.consumers.find(group, topic).filter(|members| members.subscription.is_some());
        let broadcasts = members.as_ref().is_some_and(|it| it.message_model == Some(MessageModel::Broadcasting));
        let reason = match () {
            () if broadcasts || is_broadcast(&config) => "it broadcasts, so each member has its own offsets",
            () if has_shared_queues(&config) => {
                "it shares its queues, so no message blocks a queue, and one that keeps failing becomes a dead letter"
            }
            () if bound_topic(&config).is_some() || is_lmq(topic) => "lite topics and light queues are not supported",
            () if self.tables.static_topics.find(topic, None).is_some() => "static topics are not supported",
            () if is_shared_retry_topic(&self.tables.topics, topic) => {
                "that retry topic also has the messages of other groups"
            }
            () if topic == names::dlq_topic(group) => "its messages are dead letters already",
            () => {
                let filtered_messages = Cell::new(0);
                return Ok(SkippableQueues {
                    search: self,
                    group: config,
                    topic: settings,
                    members,
                    filtered_messages,
                });
            }
        };
        Err(rejection(format!("{group} cannot skip a message of {topic}: {reason}")))
    }

    /// Returns the group's offset. A push consumer commits none while it hangs in its first message.
    pub(super) fn position(&self, group: &str, queue: &Queue) -> Option<i64> {
        let first_pull = || self.tables.offsets.pulls(group, queue.topic())?.first_offset(queue.id());
        let position = self.tables.offsets.query(group, queue.topic(), queue.id()).filter(|offset| *offset >= 0);
        position.or_else(first_pull)
    }
}

impl SkippableQueues<'_> {
    /// Returns the message at an offset.
    pub(super) fn at_offset(&self, queue_id: i32, offset: i64) -> Result<SkipTarget, Refusal> {
        let (queue, position) = self.queue(queue_id)?;
        let (group, place) = (self.group.name(), format!("offset {offset} of queue {queue_id}"));
        if !(queue.min_offset()..queue.max_offset()).contains(&offset) {
            return Err(rejection(format!("{place} has no message")));
        }
        if offset < position {
            let record = self.search.store.queue_record_now(&queue, offset)?;
            let target = SkipTarget { queue, offset, position, record, repeated: 0 };
            return match self.search.dead_letters.contains(group, &target.view()?)? {
                true => Ok(target),
                false => Err(rejection(format!("{group} is already after {place}, at offset {position}"))),
            };
        }
        match self.oldest(&queue, position)? {
            Some(oldest) if oldest.offset == offset => self.check_consumers(oldest),
            Some(oldest) if oldest.offset < offset => Err(rejection(format!(
                "only the oldest unconsumed message can be skipped, and in queue {queue_id} that is offset {}",
                oldest.offset
            ))),
            _ if matches!(self.search.store.queue_record_now(&queue, offset), Err(ReadError::Compacted)) => {
                Err(rejection(format!("a compaction has removed the message at {place}")))
            }
            _ => Err(rejection(format!("the filter of {group} rejects the message at {place}"))),
        }
    }

    /// Returns the message that a member holds at the head of a queue. After a skip that is another message, so a repeated
    /// request must not get it.
    pub(super) fn held_in(&self, queue_id: i32) -> Result<SkipTarget, Refusal> {
        let offsets = &self.search.tables.offsets;
        let SkipSearch { popper, store, dead_letters, .. } = self.search;
        let (group, (queue, position)) = (self.group.name(), self.queue(queue_id)?);
        let Some(oldest) = self.oldest(&queue, position)? else {
            return Err(rejection(format!("{group} has consumed all messages of queue {queue_id}")));
        };
        let oldest = self.check_consumers(oldest)?;
        let is_pulled = self.members.is_some() && self.pulled(&queue).is_none_or(|pulled| pulled > oldest.offset);
        let is_held = is_pulled || popper.has_ordered_batch(group, queue.topic(), queue_id);
        let previous = store.queue_record_now(&queue, position - 1).ok();
        let reason = match previous.as_deref().and_then(|record| RecordView::parse(record).ok()) {
            Some(previous) if dead_letters.contains(group, &previous)? => {
                format!("offset {} of queue {queue_id} is a dead letter already", position - 1)
            }
            _ if !is_held || offsets.has_reset(group, queue.topic(), queue_id) => {
                format!("no member of {group} holds a message of queue {queue_id}")
            }
            _ => return Ok(oldest),
        };
        Err(rejection(format!("{reason}; to skip the next message, name its offset, {}", oldest.offset)))
    }

    /// Returns the message with an id or an offset id, if a queue begins with it or the group has skipped it.
    pub(super) fn with_id(&self, id: &str) -> Result<SkipTarget, Refusal> {
        let SkipSearch { store, dead_letters, .. } = self.search;
        let (group, topic) = (self.group.name(), &self.topic.topic_name);
        let has_id = |record: &RecordView<'_>| has_id(record, id);
        if let Some(found) = self.oldest_with_id(id)? {
            // A producer that retries a send, or that reuses a message object, gives two messages one id.
            let view = found.view()?;
            let is_of_twin = |letter: &RecordView<'_>| has_id(letter) && origin_id(letter) != origin_id(&view);
            if dead_letters.find(group, view.phys_offset(), is_of_twin)?.is_some() {
                return Err(ambiguous_id(id));
            }
            return self.check_consumers(found);
        }
        let retry_topic = names::retry_topic(group);
        if let Ok(retries) = self.search.queues_of(group, &retry_topic)
            && retries.oldest_with_id(id)?.is_some()
        {
            return Err(rejection(format!(
                "a copy of {id} is the next message of {retry_topic}; name that topic to skip the copy"
            )));
        }
        let original = dead_letters.find(group, -1, has_id)?.and_then(|letter| {
            let origin = MessageId::parse(&origin_id(&RecordView::parse(&letter).ok()?))?;
            store.record_now(origin.phys_offset).ok()
        });
        match original.as_deref().and_then(|record| RecordView::parse(record).ok()) {
            Some(original) if original.topic() == topic && has_id(&original) => {
                self.at_offset(original.queue_id(), original.queue_offset())
            }
            _ => {
                let remark = format!("{id} is not the oldest unconsumed message of {group} in any queue of {topic}");
                Err(Refusal::new(ResponseCode::QUERY_NOT_FOUND, remark))
            }
        }
    }

    /// Returns the oldest unconsumed message of a queue if it has an id or an offset id.
    fn oldest_with_id(&self, id: &str) -> Result<Option<SkipTarget>, Refusal> {
        let (mut found, queues) = (None, self.search.store.queues_of(&self.topic.topic_name));
        for queue in queues.iter().filter(|it| (0..self.topic.read_queue_nums).contains(&it.id())) {
            let Some(position) = self.search.position(self.group.name(), queue) else { continue };
            if let Some(oldest) = self.oldest(queue, position)?
                && oldest.view().is_ok_and(|view| has_id(&view, id) || offset_id(&view) == id)
                && found.replace(oldest).is_some()
            {
                return Err(ambiguous_id(id));
            }
        }
        Ok(found)
    }

    /// Returns a queue, and the group's offset in it.
    fn queue(&self, queue_id: i32) -> Result<(Arc<Queue>, i64), Refusal> {
        let (group, topic) = (self.group.name(), &self.topic.topic_name);
        if !(0..self.topic.read_queue_nums).contains(&queue_id) {
            return Err(rejection(format!("{topic} has no readable queue {queue_id} on this broker")));
        }
        self.search.store.check_restored(topic, queue_id)?;
        let queue = self.topic.queue(&self.search.store, queue_id);
        match self.search.position(group, &queue) {
            Some(position) => Ok((queue, position)),
            None => Err(rejection(format!("{group} has no offset in queue {queue_id} of {topic}"))),
        }
    }

    /// Returns the first message from `position` on that the group's filter accepts. An unknown filter accepts all messages.
    fn oldest(&self, queue: &Arc<Queue>, position: i64) -> Result<Option<SkipTarget>, Refusal> {
        let (SkipSearch { store, lag, consumers, .. }, group) = (self.search, self.group.name());
        let is_unfiltered = consumers.members_differ(group) || queue.topic().starts_with(names::RETRY_PREFIX);
        for offset in position.max(queue.min_offset())..queue.max_offset() {
            match store.queue_record_now(queue, offset) {
                Ok(record) => {
                    let target = SkipTarget { queue: queue.clone(), offset, position, record, repeated: 0 };
                    if is_unfiltered || lag.accepts(group, &target.view()?) != Some(false) {
                        return Ok(Some(target));
                    }
                }
                Err(ReadError::Compacted) => {}
                Err(error) => return Err(error.into()),
            }
            if self.filtered_messages.replace(self.filtered_messages.get() + 1) >= MAX_FILTERED_MESSAGES {
                return Err(rejection(format!("the filter of {group} rejects too many messages: reset its offset")));
            }
        }
        Ok(None)
    }

    /// Rejects a skip that the group's consumers would not follow. Otherwise it counts the messages that they will repeat.
    fn check_consumers(&self, target: SkipTarget) -> Result<SkipTarget, Refusal> {
        let config = &self.search.tables.config;
        let SkipSearch { popper, locks, .. } = self.search;
        let (group, queue) = (self.group.name(), &target.queue);
        let pulled = self.pulled(queue);
        let in_flight = popper.in_flight(group, queue).map(|(_, _, offsets)| offsets).unwrap_or_default();
        let pops_in_order = popper.has_ordered_batch(group, queue.topic(), queue.id());
        let has_popped =
            popper.subscriptions.find_queue(queue.topic(), group, queue.id()).is_some() && pulled.is_none();
        let pops = pops_in_order || has_popped || !in_flight.is_empty();
        let puller = self.members.as_ref().filter(|_| !pops);
        let reason = match () {
            () if queue.is_batch() => "one entry of that queue can hold several messages (queue.type=BatchCQ)",
            () if pops && !pops_in_order && !self.group.consume_message_orderly => {
                "it pops without order, so no message blocks a queue, and one that keeps failing becomes a dead letter"
            }
            () if puller.is_some_and(|members| members.consume_type == Some(ConsumeType::Actively)) => {
                "the application of a pull consumer keeps the messages that it has read, so stop the consumers first"
            }
            () if puller.is_some() && !config.load().use_server_side_reset_offset => {
                "set useServerSideResetOffset=true on the broker, or stop the consumers first"
            }
            () => {
                let is_concurrent = puller.is_some() && locks.is_free(group, lock_time());
                let later_pulled =
                    pulled.filter(|_| is_concurrent).map_or(0, |it| it.saturating_sub(target.offset + 1));
                let later_popped = in_flight.iter().filter(|offset| **offset > target.offset).count();
                let repeated = u64::try_from(later_pulled).unwrap_or(0) + later_popped as u64;
                return Ok(SkipTarget { repeated, ..target });
            }
        };
        Err(rejection(format!("{group} cannot skip a message of {}: {reason}", queue.topic())))
    }

    /// Returns the offset of the group's next pull, if it has pulled since the last startup or reset.
    fn pulled(&self, queue: &Queue) -> Option<i64> {
        let pulls = self.search.tables.offsets.pulls(self.group.name(), queue.topic())?;
        pulls.offsets.lock().get(&queue.id()).copied()
    }
}

impl SkipTarget {
    pub(super) fn view(&self) -> Result<RecordView<'_>, Refusal> {
        RecordView::parse(&self.record).map_err(|_| ReadError::NoRecord.into())
    }

    pub(super) fn describe(&self, broker: &str) -> Result<SkippedMessage, Refusal> {
        let (view, mut message) = (self.view()?, SkippedMessage::default());
        message.id = view.uniq_key().map_or_else(|| offset_id(&view), str::to_owned);
        broker.clone_into(&mut message.broker);
        (message.queue_id, message.offset, message.repeated) = (self.queue.id(), self.offset, self.repeated);
        message.outcome = if self.position > self.offset { SkipOutcome::AlreadySkipped } else { SkipOutcome::Planned };
        Ok(message)
    }
}

fn has_id(record: &RecordView<'_>, id: &str) -> bool {
    record.uniq_key() == Some(id) || origin_id(record) == id
}

fn ambiguous_id(id: &str) -> Refusal {
    rejection(format!("several messages have the id {id}: name the queue and the offset"))
}
