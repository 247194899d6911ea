//! BATCH_ACK_MESSAGE (200151): acknowledges messages of several pops.

use std::sync::Arc;

use remoting::body::batch_ack::BatchAckRequest;
use remoting::body::fastjson;
use remoting::header::Empty;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, Request, RequestCode, ResponseCode};

use crate::consume::pop::Popper;
use crate::requests::handlers::access::{Access, Action, Names, Unreadable};
use crate::requests::handlers::answers::bad_body;
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::BATCH_ACK_MESSAGE,
    lane: Lane::Inline,
    replica: OnReplica::Forward,
    commit: Commit::NoWait,
    access: &[Access::Group(Names::Read(groups), &[Action::Sub]), Access::Topic(Names::Read(topics), &[Action::Sub])],
    create: |parts| Arc::new(BatchAck { popper: parts.popper.clone() }),
};

fn groups(request: &Request<'_>) -> Result<Vec<String>, Unreadable> {
    Ok(acks(request.body)?.acks.into_iter().flatten().map(|ack| ack.group).collect())
}

fn topics(request: &Request<'_>) -> Result<Vec<String>, Unreadable> {
    Ok(acks(request.body)?.acks.into_iter().flatten().map(|ack| ack.topic).collect())
}

fn acks(body: &[u8]) -> Result<BatchAckRequest, fastjson::JsonError> {
    if body.is_empty() { Ok(BatchAckRequest::default()) } else { fastjson::from_slice(body) }
}

struct BatchAck {
    popper: Arc<Popper>,
}

impl Handler for BatchAck {
    type Request<'a> = Empty;

    fn handle(&self, cx: &mut Cx<'_>, _: Empty) -> Outcome {
        let request = match acks(cx.body()) {
            Ok(request) => request,
            Err(error) => return bad_body(&error).into(),
        };
        let acks = request.acks.unwrap_or_default();
        if acks.is_empty() {
            return Reply::code(ResponseCode::NO_MESSAGE).into();
        }
        let mut durable = None;
        for ack in &acks {
            match self.popper.ack_batch(ack, request.broker_name.as_deref(), cx.conn()) {
                // A later record covers the earlier ones.
                Ok(stored) => durable = stored.or(durable),
                Err(refusal) => return refusal.into(),
            }
        }
        Popper::respond_when_confirmed(Ok(durable))
    }
}
