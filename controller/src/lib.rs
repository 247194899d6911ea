//! The controller: elects the master of each group of brokers.
//!
//! One, three or five controllers agree on the groups, and one of them leads. Brokers register there, send heartbeats
//! to all of them, and learn their role.
//!
//! - [`handlers`] has one file per request;
//! - [`elections`] replaces masters and tells the brokers, after a `survey` of the candidates;
//! - `restore` rebuilds lost groups from the running brokers, which `unregistered` collects;
//! - [`alive`] knows which brokers are alive;
//! - [`consensus`] carries out changes on all controllers;
//! - [`metrics`] has what Prometheus gets;
//! - [`groups`] is what they agree on, and [`elect`] the choice of a master: neither knows a clock or a socket;
//! - [`raft`] replicates any state machine;
//! - [`admin`] has the commands of `mqcontroller`, such as taking over the groups of Java's controllers.

pub mod admin;
pub mod alive;
pub mod cli;
mod consensus;
pub mod elect;
mod elections;
pub mod groups;
pub mod handlers;
mod handovers;
mod metrics;
mod notify;
mod peers;
pub mod raft;
mod restore;
mod survey;
mod unregistered;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use config::{Config, ControllerSetup, JraftConfig, Live, LiveFile, NettyServerConfig, Unsupported, unsupported};
use program::check::Report;
use program::listen::{self, BadAddress};
use program::metrics::{BadPort, Export};
use program::senders::Guard;
use remoting::client::{Client, ClientOptions};
use remoting::server::{Server, ServerOptions};
use remoting::tls::{Tls, TlsError};
use remoting::{SerializeType, UnknownSerializeType};
use thiserror::Error;
use workers::Tasks;

use consensus::Consensus;
use elections::Elections;
use groups::Groups;
use handlers::Services;
use metrics::Source;
use peers::{Peers, PeersError};
use raft::{Failed, Node};

