//! UNREGISTER_CLIENT (35): a client leaves its groups.

use std::sync::Arc;

use remoting::header::UnregisterClient;
use remoting::server::{Cx, Handler, Lane, Outcome};
use remoting::{Reply, RequestCode};

use crate::access::clients::{Client, Clients};
use crate::access::users::Users;
use crate::consume::shared_groups::SharedGroups;
use crate::metadata::tables::groups::Groups;
use crate::requests::handlers::access::{Access, Action, Names};
use crate::requests::handlers::route::{Commit, OnReplica, Route};

pub(super) const ROUTE: Route = Route {
    code: RequestCode::UNREGISTER_CLIENT,
    lane: Lane::Inline,
    replica: OnReplica::Mirror,
    commit: Commit::NoWait,
    access: &[Access::Group(Names::Optional("consumerGroup"), &[Action::Sub])],
    create: |parts| {
        Arc::new(Unregister {
            clients: parts.clients.clone(),
            groups: parts.groups.clone(),
            users: parts.users.clone(),
            shared_groups: parts.shared_groups().clone(),
        })
    },
};

/// Removes the client from the named groups, and releases its queue locks.
struct Unregister {
    clients: Clients,
    groups: Arc<Groups>,
    users: Arc<Users>,
    shared_groups: Arc<SharedGroups>,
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
            let sender = Client {
                conn: cx.conn().clone(),
                id: request.client_id.unwrap_or_default().into(),
                language: cx.request().language,
                version: cx.request().version,
                user: self.users.principal(cx.conn(), cx.request()).user().map(Into::into),
            };
            self.clients.consumers.unregister_client(&group, &sender, notify);
            self.clients.unlock_after_departure(&group, &sender.id);
            self.shared_groups.unregister(&group, cx.conn());
        }
        Reply::ok().into()
    }
}
