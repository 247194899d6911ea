//! Finds the first position of the commit log that a consumer group needs. Retention asks for it before it deletes a file on a
//! full disk, and before it deletes an expired file whose retention time nobody has stated.
//!
//! A group needs the messages from its committed offsets on, and those that it has popped without acknowledging them. These
//! hold nothing:
//!
//! - topics without a group, compacted topics, and queues that cannot be read;
//! - the groups of the broker and its tools, and broadcasting groups;
//! - [abandoned](abandonment) groups;
//! - [dead letters](dead_letters) that no group reads.
//!
//! A search reads one queue entry for each queue with unread messages, so its cost does not depend on their number.

mod abandonment;
mod dead_letters;

use std::collections::BTreeSet;
use std::sync::Arc;

use config::member_groups::parent_of;
use remoting::body::backlog::RetentionHolder;
use store::lmq::{QUEUE_ID, is_lmq};
use store::record::RecordView;
use store::{DeletionReason, NeededLog, Queue, ReadError, Store, UnreadMessages};

pub(crate) use self::abandonment::GroupActivity;
use self::abandonment::{Abandonment, OffsetState};
use self::dead_letters::DeadLetterRelocator;
use crate::access::clients::Consumers;
use crate::base::names;
use crate::consume::lite::LiteTopics;
use crate::consume::pop::Popper;
use crate::metadata::tables::Tables;
use crate::produce::state_log::StateLog;
use crate::reports::lag::ConsumerLag;
use crate::wiring::parts::Parts;

/// A search for a message passes at most so many queue entries without a record.
const MAX_SKIPPED_ENTRIES: usize = 1024;

/// Answers the store's questions about unread messages.
pub(crate) struct UnreadIndex {
    tables: Arc<Tables>,
    store: Arc<Store>,
    consumers: Arc<Consumers>,
    popper: Arc<Popper>,
    lite: Arc<LiteTopics>,
    state_log: Option<Arc<StateLog>>,
    lag: ConsumerLag,
    activity: GroupActivity,
    dead_letters: DeadLetterRelocator,
}

/// The oldest message that a group needs.
pub(super) struct NeededMessage {
    pub(super) log_offset: u64,
    pub(super) holder: RetentionHolder,
    is_in_flight: bool,
}

impl From<NeededMessage> for NeededLog {
    fn from(NeededMessage { log_offset, holder, is_in_flight }: NeededMessage) -> NeededLog {
        let RetentionHolder { group, topic, .. } = &holder;
        let explanation = format!(
            "the group {group} has not consumed its messages of {topic}. Let the group catch up, or drop these messages \
             with `{}`",
            release_command(&holder)
        );
        NeededLog { start: log_offset, awaits_delivery: is_in_flight, explanation }
    }
}

impl UnreadMessages for UnreadIndex {
    fn first_needed(&self, reason: DeletionReason) -> Option<NeededLog> {
        let lacks_tables =
            |state_log: &Arc<StateLog>| self.tables.identity.role.is_slave() && !state_log.has_all_tables();
        if self.store.awaits_restore() || self.state_log.as_ref().is_some_and(lacks_tables) {
            let explanation = "the broker does not know all its queues and offsets yet".to_owned();
            return Some(NeededLog { start: 0, awaits_delivery: false, explanation });
        }
        let of_topics = (reason == DeletionReason::Age).then(|| self.first_in_own_retention()).flatten();
        self.oldest_needed(reason).map(NeededLog::from).into_iter().chain(of_topics).min_by_key(|needed| needed.start)
    }

    fn relocate_dead_letters(&self, end: u64, reason: DeletionReason) -> Result<(), NeededLog> {
        self.dead_letters.relocate(end, reason)
    }
}

impl UnreadIndex {
    pub(crate) fn new(parts: &Parts) -> UnreadIndex {
        UnreadIndex {
            tables: parts.tables.clone(),
            store: parts.store.clone(),
            consumers: parts.clients.consumers.clone(),
            popper: parts.popper.clone(),
            lite: parts.lite.clone(),
            state_log: parts.state_log.clone(),
            lag: ConsumerLag::new(parts),
            activity: GroupActivity::new(parts),
            dead_letters: DeadLetterRelocator::new(parts),
        }
    }

