//! Creates the parts of a broker and connects them. Only this file and the lists of handlers see all parts.

mod failover;
mod open_store;
mod tier;
mod tier_progress;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use config::{BrokerConfig, BrokerSetup, Live, LiveFile, MessageStoreConfig, ProtectionConfig};
use remoting::SerializeType;
use remoting::body::topic::DataVersion;
use store::Store;
use store::rollback_point::RollbackPoint;

use crate::access::clients::Clients;
use crate::access::filter::ConsumerFilters;
use crate::access::quotas::Quotas;
use crate::access::users::Users;
use crate::base::identity::Identity;
use crate::base::identity::Members;
use crate::base::message::delay_levels::DelayLevels;
use crate::base::names;
use crate::base::role::Role;
use crate::cluster::namesrv_link::NamesrvLink;
use crate::cluster::namesrv_link::layout_sync::LayoutSync;
use crate::cluster::namesrv_link::other_masters::OtherMasters;
use crate::cluster::namesrv_link::routes::TopicRoutes;
use crate::cluster::replication::{ControllerMode, Ha, HaParts};
use crate::cluster::shadow::{Access, Shadow};
use crate::cluster::static_topics::{Cleaner, LogicalOffsets};
use crate::consume::lite::{LiteParts, LiteTopics};
use crate::consume::offset_reuse;
use crate::consume::pop::order::OrderedQueues;
use crate::consume::pop::revive::{RetryParts, ReviveParts, ReviveService};
use crate::consume::pop::revive_log::ReviveLog;
use crate::consume::pop::{Popper, PopperParts};
use crate::consume::pull::cold_limits::ColdControl;
use crate::consume::pull::{Puller, PullerParts};
use crate::metadata::stats::Stats;
use crate::metadata::store_origin::StoreOrigin;
use crate::metadata::tables::groups::Groups;
use crate::metadata::tables::offsets::Offsets;
use crate::metadata::tables::request_modes::RequestModes;
use crate::metadata::tables::static_topics::StaticTopics;
use crate::metadata::tables::topics::TopicTable;
use crate::metadata::tables::transaction_counts::TransactionCounts;
use crate::produce::forward::{EscapeBridge, Forwarder, ForwarderParts, RetryTopics};
use crate::produce::pending::PendingSources;
use crate::produce::schedule::{Schedule, ScheduleParts};
use crate::produce::send::{Sender, SenderParts};
use crate::produce::state_log::StateLog;
use crate::produce::timer::{Timer, TimerParts, topic_hash};
use crate::produce::transaction::{
    CheckService, Checker, CheckerParts, Ending, EndingParts, HalfStates, OpLog, OpLogParts,
};
use crate::roles::arrivals::Arrivals;
use crate::roles::controller_link::ControllerLink;
use crate::roles::failover::master_services::MasterServices;
use crate::roles::failover::{ActingMaster, RoleSwitch, SendRelay, Slave, SyncParts};
use crate::wiring::start_error::StartError;
use failover::Failover;
use program::off_worker;
use tier_progress::ServiceProgress;

use crate::roles::deletion::Deleter;

/// The longest wait of a save of the consumer offsets for the flush of the log.
const FLUSH_LIMIT: Duration = Duration::from_secs(10);

