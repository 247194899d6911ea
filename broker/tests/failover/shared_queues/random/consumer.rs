//! Simulates a process with Java's concurrent push consumer, which starts at the first offset.
//!
//! It has the client's loops (pulls, rebalances, heartbeats, commits) and its rules for offsets. It assumes nothing about
//! shared queues, and leaves the outcome of each message to the [`Ledger`].

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

use remoting::header::PullMessage;
use remoting::wire::{FLAG_ONEWAY, VERSION};
use remoting::{Command, RequestCode, ResponseCode};
use serde_json::{Value, json};
use test_cluster::requests::{self, BROKER_NAME, set, without};
use test_cluster::responses::{self, Stored, number, records};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::Pace;
use super::connections::{Connections, Peer, spawn_until};
use super::ledger::{Ledger, MAX_RECONSUME_TIMES, MemberId, Outcome, Side, Violation};
use super::servers::Servers;
use super::subscription::{Filter, QUEUES_PER_TOPIC, Subscription, TOPICS};

const COMMIT_INTERVAL: Duration = Duration::from_secs(5);
const REBALANCE_INTERVAL: Duration = Duration::from_secs(20);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(30);
const ROUTE_INTERVAL: Duration = Duration::from_secs(10);
const LONG_POLL_TIME: Duration = Duration::from_secs(15);
const PULL_TIMEOUT: Duration = Duration::from_secs(30);
const FIRST_PULL_DELAY: Duration = Duration::from_millis(500);
const DELAY_AFTER_ERROR: Duration = Duration::from_secs(3);
const DELAY_WHILE_PAUSED: Duration = Duration::from_secs(1);
const DELAY_AFTER_FAILED_SEND_BACK: Duration = Duration::from_secs(5);
/// Version 4 removes a queue this long after its offset has moved.
const VERSION_4_REMOVAL_DELAY: Duration = Duration::from_secs(10);
/// A job of this length outlasts the group's consume timeout, but not that of its client.
const LONG_JOB_TIME: Duration = Duration::from_secs(75);
const MAX_CACHED_MESSAGES: usize = 1000;
const MAX_CACHED_SPAN: i64 = 2000;
const VERSION_4_9_7: i32 = 407;
const VIP_PORT_DISTANCE: u16 = 2;
/// The index of the retry topic, after those of the seed's topics.
const RETRY_TOPIC: usize = TOPICS;

/// The index of a topic, and a queue id.
type Queue = (usize, i32);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Client {
    Version5,
    Version4,
    /// A subclass of the consumer reports none of its settings in version 4.
    Version4Subclass,
}

/// The settings of an application.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Profile {
    pub subscription: Subscription,
    pub client: Client,
    /// Queries, commits and send-backs use a second connection.
    pub uses_vip_channel: bool,
    /// The listener has one thread, and takes long for each message.
    pub is_slow: bool,
    pub batch_size: u32,
    pub consume_timeout_minutes: u32,
}

/// What the members of a group have in common.
pub(crate) struct Group {
    pub name: String,
    pub side: Side,
    /// The last one is the retry topic.
    pub topics: [String; TOPICS + 1],
    pub pace: Pace,
    pub servers: Rc<Servers>,
    pub ledger: Rc<RefCell<Ledger>>,
}

pub(crate) struct Consumer {
    pub profile: Profile,
    group: Rc<Group>,
    id: MemberId,
    client_id: String,
    /// The unit is a nanosecond, because real processes rarely start in the same millisecond.
    started_at: u128,
    connections: Connections,
    /// It is cancelled when the process ends.
    ended: CancellationToken,
    /// It is cancelled after the first rebalance, or when the process ends.
    pub started: CancellationToken,
    rebalance_requested: Notify,
    /// The only thread of a slow listener.
    slow_thread: Semaphore,
    is_suspended: Cell<bool>,
    loses_next_response: Cell<bool>,
    state: RefCell<State>,
}

