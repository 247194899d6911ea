//! Creates the parts of a broker and connects them. Only this file and the lists of handlers see all parts.

mod consumption;
mod delivery;
mod failover;
mod open_store;
mod peers;
mod storage;
mod tier;
mod tier_progress;

use std::net::SocketAddr;
use std::sync::Arc;

use config::network_policy::{NetworkPolicy, Reach};
use config::{BrokerSetup, Live, LiveFile, ProtectionConfig};
use remoting::SerializeType;
use remoting::body::topic::DataVersion;
use store::Store;

use self::consumption::Consumption;
use self::delivery::{Delivery, Transactions};
use self::failover::Failover;
use self::peers::Peers;
use self::storage::Storage;
use self::tier_progress::ServiceProgress;
use crate::access::clients::Clients;
use crate::access::filter::ConsumerFilters;
use crate::access::quotas::Quotas;
use crate::access::users::Users;
use crate::base::identity::Identity;
use crate::base::message::delay_levels::DelayLevels;
use crate::base::role::Role;
use crate::cluster::namesrv_link::NamesrvLink;
use crate::cluster::namesrv_link::layout_sync::LayoutSync;
use crate::cluster::namesrv_link::routes::TopicRoutes;
use crate::cluster::replication::Ha;
use crate::cluster::shadow::{Access, Shadow};
use crate::cluster::static_topics::{Cleaner, LogicalOffsets};
use crate::consume::lite::LiteTopics;
use crate::consume::pop::Popper;
use crate::consume::pop::shared::groups::SharedGroups;
use crate::consume::pull::Puller;
use crate::consume::pull::cold_limits::ColdControl;
use crate::metadata::store_origin::{self, StoreOrigin};
use crate::metadata::tables::Tables;
use crate::produce::forward::{Forwarder, RetryTopics};
use crate::produce::pending::PendingSources;
use crate::produce::schedule::Schedule;
use crate::produce::send::Sender;
use crate::produce::state_log::StateLog;
use crate::produce::timer::{Timer, topic_hash};
use crate::produce::transaction::{CheckService, Ending, OpLog};
use crate::roles::controller_link::ControllerLink;
use crate::roles::deletion::Deleter;
use crate::roles::failover::master_services::MasterServices;
use crate::roles::failover::{ActingMaster, Relay, RoleSwitch, Slave};
use crate::roles::purge::Purger;
use crate::roles::topic_move::MoveFollower;
use crate::wiring::start_error::StartError;

/// The parts of a broker. A handler takes the few that it uses.
pub struct Parts {
    pub tables: Arc<Tables>,
    /// Who may send requests.
    pub(crate) users: Arc<Users>,
    /// The addresses that may send requests of administrators and brokers.
    pub(crate) protection: ProtectionConfig,
    /// How much clients may take.
    pub(crate) quotas: Arc<Quotas>,
    /// The configuration file and all keys.
    pub settings: Arc<LiveFile>,
    /// The version of the configuration at the start.
    pub(crate) settings_version: DataVersion,
    /// The message store.
    pub store: Arc<Store>,
    /// Offsets of logical queues.
    pub(crate) logical: Arc<LogicalOffsets>,
    /// Removes mappings of static topics that are no longer needed.
    pub static_cleaner: Arc<Cleaner>,
    /// Filter expressions of consumers.
    pub filters: Arc<ConsumerFilters>,
    /// Connected clients.
    pub clients: Clients,
    /// Limits for reads of cold data.
    pub(crate) cold: Arc<ColdControl>,
    /// The connection to the name servers.
    pub link: Arc<NamesrvLink>,
    /// Routes of topics over all brokers.
    pub(crate) routes: Arc<TopicRoutes>,
    /// Handles sends.
    pub sender: Arc<Sender>,
    /// Appends stored messages again.
    pub(crate) forwarder: Arc<Forwarder>,
    /// Handles pulls.
    pub puller: Arc<Puller>,
    /// Handles pops.
    pub popper: Arc<Popper>,
    /// Delivers messages with a delay level.
    pub schedule: Arc<Schedule>,
    /// Delivers messages for an arbitrary time; `None` with `timerWheelEnable=false`.
    pub timer: Option<Arc<Timer>>,
    /// Commits and rolls back transactions.
    pub(crate) ending: Arc<Ending>,
    /// Records the ends of transactions.
    pub(crate) ops: Arc<OpLog>,
    /// Checks open transactions.
    pub(crate) checks: Arc<CheckService>,
    /// Replication of the log.
    pub ha: Arc<Ha>,
    /// The services that only one broker of a group runs.
    pub master_services: Arc<MasterServices>,
    /// Copying from the master.
    pub slave: Arc<Slave>,
    /// Decides whether this broker acts as the master of its group.
    pub(crate) acting_master: Arc<ActingMaster>,
    /// Changes the broker's role.
    pub role_switch: Arc<RoleSwitch>,
    /// The link to the controllers; `None` without `enableControllerMode`.
    pub(crate) controller_link: Option<Arc<ControllerLink>>,
    /// Holds and forwards the requests that only a master serves; `None` without `enableControllerMode`.
    pub(crate) send_relay: Option<Arc<Relay>>,
    /// Replicates the tables; `None` without `enableControllerMode`.
    pub(crate) state_log: Option<Arc<StateLog>>,
    pub(crate) tier: Option<Arc<::tier::Tier>>,
    pub(crate) lite: Arc<LiteTopics>,
    /// The members of the groups with shared queues.
    pub(crate) shared_groups: Arc<SharedGroups>,
    /// The reader of pending messages.
    pub(crate) pending: Arc<PendingSources>,
    /// Keeps the queue layouts of topics.
    pub(crate) layout_sync: Arc<LayoutSync>,
}

