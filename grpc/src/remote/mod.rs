//! The back end for brokers in other processes, FerroMQ or Java, over remoting.
//!
//! | | |
//! | --- | --- |
//! | `mod.rs` | [`Remote`]: routes, topic types and groups |
//! | `broker` | the operations of one broker |
//! | `renewal` | automatic renewal for Java brokers |
//! | [`pop`] | receives and acknowledgements as remoting requests |
//! | `notification` | waits for messages without taking them |
//! | `long_poll` | the cancellation of a long poll |
//! | `link` | a connection that follows failovers |
//! | `locator` | the name servers |
//! | `probe` | whether a master responds |
//! | `producer_brokers` | the brokers that list a producer |
//! | `cache` | the cache for all metadata |

mod broker;
mod cache;
mod link;
mod listing;
mod locator;
mod long_poll;
pub(crate) mod notification;
pub mod pop;
mod probe;
mod producer_brokers;
mod renewal;

use std::collections::{HashMap, HashSet};
use std::fmt::Display;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use config::ProxyConfig;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use parking_lot::{Mutex, RwLock};
use remoting::body::cluster::ClusterInfo;
use remoting::body::fastjson;
use remoting::body::kv::KvTable;
use remoting::body::route::TopicRouteData;
use remoting::body::subscription_group::SubscriptionGroupConfig;
use remoting::body::topic::TopicConfig;
use remoting::client::{Client, ClientError, ClientOptions};
use remoting::header::REPLICA_GROUP_ADDRESS;
use remoting::server::Router;
use remoting::sharding::{LAYOUT_TIMEOUT, QueueLayout};
use remoting::{Command, Introduction, RequestCode, ResponseCode, SerializeType, attributes};
use tokio::time::{Instant, timeout_at};

use broker::RemoteBroker;
pub use cache::{Cache, LoadError};
pub use link::Link;
use link::Target;
use locator::Locator;
pub(crate) use locator::is_unregistered;
use probe::Prober;
pub use producer_brokers::brokers_that_list;

use crate::backend::{
    Access, Backend, BoxFuture, Broker, BrokerRoute, GrpcPort, MasterStatus, Pending, ShardedRoute, TopicRoute,
    TopicType,
};
use crate::error::UnsentCause;
use crate::proto::Code;
use crate::{Caller, Error, Rpc, millis};

/// The timeout of a request for metadata.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout of a request that stores something. A broker reports its own flush timeout before that.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a route waits for the gRPC ports of its brokers.
const MAX_PORT_WAIT: Duration = Duration::from_secs(1);
/// How long a broker has for a request for metadata before the next one is asked too.
const HEDGE_DELAY: Duration = Duration::from_millis(500);
/// The same for a broker that has exceeded its delay and has not responded since. One call may need several requests.
const SLOW_BROKER_HEDGE_DELAY: Duration = Duration::from_millis(50);

/// Returns whether the service authenticates and authorizes the callers of a method.
type IsAuthorized = dyn Fn(Rpc) -> bool + Send + Sync;

/// Returns the current addresses of the name servers.
pub type NameServers = Box<dyn Fn() -> Vec<String> + Send + Sync>;

/// How to reach a cluster. Headers are always JSON, because the binary layout cannot hold the request codes of pop.
pub struct Options {
    pub name_servers: NameServers,
    /// TLS for name servers.
    pub name_server_client: ClientOptions,
    /// TLS, signature and address check for brokers.
    pub broker_client: ClientOptions,
    /// Whether routes have [`BrokerRoute::grpc_port`], which costs a request to each broker.
    pub needs_grpc_ports: bool,
}

/// A cluster in other processes. It sends nothing until it is used; clones share caches and connections.
///
/// Its [`Backend::authorize`] accepts every call. Wrap it to check clients.
#[derive(Clone)]
pub struct Remote(Arc<Shared>);

