//! SEND_REPLY_MESSAGE (324), SEND_REPLY_MESSAGE_V2 (325): a consumer replies to a request message.

use std::sync::Arc;

use remoting::fields::FieldError;
use remoting::header::{SendMessage, SendMessageV2};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Request, RequestCode};

use crate::access::clients::Producers;
use crate::base::names;
use crate::produce::send::Sender;
use crate::requests::handlers::access::{Access, Action, Names, Unreadable};
use crate::requests::handlers::light_queues;
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::SEND_REPLY_MESSAGE,
    lane: Lane::Inline,
    replica: OnReplica::Forward,
    commit: Commit::NoWait,
    access: &[
        Access::Topic(Names::Read(|request| reply_topic(request, "topic")), &[Action::Pub]),
        Access::LightQueues(|request| light_queues::of_message(request, "topic", "properties")),
    ],
    create: |parts| Arc::new(ReplyMessage { sender: parts.sender.clone(), producers: parts.clients.producers.clone() }),
};

pub(super) const ROUTE_V2: Route = Route {
    code: RequestCode::SEND_REPLY_MESSAGE_V2,
    lane: Lane::Inline,
    replica: OnReplica::Forward,
    commit: Commit::NoWait,
    access: &[
        Access::Topic(Names::Read(|request| reply_topic(request, "b")), &[Action::Pub]),
        Access::LightQueues(|request| light_queues::of_message(request, "b", "i")),
    ],
    create: |parts| {
        Arc::new(ReplyMessageV2 { sender: parts.sender.clone(), producers: parts.clients.producers.clone() })
    },
};

/// A reply reaches the client that waits for it, so the right for any other topic is not enough.
fn reply_topic(request: &Request<'_>, field: &'static str) -> Result<Vec<String>, Unreadable> {
    let topic = request.fields.get(field).ok_or(FieldError::Missing(field))?.to_cow();
    if topic.ends_with(names::REPLY_SUFFIX) { Ok(vec![topic.into_owned()]) } else { Err(Unreadable::NoReplyTopic) }
}

/// The request with long field names.
struct ReplyMessage {
    sender: Arc<Sender>,
    producers: Arc<Producers>,
}

impl Handler for ReplyMessage {
    type Request<'a> = SendMessage<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        self.sender.answer_reply(cx, &request.into(), &self.producers)
    }
}

/// The request with field names of one letter.
struct ReplyMessageV2 {
    sender: Arc<Sender>,
    producers: Arc<Producers>,
}

impl Handler for ReplyMessageV2 {
    type Request<'a> = SendMessageV2<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        self.sender.answer_reply(cx, &request.into(), &self.producers)
    }
}
