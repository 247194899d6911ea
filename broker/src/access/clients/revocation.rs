//! Removes group members whose user has lost its login or its permissions.

use std::sync::Arc;

use auth::Snapshot;
use grpc::Rpc;
use remoting::RequestCode;

use super::{Client, Clients};
use crate::access::authorization::Principal;
use crate::access::users::Users;

impl Clients {
    /// Authorizes the members again after every change of users or policies, also one that a slave replicates.
    pub(crate) fn follow_revocations(&self, users: &Arc<Users>) {
        let Some(directory) = &users.directory else { return };
        let (clients, users) = (self.clone(), Arc::downgrade(users));
        directory.on_change(move |before, after| {
            let Some(users) = users.upgrade() else { return };
            clients.remove_revoked(|client| changed_principal(&users, client, before, after));
        });
    }

    /// Connections stay open, because several users can share one.
    fn remove_revoked(&self, principal_of: impl Fn(&Client) -> Option<Principal>) {
        for group in self.consumers.names() {
            let Some(membership) = self.consumers.membership(&group) else { continue };
            for member in &membership.members {
                let topics = membership.subscriptions.keys().map(String::as_str);
                if principal_of(&member.client).is_some_and(|user| user.authorize_member(&group, topics).is_err()) {
                    self.consumers.unregister(&group, &member.client.conn, true);
                }
            }
        }
        for (group, members) in self.producers.all() {
            for member in members {
                if principal_of(&member.client).is_some_and(|user| user.authorize([]).is_err()) {
                    self.producers.unregister(&group, &member.client.conn);
                }
            }
        }
    }
}

/// The sender of a client's last heartbeat, if the change concerns its user.
fn changed_principal(users: &Arc<Users>, client: &Client, before: &Snapshot, after: &Snapshot) -> Option<Principal> {
    let login = client.account.as_ref()?;
    let user = login.name();
    if before.account(user).zip(after.account(user)).is_some_and(|(before, after)| Arc::ptr_eq(before, after)) {
        return None;
    }
    let level = match client.conn.is_in_process() {
        true => users.checks.of_method(Rpc::Heartbeat.full_name()),
        false => users.checks.of_code(RequestCode::HEART_BEAT.0),
    };
    Some(users.authenticate(level, user, client.conn.peer().ip(), RequestCode::HEART_BEAT, |current| {
        current.revalidate(login)
    }))
}