/// The parts of a broker. A handler takes the few that it uses.
// Other crates may build this as a literal, so a new part is a method, and is stored in `ExtraParts`.
pub struct Parts {
    /// Names and addresses.
    pub identity: Arc<Identity>,
    /// The broker's keys.
    pub config: Arc<Live<BrokerConfig>>,
    /// Who may send requests.
    pub users: Arc<Users>,
    /// The addresses that may send requests of administrators and brokers.
    pub protection: ProtectionConfig,
    /// How much clients may take.
    pub quotas: Arc<Quotas>,
    /// The store's keys.
    pub store_config: Arc<Live<MessageStoreConfig>>,
    /// The configuration file and all keys.
    pub settings: Arc<LiveFile>,
    /// The version of the configuration at the start.
    pub settings_version: DataVersion,
    /// The message store.
    pub store: Arc<Store>,
    /// Topics.
    pub topics: Arc<TopicTable>,
    /// Mappings of static topics.
    pub static_topics: Arc<StaticTopics>,
    /// Offsets of logical queues.
    pub logical: Arc<LogicalOffsets>,
    /// Removes mappings of static topics that are no longer needed.
    pub static_cleaner: Arc<Cleaner>,
    /// Consumer groups.
    pub groups: Arc<Groups>,
    /// Consumers' offsets.
    pub offsets: Arc<Offsets>,
    /// Filter expressions of consumers.
    pub filters: Arc<ConsumerFilters>,
    /// Connected clients.
    pub clients: Clients,
    /// Counters.
    pub stats: Arc<Stats>,
    /// Request modes of the groups.
    pub request_modes: Arc<RequestModes>,
    /// Limits for reads of cold data.
    pub cold: Arc<ColdControl>,
    /// The connection to the name servers.
    pub link: Arc<NamesrvLink>,
    /// Routes of topics over all brokers.
    pub routes: Arc<TopicRoutes>,
    /// Handles sends.
    pub sender: Arc<Sender>,
    /// Appends stored messages again.
    pub forwarder: Arc<Forwarder>,
    /// Handles pulls.
    pub puller: Arc<Puller>,
    /// Handles pops.
    pub popper: Arc<Popper>,
    /// Delivers messages with a delay level.
    pub schedule: Arc<Schedule>,
    /// Delivers messages for an arbitrary time; `None` with `timerWheelEnable=false`.
    pub timer: Option<Arc<Timer>>,
    /// Commits and rolls back transactions.
    pub ending: Arc<Ending>,
    /// Records the ends of transactions.
    pub ops: Arc<OpLog>,
    /// Counters of transactions.
    pub transactions: Arc<TransactionCounts>,
    /// Checks open transactions.
    pub checks: Arc<CheckService>,
    /// Replication of the log.
    pub ha: Arc<Ha>,
    /// The services that only one broker of a group runs.
    pub master_services: Arc<MasterServices>,
    /// The living brokers of the group.
    pub members: Arc<Members>,
    /// Copying from the master.
    pub slave: Arc<Slave>,
    /// Decides whether this broker acts as the master of its group.
    pub acting_master: Arc<ActingMaster>,
    /// Changes the broker's role.
    pub role_switch: Arc<RoleSwitch>,
    /// The link to the controllers; `None` without `enableControllerMode`.
    pub controller_link: Option<Arc<ControllerLink>>,
    /// Holds and forwards the requests that only a master serves; `None` without `enableControllerMode`.
    pub send_relay: Option<Arc<SendRelay>>,
}

