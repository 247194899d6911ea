//! Acknowledgements, and changes of the invisible time.
//!
//! Both succeed without an effect for a message that [is gone](Popper::is_gone), because some clients repeat a failed call for ever.

use std::sync::Arc;

use remoting::ResponseCode;
use thiserror::Error;
use tokio::time::Instant;

use super::clock::{CheckpointId, Timestamp};
use super::flush::Written;
use super::in_flight::{Batch, FlushScope};
use super::order::{Acked, Place};
use super::record::{Ack, CheckPoint};
use super::{
    Event, GroupQueue, Handle, InvisibleTime, Popper, QueueState, ReceiptHandle, Subscription, TopicKind, origin,
};
use crate::base::message::refusal::Refusal;
use crate::base::queue_search::was_stored_by;
use crate::produce::send::Durable;

type SubscribedQueue = (Arc<Subscription>, Arc<GroupQueue>);

/// Why a receipt handle was not accepted.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AckError {
    /// The handle names no unconsumed message.
    #[error("the receipt handle has expired")]
    Expired,
    /// The last ordered pop of the queue did not take this message.
    #[error("offset {0} is not in the batch of the receipt handle")]
    NotInBatch(i64),
    /// The broker cannot store the change now. The message may be delivered again.
    #[error("{}", .0.remark)]
    Rejected(Refusal),
}

impl From<Refusal> for AckError {
    fn from(refusal: Refusal) -> AckError {
        AckError::Rejected(refusal)
    }
}

/// How the next delivery of a message counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Redelivery {
    /// As a retry: `reconsumeTimes` grows.
    Retry,
    /// Not at all: the consumer has only postponed it.
    Suspended,
}

impl Popper {
    /// Acknowledges a message, and waits until that is as durable as a send. The caller has authorized the request.
    pub async fn acknowledge(self: &Arc<Self>, handle: &ReceiptHandle<'_>) -> Result<(), AckError> {
        match self.check_handle(handle) {
            Err(AckError::Expired) if self.is_gone(handle.place(), handle.offset, handle.checkpoint.pop_time) => {
                return Ok(());
            }
            checked => checked?,
        }
        if self.batches_acks(&handle.checkpoint) {
            return self.ack_in_batch(handle.place(), &handle.checkpoint, handle.offset).await;
        }
        let durable = self.ack_offsets(handle.place(), &handle.checkpoint, &[handle.offset])?;
        self.store.dispatch();
        Ok(Self::confirm_ack(durable).await?)
    }

