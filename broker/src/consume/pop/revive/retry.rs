//! Delivers a message again: a copy goes to the retry topic of its group.

use std::sync::Arc;

use remoting::body::subscription_group::SubscriptionGroupConfig;
use store::record::RecordView;
use store::{NewMessage, ReadError, RecordSlice, Store};
use workers::clock::MAX_SMALL_STEP;

use super::super::origin;
use super::super::record::CheckPoint;
use crate::base::message::MessageType;
use crate::base::message::properties::{Known, Properties};
use crate::base::names;
use crate::consume::pop::clock::Timestamp;
use crate::consume::pop::order::Place;
use crate::consume::pop::shared::failure::Failure;
use crate::metadata::tables::Tables;
use crate::produce::forward::{Destination, EscapeBridge, Forwarded, Forwarder, add_origin, copy_of};

/// Stores copies of messages in retry topics.
pub(crate) struct Retry {
    tables: Arc<Tables>,
    store: Arc<Store>,
    forwarder: Arc<Forwarder>,
    /// Reads messages of other brokers.
    escape: Arc<EscapeBridge>,
    properties: Properties,
}

/// What happened to a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retried {
    /// It is in the retry topic.
    Done,
    /// It does not exist any more, or can never be stored.
    Gone,
    /// It cannot be stored now.
    Later,
}

/// Whether the queue still has the messages of a check point. A topic that was created again begins anew, and its
/// messages are elsewhere in the log.
pub(crate) fn is_in_queue(store: &Store, point: &CheckPoint<'_>) -> bool {
    let (Some(queue), Some(phys)) = (store.queue(&point.topic, point.queue_id), point.phys) else { return true };
    let first = point.offset_at(0);
    // An entry that differs may be corrupt.
    queue.entry(first).is_none_or(|entry| entry.unit.phys == phys)
        || match store.queue_record_now(&queue, first) {
            Ok(_) | Err(ReadError::Expired | ReadError::Compacted) => {
                queue.entry(first).is_some_and(|entry| entry.unit.phys == phys)
            }
            Err(_) => true,
        }
}

impl Retry {
    pub(crate) fn new(
        tables: Arc<Tables>,
        store: Arc<Store>,
        forwarder: Arc<Forwarder>,
        escape: Arc<EscapeBridge>,
    ) -> Retry {
        Retry { tables, store, forwarder, escape, properties: Properties::default() }
    }

    /// Whether topic and group of a check point still exist, and the topic is the one that the messages were read from.
    pub(crate) fn is_current(&self, point: &CheckPoint<'_>) -> bool {
        self.exists(point) && is_in_queue(&self.store, point)
    }

    /// Whether this broker has topic and group of a check point.
    fn exists(&self, point: &CheckPoint<'_>) -> bool {
        let Tables { topics, groups, offsets, .. } = &*self.tables;
        // A group that was deleted without its offsets goes on there when it is created again.
        let has_group = groups.contains(&point.group) || offsets.positions(&point.group, &point.topic).is_some();
        has_group && topics.contains(origin(&point.topic, &point.group))
    }

    /// Stores a copy of the message at a queue offset.
    pub(crate) fn put(&mut self, point: &CheckPoint<'_>, offset: i64) -> Retried {
        let record = match self.record(point.place(), offset) {
            Ok(record) => record,
            Err(reason) => return reason,
        };
        RecordView::parse(&record).map_or(Retried::Gone, |view| self.put_copy(point, &view))
    }

    /// As [`Retry::put`], for a message on the broker that the check point names.
    pub(crate) fn put_from_elsewhere(&mut self, point: &CheckPoint<'_>, offset: i64) -> Retried {
        let broker = point.broker.as_deref().unwrap_or_default();
        if !self.exists(point) {
            // No consumer of the group would read the copy here.
            return Retried::Later;
        }
        match self.escape.read(broker, &point.group, (&point.topic, point.queue_id, offset)) {
            Ok(Some(record)) => match RecordView::parse(&record) {
                // A later message belongs to a topic that was created again. A store time can be ahead of the clock.
                Ok(view) if Timestamp(view.store_timestamp()) <= Timestamp(point.pop_time) + MAX_SMALL_STEP => {
                    self.put_copy(point, &view)
                }
                _ => Retried::Gone,
            },
            Ok(None) => Retried::Gone,
            Err(error) => {
                tracing::warn!(broker, topic = %point.topic, queue = point.queue_id, offset, %error, "a message that was popped from another broker cannot be read now, trying again");
                Retried::Later
            }
        }
    }

