//! Appends stored messages to the own log, or sends them to another broker if this one takes no messages.

use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use remoting::trace::TRACED_TOPIC;
use store::record::{MessageId, RecordView, sys_flag};
use store::{AppendError, Appended, DiskSpace, NewMessage, Queue, ReadError, Store};
use thiserror::Error;

use super::remote::{EscapeBridge, EscapeError};
use crate::base::message::MessageType;
use crate::base::message::properties::{Known, Properties};
use crate::base::names;
use crate::metadata::tables::Tables;
use crate::metadata::tables::topics::TopicTable;

/// The number of records that the log names in a minute.
const NAMED: u64 = 10;
const MINUTE: Duration = Duration::from_secs(60);
/// The length to which names are cut in the log, in characters.
const SHOWN: usize = 64;

/// A queue that a record is put into.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Destination<'a> {
    pub(crate) topic: &'a str,
    pub(crate) queue_id: i32,
}

/// Why the target of a record cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum NoDestination {
    /// The properties name no topic or no queue.
    #[error("it does not say where it goes")]
    Missing,
    /// The topic takes no deliveries.
    #[error("nothing may be delivered to the topic {0:?}")]
    Topic(String),
}

impl<'a> Destination<'a> {
    /// Reads the target from the properties `REAL_TOPIC` and `REAL_QID`. Any client may have written them.
    ///
    /// # Errors
    /// The properties name no queue that messages may be delivered to.
    pub(crate) fn of(topic: Option<&'a str>, queue_id: Option<&str>) -> Result<Destination<'a>, NoDestination> {
        let queue_id = queue_id.and_then(|id| id.parse().ok()).filter(|id| *id >= 0);
        let (Some(topic), Some(queue_id)) = (topic, queue_id) else { return Err(NoDestination::Missing) };
        if !names::is_valid_destination(topic) {
            return Err(NoDestination::Topic(topic.chars().take(SHOWN).collect()));
        }
        Ok(Destination { topic, queue_id })
    }

    /// As [`Destination::of`], from the properties of a record.
    pub(crate) fn named_by(record: &RecordView<'a>) -> Result<Destination<'a>, NoDestination> {
        let properties = record.properties();
        Destination::of(properties.get(Known::RealTopic.name()), properties.get(Known::RealQueueId.name()))
    }
}

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Forwarded {
    /// The message is stored, here or (`None`) on another broker.
    Done(Option<Appended>),
    /// The message can never be stored. This was reported, unless its topic was deleted. The caller goes on.
    Never,
    /// The message cannot be stored now. The caller tries again later.
    Later,
}

/// Appends stored messages again.
pub(crate) struct Forwarder {
    tables: Arc<Tables>,
    store: Arc<Store>,
    /// The way to other brokers, for a slave.
    escape: Arc<EscapeBridge>,
    never: Reports,
    later: Reports,
}

impl Forwarder {
    /// Creates the forwarder that all parts of a broker share.
    pub(crate) fn new(tables: Arc<Tables>, store: Arc<Store>, escape: Arc<EscapeBridge>) -> Forwarder {
        Forwarder { tables, store, escape, never: Reports::default(), later: Reports::default() }
    }

    /// Whether messages go to other brokers.
    pub(crate) fn goes_elsewhere(&self) -> bool {
        self.escape.is_needed()
    }

    /// Appends a record to a queue, with other properties. The caller dispatches afterwards.
    pub(crate) fn put(&self, record: &RecordView<'_>, to: Destination<'_>, properties: &mut Properties) -> Forwarded {
        self.put_changed(record, &copy_of(record), to, properties)
    }

    /// As [`Forwarder::put`], with a changed copy of the record's message.
    pub(crate) fn put_changed(
        &self,
        record: &RecordView<'_>,
        message: &NewMessage<'_>,
        to: Destination<'_>,
        properties: &mut Properties,
    ) -> Forwarded {
        // A read trusts recent records, but the copy gets a new checksum. The lookup reports the corruption.
        if !record.body_crc_fits()
            && let Err(error) = self.store.record(record.phys_offset().cast_unsigned())
        {
            return self.unreadable(Some(record.topic()), record.queue_offset(), error);
        }
        // A copy has a new log offset, so no deletion may come between the check and the append.
        let no_deletion = self.tables.topics.deletion_lock.shared(final_destination(record));
        if destination_was_deleted(&self.store, record) {
            return Forwarded::Never;
        }
        if self.goes_elsewhere() {
            drop(no_deletion);
            return self.hand_over(record, to.topic, &NewMessage { properties: properties.as_bytes(), ..*message });
        }
        let store = &self.store;
        let queue = store.queue_or_create(to.topic, existing_queue(&self.tables.topics, to.topic, to.queue_id));
        // A dead letter causes no further append, and lets its group pass the original.
        let space = if to.topic.starts_with(names::DLQ_PREFIX) { DiskSpace::All } else { DiskSpace::Reserve };
        let appended = match append(store, space, &queue, message, properties) {
            // The own topic takes it in any case.
            Err(AppendError::TooManyQueues) => {
                properties.remove(Known::InnerMultiDispatch);
                append(store, space, &queue, message, properties)
            }
            appended => appended,
        };
        match appended {
            Ok(appended) => Forwarded::Done(Some(appended)),
            Err(error) if error.is_final() => self.never(record, &error),
            Err(error) => self.later(record, to.topic, &error),
        }
    }

    /// Sends the message of a record to any queue of a topic on another broker.
    pub(crate) fn hand_over(&self, record: &RecordView<'_>, topic: &str, message: &NewMessage<'_>) -> Forwarded {
        let escape = &self.escape;
        match escape.put(topic, message) {
            Ok(()) => Forwarded::Done(None),
            Err(error) if error.is_off() => Forwarded::Later,
            Err(error) if error.is_final() => self.never(record, &error),
            Err(error) => self.later(record, topic, &error),
        }
    }

    /// Sends a message to the first queue of `topic` on another master, which has the topic `routed_by`.
    pub(crate) fn send_to_broker_of(
        &self,
        routed_by: &str,
        topic: &str,
        message: &NewMessage<'_>,
    ) -> Result<(), EscapeError> {
        self.escape.put_on_broker_of(routed_by, topic, message)
    }

    /// Reports a record that can never be stored where it belongs.
    pub(crate) fn never(&self, record: &RecordView<'_>, reason: &dyn Display) -> Forwarded {
        if let Some(unnamed) = self.never.next() {
            tracing::error!(
                topic = record.topic(),
                queue = record.queue_id(),
                offset = record.queue_offset(),
                %reason,
                unnamed,
                "a stored message is passed over, as it can never be delivered; until its log file expires `mqadmin \
                 queryMsgById` finds it as {}",
                MessageId { host: record.store_host(), phys_offset: record.phys_offset() as u64 }
            );
        }
        Forwarded::Never
    }

    /// Decides about a stored message that cannot be read. `offset` is in `topic`, or in the commit log without one.
    pub(crate) fn unreadable(&self, topic: Option<&str>, offset: i64, error: ReadError) -> Forwarded {
        if matches!(error, ReadError::Unavailable(_)) {
            return Forwarded::Later;
        }
        if let Some(unnamed) = self.never.next() {
            tracing::warn!(topic, offset, %error, unnamed, "a message that waits for its delivery is skipped");
        }
        Forwarded::Never
    }

    /// Counts a message that retention has deleted while it was in flight for a group.
    pub(crate) fn count_expired(&self, topic: &str, group: &str) {
        self.tables.stats.expired.add(topic, group, 1);
    }

    fn later(&self, record: &RecordView<'_>, to: &str, reason: &dyn Display) -> Forwarded {
        if let Some(unnamed) = self.later.next() {
            tracing::warn!(
                topic = record.topic(),
                queue = record.queue_id(),
                offset = record.queue_offset(),
                to,
                %reason,
                unnamed,
                "a stored message cannot be delivered now, trying again"
            );
        }
        Forwarded::Later
    }

    /// Updates the statistics of the topic that got a record.
    pub(crate) fn count(&self, topic: &str, message_type: MessageType, appended: &Appended) {
        if let Some(found) = self.tables.topics.get(topic) {
            let user = !self.tables.topics.system.contains(topic);
            self.tables.stats.put(&found.stats, message_type, appended.end - appended.phys_offset, user);
        }
    }
}

/// Whether a record is a deleted or purged message, waits for delivery as one, or traces one. No search shows such a
/// record, because a new topic with that name may have other readers.
pub(crate) fn is_deleted_message(store: &Store, record: &RecordView<'_>) -> bool {
    let traced = record.properties().get(TRACED_TOPIC).filter(|_| record.topic() == names::TRACE_TOPIC);
    let is_deleted = |topic| store.deletions().topic_emptied_after(topic, record.phys_offset().cast_unsigned());
    is_deleted(record.topic()) || traced.is_some_and(is_deleted) || destination_was_deleted(store, record)
}

/// Whether the record must not be delivered: it is purged, or it is a scheduled or half message for a topic, or a retry
/// for a group, that was deleted after the record was stored.
pub(crate) fn destination_was_deleted(store: &Store, record: &RecordView<'_>) -> bool {
    let (deletions, offset) = (store.deletions(), record.phys_offset() as u64);
    let Some(topic) = final_destination(record) else { return deletions.is_purged(record.topic(), record) };
    deletions.topic_deleted_after(topic, offset)
        || topic.strip_prefix(names::RETRY_PREFIX).is_some_and(|group| deletions.group_deleted_after(group, offset))
        || deletions.is_purged(topic, record)
}

/// The topic for which a scheduled or half message waits; `None` for other records.
pub(crate) fn final_destination<'a>(record: &RecordView<'a>) -> Option<&'a str> {
    match record.topic() {
        names::SCHEDULE_TOPIC | names::TIMER_TOPIC | names::HALF_TOPIC | names::TRANS_CHECK_MAX_TIME_TOPIC => {
            record.properties().get(Known::RealTopic.name())
        }
        _ => None,
    }
}

