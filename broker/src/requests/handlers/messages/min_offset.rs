//! GET_MIN_OFFSET (31): the minimum offset of a queue.

use std::sync::Arc;

use remoting::header::{GetMinOffset, GetMinOffsetResponse};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{RequestCode, ResponseCode};
use store::Store;

use crate::base::message::refusal::Refusal;
use crate::cluster::static_topics::LogicalOffsets;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::GET_MIN_OFFSET,
    lane: Lane::Inline,
    replica: OnReplica::QueryMaster,
    commit: Commit::NoWait,
    access: &[Access::Topic(Names::Field("topic"), &[Action::Sub, Action::Get])],
    create: |parts| Arc::new(MinOffset { store: parts.store.clone(), logical: parts.logical.clone() }),
};

/// Does not create a queue that does not exist.
struct MinOffset {
    store: Arc<Store>,
    logical: Arc<LogicalOffsets>,
}

impl Handler for MinOffset {
    type Request<'a> = GetMinOffset<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        if let Some(mapping) = self.logical.topics.find(&request.topic, request.lo) {
            return self.logical.min(mapping, request.queue_id);
        }
        if let Err(error) = self.store.check_restored(&request.topic, request.queue_id) {
            return Refusal::from(error).into();
        }
        let offset = self.store.min_offset(&request.topic, request.queue_id);
        cx.write(ResponseCode::SUCCESS, None, &GetMinOffsetResponse { offset }, &[])
    }
}