struct Shared {
    config: Arc<ProxyConfig>,
    locator: Arc<Locator>,
    /// Has the options for brokers, and no connections.
    template: Client,
    /// By name. Only names that a name server has listed are added.
    brokers: RwLock<HashMap<Arc<str>, Arc<RemoteBroker>>>,
    /// Those of [`Remote::broker_at`].
    fixed_brokers: RwLock<HashMap<Arc<str>, Arc<RemoteBroker>>>,
    /// Each with the name server's route that it was built from.
    routes: Cache<(Arc<TopicRouteData>, Arc<TopicRoute>)>,
    /// As `routes`.
    sharded_routes: Cache<(Arc<TopicRouteData>, Arc<ShardedRoute>)>,
    is_authorized: Option<Arc<IsAuthorized>>,
    topics: Cache<TopicSettings>,
    /// False until a traced topic is loaded, which saves calls a lookup.
    has_traced_topics: AtomicBool,
    groups: Cache<Arc<SubscriptionGroupConfig>>,
    /// By address, because the next master of a replica group may have another port.
    grpc_ports: Cache<GrpcEndpoint>,
    needs_grpc_ports: bool,
    prober: Arc<Prober>,
    /// The names of the brokers that get [`SLOW_BROKER_HEDGE_DELAY`].
    slow_brokers: Mutex<HashSet<String>>,
}

/// What the service needs from the attributes of a topic.
#[derive(Clone, Copy)]
struct TopicSettings {
    topic_type: TopicType,
    is_traced: bool,
}

/// What a master reports about its gRPC service.
#[derive(Clone)]
struct GrpcEndpoint {
    port: Option<u16>,
    /// `replicaGroupAddress`, which serves gRPC on its own port.
    group_address: Option<String>,
}

impl GrpcEndpoint {
    /// Java's name servers do not show the address of the group.
    fn port_in(&self, route: &BrokerRoute) -> Option<u16> {
        match self.group_address.as_ref().filter(|address| route.addresses.get(&0) == Some(address)) {
            Some(address) => address.rsplit_once(':')?.1.parse().ok(),
            None => self.port,
        }
    }
}

impl Remote {
    /// Creates the back end.
    pub fn new(config: Arc<ProxyConfig>, options: Options) -> Remote {
        Remote::create(config, options, None)
    }

    /// As [`Remote::new`], for options that sign as a super user. Requests name the address of their client. They also
    /// name its user if `is_authorized` says that the service checks the permissions for the method.
    pub fn on_behalf_of_clients(
        config: Arc<ProxyConfig>,
        options: Options,
        is_authorized: impl Fn(Rpc) -> bool + Send + Sync + 'static,
    ) -> Remote {
        Remote::create(config, options, Some(Arc::new(is_authorized)))
    }

    fn create(config: Arc<ProxyConfig>, options: Options, is_authorized: Option<Arc<IsAuthorized>>) -> Remote {
        let client = |options| Client::with(ClientOptions { serialize: SerializeType::Json, ..options });
        let routes = count(config.topic_route_service_cache_max_num);
        let refresh = seconds(config.topic_route_service_cache_refresh_seconds);
        let locator = Arc::new(Locator::new(&config, options.name_servers, client(options.name_server_client)));
        let template = client(options.broker_client);
        Remote(Arc::new(Shared {
            prober: Prober::new(template.fork(None), locator.clone()),
            locator,
            template,
            brokers: RwLock::default(),
            fixed_brokers: RwLock::default(),
            // Built from the other caches, so a short interval costs no requests.
            routes: Cache::new(routes, refresh.min(REQUEST_TIMEOUT)),
            sharded_routes: Cache::new(routes, refresh),
            is_authorized,
            has_traced_topics: AtomicBool::new(false),
            topics: Cache::new(
                count(config.topic_config_cache_max_num),
                seconds(config.topic_config_cache_refresh_seconds),
            ),
            groups: Cache::new(
                count(config.subscription_group_config_cache_max_num),
                seconds(config.subscription_group_config_cache_refresh_seconds),
            ),
            grpc_ports: Cache::new(routes, refresh),
            needs_grpc_ports: options.needs_grpc_ports,
            slow_brokers: Mutex::default(),
            config,
        }))
    }

