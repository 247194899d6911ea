//! ACK_MESSAGE (200051) and CHANGE_MESSAGE_INVISIBLETIME (200053) with the field `liteTopic`.

use remoting::header::{AckMessage, ChangeInvisibleTime, ChangeInvisibleTimeResponse};
use remoting::server::Outcome;
use remoting::{Reply, ResponseCode};

use crate::base::message::refusal::Refusal;
use crate::consume::lite::{LiteHandle, LiteTopics};
use crate::consume::pop::{AckError, Handle, ORDERED, Popper, Redelivery};
use crate::produce::send::Durable;
use crate::requests::handlers::answers::NOT_SET;

/// Returns what the response waits for. `None`: the message belongs to no lite topic.
pub(in crate::requests::handlers) fn acknowledge(
    lite: &LiteTopics,
    request: &AckMessage<'_>,
) -> Option<Result<Option<Durable>, Refusal>> {
    let AckMessage { consumer_group: group, topic: parent, offset, .. } = request;
    let lite_topic = request.lite_topic.as_deref().filter(|name| !name.trim().is_empty())?;
    Some(pop_time(&request.extra_info, request.queue_id).and_then(|pop_time| {
        lite.acknowledge(LiteHandle { group, parent, lite_topic, offset: *offset, pop_time }).map_err(rejection)
    }))
}

/// `None`: the message belongs to no lite topic.
pub(in crate::requests::handlers) fn change_visibility(
    lite: &LiteTopics,
    request: &ChangeInvisibleTime<'_>,
) -> Option<Outcome> {
    let ChangeInvisibleTime { consumer_group: group, topic: parent, offset, .. } = request;
    let lite_topic = request.lite_topic.as_deref().filter(|name| !name.trim().is_empty())?;
    let changed = pop_time(&request.extra_info, request.queue_id).and_then(|pop_time| {
        let handle = LiteHandle { group, parent, lite_topic, offset: *offset, pop_time };
        let redelivery = if request.suspend { Redelivery::Suspended } else { Redelivery::Retry };
        let (visible_at, durable) =
            lite.change_visibility(handle, request.invisible_time, redelivery).map_err(rejection)?;
        let response = |at: i64| ChangeInvisibleTimeResponse {
            pop_time,
            invisible_time: at.saturating_sub(pop_time),
            revive_qid: ORDERED,
        };
        Ok((Reply::ok().remark(NOT_SET).header(&visible_at.map(response).unwrap_or_default()), durable))
    });
    Some(match changed {
        Ok((reply, None)) => reply.into(),
        Ok((reply, durable)) => Outcome::Later(Box::pin(async {
            Popper::await_checkpoint(durable).await;
            reply
        })),
        Err(refusal) => Reply::from(refusal).header(&ChangeInvisibleTimeResponse::default()).into(),
    })
}

fn pop_time(extra_info: &str, queue_id: i32) -> Result<i64, Refusal> {
    let handle = Handle::parse(extra_info)?;
    match queue_id == 0 && handle.is_ordered() {
        true => Ok(handle.pop_time),
        false => Err(Refusal::new(ResponseCode::INVALID_PARAMETER, "the receipt handle is not that of a lite topic")),
    }
}

fn rejection(error: AckError) -> Refusal {
    match error {
        AckError::Rejected(refusal) => refusal,
        AckError::Expired => Refusal::new(ResponseCode::NO_MESSAGE, error.to_string()),
        AckError::NotInBatch(_) => Refusal::new(ResponseCode::MESSAGE_ILLEGAL, error.to_string()),
    }
}
