//! DELETE_TOPIC_IN_BROKER (215): an administrator deletes a topic with its queues and offsets.

use std::sync::Arc;

use config::{BrokerConfig, Live};
use remoting::header;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode};

use crate::deletion::Deleter;
use crate::handlers::access::{Access, Action, Names};
use crate::handlers::route::Route;
use crate::tables::topics::TopicTable;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::DELETE_TOPIC_IN_BROKER,
    lane: Lane::Blocking,
    access: &[Access::Topic(Names::Field("topic"), &[Action::Delete])],
    create: |parts| {
        Arc::new(DeleteTopic { config: parts.config.clone(), topics: parts.topics.clone(), deleter: parts.deleter() })
    },
};

/// Deletes a topic. One that does not exist is a success, as in Java.
struct DeleteTopic {
    config: Arc<Live<BrokerConfig>>,
    topics: Arc<TopicTable>,
    deleter: Deleter,
}

impl Handler for DeleteTopic {
    type Request<'a> = header::DeleteTopic<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let topic = request.topic.as_ref();
        tracing::info!(topic, peer = %cx.conn().client(), "an administrator deletes a topic");
        let refuse = |remark: String| Reply::error(ResponseCode::INVALID_PARAMETER, remark).into();
        if topic.trim().is_empty() {
            return refuse("The specified topic is blank.".to_owned());
        }
        let config = self.config.load();
        if config.validate_system_topic_when_update_topic && self.topics.system.contains(topic) {
            return refuse(format!("The topic[{topic}] is conflict with system topic."));
        }
        match self.deleter.delete_topic(topic) {
            Ok(()) => Reply::ok().into(),
            Err(error) => Reply::error(ResponseCode::SYSTEM_ERROR, error.to_string()).into(),
        }
    }
}