    /// All brokers that the name servers know.
    ///
    /// # Errors
    /// No name server has listed one yet.
    pub async fn cluster(&self) -> Result<Arc<ClusterInfo>, Error> {
        self.0.locator.brokers().await
    }

    /// The name server's route of a topic.
    ///
    /// # Errors
    /// The topic does not exist, or no name server has responded yet.
    pub async fn route_data(&self, topic: &str) -> Result<Arc<TopicRouteData>, Error> {
        self.0.locator.route(topic).await
    }

    /// Makes the next lookup of a topic's route ask the name servers.
    pub fn invalidate_route(&self, topic: &str) {
        self.0.locator.invalidate(Some(topic));
    }

    /// The brokers of a name server's route, with their gRPC ports if [`Options::needs_grpc_ports`] is set.
    pub(crate) async fn broker_routes(&self, data: &TopicRouteData) -> Vec<BrokerRoute> {
        let mut brokers = BrokerRoute::all(data);
        if self.0.needs_grpc_ports {
            let lookups = brokers.iter_mut().map(|broker| async {
                let endpoint = self.grpc_endpoint(broker, MasterStatus::Up).await;
                broker.grpc_port = endpoint.and_then(|endpoint| endpoint.port_in(broker));
            });
            join_all(lookups).await;
        }
        brokers
    }

    /// The master of a broker name at a known address.
    pub fn broker_at(&self, name: Arc<str>, address: &str) -> Arc<dyn Broker> {
        let is_current = |broker: &&Arc<RemoteBroker>| broker.target.address.as_deref() == Some(address);
        if let Some(broker) = self.0.fixed_brokers.read().get(&name).filter(is_current) {
            return broker.clone();
        }
        let target = Target { address: Some(address.into()), ..self.target(name.clone()) };
        let broker = Arc::new(RemoteBroker::new(&self.0.config, target, &self.0.template));
        self.0.fixed_brokers.write().insert(name, broker.clone());
        broker
    }

    /// Creates one client's connection to a broker. `router` handles the broker's requests. Each master first gets the
    /// client's last heartbeat, which is that of `introduction` until the link has carried one.
    pub fn link(&self, broker: Arc<str>, router: Arc<Router>, introduction: Introduction) -> Link {
        Link::of_client(self.target(broker), &self.0.template, router, Arc::new(introduction))
    }

    /// Returns the connection to a broker that a client shares with others.
    ///
    /// # Errors
    /// The broker is unknown.
    pub async fn shared_link(&self, broker: &str, client: SocketAddr) -> Result<Arc<Link>, Error> {
        Ok(self.find(broker).await?.link_of(client).clone())
    }

