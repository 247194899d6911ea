//! What the name servers know: the brokers, and the routes of topics.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use config::ProxyConfig;
use remoting::body::cluster::ClusterInfo;
use remoting::body::fastjson;
use remoting::body::route::TopicRouteData;
use remoting::client::Client;
use remoting::{Command, RequestCode};

use super::cache::{Cache, LoadError};
use super::{NameServers, REQUEST_TIMEOUT, count, malformed, seconds, unreachable};
use crate::Error;
use crate::proto::Code;

/// A failover is noticed within this time even if no request fails.
const MAX_BROKER_REFRESH: Duration = Duration::from_secs(5);

/// See the module documentation.
pub(super) struct Locator {
    addresses: NameServers,
    client: Client,
    /// The index of the name server that responded last.
    preferred: AtomicUsize,
    /// Has one key, which is empty.
    brokers: Cache<Arc<ClusterInfo>>,
    routes: Cache<Arc<TopicRouteData>>,
}

impl Locator {
    pub(super) fn new(config: &ProxyConfig, addresses: NameServers, client: Client) -> Locator {
        let refresh = seconds(config.topic_route_service_cache_refresh_seconds);
        Locator {
            addresses,
            client,
            preferred: AtomicUsize::new(0),
            brokers: Cache::new(2, refresh.min(MAX_BROKER_REFRESH)),
            routes: Cache::new(count(config.topic_route_service_cache_max_num), refresh),
        }
    }

    /// All brokers. A restarted name server knows none at first, which does not replace the cached ones.
    pub(super) async fn brokers(self: &Arc<Self>) -> Result<Arc<ClusterInfo>, Error> {
        let load = || {
            let locator = self.clone();
            async move {
                let decode = |body: &[u8]| match fastjson::from_slice::<ClusterInfo>(body).map_err(malformed)? {
                    cluster if cluster.broker_addr_table.is_empty() => {
                        Err(Error::new(Code::InternalServerError, "no broker is registered with the name server"))
                    }
                    cluster => Ok(cluster),
                };
                locator.ask(Command::request(RequestCode::GET_BROKER_CLUSTER_INFO), decode).await
            }
        };
        self.brokers.get("", load).await
    }

    /// The address of a broker's master. Without one it is that of the replica with the lowest id, which may serve
    /// reads or act as master.
    pub(super) async fn address(self: &Arc<Self>, broker: &str) -> Result<String, Error> {
        let find =
            |cluster: Arc<ClusterInfo>| cluster.broker_addr_table.get(broker)?.broker_addrs.values().next().cloned();
        if let Some(address) = find(self.brokers().await?) {
            return Ok(address);
        }
        self.brokers.invalidate("");
        let unknown = || Error::new(Code::NotFound, format!("broker {broker} is not registered with the name server"));
        find(self.brokers().await?).ok_or_else(unknown)
    }

    /// The address of the master or the replica with the lowest id, leaving out one that is unreachable.
    pub(super) async fn other_address(self: &Arc<Self>, broker: &str, unreachable: &str) -> Option<String> {
        let cluster = self.brokers().await.ok()?;
        cluster.broker_addr_table.get(broker)?.broker_addrs.values().find(|address| *address != unreachable).cloned()
    }

    pub(super) async fn route(self: &Arc<Self>, topic: &str) -> Result<Arc<TopicRouteData>, Error> {
        let load = || {
            let request = Command::request(RequestCode::GET_ROUTEINFO_BY_TOPIC).field("topic", topic);
            let locator = self.clone();
            async move { locator.ask(request, |body| fastjson::from_slice(body).map_err(malformed)).await }
        };
        self.routes.get(topic, load).await
    }

    /// Makes the next request look up the brokers again, and the route of `topic`.
    pub(super) fn invalidate(&self, topic: Option<&str>) {
        self.brokers.invalidate("");
        if let Some(topic) = topic {
            self.routes.invalidate(topic);
        }
    }

    /// Asks the name servers in turn until one has the value.
    async fn ask<T>(&self, request: Command, decode: fn(&[u8]) -> Result<T, Error>) -> Result<Arc<T>, LoadError> {
        let addresses = (self.addresses)();
        let mut failure = LoadError::from(Error::new(Code::InternalServerError, "no name server is known"));
        let first = self.preferred.load(Ordering::Relaxed);
        let mut has_response = false;
        for index in (0..addresses.len()).map(|step| (first + step) % addresses.len()) {
            let response = self.client.call(&addresses[index], request.clone(), REQUEST_TIMEOUT).await;
            if response.is_ok() && !std::mem::replace(&mut has_response, true) {
                self.preferred.store(index, Ordering::Relaxed);
            }
            match response.map_err(unreachable).and_then(Error::check).and_then(|response| decode(&response.body)) {
                Ok(value) => return Ok(Arc::new(value)),
                Err(error) if error.code == Code::TopicNotFound => failure = LoadError::Absent(error),
                Err(error) if matches!(failure, LoadError::Unavailable(_)) => failure = error.into(),
                Err(_) => {}
            }
        }
        Err(failure)
    }
}
