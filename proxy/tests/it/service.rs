//! gRPC clients.

use std::time::Duration;

use grpc::proto::{self, Code};
use remoting::RequestCode;
use serde_json::json;
use test_cluster::{Cluster, TestClient};
use test_support::eventually;

use crate::requests::{queue_request, start_at_zero, topic};
use crate::sdk::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_that_starts_first_serves_two_brokers_on_both_ports() {
    let mut cluster = Cluster::builder().masters(2).without_starting_brokers().await;
    cluster.name_server().stop().await;
    let mut proxy = cluster.start_proxy(json!({})).await;
    let client = connect(proxy.grpc_addr(), "c1").await;
    assert_eq!(code(&query_route(&client, "T").await.status), Code::InternalServerError);
    cluster.name_server().start().await;
    cluster.start_brokers().await;
    cluster.create_topic(topic("T", "NORMAL"), [0, 1]).await;
    eventually(async || query_route(&client, "T").await.message_queues.len() == 2).await;
    for queue in query_route(&client, "T").await.message_queues {
        assert_eq!(queue.accept_message_types, [i32::from(proto::MessageType::Normal)]);
        assert_eq!(queue.broker.unwrap().endpoints.unwrap().addresses[0].port, i32::from(proxy.grpc_addr().port()));
    }
    let missing = query_route(&client, "U").await.status.unwrap();
    assert_eq!(missing.code(), Code::TopicNotFound);
    assert!(missing.message.contains("CODE: 17  DESC: No topic route info in name server for the topic: U"));

    let consumer = connect(proxy.addr(), "c2").await;
    for body in ["m0", "m1", "m2", "m3"] {
        send(&client, message("T", body)).await;
    }
    let mut bodies = Vec::new();
    for index in 0..2 {
        start_at_zero(&cluster.client(index), "G", "T").await;
        let (_, messages) = receive(&consumer, &receive_request(&format!("bk{}", index + 1), "G", "T")).await;
        assert_eq!(messages.len(), 2);
        for message in messages {
            assert_eq!(ack(&consumer, "G", &message).await, Code::Ok);
            bodies.push(String::from_utf8(message.body.to_vec()).unwrap());
        }
    }
    bodies.sort();
    assert_eq!(bodies, ["m0", "m1", "m2", "m3"]);
    proxy.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_send_reaches_a_broker_that_has_just_registered() {
    let mut cluster = Cluster::builder().masters(2).start().await;
    let topics = ["T0", "T1"];
    for (broker, name) in topics.into_iter().enumerate() {
        cluster.create_topic(topic(name, "NORMAL"), [broker]).await;
        cluster.broker(broker).stop().await;
    }
    let mut proxy = cluster.start_proxy(json!({})).await;
    let client = connect(proxy.grpc_addr(), "c1").await;
    let (gateway, name_server) = (TestClient::connect(proxy.addr()).await, cluster.name_server_client());
    for (broker, name) in topics.into_iter().enumerate() {
        cluster.broker(broker).spawn();
        // An unknown broker makes the proxy load the list of brokers as often as it may.
        let is_registered = async || {
            let request = queue_request(RequestCode::GET_MAX_OFFSET, "G", name).field("bname", "unknown");
            assert_ne!(gateway.call(request).await.code, 0);
            name_server.route(name).await.is_some()
        };
        eventually(is_registered).await;
        assert_eq!(send(&client, message(name, "m")).await.offset, 0);
    }
    proxy.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sends_follow_a_broker_to_a_new_address_and_outlive_the_name_server() {
    let mut cluster = Cluster::builder().start().await;
    cluster.create_topic(topic("T", "NORMAL"), [0]).await;
    let mut proxy = cluster.start_proxy(json!({"topicRouteServiceCacheRefreshSeconds": 0})).await;
    let client = connect(proxy.grpc_addr(), "c1").await;
    assert_eq!(send(&client, message("T", "m0")).await.offset, 0);
    let broker = cluster.broker(0);
    broker.stop().await;
    broker.change_ports();
    broker.start().await;
    eventually(async || code(&try_send(&client, message("T", "m1")).await.status) == Code::Ok).await;

    cluster.name_server().stop().await;
    // Each of these finds its route due.
    for offset in 2..4 {
        tokio::time::sleep(Duration::from_millis(600)).await;
        assert_eq!(send(&client, message("T", "m")).await.offset, offset);
    }
    proxy.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewed_message_and_an_open_transaction_outlive_their_proxy() {
    let cluster = Cluster::builder().start().await;
    cluster.create_topic(topic("T", "NORMAL"), [0]).await;
    cluster.create_topic(topic("Tx", "TRANSACTION"), [0]).await;
    let admin = cluster.client(0);
    start_at_zero(&admin, "G", "T").await;
    let settings = json!({"defaultInvisibleTimeMills": 1000, "minInvisibleTimeMillsForRecv": 1000});
    let mut proxy = cluster.start_proxy(settings.clone()).await;
    let client = connect(proxy.grpc_addr(), "c1").await;
    let _telemetry = register_push_consumer(&client, "G", "T").await;
    send(&client, message("T", "held")).await;
    let mut half = message("Tx", "half");
    half.system_properties.as_mut().unwrap().message_type = proto::MessageType::Transaction.into();
    let transaction_id = send(&connect(proxy.grpc_addr(), "p1").await, half).await.transaction_id;
    let mut request = proto::ReceiveMessageRequest { auto_renew: true, ..receive_request("bk1", "G", "T") };
    let (_, held) = receive(&client, &request).await;
    assert_eq!(held.len(), 1);
    // The next receive confirms the response, which starts the renewal.
    request.long_polling_timeout = Duration::from_millis(100).try_into().ok();
    assert_eq!(receive(&client, &request).await.0, Code::MessageNotFound);
    proxy.stop().await;

    let mut proxy = cluster.start_proxy(settings.clone()).await;
    let client = connect(proxy.grpc_addr(), "c1").await;
    request.long_polling_timeout = Duration::from_secs(5).try_into().ok();
    assert_eq!(receive(&client, &request).await, (Code::MessageNotFound, Vec::new()));
    assert_eq!(ack(&client, "G", &held[0]).await, Code::Ok);
    let committed = queue_request(RequestCode::QUERY_CONSUMER_OFFSET, "G", "T");
    eventually(async || admin.ok(committed.clone()).await.get("offset") == Some("1")).await;

    assert_eq!(admin.max_offset("Tx", 0).await, 0);
    let commit = proto::EndTransactionRequest {
        topic: resource("Tx"),
        message_id: "half".to_owned(),
        transaction_id,
        resolution: proto::TransactionResolution::Commit.into(),
        ..Default::default()
    };
    let response: proto::EndTransactionResponse = client.unary("EndTransaction", &commit).await.unwrap();
    assert_eq!(code(&response.status), Code::Ok, "{response:?}");
    eventually(async || admin.max_offset("Tx", 0).await == 1).await;
    proxy.stop().await;
    cluster.stop().await;
}