    /// Sends a request to one broker after another until `accept` takes a response. The brokers are those of `topic`,
    /// or else those of `rocketMQClusterName`, or else all. The next broker is also asked if one is slow to respond.
    ///
    /// # Errors
    /// The last error of `accept`, or if no broker responds that of the last request.
    pub async fn ask<T>(
        &self,
        topic: Option<&str>,
        request: Command,
        accept: impl Fn(Command) -> Result<T, LoadError>,
    ) -> Result<T, LoadError> {
        let mut names: Vec<String> = match topic {
            Some(topic) => {
                self.route_data(topic).await?.queue_datas.iter().map(|data| data.broker_name.clone()).collect()
            }
            None => {
                let cluster = self.cluster().await?;
                match cluster.cluster_addr_table.get(&self.0.config.rocketmq_cluster_name) {
                    Some(names) => names.iter().cloned().collect(),
                    None => cluster.broker_addr_table.keys().cloned().collect(),
                }
            }
        };
        // A fixed order keeps a value stable if brokers disagree.
        names.sort_unstable();
        let mut failure = LoadError::from(Error::new(Code::InternalServerError, "no broker is available"));
        let mut names = names.iter().peekable();
        let mut requests = FuturesUnordered::new();
        loop {
            let newest = names.next();
            requests.extend(newest.map(|name| self.request_metadata(name, request.clone())));
            let response = match newest.filter(|_| names.peek().is_some()) {
                None => requests.next().await,
                Some(name) => match tokio::time::timeout(self.hedge_delay(name), requests.next()).await {
                    Ok(response) => response,
                    Err(_) => {
                        self.0.slow_brokers.lock().insert(name.clone());
                        continue;
                    }
                },
            };
            let Some(response) = response else { return Err(failure) };
            match (response.and_then(&accept), &failure) {
                (Ok(value), _) => return Ok(value),
                (Err(LoadError::Unavailable(_)), LoadError::Absent(_)) => {}
                (Err(error), _) => failure = error,
            }
        }
    }

    fn hedge_delay(&self, broker: &str) -> Duration {
        if self.0.slow_brokers.lock().contains(broker) { SLOW_BROKER_HEDGE_DELAY } else { HEDGE_DELAY }
    }

    async fn request_metadata(&self, broker: &str, request: Command) -> Result<Command, LoadError> {
        let response = self.request(broker, request).await?;
        self.0.slow_brokers.lock().remove(broker);
        Ok(response)
    }

    /// Sends a request for metadata to a broker, and returns the response whatever its code.
    ///
    /// # Errors
    /// The broker is unknown or does not respond.
    pub async fn request(&self, broker: &str, request: Command) -> Result<Command, Error> {
        self.find(broker).await?.links[0].request(request, REQUEST_TIMEOUT).await
    }

    fn target(&self, name: Arc<str>) -> Target {
        Target { name, address: None, locator: self.0.locator.clone(), is_authorized: self.0.is_authorized.clone() }
    }

    async fn find(&self, name: &str) -> Result<Arc<RemoteBroker>, Error> {
        if let Some(broker) = self.0.brokers.read().get(name) {
            return Ok(broker.clone());
        }
        self.0.locator.address(name).await?;
        let create = || Arc::new(RemoteBroker::new(&self.0.config, self.target(name.into()), &self.0.template));
        Ok(self.0.brokers.write().entry(name.into()).or_insert_with(create).clone())
    }

    /// What a master has reported last. It is asked again if that is due and the master is up.
    async fn grpc_endpoint(&self, broker: &BrokerRoute, status: MasterStatus) -> Option<GrpcEndpoint> {
        let deadline = Instant::now() + MAX_PORT_WAIT;
        if status == MasterStatus::Up {
            let _ = timeout_at(deadline, self.cluster()).await;
        }
        let cluster = self.0.locator.known_brokers()?;
        // The route may be newer than the list, or have the address of the replica group.
        let listed = || Some(cluster.broker_addr_table.get(&*broker.name)?.broker_addrs.values());
        let address = listed()?.find(|it| Some(*it) == broker.addresses.get(&0)).or(listed()?.next())?;
        if status == MasterStatus::Up {
            let _ = timeout_at(deadline, self.0.grpc_ports.get(address, || self.load_port(address))).await;
        }
        self.0.grpc_ports.peek(address)
    }

    fn load_port(&self, address: &str) -> impl Future<Output = Result<GrpcEndpoint, LoadError>> + use<> {
        let (client, master) = (self.0.template.fork(None), address.to_owned());
        async move {
            let request = Command::request(RequestCode::GET_BROKER_RUNTIME_INFO);
            let response = client.call(&master, request, REQUEST_TIMEOUT).await.map_err(unreachable)?;
            let info =
                Error::check(response).ok().and_then(|response| fastjson::from_slice::<KvTable>(&response.body).ok());
            let mut table = info.unwrap_or_default().table;
            let port = table.get("grpcPort").and_then(|port| port.parse().ok());
            Ok(GrpcEndpoint { port, group_address: table.remove(REPLICA_GROUP_ADDRESS) })
        }
    }

