//! AUTH_GET_USER (3004) and AUTH_LIST_USER (3005): one user, or all whose names have a text.

use std::sync::Arc;

use auth::Page;
use remoting::header::{GetUser, ListUsers};
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, Text};

use super::user_requests::answer;
use crate::access::users::{PAGE_AFTER, PAGED, Users};
use crate::requests::handlers::access::{Access, Action};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const GET: Route = Route {
    code: RequestCode::AUTH_GET_USER,
    lane: Lane::Blocking,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Cluster(&[Action::Get])],
    create: |parts| Arc::new(Get(parts.users.clone())),
};

pub(super) const LIST: Route = Route {
    code: RequestCode::AUTH_LIST_USER,
    lane: Lane::Blocking,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Cluster(&[Action::Get])],
    create: |parts| Arc::new(List(parts.users.clone())),
};

/// Answers with a user.
struct Get(Arc<Users>);

impl Handler for Get {
    type Request<'a> = GetUser<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let name = request.username.as_deref().unwrap_or_default();
        answer(&self.0, cx, |users, by| users.get_user(by, name))
    }
}

/// Answers with users, or a replica with a page of them.
struct List(Arc<Users>);

impl Handler for List {
    type Request<'a> = ListUsers<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let field = |name| cx.request().fields.get(name).map(Text::to_cow);
        if field(PAGED).is_some() {
            if self.0.directory.is_none() {
                return Reply::ok().body(Page::empty_answer().body).into();
            }
            return answer(&self.0, cx, |users, by| users.list_page(by, field(PAGE_AFTER).as_deref()));
        }
        let filter = request.filter.as_deref().unwrap_or_default();
        answer(&self.0, cx, |users, by| users.list_users(by, filter))
    }
}
