//! Keeps a master's [queue layouts](remoting::sharding::QueueLayout) equal to those of the other brokers.
//!
//! A topic is synchronized when it is created or changed, when this broker becomes the master, and when a sender has
//! seen other brokers than the layout has. The name servers tell who to ask; each broker's word on itself decides.
//!
//! The masters of a topic store its layout, not the name servers, which may lose their disks or be Java's. A sender
//! asks every broker in the route before it uses a layout, so each of them has saved it by then.
//!
//! The first master of the route by name is the topic's coordinator. It asks all masters, and tells them of each change.
//! The other masters ask only the coordinator, and those brokers about which the route and the layout differ. So the
//! number of requests grows linearly with the masters. A master that gets no layout from the coordinator asks all others.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use grpc::backend::TopicType;
use parking_lot::Mutex;
use program::off_worker;
use remoting::body::cluster::ClusterInfo;
use remoting::body::fastjson;
use remoting::body::route::TopicRouteData;
use remoting::body::topic::PERM_WRITE;
use remoting::body::topic_move::MoveRole;
use remoting::client::Client;
use remoting::sharding::{LAYOUT_TIMEOUT, LayoutResponse, QueueLayout};
use remoting::{Command, RequestCode, ResponseCode};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::NamesrvLink;
use crate::metadata::tables::Tables;
use crate::metadata::tables::replicated::Replicated;
use crate::metadata::tables::topics::Topic;

/// How often the topic table is checked for changes.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after an incomplete synchronization doubles up to this.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);
/// How long a sender waits for a synchronization.
const MAX_WAIT: Duration = Duration::from_secs(1);

pub(crate) struct LayoutSync {
    tables: Arc<Tables>,
    link: Arc<NamesrvLink>,
    client: Client,
    /// Those that senders have asked for, by topic.
    running: Mutex<HashMap<(String, Announce), CancellationToken>>,
    /// Whether a layout has changed since [`LayoutSync::run`] last looked at them.
    has_changed: AtomicBool,
}

/// Which other brokers are asked to learn this broker's view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Announce {
    /// A message of this broker is about to depend on the layout.
    ToAll,
    /// No message waits, so the coordinator can tell the others later.
    ThroughCoordinator,
    /// For the request of a server that asks all brokers itself. This also ends the recursion.
    No,
}

/// How a synchronization has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Synced {
    /// The synchronization began with this view, which an announcement contains.
    Complete(QueueLayout),
    /// A name server or a broker has not responded, or the route does not have this broker yet.
    Incomplete,
}

impl LayoutSync {
    pub(crate) fn new(tables: Arc<Tables>, link: Arc<NamesrvLink>) -> LayoutSync {
        let client = Client::with(tables.identity.options_for_brokers());
        LayoutSync { tables, link, client, running: Mutex::default(), has_changed: AtomicBool::default() }
    }

    /// What this broker remembers; `None` if it has never asked.
    pub(crate) fn stored(&self, topic: &Topic) -> Option<QueueLayout> {
        self.tables.topics.queue_layouts.get(topic, &self.tables.identity.name)
    }

    /// The layout for a sender that has `seen` these writable brokers; `None` if it cannot be known. It is saved.
    pub(crate) async fn for_sender(
        self: &Arc<Self>,
        topic: &Arc<Topic>,
        seen: &QueueLayout,
        announce: Announce,
    ) -> Option<QueueLayout> {
        if self.link.servers.addresses().is_empty() {
            return Some(QueueLayout::default());
        }
        let stored = self.stored(topic);
        if !stored.as_ref().is_some_and(|stored| stored.covers(seen) && stored.is_within(seen)) {
            let done = self.start(topic, announce);
            // During an outage the layout only has more brokers, and nobody has to wait.
            if !stored.is_some_and(|stored| stored.covers(seen)) {
                let _ = timeout(MAX_WAIT, done.cancelled()).await;
            }
        }
        self.save();
        self.stored(topic)
    }

    /// Starts a synchronization unless one runs. The token is cancelled at its end.
    fn start(self: &Arc<Self>, topic: &Arc<Topic>, announce: Announce) -> CancellationToken {
        let key = (topic.topic_name.clone(), announce);
        let spawn = || {
            let (sync, topic, key, done) = (self.clone(), topic.clone(), key.clone(), CancellationToken::new());
            let finished = done.clone().drop_guard();
            tokio::spawn(async move {
                sync.synchronize(&topic, announce).await;
                sync.save();
                sync.running.lock().remove(&key);
                drop(finished);
            });
            done
        };
        self.running.lock().entry(key.clone()).or_insert_with(spawn).clone()
    }