    /// Returns the oldest message that must not be deleted for this reason.
    pub(super) fn oldest_needed(&self, reason: DeletionReason) -> Option<NeededMessage> {
        let own_retentions = self.store.is_tiered().then(|| self.store.topic_retentions());
        let mut search = Search {
            index: self,
            abandonment: self.activity.abandonment(reason),
            exempt_topics: own_retentions.into_iter().flatten().map(|(topic, _)| topic).collect(),
            oldest: None,
        };
        // A pop moves its messages from the offsets into flight, so this order misses none.
        search.visit_committed();
        search.visit_in_flight();
        search.visit_without_offsets();
        search.visit_lite_topics();
        search.oldest
    }

    /// Returns the oldest readable message of the topics with `retention.hours`. A default must not shorten that stated time.
    fn first_in_own_retention(&self) -> Option<NeededLog> {
        let retentions = if self.store.is_tiered() { Vec::new() } else { self.store.topic_retentions() };
        let firsts = retentions.into_iter().filter_map(|(topic, _)| {
            let start = self.store.queues_of(&topic).iter().filter_map(|queue| self.first_message(queue, 0)).min()?;
            Some((start, topic))
        });
        let (start, topic) = firsts.min()?;
        let explanation = format!("the topic {topic} has a longer retention time");
        Some(NeededLog { start, awaits_delivery: false, explanation })
    }

    /// Returns the log offset of the first message from a queue offset on. If that cannot be read, any part of the log may
    /// have the message.
    fn first_message(&self, queue: &Queue, from: i64) -> Option<u64> {
        loop {
            let offset = from.max(queue.min_offset());
            if offset >= queue.max_offset() || queue.is_compacted() {
                return None;
            }
            if offset >= queue.local_min_offset() {
                let mut offsets = (offset..queue.max_offset()).take(MAX_SKIPPED_ENTRIES);
                return Some(offsets.find_map(|offset| queue.log_offset(offset)).unwrap_or(0));
            }
            match self.store.with_downloads(|| self.store.queue_record(queue, offset)) {
                Ok(record) => return Some(RecordView::parse(&record).map_or(0, |it| it.phys_offset().cast_unsigned())),
                // The minimum offset was too low until tiered storage was asked.
                Err(ReadError::Expired) if queue.min_offset() > offset => {}
                Err(_) => return Some(0),
            }
        }
    }
}

/// Returns the command that moves a group past its unread messages.
fn release_command(holder: &RetentionHolder) -> String {
    let options = holder.release_options().map(|(name, value)| match value.contains(['|', '$', '@']) {
        true => format!(" {name} '{value}'"),
        false => format!(" {name} {value}"),
    });
    format!("mqadmin {}{}", RetentionHolder::RELEASE_COMMAND, options.collect::<String>())
}

/// One pass over all groups.
struct Search<'a> {
    index: &'a UnreadIndex,
    abandonment: Abandonment<'a>,
    /// In tiered storage, a topic with its own retention time expires by itself.
    exempt_topics: BTreeSet<String>,
    oldest: Option<NeededMessage>,
}

