//! `enableTopicMessageTypeCheck` for remoting clients.

use broker::names;
use grpc::backend::{Backend, TopicType};
use remoting::{Command, RequestCode, ResponseCode};
use store::record::Properties;

use super::requests::has_short_header;
use super::{Failure, Gateway, topic_of};

/// The properties that give a message its type. The first that it has decides.
const TYPES: [(&str, TopicType); 7] = [
    ("DELAY", TopicType::Delay),
    ("TIMER_DELIVER_MS", TopicType::Delay),
    ("TIMER_DELAY_SEC", TopicType::Delay),
    ("TIMER_DELAY_MS", TopicType::Delay),
    ("__SHARDINGKEY", TopicType::Fifo),
    ("_SYS_MSG_PRIORITY_", TopicType::Priority),
    ("__LITE_TOPIC", TopicType::Lite),
];

impl Gateway {
    /// Rejects a send or a recall whose type is not that of its topic. The broker decides about a topic whose type is
    /// unknown, such as one that the send creates.
    pub(super) async fn check_message_type(&self, request: &Command) -> Result<(), Failure> {
        let code = RequestCode(request.code);
        let properties = properties_of(request);
        let actual = if code == RequestCode::RECALL_MESSAGE {
            TopicType::Delay
        } else if is_half_message(&properties) {
            TopicType::Transaction
        } else {
            TYPES.iter().find(|(name, _)| properties.get(name).is_some()).map_or(TopicType::Normal, |(_, it)| *it)
        };
        let topic = topic_of(request).unwrap_or_default();
        if self.config.enable_topic_message_type_check
            && !is_returned(topic)
            && properties.get("TRANSFER_FLAG").is_none()
            && let Ok(route) = self.remote.route(topic).await
        {
            route.topic_type.accept(actual).map_err(|remark| Failure::new(ResponseCode::MESSAGE_ILLEGAL, remark))?;
        }
        Ok(())
    }
}

pub(super) fn properties_of(request: &Command) -> Properties<'_> {
    let field = if has_short_header(RequestCode(request.code)) { "i" } else { "properties" };
    Properties::new(request.get(field).unwrap_or_default().as_bytes())
}

/// Whether a send begins a transaction.
pub(super) fn is_half_message(properties: &Properties<'_>) -> bool {
    properties.get("TRAN_MSG").is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// Whether a topic has messages that consumers have returned. They keep the properties of their first send.
pub(super) fn is_returned(topic: &str) -> bool {
    topic.starts_with(names::RETRY_PREFIX) || topic.starts_with(names::DLQ_PREFIX)
}
