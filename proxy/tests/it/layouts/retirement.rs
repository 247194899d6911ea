//! A secured cluster grows from two masters to three and retires the first, under load and with `mqadmin` alone.
//!
//! The checker knows only what the clients have seen.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use grpc::proto::{self, Code, MessageType};
use grpc_client::Client;
use parking_lot::Mutex;
use remoting::{RequestCode, ResponseCode};
use serde_json::json;
use test_cluster::requests::{self, pull, query_offset, send_back};
use test_cluster::responses::{number, records};
use test_cluster::workload::{self, Checker, Consumer, Flow, FlowKind, GroupId, Producer, SendId, SendOutcome};
use test_cluster::{Cluster, TestClient};

use super::site::{Layout, Site};
use crate::sdk::*;

const APP: (&str, &str) = ("app", "secret");
const METADATA: &str = "
users:
  app: {password: secret}
acls:
  User:app:
    Topic:*: {actions: [Pub, Sub], decision: Allow}
    Group:*: {actions: [Sub], decision: Allow}
groups:
  normal: {}
  fifo: {consumeMessageOrderly: true}
  delay: {}
  transaction: {}
  lite: {attributes: {lite.bind.topic: lite}}
  remoting: {}
topics:
  normal: {<<: &queues {readQueueNums: 2, writeQueueNums: 2}, attributes: {message.type: NORMAL}}
  fifo: {<<: *queues, attributes: {message.type: FIFO}}
  delay: {<<: *queues, attributes: {message.type: DELAY}}
  transaction: {<<: *queues, attributes: {message.type: TRANSACTION}}
  lite: {<<: *queues, attributes: {message.type: LITE}}
  remoting: {<<: *queues}
";
/// Each flow has a topic and a group of its name. The last uses remoting, and the others gRPC.
const FLOWS: &[Flow] =
    &[flow("normal"), flow("fifo"), flow("delay"), flow("transaction"), flow("lite"), flow("remoting")];
const REMOTING: usize = FLOWS.len() - 1;
/// The key of a message is its number modulo this.
const KEYS: u64 = 12;
const PAUSE: Duration = Duration::from_millis(40);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    TwoBrokers,
    Growing,
    ThreeBrokers,
    Draining,
    Retired,
}

/// What the clients have seen.
struct Seen {
    checker: Checker,
    phase: Phase,
    /// The acknowledged sends that began and ended in one phase.
    phases: HashMap<SendId, Phase>,
    /// The first deliveries, in their order, each with its broker and queue.
    delivered: Vec<(SendId, (String, i32))>,
}

struct Load {
    seen: Mutex<Seen>,
    is_stopped: AtomicBool,
    /// The remoting consumer is away while the third broker gets its first messages.
    is_away: AtomicBool,
}

/// The order of a key holds only while it stays on its broker, so [`check_keys`] judges it instead of the checker.
const fn flow(name: &'static str) -> Flow {
    Flow::new(name, Producer::Custom, FlowKind::Normal, const { &[workload::all(Consumer::Simple)] })
}

impl Seen {
    fn begin(&mut self, flow: usize) -> (SendId, Phase) {
        (self.checker.begin(flow, Instant::now()), self.phase)
    }

    fn sent(&mut self, id: SendId, began: Phase, outcome: SendOutcome) {
        self.checker.sent(id, outcome);
        self.phases.extend((outcome == SendOutcome::Acked && began == self.phase).then_some((id, began)));
    }

    fn sends_in_phase(&self, flow: usize) -> u64 {
        self.phases.iter().filter(|(id, phase)| id.flow == flow && **phase == self.phase).count() as u64
    }

    /// Whether a gRPC producer must pause, so that a busy machine does not make the test larger.
    fn is_ahead(&self, flow: usize) -> bool {
        let counts = self.checker.counts(flow);
        match self.phase {
            Phase::Growing | Phase::Draining => counts.acked >= counts.consumed + KEYS,
            _ => self.sends_in_phase(flow) >= 3 * KEYS,
        }
    }

    /// Returns the message's id, and whether it is the first delivery.
    fn deliver(&mut self, flow: usize, body: &[u8], broker: &str, queue: i32) -> (SendId, bool) {
        let id = self.checker.received(GroupId::new(flow, 0), body).expect("a message of the flow");
        let is_first = self.delivered.iter().all(|(other, _)| *other != id);
        self.delivered.extend(is_first.then(|| (id, (broker.to_owned(), queue))));
        (id, is_first)
    }
}

