//! DELETE_SUBSCRIPTIONGROUP (207): an administrator deletes a group.

use std::sync::Arc;

use remoting::header::DeleteSubscriptionGroup;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode, ResponseCode};

use crate::deletion::Deleter;
use crate::handlers::access::{Access, Action, Names};
use crate::handlers::route::Route;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::DELETE_SUBSCRIPTIONGROUP,
    lane: Lane::Blocking,
    access: &[Access::Group(Names::Field("groupName"), &[Action::Delete])],
    create: |parts| Arc::new(DeleteGroup { deleter: parts.deleter() }),
};

/// Deletes a group, and its offsets and retries when asked to. One that does not exist is a success, as in Java.
struct DeleteGroup {
    deleter: Deleter,
}

impl Handler for DeleteGroup {
    type Request<'a> = DeleteSubscriptionGroup<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        let group = request.group_name.as_ref();
        tracing::info!(group, peer = %cx.conn().client(), "an administrator deletes a consumer group");
        let deleted = match request.clean_offset {
            true => self.deleter.delete_group(group),
            false => self.deleter.delete_group_settings(group),
        };
        match deleted {
            Ok(()) => Reply::ok().into(),
            Err(error) => Reply::error(ResponseCode::SYSTEM_ERROR, format!("cannot save the deletion: {error}")).into(),
        }
    }
}
