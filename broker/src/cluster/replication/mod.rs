//! Replication: a slave copies its master's log byte by byte, over a connection of its own (`haListenPort`).
//!
//! [`wire`] is the format. [`feeder`] and [`follower`] make the decisions for one connection, without a socket
//! or a clock. [`acks`] knows the progress of the slaves and wakes the sends that wait for them.
//! `awaited_slaves` decides whether a send needs a slave by default, and `initial_copy` fills an empty slave.
//!
//! In controller mode connections begin with a [`handshake`], the log has [epochs](store::epochs), [`divergence`] finds
//! what the master does not have, and [`sync_set`] decides which replicas must have a message. [`confirmed`] keeps
//! confirmed messages from truncation. The rest of the broker uses [`ControllerMode`].
//!
//! The appending thread feeds a slave that has caught up, and its connection's task feeds a lagging one. A slave keeps
//! only whole records, and compares its tail with the master's before it replicates.
//!
//! A connection counts as a replica once the controller confirms that its broker is alive. `lease` decides whether a
//! master may acknowledge alone. Positions only grow in a running store, so a replica truncates its closed store, and
//! restarts within its process.

mod ack_delay;
pub mod acks;
mod admission;
mod awaited_slaves;
mod catch_up;
pub(crate) mod claims;
mod client;
pub mod confirmed;
mod controller_mode;
pub mod divergence;
mod encryption;
pub mod feeder;
mod flow;
pub mod follower;
mod group_commit;
pub mod handshake;
mod initial_copy;
pub(crate) mod lease;
mod link;
mod master_corruption;
mod prerequisite;
mod pump;
mod reporter;
mod server;
mod snapshots;
mod stalls;
pub mod sync_set;
#[cfg(test)]
mod test_master;
mod unconfirmed;
pub mod wire;

use std::sync::atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use config::{BrokerRole, Config, Live, MessageStoreConfig};
use remoting::body::ha::{HaClientInfo, HaConnectionInfo, HaStatus};
use store::{Store, Watermark};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use acks::{Acks, is_near};
pub(crate) use admission::ReplicaAdmission;
use awaited_slaves::AwaitedSlaves;
pub use controller_mode::ControllerMode;
use divergence::Removal;
use encryption::Encrypted;
use group_commit::GroupCommit;
pub(crate) use initial_copy::MasterState;
pub(crate) use prerequisite::{Fetch, Prerequisite};
use server::Slaves;
pub(crate) use snapshots::Snapshots;

pub(crate) use self::master_corruption::{Lookup, MasterLog};
use crate::access::users::Users;
use crate::base::identity::Identity;
use crate::base::monotonic_clock as clock;
use crate::cluster::shadow::Shadow;

/// A shorter `haMasterAddress` is treated as empty.
const SHORTEST_ADDRESS: usize = 6;

/// Returns whether a master without controllers waits for one slave while one is in sync, and otherwise for none.
pub(crate) fn waits_for_available_slave(config: &MessageStoreConfig) -> bool {
    let has_stated_count = config.in_sync_replicas > 1 || config.is_stated("inSyncReplicas");
    match config.broker_role {
        BrokerRole::SyncMaster => !has_stated_count,
        // Java ignores the count with this role, so a higher count must not be less safe than none.
        BrokerRole::AsyncMaster => {
            !config.is_stated("brokerRole") && (!has_stated_count || config.in_sync_replicas > 1)
        }
        BrokerRole::Slave => false,
    }
}

/// The replication of a broker, as master or slave.
pub struct Ha {
    store: Arc<Store>,
    identity: Arc<Identity>,
    store_config: Arc<Live<MessageStoreConfig>>,
    /// Epochs and replicas in sync; `None` without `enableControllerMode`.
    controller_mode: Option<Arc<ControllerMode>>,
    /// The number of living brokers in the group, from the name servers.
    alive: AtomicI32,
    acks: Arc<Acks>,
    slaves: Arc<Slaves>,
    /// The master's replication address, for a slave.
    master: watch::Sender<Option<String>>,
    /// Whether the address comes from `haMasterAddress` and not from the name servers.
    fixed: bool,
    /// The state of the connection to the master.
    client: parking_lot::Mutex<HaClientInfo>,
    /// Whether the comparison over this connection is complete: the own log is a part of the master's.
    compared: AtomicBool,
    /// Without controllers, what must be removed from the log before the copying continues.
    removal: watch::Sender<Option<Removal>>,
    encrypted: Encrypted,
    prerequisite: OnceLock<Weak<dyn Prerequisite>>,
    master_log: OnceLock<Weak<dyn MasterLog>>,
    shadow: Option<Shadow>,
}

