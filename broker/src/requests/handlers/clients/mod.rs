//! Requests with which clients join, lock and leave.

mod check_client_config;
mod consumer_list;
mod heartbeat;
mod lock;
mod query_assignment;
mod unlock;
mod unregister_client;

use super::route::Route;

/// The requests of this folder.
pub(super) const ROUTES: &[Route] = &[
    heartbeat::ROUTE,
    unregister_client::ROUTE,
    consumer_list::ROUTE,
    check_client_config::ROUTE,
    lock::ROUTE,
    unlock::ROUTE,
    query_assignment::ROUTE,
];