/// Returns the queue id, or another one if the topic has fewer queues now.
pub(crate) fn existing_queue(topics: &TopicTable, topic: &str, queue_id: i32) -> i32 {
    // An acknowledgement must follow its checkpoint, also into a revive queue that is no longer configured.
    let Some(topic) = topics.get(topic).filter(|_| !topic.starts_with(crate::base::names::REVIVE_PREFIX)) else {
        return queue_id;
    };
    if topic.has_queue(queue_id) || topic.write_queue_nums <= 0 { queue_id } else { queue_id % topic.write_queue_nums }
}

/// Appends a message that was accepted before. Limits that were lowered since then do not apply. If its
/// properties are too long now, entries that the broker added are left out.
pub(crate) fn append(
    store: &Store,
    space: DiskSpace,
    queue: &Queue,
    message: &NewMessage<'_>,
    properties: &mut Properties,
) -> Result<Appended, AppendError> {
    match store.append_again(space, queue, &NewMessage { properties: properties.as_bytes(), ..*message }) {
        Err(AppendError::PropertiesTooLong(length))
            if properties.shorten(length.saturating_sub(properties.as_bytes().len())) =>
        {
            store.append_again(space, queue, &NewMessage { properties: properties.as_bytes(), ..*message })
        }
        // In an ordinary queue, such as that of the retries, a batch takes one offset.
        Err(AppendError::NoBatch) if message.sys_flag & sys_flag::INNER_BATCH != 0 => {
            properties.remove(Known::InnerNum);
            append(
                store,
                space,
                queue,
                &NewMessage { sys_flag: message.sys_flag & !sys_flag::INNER_BATCH, ..*message },
                properties,
            )
        }
        appended => appended,
    }
}

