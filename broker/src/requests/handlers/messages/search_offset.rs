//! SEARCH_OFFSET_BY_TIMESTAMP (29): the offset of a queue for a time.

use std::sync::Arc;

use remoting::header::{self, SearchOffsetResponse};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{BoundaryType, Reply, RequestCode};
use store::Store;
use store::queue::Bound;

use crate::base::downloads;
use crate::base::message::refusal::Refusal;
use crate::cluster::static_topics::LogicalOffsets;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::SEARCH_OFFSET_BY_TIMESTAMP,
    lane: Lane::Blocking,
    replica: OnReplica::QueryMaster,
    commit: Commit::NoWait,
    access: &[Access::Topic(Names::Field("topic"), &[Action::Sub, Action::Get])],
    create: |parts| Arc::new(SearchOffset { store: parts.store.clone(), logical: parts.logical.clone() }),
};

/// Answers 0 for a queue that does not exist, and does not create it.
struct SearchOffset {
    store: Arc<Store>,
    logical: Arc<LogicalOffsets>,
}

impl Handler for SearchOffset {
    type Request<'a> = header::SearchOffset<'a>;

    fn handle(&self, _: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        self.store.catch_up();
        if let Some(mapping) = self.logical.topics.find(&request.topic, request.lo) {
            return self.logical.search(mapping, &request);
        }
        if let Err(error) = self.store.check_restored(&request.topic, request.queue_id) {
            return Refusal::from(error).into();
        }
        let bound = if request.boundary_type == Some(BoundaryType::Upper) { Bound::Upper } else { Bound::Lower };
        let queue = match request.lite_topic.as_deref().filter(|topic| !topic.trim().is_empty()) {
            None => self.store.queue(&request.topic, request.queue_id),
            Some(_) => None,
        };
        let timestamp = request.timestamp;
        downloads::respond(&self.store, move |store| {
            let offset = queue.as_ref().map_or(Ok(0), |queue| store.try_search_offset(queue, timestamp, bound))?;
            Ok(Reply::ok().header(&SearchOffsetResponse { offset }))
        })
    }
}
