//! `enableTopicMessageTypeCheck` for remoting clients.

use broker::names;
use grpc::backend::{Backend, TopicType};
use remoting::{Command, RequestCode, ResponseCode};
use store::record::Properties;

use super::requests::has_short_header;
use super::session::Session;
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
    pub(super) async fn check_message_type(
        &self,
        session: &Session,
        request: &Command,
        broker: &str,
    ) -> Result<(), Failure> {
        let code = RequestCode(request.code);
        let properties = request.get(if has_short_header(code) { "i" } else { "properties" }).unwrap_or_default();
        let properties = Properties::new(properties.as_bytes());
        let actual = if code == RequestCode::RECALL_MESSAGE {
            TopicType::Delay
        } else if properties.get("TRAN_MSG").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            TopicType::Transaction
        } else {
            TYPES.iter().find(|(name, _)| properties.get(name).is_some()).map_or(TopicType::Normal, |(_, it)| *it)
        };
        let topic = topic_of(request).unwrap_or_default();
        let is_exempt = topic.starts_with(names::RETRY_PREFIX) || topic.starts_with(names::DLQ_PREFIX);
        if self.config.enable_topic_message_type_check
            && !is_exempt
            && properties.get("TRANSFER_FLAG").is_none()
            && let Ok(route) = self.remote.route(topic).await
        {
            route.topic_type.accept(actual).map_err(|remark| Failure::new(ResponseCode::MESSAGE_ILLEGAL, remark))?;
        }
        if actual == TopicType::Transaction && !is_exempt {
            session.add_transaction_broker(broker);
        }
        Ok(())
    }
}
