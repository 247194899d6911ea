//! The brokers that know a producer behind the proxy. Each of them costs a connection.

use std::collections::BTreeMap;

use remoting::RequestCode;
use serde_json::{Value, json};
use test_cluster::requests::{producer_heartbeat, request};
use test_cluster::{Cluster, Proxy};

use crate::requests::{send_request, topic};
use crate::sdk::{connect, message, register_producer, send};

const MASTERS: usize = 4;

async fn start(topic_type: &str) -> (Cluster, Proxy) {
    let builder = Cluster::builder().masters(MASTERS).key("transactionCheckMax", 1000);
    let cluster = builder.key("transactionCheckInterval", 100).key("transactionTimeOut", 100).start().await;
    cluster.create_topic(topic("T", topic_type), 0..MASTERS).await;
    let proxy = cluster.start_proxy(json!({})).await;
    (cluster, proxy)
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

/// A heartbeat does not say which members can answer a check.
#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_of_a_dead_sender_is_checked_with_every_remoting_member() {
    let (cluster, proxy) = start("TRANSACTION").await;
    let (first, sender, second) = (proxy.client(), proxy.client(), proxy.client());
    for (producer, client_id) in [(&first, "first"), (&sender, "sender"), (&second, "second")] {
        producer.ok(producer_heartbeat(client_id, "P")).await;
    }
    let expected = expected_listings([("first", MASTERS), ("second", MASTERS), ("sender", MASTERS)]);
    assert_eq!(listings(&cluster, "P").await, expected);
    let properties = "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}P\u{2}UNIQ_KEY\u{1}AB\u{2}";
    let half = send_request("T", "body").field("n", "bk3").field("i", properties).field("f", 4);
    sender.ok(half.field("g", store::clock::now_millis())).await;
    drop(sender);
    for member in [first, second] {
        assert_eq!(member.next_request_of(RequestCode::CHECK_TRANSACTION_STATE).await.get("bname"), Some("bk3"));
    }
}
