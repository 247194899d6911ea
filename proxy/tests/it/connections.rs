//! Producers share the proxy's connections to the brokers, and brokers still reach the producers that they need.

use std::collections::BTreeMap;
use std::fs;

use remoting::{Command, RequestCode};
use serde_json::{Value, json};
use test_cluster::requests::{producer_heartbeat, request};
use test_cluster::{Cluster, Proxy, TestClient};
use test_support::eventually;

use crate::requests::{send_request, topic};
use crate::sdk::{connect, message, register_producer, send};

const MASTERS: usize = 4;

async fn start(topic_type: &str) -> (Cluster, Proxy) {
    let builder = Cluster::builder().masters(MASTERS).key("transactionCheckMax", 1000);
    let cluster = builder.key("transactionCheckInterval", 100).key("transactionTimeOut", 100).start().await;
    cluster.create_topic(topic("T", topic_type), 0..MASTERS).await;
    let proxy = cluster.start_proxy(json!({"rocketmqMQClientNum": 1})).await;
    (cluster, proxy)
}

fn sockets(proxy: &Proxy) -> usize {
    let descriptors = fs::read_dir(format!("/proc/{}/fd", proxy.process().pid())).unwrap().flatten();
    let targets = descriptors.filter_map(|descriptor| fs::read_link(descriptor.path()).ok());
    targets.filter(|target| target.to_string_lossy().starts_with("socket:")).count()
}

/// Counts the brokers that list each member of a producer group.
async fn listings(cluster: &Cluster, group: &str) -> BTreeMap<String, usize> {
    let mut listings = BTreeMap::new();
    for broker in 0..MASTERS {
        let list = request(RequestCode::GET_PRODUCER_CONNECTION_LIST, &[("producerGroup", group)]);
        let list: Value = serde_json::from_slice(&cluster.client(broker).call(list).await.body).unwrap_or_default();
        for member in list["connectionSet"].as_array().into_iter().flatten() {
            *listings.entry(member["clientId"].as_str().unwrap().to_owned()).or_default() += 1;
        }
    }
    listings
}

fn expected_listings<const N: usize>(brokers: [(&str, usize); N]) -> BTreeMap<String, usize> {
    brokers.into_iter().map(|(client, count)| (client.to_owned(), count)).collect()
}

fn send_to(broker: usize, properties: &str) -> Command {
    let properties = properties.replace('=', "\u{1}").replace(';', "\u{2}");
    send_request("T", "body").field("n", format!("bk{}", broker + 1)).field("i", properties)
}

async fn remoting_producer(proxy: &Proxy, client_id: &str) -> TestClient {
    let producer = proxy.client();
    for broker in 0..MASTERS {
        producer.ok(send_to(broker, "")).await;
    }
    producer.ok(producer_heartbeat(client_id, "P")).await;
    producer
}

#[tokio::test(flavor = "multi_thread")]
async fn a_further_remoting_producer_has_connections_to_two_brokers() {
    let (cluster, proxy) = start("NORMAL").await;
    let _first = remoting_producer(&proxy, "p1").await;
    let before = sockets(&proxy);
    let _further = [remoting_producer(&proxy, "p2").await, remoting_producer(&proxy, "p3").await];
    assert_eq!(sockets(&proxy) - before, 2 * (1 + 2));
    assert_eq!(listings(&cluster, "P").await, expected_listings([("p1", MASTERS), ("p2", 2), ("p3", 2)]));
    for broker in 0..MASTERS {
        assert_eq!(cluster.client(broker).max_offset("T", 0).await, 3);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_grpc_producer_that_may_have_transactions_has_connections_to_all_brokers() {
    for (topic_type, brokers) in [("NORMAL", 2), ("TRANSACTION", MASTERS)] {
        let (cluster, proxy) = start(topic_type).await;
        let producer = connect(proxy.grpc_addr(), "p1").await;
        let _stream = register_producer(&producer, "T").await;
        for _ in (0..MASTERS).filter(|_| topic_type == "NORMAL") {
            send(&producer, message("T", "body")).await;
        }
        assert_eq!(listings(&cluster, "T").await, expected_listings([("p1", brokers)]), "{topic_type}");
    }
}

async fn send_half(sender: &TestClient, broker: usize) {
    let half = send_to(broker, "TRAN_MSG=true;PGROUP=P;UNIQ_KEY=AB;").field("f", 4);
    sender.ok(half.field("g", store::clock::now_millis())).await;
}

async fn join(proxy: &Proxy, client_id: &str) -> TestClient {
    let producer = proxy.client();
    producer.ok(producer_heartbeat(client_id, "P")).await;
    producer
}

/// A heartbeat does not say which members can answer a check.
#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_of_a_dead_sender_is_checked_with_every_remoting_member() {
    // Each member is listed by only two of the brokers.
    for broker in 0..MASTERS {
        let (cluster, proxy) = start("TRANSACTION").await;
        let (first, sender, idle) =
            (join(&proxy, "first").await, join(&proxy, "sender").await, join(&proxy, "idle").await);
        assert_eq!(listings(&cluster, "P").await, expected_listings([("first", MASTERS), ("idle", 2), ("sender", 2)]));
        send_half(&sender, broker).await;
        drop(sender);
        let name = format!("bk{}", broker + 1);
        for member in [&first, &idle] {
            assert_eq!(member.next_request_of(RequestCode::CHECK_TRANSACTION_STATE).await.get("bname"), Some(&*name));
        }
        join(&proxy, "late").await.next_request_of(RequestCode::CHECK_TRANSACTION_STATE).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_member_replaces_the_representative_without_a_heartbeat() {
    let (cluster, proxy) = start("TRANSACTION").await;
    let (dying, leaving) = (join(&proxy, "dying").await, join(&proxy, "leaving").await);
    drop(dying);
    eventually(async || listings(&cluster, "P").await == expected_listings([("leaving", MASTERS)])).await;
    let _last = join(&proxy, "last").await;
    leaving.ok(request(RequestCode::UNREGISTER_CLIENT, &[("clientID", "leaving"), ("producerGroup", "P")])).await;
    eventually(async || listings(&cluster, "P").await == expected_listings([("last", MASTERS)])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_message_registers_its_producer_with_every_broker() {
    let (cluster, proxy) = start("NORMAL").await;
    let (first, requester) = (proxy.client(), proxy.client());
    first.ok(producer_heartbeat("first", "P")).await;
    requester.ok(producer_heartbeat("requester", "P")).await;
    requester.ok(send_to(0, "REPLY_TO_CLIENT=requester;CORRELATION_ID=c1;")).await;
    let expected = expected_listings([("first", MASTERS), ("requester", MASTERS)]);
    eventually(async || listings(&cluster, "P").await == expected).await;
}