#[derive(Default)]
struct State {
    route: Vec<SocketAddr>,
    subscription_versions: [i64; TOPICS + 1],
    caches: BTreeMap<Queue, Rc<RefCell<Cache>>>,
    /// The offsets to commit. They are apart from the caches, so a response for a dropped cache can change them.
    offsets: BTreeMap<Queue, i64>,
    suggested_brokers: BTreeMap<Queue, usize>,
}

#[derive(Default)]
struct Cache {
    messages: BTreeMap<i64, Rc<Received>>,
    /// The offset of the latest new message.
    highest: i64,
    is_dropped: bool,
}

struct Received {
    record: Stored,
    /// It is `None` for a pull from a slave.
    pulled_at: Option<Instant>,
    listener_started_at: Cell<Option<Instant>>,
}

/// What the operator does.
impl Consumer {
    pub(crate) fn start(group: &Rc<Group>, name: &str, profile: Profile) -> Rc<Consumer> {
        let state =
            State { route: group.servers.route(), subscription_versions: [now_millis(); _], ..State::default() };
        let ended = CancellationToken::new();
        let consumer = Rc::new(Consumer {
            profile,
            group: group.clone(),
            id: group.ledger.borrow_mut().add_member(group.side, name, profile.subscription),
            client_id: format!("{name}@{}", group.name),
            started_at: SystemTime::UNIX_EPOCH.elapsed().unwrap().as_nanos(),
            connections: Connections::default(),
            started: ended.child_token(),
            ended,
            rebalance_requested: Notify::new(),
            slow_thread: Semaphore::new(1),
            is_suspended: Cell::new(false),
            loses_next_response: Cell::new(false),
            state: RefCell::new(state),
        });
        consumer.spawn(async |this| {
            this.send_heartbeats().await;
            loop {
                this.rebalance().await;
                this.started.cancel();
                _ = timeout(this.group.pace.scale(REBALANCE_INTERVAL), this.rebalance_requested.notified()).await;
            }
        });
        consumer.repeat(HEARTBEAT_INTERVAL, async |this| this.send_heartbeats().await);
        consumer.repeat(COMMIT_INTERVAL, async |this| this.commit_all().await);
        consumer.repeat(ROUTE_INTERVAL, async |this| this.state.borrow_mut().route = this.group.servers.route());
        consumer.repeat(consumer.consume_timeout(), async |this| this.send_back_expired().await);
        consumer
    }

    pub(crate) async fn shut_down(self: &Rc<Self>) {
        if self.has_ended() {
            return;
        }
        self.end_tasks();
        self.commit_all().await;
        for addr in self.route() {
            let fields = [("clientID", self.client_id.as_str()), ("consumerGroup", &self.group.name)];
            self.call(addr, requests::request(RequestCode::UNREGISTER_CLIENT, &fields)).await;
        }
        self.connections.close();
    }

    pub(crate) fn crash(&self) {
        self.end_tasks();
        self.connections.close();
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.ended.is_cancelled()
    }

    pub(crate) fn set_suspended(&self, is_suspended: bool) {
        self.group.ledger.borrow_mut().set_suspended(self.id, is_suspended);
        if self.is_suspended.replace(is_suspended) && !is_suspended {
            self.rebalance_requested.notify_one();
        }
    }

    /// The listener hangs in every message, until the ledger releases the listeners.
    pub(crate) fn hang(&self) {
        self.group.ledger.borrow_mut().hang(self.id);
    }

    /// The next response with messages or a new offset does not arrive.
    pub(crate) fn lose_next_response(&self) {
        self.loses_next_response.set(true);
    }

    pub(crate) fn disconnect(&self) {
        self.group.ledger.borrow_mut().disconnect(self.id);
        self.connections.close();
    }

    /// Commits as the client's timer does, and waits until the broker has read that.
    pub(crate) async fn flush_commits(self: &Rc<Self>) {
        self.commit_all().await;
        self.member_ids().await;
    }

    fn end_tasks(&self) {
        self.group.ledger.borrow_mut().remove_member(self.id);
        self.ended.cancel();
    }
}

