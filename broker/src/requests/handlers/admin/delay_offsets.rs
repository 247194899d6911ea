//! GET_ALL_DELAY_OFFSET (45): the delivery offsets of the delay levels.

use std::sync::Arc;

use remoting::header::Empty;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode};

use crate::produce::schedule::Schedule;
use crate::requests::handlers::access::{Access, Action};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::GET_ALL_DELAY_OFFSET,
    lane: Lane::Blocking,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Cluster(&[Action::Get])],
    create: |parts| Arc::new(DelayOffsets(parts.schedule.clone())),
};

/// Answers with the content of `delayOffset.json`.
struct DelayOffsets(Arc<Schedule>);

impl Handler for DelayOffsets {
    type Request<'a> = Empty;

    fn handle(&self, _: &mut Cx<'_>, _: Empty) -> Outcome {
        Reply::ok().body(self.0.encode(false)).into()
    }
}
