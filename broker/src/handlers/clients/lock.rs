//! LOCK_BATCH_MQ (41): an ordered consumer locks queues.

use std::collections::BTreeSet;
use std::sync::Arc;

use remoting::body::lock::{LockBatch, LockBatchResult};
use remoting::body::message_queue::MessageQueue;
use remoting::header::LockBatchMq;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, Request, RequestCode, ResponseCode};

use crate::clients::QueueLocks;
use crate::handlers::access::{Access, Action, Names, Unreadable};
use crate::handlers::answers::{bad_body, json};
use crate::handlers::route::{Commit, OnReplica, Route};
use crate::limits::{self, CLIENT_ID, decode_body};
use crate::message::refusal::{Refusal, no_group};
use crate::stats::now_millis;
use crate::tables::groups::Groups;
use crate::tables::static_topics::StaticTopics;
use crate::tables::topics::TopicTable;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::LOCK_BATCH_MQ,
    lane: Lane::Inline,
    replica: OnReplica::Forward,
    commit: Commit::NoWait,
    access: &[Access::Group(Names::Read(group), &[Action::Sub]), Access::Topic(Names::Read(topics), &[Action::Sub])],
    create: |parts| {
        Arc::new(Lock {
            locks: parts.clients.locks.clone(),
            groups: parts.groups.clone(),
            topics: parts.topics.clone(),
            static_topics: parts.static_topics.clone(),
        })
    },
};

/// The group in the body. UNLOCK_BATCH_MQ has the same body.
pub(super) fn group(request: &Request<'_>) -> Result<Vec<String>, Unreadable> {
    let (body, _memory) = decode_body::<LockBatch>(request.body)?;
    Ok(vec![body.consumer_group.unwrap_or_default()])
}

/// The topics of the queues in the body.
pub(super) fn topics(request: &Request<'_>) -> Result<Vec<String>, Unreadable> {
    let (body, _memory) = decode_body::<LockBatch>(request.body)?;
    let topics: BTreeSet<String> = body.mq_set.into_iter().filter_map(|queue| queue.topic).collect();
    Ok(topics.into_iter().collect())
}

/// Locks the free queues that exist, and answers with all queues that the client holds.
struct Lock {
    locks: Arc<QueueLocks>,
    groups: Arc<Groups>,
    topics: Arc<TopicTable>,
    static_topics: Arc<StaticTopics>,
}

impl Lock {
    /// Whether there is such a queue. Those of static topics are logical ones.
    fn exists(&self, queue: &MessageQueue) -> bool {
        let (topic, id) = (queue.topic.as_deref().unwrap_or_default(), queue.queue_id);
        self.topics.get(topic).is_some_and(|topic| topic.has_queue(id))
            || self.static_topics.get(topic).is_some_and(|mapping| mapping.detail().hosted_queues.contains_key(&id))
    }
}

impl Handler for Lock {
    type Request<'a> = LockBatchMq<'a>;

    fn handle(&self, cx: &mut Cx<'_>, _: Self::Request<'_>) -> Outcome {
        let (LockBatch { client_id, consumer_group, mut mq_set, .. }, _memory) = match decode_body(cx.body()) {
            Ok(body) => body,
            Err(error) => return bad_body(&error).into(),
        };
        let (group, client) = (consumer_group.unwrap_or_default(), client_id.unwrap_or_default());
        if client.len() > CLIENT_ID {
            let remark = format!("the client id is longer than {CLIENT_ID} bytes");
            return Reply::error(ResponseCode::SYSTEM_ERROR, remark).into();
        }
        // The first request of a group to a broker may be a lock.
        if self.groups.find_or_create(&group).is_none() {
            let remark = limits::explain(no_group(&group), self.groups.check_limit());
            return Reply::error(ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST, remark).into();
        }
        mq_set.retain(|queue| self.exists(queue));
        match self.locks.try_lock(&group, &client, mq_set, now_millis()) {
            (locked, Some(error)) if locked.is_empty() => Refusal::from(error).into(),
            // The client must learn which locks it holds, even if others exceeded the limit.
            (locked, Some(error)) => json(&LockBatchResult { locked }).remark(error.to_string()).into(),
            (locked, None) => json(&LockBatchResult { locked }).into(),
        }
    }
}
