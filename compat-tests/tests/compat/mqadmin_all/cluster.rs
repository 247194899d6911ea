//! The clusters that the commands run against, with their topics, groups, messages and users.
//!
//! A cluster has a name server with an embedded controller and the master `broker-a`, which are all FerroMQ's or all
//! Java's. `broker-b` is a master with a slave in controller mode; these two are always FerroMQ's, which saves JVMs.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};

use compat_tests::harness::{Broker, BrokerOptions, Connection, Frame, Namesrv, Scratch, ServerKind, ports, until};
use remoting::RequestCode;
use serde_json::json;
use test_cluster::requests;

use super::mock::Mock;
use crate::scenarios_store::unpack_store;

pub(super) const TOPIC: &str = "WireTopic";
/// Two in each queue: four queues on `broker-a`, two on `broker-b`.
pub(super) const MESSAGES: i32 = 12;
/// The unique key of a message, without its number.
const KEY_PREFIX: &str = "7F00000152214E0E2F2A93D6C709";

/// What both clusters use.
pub(super) struct Shared {
    pub(super) mock: Mock,
    /// Addresses without a server.
    closed: [String; 3],
    /// A store of Java's with its metadata in RocksDB, and input files.
    files: Scratch,
    runs: AtomicU32,
}

impl Shared {
    pub(super) fn new() -> Shared {
        let (files, _) = unpack_store("rocksdb_config");
        let topic = |name, queues| json!({"topicName": name, "readQueueNums": queues, "writeQueueNums": 1, "perm": 6});
        for (name, content) in [
            ("topics.json", json!([topic("CliList1", 1), topic("CliList2", 2)])),
            ("groups.json", json!([{"groupName": "CliGList1"}, {"groupName": "CliGList2", "retryMaxTimes": 3}])),
        ] {
            std::fs::write(files.join(name), content.to_string()).expect("a file");
        }
        let closed = std::array::from_fn(|_| format!("127.0.0.1:{}", ports::broker_port()));
        Shared { mock: Mock::start(), closed, files, runs: AtomicU32::new(0) }
    }
}

pub(super) struct Cluster<'a> {
    pub(super) kind: ServerKind,
    pub(super) shared: &'a Shared,
    /// The placeholders of the cases, with their values.
    names: Vec<(&'static str, String)>,
    /// The connections of simulated clients and brokers, which live as long as these are open.
    connections: Mutex<Vec<Connection>>,
    _servers: ([Broker; 3], Namesrv, Scratch),
}

impl<'a> Cluster<'a> {
    pub(super) fn start(kind: ServerKind, shared: &'a Shared) -> Cluster<'a> {
        let (scratch, controller) = (Scratch::new(), format!("127.0.0.1:{}", ports::broker_port()));
        let settings = [
            ("enableControllerInNamesrv", "true"),
            ("controllerDLegerGroup", "controllers"),
            ("controllerDLegerPeers", &format!("n0-{controller}")),
            ("controllerDLegerSelfId", "n0"),
            ("controllerStorePath", &scratch.path().display().to_string()),
            ("mappedFileSize", "1048576"),
        ];
        let namesrv = Namesrv::start_with(kind, "JSON", &settings);
        // Users and ACLs are stored, but not enforced.
        let options = |name| {
            BrokerOptions::new(name).protected().settings(&[
                ("authenticationEnabled", "false"),
                ("authorizationEnabled", "false"),
                ("brokerIP2", "127.0.0.1"),
                ("enableLmq", "true"),
                ("enableMultiDispatch", "true"),
                // The lite subscription is sent only once, and must last for the whole test.
                ("liteSubscriptionCheckTimeoutMills", "3600000"),
            ])
        };
        let settings = [("traceTopicEnable", "true")];
        let broker = Broker::start(&options("broker-a").kind(kind).settings(&settings), &[&namesrv]);
        let replica = options("broker-b").kind(ServerKind::FerroMq).settings(&[
            ("enableControllerMode", "true"),
            ("controllerAddr", &controller),
            ("controllerHeartBeatTimeoutMills", "600000"),
        ]);
        let [master, slave] = [(); 2].map(|()| Broker::start(&replica, &[&namesrv]));
        let id = |broker: &Broker| {
            let address: std::net::SocketAddr = broker.address().parse().expect("an address");
            format!("7F000001{:08X}", address.port())
        };
        let names = vec![
            ("{namesrv}", namesrv.address()),
            ("{controller}", controller),
            ("{broker}", broker.address()),
            ("{master}", master.address()),
            ("{slave}", slave.address()),
            ("{id}", id(&broker)),
            ("{master-id}", id(&master)),
            ("{clients}", format!("127.0.0.1@{}", Cluster::name_of(kind))),
            ("{closed}", shared.closed[0].clone()),
            ("{mock}", shared.mock.address.clone()),
            ("{store}", shared.files.join("store").display().to_string()),
            ("{input}", shared.files.path().display().to_string()),
        ];
        let servers = ([broker, master, slave], namesrv, scratch);
        let cluster = Cluster { kind, shared, names, connections: Mutex::default(), _servers: servers };
        cluster.fill();
        cluster
    }

    /// Returns the word that the ids of its Java clients have.
    pub(super) fn name(&self) -> &'static str {
        Cluster::name_of(self.kind)
    }