impl Ha {
    /// Creates it. No connection is opened.
    pub fn new(
        store: Arc<Store>,
        identity: Arc<Identity>,
        users: Arc<Users>,
        store_config: Arc<Live<MessageStoreConfig>>,
        controller_mode: Option<Arc<ControllerMode>>,
        shadow: Option<Shadow>,
    ) -> Ha {
        let acks = Arc::new(Acks::default());
        let admission = ReplicaAdmission { identity: identity.clone(), users };
        let slaves =
            Arc::new(Slaves::new(admission, &store, store_config.clone(), acks.clone(), controller_mode.clone()));
        let config = store_config.load_full();
        let fixed = config.ha_master_address.clone().filter(|address| address.len() >= SHORTEST_ADDRESS);
        let fixed = fixed.filter(|_| identity.role.is_slave());
        Ha {
            alive: AtomicI32::new(config.total_replicas),
            acks,
            slaves,
            fixed: fixed.is_some(),
            master: watch::Sender::new(fixed),
            client: Default::default(),
            compared: AtomicBool::new(false),
            removal: watch::Sender::default(),
            encrypted: Encrypted::default(),
            prerequisite: OnceLock::new(),
            master_log: OnceLock::new(),
            shadow,
            store,
            identity,
            store_config,
            controller_mode,
        }
    }

    /// Returns `None` without `shadowOf`.
    pub(crate) fn shadow(&self) -> Option<&Shadow> {
        self.shadow.as_ref()
    }

    /// Accepts slaves on `listener` and sends them the log, until `stop`. As in Java a slave has slaves, too: while
    /// the master of the group changes they go on copying.
    pub async fn serve(&self, listener: TcpListener, stop: CancellationToken) {
        let serve = self.slaves.clone().serve(listener.into(), stop.clone());
        match self.controller_mode() {
            None => serve.await,
            Some(controller_mode) => _ = tokio::join!(serve, controller_mode.run(&stop)),
        }
    }

    pub(crate) fn admission(&self) -> &ReplicaAdmission {
        &self.slaves.admission
    }

    /// Epochs and replicas in sync, in controller mode.
    #[inline]
    pub fn controller_mode(&self) -> Option<&Arc<ControllerMode>> {
        self.controller_mode.as_ref()
    }

    /// What must be removed from this slave's log, in a restart, before it can copy the master's.
    pub(crate) fn removal(&self) -> watch::Receiver<Option<Removal>> {
        self.controller_mode().map_or_else(|| self.removal.subscribe(), |controller_mode| controller_mode.removal())
    }

    /// The slaves that sends wait for if [`waits_for_available_slave`] is true. There are none in controller mode.
    #[inline]
    pub(crate) fn awaited_slaves(&self) -> &AwaitedSlaves {
        &self.slaves.awaited
    }

