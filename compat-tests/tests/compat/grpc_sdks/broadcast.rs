//! Broadcasts on a traced topic. Java's `mqadmin` reads the traces, also from a Java broker on the same store.

use std::collections::BTreeSet;

use compat_tests::harness::sdk::{Client, Kind, Outcome, Sdk};
use compat_tests::harness::servers::ADMIN;
use compat_tests::harness::{Admin, ServerKind, java_servers, until};
use test_cluster::requests;

use super::cluster::{Access, Cluster, FrontEnd, QUEUES};
use super::scenarios::take;
use super::{MQPROXY, current_sdks};

#[test]
fn each_client_gets_every_message_with_a_trace() {
    let cluster = Cluster::start(ServerKind::FerroMq, FrontEnd::Broker, Access::Protected).with_second_master();
    for sdk in current_sdks() {
        expect_trace(&cluster, &broadcast_with_a_failure(&cluster, sdk));
    }
    cluster.stop();
}

#[test]
#[ignore = "slow"]
fn the_same_works_through_mqproxy() {
    let cluster = Cluster::start(ServerKind::FerroMq, MQPROXY, Access::Protected).with_second_master();
    for sdk in current_sdks() {
        expect_trace(&cluster, &broadcast_with_a_failure(&cluster, sdk));
    }
    cluster.stop();
}

#[test]
#[ignore = "slow"]
fn java_starts_on_the_store_and_serves_the_traces() {
    let _permits = java_servers(1);
    let mut cluster = Cluster::start(ServerKind::FerroMq, FrontEnd::Broker, Access::Open);
    let id = broadcast_with_a_failure(&cluster, Sdk::Java);
    expect_trace(&cluster, &id);
    let broker = cluster.servers.broker.as_mut().expect("a broker");
    broker.stop();
    broker.start_again_as(ServerKind::Java, &[&cluster.servers.namesrv]);
    expect_trace(&cluster, &id);
}

/// Three clients get each message since their start, and the first fails once. Returns the id of that message.
fn broadcast_with_a_failure(cluster: &Cluster, sdk: Sdk) -> String {
    let topic = cluster.topic_with_group_attributes(sdk, "NORMAL", serde_json::json!({"+consume.mode": "BROADCAST"}));
    cluster.change(requests::create_topic(&topic.name, QUEUES as i32).field("attributes", "+trace.enabled=true"));
    let producer = cluster.client(sdk, Kind::Producer, &topic, &[]);
    producer.send("old", &[]);
    let [flaky, push, simple] =
        [Kind::Push, Kind::Push, Kind::Simple].map(|kind| cluster.client(sdk, kind, &topic, &[]));
    cluster.wait_for_members(&topic, 3);

    let id = producer.send("first", &[("key", "order-1")]).get("id").to_owned();
    flaky.resolve(&flaky.callback(), Outcome::Failure);
    let next = |consumer: &Client| {
        let message = consumer.consume();
        (message.body().to_owned(), message.attempt())
    };
    assert_eq!([next(&flaky), next(&push)], [("first".to_owned(), 2), ("first".to_owned(), 1)]);
    assert_eq!(take(&simple, 1)[0].body(), "first");

    // A producer uses the queues of both masters.
    let bodies = BTreeSet::from_iter((0..2 * QUEUES).map(|number| number.to_string()));
    bodies.iter().for_each(|body| _ = producer.send(body, &[]));
    for consumer in [&flaky, &push] {
        assert_eq!(BTreeSet::from_iter(bodies.iter().map(|_| next(consumer).0)), bodies);
    }
    assert_eq!(BTreeSet::from_iter(take(&simple, bodies.len()).iter().map(|it| it.body().to_owned())), bodies);
    id
}

fn expect_trace(cluster: &Cluster, id: &str) {
    let admin = Admin::new(&cluster.servers.namesrv()).user(ADMIN.0, ADMIN.1);
    let mut results = Vec::new();
    until("the trace", || {
        let output = admin.run(&[&["queryMsgTraceById", "-i", id]]).remove(0);
        let rows = output.rows().into_iter().filter(|row| matches!(row.first(), Some(&("Pub" | "Sub"))));
        results = rows.map(|row| format!("{} {} {}", row[0], row[2], row[row.len() - 1])).collect();
        results.len() >= 5
    });
    results.sort();
    let consumed = "Sub 127.0.0.1 success";
    assert_eq!(results, ["Pub 127.0.0.1 success", "Sub 127.0.0.1 failed", consumed, consumed, consumed]);
}