    /// Returns a new value of `{run}`, which has the length of that placeholder.
    pub(super) fn unique_name(&self) -> String {
        format!("R{:04}", self.shared.runs.fetch_add(1, Ordering::Relaxed))
    }

    /// Replaces the placeholders by their values.
    pub(super) fn expand(&self, text: &str) -> String {
        self.names.iter().fold(text.to_owned(), |text, (name, value)| text.replace(name, value))
    }

    /// Replaces the values by their placeholders.
    pub(super) fn abbreviate(&self, text: &str) -> String {
        self.names.iter().fold(text.to_owned(), |text, (name, value)| text.replace(value, name))
    }

    /// Simulates a replica group at the controller: the master 1, the in-sync slave 2, and the stopped slave 3.
    pub(super) fn add_replica_group(&self, name: &str) {
        let request =
            |code: RequestCode| Frame::request(code.0).field("clusterName", "Simulated").field("brokerName", name);
        for (id, address) in (1..).zip(&self.shared.closed) {
            let mut connection = self.connect("{controller}");
            let apply = request(RequestCode::CONTROLLER_APPLY_BROKER_ID).field("appliedBrokerId", id);
            connection.ok(apply.field("registerCheckCode", format!("{address};1")));
            let register = request(RequestCode::CONTROLLER_REGISTER_BROKER).field("brokerId", id);
            connection.ok(register.field("brokerAddress", address));
            let heartbeat = request(RequestCode::BROKER_HEARTBEAT).field("brokerId", id).field("brokerAddr", address);
            connection.ok(heartbeat.field("heartbeatTimeoutMills", 600_000));
            self.connections.lock().unwrap().extend((id < 3).then_some(connection));
        }
        let mut connection = self.connect("{controller}");
        let elect = request(RequestCode::CONTROLLER_ELECT_MASTER).field("brokerId", 1).field("designateElect", false);
        connection.ok(elect);
        let alter =
            request(RequestCode::CONTROLLER_ALTER_SYNC_STATE_SET).field("masterBrokerId", 1).field("masterEpoch", 1);
        connection.ok(alter.body(r#"{"syncStateSet":[1,2],"syncStateSetEpoch":1}"#));
    }

    fn name_of(kind: ServerKind) -> &'static str {
        if kind == ServerKind::Java { "java" } else { "rust" }
    }

    fn connect(&self, server: &str) -> Connection {
        Connection::open(&self.expand(server))
    }

    fn fill(&self) {
        let replicas = Frame::request(RequestCode::CONTROLLER_GET_REPLICA_INFO.0).field("brokerName", "broker-b");
        until("the slave in sync", || {
            String::from_utf8_lossy(&self.connect("{controller}").call(&replicas).body).contains("[1,2]")
        });
        for (server, queues, first) in [("{broker}", 4, 0), ("{master}", 2, 8)] {
            let mut connection = self.connect(server);
            connection.ok(topic(TOPIC, queues, 6));
            for number in first..first + 2 * queues {
                let tag = if number % 2 == 0 { "TagA" } else { "TagB" };
                let (keys, key) = (format!("SK{number} SK"), format!("{KEY_PREFIX}{number:04X}"));
                let properties = [("KEYS", &*keys), ("UNIQ_KEY", &key), ("TAGS", tag), ("a", &number.to_string())];
                connection.ok(message(TOPIC, number % queues, &format!("sync {number} é"), &properties));
            }
            // A heartbeat creates the group and its retry topic. The member leaves when the connection closes.
            for group in ["CG_cli", "CG_alive"] {
                connection.ok(heartbeat(group, TOPIC));
            }
            for queue in 0..queues {
                connection.ok(requests::commit_offset("CG_cli", TOPIC, queue, 1));
            }
        }
        let mut connection = self.connect("{broker}");
        connection.ok(topic("WireRO", 1, 4));
        connection.ok(topic("WireOrder", 1, 6));
        connection.ok(trace(&format!("{KEY_PREFIX}0000")));
        fill_lite_topics(&mut connection);
        self.connections.lock().unwrap().push(connection);
        // A consumer that does not find a queue tries again only after 20 s.
        let mut namesrv = self.connect("{namesrv}");
        for (topic, brokers) in [(TOPIC, 2), ("%RETRY%CG_alive", 2), ("WireOrder", 1), ("LiteParent", 1)] {
            let route = Frame::request(RequestCode::GET_ROUTEINFO_BY_TOPIC.0).field("topic", topic);
            until(topic, || {
                String::from_utf8_lossy(&namesrv.call(&route).body).matches("readQueueNums").count() == brokers
            });
        }
    }
}

/// Creates two lite topics with messages, and a client that subscribes to them.
fn fill_lite_topics(connection: &mut Connection) {
    connection.ok(topic("LiteParent", 1, 6).field("attributes", "+message.type=LITE"));
    let group = json!({"groupName": "CG_lite", "attributes": {"+lite.bind.topic": "LiteParent"}});
    connection.ok(Frame::request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP.0).body(group.to_string()));
    for name in ["lite1", "lite1", "lite2"] {
        connection.ok(message("LiteParent", 0, name, &[("__LITE_TOPIC", name)]));
    }
    let subscription = json!({"subscriptionSet": [{
        "action": "PARTIAL_ADD", "clientId": "lite-client", "group": "CG_lite", "topic": "LiteParent",
        "liteTopicSet": ["lite1", "lite2"],
    }]});
    connection.ok(Frame::request(RequestCode::LITE_SUBSCRIPTION_CTL.0).body(subscription.to_string()));
}

