//! DELETE_TOPIC_ROUTE (900021): the broker deletes the route of a deleted topic, for a user whom the name servers reject.

use std::sync::Arc;

use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode, header};

use crate::cluster::namesrv_link::NamesrvLink;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::DELETE_TOPIC_ROUTE,
    lane: Lane::Inline,
    replica: OnReplica::Forward,
    commit: Commit::NoWait,
    access: &[Access::Topic(Names::Field("topic"), &[Action::Delete])],
    create: |parts| Arc::new(DeleteRoute(parts.link.clone())),
};

struct DeleteRoute(Arc<NamesrvLink>);

impl Handler for DeleteRoute {
    type Request<'a> = header::DeleteTopic<'a>;

    fn handle(&self, _: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let link = self.0.clone();
        let topic = request.topic.into_owned();
        Outcome::Later(Box::pin(async move {
            match link.delete_route(&topic).await {
                Ok(()) => Reply::ok(),
                Err(error) => Reply::error(ResponseCode::SYSTEM_ERROR, error.to_string()),
            }
        }))
    }
}