/// Membership and offsets.
impl Consumer {
    async fn send_heartbeats(self: &Rc<Self>) {
        for addr in self.route() {
            self.send_heartbeat(addr).await;
        }
    }

    async fn send_heartbeat(self: &Rc<Self>, addr: SocketAddr) {
        let consumer = json!({
            "groupName": self.group.name, "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING",
            "consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET", "subscriptionDataSet": self.subscriptions(), "unitMode": false,
        });
        let body = json!({"clientID": self.client_id, "consumerDataSet": [consumer], "producerDataSet": []});
        let epoch = self.group.ledger.borrow().connection_epoch();
        let response = self.call(addr, requests::with_json(RequestCode::HEART_BEAT, &body)).await;
        if response.is_some_and(|response| response.code == 0) && addr == self.group.servers.route()[0] {
            self.group.ledger.borrow_mut().register(self.id, epoch);
        }
    }

    async fn rebalance(self: &Rc<Self>) {
        if self.is_suspended.get() {
            return;
        }
        for topic in (0..=RETRY_TOPIC).filter(|topic| self.filter(*topic).is_some()) {
            let Some(ids) = self.member_ids().await else { continue };
            let queues = if topic == RETRY_TOPIC { 1 } else { QUEUES_PER_TOPIC };
            // No topic has more than two queues, so the average allocation is a round robin.
            let is_mine = |id: i32| ids[id as usize % ids.len()] == self.client_id;
            let mut has_changed = false;
            let mut added = Vec::new();
            for queue @ (_, id) in (0..queues).map(|id| (topic, id)) {
                let has_cache = self.state.borrow().caches.contains_key(&queue);
                if has_cache && !is_mine(id) {
                    self.remove_queue(queue).await;
                    has_changed = true;
                } else if !has_cache && is_mine(id) {
                    let Some(offset) = self.query_offset(queue).await else { continue };
                    let cache = Rc::<RefCell<Cache>>::default();
                    self.state.borrow_mut().caches.insert(queue, cache.clone());
                    added.push((queue, cache, offset));
                    has_changed = true;
                }
            }
            for (queue, cache, offset) in added {
                self.spawn(async move |this| this.pull_until_dropped(queue, &cache, offset).await);
            }
            if has_changed {
                self.state.borrow_mut().subscription_versions[topic] = now_millis();
                self.send_heartbeats().await;
            }
        }
    }