impl Load {
    async fn produce(self: Arc<Self>, client: Client, flow: usize) {
        let topic = FLOWS[flow].name;
        while !self.is_stopped.load(Ordering::SeqCst) {
            if self.seen.lock().is_ahead(flow) {
                tokio::time::sleep(PAUSE).await;
                continue;
            }
            let (id, began) = self.seen.lock().begin(flow);
            let body = id.body(0);
            let key = format!("key{}", id.number % KEYS);
            let message = match topic {
                "fifo" => fifo_message(topic, &key, &body),
                "lite" => lite_message(topic, &key, &body),
                "delay" => message_with(topic, &body, |it| {
                    (it.message_type, it.delivery_timestamp) =
                        (MessageType::Delay.into(), Some((SystemTime::now() + 40 * PAUSE).into()));
                }),
                "transaction" => message_with(topic, &body, |it| it.message_type = MessageType::Transaction.into()),
                _ => message(topic, &body),
            };
            let mut response = try_send(&client, message).await;
            tokio::time::sleep(PAUSE).await;
            let outcome = match code(&response.status) {
                Code::Ok if topic == "transaction" => {
                    let (resolution, outcome) = match id.number % 4 {
                        0 => (proto::TransactionResolution::Rollback, SendOutcome::Void),
                        _ => (proto::TransactionResolution::Commit, SendOutcome::Acked),
                    };
                    let transaction_id = response.entries.remove(0).transaction_id;
                    let end = proto::EndTransactionRequest {
                        topic: resource(topic),
                        message_id: body.clone(),
                        transaction_id,
                        resolution: resolution.into(),
                        ..Default::default()
                    };
                    let ended: proto::EndTransactionResponse = client.unary("EndTransaction", &end).await.unwrap();
                    assert_eq!(code(&ended.status), Code::Ok, "{ended:?}");
                    outcome
                }
                Code::Ok => SendOutcome::Acked,
                // A route that is a moment old may lack the new broker, or have the drained one. SDKs repeat such a send.
                Code::InternalServerError if self.seen.lock().phase > Phase::TwoBrokers => SendOutcome::Unknown,
                _ => panic!("{response:?}"),
            };
            self.seen.lock().sent(id, began, outcome);
        }
    }

    /// Some normal messages fail once, and one of these on the first broker becomes a dead letter.
    async fn consume(self: Arc<Self>, client: Client, flow: usize) {
        let topic = FLOWS[flow].name;
        let mut has_dead_letter = false;
        loop {
            if topic == "lite" {
                let request = proto::SyncLiteSubscriptionRequest {
                    action: proto::LiteSubscriptionAction::CompleteAdd.into(),
                    topic: resource(topic),
                    group: resource(topic),
                    lite_topic_set: (0..KEYS).map(|key| format!("key{key}")).collect(),
                    ..Default::default()
                };
                client.unary::<proto::SyncLiteSubscriptionResponse>("SyncLiteSubscription", &request).await.unwrap();
            }
            let route = query_route(&client, topic).await.message_queues;
            for broker in route.into_iter().filter_map(|queue| Some(queue.broker?.name)).collect::<BTreeSet<_>>() {
                let request = proto::ReceiveMessageRequest {
                    long_polling_timeout: Some(Default::default()),
                    ..receive_request(&broker, topic, topic)
                };
                for message in receive(&client, &request).await.1 {
                    let properties = message.system_properties.as_ref().unwrap();
                    let holder = properties.receipt_handle.as_ref().unwrap().split(' ').nth(5).unwrap().to_owned();
                    let queue = if topic == "lite" { 0 } else { properties.queue_id };
                    let (id, is_first) = self.seen.lock().deliver(flow, &message.body, &holder, queue);
                    if topic == "normal" && id.number.is_multiple_of(5) && is_first {
                        let retry = proto::ChangeInvisibleDurationRequest {
                            group: resource(topic),
                            topic: resource(topic),
                            receipt_handle: properties.receipt_handle().to_owned(),
                            invisible_duration: Duration::from_secs(2).try_into().ok(),
                            message_id: properties.message_id.clone(),
                            ..Default::default()
                        };
                        let response: proto::ChangeInvisibleDurationResponse =
                            client.unary("ChangeInvisibleDuration", &retry).await.unwrap();
                        assert_eq!(code(&response.status), Code::Ok, "{response:?}");
                        continue;
                    }
                    if topic == "normal"
                        && !is_first
                        && holder == "bk1"
                        && !std::mem::replace(&mut has_dead_letter, true)
                    {
                        assert_eq!(forward_to_dead_letter_queue(&client, topic, &message).await, Code::Ok);
                        continue;
                    }
                    self.seen.lock().checker.consumed(GroupId::new(flow, 0), id);
                    ack(&client, topic, &message).await;
                }
            }
            tokio::time::sleep(3 * PAUSE).await;
        }
    }

