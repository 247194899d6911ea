//! The registered brokers: names, addresses, clusters, filter servers.
//!
//! Readers use one immutable snapshot. A writer changes a copy and publishes it. The copy shares each table that the writer
//! leaves unchanged, so a registration that only brings topics copies none.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use remoting::body::cluster::ClusterInfo;
use remoting::body::fastjson::{self, JsonError};
use remoting::body::route::BrokerData;

use super::{ExtraAddresses, Listener};

/// The id of a master.
pub(crate) const MASTER_ID: i64 = 0;

/// One registered process, identified by cluster and address. A master and its slaves are several instances of
/// one broker name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Instance {
    /// Cluster, as registered.
    pub cluster: String,
    /// Address that clients connect to.
    pub addr: String,
}

impl Instance {
    /// The instance of these names.
    pub(crate) fn new(cluster: &str, addr: &str) -> Instance {
        Instance { cluster: cluster.to_owned(), addr: addr.to_owned() }
    }
}

/// The processes that share a broker name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Broker {
    /// The cluster of the first registration.
    pub cluster: String,
    /// Address by broker id.
    pub addrs: BTreeMap<i64, String>,
    /// Whether a slave may act as master.
    pub acting_master: bool,
    /// Zone, as registered.
    pub zone: Option<String>,
}

impl Broker {
    /// Returns the minimum broker id, if there is any address.
    pub(crate) fn min_id(&self) -> Option<i64> {
        self.addrs.keys().next().copied()
    }

    /// The body that routes and cluster info show.
    pub(crate) fn data(&self, name: &str) -> BrokerData {
        BrokerData {
            broker_addrs: self.addrs.clone(),
            broker_name: Some(name.to_owned()),
            cluster: Some(self.cluster.clone()),
            enable_acting_master: self.acting_master,
            zone_name: self.zone.clone(),
        }
    }
}

/// A snapshot of all brokers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Brokers {
    pub by_name: Arc<BTreeMap<String, Arc<Broker>>>,
    /// Broker names by cluster.
    pub clusters: Arc<BTreeMap<String, BTreeSet<String>>>,
    /// Filter servers of the instances that have some.
    pub filters: HashMap<Instance, Vec<String>>,
    /// Only the instances that have such addresses are listed.
    pub(super) extra_addresses: Arc<HashMap<Instance, Arc<ExtraAddresses>>>,
    /// The cached answer to GET_BROKER_CLUSTER_INFO.
    cluster_info: OnceLock<Bytes>,
    masterless: OnceLock<BTreeSet<String>>,
}

impl Brokers {
    /// Returns a copy for a writer.
    pub(crate) fn edit(&self) -> Brokers {
        Brokers { cluster_info: OnceLock::new(), masterless: OnceLock::new(), ..self.clone() }
    }

    /// Whether both snapshots have the same content.
    pub(crate) fn same(&self, other: &Brokers) -> bool {
        self.by_name == other.by_name
            && self.clusters == other.clusters
            && self.filters == other.filters
            && self.extra_addresses == other.extra_addresses
    }

    /// Returns the names of the groups that have no master.
    pub(super) fn masterless(&self) -> &BTreeSet<String> {
        let lacks_master = |it: &Broker| !it.addrs.contains_key(&MASTER_ID);
        self.masterless.get_or_init(|| {
            self.by_name.iter().filter(|(_, it)| lacks_master(it)).map(|(name, _)| name.clone()).collect()
        })
    }

    /// Returns the broker of that name for a change.
    pub(crate) fn broker_mut(&mut self, name: &str) -> Option<&mut Broker> {
        Arc::make_mut(&mut self.by_name).get_mut(name).map(Arc::make_mut)
    }

    /// Returns whether a cluster lists a broker name.
    pub(super) fn is_in_cluster(&self, name: &str, cluster: &str) -> bool {
        self.clusters.get(cluster).is_some_and(|names| names.contains(name))
    }

    /// Sets the broker of a name, and lists the name in a cluster.
    pub(super) fn put(&mut self, name: &str, cluster: &str, broker: Broker) {
        if self.by_name.get(name).is_none_or(|known| **known != broker) {
            Arc::make_mut(&mut self.by_name).insert(name.to_owned(), Arc::new(broker));
        }
        if !self.is_in_cluster(name, cluster) {
            Arc::make_mut(&mut self.clusters).entry(cluster.to_owned()).or_default().insert(name.to_owned());
        }
    }

    /// Removes a broker name.
    pub(super) fn remove(&mut self, name: &str) {
        Arc::make_mut(&mut self.by_name).remove(name);
        // A broker may have changed its cluster.
        Arc::make_mut(&mut self.clusters).retain(|_, names| {
            names.remove(name);
            !names.is_empty()
        });
    }

    /// Removes the filter servers and the extra addresses of an instance.
    pub(super) fn forget_instance(&mut self, instance: &Instance) {
        self.filters.remove(instance);
        Arc::make_mut(&mut self.extra_addresses).remove(instance);
    }

    /// Returns the answer to GET_BROKER_CLUSTER_INFO for the clients of a listener. Only the one for `listenPort` is
    /// cached.
    ///
    /// # Errors
    /// The encoding fails, which registered values never cause.
    pub(crate) fn cluster_info(&self, listener: Listener<'_>) -> Result<Bytes, JsonError> {
        if let (Some(bytes), None) = (self.cluster_info.get(), listener) {
            return Ok(bytes.clone());
        }
        let groups = self.by_name.iter().map(|(name, it)| (name.clone(), self.broker_data(name, it, listener)));
        let info = ClusterInfo { broker_addr_table: groups.collect(), cluster_addr_table: (*self.clusters).clone() };
        let bytes = Bytes::from(fastjson::to_vec(&info)?);
        Ok(if listener.is_some() { bytes } else { self.cluster_info.get_or_init(|| bytes).clone() })
    }
}
