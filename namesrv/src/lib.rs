//! The name server: brokers register their topics, and clients ask which brokers have a topic.
//!
//! Name servers store only the KV configuration and do not communicate with each other. After a restart the
//! brokers' next registrations rebuild the tables.
//!
//! * [`routes`] holds the registrations, without sockets;
//! * [`handlers`] has one file per request;
//! * [`start`] opens the port and starts the scan for silent brokers, and a controller if there is one.

pub mod cli;
pub mod handlers;
pub mod kv;
mod notify;
pub mod routes;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::setup::{check_directory, listed};
use config::{Config, Live, LiveFile, NamesrvSetup, Unsupported, unsupported};
use program::check::Report;
use program::listen::{self, BadAddress};
use program::senders::Guard;
use program::shutdown::GracePeriod;
use remoting::client::{Client, ClientOptions};
use remoting::server::{ConnHandle, Router, Server, ServerOptions};
use remoting::tls::{Tls, TlsError};
use remoting::{SerializeType, UnknownSerializeType};
use thiserror::Error;
use workers::Tasks;

use handlers::Services;
use kv::{KvError, KvStore};
use routes::{Limits, Routes};

/// Why a name server did not start. The operator has to act.
#[derive(Debug, Error)]
pub enum StartError {
    /// `bindAddress` and `listenPort` do not form an address.
    #[error(transparent)]
    Address(#[from] BadAddress),
    /// The configuration needs something that this version does not support.
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
    /// A certificate, a key or another setting of TLS cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The port cannot be opened.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        address: SocketAddr,
        /// The error of the system.
        source: std::io::Error,
    },
    /// `ROCKETMQ_SERIALIZE_TYPE` has a wrong value.
    #[error(transparent)]
    SerializeType(#[from] UnknownSerializeType),
    /// The KV configuration cannot be loaded.
    #[error("cannot load the KV configuration: {0}")]
    Kv(#[from] KvError),
    /// The controller in the same process does not start.
    #[error(transparent)]
    Controller(#[from] controller::StartError),
}

/// A running name server. Dropping this does not stop it; [`Running::stop`] does.
pub struct Running {
    addr: SocketAddr,
    serialize: SerializeType,
    services: Services,
    grace_period: GracePeriod,
    tasks: Tasks,
    controller: Option<controller::Running>,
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

    /// Returns its route tables.
    pub fn routes(&self) -> &Arc<Routes> {
        &self.services.routes
    }

    /// Returns the controller, if there is one.
    pub fn controller(&self) -> Option<&controller::Running> {
        self.controller.as_ref()
    }

    /// Stops listening, answers the requests in progress, closes the connections and waits for the tasks. With
    /// `enableShutdownGracefully` the grace period comes first.
    pub async fn stop(self) {
        self.grace_period.wait().await;
        self.stop_now().await;
    }

    async fn stop_now(self) {
        if let Some(controller) = self.controller {
            controller.stop().await;
        }
        self.tasks.stop().await;
    }
}

/// What startup reads before it changes anything.
struct Inputs {
    serialize: SerializeType,
    address: SocketAddr,
    tls: Arc<Tls>,
    kv: Arc<KvStore>,
}

impl Inputs {
    /// Validates the configuration and reads the files that it names.
    fn read(setup: &NamesrvSetup) -> Result<Inputs, StartError> {
        let serialize = SerializeType::from_env()?;
        let mut asked = listed(&setup.properties);
        setup.namesrv.merge_into(&mut asked);
        unsupported::check_start(asked, None)?;
        setup.controller().as_ref().map(controller::check).transpose()?;
        let address = listen::address(&setup.netty_server)?;
        if let Some((name, port)) = setup.extensions.listener_ports.iter().find(|(_, port)| *port == address.port()) {
            return Err(StartError::Unsupported(Unsupported::Value {
                key: "listenerPorts",
                value: format!("{name}:{port}"),
                reason: "that port is listenPort, on which brokers register",
                remedy: "give the listener another port, such as 19876",
            }));
        }
        let kv = Arc::new(KvStore::load(setup.namesrv.kv_config_path.as_ref())?);
        if setup.namesrv.cluster_test {
            tracing::warn!("clusterTest has no effect");
        }
        let tls = program::tls::open_with_peers(&setup.tls, setup.netty_client.use_tls, &setup.peers)?;
        Ok(Inputs { serialize, address, tls, kv })
    }
}

/// Reports whether a name server, and its controller if it has one, would start. Nothing is changed.
pub async fn check(setup: &NamesrvSetup, report: &mut Report) {
    let Some(Inputs { address, .. }) = report.step(Inputs::read(setup)) else { return };
    program::tls::directory_notes(&setup.tls, &setup.peers, &setup.properties)
        .into_iter()
        .for_each(|note| report.note(note));
    for port in std::iter::once(address.port()).chain(setup.extensions.listener_ports.iter().map(|(_, port)| port)) {
        let address = SocketAddr::new(address.ip(), port);
        report.port(address, |source| StartError::Listen { address, source });
    }
    if let Some(dir) = Path::new(&setup.namesrv.kv_config_path).parent()
        && let Err(error) = check_directory(dir, "kvConfigPath")
    {
        tracing::warn!("{}: {error}: changes of the KV configuration cannot be saved", dir.display());
    }
    if let Some(setup) = setup.controller() {
        controller::check_startup(&setup, report).await;
    }
}

/// Starts a name server on the current tokio runtime, and a controller if the configuration asks for one. With
/// `listenPort` 0 a free port is chosen.
///
/// # Errors
/// See [`StartError`]; nothing keeps running after an error.
#[inline(never)]
pub fn start(setup: NamesrvSetup) -> program::Startup<Running, StartError> {
    Box::pin(start_server(setup))
}

async fn start_server(setup: NamesrvSetup) -> Result<Running, StartError> {
    let Inputs { serialize, address, tls, kv } = Inputs::read(&setup)?;
    let (controller, listeners) = (setup.controller(), setup.extensions.listener_ports.clone());
    let (changes, received) = notify::queue();
    let limits = Limits::of_memory(config::memory::heap_limit());
    let routes = Arc::new(Routes::new(kv.clone(), limits, listeners.clone(), move |change| {
        if let Err(error) = changes.try_send(change) {
            tracing::warn!(%error, "notification about the minimum broker id dropped: the queue is full or closed");
        }
    }));
    let options = ServerOptions { serialize, tls: Some(tls.clone()), ..listen::options(&setup.netty_server, address) };
    let scan = Duration::from_millis(u64::try_from(setup.namesrv.scan_not_active_broker_interval).unwrap_or(0).max(1));
    let file = setup.namesrv.config_store_path.clone();
    let live = Arc::new(Live::new(setup.namesrv));
    let netty = setup.netty_server.clone();
    let settings = LiveFile::at_store_path(&file, setup.file.as_deref(), setup.properties)
        .with(Arc::new(Live::new(setup.netty_server)))
        .with(Arc::clone(&live));
    let settings = Arc::new(settings);
    let accepts_shadows = setup.extensions.accept_shadows;
    let services = Services { routes, kv, config: live, settings, accepts_shadows, started: Instant::now() };

    let mut router = handlers::router(&services, Guard::new(&setup.protection, setup.reach, Some(&tls)));
    unregister_with_connection(&mut router, &services);
    let go_away = router.go_away();
    let router = Arc::new(router);
    let bind = |port| {
        let address = SocketAddr::new(address.ip(), port);
        Server::bind(ServerOptions { listen: address, ..options.clone() }, router.clone())
            .map_err(|source| StartError::Listen { address, source })
    };
    let listeners = listeners.iter().map(|(_, port)| bind(port)).collect::<Result<Vec<_>, _>>()?;
    let server = bind(address.port())?;
    let addr = server.local_addr();
    let client = Client::with(ClientOptions { serialize, tls: Some(tls.clone()), ..ClientOptions::default() });
    let tasks = Tasks::default();
    for server in listeners.into_iter().chain([server]) {
        tasks.spawn("listener", server.run(tasks.stop_token()));
    }
    tasks.spawn_until_stop("broker-expiry", expire(services.clone(), scan));
    tasks.spawn_until_stop("broker-notifications", notify::run(received, client));
    tasks.spawn("tls-reload", tls.watch(tasks.stop_token()));
    tracing::info!(%addr, "name server started");
    let grace_period = GracePeriod::new(&netty, go_away);
    let mut running = Running { addr, serialize, services, grace_period, tasks, controller: None };
    if let Some(setup) = controller {
        match controller::start_beside(setup, running.services.settings.beside()).await {
            Ok(controller) => {
                let failed = controller.failed();
                running.tasks.spawn_until_stop("controller-watch", async {
                    let failed = failed.await;
                    tracing::error!("{failed}. The name server goes on without a controller; restart the process");
                });
                running.controller = Some(controller);
            }
            Err(error) => {
                running.stop_now().await;
                return Err(error.into());
            }
        }
    }
    Ok(running)
}

/// Unregisters a broker when its connection closes.
fn unregister_with_connection(router: &mut Router, services: &Services) {
    let services = services.clone();
    router.set_closed(move |conn: &ConnHandle| {
        let link = conn.id();
        if !services.routes.has_registered(link) {
            return;
        }
        let services = services.clone();
        // A broker may have thousands of topics, so this does not run on the connection's task.
        tokio::task::spawn_blocking(move || {
            let notify = services.config.load().notify_min_broker_id_changed;
            services.routes.connection_closed(link, notify);
        });
    });
}

/// The longest part of a sleep of [`was_suspended_during`].
const NAP: Duration = Duration::from_secs(1);
/// If a nap takes this much longer, the process was suspended, and heartbeats of brokers are unread.
const PAUSE: Duration = Duration::from_secs(3);

/// Removes silent brokers every `interval`.
async fn expire(services: Services, interval: Duration) {
    loop {
        if was_suspended_during(interval).await {
            tracing::warn!("the name server did not run for a while: brokers get time to report");
            services.routes.listen_again();
        }
        let services = services.clone();
        let task = tokio::task::spawn_blocking(move || {
            let notify = services.config.load().notify_min_broker_id_changed;
            workers::supervise("broker-expiry", || services.routes.expire(notify));
        });
        if let Err(error) = task.await {
            tracing::error!(%error, "the scan for silent brokers failed");
        }
    }
}

/// Sleeps. Returns whether the process was suspended meanwhile.
async fn was_suspended_during(sleep: Duration) -> bool {
    let (mut left, mut was_suspended) = (sleep, false);
    while !left.is_zero() {
        let (nap, start) = (left.min(NAP), Instant::now());
        tokio::time::sleep(nap).await;
        was_suspended |= start.elapsed() > nap + PAUSE;
        left -= nap;
    }
    was_suspended
}
