//! UNREGISTER_CLIENT (35): a client leaves its groups.

use std::sync::Arc;

use remoting::header::UnregisterClient;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode};

use crate::clients::Clients;
use crate::handlers::access::{Access, Action, Names};
use crate::handlers::route::{Commit, OnReplica, Route};
use crate::tables::groups::Groups;

pub(super) const ROUTE: Route = Route {
    code: RequestCode::UNREGISTER_CLIENT,
    lane: Lane::Inline,
    replica: OnReplica::Mirror,
    commit: Commit::NoWait,
    access: &[Access::Group(Names::Optional("consumerGroup"), &[Action::Sub])],
    create: |parts| Arc::new(Unregister { clients: parts.clients.clone(), groups: parts.groups.clone() }),
};

/// Removes the client from the named groups, and releases its queue locks.
struct Unregister {
    clients: Clients,
    groups: Arc<Groups>,
}

impl Handler for Unregister {
    type Request<'a> = UnregisterClient<'a>;

    fn handle(&self, cx: &mut Cx<'_>, request: Self::Request<'_>) -> Outcome {
        if let Some(group) = request.producer_group {
            self.clients.producers.unregister(&group, cx.conn());
        }
        if let Some(group) = request.consumer_group {
            let settings = self.groups.get(&group);
            let notify = settings.is_none_or(|settings| settings.notify_consumer_ids_changed_enable);
            self.clients.consumers.unregister(&group, cx.conn(), notify);
            if let Some(client_id) = request.client_id {
                self.clients.unlock_after_departure(&group, &client_id);
            }
        }
        Reply::ok().into()
    }
}
