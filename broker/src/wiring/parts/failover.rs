//! Creates what changes the role of a broker and what a slave does.

use std::path::Path;
use std::sync::Arc;

use config::{Live, MessageStoreConfig};
use store::{Store, StoreError};

use super::Parts;
use crate::access::clients::Clients;
use crate::base::identity::Members;
use crate::cluster::namesrv_link::NamesrvLink;
use crate::consume::pop::Popper;
use crate::consume::pull::Puller;
use crate::produce::progress::DeliveryServices;
use crate::produce::send::Sender;
use crate::produce::state_log::{CommitError, Inventory, SectionId, StateLog};
use crate::roles::controller_link::{ControllerLink, ControllerLinkParts, IdentityError};
use crate::roles::failover::master_services::MasterServices;
use crate::roles::failover::sections::delay_offsets::DelayOffsetsSection;
use crate::roles::failover::sections::deletions::DeletionsSection;
use crate::roles::failover::sections::locks::LocksSection;
use crate::roles::failover::sections::offsets::OffsetsSection;
use crate::roles::failover::sections::queue_ends::QueueEndsSection;
use crate::roles::failover::sections::settings::{SettingsSection, TopicsSection};
use crate::roles::failover::sections::timer::TimerSection;
use crate::roles::failover::sections::transactions::TransactionsSection;
use crate::roles::failover::{
    ActingMaster, ActingMasterParts, MetadataSync, RoleSwitch, RoleSwitchParts, SendRelay, Slave, SyncParts,
    UserMarkers,
};

/// These parts; see the fields of [`super::Parts`].
pub(super) struct Failover {
    pub(super) slave: Arc<Slave>,
    pub(super) acting_master: Arc<ActingMaster>,
    pub(super) role_switch: Arc<RoleSwitch>,
    pub(super) controller_link: Option<Arc<ControllerLink>>,
    pub(super) send_relay: Option<Arc<SendRelay>>,
}

/// Opens the state log in controller mode.
pub(super) fn open_state_log(
    dir: &Path,
    store: &Arc<Store>,
    config: &Arc<Live<MessageStoreConfig>>,
    inventory: Option<Inventory>,
    sender: &Arc<Sender>,
) -> Result<Option<Arc<StateLog>>, StoreError> {
    let Some(inventory) = inventory else {
        // The tables are about to change without state records.
        return store.set_marked(false).map(|()| None);
    };
    let sender = sender.clone();
    let durability = Box::new(move |end| sender.durable_state(end));
    Ok(Some(Arc::new(StateLog::open(dir, store.clone(), config.clone(), inventory, durability))))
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
    let Some(state_log) = parts.state_log() else { return };
    state_log.register(SectionId::Deletions, Arc::new(DeletionsSection::new(parts.deleter())));
    state_log.register(SectionId::Groups, Arc::new(SettingsSection::new(parts.groups.clone())));
    state_log.register(SectionId::RetryOwners, Arc::new(SettingsSection::new(parts.topics.retry_owners.clone())));
    state_log.register(SectionId::Topics, Arc::new(TopicsSection::new(parts.topics.clone(), parts.store.clone())));
    state_log.register(SectionId::QueueLayouts, Arc::new(SettingsSection::new(parts.topics.queue_layouts.clone())));
    state_log.register(SectionId::QueueEnds, Arc::new(QueueEndsSection(parts.store.clone())));
    state_log.register(SectionId::StaticTopics, Arc::new(SettingsSection::new(parts.static_topics.clone())));
    state_log.register(SectionId::RequestModes, Arc::new(SettingsSection::new(parts.request_modes.clone())));
    state_log.register(SectionId::Pops, parts.popper.clone());
    let weak = Arc::downgrade(state_log);
    parts.topics.set_write_ahead(move || {
        let ids = [SectionId::Deletions, SectionId::Groups, SectionId::RetryOwners, SectionId::Topics];
        match weak.upgrade().map(|state_log| state_log.flush_only(&ids)) {
            Some(Err(CommitError::Append(error))) => Err(error),
            _ => Ok(()),
        }
    });

    if let Some(directory) = &parts.users.directory {
        state_log.register(SectionId::Users, Arc::new(UserMarkers::new(directory)));
    }
    state_log
        .register(SectionId::Offsets, Arc::new(OffsetsSection::new(parts.offsets.clone(), parts.identity.clone())));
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

/// Creates them. `sync` has the tables that a slave copies.
pub(super) fn create(
    sync: SyncParts,
    link: &Arc<NamesrvLink>,
    members: &Arc<Members>,
    master_services: &Arc<MasterServices>,
    puller: &Arc<Puller>,
    popper: &Arc<Popper>,
    state_log: Option<Arc<StateLog>>,
) -> Result<Failover, IdentityError> {
    let SyncParts { identity, config, store_config, store, topics, offsets, schedule, timer, ha, .. } = sync.clone();
    let slave =
        Arc::new(Slave::new(identity.clone(), Arc::new(MetadataSync::new(sync).with_state_log(state_log)), ha.clone()));
    ha.set_prerequisite(Arc::<MetadataSync>::downgrade(&slave.sync));
    let has_group_address = link.has_group_address();
    let weak_slave = Arc::downgrade(&slave);
    link.set_registered(Box::new(move |master| {
        if let Some(slave) = weak_slave.upgrade() {
            slave.registered(master);
        }
    }));
    let acting_master = Arc::new(ActingMaster::new(ActingMasterParts {
        identity: identity.clone(),
        config: config.clone(),
        store_config: store_config.clone(),
        store: store.clone(),
        members: members.clone(),
        master_services: master_services.clone(),
        link: link.clone(),
        puller: puller.clone(),
        ha: ha.clone(),
        slave: slave.clone(),
        offsets,
        schedule,
        timer,
    }));
    let role_switch = Arc::new(RoleSwitch::new(RoleSwitchParts {
        identity: identity.clone(),
        config: config.clone(),
        store_config: store_config.clone(),
        store: store.clone(),
        topics,
        members: members.clone(),
        master_services: master_services.clone(),
        popper: popper.clone(),
        slave: slave.clone(),
        ha: ha.clone(),
        acting_master: acting_master.clone(),
        link: link.clone(),
    }));
    let controller_link = ha.controller_mode().map(|controller_mode| {
        ControllerLink::new(ControllerLinkParts {
            identity: identity.clone(),
            config,
            store_config,
            store,
            link: link.clone(),
            controller_mode: controller_mode.clone(),
            role_switch: role_switch.clone(),
        })
    });
    let controller_link = controller_link.transpose()?.map(Arc::new);
    let new_relay = if has_group_address { SendRelay::behind_group_address } else { SendRelay::new };
    let send_relay = controller_link.is_some().then(|| Arc::new(new_relay(identity, slave.clone())));
    Ok(Failover { slave, acting_master, role_switch, controller_link, send_relay })
}
