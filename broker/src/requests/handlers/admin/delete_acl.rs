//! AUTH_DELETE_ACL (3008): deletes the policy for a resource, or all policies of a user.

use std::sync::Arc;

use remoting::RequestCode;
use remoting::header::DeleteAcl;
use remoting::server::{Cx, Handler, Lane, Outcome};

use super::user_requests::{CHANGE_ON_REPLICA, answer};
use crate::access::users::Users;
use crate::requests::handlers::access::{Access, Action};
use crate::requests::handlers::route::{Commit, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::AUTH_DELETE_ACL,
    lane: Lane::Blocking,
    replica: CHANGE_ON_REPLICA,
    commit: Commit::Wait,
    access: &[Access::Cluster(&[Action::Update])],
    create: |parts| Arc::new(Delete(parts.users.clone())),
};

/// Deletes policies.
struct Delete(Arc<Users>);

impl Handler for Delete {
    type Request<'a> = DeleteAcl<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let subject = request.subject.as_deref().unwrap_or_default();
        let policy_type = request.policy_type.as_deref().unwrap_or_default();
        let resource = request.resource.as_deref().unwrap_or_default();
        answer(&self.0, cx, |users, _| users.delete_policies(subject, policy_type, resource))
    }
}
