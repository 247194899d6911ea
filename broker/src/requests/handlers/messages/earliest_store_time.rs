//! GET_EARLIEST_MSG_STORETIME (32): the store time of the first message in a queue.

use std::sync::Arc;

use remoting::header::{GetEarliestMsgStoretime, GetEarliestMsgStoretimeResponse};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode};
use store::Store;

use crate::base::downloads;
use crate::base::message::refusal::Refusal;
use crate::cluster::static_topics::LogicalOffsets;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::GET_EARLIEST_MSG_STORETIME,
    lane: Lane::Blocking,
    replica: OnReplica::QueryMaster,
    commit: Commit::NoWait,
    access: &[Access::Topic(Names::Field("topic"), &[Action::Sub, Action::Get])],
    create: |parts| Arc::new(EarliestStoreTime { store: parts.store.clone(), logical: parts.logical.clone() }),
};

/// Answers -1 for a queue that does not exist or is empty.
struct EarliestStoreTime {
    store: Arc<Store>,
    logical: Arc<LogicalOffsets>,
}

impl Handler for EarliestStoreTime {
    type Request<'a> = GetEarliestMsgStoretime<'a>;

    fn handle(&self, _: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        if let Some(mapping) = self.logical.topics.find(&request.topic, request.lo) {
            return self.logical.earliest(mapping, request.queue_id);
        }
        if let Err(error) = self.store.check_restored(&request.topic, request.queue_id) {
            return Refusal::from(error).into();
        }
        let queue = self.store.queue(&request.topic, request.queue_id);
        downloads::respond(&self.store, move |store| {
            let time = queue.as_ref().map_or(Ok(None), |queue| store.try_store_time(queue, queue.min_offset()))?;
            Ok(Reply::ok().header(&GetEarliestMsgStoretimeResponse { timestamp: time.unwrap_or(-1) }))
        })
    }
}
