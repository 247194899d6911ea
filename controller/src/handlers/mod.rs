//! One file per request or per small group of requests, and the list of all handlers.

mod alter_sync_state_set;
mod apply_broker_id;
mod broker_heartbeat;
pub(crate) mod change_members;
mod clean_broker_data;
mod controller_config;
mod elect_master;
pub mod import_groups;
mod metadata_info;
mod next_broker_id;
mod register_broker;
mod replica_info;
pub(crate) mod restore_group;
mod sync_state_data;

use std::sync::Arc;

use config::LiveFile;
use program::requests;
use program::senders::{self, Guard, Sender};
use remoting::body::fastjson;
use remoting::server::{Outcome, Router};
use remoting::{Reply, ResponseCode};
use serde::Serialize;

use crate::consensus::Consensus;
use crate::elections::Elections;
use crate::groups::{Answer, Group};
use crate::peers::Peers;
use crate::{metrics, raft};

/// The services that the handlers use.
#[derive(Clone)]
pub struct Services {
    /// The groups, who is alive, and the choice of masters.
    pub elections: Elections,
    /// The configuration and its file.
    pub settings: Arc<LiveFile>,
    /// How the configuration names the controllers.
    pub peers: Arc<Peers>,
    /// From where requests are taken.
    pub guard: Guard,
}

/// A request of a controller.
pub(crate) type Route = requests::Route<Services>;

/// All of Java's requests that a controller answers.
pub const ROUTES: &[Route] = &[
    broker_heartbeat::ROUTE,
    alter_sync_state_set::ROUTE,
    elect_master::ROUTE,
    register_broker::ROUTE,
    replica_info::ROUTE,
    metadata_info::ROUTE,
    sync_state_data::ROUTE,
    controller_config::UPDATE,
    controller_config::GET,
    clean_broker_data::ROUTE,
    next_broker_id::ROUTE,
    apply_broker_id::ROUTE,
];

/// The requests that Java does not have.
const OWN_ROUTES: &[Route] =
    &[import_groups::ROUTE, change_members::ROUTE, restore_group::REPORT, restore_group::RESTORE];

/// Creates all handlers, and adds those of the messages between controllers.
pub(crate) fn router(services: &Services) -> Router {
    let mut router = Router::new();
    router.set_timed(metrics::is_on(&services.elections.config.load()));
    let all = || ROUTES.iter().chain(OWN_ROUTES);
    all().for_each(|route| route.add(&mut router, services, &services.settings));
    services.elections.groups.node().register(&mut router);
    let members = raft::CODES.iter().map(|code| (*code, Sender::Broker));
    senders::restrict(&mut router, services.guard.clone(), all().map(Route::allowed).chain(members));
    router
}

/// Answers when the controllers have agreed. An error is the answer as well.
fn later(answer: impl Future<Output = Result<Reply, Reply>> + Send + 'static) -> Outcome {
    Outcome::Later(Box::pin(async move { answer.await.unwrap_or_else(|refusal| refusal) }))
}

/// The answer to a request without a field that it needs.
fn missing(field: &str) -> Outcome {
    Reply::error(ResponseCode::SYSTEM_ERROR, format!("the field {field} is missing")).into()
}

/// Begins the reply to a request that changed the groups.
fn reply(answer: &Answer) -> Reply {
    Reply { code: answer.code, remark: answer.remark.clone(), ..Reply::default() }
}

/// Returns the replicas in sync as a body.
fn set_of(group: &Group) -> Result<Vec<u8>, Reply> {
    json(&group.sync_state())
}

/// Tells a new master whether it may lack messages which consumers have read.
fn with_unclean_election(reply: Reply, groups: &Consensus, group: &Group) -> Reply {
    match groups.peek(|groups| groups.has_unclean_master(&group.name)) {
        Some(is_unclean) => reply.field(remoting::header::UNCLEAN_ELECTION, is_unclean),
        None => reply,
    }
}

/// Writes a body in fastjson's dialect.
fn json<T: Serialize>(body: &T) -> Result<Vec<u8>, Reply> {
    fastjson::to_vec(body).map_err(|error| Reply::error(ResponseCode::SYSTEM_ERROR, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_codes_are_javas() {
        let mut codes: Vec<i32> = ROUTES.iter().map(|route| route.code.0).collect();
        codes.sort_unstable();
        assert_eq!(codes, [904, 1001, 1002, 1003, 1004, 1005, 1006, 1009, 1010, 1011, 1012, 1013]);
    }
}