    async fn member_ids(self: &Rc<Self>) -> Option<Vec<String>> {
        let list = requests::request(RequestCode::GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", &self.group.name)]);
        let response = self.call(self.master_channel(), list).await.filter(|response| response.code == 0)?;
        let mut ids: Vec<String> = serde_json::from_value(responses::json(&response)["consumerIdList"].take()).unwrap();
        ids.sort();
        Some(ids).filter(|ids| !ids.is_empty())
    }

    async fn query_offset(self: &Rc<Self>, queue @ (topic, id): Queue) -> Option<i64> {
        self.state.borrow_mut().offsets.remove(&queue);
        let query = requests::query_offset(&self.group.name, &self.group.topics[topic], id);
        let response = self.call(self.master_channel(), without(query, "setZeroIfNotFound")).await?;
        self.note(queue, format_args!("query -> {} {:?}", response.code, response.get("offset")));
        match ResponseCode(response.code) {
            ResponseCode::SUCCESS => {
                let offset = number(&response, "offset");
                self.state.borrow_mut().offsets.insert(queue, offset);
                Some(offset)
            }
            ResponseCode::QUERY_NOT_FOUND => Some(0),
            _ => None,
        }
    }

    async fn remove_queue(self: &Rc<Self>, queue: Queue) {
        let Some(cache) = self.state.borrow_mut().caches.remove(&queue) else { return };
        cache.borrow_mut().is_dropped = true;
        let offset = self.state.borrow_mut().offsets.remove(&queue);
        self.note(queue, format_args!("dropped with the commit {offset:?}"));
        if let Some(offset) = offset {
            self.commit(queue, offset).await;
        }
    }

    async fn commit_all(self: &Rc<Self>) {
        let offsets = {
            let State { offsets, caches, .. } = &mut *self.state.borrow_mut();
            offsets.retain(|queue, _| caches.contains_key(queue));
            offsets.clone()
        };
        for (queue, offset) in offsets {
            self.commit(queue, offset).await;
        }
    }

    async fn commit(self: &Rc<Self>, (topic, id): Queue, offset: i64) {
        let commit = requests::commit_offset(&self.group.name, &self.group.topics[topic], id, offset);
        if let Some(connection) = self.connections.get(self.master_channel(), self).await {
            connection.write(Command { flag: FLAG_ONEWAY, version: self.version(), ..commit }).await;
        }
    }

    fn raise_offset(&self, queue: Queue, offset: i64) {
        self.state.borrow_mut().offsets.entry(queue).and_modify(|old| *old = offset.max(*old)).or_insert(offset);
    }
}

/// Pulls.
impl Consumer {
    async fn pull_until_dropped(self: &Rc<Self>, queue: Queue, cache: &Rc<RefCell<Cache>>, mut offset: i64) {
        self.wait(FIRST_PULL_DELAY).await;
        // No broker can notice a lost response before the next pull. So a suspension begins after that pull.
        let mut has_lost_response = false;
        while !cache.borrow().is_dropped {
            if self.is_suspended.get() && !has_lost_response || cache.borrow().is_full() {
                self.wait(DELAY_WHILE_PAUSED).await;
                continue;
            }
            let pulled_at = (self.broker_for(queue) == 0).then(Instant::now);
            let response = self.pull(queue, offset).await;
            has_lost_response = response.is_none();
            let Some(response) = response.filter(is_pull_result) else {
                self.wait(DELAY_AFTER_ERROR).await;
                continue;
            };
            offset = number(&response, "nextBeginOffset");
            let suggested = number(&response, "suggestWhichBrokerId") as usize;
            self.state.borrow_mut().suggested_brokers.insert(queue, suggested);
            match ResponseCode(response.code) {
                ResponseCode::SUCCESS => self.receive(queue, cache, records(&response.body), pulled_at),
                ResponseCode::PULL_OFFSET_MOVED => self.restart_queue(queue, cache, offset).await,
                _ if cache.borrow().messages.is_empty() => self.raise_offset(queue, offset),
                _ => {}
            }
        }
    }

    /// Returns the id of the broker that gets the next pull of a queue.
    fn broker_for(&self, queue: Queue) -> usize {
        let state = self.state.borrow();
        state.suggested_brokers.get(&queue).copied().filter(|it| *it < state.route.len()).unwrap_or(0)
    }

    /// Returns `None` if no response arrives.
    async fn pull(self: &Rc<Self>, queue @ (topic, id): Queue, offset: i64) -> Option<Command> {
        let (addr, broker, commit, version) = {
            let (state, broker) = (self.state.borrow(), self.broker_for(queue));
            let commit = state.offsets.get(&queue).copied().unwrap_or(-1);
            (state.route[broker], broker, commit, state.subscription_versions[topic])
        };
        let commit_flag = if commit > 0 && broker == 0 { PullMessage::COMMIT_OFFSET_FLAG } else { 0 };
        let pull = Command::request(RequestCode::PULL_MESSAGE)
            .field("consumerGroup", &self.group.name)
            .field("topic", &self.group.topics[topic])
            .field("queueId", id)
            .field("queueOffset", offset)
            .field("maxMsgNums", self.profile.batch_size)
            .field("sysFlag", PullMessage::SUSPEND_FLAG | commit_flag)
            .field("commitOffset", commit)
            .field("suspendTimeoutMillis", self.group.pace.scale(LONG_POLL_TIME).as_millis())
            .field("subVersion", version)
            .field("expressionType", "TAG");
        let response = timeout(PULL_TIMEOUT, self.call(addr, pull)).await.ok().flatten()?;
        let code = ResponseCode(response.code);
        let is_lost =
            matches!(code, ResponseCode::SUCCESS | ResponseCode::PULL_OFFSET_MOVED) && self.loses_next_response.take();
        let next = response.get("nextBeginOffset").unwrap_or_default();
        if code != ResponseCode::PULL_NOT_FOUND || number(&response, "nextBeginOffset") != offset {
            let content = match code {
                ResponseCode::SUCCESS => {
                    let describe = |record: Stored| format!("{}@{}", record.body, record.queue_offset);
                    Vec::from_iter(records(&response.body).into_iter().map(describe)).join(" ")
                }
                _ => response.remark.iter().flat_map(|remark| remark.lines()).take(1).collect(),
            };
            let (code, loss) = (code.0, if is_lost { " (lost)" } else { "" });
            let request = format!("pull {offset} with the commit {commit} at broker {broker}");
            self.note(queue, format_args!("{request} -> {code}{loss}, next {next}: {content}"));
        }
        (!is_lost).then_some(response)
    }

