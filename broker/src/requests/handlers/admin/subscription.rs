//! QUERY_SUBSCRIPTION_BY_CONSUMER (345): the subscription of a connected group to a topic.

use std::sync::Arc;

use remoting::RequestCode;
use remoting::body::heartbeat::GroupSubscription;
use remoting::header::QuerySubscriptionByConsumer;
use remoting::server::{Cx, Handler, Lane, Outcome};

use crate::access::clients::Consumers;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::answers::json;
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::QUERY_SUBSCRIPTION_BY_CONSUMER,
    lane: Lane::Inline,
    replica: OnReplica::QueryMaster,
    commit: Commit::NoWait,
    access: &[
        Access::Group(Names::Field("group"), &[Action::Get]),
        Access::Topic(Names::Optional("topic"), &[Action::Get]),
    ],
    create: |parts| Arc::new(Subscription { consumers: parts.clients.consumers.clone() }),
};

/// Answers with a group's subscription, if it has one.
struct Subscription {
    consumers: Arc<Consumers>,
}

impl Handler for Subscription {
    type Request<'a> = QuerySubscriptionByConsumer<'a>;

    fn handle(&self, _: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let topic = request.topic.as_deref();
        let found = topic.and_then(|topic| self.consumers.subscription(&request.group, topic));
        json(&GroupSubscription {
            group: Some(request.group.to_string()),
            subscription_data: found.map(|found| (*found).clone()),
            topic: topic.map(str::to_owned),
        })
        .into()
    }
}
