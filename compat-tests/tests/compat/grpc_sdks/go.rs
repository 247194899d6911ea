//! The effects of the Go SDK's faults, which the servers prevent.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use compat_tests::harness::sdk::{Client, Kind, Outcome, Sdk};
use compat_tests::harness::{Broker, ServerKind, until};
use remoting::{Command, RequestCode};
use test_cluster::{Fault, requests};
use test_support::LoadBalancer;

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
    let mut cluster = Cluster::start(ServerKind::FerroMq, front_end, Access::Protected).with_second_master();
    let topic = cluster.topic(Sdk::Go, "NORMAL");
    let producer = cluster.client(Sdk::Go, Kind::Producer, &topic, &[DEFAULT_TIMEOUT]);
    until("a message on the second master", || {
        producer.send("before", &[]);
        cluster.offset_of_second_master(&topic.name) > 0
    });
    send_during_stop(&producer, cluster.second_master.as_mut().expect("a second master"), "during");
}

#[test]
#[ignore = "slow"]
fn clients_with_a_list_of_both_masters_continue_when_either_stops() {
    restart_each_master(|masters| (masters.map(|it| it.to_string()).join(";"), None));
}

#[test]
#[ignore = "slow"]
fn clients_behind_a_tcp_load_balancer_continue_when_either_master_stops() {
    restart_each_master(|masters| {
        let balancer = LoadBalancer::haproxy_tcp(&masters);
        (balancer.addr().to_string(), Some(balancer))
    });
}

/// After the first stop all clients use the second master, so the second stop takes the server of each of them.
fn restart_each_master(endpoint_of: impl FnOnce([SocketAddr; 2]) -> (String, Option<LoadBalancer>)) {
    let mut cluster = Cluster::start(ServerKind::FerroMq, FrontEnd::Broker, Access::Protected).with_second_master();
    let topic = cluster.topic(Sdk::Go, "NORMAL");
    let second_master = cluster.second_master.as_ref().expect("a second master").address();
    let (endpoint, _balancer) = endpoint_of([cluster.servers.broker(), second_master].map(|it| it.parse().unwrap()));
    let start = |kind| cluster.client(Sdk::Go, kind, &topic, &[("endpoint", &endpoint), DEFAULT_TIMEOUT]);
    let [producer, consumer] = [Kind::Producer, Kind::Push].map(start);
    let namesrv = &cluster.servers.namesrv;
    for (name, master) in [("broker-a", &mut cluster.servers.broker), ("broker-b", &mut cluster.second_master)] {
        let master = master.as_mut().expect("a master");
        let mut unconsumed = send_during_stop(&producer, master, name);
        // The last message is on the master that runs. The other one may hold some of the first messages.
        let last = unconsumed.last().expect("a message").clone();
        while unconsumed.contains(&last) {
            let message = consumer.consume();
            unconsumed.retain(|body| body != message.body());
        }
        master.start_again(&[namesrv]);
        while !unconsumed.is_empty() {
            let message = consumer.consume();
            unconsumed.retain(|body| body != message.body());
        }
    }
}

/// Sends while a master stops and afterwards, and returns the bodies. No send may fail or wait for a timeout.
fn send_during_stop(producer: &Client, master: &mut Broker, prefix: &str) -> Vec<String> {
    /// This time includes several heartbeats and a refresh of the route, which each connect to all endpoints.
    const SENDING_TIME: Duration = Duration::from_secs(45);
    let (mut sent, mut slowest) = (Vec::new(), Duration::ZERO);
    std::thread::scope(|scope| {
        scope.spawn(|| master.stop());
        let begin = Instant::now();
        while begin.elapsed() < SENDING_TIME {
            let (start, body) = (Instant::now(), format!("{prefix}-{}", sent.len()));
            producer.send(&body, &[]);
            slowest = slowest.max(start.elapsed());
            sent.push(body);
            // The sends are dense while the master stops, and leave the processor to other tests afterwards.
            std::thread::sleep(begin.elapsed() / 200);
        }
    });
    println!("{prefix}: the slowest of {} sends took {slowest:.1?}", sent.len());
    assert!(slowest <= Duration::from_secs(3), "{slowest:?}");
    sent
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

/// The SDK frees a failed message only after a successful call, and receives no more while its cache is full.
#[test]
#[ignore = "slow"]
fn a_push_consumer_continues_after_its_failing_messages_are_gone() {
    for front_end in [FrontEnd::Broker, MQPROXY] {
        let cluster = Cluster::start(ServerKind::FerroMq, front_end, Access::Protected);
        for is_deleted in [false, true] {
            let topic = cluster.topic(Sdk::Go, "NORMAL");
            let producer = cluster.client(Sdk::Go, Kind::Producer, &topic, &[]);
            let consumer = cluster.client(Sdk::Go, Kind::Push, &topic, &[("tiny_cache", "true")]);
            cluster.send_remoting(&topic.name, 0, b"bad".to_vec());
            let bad = consumer.callback();
            if is_deleted {
                cluster.change(requests::delete_topic(&topic.name));
                cluster.create_topic(&topic.name, "NORMAL");
            } else {
                let fields = [("topic", topic.name.as_str()), ("dryRun", "false"), ("force", "true")];
                cluster.change(requests::request(RequestCode::PURGE_TOPIC, &fields));
            }
            consumer.resolve(&bad, Outcome::Failure);
            producer.send("good", &[]);
            assert_eq!(consumer.consume().body(), "good", "{front_end:?}, deleted: {is_deleted}");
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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_producer_with_a_list_of_replicas_continues_after_a_failover() {
    let mut cluster = test_cluster::Cluster::replica_group().start().await;
    cluster.create_topic(requests::create_topic("T", 1).field("attributes", "+message.type=NORMAL"), [0]).await;
    // The SDK connects to a random address of its list. Without the master, the first one is always a replica.
    let replicas = cluster.others(cluster.master().await);
    let endpoint = Vec::from_iter(replicas.iter().map(|replica| cluster.addr(*replica).to_string())).join(";");
    let producer = Client::start(Sdk::Go, Kind::Producer, "T", &[("endpoint", &endpoint), DEFAULT_TIMEOUT]).unwrap();
    producer.send("before", &[]);
    let master = cluster.fail_over(Fault::Stop).await.new;
    // If the route named the old master, this send would wait for it until the SDK gave up.
    producer.send("after", &[]);
    cluster.client(master).wait_for_offset("T", 0, 2).await;
}