    fn receive(
        self: &Rc<Self>,
        queue: Queue,
        cache: &Rc<RefCell<Cache>>,
        records: Vec<Stored>,
        pulled_at: Option<Instant>,
    ) {
        let filter = self.filter(queue.0).expect("a subscribed topic");
        for record in records.into_iter().filter(|record| filter.accepts(record.property("TAGS").unwrap_or_default())) {
            let offset = record.queue_offset;
            let message = Rc::new(Received { record, pulled_at, listener_started_at: Cell::new(None) });
            if cache.borrow_mut().messages.insert(offset, message.clone()).is_none() {
                cache.borrow_mut().highest = offset;
            }
            let cache = cache.clone();
            self.spawn(async move |this| this.consume(queue, &cache, &message).await);
        }
    }

    /// Drops the queue and commits the new offset. The next rebalance queries the offset again.
    async fn restart_queue(self: &Rc<Self>, queue: Queue, cache: &RefCell<Cache>, offset: i64) {
        cache.borrow_mut().is_dropped = true;
        if self.profile.client != Client::Version5 {
            self.wait(VERSION_4_REMOVAL_DELAY).await;
        }
        self.commit(queue, offset).await;
        self.state.borrow_mut().offsets.insert(queue, offset);
        self.remove_queue(queue).await;
        if self.profile.client == Client::Version5 {
            self.rebalance_requested.notify_one();
        }
    }
}

/// The listener.
impl Consumer {
    async fn consume(self: &Rc<Self>, queue: Queue, cache: &RefCell<Cache>, message: &Received) {
        let Stored { body, queue_offset, .. } = &message.record;
        loop {
            let Some(outcome) = self.run_listener(queue, cache, message).await else { return };
            if outcome != Outcome::Failure {
                self.group.ledger.borrow_mut().complete(self.group.side, body);
                break;
            }
            if !cache.borrow().messages.contains_key(queue_offset) || self.send_back(message, 0).await {
                break;
            }
            self.wait(DELAY_AFTER_FAILED_SEND_BACK).await;
        }
        let mut cache = cache.borrow_mut();
        if !cache.messages.is_empty() {
            cache.messages.remove(queue_offset);
            if !cache.is_dropped {
                self.raise_offset(queue, cache.messages.keys().next().copied().unwrap_or(cache.highest + 1));
            }
        }
    }

