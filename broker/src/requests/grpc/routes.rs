//! Routes for gRPC clients. This broker's part comes from its topic table, so a change counts at once and no name
//! server is needed. The other brokers are looked up in the background.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use grpc::Error;
use grpc::backend::{Backend, BrokerRoute, LogicalQueues, ShardedRoute, TopicRoute, TopicType};
use grpc::proto::Code;
use parking_lot::RwLock;
use remoting::sharding::QueueLayout;
use remoting::{ResponseCode, attributes};
use store::lmq::is_lmq;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::forwarding::OtherBrokers;
use super::replica_group::Master;
use crate::cluster::namesrv_link::NamesrvLink;
use crate::cluster::namesrv_link::layout_sync::{Announce, LayoutSync};
use crate::metadata::tables::Tables;
use crate::metadata::tables::topics::{PERM_INHERIT, PERM_WRITE, Topic};
use crate::wiring::parts::Parts;

const MASTER_ID: i64 = 0;
/// How often a route in use is merged again, and the other brokers are looked up.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// A call waits for the lookup if the last one is older than this and has succeeded, or if there was none.
const MAX_STALENESS: Duration = Duration::from_secs(10);
/// The longest such wait.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(300);
/// The same for the first lookup of a topic with ordered messages, which no other broker can take.
const ORDERED_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The routes of all topics.
pub(super) struct Routes {
    tables: Arc<Tables>,
    link: Arc<NamesrvLink>,
    master: Arc<Master>,
    others: Arc<OtherBrokers>,
    layouts: Arc<LayoutSync>,
    /// Only for topics that this broker has.
    entries: RwLock<HashMap<Box<str>, Entry>>,
    /// False until the route of a traced topic of this broker is used, which saves calls a lookup.
    has_traced_topics: AtomicBool,
}

#[derive(Default)]
struct Entry {
    merged: Option<Merged>,
    registered: Registered,
    lookup: Lookup,
}

/// What the name servers have reported.
#[derive(Default)]
struct Registered {
    brokers: Vec<BrokerRoute>,
    order_conf: Option<String>,
    /// The state of this broker when they were asked.
    version: Option<Version>,
}

struct Merged {
    route: Arc<TopicRoute>,
    /// `None` until an ordered message needs it.
    sharded: Option<Arc<ShardedRoute>>,
    version: Version,
    expires: Instant,
}

/// The state of this broker from which a route was made.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Version {
    topics: u64,
    static_topics: u64,
    broker_id: i64,
    epoch: i32,
}

#[derive(Default)]
enum Lookup {
    #[default]
    NotStarted,
    Running {
        done: CancellationToken,
        /// Calls wait for it until then.
        deadline: Instant,
    },
    Succeeded(Instant),
    Failed(Instant),
}

impl Routes {
    pub(super) fn new(parts: &Parts, master: Arc<Master>, others: Arc<OtherBrokers>) -> Routes {
        Routes {
            tables: parts.tables.clone(),
            link: parts.link.clone(),
            master,
            others,
            layouts: parts.layout_sync.clone(),
            entries: RwLock::default(),
            has_traced_topics: AtomicBool::new(false),
        }
    }

    /// The route of one of this broker's topics, if it is current.
    pub(super) fn cached(&self, topic: &str) -> Option<Arc<TopicRoute>> {
        self.current(topic, |merged| Some(merged.route.clone()))
    }

    /// As [`Routes::cached`], for ordered messages.
    pub(super) fn cached_sharded(&self, topic: &str) -> Option<Arc<ShardedRoute>> {
        self.current(topic, |merged| merged.sharded.clone())
    }

    /// See [`Backend::is_traced`].
    pub(super) fn is_traced(&self, topic: &str) -> bool {
        let own = self.has_traced_topics.load(Ordering::Relaxed).then(|| self.tables.topics.get(topic)).flatten();
        own.map_or_else(|| self.others.signed.is_traced(topic), |topic| attributes::is_traced(&topic.attributes))
    }

