//! GET_ROUTEINFO_BY_TOPIC (105): only on `remotingListenPort`, which clients use as their name server.

use std::sync::Arc;

use auth::{ACCESS_KEY, SIGNATURE};
use remoting::header::Empty;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Command, Reply, RequestCode, ResponseCode};

use super::access::{Access, Action, Names};
use super::route::{Commit, OnReplica, Route};
use crate::cluster::namesrv_link::NamesrvLink;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::GET_ROUTEINFO_BY_TOPIC,
    lane: Lane::Inline,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Topic(Names::Field("topic"), &[Action::Pub, Action::Sub, Action::Get])],
    create: |parts| Arc::new(TopicRoute { link: parts.link.clone() }),
};

/// Forwards the query to a name server. It keeps the client's version, on which the JSON dialect depends.
struct TopicRoute {
    link: Arc<NamesrvLink>,
}

impl Handler for TopicRoute {
    type Request<'a> = Empty;

    fn handle(&self, cx: &mut Cx<'_>, _: Empty) -> Outcome {
        let mut query = Command { flag: 0, ..Command::from(cx.request()) };
        query.fields.retain(|(name, _)| name != ACCESS_KEY && name != SIGNATURE);
        let fields = query.fields.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
        let bytes = fields + query.body.len() + query.remark.as_ref().map_or(0, String::len);
        let Some(held) = cx.hold(bytes) else {
            return Reply::error(ResponseCode::SYSTEM_BUSY, "too many route queries are in progress").into();
        };
        let link = self.link.clone();
        Outcome::Later(Box::pin(async move {
            let _held = held;
            match link.servers.ask(&query).await {
                Ok(response) => response.into(),
                Err(error) => Reply::error(ResponseCode::SYSTEM_ERROR, format!("no name server responds: {error}")),
            }
        }))
    }
}
