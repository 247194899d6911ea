//! GET_TOPIC_STATS_INFO (202): minimum and maximum offsets of a topic's queues.

use std::sync::Arc;

use remoting::body::fastjson::ObjectKey;
use remoting::body::message_queue::MessageQueue;
use remoting::body::topic_stats::{TopicOffset, TopicStatsTable};
use remoting::header::GetTopicStatsInfo;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode};
use store::Store;

use crate::handlers::access::{Access, Action, Names};
use crate::handlers::answers::json;
use crate::handlers::route::{Commit, OnReplica, Route};
use crate::identity::Identity;
use crate::message::refusal::Refusal;
use crate::stats::Stats;
use crate::tables::topics::TopicTable;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::GET_TOPIC_STATS_INFO,
    lane: Lane::Blocking,
    replica: OnReplica::QueryMaster,
    commit: Commit::NoWait,
    access: &[Access::Topic(Names::Field("topic"), &[Action::Get])],
    create: |parts| {
        Arc::new(TopicStatsInfo {
            identity: parts.identity.clone(),
            topics: parts.topics.clone(),
            stats: parts.stats.clone(),
            store: parts.store.clone(),
        })
    },
};

/// Answers with the offsets of all queues of a topic.
struct TopicStatsInfo {
    identity: Arc<Identity>,
    topics: Arc<TopicTable>,
    stats: Arc<Stats>,
    store: Arc<Store>,
}

impl TopicStatsInfo {
    fn queue(&self, topic: &str, id: i32) -> TopicOffset {
        let Some(queue) = self.store.queue(topic, id) else { return TopicOffset::default() };
        let max_offset = queue.max_offset().max(0);
        TopicOffset {
            last_update_timestamp: if max_offset > 0 {
                self.store.store_time_now(&queue, max_offset - 1).unwrap_or(-1)
            } else {
                0
            },
            max_offset,
            min_offset: queue.min_offset().max(0),
        }
    }
}

impl Handler for TopicStatsInfo {
    type Request<'a> = GetTopicStatsInfo<'a>;

    fn handle(&self, _: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let Some(topic) = self.topics.get(&request.topic) else {
            let remark = format!("topic[{}] not exist", request.topic);
            return Reply::error(ResponseCode::TOPIC_NOT_EXIST, remark).into();
        };
        let queues = topic.write_queue_nums.max(topic.read_queue_nums);
        if let Err(error) = (0..queues).try_for_each(|id| self.store.check_restored(&topic.topic_name, id)) {
            return Refusal::from(error).into();
        }
        let offsets = (0..queues).map(|id| {
            let queue = MessageQueue::new(&topic.topic_name, &self.identity.name, id);
            (ObjectKey(queue), self.queue(&topic.topic_name, id))
        });
        json(&TopicStatsTable { offset_table: offsets.collect(), topic_put_tps: self.stats.topic_rate(&topic.stats) })
            .into()
    }
}