    /// Returns `None` if the cache is dropped before a thread is free, or if the process dies.
    async fn run_listener(&self, queue: Queue, cache: &RefCell<Cache>, message: &Received) -> Option<Outcome> {
        let (record, ledger) = (&message.record, &self.group.ledger);
        let thread = if self.profile.is_slow { self.slow_thread.acquire().await.ok() } else { None };
        if cache.borrow().is_dropped {
            return None;
        }
        let topic = self.group.topics.iter().position(|name| name == self.listener_topic(record));
        let outcome = ledger.borrow_mut().deliver(self.id, &record.body, topic, message.pulled_at);
        message.listener_started_at.set(Some(Instant::now()));
        if outcome != Outcome::Success {
            self.note(queue, format_args!("{outcome:?} in {}, retry {}", record.body, record.reconsume_times));
        }
        let millis = if self.profile.is_slow { self.group.pace.choose(50, 900) } else { 5 * fastrand::u64(..4) };
        sleep(Duration::from_millis(millis)).await;
        // A message that takes very long occupies a further thread, because the application would stand still otherwise.
        drop(thread);
        match outcome {
            Outcome::Success | Outcome::Failure => {}
            Outcome::LongJob => sleep(LONG_JOB_TIME).await,
            Outcome::Hang => {
                let released = ledger.borrow().hanging_ends();
                released.cancelled().await;
            }
            Outcome::Death => {
                self.crash();
                return None;
            }
        }
        Some(outcome)
    }

    /// Returns the topic that a listener sees.
    fn listener_topic<'a>(&self, record: &'a Stored) -> &'a str {
        let original = record.property("RETRY_TOPIC").filter(|_| record.topic == self.group.topics[RETRY_TOPIC]);
        original.unwrap_or(&record.topic)
    }

    /// Returns whether the broker has taken the message.
    async fn send_back(self: &Rc<Self>, message: &Received, delay_level: i32) -> bool {
        self.group.ledger.borrow_mut().note_send_back(self.group.side, &message.record.body);
        let request = set(requests::send_back(&self.group.name, message.record.phys_offset), "delayLevel", delay_level);
        let request = request
            .field("originTopic", self.listener_topic(&message.record))
            .field("maxReconsumeTimes", MAX_RECONSUME_TIMES);
        self.call(self.master_channel(), request).await.is_some_and(|response| response.code == 0)
    }

    /// Sends back the first messages of each cache if their listener has exceeded the client's consume timeout.
    async fn send_back_expired(self: &Rc<Self>) {
        let is_expired = |message: &Rc<Received>| {
            message.listener_started_at.get().is_some_and(|start| start.elapsed() > self.consume_timeout())
        };
        let caches = self.state.borrow().caches.clone();
        for cache in caches.values() {
            let first = || cache.borrow().messages.values().next().cloned();
            while let Some(message) = first().filter(is_expired)
                && self.send_back(&message, 3).await
            {
                cache.borrow_mut().messages.remove(&message.record.queue_offset);
            }
        }
    }
}

impl Peer for Consumer {
    fn handle(&self, request: &Command) -> Option<Command> {
        match RequestCode(request.code) {
            RequestCode::GET_CONSUMER_RUNNING_INFO => {
                let response = Command::request(RequestCode::GET_CONSUMER_RUNNING_INFO).body(self.running_info());
                Some(Command { code: ResponseCode::SUCCESS.0, version: self.version(), ..response })
            }
            RequestCode::NOTIFY_CONSUMER_IDS_CHANGED => {
                self.rebalance_requested.notify_one();
                None
            }
            _ => None,
        }
    }

    /// Version 5 sends a heartbeat on each new connection to a broker's main port.
    fn connected(self: Rc<Self>, addr: SocketAddr) {
        if self.profile.client == Client::Version5 && self.route().contains(&addr) {
            self.spawn(async move |this| {
                this.send_heartbeat(addr).await;
                this.rebalance_requested.notify_one();
            });
        }
    }
}

