//! GET_REPLICA_STATE (900004): a controller asks a candidate for its state before an election.

use std::sync::Arc;

use remoting::header::Empty;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode};

use crate::requests::handlers::access::{Access, Action};
use crate::requests::handlers::route::{Commit, OnReplica, Route};
use crate::roles::controller_link::ControllerLink;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::GET_REPLICA_STATE,
    lane: Lane::Inline,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Cluster(&[Action::Get])],
    create: |parts| Arc::new(ReplicaState(parts.controller_link.clone())),
};

struct ReplicaState(Option<Arc<ControllerLink>>);

impl Handler for ReplicaState {
    type Request<'a> = Empty;

    fn handle(&self, _: &mut Cx<'_>, _: Empty) -> Outcome {
        let state = self.0.as_ref().and_then(|link| link.replica_state());
        state.unwrap_or_else(|| Reply::error(ResponseCode::SYSTEM_ERROR, "this broker is no candidate")).into()
    }
}