    /// As Java's clients: sends with and without a delay level, and pulls with send-backs.
    async fn use_remoting(self: Arc<Self>, name_server: TestClient) {
        let mut brokers = BTreeMap::new();
        for round in 0.. {
            let route = name_server.route("remoting").await.unwrap();
            for queues in &route.queue_datas {
                let data =
                    route.broker_datas.iter().find(|it| it.broker_name.as_ref() == Some(&queues.broker_name)).unwrap();
                let connect = || TestClient::new(data.broker_addrs[&0].parse().unwrap()).signed(APP);
                let broker = &*brokers.entry(queues.broker_name.clone()).or_insert_with(connect);
                if queues.perm & 2 != 0 && !self.is_stopped.load(Ordering::SeqCst) {
                    let (id, began) = self.seen.lock().begin(REMOTING);
                    let delay = if round % 3 == 0 { "DELAY=1;" } else { "" };
                    let response = broker.call(requests::message("remoting", round % 2, delay, &id.body(0))).await;
                    match ResponseCode(response.code) {
                        ResponseCode::SUCCESS => self.seen.lock().sent(id, began, SendOutcome::Acked),
                        ResponseCode::SERVICE_NOT_AVAILABLE => self.seen.lock().sent(id, began, SendOutcome::Void),
                        _ => panic!("{response:?}"),
                    }
                }
                if !self.is_away.load(Ordering::SeqCst) {
                    // It fails only when the broker is killed.
                    let _ = self.pull_all(broker, &queues.broker_name).await;
                }
            }
            tokio::time::sleep(2 * PAUSE).await;
        }
    }

    async fn pull_all(&self, broker: &TestClient, name: &str) -> std::io::Result<()> {
        broker.try_call(requests::heartbeat("c", "remoting", &["remoting", "%RETRY%remoting"])).await?;
        for (topic, queue) in [("remoting", 0), ("remoting", 1), ("%RETRY%remoting", 0)] {
            let stored = broker.try_call(query_offset("remoting", topic, queue)).await?;
            let end = requests::request(RequestCode::GET_MAX_OFFSET, &[("topic", topic)]).field("queueId", queue);
            // Without an offset a push consumer starts at the end, except in its retry topic.
            let offset = match stored.code {
                0 => number(&stored, "offset"),
                _ if topic != "remoting" => 0,
                _ => number(&broker.try_call(end).await?, "offset"),
            };
            let pulled = broker.try_call(pull("remoting", topic, queue, offset, "*")).await?;
            for message in records(&pulled.body) {
                let (id, is_first) = self.seen.lock().deliver(REMOTING, message.body.as_bytes(), name, queue);
                if is_first && id.number.is_multiple_of(7) {
                    broker.ok(send_back("remoting", message.phys_offset)).await;
                } else {
                    self.seen.lock().checker.consumed(GroupId::new(REMOTING, 0), id);
                }
            }
            let next = pulled.get("nextBeginOffset").map_or(offset, |next| next.parse().unwrap());
            broker.try_call(requests::commit_offset("remoting", topic, queue, next)).await?;
        }
        Ok(())
    }

    /// Enters a phase, and waits until each key of each topic was sent in it.
    async fn run(&self, site: &Site, phase: Phase) {
        self.seen.lock().phase = phase;
        for (flow, Flow { name, .. }) in FLOWS.iter().enumerate() {
            let has_enough = async || (self.seen.lock().sends_in_phase(flow) >= 2 * KEYS).then_some(());
            site.wait(&format!("sends of {name} in {phase:?}"), has_enough).await;
        }
    }
}