    fn current<T>(&self, topic: &str, read: impl FnOnce(&Merged) -> Option<T>) -> Option<T> {
        let entries = self.entries.read();
        let merged = entries.get(topic)?.merged.as_ref();
        read(merged.filter(|merged| merged.version == self.version() && Instant::now() < merged.expires)?)
    }

    /// As [`Routes::find`], for ordered messages.
    pub(super) async fn find_sharded(self: &Arc<Self>, name: &str) -> Result<Arc<ShardedRoute>, Error> {
        let route = match self.cached(name) {
            Some(route) => route,
            None => self.find(name).await?,
        };
        let topic = self.tables.topics.get(name).filter(|topic| !is_lmq(name) && !self.is_moving(topic));
        let layout = match topic {
            Some(topic) if !self.tables.identity.role.is_slave() => {
                let writable = route.brokers.iter().filter(|broker| broker.permission & PERM_WRITE != 0);
                let seen = writable.map(|broker| (&*broker.name, broker.write_queues)).collect();
                self.layouts.for_sender(&topic, &seen, Announce::ToAll).await.ok_or_else(|| {
                    let reason =
                        format!("the queue layout of the topic {name} is unknown until a name server responds");
                    Error::new(Code::InternalServerError, reason)
                })?
            }
            _ if self.has_name_servers() => return self.others.signed.sharded_route(name).await,
            _ => QueueLayout::default(),
        };
        let mut entries = self.entries.write();
        let entry = entries.get_mut(name);
        let order_conf = entry.as_ref().and_then(|entry| entry.registered.order_conf.as_deref());
        let sharded = Arc::new(ShardedRoute::new(route.clone(), &layout, order_conf));
        if let Some(merged) = entry.and_then(|it| it.merged.as_mut()).filter(|it| Arc::ptr_eq(&it.route, &route)) {
            merged.sharded = Some(sharded.clone());
        }
        if sharded.rejects_keys() {
            self.others.signed.invalidate_route(name);
        }
        Ok(sharded)
    }

    /// The route of any topic.
    pub(super) async fn find(self: &Arc<Self>, name: &str) -> Result<Arc<TopicRoute>, Error> {
        // The version is read first, so that a change meanwhile makes the result outdated.
        let version = self.version();
        let Some(topic) = self.tables.topics.get(name).filter(|_| !is_lmq(name)) else {
            return self.elsewhere(name).await;
        };
        self.has_traced_topics.fetch_or(attributes::is_traced(&topic.attributes), Ordering::Relaxed);
        if self.is_moving(&topic) {
            return self.of_moving_topic(&topic).await;
        }
        if let Some((done, deadline)) = self.start_lookup(&topic)
            && Instant::now() < deadline
        {
            let _ = timeout_at(deadline, done.cancelled()).await;
        }
        let mut entries = self.entries.write();
        // A deleted topic leaves its entry behind.
        if entries.len() > 2 * self.tables.topics.len() {
            entries.retain(|name, _| self.tables.topics.contains(name));
        }
        let entry = entries.entry(name.into()).or_default();
        let route = Arc::new(self.merge(&topic, &entry.registered));
        let expires = Instant::now() + REFRESH_INTERVAL;
        entry.merged = Some(Merged { route: route.clone(), sharded: None, version, expires });
        Ok(route)
    }

    fn version(&self) -> Version {
        let role = &self.tables.identity.role;
        Version {
            topics: self.tables.topics.generation(),
            static_topics: self.tables.static_topics.generation(),
            broker_id: role.id(),
            epoch: role.epoch(),
        }
    }

    fn has_name_servers(&self) -> bool {
        !self.link.servers.addresses().is_empty()
    }

    fn is_moving(&self, topic: &Topic) -> bool {
        topic.move_role().is_some() && self.has_name_servers()
    }