/// The message of a record, without its properties.
pub fn copy_of<'a>(record: &RecordView<'a>) -> NewMessage<'a> {
    NewMessage {
        flag: record.flag(),
        sys_flag: record.sys_flag(),
        born_timestamp: record.born_timestamp(),
        born_host: record.born_host(),
        reconsume_times: record.reconsume_times(),
        prepared_transaction_offset: 0,
        properties: &[],
        body: record.body(),
    }
}

/// Limits the reports of a minute: the first records are named, the others are counted.
#[derive(Default)]
struct Reports(Mutex<Minute>);

#[derive(Default)]
struct Minute {
    begin: Option<Instant>,
    records: u64,
}

impl Reports {
    /// `None`: the record is not named. Otherwise the number of records of the last minute that were not named.
    fn next(&self) -> Option<u64> {
        let mut minute = self.0.lock();
        let mut unnamed = 0;
        if minute.begin.is_none_or(|begin| begin.elapsed() >= MINUTE) {
            unnamed = minute.records.saturating_sub(NAMED);
            *minute = Minute { begin: Some(Instant::now()), records: 0 };
        }
        minute.records += 1;
        (minute.records <= NAMED).then_some(unnamed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destinations() {
        assert_eq!(Destination::of(Some("T"), Some("3")), Ok(Destination { topic: "T", queue_id: 3 }));
        for queue_id in [None, Some(""), Some("x"), Some("-1"), Some("2147483648")] {
            assert_eq!(Destination::of(Some("T"), queue_id), Err(NoDestination::Missing), "{queue_id:?}");
        }
        assert_eq!(Destination::of(None, Some("0")), Err(NoDestination::Missing));
        let long = "x".repeat(30_000);
        assert_eq!(Destination::of(Some(&long), Some("0")), Err(NoDestination::Topic("x".repeat(SHOWN))));
    }

    #[test]
    fn few_records_are_named() {
        let reports = Reports::default();
        let named = (0..100).filter(|_| reports.next().is_some()).count();
        assert_eq!(named as u64, NAMED);
        reports.0.lock().begin = Instant::now().checked_sub(MINUTE);
        assert_eq!(reports.next(), Some(90));
    }
}
