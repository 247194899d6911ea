//! QUERY_CONSUMER_OFFSET (14): the committed offset of a group in a queue.

use std::sync::Arc;

use remoting::header::{self, Empty, GROUP_CREATED_AT, HAS_OFFSETS};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Command, Reply, RequestCode, ResponseCode};
use store::queue::Bound;
use store::{Queue, ReadError, Store};

use crate::downloads;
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
    fn starts_at_first_message(&self, group: &str, queue: &Queue) -> Result<bool, ReadError> {
        let positions = self.offsets.positions(group, queue.topic());
        let is_new = positions.map_or(Ok(false), |positions| positions.is_new_queue(&self.store, queue))?;
        Ok(is_new || starts_in_memory(&self.store, queue))
    }

    /// Finds the start of a group in a queue with messages, if that needs a download or other brokers.
    async fn find_start(&self, group: &str, queue: &Queue) -> Result<Reply, Refusal> {
        match downloads::retry(&self.store, || self.starts_at_first_message(group, queue)).await? {
            true => Ok(Reply::ok().header(&header::QueryConsumerOffsetResponse { offset: queue.min_offset().max(0) })),
            false => self.ask_other_brokers(group, queue).await,
        }
    }

    /// A group that consumes the topic on another broker skips no message that is newer than the group.
    async fn ask_other_brokers(&self, group: &str, queue: &Queue) -> Result<Reply, Refusal> {
        let request = Command::request(RequestCode::SYNC_GROUP_CREATION_TIME);
        let request = request.field("consumerGroup", group).field("topic", queue.topic());
        let responses = self.logical.other_masters.query_brokers_of(queue.topic(), &self.identity.name, &request).await;
        let responses = responses.map_err(|error| {
            Refusal::new(ResponseCode::SYSTEM_BUSY, format!("the group's start depends on other brokers: {error}"))
        })?;
        let begun = responses.iter().filter(|response| response.get(HAS_OFFSETS) == Some("true"));
        let Some(created_at) = begun.filter_map(|response| response.get(GROUP_CREATED_AT)?.parse().ok()).min() else {
            return Ok(Reply::error(ResponseCode::QUERY_NOT_FOUND, NEW_GROUP_REMARK));
        };
        let search = || program::off_worker(|| self.store.try_search_offset(queue, created_at, Bound::Lower));
        let offset = downloads::retry(&self.store, search).await?;
        Ok(Reply::ok().header(&header::QueryConsumerOffsetResponse { offset: offset.max(0) }))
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
        if request.set_zero_if_not_found == Some(false) {
            let remark = "Not found, do not set to zero, maybe this group boot first";
            return cx.write(ResponseCode::QUERY_NOT_FOUND, Some(remark), &Empty, &[]);
        }
        if let Some(queue) = self.store.queue(&request.topic, queue_id) {
            match self.starts_at_first_message(&request.consumer_group, &queue) {
                Ok(true) => {
                    let offset = queue.min_offset().max(0);
                    return cx.write(ResponseCode::SUCCESS, None, &header::QueryConsumerOffsetResponse { offset }, &[]);
                }
                Ok(false) if queue.max_offset() <= queue.min_offset() => {}
                Ok(false) | Err(_) => {
                    let (handler, group) = (self.clone(), request.consumer_group.into_owned());
                    return Outcome::Later(Box::pin(async move {
                        handler.find_start(&group, &queue).await.unwrap_or_else(Reply::from)
                    }));
                }
            }
        }
        cx.write(ResponseCode::QUERY_NOT_FOUND, Some(NEW_GROUP_REMARK), &Empty, &[])
    }
}