impl Search<'_> {
    fn visit_committed(&mut self) {
        let index = self.index;
        index.tables.offsets.for_each_committed(|group, topic, committed| {
            if committed.is_empty() {
                return;
            }
            let offset_in = |queue: &Queue| {
                committed.binary_search_by_key(&queue.id(), |(id, _)| *id).ok().map(|at| committed[at].1)
            };
            let queues = index.store.queues_of(topic);
            let is_overtaken = queues.iter().any(|queue| offset_in(queue).is_some_and(|it| queue.expired_from(it) > 0));
            let state = if is_overtaken { OffsetState::Overtaken } else { OffsetState::Retained };
            // As in the consumer lag, a group that has begun reads a queue without an offset from its first message.
            self.visit_queues(group, topic, state, &queues, |queue| Some(offset_in(queue).unwrap_or(0)));
        });
    }

    fn visit_in_flight(&mut self) {
        let index = self.index;
        index.popper.for_oldest_in_flight(|place, offset| {
            let queue = index.store.queue(place.topic, place.queue_id);
            // An earlier deletion may have taken the message.
            let queue = queue.filter(|queue| offset >= queue.min_offset());
            if let Some(log_offset) = queue.and_then(|queue| index.first_message(&queue, offset))
                && self.holds(place.group, place.topic, OffsetState::Retained, log_offset)
            {
                self.set_oldest(place.group, place.topic, log_offset, true);
            }
        });
    }

    /// Visits the topics of members and declarations, and the retry topics, in which a group has no offset yet.
    fn visit_without_offsets(&mut self) {
        let index = self.index;
        let lacks_offsets =
            |group: &str, topic: &str| index.tables.offsets.positions(group, topic).is_none_or(|it| it.is_empty());
        let mut pairs = index.tables.groups.declared_pairs();
        for group in index.consumers.names() {
            pairs.extend(index.consumers.subscription_times(&group).into_keys().map(|topic| (group.clone(), topic)));
        }
        for (group, topic) in pairs.iter().filter(|(group, topic)| lacks_offsets(group, topic)) {
            let start = |queue: &Queue| index.lag.start_without_offsets(group, queue);
            self.visit_queues(group, topic, OffsetState::Retained, &index.store.queues_of(topic), start);
        }
        for topic in index.tables.topics.snapshot() {
            let name = topic.topic_name.as_str();
            if let Some(group) = name.strip_prefix(names::RETRY_PREFIX).filter(|group| lacks_offsets(group, name)) {
                self.visit_queues(group, name, OffsetState::Retained, &index.store.queues_of(name), |_| Some(0));
            }
        }
    }

    /// As in the consumer lag, a lite group needs all lite topics of its parent until they expire.
    fn visit_lite_topics(&mut self) {
        let offsets = &self.index.tables.offsets;
        let UnreadIndex { store, lite, .. } = self.index;
        if store.light_queue_count() == 0 {
            return;
        }
        for (parent, mut groups) in lite.groups_by_parent() {
            groups.retain(|group| !self.abandonment.is_abandoned(group, None, OffsetState::Retained));
            if groups.is_empty() || self.exempt_topics.contains(&parent) {
                continue;
            }
            for topic in store.lite_topics(Some(&parent), None) {
                let committed = |group| offsets.position(group, &topic.queue, QUEUE_ID).map_or(0, |it| it.committed);
                let slowest = groups.iter().map(|group| (committed(group), group)).min();
                if let Some((offset, group)) = slowest.filter(|(offset, _)| *offset < topic.offsets.end)
                    && let Some(queue) = store.queue(&topic.queue, QUEUE_ID)
                    && let Some(log_offset) = self.index.first_message(&queue, offset).filter(|it| self.is_older(*it))
                {
                    self.set_oldest(group, &topic.queue, log_offset, false);
                }
            }
        }
    }

    fn visit_queues(
        &mut self,
        group: &str,
        topic: &str,
        state: OffsetState,
        queues: &[Arc<Queue>],
        start: impl Fn(&Queue) -> Option<i64>,
    ) {
        if names::is_system_group(group) {
            return;
        }
        let is_readable =
            |queue: &Queue| self.index.tables.topics.get(topic).is_some_and(|it| queue.id() < it.read_queue_nums);
        let first_needed = |queue: &Arc<Queue>| {
            let log_offset = self.index.first_message(queue, start(queue)?)?;
            (self.is_older(log_offset) && is_readable(queue)).then_some(log_offset)
        };
        if let Some(log_offset) = queues.iter().filter_map(first_needed).min()
            && self.holds(group, topic, state, log_offset)
        {
            self.set_oldest(group, topic, log_offset, false);
        }
    }

    fn is_older(&self, log_offset: u64) -> bool {
        self.oldest.as_ref().is_none_or(|oldest| log_offset < oldest.log_offset)
    }

    /// Whether an unread message is the oldest one so far, and its group may keep it.
    fn holds(&self, group: &str, topic: &str, state: OffsetState, log_offset: u64) -> bool {
        self.is_older(log_offset)
            && !names::is_system_group(group)
            && self.index.tables.groups.contains(group)
            && parent_of(group).is_none()
            && !self.index.lag.broadcasts(group, topic)
            && !self.exempt_topics.contains(topic)
            && !self.abandonment.is_abandoned(group, Some(topic), state)
    }

    fn set_oldest(&mut self, group: &str, topic: &str, log_offset: u64, is_in_flight: bool) {
        let cluster = is_lmq(topic).then(|| self.index.tables.identity.cluster.clone());
        let holder = RetentionHolder { group: group.to_owned(), topic: topic.to_owned(), cluster };
        self.oldest = Some(NeededMessage { log_offset, holder, is_in_flight });
    }
}
