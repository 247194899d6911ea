//! SEND_MESSAGE (10), SEND_MESSAGE_V2 (310), SEND_BATCH_MESSAGE (320): a producer sends a message or a batch.

use std::sync::Arc;

use remoting::RequestCode;
use remoting::header::{SendMessage, SendMessageV2};
use remoting::server::{Cx, Handler, Lane, Outcome};

use crate::handlers::access::{Access, Action, Names};
use crate::handlers::light_queues;
use crate::handlers::route::{Commit, OnReplica, Route};
use crate::send::Sender;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::SEND_MESSAGE,
    lane: Lane::Inline,
    replica: OnReplica::Forward,
    commit: Commit::NoWait,
    access: &[
        Access::Topic(Names::Field("topic"), &[Action::Pub]),
        Access::LightQueues(|request| light_queues::of_send(request, "topic", "properties", "batch")),
    ],
    create: |parts| Arc::new(Send { sender: parts.sender.clone() }),
};

pub(super) const ROUTE_V2: Route = Route {
    code: RequestCode::SEND_MESSAGE_V2,
    lane: Lane::Inline,
    replica: OnReplica::Forward,
    commit: Commit::NoWait,
    access: &[
        Access::Topic(Names::Field("b"), &[Action::Pub]),
        Access::LightQueues(|request| light_queues::of_send(request, "b", "i", "m")),
    ],
    create: |parts| Arc::new(SendV2 { sender: parts.sender.clone() }),
};

pub(super) const BATCH: Route = Route {
    code: RequestCode::SEND_BATCH_MESSAGE,
    lane: Lane::Inline,
    replica: OnReplica::Forward,
    commit: Commit::NoWait,
    access: ROUTE_V2.access,
    create: ROUTE_V2.create,
};

/// The request with long field names.
struct Send {
    sender: Arc<Sender>,
}

impl Handler for Send {
    type Request<'a> = SendMessage<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        self.sender.answer_send(cx, request.into())
    }
}

/// The request with field names of one letter; a batch is one of its fields.
struct SendV2 {
    sender: Arc<Sender>,
}

impl Handler for SendV2 {
    type Request<'a> = SendMessageV2<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        self.sender.answer_send(cx, request.into())
    }
}
