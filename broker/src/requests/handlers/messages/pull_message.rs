//! PULL_MESSAGE (11), LITE_PULL_MESSAGE (361): a consumer pulls messages from a queue, and may wait for them.

use std::sync::Arc;

use remoting::RequestCode;
use remoting::header::{Header, PullMessage};
use remoting::server::{Cx, Handler, Lane, Outcome};

use crate::access::users::Users;
use crate::consume::pull::Puller;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::route::{Commit, Condition, OnReplica, Route};
use crate::wiring::parts::Parts;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::PULL_MESSAGE,
    lane: Lane::Inline,
    replica: OnReplica::PreferMasterIf(needs_master),
    commit: Commit::NoWait,
    access: &[
        Access::Group(Names::Field("consumerGroup"), &[Action::Sub]),
        Access::Topic(Names::Field("topic"), &[Action::Sub]),
    ],
    create: |parts| Arc::new(Pull { puller: parts.puller.clone(), users: parts.users.clone(), lite: false }),
};

pub(super) const LITE: Route = Route {
    code: RequestCode::LITE_PULL_MESSAGE,
    lane: Lane::Inline,
    replica: OnReplica::PreferMasterIf(needs_master),
    commit: Commit::NoWait,
    access: &[
        Access::Group(Names::Field("consumerGroup"), &[Action::Sub]),
        Access::Topic(Names::Field("topic"), &[Action::Sub]),
    ],
    create: |parts| Arc::new(Pull { puller: parts.puller.clone(), users: parts.users.clone(), lite: true }),
};

fn needs_master(parts: &Parts) -> Condition {
    let puller = parts.puller.clone();
    Box::new(move |request| PullMessage::read(&request.fields).is_ok_and(|header| puller.needs_master(&header)))
}

/// Handles pulls.
struct Pull {
    puller: Arc<Puller>,
    users: Arc<Users>,
    lite: bool,
}

impl Handler for Pull {
    type Request<'a> = PullMessage<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let (conn, frame) = (cx.conn(), cx.request());
        self.puller.answer_pull_as(cx, &request, self.lite, &|| self.users.principal(conn, frame))
    }
}
