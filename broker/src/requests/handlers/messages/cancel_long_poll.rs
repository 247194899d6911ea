//! CANCEL_LONG_POLL (900008): the gRPC service cancels a pop or a notification whose client has gone.

use std::sync::Arc;

use remoting::header::GetConsumeStats;
use remoting::server::{Cx, Handler, Lane, Outcome, cancel_long_poll};
use remoting::{Reply, RequestCode};

use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::CANCEL_LONG_POLL,
    lane: Lane::Inline,
    replica: OnReplica::Forward,
    commit: Commit::NoWait,
    access: &[Access::Group(Names::Field("consumerGroup"), &[Action::Sub])],
    create: |_| Arc::new(CancelLongPoll),
};

struct CancelLongPoll;

impl Handler for CancelLongPoll {
    type Request<'a> = GetConsumeStats<'a>;

    fn handle(&self, cx: &mut Cx<'_>, _: Self::Request<'_>) -> Outcome {
        cancel_long_poll(cx.request());
        Reply::ok().into()
    }
}
