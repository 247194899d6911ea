//! A secured cluster grows from two masters to three and retires the first, under load and with `mqadmin` alone.
//!
//! The checker knows only what the clients have seen.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use grpc::proto::{self, Code, MessageType};
use grpc_client::Client;
use remoting::{RequestCode, ResponseCode};
use serde_json::json;
use test_cluster::requests::{self, pull, query_offset, send_back};
use test_cluster::responses::{number, records};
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
/// Each has a group of the same name.
const GRPC_TOPICS: [&str; 5] = ["normal", "fifo", "delay", "transaction", "lite"];
const KEYS: usize = 12;
const PAUSE: Duration = Duration::from_millis(40);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    TwoBrokers,
    Growing,
    ThreeBrokers,
    Draining,
    Retired,
}

/// What the clients have seen. A body is `TOPIC-NUMBER`, and its key is the number modulo [`KEYS`].
#[derive(Default)]
struct Seen {
    /// With the phase in which the send began and ended.
    acknowledged: BTreeMap<String, Option<Phase>>,
    rolled_back: BTreeSet<String>,
    /// The first deliveries, in their order, each with its broker and queue.
    delivered: Vec<(String, (String, i32))>,
    consumed: BTreeSet<String>,
}

#[derive(Default)]
struct Load {
    seen: Mutex<Seen>,
    phase: AtomicU8,
    is_stopped: AtomicBool,
    /// The remoting consumer is away while the third broker gets its first messages.
    is_away: AtomicBool,
}

fn number_of(body: &str) -> usize {
    body.rsplit('-').next().unwrap().parse().unwrap()
}

impl Load {
    fn phase(&self) -> Phase {
        use Phase::*;
        [TwoBrokers, Growing, ThreeBrokers, Draining, Retired][usize::from(self.phase.load(Ordering::SeqCst))]
    }

    fn acknowledge(&self, body: String, began: Phase) {
        self.seen.lock().unwrap().acknowledged.insert(body, Some(began).filter(|began| *began == self.phase()));
    }

    /// Returns whether it is the first delivery.
    fn deliver(&self, body: &str, broker: &str, queue: i32) -> bool {
        let mut seen = self.seen.lock().unwrap();
        let is_first = seen.delivered.iter().all(|(other, _)| other != body);
        seen.delivered.extend(is_first.then(|| (body.to_owned(), (broker.to_owned(), queue))));
        is_first
    }

