//! CONSUME_MESSAGE_DIRECTLY (309): lets a consumer consume one message.

use std::sync::Arc;

use remoting::header::{ConsumeMessageDirectlyResult, Header};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Request, RequestCode};
use store::record::delivery;
use store::{ReadError, Store};

use super::ask_consumer;
use crate::access::clients::Consumers;
use crate::access::push;
use crate::base::message::refusal::Refusal;
use crate::metadata::tables::Tables;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::message_lookup::{NamedMessage, find_message};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::CONSUME_MESSAGE_DIRECTLY,
    lane: Lane::Blocking,
    replica: OnReplica::Forward,
    commit: Commit::NoWait,
    access: &[
        Access::Group(Names::Field("consumerGroup"), &[Action::Sub]),
        Access::Topic(Names::OfMessage(position), &[Action::Sub]),
    ],
    create: |parts| {
        Arc::new(ConsumeDirectly {
            tables: parts.tables.clone(),
            consumers: parts.clients.consumers.clone(),
            store: parts.store.clone(),
        })
    },
};

fn position(request: &Request<'_>) -> Option<u64> {
    let header = ConsumeMessageDirectlyResult::read(&request.fields).ok()?;
    physical_offset(&header.msg_id?)
}

/// Sends the message to the consumer, and returns its answer.
struct ConsumeDirectly {
    tables: Arc<Tables>,
    consumers: Arc<Consumers>,
    store: Arc<Store>,
}

impl Handler for ConsumeDirectly {
    type Request<'a> = ConsumeMessageDirectlyResult<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let group = request.consumer_group.as_ref();
        let mut fields = ask_consumer::fields(cx.request());
        fields.retain(|(name, _)| !["brokerName", "topicSysFlag", "groupSysFlag"].contains(&name.as_str()));
        fields.push(("brokerName".to_owned(), self.tables.identity.name.clone()));
        if let Some(topic) = request.topic.as_deref().and_then(|topic| self.tables.topics.get(topic)) {
            fields.push(("topicSysFlag".to_owned(), topic.topic_sys_flag.to_string()));
        }
        if let Some(settings) = self.tables.groups.find_or_create(group) {
            fields.push(("groupSysFlag".to_owned(), settings.group_sys_flag.to_string()));
        }
        let id = request.msg_id.as_deref().unwrap_or_default();
        let missing = |error| Refusal::unreadable(error, format!("there is no message {id}")).into();
        let record = match physical_offset(id).map(|at| find_message(&self.store, at.cast_signed(), None)) {
            Some(Ok(NamedMessage::Stored(record))) => record,
            Some(Ok(NamedMessage::Deleted { .. })) | None => return missing(ReadError::NoRecord),
            Some(Err(error)) => return missing(error),
        };
        let mut body = Vec::new();
        delivery::append(&record, &mut body);
        let client_id = request.client_id.as_deref().unwrap_or_default();
        let target = match ask_consumer::Target::find(&self.consumers, group, client_id) {
            Ok(target) => target,
            Err(refusal) => return refusal.into(),
        };
        Outcome::Later(Box::pin(async move {
            let answer = push::consume_directly::call(&target.client.conn, fields, body.into()).await;
            target.reply(answer)
        }))
    }
}

/// The commitlog offset in a broker's message id: the last 16 of its hexadecimal digits.
fn physical_offset(id: &str) -> Option<u64> {
    let digits = id.len().checked_sub(16).filter(|rest| matches!(rest, 16 | 40)).and_then(|start| id.get(start..))?;
    u64::from_str_radix(digits, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_in_ids() {
        assert_eq!(physical_offset("7F00000100002A9F00000000000000F6"), Some(0xF6));
        assert_eq!(physical_offset("00000000000000F6"), None);
        assert_eq!(physical_offset("7F00000100002A9F00000000000000Gx"), None);
        assert_eq!(physical_offset("\u{e9}\u{e9}7F00000100002A9F000000000000F"), None);
    }
}
