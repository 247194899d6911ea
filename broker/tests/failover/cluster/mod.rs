//! A replica group of `mqbroker` processes, with a name server and a controller in the test's process.
//!
//! Brokers are numbered from 0. Dropping the cluster kills them; if the test has failed, their logs are printed.
#![allow(dead_code)]

mod client;
mod half;
mod process;
pub mod requests;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use config::{Config, ControllerSetup};
use remoting::body::fastjson;
use remoting::body::replicas_info::{BrokerReplicasInfo, ReplicasInfo};
use remoting::{Command, RequestCode};
use rustix::process::Signal;
use tempfile::TempDir;
use test_support::{FreePort, LIMIT, free_port};

pub use self::client::Client;
use self::process::Broker;
pub use half::Half;

pub const CLUSTER_NAME: &str = "C1";
pub const BROKER_NAME: &str = "bk1";
/// Name and password of the super user, with [`Builder::authentication`].
pub const ADMIN: (&str, &str) = ("rmqadmin", "12345678");

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);

/// Safe replication, small files, and settings with which a busy machine or a nearly full disk changes no response.
const DEFAULT_KEYS: &str = "\
enableControllerMode=true
allAckInSyncStateSet=true
brokerIP1=127.0.0.1
brokerIP2=127.0.0.1
bindAddress=127.0.0.1
syncBrokerMetadataPeriod=500
shutdownWaitTimeSeconds=0
slaveTimeout=10000
timerPrecisionMs=100
timerRollWindowSlot=6000
reviveInterval=50
mappedFileSizeCommitLog=1048576
mappedFileSizeConsumeQueue=6000
mappedFileSizeTimerLog=1048576
maxHashSlotNum=1000
maxIndexNum=4000
osPageCacheBusyTimeOutMills=30000
syncFlushTimeout=30000
cleanFileForciblyEnable=false";

const AUTHENTICATION_KEYS: &str = r#"authenticationEnabled=true
authorizationEnabled=true
authenticationProvider=org.apache.rocketmq.auth.authentication.provider.DefaultAuthenticationProvider
authenticationMetadataProvider=org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider
authorizationProvider=org.apache.rocketmq.auth.authorization.provider.DefaultAuthorizationProvider
authorizationMetadataProvider=org.apache.rocketmq.auth.authorization.provider.LocalAuthorizationMetadataProvider
initAuthenticationUser={"username":"rmqadmin","password":"12345678"}
innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"s3cret"}"#;

/// How a master loses its role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// SIGTERM.
    Stop,
    /// The request of `mqadmin electMaster`.
    Elect,
    /// SIGKILL.
    Kill,
    /// SIGSTOP.
    Freeze,
}

impl Fault {
    pub const ALL: [Fault; 4] = [Fault::Stop, Fault::Elect, Fault::Kill, Fault::Freeze];
    pub const PLANNED: [Fault; 2] = [Fault::Stop, Fault::Elect];
}

/// The masters before and after an election.
#[derive(Clone, Copy, Debug)]
pub struct Failover {
    pub old: usize,
    pub new: usize,
}

/// The settings of a cluster.
pub struct Builder {
    brokers: usize,
    keys: Vec<(String, String)>,
    controller_keys: Vec<(String, String)>,
    user: Option<(&'static str, &'static str)>,
}

impl Builder {
    /// Sets the number of brokers; 3 by default.
    pub fn brokers(self, brokers: usize) -> Builder {
        Builder { brokers, ..self }
    }

    /// Sets a key of all brokers.
    pub fn key(mut self, key: &str, value: impl ToString) -> Builder {
        self.keys.push((key.to_owned(), value.to_string()));
        self
    }

    /// Sets a key of the controller.
    pub fn controller_key(mut self, key: &str, value: impl ToString) -> Builder {
        self.controller_keys.push((key.to_owned(), value.to_string()));
        self
    }

    /// Enables authentication and authorization. The cluster's clients then sign as [`ADMIN`].
    pub fn authentication(mut self) -> Builder {
        self.keys.extend(parse_keys(AUTHENTICATION_KEYS));
        Builder { user: Some(ADMIN), ..self }
    }

    /// Starts all servers, and waits until all brokers are in sync. Any of them may be the master.
    pub async fn start(self) -> Cluster {
        let mut cluster = self.without_starting_brokers().await;
        cluster.all().for_each(|broker| cluster.spawn(broker));
        cluster.wait_until_all_in_sync().await;
        cluster
    }

