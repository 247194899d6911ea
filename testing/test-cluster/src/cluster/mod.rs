//! A cluster of real processes: a name server, replica groups, and optionally controllers and proxies.
//!
//! Brokers, groups, controllers and proxies are numbered from 0. With two replicas, group 1 has the brokers 2 and 3.

mod builder;
mod commit_log;
mod launcher;
mod mqadmin;
mod proxy;
mod replication;
mod server;

use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use remoting::{Command, RequestCode};
use tempfile::TempDir;
use test_support::LIMIT;

pub use self::builder::{AUTHENTICATION_KEYS, Builder, mutual_tls_keys};
pub use self::launcher::{Implementation, Program};
pub use self::mqadmin::{Mqadmin, Output};
pub use self::proxy::Proxy;
pub use self::replication::{Failover, Fault};
pub use self::server::Server;
use crate::TestClient;
pub use crate::requests::BROKER_NAME;
use crate::requests::{delete_topic, request};

/// The `brokerClusterName` of all brokers.
pub const CLUSTER_NAME: &str = "C1";
/// Name and password of the super user, with [`Builder::authentication`].
pub const ADMIN: (&str, &str) = ("rmqadmin", "12345678");
/// Name and password of the super user as which the servers sign.
pub const INNER: (&str, &str) = ("inner", "s3cret");

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A running cluster. Dropping it kills its servers and removes their files.
pub struct Cluster {
    brokers: Vec<Server>,
    /// The number of brokers in each group.
    replicas: usize,
    name_server: Server,
    controllers: Vec<Server>,
    proxies: Vec<Proxy>,
    admin: Option<(&'static str, &'static str)>,
    dir: TempDir,
}

fn broker_name(group: usize) -> String {
    format!("bk{}", group + 1)
}

/// Brokers.
impl Cluster {
    /// Returns the numbers of all brokers.
    pub fn all(&self) -> Range<usize> {
        0..self.brokers.len()
    }

    /// Returns the numbers of all replica groups.
    pub fn groups(&self) -> Range<usize> {
        0..self.brokers.len() / self.replicas
    }

    /// Returns the brokers of a replica group.
    pub fn members(&self, group: usize) -> Range<usize> {
        group * self.replicas..(group + 1) * self.replicas
    }

    /// Returns the other brokers of a broker's group.
    pub fn others(&self, broker: usize) -> Vec<usize> {
        self.members(self.group_of(broker)).filter(|other| *other != broker).collect()
    }

    /// Returns a broker, to configure, stop, kill, freeze or start it.
    pub fn broker(&mut self, broker: usize) -> &mut Server {
        &mut self.brokers[broker]
    }

    /// Returns the address of a broker.
    pub fn addr(&self, broker: usize) -> SocketAddr {
        self.brokers[broker].addr()
    }

    /// See [`Server::metrics_port`].
    pub fn metrics_port(&self, broker: usize) -> u16 {
        self.brokers[broker].metrics_port()
    }

    /// Returns a broker's `storePathRootDir`.
    pub fn store(&self, broker: usize) -> PathBuf {
        self.brokers[broker].store()
    }

    /// See [`Server::log`].
    pub fn log(&self, broker: usize) -> String {
        self.brokers[broker].log()
    }

    /// Returns a client with a new connection to a broker.
    pub fn client(&self, broker: usize) -> TestClient {
        self.client_at(self.addr(broker))
    }

    /// Starts all brokers, and waits until each group has a master and is in sync.
    pub async fn start_brokers(&mut self) {
        for broker in self.all() {
            // A slave learns its master's address when it registers.
            if self.controllers.is_empty() && broker % self.replicas > 0 {
                self.master_of(self.group_of(broker)).await;
            }
            match &mut self.brokers[broker] {
                // The startup of a JVM may exceed the timeout of the waits below.
                server if server.is_java() => server.start().await,
                server => server.spawn(),
            }
        }
        for group in self.groups() {
            self.wait_until_group_in_sync(group).await;
        }
    }

