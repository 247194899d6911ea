//! The permission on the topic of a stored message, for requests that a replica may forward, and with tiered storage.
//!
//! The gate cannot check it, because the message may not have reached this broker yet, or needs a download. So the
//! broker that runs the handler checks it just before.

use std::cell::Cell;
use std::sync::Arc;

use remoting::RequestCode;
use remoting::server::{Cx, Outcome};
use store::Store;

use super::access::{Access, Names, needs};
use super::admission::respond_to_rejection;
use super::gate::prefer_javas_action;
use super::route::{OnReplica, Route};
use crate::access::authorization::{Authorizer, Operation, Scope, topic_of_message};
use crate::access::users::Users;
use crate::metadata::tables::topics::TopicTable;
use crate::wiring::parts::Parts;

/// What applies if this broker has no message at the request's position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IfMissing {
    NeedsAllTopics,
    /// The request is about to be forwarded.
    LeaveToMaster,
}

pub(super) struct MessageRights {
    access: Vec<Access>,
    authorizer: Authorizer,
    users: Arc<Users>,
    store: Arc<Store>,
    topics: Arc<TopicTable>,
}

impl MessageRights {
    /// Whether this row of a route is checked here instead of in the gate.
    pub(super) fn covers(route: &Route, access: &Access, parts: &Parts) -> bool {
        (parts.store.is_tiered() || MessageRights::depends_on_role(route, parts))
            && matches!(access, Access::Topic(Names::OfMessage(_), _))
    }

    /// Whether a replica may forward the requests of a route.
    pub(super) fn depends_on_role(route: &Route, parts: &Parts) -> bool {
        parts.send_relay.is_some() && !matches!(route.replica, OnReplica::Serve)
    }

    pub(super) fn of(route: &Route, parts: &Parts) -> Option<MessageRights> {
        let access: Vec<_> =
            route.access.iter().filter(|it| MessageRights::covers(route, it, parts)).copied().collect();
        (!access.is_empty()).then(|| MessageRights {
            access,
            authorizer: Authorizer::new(
                &parts.tables.identity.cluster,
                parts.quotas.clone(),
                parts.tables.topics.clone(),
            ),
            users: parts.users.clone(),
            store: parts.store.clone(),
            topics: parts.tables.topics.clone(),
        })
    }

    /// Returns the response to a request that is denied.
    pub(super) fn check(&self, cx: &Cx<'_>, if_missing: IfMissing) -> Option<Outcome> {
        let (conn, request) = (cx.conn(), cx.request());
        let principal = self.users.checks.are_on().then(|| self.users.principal(conn, request))?;
        if !principal.is_restricted() && !principal.has_failed() && !self.access.iter().any(Access::is_change) {
            return None;
        }
        let is_found = Cell::new(false);
        let topic_at = |position| topic_of_message(&self.store, &self.topics, position).inspect(|_| is_found.set(true));
        let mut resources = needs(&self.access, request, &topic_at);
        resources
            .iter_mut()
            .for_each(|resources| prefer_javas_action(&principal, RequestCode(request.code), resources));
        if !is_found.get() && if_missing == IfMissing::LeaveToMaster {
            return None;
        }
        let operation = Operation::new(resources.as_deref().map_or(Scope::Malformed, Scope::Resources), None);
        self.authorizer
            .authorize(&principal, &operation)
            .err()
            .map(|denial| respond_to_rejection(conn, request, denial))
    }
}