impl Parts {
    /// Loads the tables, opens the store and creates all parts. Only the store runs afterwards.
    ///
    /// `listen` is the address for clients. Its port and `ha_port` are the ports that will be bound.
    ///
    /// # Errors
    /// Damaged files, a store that cannot be opened, delay levels that cannot be read.
    pub fn assemble(mut setup: BrokerSetup, listen: SocketAddr, ha_port: u16) -> Result<Parts, StartError> {
        let serialize = SerializeType::from_env()?;
        let origin = StoreOrigin::of(&setup.store.root_dir());
        origin.save(&setup.store.root_dir());
        origin.apply(&mut setup).iter().for_each(|note| tracing::info!("{note}"));
        // Before any table creates its missing file.
        let inventory = setup
            .broker
            .enable_controller_mode
            .then(|| crate::produce::state_log::Inventory::open(&setup))
            .transpose()?;
        let (users, signer) = Users::open(&setup)?;
        let users = Arc::new(users);
        let identity = Identity::new(&setup.broker, listen.port(), ha_port, serialize);
        let brokers = setup.protection.ha_addresses.clone();
        let tls = program::tls::open_for_server(&setup.tls, setup.netty_client.use_tls, &setup.properties)?;
        let mut identity = Identity { signer, brokers, tls: Some(tls), ..identity };
        let access = if users.checks.are_on() || listen.ip().is_loopback() { Access::Restricted } else { Access::Open };
        let shadow = setup.shadow().map(|config| Shadow::new(&config, &setup, &identity, access));
        let members = Arc::new(Members::default());
        if shadow.is_some() {
            identity.role = Role::shadow(identity.role.id());
            // Its consumers have no master to return to.
            members.set_min_id(identity.role.id());
        }
        let identity = Arc::new(identity);
        let dir = Path::new(&setup.store.store_path_root_dir).join("config");
        let levels = Arc::new(DelayLevels::parse(&setup.store.message_delay_level)?);
        let tier_config = setup.tier().map(|config| Arc::new(Live::new(config)));
        let (address_server, group_address) = (setup.address_server(), setup.replica_group_address());
        let listeners = Arc::new(Live::new(setup.listeners()));
        let config = Arc::new(Live::new(setup.broker));
        let store_config = Arc::new(Live::new(setup.store));
        let quotas = Arc::new(Live::new(setup.quotas));
        let settings = LiveFile::new(setup.file, setup.properties)
            .with(config.clone())
            .with(Arc::new(Live::new(setup.netty_server)))
            .with(Arc::new(Live::new(setup.netty_client)))
            .with(store_config.clone())
            .with(listeners.clone())
            .with(quotas.clone());
        let settings = tier_config.iter().cloned().fold(settings, LiveFile::with);
        let tier = tier_config.map(|tier| tier::open(tier, &config.load(), &store_config)).transpose()?;

        let stats = Arc::new(Stats::new(&identity.cluster, config.load().enable_detail_stat));
        let topics = Arc::new(TopicTable::load(&dir, config.clone(), &store_config.load())?);
        let lmq = store_config.load().enable_lmq;
        let groups = Arc::new(Groups::load(&dir, config.clone())?.with_light(lmq));
        let offsets = Arc::new(match lmq {
            true => Offsets::load_light(&dir, config.clone())?,
            false => Offsets::load(&dir, config.clone())?,
        });
        let filters = Arc::new(ConsumerFilters::load(&dir, config.clone())?);
        let clients = Clients::new(config.clone(), filters.clone());
        let static_topics = Arc::new(StaticTopics::load(&dir)?);
        let link = Arc::new(NamesrvLink::new(
            identity.clone(),
            config.clone(),
            address_server,
            topics.clone(),
            static_topics.clone(),
        ));
        group_address.iter().for_each(|address| link.set_group_address(address));
        link.set_listeners(listeners);
        let other_masters = Arc::new(OtherMasters::new(&identity, config.clone(), link.clone()));
        let told = Arc::downgrade(&link);
        topics.set_listener(Box::new(move |changed| {
            if let Some(link) = told.upgrade() {
                link.topics_changed(changed);
            }
        }));

        let arrivals = Arc::new(Arrivals::default());
        let was_killed = open_store::note_last_stop(&config.load(), &store_config.load())?.is_some();
        let hides_rest = config.load().enable_controller_mode && ControllerMode::hides_rest(&store_config.load());
        let (store, unknown_topic) =
            open_store::open(&identity, hides_rest, &store_config, &topics, &filters, &arrivals, tier.as_ref())?;
        if let Some(tier) = tier.as_ref().filter(|_| !identity.role.is_slave()) {
            tier.check_master(&store).map_err(std::io::Error::other)?;
        }
        groups.attach(&store);
        topics.attach(&store, groups.clone());
        let controller_mode = match config.load().enable_controller_mode {
            true => Some(Arc::new(ControllerMode::open(store_config.clone(), store.clone())?)),
            false => None,
        };
        if controller_mode.is_none() || offsets.saved_log_offset().is_none() {
            RollbackPoint::discard(&store_config.load().root_dir())?;
        }
        if let Some(controller_mode) = controller_mode.as_ref().map(Arc::downgrade) {
            store.set_confirmed_end(move || controller_mode.upgrade().map_or(0, |it| it.confirmed_end()));
            offsets.keep_rollback_point(&store, &store_config.load().root_dir());
        }
        let ha = Ha::new(HaParts {
            identity: identity.clone(),
            store_config: store_config.clone(),
            store: store.clone(),
            controller_mode,
        });
        let ha = Arc::new(ha.with_shadow(shadow));
        let (weak_ha, connected) = (Arc::downgrade(&ha), ha.connected());
        store.on_growth(move || {
            if connected.load(Ordering::Relaxed) > 0
                && let Some(ha) = weak_ha.upgrade()
            {
                ha.push();
            }
        });
        let transactions = Arc::new(TransactionCounts::load(&dir)?);
        let escape = Arc::new(EscapeBridge::new(identity.clone(), config.clone(), link.clone()));
        let forwarder = Arc::new(Forwarder::new(ForwarderParts {
            store: store.clone(),
            topics: topics.clone(),
            stats: stats.clone(),
            escape: Some(escape.clone()),
        }));
        let restored = tier.as_ref().map(|tier| ServiceProgress::restored(tier, &store)).transpose()?.flatten();
        restored.iter().try_for_each(|restored| restored.restore_timer(&store, &store_config.load()))?;
        let timer = match store_config.load().timer_wheel_enable {
            true => Some(Arc::new(Timer::load(
                &dir,
                TimerParts {
                    store_config: store_config.clone(),
                    topics: topics.clone(),
                    store: store.clone(),
                    forwarder: forwarder.clone(),
                },
            )?)),
            false => None,
        };
        let sender = Sender::new(SenderParts {
            config: config.clone(),
            store_config: store_config.clone(),
            topics: topics.clone(),
            static_topics: static_topics.clone(),
            groups: groups.clone(),
            locks: clients.locks.clone(),
            store: store.clone(),
            stats: stats.clone(),
            identity: identity.clone(),
            levels: levels.clone(),
            transactions: transactions.clone(),
            timer: timer.clone(),
            ha: ha.clone(),
            link: link.clone(),
        });
        let sender = Arc::new(sender.with_origin(origin));
        let state_log = failover::open_state_log(&dir, &store, &store_config, inventory, &sender)?;
        if let Some(state_log) = &state_log {
            failover::replicate_locks(&dir, &clients, state_log)?;
        }
        let cold = Arc::new(ColdControl::new(config.clone(), store_config.clone()));
        let puller = Puller::new(PullerParts {
            identity: identity.clone(),
            config: config.clone(),
            topics: topics.clone(),
            groups: groups.clone(),
            offsets: offsets.clone(),
            consumers: clients.consumers.clone(),
            filters: filters.clone(),
            store: store.clone(),
            cold: cold.clone(),
            static_topics: static_topics.clone(),
            other_masters: other_masters.clone(),
            stats: stats.clone(),
            store_config: store_config.clone(),
            members: members.clone(),
        });
        let inherited = ha.controller_mode().map(|controller_mode| controller_mode.inherited_tail());
        let puller = Arc::new(puller.with_inherited_tail(inherited.unwrap_or_default()));
        let schedule = Arc::new(Schedule::load(
            &dir,
            ScheduleParts {
                store_config: store_config.clone(),
                store: store.clone(),
                stats: stats.clone(),
                levels,
                forwarder: forwarder.clone(),
            },
        )?);
        let revive_queues = config.load().revive_queue_num;
        let revive_log = Arc::new(ReviveLog::new(identity.clone(), sender.clone(), revive_queues));
        let weak_store = Arc::downgrade(&store);
        offsets.set_barrier(move || {
            let Some(store) = weak_store.upgrade() else { return Ok(()) };
            off_worker(|| store.sync_log(FLUSH_LIMIT)).map_err(|_| store.appended())
        });
        offsets.take_ahead(store.log_range().end);
        let popper = Arc::new(Popper::new(
            PopperParts {
                identity: identity.clone(),
                config: config.clone(),
                store_config: store_config.clone(),
                topics: topics.clone(),
                groups: groups.clone(),
                offsets: offsets.clone(),
                filters: filters.clone(),
                store: store.clone(),
                sender: sender.clone(),
                stats: stats.clone(),
                order: OrderedQueues::load(&dir)?,
            },
            revive_log.clone(),
            was_killed,
        ));
        popper.watch_members(&clients.consumers);
        offsets.set_snapshot_source(Arc::downgrade(&popper));
        if !hides_rest {
            popper.restore_offsets();
        }
        if !identity.role.is_slave() {
            offset_reuse::take_over(&store_config.load(), &store, &offsets);
        } else if ha.controller_mode().is_none() {
            // An operator may promote this slave while it lags.
            offset_reuse::note_loss(&store_config.load());
        }
        arrivals.set(&puller, &popper, &schedule, timer.as_ref());
        if let Some((tier, restored)) = tier.as_ref().zip(restored) {
            restored.restore_offsets(&schedule, &offsets)?;
            tier.remove_restored_progress().map_err(std::io::Error::other)?;
        }
        let half_queue = store.queue_or_create(names::HALF_TOPIC, 0);
        let half_states = Arc::new(HalfStates::new(store.clone(), Checker::position(&offsets, &half_queue)));
        let ops = Arc::new(OpLog::new(OpLogParts {
            config: config.clone(),
            topics: topics.clone(),
            store: store.clone(),
            stats: stats.clone(),
            identity: identity.clone(),
        }));
        let ending = Arc::new(Ending::new(EndingParts {
            config: config.clone(),
            store: store.clone(),
            topics: topics.clone(),
            sender: sender.clone(),
            identity: identity.clone(),
            half_states: half_states.clone(),
            ops: ops.clone(),
            counts: transactions.clone(),
        }));
        let checks = Arc::new(CheckService::new(CheckerParts {
            config: config.clone(),
            store_config: store_config.clone(),
            topics: topics.clone(),
            offsets: offsets.clone(),
            producers: clients.producers.clone(),
            users: users.clone(),
            store: store.clone(),
            identity: identity.clone(),
            half_states,
            ops: ops.clone(),
            counts: transactions.clone(),
            forwarder: forwarder.clone(),
        }));
        if !was_killed && !config.load().enable_controller_mode && !identity.role.is_slave() {
            checks.resume_after_shutdown();
        }
        let revival = timer.clone().map(|timer| {
            Arc::new(ReviveService::new(ReviveParts {
                log: revive_log,
                popper: popper.clone(),
                timer,
                retry: RetryParts {
                    identity: identity.clone(),
                    config: config.clone(),
                    topics: topics.clone(),
                    groups: groups.clone(),
                    offsets: offsets.clone(),
                    store: store.clone(),
                    forwarder: forwarder.clone(),
                    escape,
                },
            }))
        });
        let master_services = Arc::new(MasterServices::new(schedule.clone(), timer.clone(), checks.clone(), revival));
        let request_modes = Arc::new(RequestModes::load(&dir)?);
        let sync = SyncParts {
            identity: identity.clone(),
            config: config.clone(),
            users: users.clone(),
            store_config: store_config.clone(),
            store: store.clone(),
            topics: topics.clone(),
            static_topics: static_topics.clone(),
            unknown_topic,
            groups: groups.clone(),
            offsets: offsets.clone(),
            request_modes: request_modes.clone(),
            schedule: schedule.clone(),
            timer: timer.clone(),
            ha: ha.clone(),
        };
        let Failover { slave, acting_master, role_switch, controller_link, send_relay } =
            failover::create(sync, &link, &members, &master_services, &puller, &popper, state_log)?;
        let logical = Arc::new(LogicalOffsets {
            topics: static_topics.clone(),
            other_masters: other_masters.clone(),
            store: store.clone(),
            offsets: offsets.clone(),
        });
        let static_cleaner = Arc::new(Cleaner {
            topics: static_topics.clone(),
            other_masters,
            store: store.clone(),
            config: store_config.clone(),
        });
        let routes = Arc::new(TopicRoutes::new(link.clone(), config.clone()));
        let parts = Parts {
            identity,
            config,
            users,
            protection: setup.protection,
            quotas: Arc::new(Quotas::new(quotas)),
            store_config,
            settings: Arc::new(settings),
            settings_version: DataVersion::new(),
            store,
            topics,
            static_topics,
            logical,
            static_cleaner,
            groups,
            offsets,
            filters,
            clients,
            stats,
            request_modes,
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
            transactions,
            checks,
            ha,
            master_services,
            members,
            slave,
            acting_master,
            role_switch,
            controller_link,
            send_relay,
        };
        arrivals.set_lite(parts.lite());
        parts.lite().load();
        failover::register_sections(&parts);
        parts.deleter().reconcile();
        tier.into_iter().for_each(|tier| tier::attach(&parts, tier));
        Ok(parts)
    }

