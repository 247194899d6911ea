//! The requests that carry a receipt handle, with Java's checks, codes and remarks.

use std::sync::Arc;

use remoting::body::batch_ack::BatchAck;
use remoting::header::{AckMessage, ChangeInvisibleTime, ChangeInvisibleTimeResponse};
use remoting::server::{ConnHandle, Outcome};
use remoting::{Reply, ResponseCode};

use super::NOT_SET;
use crate::base::message::refusal::Refusal;
use crate::consume::pop::order::Place;
use crate::consume::pop::record::CheckPoint;
use crate::consume::pop::{AckError, Handle, InvisibleTime, Popper, ReceiptHandle, Redelivery, TopicKind};
use crate::produce::send::Durable;

impl Popper {
    /// Acknowledges a message, and responds. The acknowledgement may share its record with others.
    pub(crate) fn respond_to_ack(self: &Arc<Self>, request: &AckMessage<'_>, conn: &ConnHandle) -> Outcome {
        let (place, handle) = match self.check_ack(request, conn) {
            Ok(checked) => checked,
            Err(_) if self.acks_gone_message(request) => return Reply::ok().into(),
            Err(refusal) => return refusal.into(),
        };
        if !self.batches_acks(&handle) {
            let written = self.ack_offsets(place, &handle, &[request.offset]);
            return Self::respond_when_confirmed(written.map_err(|error| self.rejection(error, place, conn)));
        }
        let confirmed = self.ack_in_batch(place, &handle, request.offset);
        Outcome::Later(Box::pin(async {
            match confirmed.await {
                Ok(()) => Reply::ok(),
                Err(AckError::Rejected(refusal)) => refusal.into(),
                Err(error) => Reply::error(ResponseCode::NO_MESSAGE, error.to_string()),
            }
        }))
    }

    /// Responds when a written acknowledgement is flushed and replicated as configured.
    pub(crate) fn respond_when_confirmed(written: Result<Option<Durable>, Refusal>) -> Outcome {
        match written {
            Ok(None) => Reply::ok().into(),
            Ok(durable) => Outcome::Later(Box::pin(async {
                Popper::confirm_ack(durable).await.map_or_else(Reply::from, |()| Reply::ok())
            })),
            Err(refusal) => refusal.into(),
        }
    }

    fn acks_gone_message(&self, request: &AckMessage<'_>) -> bool {
        let place = Place { topic: &request.topic, group: &request.consumer_group, queue_id: request.queue_id };
        Handle::parse(&request.extra_info).is_ok_and(|handle| self.is_gone(place, request.offset, handle.pop_time))
    }