    async fn produce(self: Arc<Self>, client: Client, topic: &'static str) {
        for number in (0..).take_while(|_| !self.is_stopped.load(Ordering::SeqCst)) {
            let (body, key, began) = (format!("{topic}-{number}"), format!("key{}", number % KEYS), self.phase());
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
            match code(&response.status) {
                Code::Ok if topic == "transaction" => {
                    let resolution = if number % 4 == 0 {
                        proto::TransactionResolution::Rollback
                    } else {
                        proto::TransactionResolution::Commit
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
                    match resolution {
                        proto::TransactionResolution::Commit => self.acknowledge(body, began),
                        _ => _ = self.seen.lock().unwrap().rolled_back.insert(body),
                    }
                }
                Code::Ok => self.acknowledge(body, began),
                // A route that is a moment old may lack the new broker, or have the drained one. SDKs repeat such a send.
                other => assert_eq!(
                    (other, self.phase() > Phase::TwoBrokers),
                    (Code::InternalServerError, true),
                    "{response:?}"
                ),
            }
        }
    }

    /// Some normal messages fail once, and one of these on the first broker becomes a dead letter.
    async fn consume(self: Arc<Self>, client: Client, topic: &'static str) {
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
                    invisible_duration: Duration::from_secs(if topic == "normal" { 2 } else { 600 }).try_into().ok(),
                    long_polling_timeout: Some(Default::default()),
                    ..receive_request(&broker, topic, topic)
                };
                for message in receive(&client, &request).await.1 {
                    let (body, properties) = (body(&message), message.system_properties.clone().unwrap());
                    let holder = properties.receipt_handle.as_ref().unwrap().split(' ').nth(5).unwrap().to_owned();
                    let is_first = self.deliver(&body, &holder, if topic == "lite" { 0 } else { properties.queue_id });
                    if topic == "normal" && number_of(&body).is_multiple_of(5) && is_first {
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
                    self.seen.lock().unwrap().consumed.insert(body);
                    let entry = proto::AckMessageEntry {
                        message_id: properties.message_id,
                        receipt_handle: properties.receipt_handle.unwrap(),
                        lite_topic: properties.lite_topic,
                    };
                    let request = proto::AckMessageRequest {
                        group: resource(topic),
                        topic: resource(topic),
                        entries: vec![entry],
                    };
                    client.unary::<proto::AckMessageResponse>("AckMessage", &request).await.unwrap();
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
            for (index, queues) in route.queue_datas.iter().enumerate() {
                let data =
                    route.broker_datas.iter().find(|it| it.broker_name.as_ref() == Some(&queues.broker_name)).unwrap();
                let connect = || TestClient::new(data.broker_addrs[&0].parse().unwrap()).signed(APP);
                let broker = &*brokers.entry(queues.broker_name.clone()).or_insert_with(connect);
                let (body, began) = (format!("remoting-{}", 3 * round + index), self.phase());
                let request = requests::message(
                    "remoting",
                    (round % 2) as i32,
                    if round % 3 == 0 { "DELAY=1;" } else { "" },
                    &body,
                );
                if queues.perm & 2 != 0 && !self.is_stopped.load(Ordering::SeqCst) {
                    match ResponseCode(broker.call(request).await.code) {
                        ResponseCode::SUCCESS => self.acknowledge(body, began),
                        other => assert_eq!(other, ResponseCode::SERVICE_NOT_AVAILABLE),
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
                if self.deliver(&message.body, name, queue) && number_of(&message.body).is_multiple_of(7) {
                    broker.ok(send_back("remoting", message.phys_offset)).await;
                } else {
                    self.seen.lock().unwrap().consumed.insert(message.body);
                }
            }
            let next = pulled.get("nextBeginOffset").map_or(offset, |next| next.parse().unwrap());
            broker.try_call(requests::commit_offset("remoting", topic, queue, next)).await?;
        }
        Ok(())
    }

    /// Enters a phase, and waits until each key of each topic was sent in it.
    async fn run(&self, site: &Site, phase: Phase) {
        self.phase.store(phase as u8, Ordering::SeqCst);
        let has_enough = |topic: &&str| {
            let seen = self.seen.lock().unwrap();
            seen.acknowledged.iter().filter(|(body, sent)| body.starts_with(*topic) && **sent == Some(phase)).count()
                >= 2 * KEYS
        };
        site.wait(&format!("sends in {phase:?}"), async || {
            GRPC_TOPICS.iter().chain(&["remoting"]).all(has_enough).then_some(())
        })
        .await;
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

    let (load, mut tasks) = (Arc::new(Load::default()), tokio::task::JoinSet::new());
    for topic in GRPC_TOPICS {
        let client = site.connect(1, topic).await.with_credentials(APP.0, APP.1);
        site.wait_for_route(&client, topic, 4).await;
        tasks.spawn(load.clone().consume(client.clone(), topic));
        tasks.spawn(load.clone().produce(client, topic));
    }
    for (broker, queue) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        site.client(broker).commit_offset("remoting", "remoting", queue, 0).await;
    }
    tasks.spawn(load.clone().use_remoting(site.name_server_client()));
    let operate = async {
        load.run(&site, Phase::TwoBrokers).await;

        load.phase.store(Phase::Growing as u8, Ordering::SeqCst);
        load.is_away.store(true, Ordering::SeqCst);
        mqadmin.ok("export -c C1 -f cluster.yaml --with-passwords").await;
        site.broker(2).start().await;
        site.master_of(2).await;
        mqadmin.exits(3, "doctor --quick").await;
        mqadmin.ok("apply -c C1 -f cluster.yaml").await;
        let has_third = |topic: &&str| {
            load.seen.lock().unwrap().delivered.iter().any(|(body, at)| body.starts_with(*topic) && at.0 == "bk3")
        };
        for topic in &GRPC_TOPICS {
            site.wait(&format!("{topic} on the third broker"), async || has_third(topic).then_some(())).await;
        }
        load.run(&site, Phase::ThreeBrokers).await;
        load.is_away.store(false, Ordering::SeqCst);

        load.phase.store(Phase::Draining as u8, Ordering::SeqCst);
        let has_dead_letter =
            async || mqadmin.run("drain -b bk1 --status").await.stdout.contains("dead letters").then_some(());
        site.wait("the dead letter", has_dead_letter).await;
        assert!(mqadmin.exits(3, "drain -b bk1").await.stderr.contains("topics fifo, lite"));
        mqadmin.ok("redrive -g normal").await;
        mqadmin.ok("drain -b bk1 --wait 60s").await;
        site.broker(0).kill();
        load.run(&site, Phase::Retired).await;

        load.is_stopped.store(true, Ordering::SeqCst);
        let missing = || {
            let seen = load.seen.lock().unwrap();
            Vec::from_iter(seen.acknowledged.keys().filter(|body| !seen.consumed.contains(*body)).cloned())
        };
        site.wait("all messages", async || missing().is_empty().then_some(())).await;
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
    let seen = load.seen.lock().unwrap();
    assert!(seen.consumed.is_disjoint(&seen.rolled_back));
    for topic in ["fifo", "lite"] {
        check_keys(&seen, topic);
    }
}

fn check_keys(seen: &Seen, topic: &str) {
    let mut moved = 0;
    for key in 0..KEYS {
        let delivered =
            seen.delivered.iter().filter(|(body, _)| body.starts_with(topic) && number_of(body) % KEYS == key);
        let mut last = BTreeMap::new();
        for (body, queue) in delivered.clone() {
            assert!(last.insert(queue, number_of(body)) < Some(number_of(body)), "{body} is out of order");
        }
        let queues = |phases: &[Phase]| -> BTreeSet<_> {
            let is_within =
                |body: &String| seen.acknowledged.get(body).copied().flatten().is_some_and(|it| phases.contains(&it));
            delivered.clone().filter(|(body, _)| is_within(body)).map(|(_, queue)| queue).collect()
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