fn topic(name: &str, queues: i32, permission: i32) -> Frame {
    Frame::from(requests::create_topic(name, queues)).field("perm", permission)
}

fn message(topic: &str, queue: i32, body: &str, properties: &[(&str, &str)]) -> Frame {
    let properties: String = properties.iter().map(|(name, value)| format!("{name}\u{1}{value}\u{2}")).collect();
    Frame::message(topic, queue, body).field("properties", properties)
}

/// Returns the trace of a message that was sent and consumed.
fn trace(key: &str) -> Frame {
    let records = format!(
        "Pub|1700000000000|DefaultRegion|PG|{TOPIC}|{key}|TagA|SK0|127.0.0.1:1|6|12|0|0A|true;\
         SubBefore|1700000001000|DefaultRegion|CG_alive|request|{key}|0|SK0;\
         SubAfter|request|{key}|34|true|SK0|0|1700000002000|CG_alive;"
    );
    message("RMQ_SYS_TRACE_TOPIC", 0, &records.replace('|', "\u{1}").replace(';', "\u{2}"), &[("KEYS", key)])
}

fn heartbeat(group: &str, topic: &str) -> Frame {
    let body = json!({"clientID": "127.0.0.1@cli", "producerDataSet": [], "consumerDataSet": [{
        "groupName": group, "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING",
        "consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET",
        "subscriptionDataSet": [{"topic": topic, "subString": "*", "subVersion": 1, "expressionType": "TAG"}],
    }]});
    Frame::request(RequestCode::HEART_BEAT.0).body(body.to_string())
}
