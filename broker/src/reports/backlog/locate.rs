//! Follows a message through its topic and through the internal topics that can hold it.
//!
//! Each step of a message appends a copy with the same id, so the index finds all steps and the newest one decides. A message
//! may take a step during the search, so a result counts only if a second search finds the same records.

use std::collections::{BTreeMap, BTreeSet};

use config::member_groups::parent_of;
use remoting::body::location::{GroupLocation, GroupState, Locations, MessageLocation, MessageState};
use store::index::KeyKind;
use store::record::{MessageId, RecordView, is_virtual_offset};
use store::{ReadError, RecordSlice};
use workers::clock::MAX_SMALL_STEP;

use super::BacklogCounter;
use crate::base::message::properties::Known;
use crate::base::names;
use crate::consume::pop::{names_of_retry_topics, origin};
use crate::produce::forward::{final_destination, is_deleted_message};
use crate::produce::timer::{RecallHandle, is_recall, property};
use crate::produce::transaction::Half;

const MAX_MESSAGES: usize = 32;
const MAX_SEARCHES: usize = 3;
const INTERNAL_TOPICS: [&str; 4] =
    [names::TIMER_TOPIC, names::SCHEDULE_TOPIC, names::HALF_TOPIC, names::TRANS_CHECK_MAX_TIME_TOPIC];

/// Holds records by their log offsets.
#[derive(Default)]
struct FoundRecords {
    records: BTreeMap<i64, RecordSlice>,
    /// A limit has ended the search.
    is_truncated: bool,
    /// Why a part of tiered storage could not be searched.
    failure: Option<ReadError>,
}

impl FoundRecords {
    fn views(&self) -> impl DoubleEndedIterator<Item = RecordView<'_>> {
        self.records.values().filter_map(|record| RecordView::parse(record).ok())
    }
}

/// The role of a record for one topic.
enum RecordRole {
    /// The record is in the topic, or waits to be appended to it.
    Message,
    /// The record is a retry or a dead letter of this group.
    Retry(String),
}

/// Finds the messages of one topic.
pub(super) struct MessageLocator<'a> {
    backlog: &'a BacklogCounter,
    topic: &'a str,
    groups: BTreeSet<String>,
    /// The topics that can hold records of those messages.
    searched: BTreeSet<String>,
}

impl BacklogCounter {
    /// Returns the state of the newest messages of a topic with an id, an offset id or a key.
    pub(crate) fn locate(&self, topic: &str, term: &str) -> Result<Locations, ReadError> {
        let mut groups = BTreeSet::from_iter(self.tables.offsets.groups_of(topic));
        groups.extend(self.consumers.groups_of(topic));
        groups.extend(self.lite_groups().filter(|(_, parent)| parent == topic).map(|(group, _)| group));
        groups.retain(|group| !names::is_system_group(group) && parent_of(group).is_none());
        let locator = MessageLocator::new(self, topic, groups);
        let mut found = locator.search(term, self.local_since());
        // A producer's id can look like an offset id.
        if let Some(id) = MessageId::parse(term)
            && let Ok(record) = self.store.record_now(id.phys_offset)
            && RecordView::parse(&record)
                .is_ok_and(|view| view.store_host() == id.host && locator.role(&view).is_some())
        {
            found.records.insert(id.phys_offset.cast_signed(), record);
        }
        if found.records.is_empty() && self.local_since() > 0 {
            found = locator.search(term, 0);
        }
        if let Some(error) = found.failure.filter(|_| found.records.is_empty()) {
            return Err(error);
        }
        let mut distinct: Vec<RecordView<'_>> = Vec::new();
        for view in found.views().rev().filter(|view| !is_recall(view)) {
            if distinct.len() <= MAX_MESSAGES && !distinct.iter().any(|known| is_same_message(known, &view)) {
                distinct.push(view);
            }
        }
        let is_truncated = found.is_truncated || distinct.len() > MAX_MESSAGES;
        let mut locations = Locations { is_truncated, ..Locations::default() };
        for view in distinct.iter().take(MAX_MESSAGES).rev() {
            locations.messages.extend(locator.follow(view).0);
        }
        Ok(locations)
    }

