//! POP_MESSAGE (200050): the broker selects messages for a consumer.

use std::sync::Arc;

use remoting::RequestCode;
use remoting::header::PopMessage;
use remoting::server::{Cx, Handler, Lane, Outcome};

use crate::access::users::Users;
use crate::consume::pop::Popper;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::POP_MESSAGE,
    lane: Lane::Inline,
    replica: OnReplica::Forward,
    commit: Commit::NoWait,
    access: &[
        Access::Group(Names::Field("consumerGroup"), &[Action::Sub]),
        Access::Topic(Names::Field("topic"), &[Action::Sub]),
    ],
    create: |parts| Arc::new(Pop { users: parts.users.clone(), popper: parts.popper.clone() }),
};

struct Pop {
    users: Arc<Users>,
    popper: Arc<Popper>,
}

impl Handler for Pop {
    type Request<'a> = PopMessage<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        self.popper.handle_pop(cx, &request, |cx| self.users.principal(cx.conn(), cx.request()))
    }
}