/// Why a controller did not start. The operator has to act.
#[derive(Debug, Error)]
pub enum StartError {
    /// The list of controllers cannot be used.
    #[error(transparent)]
    Peers(#[from] PeersError),
    /// `bindAddress` and the port do not form an address.
    #[error(transparent)]
    Address(#[from] BadAddress),
    /// The configuration needs something that this version does not support.
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
    /// A certificate, a key or another setting of TLS cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The controller cannot take part in its group.
    #[error(transparent)]
    Raft(#[from] raft::StartError),
    /// `ROCKETMQ_SERIALIZE_TYPE` has a wrong value.
    #[error(transparent)]
    SerializeType(#[from] UnknownSerializeType),
    /// The port for Prometheus cannot be opened.
    #[error(transparent)]
    Metrics(#[from] BadPort),
    /// The port cannot be opened.
    #[error("the controller cannot listen on {address}: {source}")]
    Listen {
        address: SocketAddr,
        /// The error of the system.
        source: std::io::Error,
    },
}

/// A running controller. Dropping this does not stop it; [`Running::stop`] does.
pub struct Running {
    addr: SocketAddr,
    serialize: SerializeType,
    groups: Consensus,
    tasks: Tasks,
}

impl Running {
    /// Returns the address it listens on.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Returns the layout of the headers that it writes.
    pub(crate) fn serialize(&self) -> SerializeType {
        self.serialize
    }

    /// Waits until the controller cannot go on, because its disk is full, for example.
    pub fn failed(&self) -> impl Future<Output = Failed> + Send + use<> {
        let node = self.groups.node().clone();
        async move {
            match node.stopped().await {
                Err(failed) => failed,
                Ok(()) => std::future::pending().await,
            }
        }
    }

    /// Stops listening, closes the connections and the database, and waits for the tasks.
    pub async fn stop(self) {
        self.tasks.stop().await;
        self.groups.node().clone().stop().await;
    }
}

/// Checks the configuration of a start, without doing anything.
///
/// # Errors
/// The list of controllers cannot be used, or the configuration needs something that this version does not support.
pub fn check(setup: &ControllerSetup) -> Result<Peers, StartError> {
    let mut asked = config::setup::listed(&setup.properties);
    setup.controller.merge_into(&mut asked);
    unsupported::check_start(asked, None)?;
    Ok(Peers::read(&setup.controller, &setup.jraft)?)
}

/// What startup reads before it changes anything.
struct Inputs {
    serialize: SerializeType,
    peers: Arc<Peers>,
    netty: NettyServerConfig,
    address: SocketAddr,
    tls: Arc<Tls>,
}

impl Inputs {
    /// Validates the configuration and reads the files that it names.
    fn read(setup: &ControllerSetup) -> Result<Inputs, StartError> {
        let serialize = SerializeType::from_env()?;
        let peers = Arc::new(check(setup)?);
        raft::check_members(&peers.members, &peers.me.id)?;
        let netty = NettyServerConfig { listen_port: peers.port(), ..setup.netty_server.clone() };
        let address = listen::address(&netty)?;
        let tls = program::tls::open_with_peers(&setup.tls, setup.netty_client.use_tls, &setup.peers)?;
        Ok(Inputs { serialize, peers, netty, address, tls })
    }
}

fn raft_options(peers: &Peers, jraft: &JraftConfig, client: Client) -> raft::Options {
    let default = raft::Times::default();
    let election = Duration::from_millis(u64::try_from(jraft.j_raft_election_timeout_ms).unwrap_or(0));
    raft::Options {
        dir: peers.dir.clone(),
        group: peers.group.clone(),
        self_id: peers.me.id.clone(),
        members: peers.members.clone(),
        client,
        times: raft::Times { election: election.max(default.election), ..default },
    }
}

/// Reports whether a controller would start. Nothing is changed, and no other controller is contacted.
pub async fn check_startup(setup: &ControllerSetup, report: &mut Report) {
    let Some(Inputs { peers, address, .. }) = report.step(Inputs::read(setup)) else { return };
    program::tls::directory_notes(&setup.tls, &setup.peers, &setup.properties)
        .into_iter()
        .for_each(|note| report.note(note));
    report.metrics::<Source>(&metrics::settings(setup));
    let options = raft_options(&peers, &setup.jraft, Client::with(ClientOptions::default()));
    report.step(Node::check(&options, Groups::default()).await);
    report.port(address, |source| StartError::Listen { address, source });
    if !peers.dir.exists() {
        report.note(format!(
            "{} does not exist, so this controller has no replica groups yet. It does not read the files of a Java \
             controller: use `mqcontroller export` and `import`; see docs/migration.md",
            peers.dir.display()
        ));
    }
}

/// Starts a controller on the current tokio runtime. It listens on the port that the list of controllers gives it.
///
/// # Errors
/// See [`StartError`]; nothing keeps running after an error.
pub async fn start(setup: ControllerSetup) -> Result<Running, StartError> {
    let settings = setup.settings();
    start_beside(setup, settings).await
}

/// As [`start`], beside another server. `settings` has the file that both write changes of the configuration to.
///
/// # Errors
/// See [`StartError`]; nothing keeps running after an error.
#[inline(never)]
pub fn start_beside(setup: ControllerSetup, settings: LiveFile) -> program::Startup<Running, StartError> {
    Box::pin(start_server(setup, settings))
}

async fn start_server(setup: ControllerSetup, settings: LiveFile) -> Result<Running, StartError> {
    let Inputs { serialize, peers, netty, address, tls } = Inputs::read(&setup)?;
    let metrics = Export::open(&metrics::settings(&setup))?;
    let config = setup.controller;
    let client = Client::with(ClientOptions { serialize, tls: Some(tls.clone()), ..ClientOptions::default() });
    let node = Node::start(raft_options(&peers, &setup.jraft, client.clone()), Groups::default()).await?;

    let config = Arc::new(Live::new(config));
    let settings = Arc::new(settings.with(Arc::clone(&config)).with(Arc::new(Live::new(netty.clone()))));
    let elections = Elections::new(Consensus::new(node.clone()), config, client);
    let mut guard = Guard::new(&setup.protection, setup.reach, Some(&tls));
    peers.members.iter().for_each(|member| guard.trust(&member.addr));
    let services = Services { elections: elections.clone(), settings, peers: peers.clone(), guard };
    let mut router = handlers::router(&services);
    let meters = router.meters();
    let (heartbeats, lost) = (elections.heartbeats.clone(), elections.lost.clone());
    router.set_closed(move |conn| {
        if heartbeats.closed(conn.id()) {
            lost.notify_one();
        }
    });
    let options = ServerOptions { serialize, tls: Some(tls.clone()), ..listen::options(&netty, address) };
    let server = match Server::bind(options, Arc::new(router)) {
        Ok(server) => server,
        Err(source) => {
            node.stop().await;
            return Err(StartError::Listen { address, source });
        }
    };
    let addr = server.local_addr();
    let tasks = Tasks::default();
    tasks.spawn("listener", server.run(tasks.stop_token()));
    tasks.spawn_until_stop("failover", elections.clone().watch());
    tasks.spawn_until_stop("replica-group-restore", restore::maintain(elections.clone()));
    tasks.spawn("tls-reload", tls.watch(tasks.stop_token()));
    tracing::info!(%addr, id = peers.me.id, "controller started");
    let groups = elections.groups.clone();
    if let Some(metrics) = metrics {
        tasks.spawn("metrics-export", metrics.start(Source { elections, peers, meters }, tasks.stop_token()));
    }
    Ok(Running { addr, serialize, groups, tasks })
}

#[cfg(test)]
mod tests {
    use config::ControllerConfig;

    use super::*;

    #[test]
    fn the_election_timeout_can_only_be_raised() {
        let config = ControllerConfig {
            controller_d_leger_peers: Some("n0-127.0.0.1:9878".into()),
            controller_d_leger_self_id: Some("n0".into()),
            ..ControllerConfig::default()
        };
        for (configured, used) in [(3000, 3000), (300, 1000), (-1, 1000)] {
            let jraft = JraftConfig { j_raft_election_timeout_ms: configured, ..JraftConfig::default() };
            let options = raft_options(&Peers::read(&config, &jraft).unwrap(), &jraft, Client::new(None));
            assert_eq!(options.times.election, Duration::from_millis(used));
        }
    }
}
