//! AUTH_CREATE_USER (3001) and AUTH_UPDATE_USER (3002): creates or changes a user.

use std::sync::Arc;

use remoting::RequestCode;
use remoting::header::{CreateUser, UpdateUser};
use remoting::server::{Cx, Handler, Lane, Outcome};

use super::user_requests::{CHANGE_ON_REPLICA, answer};
use crate::access::users::Users;
use crate::requests::handlers::access::{Access, Action};
use crate::requests::handlers::route::{Commit, Route};

pub(super) const CREATE: Route = Route {
    code: RequestCode::AUTH_CREATE_USER,
    lane: Lane::Blocking,
    replica: CHANGE_ON_REPLICA,
    commit: Commit::Wait,
    access: &[Access::Cluster(&[Action::Update])],
    create: |parts| Arc::new(Create(parts.users.clone())),
};

pub(super) const UPDATE: Route = Route {
    code: RequestCode::AUTH_UPDATE_USER,
    lane: Lane::Blocking,
    replica: CHANGE_ON_REPLICA,
    commit: Commit::Wait,
    access: &[Access::Cluster(&[Action::Update])],
    create: |parts| Arc::new(Update(parts.users.clone())),
};

/// Creates the user in the body.
struct Create(Arc<Users>);

impl Handler for Create {
    type Request<'a> = CreateUser<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let name = request.username.as_deref().unwrap_or_default();
        answer(&self.0, cx, |users, by| users.create_user(by, name, cx.body()))
    }
}

/// Changes what the body has of a user.
struct Update(Arc<Users>);

impl Handler for Update {
    type Request<'a> = UpdateUser<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let name = request.username.as_deref().unwrap_or_default();
        answer(&self.0, cx, |users, by| users.update_user(by, name, cx.body()))
    }
}