    /// Lite topics and their consumers.
    pub(crate) fn lite(&self) -> &Arc<LiteTopics> {
        self.role_switch.extra.lite.get_or_init(|| {
            LiteTopics::new(LiteParts {
                identity: self.identity.clone(),
                config: self.config.clone(),
                store_config: self.store_config.clone(),
                topics: self.topics.clone(),
                groups: self.groups.clone(),
                offsets: self.offsets.clone(),
                popper: self.popper.clone(),
                routes: self.routes.clone(),
                store: self.store.clone(),
                stats: self.stats.clone(),
            })
        })
    }

    /// The reader of pending messages.
    pub(crate) fn pending(&self) -> &Arc<PendingSources> {
        self.role_switch.extra.pending.get_or_init(|| {
            Arc::new(PendingSources {
                store: self.store.clone(),
                config: self.store_config.clone(),
                timer: self.timer.clone(),
                schedule: self.schedule.clone(),
                transactions: self.checks.clone(),
                revive_hashes: self.popper.revive_topics().map(topic_hash).collect(),
                disabled_timer: Default::default(),
            })
        })
    }

    /// Tiered storage, if it is on.
    pub(crate) fn tier(&self) -> Option<&::tier::Tier> {
        self.role_switch.extra.tier.get()
    }

    /// Keeps the queue layouts of topics.
    pub(crate) fn layout_sync(&self) -> &Arc<LayoutSync> {
        self.role_switch.extra.layout_sync.get_or_init(|| {
            Arc::new(LayoutSync::new(
                self.identity.clone(),
                self.config.clone(),
                self.topics.clone(),
                self.link.clone(),
            ))
        })
    }

    /// Replicates the tables; `None` without `enableControllerMode`.
    pub(crate) fn state_log(&self) -> Option<&Arc<StateLog>> {
        self.slave.sync.state_log.as_ref()
    }

    /// The service that deletes topics and groups.
    pub(crate) fn deleter(&self) -> Deleter {
        Deleter {
            consumers: self.clients.consumers.clone(),
            identity: self.identity.clone(),
            config: self.config.clone(),
            store: self.store.clone(),
            topics: self.topics.clone(),
            static_topics: self.static_topics.clone(),
            groups: self.groups.clone(),
            offsets: self.offsets.clone(),
            request_modes: self.request_modes.clone(),
            popper: self.popper.clone(),
            lite: self.lite().clone(),
            stats: self.stats.clone(),
            transactions: self.transactions.clone(),
            timer: self.timer.clone(),
            link: self.link.clone(),
            state_log: self.state_log().cloned(),
            retries: RetryTopics {
                store: self.store.clone(),
                topics: self.topics.clone(),
                groups: self.groups.clone(),
                offsets: self.offsets.clone(),
                forwarder: self.forwarder.clone(),
            },
        }
    }
}