impl Parts {
    /// Loads the tables, opens the store and creates all parts. Only the store runs afterwards.
    ///
    /// `listen` is the address for clients. Its port and `ha_port` are the ports that will be bound.
    ///
    /// # Errors
    /// Damaged files, a store that cannot be opened, delay levels that cannot be read.
    pub(crate) fn assemble(mut setup: BrokerSetup, listen: SocketAddr, ha_port: u16) -> Result<Parts, StartError> {
        let serialize = SerializeType::from_env()?;
        let origin = StoreOrigin::of(&setup.store.root_dir());
        origin.save(&setup.store.root_dir());
        store_origin::record_creator(&setup.store);
        origin.apply(&mut setup).iter().for_each(|note| tracing::info!("{note}"));
        // Before any table creates its missing file.
        let inventory = setup
            .broker
            .enable_controller_mode
            .then(|| crate::produce::state_log::Inventory::open(&setup))
            .transpose()?;
        let (users, signer) = Users::open(&setup)?;
        let identity = Identity::new(&setup.broker, listen.port(), ha_port, serialize);
        let brokers = setup.protection.ha_addresses.clone();
        let tls = program::tls::open_with_peers(&setup.tls, setup.netty_client.use_tls, &setup.peers)?;
        let mut network_policy = NetworkPolicy::new(setup.reach, &setup.protection);
        network_policy.trust(&identity.store_host.to_string());
        for server in setup.named_servers() {
            network_policy.trust(&server);
        }
        let mut identity = Identity { signer, brokers, network_policy, tls: Some(tls), ..identity };
        let is_local = listen.ip().is_loopback() || setup.reach == Reach::OwnMachine;
        let access = if users.checks.are_on() || is_local { Access::Restricted } else { Access::Open };
        let shadow = setup.shadow().map(|config| Shadow::new(&config, &setup, &identity, access));
        if shadow.is_some() {
            identity.role = Role::shadow(identity.role.id());
        }
        let levels = Arc::new(DelayLevels::parse(&setup.store.message_delay_level)?);
        let tables = Arc::new(Tables::load(identity, setup.broker.clone(), setup.store.clone())?);
        let tier_config = setup.tier().map(|config| Arc::new(Live::new(config)));
        let listeners = Arc::new(Live::new(setup.listeners.clone()));
        let peers = Peers::load(&setup, &tables, users, listeners.clone())?;
        let extensions = Arc::new(Live::new(setup.extensions.clone()));
        let quotas = Arc::new(Live::new(setup.quotas.clone()));
        let settings = LiveFile::of_broker(&setup)
            .with(tables.config.clone())
            .with(Arc::new(Live::new(setup.netty_server)))
            .with(Arc::new(Live::new(setup.netty_client)))
            .with(tables.store_config.clone())
            .with(listeners)
            .with(extensions)
            .with(quotas.clone());
        let settings = tier_config.iter().cloned().fold(settings, LiveFile::with);
        let tier = tier_config.map(|tier| tier::open(tier, &setup.broker, &tables.store_config)).transpose()?;
        let tier = tier.map(Arc::new);

        let storage = Storage::open(&tables, &peers, tier.clone(), shadow)?;
        let restored = tier.as_ref().map(|tier| ServiceProgress::restored(tier, &storage.store)).transpose()?.flatten();
        restored.iter().try_for_each(|restored| restored.restore_timer(&storage.store, &setup.store))?;
        let quotas = Arc::new(Quotas::new(quotas));
        let delivery = Delivery::load(&tables, &peers, &storage, levels, origin, quotas.clone())?;
        let state_log = failover::open_state_log(&tables, &storage.store, inventory, &delivery.sender)?;
        if let Some(state_log) = &state_log {
            failover::replicate_locks(&tables.dir, &peers.clients, state_log)?;
        }
        let consumption = Consumption::load(&tables, &peers, &storage, &delivery)?;
        storage.arrivals.set(&consumption.puller, &consumption.popper, &delivery.schedule, delivery.timer.as_ref());
        if let Some((tier, restored)) = tier.as_ref().zip(restored) {
            restored.restore_offsets(&delivery.schedule, &tables.offsets)?;
            tier.remove_restored_progress().map_err(std::io::Error::other)?;
        }
        let Transactions { ops, ending, checks } = Transactions::new(&tables, &peers, &storage, &delivery);
        let master_services = Arc::new(MasterServices::new(
            delivery.schedule.clone(),
            delivery.timer.clone(),
            checks.clone(),
            consumption.revival.clone(),
        ));
        let slave = failover::create_slave(&tables, &peers, &storage, &delivery, state_log.clone());
        let Failover { acting_master, role_switch, controller_link, send_relay } =
            Failover::new(&tables, &peers.link, &storage, &delivery, &consumption, &master_services, &slave)?;

        let Peers { users, filters, clients, link, other_masters } = peers;
        let Storage { store, ha, arrivals, .. } = storage;
        let Delivery { forwarder, timer, sender, schedule, .. } = delivery;
        let Consumption { cold, puller, popper, .. } = consumption;
        let logical = Arc::new(LogicalOffsets {
            topics: tables.static_topics.clone(),
            other_masters: other_masters.clone(),
            store: store.clone(),
            offsets: tables.offsets.clone(),
        });
        let static_cleaner = Arc::new(Cleaner {
            topics: tables.static_topics.clone(),
            other_masters,
            store: store.clone(),
            config: tables.store_config.clone(),
        });
        let routes = Arc::new(TopicRoutes::new(link.clone(), tables.config.clone()));
        let layout_sync = Arc::new(LayoutSync::new(tables.clone(), link.clone()));
        let lite = LiteTopics::new(tables.clone(), store.clone(), popper.clone(), routes.clone(), layout_sync.clone());
        let shared_groups =
            Arc::new(SharedGroups::new(tables.clone(), clients.consumers.clone(), ha.clone(), popper.clone()));
        let pending = Arc::new(PendingSources {
            store: store.clone(),
            config: tables.store_config.clone(),
            timer: timer.clone(),
            schedule: schedule.clone(),
            transactions: checks.clone(),
            revive_hashes: popper.revive_topics().map(topic_hash).collect(),
            disabled_timer: Default::default(),
        });
        let parts = Parts {
            tables,
            users,
            protection: setup.protection,
            quotas,
            settings: Arc::new(settings),
            settings_version: DataVersion::new(),
            store,
            logical,
            static_cleaner,
            filters,
            clients,
            cold,
            link,
            routes,
            sender,
            forwarder,
            puller,
            popper,
            schedule,
            timer,
            ending,
            ops,
            checks,
            ha,
            master_services,
            slave,
            acting_master,
            role_switch,
            controller_link,
            send_relay,
            state_log,
            tier,
            lite,
            shared_groups,
            pending,
            layout_sync,
        };
        arrivals.set_lite(&parts.lite);
        parts.lite.load();
        failover::register_sections(&parts);
        parts.deleter().reconcile();
        parts.tier.iter().for_each(|tier| tier::attach(&parts, tier));
        Ok(parts)
    }

