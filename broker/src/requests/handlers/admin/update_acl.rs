//! AUTH_CREATE_ACL (3006) and AUTH_UPDATE_ACL (3007): adds to the policies of a user, or changes them.

use std::sync::Arc;

use remoting::RequestCode;
use remoting::header::{CreateAcl, UpdateAcl};
use remoting::server::{Cx, Handler, Lane, Outcome};

use super::user_requests::{CHANGE_ON_REPLICA, answer};
use crate::access::users::Users;
use crate::requests::handlers::access::{Access, Action};
use crate::requests::handlers::route::{Commit, Route};

pub(super) const CREATE: Route = Route {
    code: RequestCode::AUTH_CREATE_ACL,
    lane: Lane::Blocking,
    replica: CHANGE_ON_REPLICA,
    commit: Commit::Wait,
    access: &[Access::Cluster(&[Action::Update])],
    create: |parts| Arc::new(Create(parts.users.clone())),
};

pub(super) const UPDATE: Route = Route {
    code: RequestCode::AUTH_UPDATE_ACL,
    lane: Lane::Blocking,
    replica: CHANGE_ON_REPLICA,
    commit: Commit::Wait,
    access: &[Access::Cluster(&[Action::Update])],
    create: |parts| Arc::new(Update(parts.users.clone())),
};

/// Does the same as [`Update`], as in Java.
struct Create(Arc<Users>);

impl Handler for Create {
    type Request<'a> = CreateAcl<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let subject = request.subject.as_deref().unwrap_or_default();
        answer(&self.0, cx, |users, _| users.set_policies(subject, cx.body()))
    }
}

/// Changes the policies that the body has.
struct Update(Arc<Users>);

impl Handler for Update {
    type Request<'a> = UpdateAcl<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let subject = request.subject.as_deref().unwrap_or_default();
        answer(&self.0, cx, |users, _| users.set_policies(subject, cx.body()))
    }
}