/// Helpers.
impl Consumer {
    fn running_info(&self) -> String {
        let mut properties = json!({"PROP_CONSUME_TYPE": "CONSUME_PASSIVELY", "PROP_CONSUMEORDERLY": "false"});
        properties["PROP_CONSUMER_START_TIMESTAMP"] = self.started_at.to_string().into();
        if self.profile.client != Client::Version4Subclass {
            properties["offsetStore"] = format!("RemoteBrokerOffsetStore@{self:p}").into();
            properties["messageModel"] = "CLUSTERING".into();
            properties["consumeFromWhere"] = "CONSUME_FROM_FIRST_OFFSET".into();
            properties["consumeTimeout"] = self.profile.consume_timeout_minutes.to_string().into();
        }
        let state = self.state.borrow();
        let queues = state.caches.iter().map(|(queue @ (topic, id), cache)| {
            let key = json!({"brokerName": BROKER_NAME, "queueId": id, "topic": self.group.topics[*topic]});
            let commit = state.offsets.get(queue).unwrap_or(&-1);
            let messages = &cache.borrow().messages;
            let first = messages.keys().next().unwrap_or(&0);
            let sizes = json!({"commitOffset": commit, "cachedMsgCount": messages.len(), "cachedMsgMinOffset": first});
            format!("{key}:{sizes}")
        });
        let (queues, subscriptions) = (Vec::from_iter(queues).join(","), self.subscriptions());
        format!(r#"{{"mqTable":{{{queues}}},"properties":{properties},"subscriptionSet":{subscriptions}}}"#)
    }

    fn subscriptions(&self) -> Value {
        let versions = self.state.borrow().subscription_versions;
        let entry = |topic: usize| Some(self.filter(topic)?.to_json(&self.group.topics[topic], versions[topic]));
        (0..=RETRY_TOPIC).filter_map(entry).collect()
    }

    fn filter(&self, topic: usize) -> Option<Filter> {
        if topic == RETRY_TOPIC { Some(Filter::All) } else { self.profile.subscription.0[topic] }
    }

    fn version(&self) -> i32 {
        if self.profile.client == Client::Version5 { VERSION } else { VERSION_4_9_7 }
    }

    fn consume_timeout(&self) -> Duration {
        Duration::from_secs(60) * self.profile.consume_timeout_minutes
    }

    fn route(&self) -> Vec<SocketAddr> {
        self.state.borrow().route.clone()
    }

    fn master_channel(&self) -> SocketAddr {
        let master = self.state.borrow().route[0];
        let distance = if self.profile.uses_vip_channel { VIP_PORT_DISTANCE } else { 0 };
        SocketAddr::new(master.ip(), master.port() - distance)
    }

    async fn call(self: &Rc<Self>, addr: SocketAddr, request: Command) -> Option<Command> {
        self.connections.get(addr, self).await?.call(Command { version: self.version(), ..request }).await
    }

    async fn wait(&self, period: Duration) {
        sleep(self.group.pace.scale(period)).await;
    }

    fn spawn(self: &Rc<Self>, task: impl AsyncFnOnce(Rc<Consumer>) + 'static) {
        let (this, ledger, client_id) = (self.clone(), self.group.ledger.clone(), self.client_id.clone());
        let handle = spawn_until(&self.ended, async move { task(this).await });
        tokio::task::spawn_local(async move {
            if handle.await.is_err() {
                ledger.borrow_mut().report(Violation::Panic(client_id));
            }
        });
    }

    fn repeat(self: &Rc<Self>, period: Duration, task: impl AsyncFn(&Rc<Consumer>) + 'static) {
        self.spawn(async move |this| {
            loop {
                this.wait(period).await;
                task(&this).await;
            }
        });
    }

    fn note(&self, (topic, id): Queue, text: std::fmt::Arguments<'_>) {
        let queue = if topic == RETRY_TOPIC { "retries".to_owned() } else { format!("T{topic}/{id}") };
        self.group.ledger.borrow_mut().note_of_member(self.id, format_args!("{queue} {text}"));
    }
}

impl Cache {
    fn is_full(&self) -> bool {
        let span = self.messages.keys().next_back().zip(self.messages.keys().next()).map(|(last, first)| last - first);
        self.messages.len() > MAX_CACHED_MESSAGES || span > Some(MAX_CACHED_SPAN)
    }
}

/// The client treats all other codes as errors.
fn is_pull_result(response: &Command) -> bool {
    matches!(
        ResponseCode(response.code),
        ResponseCode::SUCCESS
            | ResponseCode::PULL_NOT_FOUND
            | ResponseCode::PULL_RETRY_IMMEDIATELY
            | ResponseCode::PULL_OFFSET_MOVED
    )
}

fn now_millis() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64
}
