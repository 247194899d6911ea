//! The name server's tables: the registrations of the brokers, and the routes built from them.
//!
//! One mutex serializes writers: registrations with changes, unregistrations and admin requests. Readers take no
//! lock that a writer holds for longer than one map insertion:
//! * [`brokers`]: one snapshot behind an `ArcSwap`,
//! * [`topics`]: a sharded map of entries with their encoded answers,
//! * [`live`]: the time of each instance's last sign of life.
//!
//! The topic's entry caches answers together with the `epoch`, which counts changes of everything outside the
//! entry. A writer first publishes and then counts; a reader first reads the count. So a cached answer is never
//! older than its epoch.
//!
//! A registration publishes a broker after its topics, and a removal withdraws the broker first. Readers ignore the
//! queues of a broker that is not listed, so a broker and its routes appear and vanish together.

mod addresses;
mod admin;
mod answer;
pub(crate) mod brokers;
mod conflicts;
mod limits;
pub mod live;
mod members;
mod register;
#[cfg(test)]
mod tests;
pub(crate) mod topics;
mod unregister;
mod zone;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use config::ListenerPorts;
use parking_lot::{Mutex, RwLock};
use remoting::body::topic_queue_mapping::TopicQueueMappingInfo;
use remoting::server::ConnHandle;

pub use addresses::ExtraAddresses;
pub(crate) use addresses::Listener;
pub(crate) use answer::MasterAddress;
pub use answer::RouteRules;
pub use limits::Limits;
pub use register::Registration;
pub(crate) use register::{Refused, Registered};
pub(crate) use zone::in_zone;

use crate::kv::KvStore;
use brokers::Brokers;
use live::LiveTable;
use members::Members;
use topics::{Cached, Removed, Topics};

/// The queue mapping of one static topic by broker name.
type Mapping = BTreeMap<String, TopicQueueMappingInfo>;

/// The name server's tables.
pub struct Routes {
    brokers: ArcSwap<Brokers>,
    topics: Topics,
    live: LiveTable,
    conflicts: Mutex<conflicts::Conflicts>,
    mappings: RwLock<HashMap<String, Arc<Mapping>>>,
    limits: Limits,
    listeners: ListenerPorts,
    cached: Arc<Cached>,
    kv: Arc<KvStore>,
    epoch: AtomicU64,
    writer: Mutex<Members>,
    min_id_changed: Box<dyn Fn(MinIdChange) + Send + Sync>,
}

/// A change of the minimum broker id of a broker name, of which the members are notified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MinIdChange {
    /// The members' addresses by id after the change.
    pub addrs: BTreeMap<i64, String>,
    /// Address of the member that left.
    pub offline_addr: Option<String>,
    /// Address at which the new member serves slaves.
    pub ha_addr: Option<String>,
}

impl Routes {
    /// Creates empty tables. `min_id_changed` is called with a lock held, so it must only queue the change.
    pub fn new(
        kv: Arc<KvStore>,
        limits: Limits,
        listeners: ListenerPorts,
        min_id_changed: impl Fn(MinIdChange) + Send + Sync + 'static,
    ) -> Routes {
        Routes {
            brokers: ArcSwap::default(),
            topics: Topics::default(),
            live: LiveTable::default(),
            conflicts: Mutex::default(),
            mappings: RwLock::default(),
            limits,
            listeners,
            cached: Arc::new(Cached::new(limits.answers)),
            kv,
            epoch: AtomicU64::new(0),
            writer: Mutex::new(Members::new(limits.topics)),
            min_id_changed: Box::new(min_id_changed),
        }
    }

    pub(crate) fn listener_of(&self, conn: &ConnHandle) -> Listener<'_> {
        self.listeners.iter().find(|(_, port)| *port == conn.local().port()).map(|(name, _)| name)
    }

    /// Returns the current brokers.
    pub(crate) fn brokers(&self) -> Arc<Brokers> {
        self.brokers.load_full()
    }

    /// All topics.
    pub fn topics(&self) -> &Topics {
        &self.topics
    }

    /// Invalidates every cached answer.
    pub(crate) fn invalidate(&self) {
        self.epoch.fetch_add(1, Ordering::SeqCst);
    }

    /// Whether a writer holds the lock, so that another would have to wait.
    pub(crate) fn is_busy(&self) -> bool {
        self.writer.is_locked()
    }

    /// Removes a topic of a broker, and the topic's mapping with the last one.
    fn remove_queue(&self, members: &mut Members, broker: &str, topic: &str) {
        if members.remove(&self.topics, broker, topic) == Some(Removed::Topic) {
            self.remove_mapping(members, topic);
        }
    }

    fn remove_mapping(&self, members: &mut Members, topic: &str) {
        if let Some(mapping) = self.mappings.write().remove(topic) {
            members.count_mapping(0, mapping.values().map(members::mapping_bytes).sum());
        }
    }

    fn publish(&self, brokers: Brokers) {
        if !brokers.same(&self.brokers.load()) {
            self.brokers.store(Arc::new(brokers));
            self.invalidate();
        }
    }
}
