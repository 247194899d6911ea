//! Registration with the name servers.
//!
//! All topics are registered at the start and every `registerNameServerPeriod`, and changed topics after each
//! change. Registrations run one after another, so a name server never gets an older table after a newer one.
//! Every few seconds each name server is asked whether it has the current table: one that was restarted or
//! unreachable gets the whole table at once; from a slave only after the master's, see `master_first.rs`. One that
//! has just become unreachable is retried sooner, see `reconnect.rs`.

mod advertised;
pub(crate) mod layout_sync;
mod lookup;
mod master_first;
mod members;
pub(crate) mod other_masters;
mod reconnect;
pub(crate) mod requests;
pub mod routes;
mod servers;

pub use lookup::ask as ask_address_server;
pub(crate) use lookup::resolve;
pub(crate) use members::MemberAddresses;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use config::Live;
use config::setup::AddressServer;
use parking_lot::Mutex;
use remoting::body::diagnostics::CONFLICTS_ENTRY;
use remoting::body::fastjson;
use remoting::body::kv::KvTable;
use remoting::body::topic::{DataVersion, TopicConfig};
use remoting::body::topic_move::FLAG_MOVED;
use remoting::client::Client;
use remoting::{Command, ResponseCode};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tokio_util::sync::CancellationToken;

use self::advertised::Advertised;
use self::master_first::MasterFirst;
use self::servers::{NameServers, SHORT_TIMEOUT};
use config::ListenerConfig;

use crate::metadata::tables::Tables;
use crate::metadata::tables::topics::Topic;

/// How often the name servers are asked for their version of the table.
const PROBE_PERIOD: Duration = Duration::from_secs(5);
/// The longest wait of a producer for the registration of the topic that it has created.
const WAIT_FOR_TOPIC: Duration = Duration::from_secs(1);
/// The number of producers that wait for it at a time. Each blocks a thread, and the registration needs one, too.
const MOST_WAITING: usize = 16;

/// The master of this group, as a name server reports it in answer to a registration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MasterInfo {
    /// Its address for clients; `None`: the name server knows no master.
    pub addr: Option<String>,
    /// Its address for replicas.
    pub ha_addr: Option<String>,
}

/// What the name servers have said since the start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FirstRegistration {
    Unanswered,
    /// No name server has registered the broker, and this one has given a reason.
    Rejected {
        name_server: String,
        remark: String,
    },
    /// At least one name server has registered the broker.
    Accepted,
}

/// Called with the answer to each registration.
pub(crate) type Registered = dyn Fn(&MasterInfo) + Send + Sync;

/// The connection to all name servers.
pub struct NamesrvLink {
    /// The name servers.
    pub(crate) servers: NameServers,
    tables: Arc<Tables>,
    advertised: Advertised,
    /// Changed topics that are not registered yet, by name.
    pending: Mutex<BTreeMap<String, Arc<Topic>>>,
    /// Deleted topics whose routes the name servers still have.
    deleted: Mutex<BTreeSet<String>>,
    /// Wakes [`NamesrvLink::run`] for `pending` and `deleted`.
    changed: Notify,
    /// Held during a registration. The version of the topics in the last one.
    turn: tokio::sync::Mutex<DataVersion>,
    /// Permits for [`NamesrvLink::wait_for_changed`].
    waiting: Semaphore,
    /// Those with which a slave does not register yet.
    master_first: MasterFirst,
    /// Set by [`NamesrvLink::unregister`]; no registration follows.
    closed: AtomicBool,
    /// Set while the broker does not serve yet; no registration is sent.
    isolated: AtomicBool,
    /// A fenced master registers with this id.
    fenced_id: Mutex<Option<i64>>,
    first_registration: watch::Sender<FirstRegistration>,
    registered: OnceLock<Box<Registered>>,
    /// What each name server has last reported about another broker with this broker's name and id.
    conflicts: Mutex<BTreeMap<String, String>>,
}

