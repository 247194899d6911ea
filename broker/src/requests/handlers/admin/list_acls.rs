//! AUTH_GET_ACL (3009) and AUTH_LIST_ACL (3010): the policies of one user, or of all.

use std::sync::Arc;

use remoting::RequestCode;
use remoting::header::{GetAcl, ListAcls};
use remoting::server::{Cx, Handler, Lane, Outcome};

use super::user_requests::answer;
use crate::access::users::Users;
use crate::requests::handlers::access::{Access, Action};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const GET: Route = Route {
    code: RequestCode::AUTH_GET_ACL,
    lane: Lane::Blocking,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Cluster(&[Action::Get])],
    create: |parts| Arc::new(Get(parts.users.clone())),
};

pub(super) const LIST: Route = Route {
    code: RequestCode::AUTH_LIST_ACL,
    lane: Lane::Blocking,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Cluster(&[Action::Get])],
    create: |parts| Arc::new(List(parts.users.clone())),
};

/// Answers with the policies of a user.
struct Get(Arc<Users>);

impl Handler for Get {
    type Request<'a> = GetAcl<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let subject = request.subject.as_deref().unwrap_or_default();
        answer(&self.0, cx, |users, _| users.get_policies(subject))
    }
}

/// Answers with the policies that pass two filters.
struct List(Arc<Users>);

impl Handler for List {
    type Request<'a> = ListAcls<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let subject = request.subject_filter.as_deref().unwrap_or_default();
        let resource = request.resource_filter.as_deref().unwrap_or_default();
        answer(&self.0, cx, |users, _| users.list_policies(subject, resource))
    }
}