    /// Returns the name servers' route as it is. A merge with this broker's part could have both brokers of the move as
    /// writable, or neither.
    async fn of_moving_topic(&self, topic: &Topic) -> Result<Arc<TopicRoute>, Error> {
        let name = topic.topic_name.as_str();
        if self.entries.read().contains_key(name) {
            self.entries.write().remove(name);
        }
        let remote = &self.others.signed;
        let route = remote.route(name).await?;
        let is_writable = route.brokers.iter().any(|broker| self.is_own(broker) && broker.permission & PERM_WRITE != 0);
        let is_outdated = match topic.move_target() {
            Some(target) => {
                target.is_open && route.write_queues.iter().any(|it| *route.brokers[it.broker].name == target.source)
            }
            None => is_writable,
        };
        if is_outdated {
            remote.invalidate_route(name);
            return remote.route(name).await;
        }
        Ok(route)
    }

    /// The route of a topic that this broker does not have.
    async fn elsewhere(&self, topic: &str) -> Result<Arc<TopicRoute>, Error> {
        let not_found = || {
            let remark = format!("No topic route info in name server for the topic: {topic}");
            Error::from_response(ResponseCode::TOPIC_NOT_EXIST, &remark)
        };
        if !self.has_name_servers() {
            return Err(not_found());
        }
        let route = self.others.signed.route(topic).await?;
        // A slave may not have replicated a new topic yet. A master has deleted it.
        if self.tables.identity.role.is_slave() || !route.brokers.iter().any(|broker| self.is_own(broker)) {
            return Ok(route);
        }
        let brokers: Vec<_> = route.brokers.iter().filter(|broker| !self.is_own(broker)).cloned().collect();
        if brokers.is_empty() {
            return Err(not_found());
        }
        let data = self.others.signed.route_data(topic).await?;
        Ok(Arc::new(TopicRoute::new(route.topic_type, brokers, data.order_topic_conf.as_deref())))
    }

    fn is_own(&self, broker: &BrokerRoute) -> bool {
        *broker.name == self.tables.identity.name
    }

    /// Starts a lookup if one is due. Returns the running one, and until when to wait for it.
    fn start_lookup(self: &Arc<Self>, topic: &Topic) -> Option<(CancellationToken, Instant)> {
        if !self.has_name_servers() {
            return None;
        }
        let (now, name) = (Instant::now(), topic.topic_name.clone());
        let mut entries = self.entries.write();
        let entry = entries.entry(name.as_str().into()).or_default();
        let timeout = match &entry.lookup {
            Lookup::Running { done, deadline } => return Some((done.clone(), *deadline)),
            Lookup::Succeeded(at) | Lookup::Failed(at) if now - *at < REFRESH_INTERVAL => return None,
            Lookup::NotStarted if type_of(topic).has_ordered_messages() => ORDERED_LOOKUP_TIMEOUT,
            Lookup::NotStarted => LOOKUP_TIMEOUT,
            Lookup::Succeeded(at) if now - *at > MAX_STALENESS => LOOKUP_TIMEOUT,
            Lookup::Succeeded(_) | Lookup::Failed(_) => Duration::ZERO,
        };
        let (done, deadline) = (CancellationToken::new(), now + timeout);
        entry.lookup = Lookup::Running { done: done.clone(), deadline };
        let (routes, finished) = (self.clone(), done.clone().drop_guard());
        tokio::spawn(async move {
            routes.look_up(&name).await;
            drop(finished);
        });
        Some((done, deadline))
    }

    async fn look_up(&self, topic: &str) {
        let result = self.registered(topic).await;
        let mut entries = self.entries.write();
        let Some(entry) = entries.get_mut(topic) else { return };
        match result {
            Err(error) if error.code != Code::TopicNotFound => entry.lookup = Lookup::Failed(Instant::now()),
            result => {
                let lookup = Lookup::Succeeded(Instant::now());
                *entry = Entry { merged: None, registered: result.unwrap_or_default(), lookup };
            }
        }
    }