/// Why the route of a topic remains.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RouteDeletionError {
    #[error("this broker still has the topic")]
    TopicExists,
    #[error("the name server {0} has not deleted the route")]
    NameServer(String),
}

impl NamesrvLink {
    /// Creates the link; the first request is sent by [`NamesrvLink::register_all`].
    pub(crate) fn new(
        tables: Arc<Tables>,
        address_server: AddressServer,
        group_address: Option<String>,
        listeners: Arc<Live<ListenerConfig>>,
    ) -> NamesrvLink {
        /// Longer than a garbage collection of a Java name server, during which a large registration is not read.
        const TCP_USER_TIMEOUT: Duration = Duration::from_secs(30);
        let client = Client::with_user_timeout(tables.identity.client_options(), TCP_USER_TIMEOUT);
        NamesrvLink {
            servers: NameServers::new(client, tables.config.clone(), address_server, &tables.identity.role),
            advertised: Advertised::new(&tables.identity, group_address, listeners),
            tables,
            pending: Mutex::default(),
            deleted: Mutex::default(),
            changed: Notify::new(),
            turn: tokio::sync::Mutex::default(),
            waiting: Semaphore::new(MOST_WAITING),
            master_first: MasterFirst::default(),
            closed: AtomicBool::new(false),
            isolated: AtomicBool::new(false),
            fenced_id: Mutex::default(),
            first_registration: watch::Sender::new(FirstRegistration::Unanswered),
            registered: OnceLock::new(),
            conflicts: Mutex::default(),
        }
    }

    /// Sets the function that is called after each registration; later calls have no effect.
    pub(crate) fn set_registered(&self, listener: Box<Registered>) {
        let _ = self.registered.set(listener);
    }

    /// Sets whether registrations and heartbeats are held back.
    pub(crate) fn set_isolated(&self, isolated: bool) {
        self.isolated.store(isolated, Ordering::SeqCst);
    }

    /// Sets the id of a fenced master for later registrations, and returns the previous one.
    pub(crate) fn replace_fenced_id(&self, id: Option<i64>) -> Option<i64> {
        std::mem::replace(&mut self.fenced_id.lock(), id)
    }

    /// Whether registrations and heartbeats are held back.
    pub fn is_isolated(&self) -> bool {
        self.isolated.load(Ordering::SeqCst)
    }

