//! QUERY_CONSUMER_OFFSET (14): the committed offset of a group in a queue.

use std::sync::Arc;

use futures_util::future::join_all;
use remoting::header::{self, Empty, GROUP_CREATED_AT, HAS_OFFSETS};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Command, Reply, RequestCode, ResponseCode};
use store::{Queue, Store};

use crate::handlers::access::{Access, Action, Names};
use crate::handlers::route::{Commit, OnReplica, Route};
use crate::identity::Identity;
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
            identity: parts.identity.clone(),
            logical: parts.logical.clone(),
        })
    },
};

const NEW_GROUP_REMARK: &str = "Not found, V3_0_6_SNAPSHOT maybe this group consumer boot first";

/// Responds with the committed offset. A group without one starts at the first message if the queue is new to a topic
/// that it consumes, or if that message is still in memory; otherwise the client decides.
#[derive(Clone)]
struct QueryConsumerOffset {
    offsets: Arc<Offsets>,
    store: Arc<Store>,
    identity: Arc<Identity>,
    logical: Arc<LogicalOffsets>,
}

impl QueryConsumerOffset {
    fn initial_offset(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        let queue = self.store.queue(topic, queue_id)?;
        let is_new =
            self.offsets.positions(group, topic).is_some_and(|positions| positions.is_new_queue(&self.store, &queue));
        (is_new || starts_in_memory(&self.store, &queue)).then(|| queue.min_offset().max(0))
    }

    /// A group that consumes the topic on another broker skips no message that is newer than the group.
    async fn ask_other_brokers(self, group: String, queue: Arc<Queue>) -> Reply {
        let masters = &self.logical.other_masters;
        let brokers = masters.route(queue.topic()).await.map(|route| route.queue_datas).unwrap_or_default();
        let others = brokers.iter().map(|data| &data.broker_name).filter(|name| **name != self.identity.name);
        let request = Command::request(RequestCode::SYNC_GROUP_CREATION_TIME);
        let request = request.field("consumerGroup", group).field("topic", queue.topic());
        let responses = join_all(others.map(|name| masters.call(name, request.clone()))).await;
        let begun = responses.iter().flatten().filter(|response| response.get(HAS_OFFSETS) == Some("true"));
        match begun.filter_map(|response| response.get(GROUP_CREATED_AT)?.parse().ok()).min() {
            Some(created_at) => {
                let offset = program::off_worker(|| self.store.offset_by_time(&queue, created_at, false));
                Reply::ok().header(&header::QueryConsumerOffsetResponse { offset: offset.max(0) })
            }
            None => Reply::error(ResponseCode::QUERY_NOT_FOUND, NEW_GROUP_REMARK),
        }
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
        } else if let Some(queue) =
            self.store.queue(&request.topic, queue_id).filter(|it| it.max_offset() > it.min_offset())
        {
            return Outcome::Later(Box::pin(
                self.clone().ask_other_brokers(request.consumer_group.into_owned(), queue),
            ));
        } else {
            NEW_GROUP_REMARK
        };
        cx.write(ResponseCode::QUERY_NOT_FOUND, Some(why), &Empty, &[])
    }
}