    async fn registered(&self, topic: &str) -> Result<Registered, Error> {
        let (remote, version) = (&self.others.signed, self.version());
        // A change of the list of brokers refreshes all routes.
        let _ = remote.cluster().await;
        let mut data = remote.route_data(topic).await?;
        // This would take this broker's own queues out of use, so it must be current.
        let is_read_only =
            data.queue_datas.iter().any(|it| it.broker_name == self.tables.identity.name && it.perm & PERM_WRITE == 0);
        let own_epoch = self.tables.static_topics.get(topic).map(|mapping| mapping.detail().epoch);
        let mut mappings = data.topic_queue_mapping_by_broker.iter().flat_map(BTreeMap::values);
        let is_remapped = mappings.any(|mapping| Some(mapping.epoch) < own_epoch);
        if is_read_only || is_remapped {
            remote.invalidate_route(topic);
            data = remote.route_data(topic).await?;
        }
        let brokers = BrokerRoute::all(&data);
        Ok(Registered { brokers, order_conf: data.order_topic_conf.clone(), version: Some(version) })
    }

    fn merge(&self, topic: &Topic, registered: &Registered) -> TopicRoute {
        let own_registered = registered.brokers.iter().find(|broker| self.is_own(broker));
        let mut own = self.own_route(topic, own_registered);
        // `wipeWritePerm` holds until this broker registers a change.
        if let Some(registered) = own_registered.filter(|_| registered.version == Some(self.version())) {
            own.permission &= registered.permission | !PERM_WRITE;
        }
        let others = registered.brokers.iter().filter(|broker| !self.is_own(broker)).cloned();
        TopicRoute::new(type_of(topic), others.chain([own]).collect(), registered.order_conf.as_deref())
    }

    /// The part of this broker's replica group. `registered` is what the name servers have of it.
    fn own_route(&self, topic: &Topic, registered: Option<&BrokerRoute>) -> BrokerRoute {
        let id = self.tables.identity.role.id();
        let address = self.link.address();
        let group_address = self.link.group_address().map(str::to_owned);
        let real_master = if id == MASTER_ID { Some(address.clone()) } else { self.master.address() };
        let master = group_address.clone().or(real_master.clone());
        let registered_master = registered.and_then(|broker| broker.addresses.get(&MASTER_ID));
        if let Some(registered) = registered
            && id != MASTER_ID
            && (master.is_none() || master.as_ref() == registered_master)
        {
            // The name servers know the master's permissions, and which slave acts as the master.
            return registered.clone();
        }
        let replicas = registered.into_iter().flat_map(|broker| broker.addresses.clone());
        let is_other_slave =
            |(id, it): &(i64, String)| *id != MASTER_ID && *it != address && Some(it) != real_master.as_ref();
        let mut addresses: BTreeMap<_, _> = replicas.filter(is_other_slave).collect();
        addresses.extend((id > MASTER_ID).then_some((id, address)));
        addresses.extend(master.clone().map(|master| (MASTER_ID, master)));
        let allowed = match master {
            _ if self.tables.topics.draining_since().is_some() => {
                self.tables.config.load().broker_permission & !PERM_WRITE
            }
            Some(_) if id == MASTER_ID => self.tables.config.load().broker_permission | PERM_INHERIT,
            Some(_) => !0,
            None => !PERM_WRITE,
        };
        BrokerRoute {
            name: self.tables.identity.name.as_str().into(),
            grpc_port: match id {
                MASTER_ID if group_address.is_none() => Some(self.link.grpc_port()),
                // Every FerroMQ broker serves gRPC on its own port.
                _ => master.and_then(|master| master.rsplit_once(':')?.1.parse().ok()),
            },
            addresses,
            read_queues: topic.read_queue_nums,
            write_queues: topic.write_queue_nums,
            permission: topic.perm & allowed,
            logical_queues: self.tables.static_topics.get(&topic.topic_name).map(|it| LogicalQueues::from(&it.info())),
        }
    }
}

fn type_of(topic: &Topic) -> TopicType {
    TopicType::of(&topic.attributes)
}
