//! NOTIFY_BROKER_ROLE_CHANGED (1008): a controller reports that it has elected a master.

use std::sync::Arc;

use remoting::header::Empty;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode};

use crate::requests::handlers::access::{Access, Action};
use crate::requests::handlers::route::{Commit, OnReplica, Route};
use crate::roles::controller_link::ControllerLink;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::NOTIFY_BROKER_ROLE_CHANGED,
    lane: Lane::Inline,
    replica: OnReplica::Serve,
    commit: Commit::NoWait,
    access: &[Access::Cluster(&[Action::Update])],
    create: |parts| Arc::new(RoleChange(parts.controller_link.clone())),
};

/// Makes the broker ask its controllers for the master. Without `enableControllerMode` it has no effect.
struct RoleChange(Option<Arc<ControllerLink>>);

impl Handler for RoleChange {
    type Request<'a> = Empty;

    fn handle(&self, _: &mut Cx<'_>, _: Empty) -> Outcome {
        if let Some(link) = &self.0 {
            link.notified();
        }
        Reply::ok().into()
    }
}