in_every_layout!(nothing_is_lost_and_only_the_retired_brokers_keys_move: proxy Proxy, #[ignore = "slow"] forwarding_broker Direct);
async fn nothing_is_lost_and_only_the_retired_brokers_keys_move(layout: Layout) {
    let keys = [
        ("autoCreateSubscriptionGroup", "false"),
        ("autoCreateTopicEnable", "false"),
        ("accessMessageInMemoryMaxRatio", "0"),
        ("accessMessageInMemoryHotRatio", "0"),
        ("enableLmq", "true"),
        ("enableMultiDispatch", "true"),
        ("messageDelayLevel", "1s"),
    ];
    let builder =
        keys.iter().fold(Cluster::builder().masters(3).authentication(), |it, (key, value)| it.key(key, value));
    let mut site = Site::start(layout, builder, json!({"useEndpointPortFromRequest": layout == Layout::Direct})).await;
    site.broker(2).stop().await;
    let mqadmin = site.mqadmin();
    std::fs::write(mqadmin.file("first.yaml"), METADATA).unwrap();
    mqadmin.ok("apply -c C1 -f first.yaml").await;

    let seen = Seen { checker: Checker::new(FLOWS), phase: Phase::TwoBrokers, phases: [].into(), delivered: vec![] };
    let load = Arc::new(Load { seen: seen.into(), is_stopped: false.into(), is_away: false.into() });
    let mut tasks = tokio::task::JoinSet::new();
    for (flow, Flow { name: topic, .. }) in FLOWS[..REMOTING].iter().enumerate() {
        let client = site.connect(1, topic).await.with_credentials(APP.0, APP.1);
        site.wait_for_route(&client, topic, 4).await;
        tasks.spawn(load.clone().consume(client.clone(), flow));
        tasks.spawn(load.clone().produce(client, flow));
    }
    for (broker, queue) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        site.client(broker).commit_offset("remoting", "remoting", queue, 0).await;
    }
    tasks.spawn(load.clone().use_remoting(site.name_server_client()));
    let operate = async {
        load.run(&site, Phase::TwoBrokers).await;

        load.seen.lock().phase = Phase::Growing;
        load.is_away.store(true, Ordering::SeqCst);
        mqadmin.ok("export -c C1 -f cluster.yaml --with-passwords").await;
        site.broker(2).start().await;
        site.master_of(2).await;
        mqadmin.exits(3, "doctor --quick").await;
        mqadmin.ok("apply -c C1 -f cluster.yaml").await;
        let has_third = |flow| load.seen.lock().delivered.iter().any(|(id, at)| id.flow == flow && at.0 == "bk3");
        for (flow, Flow { name: topic, .. }) in FLOWS[..REMOTING].iter().enumerate() {
            site.wait(&format!("{topic} on the third broker"), async || has_third(flow).then_some(())).await;
        }
        load.run(&site, Phase::ThreeBrokers).await;
        load.is_away.store(false, Ordering::SeqCst);

        load.seen.lock().phase = Phase::Draining;
        let has_dead_letter =
            async || mqadmin.run("drain -b bk1 --status").await.stdout.contains("dead letters").then_some(());
        site.wait("the dead letter", has_dead_letter).await;
        assert!(mqadmin.exits(3, "drain -b bk1 --grace 1s").await.stderr.contains("topics fifo, lite"));
        mqadmin.ok("redrive -g normal").await;
        mqadmin.ok("drain -b bk1 --wait 60s").await;
        site.broker(0).kill();
        load.run(&site, Phase::Retired).await;

        load.is_stopped.store(true, Ordering::SeqCst);
        let is_consumed = |flow| load.seen.lock().checker.outstanding(flow).is_empty();
        site.wait("all messages", async || (0..FLOWS.len()).all(is_consumed).then_some(())).await;
        mqadmin.ok("doctor --quick --max-lag 1h").await;
    };
    let failure = async {
        while let Some(result) = tasks.join_next().await {
            result.unwrap();
        }
    };
    tokio::select! {
        () = operate => {}
        () = failure => unreachable!("consumers do not end"),
    }
    let seen = load.seen.lock();
    assert_eq!(seen.checker.violations.counts(), []);
    for topic in ["fifo", "lite"] {
        check_keys(&seen, topic);
    }
}

fn check_keys(seen: &Seen, topic: &str) {
    let mut moved = 0;
    for key in 0..KEYS {
        let delivered = seen.delivered.iter().filter(|(id, _)| FLOWS[id.flow].name == topic && id.number % KEYS == key);
        let mut last = BTreeMap::new();
        for (id, queue) in delivered.clone() {
            assert!(last.insert(queue, id.number) < Some(id.number), "{id:?} is out of order");
        }
        let queues = |phases: &[Phase]| -> BTreeSet<_> {
            let is_within = |id: &SendId| seen.phases.get(id).is_some_and(|phase| phases.contains(phase));
            delivered.clone().filter(|(id, _)| is_within(id)).map(|(_, queue)| queue).collect()
        };
        let (before, after) = (queues(&[Phase::ThreeBrokers]), queues(&[Phase::Retired]));
        assert_eq!((before.len(), after.len()), (1, 1), "{topic} key {key}: {before:?} {after:?}");
        if before.iter().any(|(broker, _)| broker == "bk1") {
            assert!(after.iter().all(|(broker, _)| broker != "bk1"));
            moved += 1;
        } else {
            assert_eq!(queues(&[Phase::Draining, Phase::Retired]), before, "{topic} key {key}");
        }
    }
    assert!((1..KEYS).contains(&moved), "{moved} keys of {topic} have moved");
}