    fn check_ack<'r>(
        &self,
        request: &'r AckMessage<'_>,
        conn: &ConnHandle,
    ) -> Result<(Place<'r>, Handle<'r>), Refusal> {
        let (topic, queue_id, offset) = (request.topic.as_ref(), request.queue_id, request.offset);
        let (min, max) = self.offset_range(topic, queue_id, conn)?;
        let handle = Handle::parse(&request.extra_info);
        if !(handle.as_ref().map_or(min, |it| it.lowest_offset(min))..=max).contains(&offset) {
            let remark = format!("offset is illegal, key:{topic}@{queue_id}, commit:{offset}, store:{min}~{max}");
            return Err(Refusal::new(ResponseCode::NO_MESSAGE, remark));
        }
        Ok((Place { topic, group: &request.consumer_group, queue_id }, handle?))
    }

    /// Acknowledges several messages of one pop. Unknown queues and offsets are ignored, as in Java.
    ///
    /// # Errors
    /// The topic kind or the bit set is malformed, or the acknowledgement cannot be stored.
    pub(crate) fn ack_batch(
        self: &Arc<Self>,
        ack: &BatchAck,
        broker: Option<&str>,
        conn: &ConnHandle,
    ) -> Result<Option<Durable>, Refusal> {
        let illegal = |what: &str| {
            Refusal::new(ResponseCode::SYSTEM_ERROR, format!("java.lang.IllegalArgumentException: {what}"))
        };
        let kind = TopicKind::from_flag(&ack.retry).ok_or_else(|| illegal("getRetry fail, format is wrong"))?;
        let topic = kind.name(&ack.topic, &ack.group);
        self.store.check_restored(&topic, ack.queue_id)?;
        let Some(queue) = self.store.queue(&topic, ack.queue_id) else { return Ok(None) };
        let handle = Handle {
            start: ack.start,
            pop_time: ack.pop_time,
            invisible_time: ack.invisible_time,
            revive_queue: ack.revive_queue,
            kind,
            broker: broker.filter(|name| !name.trim().is_empty()).unwrap_or(&self.tables.identity.name),
        };
        let range = handle.lowest_offset(queue.min_offset())..=queue.max_offset();
        let bits = ack.offsets().ok_or_else(|| illegal("the bit set of the acknowledged messages cannot be read"))?;
        let offsets: Vec<i64> = bits.filter(|offset| range.contains(offset)).take(CheckPoint::MOST).collect();
        if offsets.is_empty() {
            return Ok(None);
        }
        let place = Place { topic: &topic, group: &ack.group, queue_id: ack.queue_id };
        self.ack_offsets(place, &handle, &offsets).map_err(|error| self.rejection(error, place, conn))
    }

    /// Changes for how long a message is invisible. Returns the parts of its new handle, and what the response waits
    /// for.
    ///
    /// # Errors
    /// The message or the handle does not exist, or the change cannot be stored.
    pub(crate) fn change_invisible_time(
        self: &Arc<Self>,
        request: &ChangeInvisibleTime<'_>,
        conn: &ConnHandle,
    ) -> Result<(ChangeInvisibleTimeResponse, Option<Durable>), Refusal> {
        let (topic, queue_id, offset) = (request.topic.as_ref(), request.queue_id, request.offset);
        let invisible_time = InvisibleTime(request.invisible_time);
        let handle = Handle::parse(&request.extra_info).map(|checkpoint| ReceiptHandle {
            group: &request.consumer_group,
            topic: topic.into(),
            queue_id,
            offset,
            checkpoint,
        });
        let response = |Handle { pop_time, invisible_time, revive_queue, .. }| ChangeInvisibleTimeResponse {
            pop_time,
            invisible_time,
            revive_qid: revive_queue,
        };
        let lowest_offset = |min| handle.as_ref().map_or(min, |it| it.checkpoint.lowest_offset(min));
        let is_stored =
            self.offset_range(topic, queue_id, conn).map(|(min, max)| (lowest_offset(min)..max).contains(&offset));
        if is_stored != Ok(true) {
            let renewed = handle.ok().and_then(|handle| self.renew_if_gone(&handle, invisible_time));
            let refusal = || is_stored.err().unwrap_or_else(|| Refusal::new(ResponseCode::NO_MESSAGE, NOT_SET));
            return renewed.map(|new| (response(new), None)).ok_or_else(refusal);
        }
        let handle = handle?;
        let redelivery = if request.suspend { Redelivery::Suspended } else { Redelivery::Retry };
        match self.renew(&handle, invisible_time, redelivery) {
            Ok((new, durable)) => Ok((response(new), durable)),
            Err(AckError::Expired) if let Some(new) = self.renew_if_gone(&handle, invisible_time) => {
                Ok((response(new), None))
            }
            Err(AckError::Expired) if handle.checkpoint.is_ordered() => {
                Ok((ChangeInvisibleTimeResponse::default(), None))
            }
            Err(AckError::Rejected(refusal)) => Err(Refusal::new(ResponseCode::SYSTEM_ERROR, refusal.remark)),
            Err(error) => Err(self.rejection(error, handle.place(), conn)),
        }
    }

    /// The minimum and maximum offset of a readable queue.
    fn offset_range(&self, topic: &str, queue_id: i32, conn: &ConnHandle) -> Result<(i64, i64), Refusal> {
        let settings = self.topic(topic)?;
        if !(0..settings.read_queue_nums).contains(&queue_id) {
            return Err(Refusal::new(ResponseCode::MESSAGE_ILLEGAL, settings.illegal_queue(queue_id, conn.peer())));
        }
        self.store.check_restored(topic, queue_id)?;
        Ok(self.store.queue(topic, queue_id).map_or((0, 0), |queue| (queue.min_offset(), queue.max_offset())))
    }

    fn rejection(&self, error: AckError, place: Place<'_>, conn: &ConnHandle) -> Refusal {
        let Place { topic, group, queue_id } = place;
        match error {
            AckError::Rejected(refusal) => refusal,
            AckError::Expired => Refusal::new(ResponseCode::NO_MESSAGE, error.to_string()),
            AckError::NotInBatch(offset) => {
                let old = self.tables.offsets.query(group, topic, queue_id).unwrap_or(-1);
                let peer = conn.peer();
                let remark = format!(
                    "offset is illegal, key:{topic}@{group}@{queue_id}, old:{old}, commit:{offset}, next:-1, /{peer}"
                );
                Refusal::new(ResponseCode::MESSAGE_ILLEGAL, remark)
            }
        }
    }
}
