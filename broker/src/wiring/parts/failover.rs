//! Creates what changes the role of a broker and what a slave does.

use std::path::Path;
use std::sync::Arc;

use store::{Store, StoreError};

use super::Parts;
use super::consumption::Consumption;
use super::delivery::Delivery;
use super::peers::Peers;
use super::storage::Storage;
use crate::access::clients::Clients;
use crate::cluster::namesrv_link::NamesrvLink;
use crate::metadata::tables::Tables;
use crate::produce::progress::DeliveryServices;
use crate::produce::send::Sender;
use crate::produce::state_log::{CommitError, Inventory, SectionId, StateLog};
use crate::roles::controller_link::{ControllerLink, IdentityError};
use crate::roles::failover::master_services::MasterServices;
use crate::roles::failover::sections::delay_offsets::DelayOffsetsSection;
use crate::roles::failover::sections::deletions::DeletionsSection;
use crate::roles::failover::sections::locks::LocksSection;
use crate::roles::failover::sections::offsets::OffsetsSection;
use crate::roles::failover::sections::purges::PurgesSection;
use crate::roles::failover::sections::queue_ends::QueueEndsSection;
use crate::roles::failover::sections::settings::{SettingsSection, TopicsSection};
use crate::roles::failover::sections::timer::TimerSection;
use crate::roles::failover::sections::transactions::TransactionsSection;
use crate::roles::failover::{
    ActingMaster, ActingMasterParts, MetadataSync, Relay, RoleSwitch, RoleSwitchParts, Slave, UserMarkers,
};

/// The services that follow the role of the broker.
pub(super) struct Failover {
    pub(super) acting_master: Arc<ActingMaster>,
    pub(super) role_switch: Arc<RoleSwitch>,
    pub(super) controller_link: Option<Arc<ControllerLink>>,
    pub(super) send_relay: Option<Arc<Relay>>,
}

/// Opens the state log in controller mode.
pub(super) fn open_state_log(
    tables: &Tables,
    store: &Arc<Store>,
    inventory: Option<Inventory>,
    sender: &Arc<Sender>,
) -> Result<Option<Arc<StateLog>>, StoreError> {
    let Some(inventory) = inventory else {
        // The tables are about to change without state records.
        return store.set_marked(false).map(|()| None);
    };
    let sender = sender.clone();
    let durability = Box::new(move |end| sender.durable_state(end));
    Ok(Some(Arc::new(StateLog::open(&tables.dir, store.clone(), tables.store_config.clone(), inventory, durability))))
}

/// Loads the owners of queue locks, and registers their section.
pub(super) fn replicate_locks(dir: &Path, clients: &Clients, state_log: &Arc<StateLog>) -> Result<(), StoreError> {
    let owners = LocksSection::load(dir, clients.locks.clone())?;
    owners.follow_role(state_log);
    state_log.register(SectionId::Locks, Arc::new(owners));
    Ok(())
}