    /// Returns a time before all local records (ms since the epoch). A search from then on avoids most of tiered storage.
    fn local_since(&self) -> i64 {
        let start = self.store.log_range().start;
        let first = (self.store.retained_start() < start).then(|| self.store.record(start).ok()).flatten();
        first.and_then(|first| RecordView::parse(&first).ok().map(|view| view.store_timestamp())).unwrap_or(0)
    }
}

impl<'a> MessageLocator<'a> {
    pub(super) fn new(backlog: &'a BacklogCounter, topic: &'a str, groups: BTreeSet<String>) -> MessageLocator<'a> {
        let of_group = |group: &String| {
            names_of_retry_topics(topic, group).into_iter().chain([names::retry_topic(group), names::dlq_topic(group)])
        };
        let own = INTERNAL_TOPICS.into_iter().chain([topic]).map(str::to_owned);
        let searched = own.chain(groups.iter().flat_map(of_group)).collect();
        MessageLocator { backlog, topic, groups, searched }
    }

    /// Returns the state of a record's message, once for each time that the message is in the topic. The second value
    /// says why a part of tiered storage could not be searched.
    pub(super) fn follow(&self, record: &RecordView<'_>) -> (Vec<MessageLocation>, Option<ReadError>) {
        let key = record.uniq_key().or_else(|| record.keys()?.split_whitespace().next());
        let Some(key) = key.filter(|_| self.backlog.tables.store_config.load().message_index_enable) else {
            let doubt = Some("the index cannot find retries of this message");
            return (self.describe(record, &FoundRecords::default(), doubt), None);
        };
        let since = self.backlog.local_since().min(record.born_timestamp()).min(record.store_timestamp());
        let mut found = self.search(key, since);
        for _ in 0..MAX_SEARCHES {
            if found.failure.is_some() {
                return (self.describe(record, &found, Some("a part of tiered storage is unreadable")), found.failure);
            }
            let doubt = found.is_truncated.then_some("the search has reached its limit");
            let locations = self.describe(record, &found, doubt);
            let previous = std::mem::replace(&mut found, self.search(key, since));
            if previous.records.keys().eq(found.records.keys()) {
                return (locations, None);
            }
        }
        (self.describe(record, &found, Some("the message keeps moving")), found.failure)
    }

    fn search(&self, key: &str, since: i64) -> FoundRecords {
        let (store, mut found) = (&self.backlog.store, FoundRecords::default());
        let limit = usize::try_from(self.backlog.tables.store_config.load().max_msgs_num_batch).unwrap_or(0);
        let time = since.saturating_sub(MAX_SMALL_STEP.as_millis() as i64).max(0)..i64::MAX;
        store.catch_up();
        for topic in self.searched.iter().filter(|topic| store.queues_of(topic).iter().any(|it| it.max_offset() > 0)) {
            let records = match store.search_key_strictly(topic, key, limit, time.clone()) {
                Ok(result) => result.records,
                Err(error) => {
                    match error {
                        ReadError::SearchLimit => found.is_truncated = true,
                        error => found.failure = Some(error),
                    }
                    store.search_key(topic, key, KeyKind::Key, limit, time.clone()).unwrap_or_default().records
                }
            };
            found.is_truncated |= records.len() >= limit;
            for record in records {
                if let Some(view) = RecordView::parse(&record).ok().filter(|view| self.role(view).is_some()) {
                    found.records.insert(view.phys_offset(), record.clone());
                }
            }
        }
        found
    }

    /// Returns `None` for a record of another topic, or of a deleted one.
    fn role(&self, record: &RecordView<'_>) -> Option<RecordRole> {
        let topics = &self.backlog.tables.topics;
        let store = &self.backlog.store;
        let is_older_than_topic =
            store.deletions().topic_deleted_after(self.topic, record.phys_offset().cast_unsigned());
        if is_older_than_topic || is_deleted_message(store, record) {
            return None;
        }
        let destination = final_destination(record).unwrap_or(record.topic());
        if destination == self.topic {
            return Some(RecordRole::Message);
        }
        if let Some(owner) = topics.retry_owner(destination) {
            return (*owner.topic == *self.topic).then(|| RecordRole::Retry(owner.group.to_string()));
        }
        let group = destination.strip_prefix(names::RETRY_PREFIX).or(destination.strip_prefix(names::DLQ_PREFIX))?;
        let first_topic = origin(record.properties().get(Known::RetryTopic.name())?, group);
        (first_topic == self.topic).then(|| RecordRole::Retry(group.to_owned()))
    }

    /// `doubt` says why `found` may lack records.
    fn describe(&self, record: &RecordView<'_>, found: &FoundRecords, doubt: Option<&str>) -> Vec<MessageLocation> {
        let mut copies: Vec<_> = found.views().filter(|view| is_same_message(view, record)).chain([*record]).collect();
        copies.sort_by_key(RecordView::phys_offset);
        copies.dedup_by_key(|view| view.phys_offset());
        let (mut own, mut retries) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for view in copies {
            match self.role(&view) {
                // A message of a compacted topic can be found in both logs.
                Some(RecordRole::Message) if own.iter().any(|original| is_compacted_copy_of(&view, original)) => {}
                Some(RecordRole::Message) => own.push(view),
                Some(RecordRole::Retry(group)) => retries.entry(group).or_default().push(view),
                None => {}
            }
        }
        let mut locations = Vec::new();
        for stored in own.iter().filter(|view| view.topic() == self.topic) {
            let mut location = self.location(stored, MessageState::Stored);
            for group in self.groups.iter().chain(retries.keys()).collect::<BTreeSet<_>>() {
                let retries = retries.get(group).map_or(&[][..], Vec::as_slice);
                let stored_at = if is_virtual_offset(stored.phys_offset()) { 0 } else { stored.phys_offset() };
                let later = &retries[retries.partition_point(|retry| retry.phys_offset() < stored_at)..];
                location.groups.push(self.in_group(group, Some(stored), later, doubt));
            }
            locations.push(location);
        }
        match own.last() {
            Some(newest) if newest.topic() != self.topic => {
                let pending = self.before_delivery(newest, found, doubt);
                // A check may copy a half message during its commit.
                if locations.is_empty() || pending.state != MessageState::RolledBack {
                    locations.push(pending);
                }
            }
            Some(_) => {}
            None if retries.is_empty() => {}
            None => {
                let mut location = self.location(record, MessageState::OnlyRetries);
                location.groups =
                    retries.iter().map(|(group, retries)| self.in_group(group, None, retries, doubt)).collect();
                locations.push(location);
            }
        }
        locations
    }

    fn location(&self, record: &RecordView<'_>, state: MessageState) -> MessageLocation {
        MessageLocation {
            offset_id: offset_id(record),
            id: record.uniq_key().map_or_else(|| offset_id(record), str::to_owned),
            broker: self.backlog.tables.identity.name.clone(),
            keys: record.keys().map(str::to_owned),
            born_at: record.born_timestamp(),
            state,
            ..MessageLocation::default()
        }
    }

    /// Describes the newest record of a message that has not reached its topic.
    fn before_delivery(&self, record: &RecordView<'_>, found: &FoundRecords, doubt: Option<&str>) -> MessageLocation {
        let is_recalled =
            || found.views().any(|it| is_recall(&it) && property::due_time(&it) == property::due_time(record));
        let positions = self.backlog.pending.positions();
        let due_at = positions.due_at(record);
        let state = match record.topic() {
            names::TRANS_CHECK_MAX_TIME_TOPIC => MessageState::AbandonedTransaction,
            names::HALF_TOPIC if positions.is_open(record) => MessageState::OpenTransaction,
            names::HALF_TOPIC if doubt.is_none() => MessageState::RolledBack,
            names::TIMER_TOPIC if is_recalled() => MessageState::Cancelled,
            _ if due_at.is_some() => MessageState::Scheduled,
            _ => MessageState::Unknown,
        };
        let mut location = self.location(record, state);
        location.checks = names::holds_half_messages(record.topic()).then(|| Half::of(record).times_checked());
        if state == MessageState::Scheduled {
            let handle =
                |(tick, key): (i64, _)| RecallHandle::encode(self.topic, &location.broker, tick.saturating_add(1), key);
            (location.due_at, location.recall_handle) =
                (due_at, property::due_time(record).zip(record.uniq_key()).map(handle));
        }
        location
    }

    fn in_group(
        &self,
        group: &str,
        stored: Option<&RecordView<'_>>,
        retries: &[RecordView<'_>],
        doubt: Option<&str>,
    ) -> GroupLocation {
        let (lag, mut location) = (&self.backlog.lag, GroupLocation::default());
        let is_dead = |view: &RecordView<'_>| view.topic().starts_with(names::DLQ_PREFIX);
        let open_retry = retries.iter().rev().take_while(|retry| !is_dead(retry)).find_map(|retry| {
            if final_destination(retry).is_some() {
                return self
                    .backlog
                    .pending
                    .positions()
                    .due_at(retry)
                    .map(|due_at| (GroupState::Retrying, Some(due_at)));
            }
            match lag.state_of(group, retry) {
                GroupState::Consumed => None,
                GroupState::Waiting => Some((GroupState::Retrying, None)),
                state => Some((state, None)),
            }
        });
        let state = stored.map_or(GroupState::Consumed, |stored| lag.state_of(group, stored));
        let members_differ = retries.is_empty() && self.backlog.consumers.members_differ(group);
        let is_accepted =
            stored.filter(|_| retries.is_empty() && !members_differ).map_or(Some(true), |it| lag.accepts(group, it));
        let (state, note) = match state {
            _ if let Some((state, _)) = open_retry => (state, None),
            _ if retries.last().is_some_and(is_dead) => (GroupState::DeadLetter, None),
            _ if !self.backlog.reads_queues(group) => (GroupState::Unknown, Some("the group consumes lite topics")),
            GroupState::Unknown => (state, Some("broadcasting members keep their own offsets")),
            _ if is_accepted == Some(false) => (GroupState::FilteredOut, None),
            GroupState::Consumed if doubt.is_some() => (GroupState::Unknown, doubt),
            GroupState::Consumed if members_differ => {
                (GroupState::Unknown, Some("the members have different subscriptions"))
            }
            GroupState::Consumed if is_accepted.is_none() => (state, Some("or filtered out: the group is offline")),
            _ => (state, None),
        };
        (location.group, location.state) = (group.to_owned(), state);
        (location.due_at, location.note) = (open_retry.and_then(|(_, due_at)| due_at), note.map(str::to_owned));
        location
    }
}

pub(super) fn offset_id(record: &RecordView<'_>) -> String {
    MessageId { host: record.store_host(), phys_offset: record.phys_offset().cast_unsigned() }.to_string()
}

fn is_compacted_copy_of(copy: &RecordView<'_>, original: &RecordView<'_>) -> bool {
    is_virtual_offset(copy.phys_offset())
        && copy.topic() == original.topic()
        && (copy.queue_id(), copy.queue_offset()) == (original.queue_id(), original.queue_offset())
}

/// A producer that reuses a message object also reuses its id, so the body counts too.
fn is_same_message(left: &RecordView<'_>, right: &RecordView<'_>) -> bool {
    (left.uniq_key(), left.body_crc(), is_recall(left)) == (right.uniq_key(), right.body_crc(), is_recall(right))
        && (left.uniq_key().is_some() || left.born_timestamp() == right.born_timestamp())
}
