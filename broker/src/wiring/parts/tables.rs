//! Loads the tables in `config/`, and creates the link that registers them with the name servers.

use std::path::PathBuf;
use std::sync::Arc;

use config::{BrokerConfig, BrokerSetup, Live, MessageStoreConfig};

use crate::access::clients::Clients;
use crate::access::filter::ConsumerFilters;
use crate::access::users::Users;
use crate::base::identity::{Identity, Members};
use crate::cluster::namesrv_link::NamesrvLink;
use crate::cluster::namesrv_link::other_masters::OtherMasters;
use crate::metadata::stats::Stats;
use crate::metadata::tables::groups::Groups;
use crate::metadata::tables::offsets::Offsets;
use crate::metadata::tables::static_topics::StaticTopics;
use crate::metadata::tables::topics::TopicTable;
use crate::wiring::start_error::StartError;

/// The parts that exist before the store is open.
pub(super) struct Tables {
    pub(super) dir: PathBuf,
    pub(super) identity: Arc<Identity>,
    pub(super) config: Arc<Live<BrokerConfig>>,
    pub(super) store_config: Arc<Live<MessageStoreConfig>>,
    pub(super) users: Arc<Users>,
    pub(super) members: Arc<Members>,
    pub(super) stats: Arc<Stats>,
    pub(super) topics: Arc<TopicTable>,
    pub(super) groups: Arc<Groups>,
    pub(super) offsets: Arc<Offsets>,
    pub(super) filters: Arc<ConsumerFilters>,
    pub(super) clients: Clients,
    pub(super) static_topics: Arc<StaticTopics>,
    pub(super) link: Arc<NamesrvLink>,
    pub(super) other_masters: Arc<OtherMasters>,
}

impl Tables {
    pub(super) fn load(setup: &BrokerSetup, identity: Identity, users: Users) -> Result<Tables, StartError> {
        let dir = setup.store.root_dir().join("config");
        let config = Arc::new(Live::new(setup.broker.clone()));
        let store_config = Arc::new(Live::new(setup.store.clone()));
        let identity = Arc::new(identity);
        let users = Arc::new(users);
        let members = Arc::new(Members::default());
        if identity.role.is_shadow() {
            // Its consumers have no master to return to.
            members.set_min_id(identity.role.id());
        }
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
            setup.address_server(),
            topics.clone(),
            static_topics.clone(),
        ));
        setup.replica_group_address().iter().for_each(|address| link.set_group_address(address));
        let other_masters = Arc::new(OtherMasters::new(&identity, config.clone(), link.clone()));
        let told = Arc::downgrade(&link);
        topics.set_listener(Box::new(move |changed| {
            if let Some(link) = told.upgrade() {
                link.topics_changed(changed);
            }
        }));

        Ok(Tables {
            dir,
            identity,
            config,
            store_config,
            users,
            members,
            stats,
            topics,
            groups,
            offsets,
            filters,
            clients,
            static_topics,
            link,
            other_masters,
        })
    }
}
