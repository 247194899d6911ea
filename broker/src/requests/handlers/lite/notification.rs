//! NOTIFICATION (200054) with `isLiteConsumer`: a client waits until one of its lite topics has messages.

use remoting::header::{Notification, NotificationResponse};
use remoting::server::{Cx, Outcome, ReplyTo};
use remoting::{Reply, ResponseCode};

use crate::access::authorization::Principal;
use crate::consume::lite::{Completion, Consumer, LiteTopics, Responder};
use crate::consume::pop::remoting::poll_timeout;
use crate::requests::handlers::answers::NOT_SET;

/// Whether a notification asks for lite topics.
pub(in crate::requests::handlers) fn is_lite(cx: &Cx<'_>) -> bool {
    cx.request().fields.get("isLiteConsumer").is_some_and(|value| value.to_cow().eq_ignore_ascii_case("true"))
}

pub(in crate::requests::handlers) fn handle(
    lite: &LiteTopics,
    cx: &Cx<'_>,
    request: &Notification<'_>,
    principal: Principal,
) -> Outcome {
    let Some(client) = cx.request().fields.get("clientId") else {
        return Reply::error(ResponseCode::INVALID_PARAMETER, "a lite consumer must send its clientId").into();
    };
    let consumer = Consumer::new(&request.topic, &request.consumer_group, &client.to_cow());
    let timeout = poll_timeout(request.poll_time);
    let completion = lite.receive(consumer, None, timeout, || Some((Box::new(Parked(cx.park()?)), principal)));
    completion.map_or(Outcome::Parked, |completion| reply(completion).into())
}

fn reply(completion: Completion) -> Reply {
    let has_msg = matches!(completion, Completion::Ready);
    let header = NotificationResponse { has_msg, polling_full: matches!(completion, Completion::Full) };
    match completion {
        Completion::Rejected(refusal) => Reply::from(refusal).header(&header),
        _ => Reply::ok().remark(NOT_SET).header(&header),
    }
}

struct Parked(ReplyTo);

impl Responder for Parked {
    fn is_open(&self) -> bool {
        self.0.is_awaited()
    }

    fn respond(self: Box<Self>, completion: Completion) {
        self.0.send(&reply(completion));
    }
}