/// Registers the sections of the state log, and replays the records that their files lack.
pub(super) fn register_sections(parts: &Parts) {
    let Some(state_log) = parts.state_log.as_ref() else { return };
    state_log.register(SectionId::Deletions, Arc::new(DeletionsSection::new(parts.deleter())));
    state_log.register(SectionId::Purges, Arc::new(PurgesSection::new(parts.purger())));
    state_log.register(SectionId::Groups, Arc::new(SettingsSection::new(parts.tables.groups.clone())));
    state_log
        .register(SectionId::RetryOwners, Arc::new(SettingsSection::new(parts.tables.topics.retry_owners.clone())));
    state_log
        .register(SectionId::Topics, Arc::new(TopicsSection::new(parts.tables.topics.clone(), parts.store.clone())));
    state_log
        .register(SectionId::QueueLayouts, Arc::new(SettingsSection::new(parts.tables.topics.queue_layouts.clone())));
    state_log.register(SectionId::QueueEnds, Arc::new(QueueEndsSection(parts.store.clone())));
    state_log.register(SectionId::StaticTopics, Arc::new(SettingsSection::new(parts.tables.static_topics.clone())));
    state_log.register(SectionId::RequestModes, Arc::new(SettingsSection::new(parts.tables.request_modes.clone())));
    state_log.register(SectionId::Pops, parts.popper.clone());
    let weak = Arc::downgrade(state_log);
    parts.tables.topics.set_write_ahead(move || {
        let ids = [SectionId::Deletions, SectionId::Groups, SectionId::RetryOwners, SectionId::Topics];
        match weak.upgrade().map(|state_log| state_log.flush_only(&ids)) {
            Some(Err(CommitError::Append(error))) => Err(error),
            _ => Ok(()),
        }
    });

    if let Some(directory) = &parts.users.directory {
        state_log.register(SectionId::Users, Arc::new(UserMarkers::new(directory)));
    }
    state_log.register(
        SectionId::Offsets,
        Arc::new(OffsetsSection::new(parts.tables.offsets.clone(), parts.tables.identity.clone())),
    );
    let deliveries = DeliveryServices::new(
        parts.store.clone(),
        parts.schedule.clone(),
        parts.timer.clone(),
        Some(parts.checks.clone()),
    );
    let deliveries = Arc::new(deliveries);
    state_log.register(
        SectionId::DelayOffsets,
        Arc::new(DelayOffsetsSection::new(parts.schedule.clone(), deliveries.clone())),
    );
    if let Some(timer) = &parts.timer {
        state_log.register(SectionId::Timer, Arc::new(TimerSection::new(timer.clone(), deliveries.clone())));
    }
    state_log.register(SectionId::Transactions, Arc::new(TransactionsSection::new(parts.checks.clone(), deliveries)));
    state_log.recover();
    let weak = Arc::downgrade(state_log);
    parts.store.hold_retention("state log", move || weak.upgrade()?.first_unsaved());
}

/// Creates the copying from the master. It starts when a name server or a controller names the master.
pub(super) fn create_slave(
    tables: &Arc<Tables>,
    peers: &Peers,
    storage: &Storage,
    delivery: &Delivery,
    state_log: Option<Arc<StateLog>>,
) -> Arc<Slave> {
    let Storage { store, ha, .. } = storage;
    let sync = MetadataSync::new(
        tables.clone(),
        store.clone(),
        peers.users.clone(),
        delivery.schedule.clone(),
        delivery.timer.clone(),
        ha.clone(),
        state_log,
    );
    let slave = Arc::new(Slave::new(tables.identity.clone(), Arc::new(sync), ha.clone()));
    ha.set_prerequisite(Arc::<MetadataSync>::downgrade(&slave.sync));
    let weak_slave = Arc::downgrade(&slave);
    peers.link.set_registered(Box::new(move |master| {
        if let Some(slave) = weak_slave.upgrade() {
            slave.registered(master);
        }
    }));
    slave
}

impl Failover {
    pub(super) fn new(
        tables: &Arc<Tables>,
        link: &Arc<NamesrvLink>,
        storage: &Storage,
        delivery: &Delivery,
        consumption: &Consumption,
        master_services: &Arc<MasterServices>,
        slave: &Arc<Slave>,
    ) -> Result<Failover, IdentityError> {
        let Storage { store, ha, tier, .. } = storage;
        let services = ActingMasterParts {
            master_services: master_services.clone(),
            link: link.clone(),
            puller: consumption.puller.clone(),
            ha: ha.clone(),
            slave: slave.clone(),
            schedule: delivery.schedule.clone(),
            timer: delivery.timer.clone(),
        };
        let acting_master = Arc::new(ActingMaster::new(tables.clone(), store.clone(), services));
        let services = RoleSwitchParts {
            master_services: master_services.clone(),
            popper: consumption.popper.clone(),
            slave: slave.clone(),
            ha: ha.clone(),
            acting_master: acting_master.clone(),
            link: link.clone(),
            tier: tier.clone(),
        };
        let role_switch = Arc::new(RoleSwitch::new(tables.clone(), store.clone(), services));
        let controller_link = ha.controller_mode().map(|controller_mode| {
            ControllerLink::new(
                tables.clone(),
                store.clone(),
                link.clone(),
                controller_mode.clone(),
                role_switch.clone(),
            )
        });
        let controller_link = controller_link.transpose()?.map(Arc::new);
        let new_relay = || Arc::new(Relay::new(tables.identity.clone(), slave.clone(), link.has_group_address()));
        let send_relay = controller_link.is_some().then(new_relay);
        Ok(Failover { acting_master, role_switch, controller_link, send_relay })
    }
}