    async fn load_topic(self, topic: String) -> Result<TopicSettings, LoadError> {
        let request = Command::request(RequestCode::GET_TOPIC_CONFIG).field("topic", &topic);
        let accept = |response| {
            let config: TopicConfig = fastjson::from_slice(&Error::check(response)?.body).map_err(malformed)?;
            let is_traced = attributes::is_traced(&config.attributes);
            self.0.has_traced_topics.fetch_or(is_traced, Ordering::Relaxed);
            Ok(TopicSettings { topic_type: TopicType::of(&config.attributes), is_traced })
        };
        self.ask(Some(&topic), request, accept).await
    }

    async fn build_route(&self, topic: &str, data: &TopicRouteData) -> Result<Arc<TopicRoute>, Error> {
        let TopicSettings { topic_type, .. } =
            self.0.topics.get(topic, || self.clone().load_topic(topic.to_owned())).await?;
        let brokers = self.broker_routes(data).await;
        Ok(Arc::new(TopicRoute::new(topic_type, brokers, data.order_topic_conf.as_deref())))
    }

    /// Asks all brokers of a route, so that each of them remembers the layout before a message depends on it.
    async fn build_sharded_route(&self, topic: &str, data: &TopicRouteData) -> Result<Arc<ShardedRoute>, Error> {
        let request = QueueLayout::request(topic, Some(&QueueLayout::of_route(data)));
        let ask = |name| tokio::time::timeout(LAYOUT_TIMEOUT, self.request(name, request.clone()));
        let responses = join_all(data.queue_datas.iter().map(|data| ask(&data.broker_name)));
        let (responses, route) = tokio::join!(responses, self.build_route(topic, data));
        let layout = QueueLayout::of_responses(responses.into_iter().flatten().flatten()).ok_or_else(|| {
            Error::new(Code::InternalServerError, format!("no broker reports the queue layout of the topic {topic}"))
        })?;
        Ok(Arc::new(ShardedRoute::new(route?, &layout, data.order_topic_conf.as_deref())))
    }

    async fn load_group(self, group: String, topic: Option<String>) -> Result<Arc<SubscriptionGroupConfig>, LoadError> {
        let request = Command::request(RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG).field("group", &group);
        let accept = |response: Command| {
            // Some Java versions report a missing group as a system error.
            let is_missing = response.code == ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST.0
                || response.remark.as_deref() == Some("No group in this broker");
            if is_missing {
                let message = format!("consumer group {group} does not exist");
                return Err(LoadError::Absent(Error::new(Code::ConsumerGroupNotFound, message)));
            }
            Ok(Arc::new(fastjson::from_slice(&Error::check(response)?.body).map_err(malformed)?))
        };
        let topic = match topic {
            Some(topic) => self.route_data(&topic).await.is_ok().then_some(topic),
            None => None,
        };
        self.ask(topic.as_deref(), request, accept).await
    }
}

