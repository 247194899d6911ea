//! Tests the intentional differences from the Java broker with the Go client and with Java's clients.

use compat_tests::harness::{
    BrokerOptions, ClientVersion, Connection, GoScenarios, Scenarios, Scratch, ServerKind, Servers, until,
};
use remoting::RequestCode;
use serde_json::{Value, json};
use test_cluster::requests;

/// Returns the options of a FerroMQ broker, whatever `COMPAT_SERVER` says.
fn ferromq() -> BrokerOptions {
    BrokerOptions::new("broker-a").kind(ServerKind::FerroMq)
}

fn create_requested_topic(servers: &Servers, topic: &str) {
    let request = requests::create_topic(topic, 4).field("attributes", "+consume.start=REQUESTED");
    Connection::open(&servers.broker()).ok(request);
}

#[test]
#[ignore = "slow"]
fn new_groups_of_java_and_go_start_where_they_ask_in_a_young_topic() {
    let servers = Servers::start(&ferromq());
    for (number, version) in ClientVersion::newest_and(&[ClientVersion::V4_9_8]).into_iter().enumerate() {
        let topic = format!("Java{number}");
        create_requested_topic(&servers, &topic);
        Scenarios::new(&servers.namesrv()).version(version).option("topic", topic).run("from-where-requested");
    }
    create_requested_topic(&servers, "Go");
    GoScenarios::new(&servers).option("topic", "Go").run("start-requested");
    servers.stop();
}

#[test]
#[ignore = "slow"]
fn a_go_consumer_with_sql92_gets_no_unfiltered_message_after_a_restart() {
    let mut servers = Servers::start(&ferromq().set("enablePropertyFilter", "true"));
    let scratch = Scratch::new();
    let restarted = scratch.join("restarted");
    let running = GoScenarios::new(&servers).option("restarted", restarted.display()).start("sql-after-restart");
    until("the first messages", || running.log().contains("READY"));
    servers.restart();
    std::fs::write(restarted, "").expect("a file");
    running.finish();
    servers.stop();
}

/// The Go consumer's id is in its group twice, as after a reconnection, and a former member has not unlocked its queues.
#[test]
#[ignore = "slow"]
fn an_orderly_go_consumer_takes_over_all_queues_from_a_member_that_unregisters() {
    let servers = Servers::start(&ferromq());
    let mut former = Connection::open(&servers.broker());
    former.ok(requests::create_topic("T", 4));
    let queues = Vec::from_iter((0..4).map(|id| json!({"brokerName": "broker-a", "queueId": id, "topic": "T"})));
    let locks = json!({"clientId": "former", "consumerGroup": "G", "mqSet": queues});
    former.ok(requests::with_json(RequestCode::LOCK_BATCH_MQ, &locks));
    let running = GoScenarios::new(&servers).option("topic", "T").option("group", "G").start("take-over");
    until("the consumer's start", || running.log().contains("READY"));

    let mut list = |code, member: &str| {
        let response = former.ok(requests::request(code, &[("consumerGroup", "G")]));
        serde_json::from_slice::<Value>(&response.body).expect("JSON")[member].as_array().expect("a list").clone()
    };
    let id = list(RequestCode::GET_CONSUMER_LIST_BY_GROUP, "consumerIdList")[0].clone();
    let mut lost = Connection::open(&servers.broker());
    lost.ok(requests::heartbeat(id.as_str().expect("an id"), "G", &["T"]));
    assert_eq!(list(RequestCode::GET_CONSUMER_LIST_BY_GROUP, "consumerIdList"), [id]);
    former.ok(requests::request(RequestCode::UNREGISTER_CLIENT, &[("clientID", "former"), ("consumerGroup", "G")]));
    running.finish();
    assert!(!lost.closes_within(std::time::Duration::from_millis(10)), "the consumer has waited for an expiry");
    servers.stop();
}

#[test]
#[ignore = "slow"]
fn go_applications_that_share_a_producer_group_get_their_own_checks_first() {
    let settings =
        [("transactionTimeOut", "500"), ("transactionCheckInterval", "500"), ("transactionCheckMax", "1000")];
    let servers = Servers::start(&ferromq().settings(&settings));
    GoScenarios::new(&servers).run("shared-producer-group");
    servers.stop();
}

#[test]
#[ignore = "slow"]
fn go_consumers_share_one_queue() {
    let servers = Servers::start(&ferromq());
    let mut broker = Connection::open(&servers.broker());
    for topic in ["T", "%RETRY%G"] {
        broker.ok(requests::create_topic(topic, 1));
    }
    broker.ok(requests::create_group("G", r#","attributes":{"+consume.mode":"SHARED"}"#));
    GoScenarios::new(&servers).option("topic", "T").option("group", "G").run("shared-queues");
    servers.stop();
}
