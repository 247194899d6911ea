//! DELETE_TOPIC_IN_BROKER (215) and its list form (5002): an administrator deletes topics with their queues and offsets.

use std::sync::Arc;

use config::{BrokerConfig, Live};
use remoting::body::topic_list::TopicList;
use remoting::header::{self, Empty};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, Request, RequestCode, ResponseCode};

use crate::base::limits::decode_body;
use crate::metadata::tables::topics::TopicTable;
use crate::requests::handlers::access::{Access, Action, Names, Unreadable};
use crate::requests::handlers::answers::bad_body;
use crate::requests::handlers::route::{Commit, OnReplica, Route};
use crate::roles::deletion::Deleter;
use crate::wiring::parts::Parts;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::DELETE_TOPIC_IN_BROKER,
    lane: Lane::Blocking,
    replica: OnReplica::Forward,
    commit: Commit::Wait,
    access: &[Access::Topic(Names::Field("topic"), &[Action::Delete])],
    create: |parts| Arc::new(DeleteTopic::new(parts)),
};

pub(super) const LIST: Route = Route {
    code: RequestCode::DELETE_TOPIC_IN_BROKER_LIST,
    lane: Lane::Blocking,
    replica: OnReplica::Forward,
    commit: Commit::Wait,
    access: &[Access::Topic(Names::Read(topics), &[Action::Delete])],
    create: |parts| Arc::new(DeleteTopicList(DeleteTopic::new(parts))),
};

fn topics(request: &Request<'_>) -> Result<Vec<String>, Unreadable> {
    Ok(decode_body::<TopicList>(request.body)?.0.topic_list)
}

/// Deletes a topic. One that does not exist is a success, as in Java.
struct DeleteTopic {
    config: Arc<Live<BrokerConfig>>,
    topics: Arc<TopicTable>,
    deleter: Deleter,
}

/// Deletes several topics, up to the first failure.
struct DeleteTopicList(DeleteTopic);

impl Handler for DeleteTopic {
    type Request<'a> = header::DeleteTopic<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let topic = request.topic.into_owned();
        let reply = self.delete(cx, std::slice::from_ref(&topic));
        if cx.request().fields.get(header::LEAVE_ROUTE).is_none() {
            return reply.into();
        }
        let link = self.deleter.link.clone();
        Outcome::Later(Box::pin(async move {
            link.leave_route(&topic).await;
            reply
        }))
    }
}

impl Handler for DeleteTopicList {
    type Request<'a> = Empty;

    fn handle(&self, cx: &mut Cx<'_>, _: Empty) -> Outcome {
        match decode_body::<TopicList>(cx.body()) {
            Ok((list, _memory)) if !list.topic_list.is_empty() => self.0.delete(cx, &list.topic_list),
            Err(error) if !cx.body().is_empty() => bad_body(&error),
            _ => Reply::error(ResponseCode::INVALID_PARAMETER, "The specified topic list is blank."),
        }
        .into()
    }
}

impl DeleteTopic {
    fn new(parts: &Parts) -> DeleteTopic {
        DeleteTopic {
            config: parts.tables.config.clone(),
            topics: parts.tables.topics.clone(),
            deleter: parts.deleter(),
        }
    }

    /// Deletes nothing if a name is invalid.
    fn delete(&self, cx: &Cx<'_>, topics: &[String]) -> Reply {
        let protects_system_topics = self.config.load().validate_system_topic_when_update_topic;
        for topic in topics {
            if topic.trim().is_empty() {
                return Reply::error(ResponseCode::INVALID_PARAMETER, "The specified topic is blank.");
            }
            if protects_system_topics && self.topics.system.contains(topic) {
                let remark = format!("The topic[{topic}] is conflict with system topic.");
                return Reply::error(ResponseCode::INVALID_PARAMETER, remark);
            }
        }
        for topic in topics {
            tracing::info!(topic, peer = %cx.conn().client(), "an administrator deletes a topic");
            if let Err(error) = self.deleter.delete_topic(topic) {
                return Reply::error(ResponseCode::SYSTEM_ERROR, error.to_string());
            }
        }
        Reply::ok()
    }
}