impl Backend for Remote {
    fn authorize<'a>(&'a self, _: &'a Caller, _: Access<'a>) -> Pending<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    fn route<'a>(&'a self, topic: &'a str) -> Pending<'a, Arc<TopicRoute>> {
        Box::pin(async move {
            let data = self.route_data(topic).await?;
            let load = || {
                let (remote, topic, data) = (self.clone(), topic.to_owned(), data.clone());
                async move { Ok((data.clone(), remote.build_route(&topic, &data).await?)) }
            };
            let (source, route) = self.0.routes.get(topic, load).await?;
            if Arc::ptr_eq(&source, &data) || source == data {
                return Ok(route);
            }
            self.0.routes.invalidate(topic);
            Box::pin(self.build_route(topic, &data)).await
        })
    }

    fn sharded_route<'a>(&'a self, topic: &'a str) -> Pending<'a, Arc<ShardedRoute>> {
        Box::pin(async move {
            let data = self.route_data(topic).await?;
            let load = || {
                let (remote, topic, data) = (self.clone(), topic.to_owned(), data.clone());
                async move { Ok((data.clone(), remote.build_sharded_route(&topic, &data).await?)) }
            };
            // An `Arc` compares its address first.
            let (_, route) = self.0.sharded_routes.get_current(topic, |(source, _)| *source == data, load).await?;
            if route.rejects_keys() {
                self.0.locator.expire(topic);
                self.0.sharded_routes.expire(topic);
            }
            Ok(route)
        })
    }

    fn is_traced(&self, topic: &str) -> bool {
        self.0.has_traced_topics.load(Ordering::Relaxed) && self.0.topics.peek(topic).is_some_and(|it| it.is_traced)
    }

    fn group<'a>(&'a self, group: &'a str, topic: Option<&'a str>) -> Pending<'a, Arc<SubscriptionGroupConfig>> {
        Box::pin(self.0.groups.get(group, move || self.clone().load_group(group.to_owned(), topic.map(str::to_owned))))
    }

    fn broker<'a>(&'a self, name: &'a str, _: &'a str) -> Pending<'a, Arc<dyn Broker>> {
        Box::pin(async move { Ok(self.find(name).await? as Arc<dyn Broker>) })
    }

    fn broker_names(&self) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async {
            let cluster = self.cluster().await.unwrap_or_default();
            cluster.broker_addr_table.keys().cloned().collect()
        })
    }

    fn master_status<'a>(&'a self, topic: &'a str, broker: &'a BrokerRoute) -> BoxFuture<'a, MasterStatus> {
        Box::pin(async move {
            match broker.addresses.get(&0) {
                Some(address) => self.0.prober.status(topic, address).await,
                None => MasterStatus::Down,
            }
        })
    }

    fn grpc_port<'a>(&'a self, broker: &'a BrokerRoute, status: MasterStatus) -> BoxFuture<'a, GrpcPort> {
        Box::pin(async move {
            if let Some(port) = broker.grpc_port {
                return GrpcPort::Known(port);
            }
            match self.grpc_endpoint(broker, status).await {
                Some(endpoint) => endpoint.port_in(broker).map_or(GrpcPort::NotReported, GrpcPort::Known),
                None => GrpcPort::Unknown,
            }
        })
    }

    fn local(&self) -> Option<Arc<dyn Broker>> {
        None
    }

    fn is_ready(&self) -> bool {
        self.0.locator.known_brokers().is_some()
    }
}

fn seconds(value: i32) -> Duration {
    Duration::from_secs(value.try_into().unwrap_or(0))
}

fn count(value: i32) -> usize {
    usize::try_from(value).unwrap_or(0).max(1)
}

/// Whether a request has failed before it was sent, because no connection to its broker could be opened.
pub fn is_connect_error(error: &Error) -> bool {
    error.unsent == Some(UnsentCause::NoConnection)
}

fn unreachable(error: ClientError) -> Error {
    let message = error.to_string();
    match error {
        ClientError::Connect { .. } => Error::unsent(UnsentCause::NoConnection, message),
        ClientError::Broken(_) => Error::new(Code::InternalServerError, message),
        ClientError::Timeout { .. } => Error::new(Code::ProxyTimeout, message),
    }
}

fn malformed(cause: impl Display) -> Error {
    Error::new(Code::InternalServerError, format!("malformed response of a server: {cause}"))
}

fn number<T: FromStr>(response: &Command, field: &str) -> Result<T, Error> {
    response.get(field).and_then(|value| value.parse().ok()).ok_or_else(|| malformed(format_args!("no valid {field}")))
}