    /// Starts the name server and the controller.
    pub async fn without_starting_brokers(self) -> Cluster {
        let dir = tempfile::tempdir().unwrap();
        let (name_server, controller_port) = (crate::common::name_server(dir.path()).await, free_port());
        let mut keys: Vec<_> = parse_keys(DEFAULT_KEYS).collect();
        keys.extend(parse_keys(&format!(
            "brokerClusterName={CLUSTER_NAME}\nbrokerName={BROKER_NAME}\nnamesrvAddr={}\n\
             controllerAddr=127.0.0.1:{controller_port}\nminInSyncReplicas={}\nbrokerHeartbeatInterval={}",
            name_server.addr(),
            self.brokers.min(2),
            HEARTBEAT_INTERVAL.as_millis(),
        )));
        keys.extend(self.keys);
        let broker = |number| Broker::new(dir.path().join(format!("broker-{number}")), &keys);
        let mut cluster = Cluster {
            brokers: (0..self.brokers).map(broker).collect(),
            name_server,
            controller: None,
            controller_client: Client::new(([127, 0, 0, 1], controller_port.number()).into(), None),
            controller_port,
            controller_keys: self.controller_keys,
            user: self.user,
            dir,
        };
        cluster.start_controller().await;
        cluster
    }
}

fn parse_keys(lines: &str) -> impl Iterator<Item = (String, String)> {
    lines.lines().map(|line| line.split_once('=').unwrap()).map(|(key, value)| (key.to_owned(), value.to_owned()))
}

/// A running replica group.
pub struct Cluster {
    brokers: Vec<Broker>,
    name_server: namesrv::Running,
    controller: Option<controller::Running>,
    controller_client: Client,
    controller_port: FreePort,
    controller_keys: Vec<(String, String)>,
    user: Option<(&'static str, &'static str)>,
    dir: TempDir,
}

/// Startup, addresses and files.
impl Cluster {
    pub fn builder() -> Builder {
        Builder { brokers: 3, keys: Vec::new(), controller_keys: Vec::new(), user: None }
    }

    /// Starts three brokers with `allAckInSyncStateSet=true` and `minInSyncReplicas=2`.
    pub async fn start() -> Cluster {
        Cluster::builder().start().await
    }

    /// Returns the numbers of all brokers.
    pub fn all(&self) -> std::ops::Range<usize> {
        0..self.brokers.len()
    }

    /// Returns the numbers of all brokers but one.
    pub fn others(&self, broker: usize) -> Vec<usize> {
        self.all().filter(|other| *other != broker).collect()
    }

    pub fn addr(&self, broker: usize) -> SocketAddr {
        self.brokers[broker].addr()
    }

    /// Returns the port of `/metrics` and `/ready`, which `metricsExporterType=PROM` opens.
    pub fn metrics_port(&self, broker: usize) -> u16 {
        self.brokers[broker].metrics_port()
    }

    /// Returns `storePathRootDir`.
    pub fn store(&self, broker: usize) -> PathBuf {
        self.brokers[broker].store()
    }

    /// Returns what a broker has logged since the cluster's startup.
    pub fn log(&self, broker: usize) -> String {
        self.brokers[broker].log()
    }

    pub fn name_server(&self) -> &namesrv::Running {
        &self.name_server
    }

    /// Returns a client with a new connection.
    pub fn client(&self, broker: usize) -> Client {
        Client::new(self.addr(broker), self.user)
    }

    /// Waits for a master, and returns a client with a new connection to it.
    pub async fn master_client(&self) -> Client {
        self.client(self.master().await)
    }

    pub fn controller_addr(&self) -> String {
        format!("127.0.0.1:{}", self.controller_port)
    }

    pub fn controller_client(&self) -> &Client {
        &self.controller_client
    }
}

/// Single processes. None of these waits for an election or for the in-sync set.
impl Cluster {
    /// Sets a key for the next startup of a broker.
    pub fn set_key(&mut self, broker: usize, key: &str, value: impl ToString) {
        self.brokers[broker].set_key(key, value);
    }

    /// Chooses another `mqbroker` for the next startup of a broker; `None` is the one under test.
    pub fn set_program(&mut self, broker: usize, program: Option<&Path>) {
        self.brokers[broker].set_program(program);
    }

    /// Starts a broker on its old ports and store, without waiting.
    pub fn spawn(&mut self, broker: usize) {
        self.brokers[broker].spawn();
    }

