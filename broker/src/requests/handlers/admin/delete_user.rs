//! AUTH_DELETE_USER (3003): deletes a user with all policies.

use std::sync::Arc;

use remoting::RequestCode;
use remoting::header::DeleteUser;
use remoting::server::{Cx, Handler, Lane, Outcome};

use super::user_requests::{CHANGE_ON_REPLICA, answer};
use crate::access::users::Users;
use crate::requests::handlers::access::{Access, Action};
use crate::requests::handlers::route::{Commit, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::AUTH_DELETE_USER,
    lane: Lane::Blocking,
    replica: CHANGE_ON_REPLICA,
    commit: Commit::Wait,
    access: &[Access::Cluster(&[Action::Update])],
    create: |parts| Arc::new(Delete(parts.users.clone())),
};

/// Deletes a user.
struct Delete(Arc<Users>);

impl Handler for Delete {
    type Request<'a> = DeleteUser<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let name = request.username.as_deref().unwrap_or_default();
        answer(&self.0, cx, |users, by| users.delete_user(by, name))
    }
}