    /// Hides a message for a new time from now on, and returns the handle that replaces the old one. This ends its
    /// automatic renewal. The caller has authorized the request.
    pub async fn change_visibility<'a>(
        self: &Arc<Self>,
        handle: ReceiptHandle<'a>,
        invisible_time: InvisibleTime,
        redelivery: Redelivery,
    ) -> Result<ReceiptHandle<'a>, AckError> {
        let renewed = self.check_handle(&handle).and_then(|()| self.renew(&handle, invisible_time, redelivery));
        let (checkpoint, durable) = match renewed {
            Err(AckError::Expired) if let Some(checkpoint) = self.renew_if_gone(&handle, invisible_time) => {
                (checkpoint, None)
            }
            renewed => renewed?,
        };
        self.store.dispatch();
        Self::await_checkpoint(durable).await;
        Ok(ReceiptHandle { checkpoint, ..handle })
    }

    /// Whether a purge, a retention time, or the deletion of its topic or group has removed a message since it was popped.
    /// `pop_time` is in milliseconds since the epoch.
    #[cold]
    pub(super) fn is_gone(&self, place: Place<'_>, offset: i64, pop_time: i64) -> bool {
        let queue = self.store.queue(place.topic, place.queue_id);
        queue.is_some_and(|queue| (0..queue.min_offset()).contains(&offset)) || self.is_deleted_since(place, pop_time)
    }

    /// Whether the topic or the group was deleted after a pop. `pop_time` is in milliseconds since the epoch.
    pub(in crate::consume) fn is_deleted_since(&self, place: Place<'_>, pop_time: i64) -> bool {
        self.is_deleted(place, Timestamp(pop_time), None)
    }

    /// Returns the new handle of a message that is gone. It keeps the pop time, so that it never names a message of a
    /// recreated topic.
    pub(super) fn renew_if_gone<'a>(
        &self,
        handle: &ReceiptHandle<'a>,
        invisible_time: InvisibleTime,
    ) -> Option<Handle<'a>> {
        let old = handle.checkpoint;
        let visible_at = Timestamp::now() + invisible_time;
        let new = Handle { invisible_time: visible_at.0.saturating_sub(old.pop_time), ..old };
        self.is_gone(handle.place(), handle.offset, old.pop_time).then_some(new)
    }

    /// Checks that the message of a handle is in a readable queue.
    fn check_handle(&self, handle: &ReceiptHandle<'_>) -> Result<(), AckError> {
        self.store.check_restored(&handle.topic, handle.queue_id).map_err(Refusal::from)?;
        let topic = self.tables.topics.get(&handle.topic).filter(|topic| handle.queue_id < topic.read_queue_nums);
        let queue = topic.and_then(|_| self.store.queue(&handle.topic, handle.queue_id));
        let offsets = queue.map(|queue| handle.checkpoint.lowest_offset(queue.min_offset())..queue.max_offset());
        let is_stored = offsets.is_some_and(|offsets| offsets.contains(&handle.offset));
        if is_stored { Ok(()) } else { Err(AckError::Expired) }
    }

    /// Waits until an acknowledgement is flushed and replicated as configured.
    pub(crate) async fn confirm_ack(durable: Option<Durable>) -> Result<(), Refusal> {
        // The clock is read only if there is something to wait for.
        if durable.is_none() { Ok(()) } else { Self::confirm_ack_since(durable, Instant::now()).await }
    }

    /// As [`Popper::confirm_ack`], with timeouts that count from `start`.
    pub(super) async fn confirm_ack_since(durable: Option<Durable>, start: Instant) -> Result<(), Refusal> {
        let Some(durable) = durable else { return Ok(()) };
        match durable.reached_since(start).await {
            ResponseCode::SUCCESS => Ok(()),
            code => Err(Refusal::new(code, "the acknowledgement was not flushed or replicated in time")),
        }
    }

    /// As [`Popper::confirm_ack`], for a checkpoint. A timeout is no error: if the checkpoint is lost, so is the record
    /// that it replaces or the move of the offset, and the message is delivered again.
    pub(crate) async fn await_checkpoint(durable: Option<Durable>) {
        let _ = Self::confirm_ack(durable).await;
    }

    /// Waits until an ordered pop is flushed and replicated as configured. Otherwise the next master might hand out its
    /// messages too.
    pub(crate) async fn confirm_ordered(durable: Option<Durable>) -> Result<(), Refusal> {
        let timeout = |refusal: Refusal| Refusal::new(refusal.code, "the pop was not flushed or replicated in time");
        Self::confirm_ack(durable).await.map_err(timeout)
    }

    /// Acknowledges messages of one batch. Returns what the response waits for. The caller dispatches afterwards.
    pub(super) fn ack_offsets(
        self: &Arc<Self>,
        place: Place<'_>,
        handle: &Handle<'_>,
        offsets: &[i64],
    ) -> Result<Option<Durable>, AckError> {
        self.check_role()?;
        if handle.is_ordered() {
            return self.ack_ordered(place, handle, offsets);
        }
        let Some((subscription, queue)) = self.subscriptions.find_queue(place.topic, place.group, place.queue_id)
        else {
            return Ok(self.write_ack(place, handle, offsets)?);
        };
        let config = self.tables.config.load();
        let mut state = queue.lock();
        let was_throttled = self.is_throttled(&config, &mut state);
        let durable = self.ack_locked(&queue, &mut state, handle, offsets)?;
        if was_throttled && !self.is_throttled(&config, &mut state) {
            drop(state);
            self.wake(&subscription, Event::of(TopicKind::of(place.topic), place.queue_id));
        }
        Ok(durable)
    }

    pub(super) fn ack_locked(
        &self,
        queue: &GroupQueue,
        state: &mut QueueState,
        handle: &Handle<'_>,
        offsets: &[i64],
    ) -> Written {
        if !self.is_own(handle.broker) {
            return self.write_ack(queue.place(), handle, offsets);
        }
        let is_buffered = state.in_flight.get(handle.id()).is_some_and(|batch| batch.buffered.is_some());
        let mut durable = None;
        if !is_buffered || self.tables.identity.role.is_slave() {
            durable = self.write_ack(queue.place(), handle, offsets)?;
            self.tables.offsets.mark_changed();
        }
        state.in_flight.ack(handle.id(), offsets);
        Ok(durable)
    }

    pub(super) fn write_ack(&self, place: Place<'_>, handle: &Handle<'_>, offsets: &[i64]) -> Written {
        let (offset, offsets) = match offsets {
            [single] => (*single, None),
            several => (-1, Some(several.to_vec())),
        };
        let ack = Ack {
            offset,
            offsets,
            broker: Some(handle.broker.into()),
            group: place.group.into(),
            pop_time: handle.pop_time,
            queue_id: place.queue_id,
            start: handle.start,
            topic: place.topic.into(),
        };
        if !self.former_names.revive_topics().is_empty() && Timestamp(handle.pop_time) < *self.serving_since.lock() {
            // The handle does not say which cluster name its checkpoint has.
            for topic in self.former_names.revive_topics() {
                self.log.put_ack_into(topic, handle.revive_queue, &ack, handle.invisible_time)?;
            }
        }
        self.log.put_ack(handle.revive_queue, &ack, handle.invisible_time)
    }

    /// Moves the position to the first unacknowledged message, and wakes a waiting pop if the queue is free.
    fn ack_ordered(
        self: &Arc<Self>,
        place: Place<'_>,
        handle: &Handle<'_>,
        offsets: &[i64],
    ) -> Result<Option<Durable>, AckError> {
        let Some((subscription, queue)) = self.queue_of_handle(place)? else { return Ok(None) };
        let mut state = queue.lock();
        let Some(positions) = self.tables.offsets.positions(place.group, place.topic) else { return Ok(None) };
        let Some(position) = positions.get(place.queue_id) else { return Ok(None) };
        self.parts.order.align(place, position.committed);
        let (mut next, mut is_free, mut foreign) = (position.committed, false, None);
        for &offset in offsets.iter().filter(|offset| **offset >= position.committed) {
            let acked;
            (acked, is_free) = self.parts.order.ack(place, offset, handle.pop_time, Timestamp::now().0);
            match acked {
                Acked::Commit(resume) => next = resume,
                // A crash has lost the batch. The group goes on message by message.
                Acked::Unknown if offset == next && self.is_from_last_run(place, handle, offset) => next = offset + 1,
                Acked::Unknown | Acked::Outdated => {}
                Acked::Illegal => foreign = Some(offset),
            }
        }
        if next > position.committed {
            // The committed offset must not pass concurrent pops that have no checkpoint.
            if !state.in_flight.buffer().is_empty() {
                self.flush(&queue, &mut state, FlushScope::All)?;
            }
            positions.update(place.queue_id, position.epoch, |position| position.advance(next));
            state.has_unlogged_position = true;
            self.mark_dirty(&queue, &mut state);
        }
        let journaled = self.journal().commit();
        let written = match self.flushes_before_response() {
            true => {
                // Also if the position stays: an earlier request may have timed out, or the journal has a new record.
                state.has_unlogged_position = true;
                self.flush(&queue, &mut state, FlushScope::All)
            }
            false => Ok(None),
        };
        drop(state);
        if is_free {
            self.wake(&subscription, Event::of(TopicKind::of(place.topic), place.queue_id));
        }
        let durable = written?.or(journaled?);
        foreign.map_or(Ok(durable), |offset| Err(AckError::NotInBatch(offset)))
    }

    /// Whether a handle is from before this broker became the master, and no deletion or reset has voided it. A
    /// message that is younger than the pop has taken the offset of a lost one, and one of unknown age may have.
    fn is_from_last_run(&self, place: Place<'_>, handle: &Handle<'_>, offset: i64) -> bool {
        let store = &self.store;
        let is_older = |queue: Arc<store::Queue>| {
            offset < queue.max_offset() && was_stored_by(store, &queue, offset, handle.pop_time)
        };
        Timestamp(handle.pop_time) < *self.serving_since.lock()
            && store.queue(place.topic, place.queue_id).is_some_and(is_older)
            && !self.is_deleted(place, Timestamp(handle.pop_time), None)
            && !self.tables.offsets.has_reset(place.group, place.topic, place.queue_id)
    }

    /// Changes the invisible time of a message. Returns its new handle, and what the response waits for. The caller
    /// dispatches afterwards.
    pub(super) fn renew<'a>(
        &self,
        handle: &ReceiptHandle<'a>,
        invisible_time: InvisibleTime,
        redelivery: Redelivery,
    ) -> Result<(Handle<'a>, Option<Durable>), AckError> {
        self.check_role()?;
        let (place, old, offset) = (handle.place(), handle.checkpoint, handle.offset);
        let queue = self.queue_of_handle(place)?.map(|(_, queue)| queue);
        if old.is_ordered() {
            let new = self.renew_ordered(queue.as_deref(), handle, invisible_time, redelivery)?;
            return Ok((new, self.journal().commit()?));
        }
        let mut new = Handle { start: offset, pop_time: Timestamp::now().0, invisible_time: invisible_time.0, ..old };
        // Without a checkpoint to replace, Java reports success too.
        let Some(queue) = queue.filter(|_| self.log.has(old.revive_queue)) else { return Ok((new, None)) };
        let mut state = queue.lock();
        if state.in_flight.get(old.id()).is_none() {
            if offset >= queue.queue.max_offset() || self.is_deleted(place, Timestamp(old.pop_time), None) {
                return Err(AckError::Expired);
            }
            state.in_flight.expire(Timestamp(self.revived()));
        }
        state.in_flight.check_growth().map_err(Refusal::from)?;
        let now = Timestamp::now();
        let mut id =
            self.issue_id(&mut state, CheckpointId { start: offset, pop_time: self.clock.pop_time(now) }, now)?;
        if id == old.id() {
            // Another master has issued the old one.
            id = self.issue_id(&mut state, id, now)?;
        }
        new.pop_time = id.pop_time.0;
        new.revive_queue %= self.log.queues();
        let batch = Batch::logged(vec![0], invisible_time);
        let checkpoint = CheckPoint {
            broker: Some(old.broker.into()),
            suspended: redelivery == Redelivery::Suspended,
            ..self.checkpoint(&queue, id, &batch)
        };
        // The new checkpoint comes before the acknowledgement of the old one, so that one of them always exists.
        let stored = self.log.put_check_point(new.revive_queue, &checkpoint)?;
        if self.is_own(old.broker) {
            state.in_flight.insert(id, batch);
        }
        let acked = self.ack_locked(&queue, &mut state, &old, &[offset])?;
        Ok((new, acked.or(stored)))
    }

    /// The handle of an ordered message keeps its pop time.
    fn renew_ordered<'a>(
        &self,
        queue: Option<&GroupQueue>,
        handle: &ReceiptHandle<'a>,
        invisible_time: InvisibleTime,
        redelivery: Redelivery,
    ) -> Result<Handle<'a>, AckError> {
        let (place, old) = (handle.place(), handle.checkpoint);
        let visible_at = Timestamp::now() + invisible_time;
        if let Some(_state) = queue.map(GroupQueue::lock) {
            let position = self.tables.offsets.position(place.group, place.topic, place.queue_id);
            if position.is_some_and(|position| handle.offset < position.committed) {
                return Err(AckError::Expired);
            }
            if redelivery == Redelivery::Suspended {
                self.parts.order.suspend(place, handle.offset, old.pop_time);
            }
            self.parts.order.change(place, handle.offset, old.pop_time, visible_at.0);
        }
        Ok(Handle { invisible_time: visible_at.0.saturating_sub(old.pop_time), ..old })
    }

    /// The queue that a handle names. `None`: the group is unknown, so the handle is forged or outdated.
    fn queue_of_handle(&self, place: Place<'_>) -> Result<Option<SubscribedQueue>, AckError> {
        let Place { topic, group, queue_id } = place;
        if let Some(found) = self.subscriptions.find_queue(topic, group, queue_id) {
            return Ok(Some(found));
        }
        if !self.tables.groups.contains(group) && self.tables.offsets.positions(group, topic).is_none() {
            return Ok(None);
        }
        let settings = self.tables.topics.get(topic).filter(|it| it.has_queue(queue_id)).ok_or(AckError::Expired)?;
        let subscribed = self.tables.topics.get(origin(topic, group)).unwrap_or_else(|| settings.clone());
        let subscription =
            self.subscriptions.admit(&self.store, &subscribed, group, Timestamp::now().0).map_err(Refusal::from)?;
        let queue = self.open_queue(&subscription, &settings, queue_id).map_err(Refusal::from)?;
        Ok(Some((subscription, queue)))
    }
}
