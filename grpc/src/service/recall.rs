//! RecallMessage: cancels a scheduled message.

use std::sync::Arc;

use auth::Action;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use remoting::header::RecallMessage;
use remoting::trace::Step;
use remoting::{Command, RequestCode};

use super::request::BROKER_TIMEOUT;
use super::trace::{PRODUCER_GROUP, Subject};
use super::{Service, validate};
use crate::backend::TopicType;
use crate::proto::{self, Code, Status};
use crate::{Caller, Error};

/// A handle has a topic, a broker name and a message id, which is a property.
const MAX_HANDLE_LENGTH: usize = 64 * 1024;

impl Service {
    pub(crate) async fn recall_message(
        self: &Arc<Self>,
        caller: &Caller,
        request: proto::RecallMessageRequest,
    ) -> Result<proto::RecallMessageResponse, Error> {
        let topic = validate::topic(&request.topic)?;
        self.authorize_topic(caller, topic, &[Action::Pub]).await?;
        self.check_message_type(&*self.backend.route(topic).await?, TopicType::Delay)?;
        // The code is that of Java's proxy.
        let name = broker_of_handle(&request.recall_handle)
            .ok_or_else(|| Error::new(Code::InternalServerError, "recall handle is invalid"))?;
        // The broker checks that the handle belongs to the topic.
        let header = RecallMessage {
            bname: Some(name.as_str().into()),
            topic: topic.into(),
            recall_handle: request.recall_handle.as_str().into(),
            ..RecallMessage::default()
        };
        let recall = Command::request(RequestCode::RECALL_MESSAGE).header(&header);
        let broker = self.backend.broker(&name, topic).await?;
        let response = Error::check(broker.call(caller, recall, BROKER_TIMEOUT).await?)?;
        let message_id = response.get("msgId").unwrap_or_default().to_owned();
        if self.backend.is_traced(topic) {
            let subject = Subject { broker: &name, topic, group: PRODUCER_GROUP, message_id: &message_id, keys: "" };
            self.trace(caller, subject, store::clock::now_millis(), Step::Recalled);
        }
        Ok(proto::RecallMessageResponse { status: Some(Status::ok()), message_id })
    }
}

/// A handle is `v1 topic broker time id` in URL-safe Base64.
fn broker_of_handle(handle: &str) -> Option<String> {
    if handle.len() > MAX_HANDLE_LENGTH {
        return None;
    }
    let text = String::from_utf8(URL_SAFE_NO_PAD.decode(handle.trim_end_matches('=')).ok()?).ok()?;
    match text.splitn(5, ' ').collect::<Vec<_>>()[..] {
        ["v1", _, broker, _, _] => Some(broker.to_owned()),
        _ => None,
    }
}
