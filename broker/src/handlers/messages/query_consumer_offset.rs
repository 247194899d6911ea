//! QUERY_CONSUMER_OFFSET (14): the committed offset of a group in a queue.

use std::sync::Arc;

use remoting::header::{self, Empty};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{RequestCode, ResponseCode};
use store::Store;

use crate::handlers::access::{Access, Action, Names};
use crate::handlers::route::{Commit, OnReplica, Route};
use crate::message::refusal::Refusal;
use crate::pull::starts_in_memory;
use crate::static_topics::LogicalOffsets;
use crate::tables::offsets::Offsets;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::QUERY_CONSUMER_OFFSET,
    lane: Lane::Inline,
    replica: OnReplica::QueryMaster,
    commit: Commit::NoWait,
    access: &[
        Access::Group(Names::Field("consumerGroup"), &[Action::Sub, Action::Get]),
        Access::Topic(Names::Field("topic"), &[Action::Sub, Action::Get]),
    ],
    create: |parts| {
        Arc::new(QueryConsumerOffset {
            offsets: parts.offsets.clone(),
            store: parts.store.clone(),
            logical: parts.logical.clone(),
        })
    },
};

/// Responds with the committed offset. A group without one starts at the first message if the queue is new to a topic
/// that it consumes, or if that message is still in memory; otherwise the client decides.
struct QueryConsumerOffset {
    offsets: Arc<Offsets>,
    store: Arc<Store>,
    logical: Arc<LogicalOffsets>,
}

impl QueryConsumerOffset {
    fn initial_offset(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        let queue = self.store.queue(topic, queue_id)?;
        let is_new =
            self.offsets.positions(group, topic).is_some_and(|positions| positions.is_new_queue(&self.store, &queue));
        (is_new || starts_in_memory(&self.store, &queue)).then(|| queue.min_offset().max(0))
    }
}

impl Handler for QueryConsumerOffset {
    type Request<'a> = header::QueryConsumerOffset<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let mut queue_id = request.queue_id;
        if let Some(mapping) = self.logical.topics.find(&request.topic, request.lo) {
            match self.logical.query(mapping, &request) {
                Ok(outcome) => return outcome,
                Err(ours) => queue_id = ours,
            }
        }
        let committed = self.offsets.query(&request.consumer_group, &request.topic, queue_id);
        if let Some(offset) = committed.filter(|offset| *offset >= 0) {
            return cx.write(ResponseCode::SUCCESS, None, &header::QueryConsumerOffsetResponse { offset }, &[]);
        }
        if let Err(error) = self.store.check_restored(&request.topic, queue_id) {
            return Refusal::from(error).into();
        }
        let why = if request.set_zero_if_not_found == Some(false) {
            "Not found, do not set to zero, maybe this group boot first"
        } else if let Some(offset) = self.initial_offset(&request.consumer_group, &request.topic, queue_id) {
            return cx.write(ResponseCode::SUCCESS, None, &header::QueryConsumerOffsetResponse { offset }, &[]);
        } else {
            "Not found, V3_0_6_SNAPSHOT maybe this group consumer boot first"
        };
        cx.write(ResponseCode::QUERY_NOT_FOUND, Some(why), &Empty, &[])
    }
}