    /// Synchronizes the topics with ordered messages after each change of a topic or of its layout. Never returns.
    pub(crate) async fn run(&self) {
        let (mut synced, mut seen) = (HashMap::<String, (Arc<Topic>, QueueLayout)>::new(), None);
        let (mut retry_at, mut retry_delay) = (None, CHECK_INTERVAL);
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if self.tables.identity.role.is_slave() || self.link.servers.addresses().is_empty() {
                (synced, seen) = (HashMap::new(), None);
                continue;
            }
            let generation = Some(self.tables.topics.generation());
            let has_changed = self.has_changed.swap(false, Ordering::AcqRel);
            if std::mem::replace(&mut seen, generation) != generation || has_changed {
                retry_delay = CHECK_INTERVAL;
            } else if retry_at.is_none_or(|time| Instant::now() < time) {
                continue;
            }
            let (mut earlier, mut is_complete) = (std::mem::take(&mut synced), true);
            let topics = self.tables.topics.snapshot().into_iter();
            for topic in topics.filter(|topic| TopicType::of(&topic.attributes).has_ordered_messages()) {
                // A change of a topic replaces its `Arc`.
                let current = earlier.remove(&topic.topic_name).filter(|(earlier, announced)| {
                    Arc::ptr_eq(earlier, &topic) && self.stored(&topic).is_some_and(|it| it.agrees_with(announced))
                });
                let result = match current {
                    Some((_, announced)) => Synced::Complete(announced),
                    None => self.synchronize(&topic, Announce::ThroughCoordinator).await,
                };
                match result {
                    Synced::Complete(announced) => _ = synced.insert(topic.topic_name.clone(), (topic, announced)),
                    Synced::Incomplete => is_complete = false,
                }
            }
            self.save();
            retry_at = (!is_complete).then(|| Instant::now() + retry_delay);
            retry_delay = MAX_RETRY_DELAY.min(retry_delay * 2);
        }
    }

    async fn synchronize(&self, topic: &Topic, announce: Announce) -> Synced {
        let name = &topic.topic_name;
        let own = &self.tables.identity.name;
        let Ok(route) = self.link.route(name).await else { return Synced::Incomplete };
        let route = route.unwrap_or_default();
        let mut view = self.stored(topic).unwrap_or_default();
        let writable = QueueLayout::of_route(&route);
        view.merge(&writable);
        let opened = (writable.queues(own) > 0).then(|| self.open_move_target(topic)).flatten();
        let topic = opened.as_deref().unwrap_or(topic);
        let masters = self.other_masters(&route, &view).await;
        self.set_own_queues(&mut view, topic);
        let request = QueueLayout::request(name, (announce != Announce::No).then_some(&view));
        // What the name servers have told must count even if a broker hangs.
        self.update(topic, |layout| layout.merge(&view));
        let coordinator = masters.keys().find(|broker| *broker < own && writable.queues(broker) > 0);
        let mut responses = BTreeMap::new();
        if let Some(coordinator) = coordinator.filter(|_| announce != Announce::ToAll) {
            let is_disputed = |broker: &str| view.queues(broker) != writable.queues(broker) || view.is_drained(broker);
            let few = masters.iter().filter(|(broker, _)| *broker == coordinator || is_disputed(broker));
            responses = self.ask_each(few, name, &request).await;
        }
        if !matches!(coordinator.and_then(|broker| responses.get(broker)), Some(LayoutResponse::Layout(_))) {
            let others = masters.iter().filter(|(broker, _)| !responses.contains_key(*broker));
            responses.extend(self.ask_each(others, name, &request).await);
        }
        self.update(topic, |layout| {
            for response in responses.values() {
                if let LayoutResponse::Layout(theirs) = response {
                    layout.merge(theirs);
                }
            }
            for (broker, response) in &responses {
                let routed = || route.queue_datas.iter().find(|data| data.broker_name == *broker);
                match response {
                    LayoutResponse::Layout(theirs) => layout.adopt(broker, theirs),
                    LayoutResponse::NoTopic => layout.set(broker, 0),
                    LayoutResponse::Unsupported => {
                        let counted = routed().filter(|data| layout.queues(broker) > 0 || data.perm & PERM_WRITE != 0);
                        counted.iter().for_each(|data| layout.set(broker, data.write_queue_nums));
                    }
                    _ => {}
                }
            }
        });
        let is_routed = route.queue_datas.iter().any(|data| data.broker_name == *own);
        if is_routed && responses.values().all(|response| *response != LayoutResponse::Unavailable) {
            Synced::Complete(view)
        } else {
            Synced::Incomplete
        }
    }

    /// Opens the target of a move, after a route has shown it as writable. A sender that has this route must not get a
    /// layout with the source's queues. Returns the changed topic.
    fn open_move_target(&self, topic: &Topic) -> Option<Arc<Topic>> {
        let source = &topic.move_target().filter(|target| !target.is_open)?.source;
        let open = |role: &mut Option<MoveRole>| match role {
            Some(MoveRole::Target(target)) if target.source == *source => target.is_open = true,
            _ => {}
        };
        // The table repeats a save that has failed.
        let _ = off_worker(|| self.tables.topics.change_move(&topic.topic_name, open));
        let opened = self.tables.topics.get(&topic.topic_name);
        self.link.topics_changed(opened.as_slice());
        opened
    }

    /// Asks masters, which are given with their names and addresses, at the same time. Returns the responses by name.
    async fn ask_each(
        &self,
        masters: impl Iterator<Item = (&String, &String)>,
        topic: &str,
        request: &Command,
    ) -> BTreeMap<String, LayoutResponse> {
        let (names, calls): (Vec<_>, Vec<_>) =
            masters.map(|(name, address)| (name.clone(), self.ask(address, topic, request.clone()))).unzip();
        names.into_iter().zip(join_all(calls).await).collect()
    }

    /// A broker that keeps no layouts is asked whether it has the topic at all.
    async fn ask(&self, address: &str, topic: &str, request: Command) -> LayoutResponse {
        let response = self.client.call(address, request, LAYOUT_TIMEOUT).await;
        let response = response.as_ref().map_or(LayoutResponse::Unavailable, LayoutResponse::of);
        if response != LayoutResponse::Unsupported {
            return response;
        }
        let request = Command::request(RequestCode::GET_TOPIC_CONFIG).field("topic", topic);
        match self.client.call(address, request, LAYOUT_TIMEOUT).await {
            Ok(config) if config.code == ResponseCode::TOPIC_NOT_EXIST.0 => LayoutResponse::NoTopic,
            _ => response,
        }
    }

    /// Changes the stored layout, unless the topic was deleted or the role has changed meanwhile.
    fn update(&self, topic: &Topic, change: impl FnOnce(&mut QueueLayout)) {
        let _no_deletion = self.tables.topics.deletion_lock.shared([topic.topic_name.as_str()]);
        let Some(topic) = self.tables.topics.get(&topic.topic_name).filter(|_| !self.tables.identity.role.is_slave())
        else {
            return;
        };
        let layouts = &self.tables.topics.queue_layouts;
        let has_changed = layouts.update(&topic.topic_name, &self.tables.identity.name, |layout| {
            change(layout);
            self.set_own_queues(layout, &topic);
        });
        self.has_changed.fetch_or(has_changed, Ordering::AcqRel);
    }

    /// A read-only broker keeps its place, but gets none.
    pub(crate) fn set_own_queues(&self, layout: &mut QueueLayout, topic: &Topic) {
        let own = &self.tables.identity.name;
        match topic.move_role() {
            // The source gives its place up, so that the keys stay where they are when it deletes the topic.
            Some(MoveRole::Source(_)) => return layout.set(own, 0),
            Some(MoveRole::Target(target)) if !target.is_open => return,
            Some(MoveRole::Target(target)) => layout.set(&target.source, 0),
            None => {}
        }
        if layout.queues(own) > 0 || topic.perm & self.tables.config.load().broker_permission & PERM_WRITE != 0 {
            match self.tables.topics.draining_since() {
                Some(_) => layout.set_drained(own, topic.write_queue_nums),
                None => layout.set(own, topic.write_queue_nums),
            }
        }
    }

    /// The addresses of the other masters in a route or in a layout, by name.
    async fn other_masters(&self, route: &TopicRouteData, layout: &QueueLayout) -> BTreeMap<String, String> {
        let mut brokers = route.broker_datas.clone();
        let is_listed = |name: &str| brokers.iter().any(|broker| broker.broker_name.as_deref() == Some(name));
        let unlisted: Vec<_> = layout.brokers().filter(|(name, _)| !is_listed(name)).collect();
        // They are down, or have lost the topic.
        if !unlisted.is_empty()
            && let Ok(response) = self.link.servers.ask(&Command::request(RequestCode::GET_BROKER_CLUSTER_INFO)).await
            && let Ok(mut cluster) = fastjson::from_slice::<ClusterInfo>(&response.body)
        {
            brokers.extend(unlisted.into_iter().filter_map(|(name, _)| cluster.broker_addr_table.remove(name)));
        }
        let masters =
            brokers.into_iter().filter_map(|mut broker| broker.broker_name.zip(broker.broker_addrs.remove(&0)));
        masters.filter(|(name, _)| *name != self.tables.identity.name).collect()
    }

    fn save(&self) {
        let layouts = &self.tables.topics.queue_layouts;
        if layouts.is_unsaved()
            && let Err(error) = off_worker(|| layouts.save())
        {
            tracing::warn!(%error, "cannot save the queue layouts; after a restart the other brokers supply them");
        }
    }
}
