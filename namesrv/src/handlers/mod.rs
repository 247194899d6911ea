//! One file per request or per small group of requests, and the list of all handlers.

mod broker_cluster_info;
mod broker_heartbeat;
mod broker_member_group;
mod kv_config;
mod namesrv_config;
mod query_data_version;
mod register_broker;
mod route_info;
mod topic;
mod topic_list;
mod unregister_broker;
mod write_perm;

use std::sync::Arc;
use std::time::Instant;

use config::{Live, LiveFile, NamesrvConfig};
use program::requests;
use program::senders::{self, Guard, Sender};
use remoting::body::fastjson;
use remoting::server::Router;
use remoting::{Reply, ResponseCode};
use serde::Serialize;

use crate::kv::KvStore;
use crate::routes::Routes;

/// The services that the handlers use.
#[derive(Clone)]
pub struct Services {
    /// The route tables.
    pub routes: Arc<Routes>,
    /// The KV configuration.
    pub kv: Arc<KvStore>,
    /// The name server's keys.
    pub config: Arc<Live<NamesrvConfig>>,
    /// The whole configuration and its file.
    pub settings: Arc<LiveFile>,
    /// The value of `acceptShadows`.
    pub accepts_shadows: bool,
    /// When the server started.
    pub started: Instant,
}

/// A request of a name server.
pub(crate) type Route = requests::Route<Services>;

/// All requests that a name server answers.
pub const ROUTES: &[Route] = &[
    kv_config::PUT,
    kv_config::GET,
    kv_config::DELETE,
    kv_config::LIST,
    register_broker::ROUTE,
    query_data_version::ROUTE,
    unregister_broker::ROUTE,
    broker_heartbeat::ROUTE,
    route_info::ROUTE,
    broker_cluster_info::ROUTE,
    broker_member_group::ROUTE,
    write_perm::WIPE,
    write_perm::ADD,
    topic::DELETE,
    topic::REGISTER,
    topic_list::ALL,
    topic_list::SYSTEM,
    topic_list::UNIT,
    topic_list::UNIT_SUB,
    topic_list::UNIT_SUB_UNUNIT,
    topic_list::OF_CLUSTER,
    namesrv_config::UPDATE,
    namesrv_config::GET,
];

/// Creates all handlers. The guard says from where requests are taken.
pub(crate) fn router(services: &Services, guard: Guard) -> Router {
    let mut router = Router::new();
    ROUTES.iter().for_each(|route| route.add(&mut router, services, &services.settings));
    senders::restrict(&mut router, guard, ROUTES.iter().map(Route::allowed));
    router
}

/// Builds a successful answer with a JSON body in fastjson's dialect.
fn json<T: Serialize>(body: &T) -> Reply {
    match fastjson::to_vec(body) {
        Ok(bytes) => Reply::ok().body(bytes),
        Err(error) => Reply::error(ResponseCode::SYSTEM_ERROR, error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_codes_are_javas() {
        let mut codes: Vec<i32> = ROUTES.iter().map(|route| route.code.0).collect();
        codes.sort_unstable();
        let java = [
            100, 101, 102, 103, 104, 105, 106, 205, 206, 216, 217, 219, 224, 304, 311, 312, 313, 318, 319, 322, 327,
            901, 904,
        ];
        assert_eq!(codes, java);
    }
}