    /// Why clients cannot find the broker through the name servers; `None` when they can.
    pub fn why_unregistered(&self) -> Option<&'static str> {
        self.why_not_announced()
            .or_else(|| self.servers.reachable().is_empty().then_some("no name server can be reached"))
    }

    /// Returns why the broker has not registered yet, or has withdrawn. A later outage of the name servers is no reason.
    pub(crate) fn why_not_announced(&self) -> Option<&'static str> {
        if self.closed.load(Ordering::SeqCst) {
            Some("the broker is stopping")
        } else if self.is_isolated() {
            Some("the broker waits for the other brokers of its group, or for a controller that names the master")
        } else if self.servers.addresses().is_empty() {
            Some("no name server is known (namesrvAddr)")
        } else if !self.was_registered() {
            Some("no name server has registered the broker yet")
        } else {
            None
        }
    }

    /// Whether a name server has registered the broker since the start.
    fn was_registered(&self) -> bool {
        *self.first_registration.borrow() == FirstRegistration::Accepted
    }

    /// Follows the responses of the name servers.
    pub(crate) fn first_registration(&self) -> watch::Receiver<FirstRegistration> {
        self.first_registration.subscribe()
    }

    /// Returns a line for each conflict of this broker's name: the reachable name server that has it, and a sentence.
    pub(crate) fn conflicts(&self) -> Option<String> {
        let (reachable, conflicts) = (self.servers.reachable(), self.conflicts.lock());
        let current = conflicts.iter().filter(|(addr, _)| reachable.contains(addr));
        let lines: Vec<_> = current.flat_map(|(addr, all)| all.lines().map(move |it| format!("{addr} {it}"))).collect();
        (!lines.is_empty()).then(|| lines.join("\n"))
    }

    /// Whether the broker has unregistered, because it is stopping.
    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }

    /// Queues changed topics for registration.
    pub fn topics_changed(&self, topics: &[Arc<Topic>]) {
        let mut pending = self.pending.lock();
        for topic in topics {
            pending.insert(topic.topic_name.clone(), topic.clone());
        }
        drop(pending);
        self.changed.notify_one();
    }

    /// Queues the deletion of routes. A name server deletes a route for the whole cluster; brokers that still have the
    /// topic restore their part with their next registration.
    pub(crate) fn delete_routes(&self, topics: BTreeSet<String>) {
        self.deleted.lock().extend(topics);
        self.changed.notify_one();
    }

    /// Deletes the next queued route. One at a time, so that many do not hold up registrations and heartbeats.
    async fn delete_next_route(&self) {
        let Some(topic) = self.deleted.lock().pop_first() else { return };
        self.changed.notify_one();
        if let Err(RouteDeletionError::NameServer(namesrv)) = self.delete_route(&topic).await {
            tracing::warn!(namesrv, topic, "the route of a deleted retry topic remains; use `mqadmin deleteTopic`");
        }
    }

    /// Deletes the route of a topic that this broker does not have, as [`NamesrvLink::delete_routes`] does later.
    pub(crate) async fn delete_route(&self, topic: &str) -> Result<(), RouteDeletionError> {
        let _turn = self.turn.lock().await;
        if self.tables.topics.contains(topic) {
            return Err(RouteDeletionError::TopicExists);
        }
        let command = requests::delete_topic(&self.tables.identity, topic);
        for (namesrv, response) in self.servers.send(&self.servers.reachable(), &command, SHORT_TIMEOUT).await {
            if !response.is_ok_and(|response| response.code == ResponseCode::SUCCESS.0) {
                return Err(RouteDeletionError::NameServer(namesrv.to_string()));
            }
        }
        Ok(())
    }

    /// Takes this broker out of the route of a topic that it has deleted, and leaves the other brokers in it. Java's name
    /// servers keep an entry without queues.
    pub(crate) async fn leave_route(&self, topic: &str) {
        let _turn = self.turn.lock().await;
        if !self.tables.topics.contains(topic) {
            let no_queues = TopicConfig { topic_sys_flag: FLAG_MOVED, ..TopicConfig::new(topic, 0, 0) };
            let command = requests::register_topic(&self.tables.identity, &no_queues);
            self.servers.send(&self.servers.addresses(), &command, SHORT_TIMEOUT).await;
        }
    }

    /// Registers the queued topics. Returns when all name servers that can be reached have them.
    pub async fn register_changed(&self) {
        let mut sent = self.turn.lock().await;
        let mut pending = std::mem::take(&mut *self.pending.lock());
        pending.retain(|topic, _| self.tables.topics.contains(topic));
        if pending.is_empty() {
            return;
        }
        let addresses = self.servers.reachable();
        let mappings: BTreeMap<_, _> = pending
            .keys()
            .filter_map(|topic| Some((topic.clone(), self.tables.static_topics.find(topic, None)?.info())))
            .collect();
        if self.tables.config.load().enable_single_topic_register {
            // The registration of a single topic cannot contain a mapping.
            for (_, topic) in pending.extract_if(.., |topic, _| !mappings.contains_key(topic)) {
                let command = requests::register_topic(&self.tables.identity, &self.as_routed(topic.config().clone()));
                self.servers.send(&addresses, &command, SHORT_TIMEOUT).await;
            }
            if pending.is_empty() {
                return;
            }
        }
        self.renew_version(*sent);
        *sent = self.tables.topics.data_version();
        let changed = requests::Topics {
            configs: pending.values().map(|topic| topic.config().clone()).collect(),
            mappings,
            version: *sent,
        };
        let command = self.registration(&self.address(), &self.tables.config.load(), changed);
        self.register(&addresses, &command).await;
    }

    /// Increments the version of the topics if the last registration, `sent`, had it. Name servers ignore changes that
    /// come with a version that they know.
    fn renew_version(&self, sent: DataVersion) {
        if self.tables.topics.data_version() == sent {
            self.tables.topics.touch();
        }
    }

    /// Registers the queued topics, and blocks until the name servers have them, for a second at most. Returns at once
    /// if many others wait.
    pub(crate) fn wait_for_changed(self: &Arc<Self>) {
        let (Ok(runtime), Ok(_permit)) = (Handle::try_current(), self.waiting.try_acquire()) else { return };
        if runtime.runtime_flavor() == RuntimeFlavor::MultiThread {
            // The registration goes on after the wait. If it were cut off, the topics would no longer be queued.
            let link = Arc::clone(self);
            let registered = runtime.spawn(async move { link.register_changed().await });
            let registered = tokio::time::timeout(WAIT_FOR_TOPIC, registered);
            let _ = program::off_worker(|| runtime.block_on(registered));
        }
    }

    /// Registers the broker with all its topics. Without `force`, name servers that have the current table are
    /// skipped.
    pub async fn register_all(&self, force: bool) {
        if self.is_isolated() {
            return;
        }
        let addresses = self.servers.addresses();
        let outdated = if force { addresses } else { self.outdated(addresses).await };
        self.register_with(&outdated).await;
    }

    /// Unregisters the broker from all name servers. No registration follows.
    pub(crate) async fn unregister(&self) {
        self.stop_registering();
        if self.is_isolated() {
            return self.servers.close();
        }
        // A registration may wait for a silent name server much longer than a stop may take.
        let _turn = tokio::time::timeout(SHORT_TIMEOUT, self.turn.lock()).await;
        self.await_successor(&self.servers.reachable()).await;
        let addresses = self.servers.addresses();
        let command =
            requests::unregister(&self.tables.identity, &self.address(), self.tables.identity.role.registered_id());
        for (addr, answer) in self.servers.send(&addresses, &command, SHORT_TIMEOUT).await {
            match answer {
                Ok(_) => tracing::info!(namesrv = addr, "unregistered"),
                Err(error) => {
                    tracing::warn!(namesrv = addr, %error, "the broker could not be unregistered from a name server")
                }
            }
        }
        self.servers.close();
    }

    /// The broker is stopping. The name servers keep what they know until [`NamesrvLink::unregister`].
    pub(crate) fn stop_registering(&self) {
        self.closed.store(true, Ordering::SeqCst);
    }

    /// Registers periodically and after changes, until `stop`.
    pub(crate) async fn run(&self, stop: CancellationToken) {
        let millis = |value: i64| Duration::from_millis(u64::try_from(value).unwrap_or(0));
        let config = self.tables.config.load_full();
        let mut full = interval_at(Instant::now() + millis(10_000), self.period());
        let mut probe = interval_at(Instant::now() + PROBE_PERIOD, PROBE_PERIOD);
        let acting = config.enable_slave_acting_master;
        let beat = millis(i64::from(config.broker_heartbeat_interval).max(10));
        let mut heartbeat = interval_at(Instant::now() + Duration::from_secs(1), beat);
        for timer in [&mut full, &mut probe, &mut heartbeat] {
            timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        }
        let registrations = async {
            loop {
                tokio::select! {
                    () = self.changed.notified() => {
                        self.register_changed().await;
                        self.delete_next_route().await;
                    }
                    _ = full.tick() => self.register_all(self.tables.config.load().force_register).await,
                    // Also registers with name servers that a lookup has added.
                    _ = probe.tick() => self.probe(self.servers.addresses()).await,
                    _ = heartbeat.tick(), if acting => self.heartbeat().await,
                }
            }
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = self.servers.keep_looking_up() => {}
            () = self.reconnect() => {}
            () = registrations => {}
        }
    }

    /// The time between two full registrations.
    fn period(&self) -> Duration {
        let millis = self.tables.config.load().register_name_server_period.clamp(10_000, 60_000);
        Duration::from_millis(u64::from(millis.unsigned_abs()))
    }

    /// Registers the broker for the first time, after it was held back, or in a new role. Name servers that did not
    /// answer the last time follow when they answer again.
    pub(crate) async fn serve(&self) {
        self.set_isolated(false);
        self.register_with(&self.servers.reachable()).await;
    }

    /// Registers with those of the name servers that do not have the current table.
    async fn probe(&self, addresses: Vec<String>) {
        if self.is_isolated() {
            return;
        }
        let outdated = self.outdated(addresses).await;
        if !outdated.is_empty() {
            self.register_with(&outdated).await;
        }
    }

    async fn heartbeat(&self) {
        if self.is_isolated() {
            return;
        }
        let command = if self.tables.config.load().compatible_with_old_name_srv {
            requests::query_data_version(&self.tables.identity, &self.address(), &self.tables.topics.data_version())
        } else {
            requests::heartbeat(&self.tables.identity, &self.address())
        };
        let timeout =
            Duration::from_millis(u64::try_from(self.tables.config.load().send_heartbeat_timeout_millis).unwrap_or(0));
        self.servers.tell_all(&command, timeout).await;
    }

    /// The name servers that answer and do not have the current table.
    async fn outdated(&self, addresses: Vec<String>) -> Vec<String> {
        let version = self.tables.topics.data_version();
        let command = requests::query_data_version(&self.tables.identity, &self.address(), &version);
        let answers = self.servers.send(&addresses, &command, SHORT_TIMEOUT).await;
        let mut outdated = Vec::new();
        for (addr, answer) in answers {
            match answer {
                Ok(answer) => {
                    self.servers.has_responded(&addr);
                    let known: Option<DataVersion> = fastjson::from_slice(&answer.body).unwrap_or(None);
                    let changed = answer.get("changed") != Some("false") || known.is_some_and(|known| known != version);
                    // Only the response to a registration shows that a conflict has ended.
                    if changed || self.servers.is_behind(&addr) || self.conflicts.lock().contains_key(&addr) {
                        outdated.push(addr);
                    }
                }
                Err(error) => self.servers.is_lost(&addr, &error),
            }
        }
        outdated
    }

    /// Registers all topics with some name servers, in several requests if the configuration asks for it.
    async fn register_with(&self, addresses: &[String]) {
        if addresses.is_empty() {
            return;
        }
        let mut sent = self.turn.lock().await;
        let config = self.tables.config.load_full();
        // The snapshot below contains all queued changes.
        let queued = std::mem::take(&mut *self.pending.lock());
        if !queued.is_empty() {
            self.renew_version(*sent);
        }
        let (topics, version) = self.tables.topics.snapshot_with_version();
        *sent = version;
        let part = match usize::try_from(config.split_registration_size) {
            Ok(size) if config.enable_split_registration && size > 0 => size,
            _ => usize::MAX,
        };
        // A name server accepts mappings only together with a new version, that is in the first request.
        let mut mappings = self.tables.static_topics.infos();
        let own = self.address();
        for part in topics.chunks(part) {
            let mappings = std::mem::take(&mut mappings);
            // With very many topics this takes up to a second.
            let command = program::off_worker(|| {
                let configs = part.iter().map(|topic| topic.config().clone()).collect();
                self.registration(&own, &config, requests::Topics { configs, mappings, version })
            });
            self.register(addresses, &command).await;
        }
    }

    /// Sends a registration, and applies the order configuration of the first answer.
    async fn register(&self, addresses: &[String], command: &Command) {
        if self.closed.load(Ordering::SeqCst) || self.is_isolated() {
            return;
        }
        let timeout =
            Duration::from_millis(u64::try_from(self.tables.config.load().register_broker_timeout_mills).unwrap_or(0));
        let mut ordered = None;
        let mut master: Option<MasterInfo> = None;
        let mut accepted = Vec::new();
        let addresses = self.after_master(addresses).await;
        for (addr, answer) in self.servers.send(&addresses, command, timeout).await {
            match answer.as_ref().ok().and_then(|response| response.get(CONFLICTS_ENTRY)) {
                Some(conflicts) => _ = self.conflicts.lock().insert(addr.clone(), conflicts.to_owned()),
                None => _ = self.conflicts.lock().remove(&addr),
            }
            match answer {
                Ok(answer) if answer.code == ResponseCode::SUCCESS.0 => {
                    self.first_registration.send_replace(FirstRegistration::Accepted);
                    self.servers.is_current(&addr);
                    if master.as_ref().is_none_or(|known| known.addr.is_none()) {
                        master = Some(MasterInfo::of(&answer));
                    }
                    if ordered.is_none() {
                        ordered = fastjson::from_slice::<Option<KvTable>>(&answer.body).unwrap_or(None);
                    }
                    accepted.push(addr);
                }
                Ok(answer) => {
                    if !self.was_registered() {
                        let remark = answer.remark.clone().unwrap_or_default();
                        self.first_registration
                            .send_replace(FirstRegistration::Rejected { name_server: addr.clone(), remark });
                    }
                    self.servers.has_refused(addr, &answer);
                }
                Err(error) => self.servers.is_lost(&addr, &error),
            }
        }
        self.withdraw_previous_address(accepted, command).await;
        if let (Some(master), Some(listener)) = (master, self.registered.get()) {
            listener(&master);
        }
        if let Some(table) = ordered {
            self.tables.topics.mark_ordered(table.table.keys().map(String::as_str));
        }
    }
}

