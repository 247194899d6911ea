//! ForwardMessageToDeadLetterQueue: stores a copy of a message in its group's dead letter topic, then acknowledges it.

use std::sync::Arc;

use remoting::header::{DELETED_TOPIC, REQUIRE_COPY};
use remoting::trace::Outcome;
use remoting::{Command, RequestCode};
use store::record::{MAGIC_V1, MAGIC_V2, PHYS_OFFSET, RecordView};

use super::ack::{non_empty, subject};
use super::handle_notes::HandleNotes;
use super::request::BROKER_TIMEOUT;
use super::{Service, message, validate};
use crate::backend::{Broker, Lease, TopicKind};
use crate::proto::{Code, Status};
use crate::{Caller, Error, proto};

impl Service {
    pub(crate) async fn forward_to_dead_letter_queue(
        self: &Arc<Self>,
        caller: &Caller,
        request: proto::ForwardMessageToDeadLetterQueueRequest,
    ) -> Result<proto::ForwardMessageToDeadLetterQueueResponse, Error> {
        caller.client_id()?;
        let (topic, group) = (validate::topic(&request.topic)?, validate::group(&request.group)?);
        self.authorize_subscription(caller, group, topic, None).await?;

        let (handle, notes) = (request.receipt_handle.parse()?, HandleNotes::of(&request.receipt_handle));
        let lease =
            Lease { group: &notes.group(group), topic, lite_topic: non_empty(&request.lite_topic), handle: &handle };
        if handle.log_offset < 0 {
            return Err(Error::new(Code::InvalidReceiptHandle, "commit log offset is empty"));
        }
        let broker = self.broker_of_lease(caller, lease).await?;
        let found = check_log_offset(caller, &broker, lease).await.map_err(|error| self.lease_error(&handle, error))?;
        // Push consumers repeat the request after any error.
        if found == LeasedMessage::Deleted {
            // A message that a compaction has replaced still blocks its queue.
            return match broker.acknowledge(caller, lease).await.map_err(|error| self.lease_error(&handle, error)) {
                Err(error) if error.code != Code::InvalidReceiptHandle => Err(error),
                _ => Ok(proto::ForwardMessageToDeadLetterQueueResponse { status: Some(Status::ok()) }),
            };
        }
        // For Java's brokers, which ignore `REQUIRE_COPY`.
        if !self.consumer_group(group, Some(topic)).await?.stores_dead_letters() {
            let reason = format!("the group {group} has no dead letter topic, because its retryQueueNums is 0");
            return Err(Error::new(Code::Forbidden, reason));
        }
        forward(caller, &broker, lease, &request.message_id).await.map_err(|error| self.lease_error(&handle, error))?;
        if let Some(attempt) = notes.attempt {
            self.trace_result(caller, subject(lease, group, &request.message_id), attempt, Outcome::Failure);
        }
        Ok(proto::ForwardMessageToDeadLetterQueueResponse { status: Some(Status::ok()) })
    }
}

/// Moves a message to the dead letter topic. The commit log offset in its handle must be trustworthy.
pub(super) async fn forward(
    caller: &Caller,
    broker: &Arc<dyn Broker>,
    lease: Lease<'_>,
    message_id: &str,
) -> Result<(), Error> {
    let request = Command::request(RequestCode::CONSUMER_SEND_MSG_BACK)
        .field("offset", lease.handle.log_offset)
        .field("group", lease.group)
        .field("delayLevel", -1)
        .field("originMsgId", format_args!("{message_id:.256}"))
        .field("originTopic", lease.handle.real_topic(lease.topic, lease.group))
        .field("unitMode", false)
        .field("maxReconsumeTimes", 0)
        .field(REQUIRE_COPY, true);
    Error::check(broker.call(caller, request, BROKER_TIMEOUT).await?)?;
    broker.acknowledge(caller, lease).await
}

/// What is at the commit log offset of a valid receipt handle.
#[derive(PartialEq, Eq)]
enum LeasedMessage {
    Stored,
    /// The message has expired, was purged or deleted with its topic, or a compaction has replaced it.
    Deleted,
}

/// Checks that the commit log offset in a client's handle is that of the message which the rest of the lease names.
async fn check_log_offset(caller: &Caller, broker: &Arc<dyn Broker>, lease: Lease<'_>) -> Result<LeasedMessage, Error> {
    let Lease { group, topic, lite_topic, handle } = lease;
    let invalid = || Error::new(Code::InvalidReceiptHandle, "the receipt handle names no message of this topic");
    let topic = handle.real_topic(topic, group);
    let request = Command::request(RequestCode::VIEW_MESSAGE_BY_ID).field("topic", &topic);
    let response = broker.call(caller, request.field("offset", handle.log_offset), BROKER_TIMEOUT).await?;
    if response.get(DELETED_TOPIC) == Some(&topic) {
        return Ok(LeasedMessage::Deleted);
    }
    if response.remark.as_deref().is_some_and(|remark| remark.starts_with("can not find message")) {
        return Err(invalid());
    }
    let body = Error::check(response)?.body;
    let record = RecordView::parse(&body).map_err(|_| invalid())?;
    let is_at_position = match lite_topic {
        Some(name) => message::lite_topic(&record).is_some_and(|own| own == name),
        None => (record.queue_id(), record.queue_offset()) == (handle.queue_id, handle.offset),
    };
    // The group `a_b` with the topic `c` has the same retry topic as `a` with `b_c`.
    let origin_group = record.properties().get("ORIGIN_GROUP").filter(|_| handle.kind == TopicKind::RetryV1);
    let is_own = record.topic() == topic && origin_group.is_none_or(|origin| origin == group);
    if is_own && is_at_position && !overlaps_record(&body, handle.log_offset) {
        Ok(LeasedMessage::Stored)
    } else {
        Err(invalid())
    }
}

/// Whether another record begins inside the one at `log_offset`. A producer can put the start of a record into a body,
/// with lengths that extend it over the following messages of other topics.
fn overlaps_record(bytes: &[u8], log_offset: i64) -> bool {
    let fields = bytes.get(PHYS_OFFSET..).unwrap_or_default().windows(8);
    fields.zip(0..).skip(1).any(|(field, start)| {
        let magic = &bytes[start + 4..start + 8];
        *field == log_offset.wrapping_add(start as i64).to_be_bytes()
            && [MAGIC_V1, MAGIC_V2].iter().any(|known| *magic == known.to_be_bytes())
    })
}
