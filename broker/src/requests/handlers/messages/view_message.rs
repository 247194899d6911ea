//! VIEW_MESSAGE_BY_ID (33): the record at a position of the commitlog; the position is part of a message id.

use std::sync::Arc;

use remoting::header::{self, Header};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, Request, RequestCode, ResponseCode};
use store::record::{RecordView, delivery};
use store::{ReadError, Store, lmq};

use crate::base::message::properties::Known;
use crate::base::message::refusal::Refusal;
use crate::base::names;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::message_lookup::{NamedMessage, find_message};
use crate::requests::handlers::route::{Commit, Condition, OnReplica, Route};
use crate::wiring::parts::Parts;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::VIEW_MESSAGE_BY_ID,
    lane: Lane::Blocking,
    replica: OnReplica::QueryMasterIf(is_unreadable_here),
    commit: Commit::NoWait,
    access: &[Access::Topic(Names::OfMessage(position), &[Action::Sub, Action::Get])],
    create: |parts| Arc::new(ViewMessage { store: parts.store.clone() }),
};

fn is_unreadable_here(parts: &Parts) -> Condition {
    let store = parts.store.clone();
    Box::new(move |request| position(request).is_some_and(|position| position >= store.dispatched()))
}

fn position(request: &Request<'_>) -> Option<u64> {
    let header = header::ViewMessage::read(&request.fields).ok()?;
    u64::try_from(header.offset).ok()
}

/// Reads one record.
struct ViewMessage {
    store: Arc<Store>,
}

impl Handler for ViewMessage {
    type Request<'a> = header::ViewMessage<'a>;

    fn handle(&self, _: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let topic = request.topic.as_deref().filter(|topic| !topic.trim().is_empty());
        let remark = || format!("can not find message by the offset, {}", request.offset);
        let gone = |topic: &str| Reply::error(ResponseCode::SYSTEM_ERROR, remark()).field(header::DELETED_TOPIC, topic);
        match find_message(&self.store, request.offset, topic) {
            Ok(NamedMessage::Stored(record)) if topic.is_some_and(|topic| !belongs_to(&record, topic)) => {
                Reply::error(ResponseCode::NO_PERMISSION, "The topic does not match the message").into()
            }
            Ok(NamedMessage::Stored(record)) => {
                let mut body = Vec::new();
                delivery::append(&record, &mut body);
                Reply::ok().body(body).into()
            }
            Ok(NamedMessage::Deleted { topic }) => gone(&topic).into(),
            Err(ReadError::Expired) if let Some(topic) = topic => gone(topic).into(),
            Err(error) => Refusal::unreadable(error, remark()).into(),
        }
    }
}

/// Whether a record is stored in a topic, waits to be delivered to it, or is a retry of one of its messages.
fn belongs_to(record: &[u8], topic: &str) -> bool {
    let Ok(view) = RecordView::parse(record) else { return false };
    let property = |known: Known| view.properties().get(known.name());
    let stored = view.topic();
    stored == topic
        || names::is_internal_topic(stored) && property(Known::RealTopic) == Some(topic)
        || stored.starts_with(names::RETRY_PREFIX) && property(Known::RetryTopic) == Some(topic)
        || property(Known::InnerMultiDispatch)
            .is_some_and(|list| lmq::queues(list.as_bytes()).any(|name| name == topic))
}