    /// Stores a message of a shared queue in the retry topic that the group's members pull. After its last failure, it
    /// becomes a dead letter instead.
    pub(in crate::consume::pop) fn put_for_pulls(
        &mut self,
        name: &str,
        view: &RecordView<'_>,
        failure: Option<Failure>,
    ) -> Retried {
        let Tables { topics, groups, .. } = &*self.tables;
        let forwarder = &self.forwarder;
        let group = groups.get(name).unwrap_or_else(|| Arc::new(SubscriptionGroupConfig::named(name)));
        let is_dead = failure.is_some_and(|failure| failure.is_final(&group, view.reconsume_times()));
        let topic = if is_dead { names::dlq_topic(name) } else { names::retry_topic(name) };
        topics.create_with_queues(&topic, 1);
        let reconsume_times = view.reconsume_times().saturating_add(i32::from(failure.is_some()));
        let message = NewMessage { reconsume_times, ..copy_of(view) };
        self.properties.fill_from(view, &[Known::Delay]);
        add_origin(&mut self.properties, view, &topic);
        let to = Destination { topic: &topic, queue_id: 0 };
        let forwarded = forwarder.put_changed(view, &message, to, &mut self.properties);
        if is_dead && matches!(forwarded, Forwarded::Done(_)) {
            let position = view.phys_offset();
            tracing::info!(
                group = name,
                offset = position,
                "a message that always hangs or kills its consumer became a dead letter"
            );
        }
        self.count(&topic, forwarded)
    }

    fn count(&self, topic: &str, forwarded: Forwarded) -> Retried {
        match forwarded {
            Forwarded::Done(appended) => {
                if let Some(appended) = appended {
                    self.forwarder.count(topic, MessageType::Normal, &appended);
                }
                Retried::Done
            }
            Forwarded::Never => Retried::Gone,
            Forwarded::Later => Retried::Later,
        }
    }

    fn put_copy(&mut self, point: &CheckPoint<'_>, view: &RecordView<'_>) -> Retried {
        let claimed = match origin(&point.topic, &point.group) {
            origin if origin.starts_with(names::RETRY_PREFIX) => Ok(point.topic.to_string()),
            origin => self.tables.topics.claim_pop_retry_topic(&point.group, origin),
        };
        let Ok(topic) = claimed else { return Retried::Later };
        let queue_id = self.queue(&topic, point, view.queue_id());
        let times = view.reconsume_times().saturating_add(i32::from(!point.suspended));
        let message =
            NewMessage { born_host: self.tables.identity.store_host, reconsume_times: times, ..copy_of(view) };
        let properties = &mut self.properties;
        properties.fill_from(view, &[]);
        if view.reconsume_times() == 0 || properties.get(Known::FirstPopTime).is_none() {
            properties.put(Known::FirstPopTime, itoa::Buffer::new().format(point.pop_time).as_bytes());
        }
        properties.put(Known::OriginGroup, point.group.as_bytes());
        let to = Destination { topic: &topic, queue_id };
        let forwarded = self.forwarder.put_changed(view, &message, to, properties);
        self.count(&topic, forwarded)
    }

    /// The message at a queue offset, or what is to be done without it.
    pub(in crate::consume::pop) fn record(&self, place: Place<'_>, offset: i64) -> Result<RecordSlice, Retried> {
        let store = &self.store;
        store.check_restored(place.topic, place.queue_id).map_err(|_| Retried::Later)?;
        let queue = store.queue(place.topic, place.queue_id).filter(|queue| offset >= queue.purged_offset());
        let queue = queue.ok_or(Retried::Gone)?;
        store.with_downloads(|| store.queue_record(&queue, offset)).map_err(|error| {
            if error == ReadError::Expired {
                self.forwarder.count_expired(place.topic, place.group);
            }
            match self.forwarder.unreadable(Some(place.topic), offset, error) {
                Forwarded::Later => Retried::Later,
                _ => Retried::Gone,
            }
        })
    }

    /// The queue for a message from the queue `from`. Creates the retry topic, whose messages the group reads from the
    /// first one on.
    fn queue(&self, topic: &str, point: &CheckPoint<'_>, from: i32) -> i32 {
        let Tables { topics, offsets, .. } = &*self.tables;
        let separate = self.tables.config.load().use_separate_retry_queue;
        let normal = separate.then(|| topics.get(origin(&point.topic, &point.group))).flatten();
        let wanted = normal.map_or(1, |normal| normal.write_queue_nums.max(1));
        if !topics.contains(topic) || separate {
            topics.create_with_queues(topic, wanted);
            for queue in (0..wanted).filter(|queue| offsets.query(&point.group, topic, *queue).is_none()) {
                offsets.set(&point.group, topic, queue, 0);
            }
        }
        if separate && from < wanted { from } else { 0 }
    }
}
