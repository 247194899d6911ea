//! INVOKE_BROKER_TO_GET_CONSUMER_STATUS (223): the offsets that the members of a group report themselves.

use std::sync::Arc;

use remoting::body::offset_table::ConsumerStatus;
use remoting::header::GetConsumerStatus;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode};

use super::ask_consumer;
use crate::access::clients::{Client, Consumers};
use crate::access::push;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::answers::{NOT_SET, json};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::INVOKE_BROKER_TO_GET_CONSUMER_STATUS,
    lane: Lane::Inline,
    replica: OnReplica::QueryMaster,
    commit: Commit::NoWait,
    access: &[
        Access::Topic(Names::Field("topic"), &[Action::Get]),
        Access::Group(Names::Field("group"), &[Action::Get]),
    ],
    create: |parts| Arc::new(ConsumerStatusOf { consumers: parts.clients.consumers.clone() }),
};

/// Asks all members one after the other, or a single one.
struct ConsumerStatusOf {
    consumers: Arc<Consumers>,
}

impl Handler for ConsumerStatusOf {
    type Request<'a> = GetConsumerStatus<'a>;

    fn handle(&self, _: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let group = request.group.as_ref();
        let Some(membership) = self.consumers.membership(group) else {
            let remark = format!("No Any Consumer online in the consumer group: [{group}]");
            return Reply::error(ResponseCode::SYSTEM_ERROR, remark).into();
        };
        let only = request.client_addr.as_deref().filter(|id| !id.trim().is_empty());
        let mut asked: Vec<Client> = Vec::new();
        for member in membership.members {
            if let Err(refusal) = ask_consumer::check_knows_status(&member.client) {
                return refusal.into();
            }
            if only.is_none_or(|id| *id == *member.client.id) {
                asked.push(member.client);
            }
        }
        let command = push::consumer_status::command(group, &request.topic);
        Outcome::Later(Box::pin(async move {
            let mut status = ConsumerStatus::default();
            for client in asked {
                if let Some(table) = push::consumer_status::call(&client.conn, command.clone()).await {
                    status.consumer_table.insert(client.id.to_string(), table);
                }
            }
            json(&status).remark(NOT_SET)
        }))
    }
}
