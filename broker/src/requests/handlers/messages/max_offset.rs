//! GET_MAX_OFFSET (30): the maximum offset of a queue.

use std::sync::Arc;

use remoting::header::{GetMaxOffset, GetMaxOffsetResponse};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{RequestCode, ResponseCode};
use store::Store;

use crate::base::message::refusal::Refusal;
use crate::cluster::static_topics::LogicalOffsets;
use crate::consume::pull::Puller;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::GET_MAX_OFFSET,
    lane: Lane::Inline,
    replica: OnReplica::QueryMaster,
    commit: Commit::NoWait,
    access: &[Access::Topic(Names::Field("topic"), &[Action::Sub, Action::Get])],
    create: |parts| {
        Arc::new(MaxOffset { store: parts.store.clone(), puller: parts.puller.clone(), logical: parts.logical.clone() })
    },
};

/// Answers 0 for a queue that does not exist, and does not create it.
struct MaxOffset {
    store: Arc<Store>,
    puller: Arc<Puller>,
    logical: Arc<LogicalOffsets>,
}

impl Handler for MaxOffset {
    type Request<'a> = GetMaxOffset<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        self.store.catch_up();
        if let Some(mapping) = self.logical.topics.find(&request.topic, request.lo) {
            return self.logical.max(mapping, request.queue_id);
        }
        if let Err(error) = self.store.check_restored(&request.topic, request.queue_id) {
            return Refusal::from(error).into();
        }
        let offset =
            self.store.queue(&request.topic, request.queue_id).map_or(0, |queue| self.puller.max_offset(&queue));
        cx.write(ResponseCode::SUCCESS, None, &GetMaxOffsetResponse { offset }, &[])
    }
}
