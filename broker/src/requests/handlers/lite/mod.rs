//! Requests about lite topics, and the lite paths of acknowledgements and notifications.

pub(super) mod ack;
mod admin;
pub(super) mod notification;
mod pop;
mod subscription;

pub(crate) use subscription::restore_subscriptions;

use super::route::Route;

/// The requests of this folder.
pub(super) const ROUTES: &[Route] = &[
    pop::ROUTE,
    subscription::ROUTE,
    subscription::RESTORE,
    admin::BROKER_INFO,
    admin::PARENT_INFO,
    admin::TOPIC_INFO,
    admin::CLIENT_INFO,
    admin::GROUP_INFO,
    admin::DISPATCH,
];