    /// The service with which the target of a topic's move follows its source.
    pub(crate) fn move_follower(&self) -> MoveFollower {
        MoveFollower {
            tables: self.tables.clone(),
            consumers: self.clients.consumers.clone(),
            locks: self.clients.locks.clone(),
            link: self.link.clone(),
            other_masters: self.logical.other_masters.clone(),
            popper: self.popper.clone(),
        }
    }

    /// The service that purges topics.
    pub(crate) fn purger(&self) -> Purger {
        Purger {
            tables: self.tables.clone(),
            store: self.store.clone(),
            popper: self.popper.clone(),
            timer: self.timer.clone(),
            state_log: self.state_log.clone(),
        }
    }

    /// The service that deletes topics and groups.
    pub(crate) fn deleter(&self) -> Deleter {
        Deleter {
            consumers: self.clients.consumers.clone(),
            tables: self.tables.clone(),
            store: self.store.clone(),
            popper: self.popper.clone(),
            rate_limiters: self.puller.rate_limiters().clone(),
            lite: self.lite.clone(),
            timer: self.timer.clone(),
            link: self.link.clone(),
            state_log: self.state_log.clone(),
            retries: RetryTopics {
                store: self.store.clone(),
                tables: self.tables.clone(),
                forwarder: self.forwarder.clone(),
            },
        }
    }
}