impl MasterInfo {
    /// The master from the answers: the first name server that knows one decides.
    fn of(answer: &Command) -> MasterInfo {
        let field = |name| answer.get(name).filter(|value| !value.is_empty()).map(str::to_owned);
        MasterInfo { addr: field("masterAddr"), ha_addr: field("haServerAddr") }
    }
}

#[cfg(test)]
mod tests {
    use config::{BrokerConfig, MessageStoreConfig};
    use remoting::SerializeType;
    use remoting::body::topic::TopicConfig;

    use super::*;
    use crate::base::identity::Identity;

    #[tokio::test]
    async fn topics_that_are_queued_later_get_another_version() {
        let dir = tempfile::tempdir().unwrap();
        let address = || "127.0.0.1".to_owned();
        let config = BrokerConfig {
            namesrv_addr: None,
            broker_ip1: address(),
            broker_ip2: address(),
            ..BrokerConfig::default()
        };
        let identity = Identity::new(&config, 10911, 10912, SerializeType::Json);
        let store_path_root_dir = dir.path().display().to_string();
        let store = MessageStoreConfig { store_path_root_dir, ..MessageStoreConfig::default() };
        let tables = Arc::new(Tables::load(identity, config, store).unwrap());
        let topics = tables.topics.clone();
        let server = AddressServer { host: String::new(), path: String::new() };
        let link = NamesrvLink::new(tables, server, None, Arc::default());
        // Both are in the table before the first registration.
        let changed = ["A", "B"].map(|name| topics.create_if_absent(TopicConfig::new(name, 4, 6)));
        let mut versions = Vec::new();
        for topic in changed {
            link.topics_changed(&[topic]);
            link.register_changed().await;
            versions.push(topics.data_version());
        }
        assert_ne!(versions[0], versions[1]);
    }
}