    /// Starts a broker on its old ports and store, and waits until it accepts connections.
    pub async fn start_broker(&mut self, broker: usize) {
        self.spawn(broker);
        let addr = self.addr(broker);
        self.wait("the broker's port", async || tokio::net::TcpStream::connect(addr).await.ok()).await;
    }

    /// Sends SIGTERM, without waiting. A second call is the second signal.
    pub fn terminate(&self, broker: usize) {
        self.brokers[broker].signal(Signal::TERM);
    }

    pub async fn wait_for_exit(&mut self, broker: usize) -> ExitStatus {
        self.brokers[broker].wait_for_exit().await
    }

    /// Sends SIGTERM, and waits for a successful exit.
    pub async fn stop(&mut self, broker: usize) {
        self.terminate(broker);
        let status = self.wait_for_exit(broker).await;
        assert!(status.success(), "broker {broker} stopped with {status}");
    }

    /// Sends SIGKILL, and waits for the exit.
    pub fn kill(&mut self, broker: usize) {
        self.brokers[broker].kill();
    }

    /// Sends SIGSTOP, and waits until it has taken effect.
    pub fn freeze(&mut self, broker: usize) {
        self.brokers[broker].freeze();
    }

    /// Sends SIGCONT.
    pub fn resume(&mut self, broker: usize) {
        self.brokers[broker].resume();
    }

    /// Stops and starts a broker.
    pub async fn restart(&mut self, broker: usize) {
        self.stop(broker).await;
        self.start_broker(broker).await;
    }

    /// Removes the whole store of a broker that is not running, including its identity.
    pub fn wipe(&self, broker: usize) {
        assert!(!self.brokers[broker].is_started(), "broker {broker} is running");
        std::fs::remove_dir_all(self.store(broker)).unwrap();
    }

    pub async fn start_controller(&mut self) {
        let (mut setup, dir) = (ControllerSetup::default(), self.controller_store());
        setup.netty_server.bind_address = "127.0.0.1".into();
        let keys = format!(
            "controllerDLegerGroup=ctl\ncontrollerDLegerSelfId=n0\ncontrollerDLegerPeers=n0-127.0.0.1:{}\n\
             controllerStorePath={dir}\nconfigStorePath={dir}/controller.properties",
            self.controller_port,
            dir = dir.display(),
        );
        for (key, value) in parse_keys(&keys).chain(self.controller_keys.iter().cloned()) {
            assert!(setup.controller.set(&key, &value).unwrap(), "{key} is no key of the controller");
        }
        self.controller = Some(controller::start(setup).await.unwrap());
        let is_leader = async || {
            let request = Command::request(RequestCode::CONTROLLER_GET_METADATA_INFO);
            (self.controller_client.try_call(request).await.ok()?.get("isLeader")? == "true").then_some(())
        };
        self.wait("a controller leader", is_leader).await;
    }

    pub async fn stop_controller(&mut self) {
        self.controller.take().expect("a running controller").stop().await;
    }

    /// Returns `controllerStorePath`.
    pub fn controller_store(&self) -> PathBuf {
        self.dir.path().join("controller")
    }
}

/// Elections and the in-sync set.
impl Cluster {
    /// Returns the controller's view of the group, as `mqadmin getSyncStateSet` shows it.
    pub async fn replicas_info(&self) -> Option<ReplicasInfo> {
        let names = format!("[\"{BROKER_NAME}\"]").into_bytes();
        let request = Command::request(RequestCode::CONTROLLER_GET_SYNC_STATE_DATA).body(names);
        let response = self.controller_client.try_call(request).await.ok().filter(|response| response.code == 0)?;
        fastjson::from_slice::<BrokerReplicasInfo>(&response.body).unwrap().replicas_info_table.remove(BROKER_NAME)
    }

    /// Returns the running broker that both the controller and the name server have as the master.
    pub async fn current_master(&self) -> Option<usize> {
        let master = self.replicas_info().await?.master_address?;
        let routed = self.name_server.routes().member_group(Some(CLUSTER_NAME), Some(BROKER_NAME)).broker_addrs;
        self.broker_at(&master).filter(|broker| routed.get(&0) == Some(&master) && self.brokers[*broker].is_running())
    }

    /// Waits for a master.
    pub async fn master(&self) -> usize {
        self.wait("a master", async || self.current_master().await).await
    }