    /// Creates a topic with a request of [`create_topic`](crate::requests::create_topic) on the masters of some groups,
    /// and waits for its route.
    pub async fn create_topic(&self, request: Command, groups: impl IntoIterator<Item = usize>) {
        let topic = request.get("topic").expect("a topic");
        for group in groups {
            self.client(self.master_of(group).await).ok(request.clone()).await;
            let (name_server, name) = (self.name_server_client(), broker_name(group));
            let queues =
                async || name_server.route(topic).await?.queue_datas.into_iter().find(|it| it.broker_name == name);
            self.wait("the topic's route", queues).await;
        }
    }

    /// Deletes a topic on all masters and on the name server, as `mqadmin deleteTopic` does.
    pub async fn delete_topic(&self, topic: &str) {
        for group in self.groups() {
            self.client(self.master_of(group).await).ok(delete_topic(topic)).await;
        }
        self.name_server_client().ok(request(RequestCode::DELETE_TOPIC_IN_NAMESRV, &[("topic", topic)])).await;
    }

    fn group_of(&self, broker: usize) -> usize {
        broker / self.replicas
    }

    fn broker_at(&self, address: &str) -> Option<usize> {
        self.all().find(|broker| self.addr(*broker).to_string() == address)
    }

    fn client_at(&self, addr: SocketAddr) -> TestClient {
        let admin = |addr| self.admin.into_iter().fold(TestClient::new(addr), TestClient::signed);
        admin(addr).with_admins(self.brokers.iter().map(|broker| admin(broker.addr())).collect())
    }
}

/// The other servers.
impl Cluster {
    /// Returns the name server.
    pub fn name_server(&mut self) -> &mut Server {
        &mut self.name_server
    }

    /// Returns the address of the name server.
    pub fn name_server_addr(&self) -> SocketAddr {
        self.name_server.addr()
    }

    /// Returns a client with a new connection to the name server.
    pub fn name_server_client(&self) -> TestClient {
        TestClient::new(self.name_server.addr())
    }

    /// Returns a controller.
    pub fn controller(&mut self, controller: usize) -> &mut Server {
        &mut self.controllers[controller]
    }

    /// Starts all controllers, and waits for a leader.
    pub async fn start_controllers(&mut self) {
        self.controllers.iter_mut().for_each(Server::spawn);
        self.controller_leader().await;
    }

    /// Stops all controllers.
    pub async fn stop_controllers(&mut self) {
        for controller in &mut self.controllers {
            controller.stop().await;
        }
    }

    /// Waits until a controller leads, and returns its number.
    pub async fn controller_leader(&self) -> usize {
        self.wait("a controller leader", async || self.current_leader().await).await
    }

    /// Waits until a controller leads, and returns a client with a new connection to it.
    pub async fn controller_client(&self) -> TestClient {
        TestClient::new(self.controllers[self.controller_leader().await].addr())
    }

    async fn current_leader(&self) -> Option<usize> {
        for (number, controller) in self.controllers.iter().enumerate().filter(|(_, server)| server.is_running()) {
            let request = Command::request(RequestCode::CONTROLLER_GET_METADATA_INFO);
            let response = TestClient::new(controller.addr()).try_call(request).await;
            if response.is_ok_and(|response| response.get("isLeader") == Some("true")) {
                return Some(number);
            }
        }
        None
    }

    /// Stops all running servers, each of which must exit successfully.
    pub async fn stop(mut self) {
        let proxies = self.proxies.iter_mut().map(|proxy| &mut **proxy);
        let servers = proxies.chain(&mut self.brokers).chain(&mut self.controllers).chain([&mut self.name_server]);
        for server in servers.filter(|server| server.is_running()) {
            server.stop().await;
        }
    }

    /// Waits until `poll` returns a value.
    pub async fn wait<T>(&self, what: &str, mut poll: impl AsyncFnMut() -> Option<T>) -> T {
        let start = Instant::now();
        loop {
            if let Some(value) = poll().await {
                return value;
            }
            if start.elapsed() > LIMIT {
                for group in self.groups() {
                    println!(
                        "the controller's view of {}: {:#?}",
                        broker_name(group),
                        self.replicas_info_of(group).await
                    );
                }
                panic!("timeout waiting for {what}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
