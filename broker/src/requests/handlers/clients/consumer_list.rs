//! GET_CONSUMER_LIST_BY_GROUP (38): the members of a group, for rebalancing.

use std::sync::Arc;

use remoting::body::consumer_list::ConsumerList;
use remoting::header::GetConsumerListByGroup;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode};

use crate::access::clients::Consumers;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::answers::json;
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::GET_CONSUMER_LIST_BY_GROUP,
    lane: Lane::Inline,
    replica: OnReplica::PreferMaster,
    commit: Commit::NoWait,
    access: &[Access::Group(Names::Field("consumerGroup"), &[Action::Sub, Action::Get])],
    create: |parts| Arc::new(ListConsumers { consumers: parts.clients.consumers.clone() }),
};

/// Answers with the client ids of a group's members.
struct ListConsumers {
    consumers: Arc<Consumers>,
}

impl Handler for ListConsumers {
    type Request<'a> = GetConsumerListByGroup<'a>;

    fn handle(&self, _: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        match self.consumers.rebalancing_ids(&request.consumer_group) {
            Some(consumer_id_list) => json(&ConsumerList { consumer_id_list }).into(),
            None => {
                let remark = format!("no consumer for this group, {}", request.consumer_group);
                Reply::error(ResponseCode::SYSTEM_ERROR, remark).into()
            }
        }
    }
}