    /// Returns the live brokers in the controller's in-sync set.
    pub async fn in_sync(&self) -> BTreeSet<usize> {
        let replicas = self.replicas_info().await.unwrap_or_default().in_sync_replicas;
        let live = replicas.iter().filter(|replica| replica.alive);
        live.filter_map(|replica| self.broker_at(&replica.broker_address)).collect()
    }

    /// Waits until the live brokers in the in-sync set are exactly `brokers`, and the master replicates to them.
    /// Returns the master.
    pub async fn wait_until_in_sync(&self, brokers: &[usize]) -> usize {
        let expected: BTreeSet<usize> = brokers.iter().copied().collect();
        let master = async || {
            let master = self.current_master().await?;
            let is_in_sync = self.in_sync().await == expected;
            (is_in_sync && self.client(master).in_sync_connections().await? + 1 >= expected.len()).then_some(master)
        };
        self.wait(&format!("the in-sync set {expected:?}"), master).await
    }

    /// Waits until the brokers that are neither stopped nor frozen are in sync. Returns the master.
    pub async fn wait_until_all_in_sync(&self) -> usize {
        let running: Vec<_> = self.all().filter(|broker| self.brokers[*broker].is_running()).collect();
        self.wait_until_in_sync(&running).await
    }

    /// Sends the request of `mqadmin electMaster`, and returns its response.
    pub async fn request_election(&self, broker: usize) -> Command {
        self.controller_client.call(self.election_request(broker).await).await
    }

    /// Builds the request of `mqadmin electMaster`.
    pub async fn election_request(&self, broker: usize) -> Command {
        let info = self.replicas_info().await.expect("the controller knows the group");
        let replicas = info.in_sync_replicas.iter().chain(&info.not_in_sync_replicas);
        let at_address = replicas.filter(|replica| self.broker_at(&replica.broker_address) == Some(broker));
        Command::request(RequestCode::CONTROLLER_ELECT_MASTER)
            .field("clusterName", CLUSTER_NAME)
            .field("brokerName", BROKER_NAME)
            .field("brokerId", at_address.map(|replica| replica.broker_id).max().expect("a registered broker"))
            .field("designateElect", true)
    }

    /// Elects a broker, and waits until it is the master and the other running brokers are in sync.
    pub async fn elect(&self, broker: usize) {
        let response = self.request_election(broker).await;
        assert_eq!(response.code, 0, "{:?}", response.remark);
        assert_eq!(self.wait_until_all_in_sync().await, broker);
    }

    /// Applies a fault to the master, and waits until there is a new one and the running brokers are in sync.
    /// The old master stays stopped or frozen until [`Cluster::recover`].
    pub async fn fail_over(&mut self, fault: Fault) -> Failover {
        let old = self.master().await;
        match fault {
            Fault::Stop => self.stop(old).await,
            Fault::Kill => self.kill(old),
            Fault::Elect => {
                let in_sync = self.in_sync().await;
                let mut successors = in_sync.range(old + 1..).chain(in_sync.range(..old));
                self.elect(*successors.next().expect("an in-sync replica")).await;
            }
            Fault::Freeze => {
                // Only this broker gets a short timeout, so that a busy machine causes no other election.
                self.client(old).update_config("controllerHeartBeatTimeoutMills", 1000).await;
                tokio::time::sleep(2 * HEARTBEAT_INTERVAL).await;
                self.freeze(old);
            }
        }
        let new = self.wait_until_all_in_sync().await;
        assert_ne!(new, old);
        Failover { old, new }
    }

    /// Starts or resumes a broker if it needs that, and waits until the running brokers are in sync.
    pub async fn recover(&mut self, broker: usize) {
        if !self.brokers[broker].is_started() {
            self.start_broker(broker).await;
        } else if !self.brokers[broker].is_running() {
            self.resume(broker);
            self.client(broker).update_config("controllerHeartBeatTimeoutMills", 10_000).await;
        }
        self.wait_until_all_in_sync().await;
    }

    /// Waits until `poll` returns a value.
    pub async fn wait<T>(&self, what: &str, mut poll: impl AsyncFnMut() -> Option<T>) -> T {
        let start = Instant::now();
        loop {
            if let Some(value) = poll().await {
                return value;
            }
            if start.elapsed() > LIMIT {
                panic!("timeout waiting for {what}; the controller has {:#?}", self.replicas_info().await);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn broker_at(&self, address: &str) -> Option<usize> {
        self.all().find(|broker| self.addr(*broker).to_string() == address)
    }
}
