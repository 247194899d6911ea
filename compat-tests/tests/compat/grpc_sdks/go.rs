//! The effects of the Go SDK's faults, which the servers prevent.

use std::time::{Duration, Instant};

use compat_tests::harness::sdk::{Client, Kind, Outcome, Sdk};
use compat_tests::harness::{ServerKind, until};
use remoting::{Command, RequestCode};
use test_cluster::requests;

use super::MQPROXY;
use super::cluster::{Access, Cluster, FrontEnd};
use super::outages::DEFAULT_TIMEOUT;
use super::scenarios::{bodies, take};

#[test]
#[ignore = "slow"]
fn no_send_fails_or_stalls_when_another_master_stops() {
    send_while_a_master_stops(FrontEnd::Broker);
}

#[test]
#[ignore = "slow"]
fn no_send_fails_or_stalls_when_a_master_behind_mqproxy_stops() {
    send_while_a_master_stops(MQPROXY);
}

fn send_while_a_master_stops(front_end: FrontEnd) {
    /// This time includes several heartbeats and a refresh of the route, which each connect to all endpoints.
    const SENDING_TIME: Duration = Duration::from_secs(45);
    let mut cluster = Cluster::start(ServerKind::FerroMq, front_end, Access::Protected).with_second_master();
    let topic = cluster.topic(Sdk::Go, "NORMAL");
    let producer = cluster.client(Sdk::Go, Kind::Producer, &topic, &[DEFAULT_TIMEOUT]);
    until("a message on the second master", || {
        producer.send("before", &[]);
        cluster.offset_of_second_master(&topic.name) > 0
    });
    let mut master = cluster.second_master.take().expect("a second master");
    let (count, slowest) = std::thread::scope(|scope| {
        scope.spawn(|| master.stop());
        let (begin, mut count, mut slowest) = (Instant::now(), 0, Duration::ZERO);
        while begin.elapsed() < SENDING_TIME {
            let start = Instant::now();
            producer.send("during", &[]);
            (count, slowest) = (count + 1, slowest.max(start.elapsed()));
            // The sends are dense while the master stops, and leave the processor to other tests afterwards.
            std::thread::sleep(begin.elapsed() / 200);
        }
        (count, slowest)
    });
    println!("{front_end:?}: the slowest of {count} sends took {slowest:.1?}");
    assert!(slowest <= Duration::from_secs(3), "{slowest:?}");
}

#[test]
#[ignore = "slow"]
fn a_failed_ordered_message_is_retried_before_the_next_one() {
    for front_end in [FrontEnd::Broker, MQPROXY] {
        let cluster = Cluster::start(ServerKind::FerroMq, front_end, Access::Protected).with_second_master();
        for (message_type, key, kind) in [("FIFO", "message_group", Kind::Push), ("LITE", "lite_topic", Kind::Lite)] {
            let topic = cluster.topic(Sdk::Go, message_type);
            let producer = cluster.client(Sdk::Go, Kind::Producer, &topic, &[]);
            // One receive could take all of them.
            for body in ["a", "b", "c", "d"] {
                producer.send(body, &[(key, "key")]);
            }
            let consumer = cluster.client(Sdk::Go, kind, &topic, &[]);
            if message_type == "LITE" {
                consumer.subscribe("key");
            }
            let outcomes = [Outcome::Success, Outcome::Failure, Outcome::Success, Outcome::Success, Outcome::Success];
            let calls = outcomes.map(|outcome| {
                let message = consumer.callback();
                consumer.resolve(&message, outcome);
                message.body().to_owned()
            });
            assert_eq!(calls, ["a", "b", "b", "c", "d"], "{message_type} on {front_end:?}");
        }
        cluster.stop();
    }
}

#[test]
#[ignore = "slow"]
fn a_transaction_waits_for_its_producer_after_a_restart() {
    let mut cluster = Cluster::start(ServerKind::FerroMq, FrontEnd::Broker, Access::Protected);
    let [topic, unused] = ["TRANSACTION", "NORMAL"].map(|message_type| cluster.topic(Sdk::Go, message_type));
    let producer = cluster.client(Sdk::Go, Kind::Producer, &topic, &[]);
    producer.send("orphan", &[("transaction", "orphan")]);
    cluster.servers.restart();
    // There is one check each second, and the producer's next heartbeat can take 15 s.
    cluster.change(Command::request(RequestCode::UPDATE_BROKER_CONFIG).body("transactionCheckMax=30"));
    // This later transaction has no producer. When it is given up, the first one has had as many checks.
    cluster.change(requests::half_message(&topic.name, "no producer"));
    let abandoned = || cluster.ends("TRANS_CHECK_MAX_TIME_TOPIC")[0];
    until("the end of the transaction without a producer", || abandoned() > 0);
    assert_eq!(abandoned(), 1);
    ignore_earlier_checks(&producer);

    // The first send to a topic makes the SDK open its stream, which it would otherwise do after five minutes.
    producer.send("first", &[("topic", &unused.name)]);
    producer.resolve(&producer.callback(), Outcome::Success);
    assert_eq!(bodies(&take(&cluster.client(Sdk::Go, Kind::Simple, &topic, &[]), 1)), ["orphan"]);
    cluster.stop();
}

/// Leaves the checks from before the restart without a response.
fn ignore_earlier_checks(producer: &Client) {
    while producer.callback_within(Duration::ZERO).is_some() {}
}