    /// Returns the reason if this broker is a master that the controllers may have replaced without its knowledge.
    #[inline]
    pub(crate) fn why_fenced(&self) -> Option<&'static str> {
        let controller_mode = self.controller_mode().filter(|_| !self.identity.role.is_slave())?;
        (controller_mode.contact() == lease::Contact::None).then_some(lease::FENCED)
    }

    /// Sets what a slave must fetch before it appends certain records. Later calls are ignored.
    pub(crate) fn set_prerequisite(&self, prerequisite: Weak<dyn Prerequisite>) {
        self.prerequisite.get_or_init(|| prerequisite);
    }

    /// Sets how a slave asks its master about its log. Later calls are ignored.
    pub(crate) fn set_master_log(&self, master_log: Weak<dyn MasterLog>) {
        self.master_log.get_or_init(|| master_log);
    }

    /// The snapshots that connecting replicas ask for.
    pub(crate) fn snapshots(&self) -> Arc<Snapshots> {
        self.slaves.snapshots.clone()
    }

    /// Copies the master's log until `stop`. Idle while there is no master.
    pub async fn follow(self: Arc<Self>, stop: CancellationToken) {
        client::follow(self, stop).await;
    }

    /// The number of connected slaves. Without any, appends need no notice.
    pub(crate) fn connected(&self) -> Arc<AtomicUsize> {
        self.slaves.connected()
    }

    /// Waits until a slave has connected since the last call. Only one task may call this.
    pub(crate) async fn next_connection(&self) {
        self.slaves.has_connected.notified().await;
    }

    /// Sends new messages to the connected slaves; see [`store::Store::on_growth`].
    pub fn push(&self) {
        self.slaves.push();
    }

    /// Returns `None` without controller mode.
    pub(crate) fn group_commit(&self) -> Option<&GroupCommit> {
        self.slaves.group_commit()
    }

    /// Sets the master's replication address (`haServerAddr` in the answer to a registration); `None`: there is
    /// no master. The slave disconnects from any other master. Has no effect on a master. `haMasterAddress` takes
    /// precedence until the role of this broker changes.
    pub fn set_master(&self, address: Option<String>) {
        if !self.fixed || self.identity.role.epoch() > 0 {
            self.change_master(address);
        }
    }

    /// As [`Ha::set_master`], but replaces `haMasterAddress` too. Used when another broker reports its address
    /// itself.
    pub(crate) fn change_master(&self, address: Option<String>) {
        self.master.send_if_modified(|now| {
            let address = address.filter(|_| self.identity.role.is_slave());
            let other = *now != address;
            if other {
                tracing::info!(
                    from = now.as_deref(),
                    to = address.as_deref(),
                    "the replication address of the master has changed"
                );
                *now = address;
            }
            other
        });
    }

    /// The master's replication address, if known.
    pub fn master(&self) -> Option<String> {
        self.master.borrow().clone()
    }

    /// Whether this is a connected slave whose log is a part of its master's.
    pub fn is_compared(&self) -> bool {
        self.compared.load(Ordering::Acquire)
    }

    /// The state of replication: the answer to GET_BROKER_HA_STATUS (907).
    pub fn state(&self) -> HaStatus {
        let end = self.store.log_range().end;
        let offset = i64::try_from(end).unwrap_or(i64::MAX);
        if self.identity.role.is_slave() {
            let link = HaClientInfo {
                master_addr: self.master(),
                max_offset: offset,
                master_flush_offset: self.store.master_flushed(),
                ..self.client.lock().clone()
            };
            return HaStatus { ha_client_runtime_info: link, ..HaStatus::default() };
        }
        let config = self.store_config.load();
        let is_in_sync = |slave: &acks::Slave, acked| match waits_for_available_slave(&config) {
            true => self.awaited_slaves().is_in_sync(slave.addr),
            false => slave.has_initial_log() && is_near(acked, end, config.ha_max_gap_not_in_sync.into()),
        };
        let sync_set = self.controller_mode().map(|controller_mode| controller_mode.known_set().sync_state_set);
        let in_sync = self.controller_mode().map(|controller_mode| controller_mode.connected_in_sync_ids());
        let slaves = self.acks.slaves();
        let of = |slave: &Arc<acks::Slave>| {
            let acked = slave.acked.load(Ordering::Relaxed);
            HaConnectionInfo {
                addr: slave.addr.to_string(),
                diff: offset - acked,
                in_sync: in_sync.as_ref().map_or_else(
                    || is_in_sync(slave, acked),
                    |set| set.contains(&slave.id) && slave.copied.load(Ordering::Relaxed) > 0,
                ),
                slave_ack_offset: acked,
                transfer_from_where: slave.next.load(Ordering::Relaxed),
                transferred_byte_in_second: slave.per_second.load(Ordering::Relaxed) as i64,
            }
        };
        let connections: Vec<_> = slaves.iter().map(of).collect();
        let near = || connections.iter().filter(|connection| connection.in_sync).count();
        HaStatus {
            // As in Java the members count that are not connected.
            in_sync_slave_nums: sync_set.as_ref().map_or_else(near, |set| set.len().saturating_sub(1)) as i32,
            ha_connection_info: connections,
            master: true,
            master_commit_log_max_offset: offset,
            ..HaStatus::default()
        }
    }

    /// Sets the number of living brokers in the group, including this one. The default is `totalReplicas`. Used
    /// with `enableSlaveActingMaster` only.
    pub(crate) fn set_alive(&self, brokers: i32) {
        self.alive.store(brokers, Ordering::Relaxed);
    }

    /// The number of brokers in sync (`haMaxGapNotInSync`), including this one; at most the number of living
    /// ones.
    pub(crate) fn in_sync_replicas(&self) -> i32 {
        let gap = i64::from(self.store_config.load().ha_max_gap_not_in_sync);
        let slaves = self.acks.in_sync(self.store.log_range().end, gap);
        i32::try_from(slaves).unwrap_or(i32::MAX).saturating_add(1).min(self.alive.load(Ordering::Relaxed))
    }

    /// The offset up to which `slaves` slaves have the log; `None` if there can never be that many.
    pub fn replicated(&self, slaves: usize) -> Option<&Watermark> {
        self.acks.by(slaves)
    }
}
