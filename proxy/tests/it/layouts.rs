//! With two masters, a client sees the same through `mqproxy` and through a broker that forwards.

use grpc::proto::telemetry_command::Command;
use grpc::proto::{self, Code};
use grpc_client::{Call, Client};
use serde_json::json;
use test_cluster::Cluster;
use test_cluster::requests::{create_group, half_message, set};
use test_support::LIMIT;

use crate::requests::{start_at_zero, topic};
use crate::sdk::*;

/// The only server that the client reaches.
#[derive(Clone, Copy, Debug)]
enum Layout {
    Proxy,
    FirstBroker,
}

const LAYOUTS: [Layout; 2] = [Layout::Proxy, Layout::FirstBroker];

/// Starts two masters with the topic `T` and the group `G`, and connects a client.
async fn start(layout: Layout, message_type: &str) -> (Cluster, Client) {
    let builder = Cluster::builder().masters(2).key("transactionCheckInterval", 100).key("transactionTimeOut", 100);
    let builder = builder.key("transactionCheckMax", 1_000_000);
    let mut cluster = match layout {
        Layout::Proxy => builder.proxies(1).proxy_key("topicRouteServiceCacheRefreshSeconds", 1).start().await,
        Layout::FirstBroker => {
            let mut cluster = builder.without_starting_brokers().await;
            cluster.broker(0).enable_proxy(json!({"useEndpointPortFromRequest": true}));
            cluster.start_brokers().await;
            cluster
        }
    };
    cluster.create_topic(topic("T", message_type), cluster.groups()).await;
    for broker in cluster.all() {
        start_at_zero(&cluster.client(broker), "G", "T").await;
    }
    let addr = match layout {
        Layout::Proxy => cluster.proxy(0).grpc_addr(),
        Layout::FirstBroker => cluster.addr(0),
    };
    let client = connect(addr, "c1").await;
    let has_route = async || (query_route(&client, "T").await.message_queues.len() == 2).then_some(());
    cluster.wait("the route with both brokers", has_route).await;
    (cluster, client)
}

/// Receives a message from the second broker as a push consumer, which lives as long as the returned stream.
async fn receive_from_second(cluster: &Cluster, client: &Client) -> (proto::Message, Call) {
    let telemetry = register_push_consumer(client, "G", "T").await;
    cluster.client(1).send("T", 0, "", "held").await;
    let request = proto::ReceiveMessageRequest { auto_renew: true, ..receive_request("bk2", "G", "T") };
    (cluster.wait("the message", async || receive(client, &request).await.1.pop()).await, telemetry)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_broker_of_a_message_decides_whether_it_can_become_a_dead_letter() {
    for layout in LAYOUTS {
        let (cluster, client) = start(layout, "NORMAL").await;
        let (message, _telemetry) = receive_from_second(&cluster, &client).await;
        let second = cluster.client(1);
        second.ok(create_group("G", r#","retryQueueNums":0"#)).await;
        assert_eq!(forward_to_dead_letter_queue(&client, "G", &message).await, Code::Forbidden, "{layout:?}");
        assert_eq!(second.offset("G", "T", 0).await, Some(0), "{layout:?}");

        second.create_group("G").await;
        let is_moved = async || (forward_to_dead_letter_queue(&client, "G", &message).await == Code::Ok).then_some(());
        cluster.wait("the dead letter", is_moved).await;
        assert_eq!(second.bodies("%DLQ%G", 0).await, ["held"], "{layout:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receipt_handle_stays_valid_while_its_broker_is_absent() {
    for layout in LAYOUTS {
        let (mut cluster, client) = start(layout, "NORMAL").await;
        let (message, _telemetry) = receive_from_second(&cluster, &client).await;
        cluster.broker(1).stop().await;
        // The first failure makes the server ask the name server, which no longer lists the broker.
        for _ in 0..3 {
            assert_eq!(ack(&client, "G", &message).await, Code::InternalServerError, "{layout:?}");
            assert_eq!(forward_to_dead_letter_queue(&client, "G", &message).await, Code::InternalServerError);
            tokio::time::sleep(std::time::Duration::from_millis(600)).await;
        }
        cluster.broker(1).start().await;
        let is_final = async || Some(ack(&client, "G", &message).await).filter(|it| *it != Code::InternalServerError);
        assert_eq!(cluster.wait("the acknowledgement", is_final).await, Code::Ok, "{layout:?}");
        let second = cluster.client(1);
        cluster.wait("the consumer offset", async || second.offset("G", "T", 0).await.filter(|it| *it == 1)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_gets_the_transaction_checks_of_a_broker_that_it_has_not_sent_to() {
    for layout in LAYOUTS {
        let (cluster, client) = start(layout, "TRANSACTION").await;
        // The producer group of gRPC clients is the topic.
        let half = half_message("T", "orphan");
        let properties = half.get("properties").unwrap().replace("PGROUP\x01PG", "PGROUP\x01T");
        cluster.client(1).ok(set(half, "properties", properties)).await;
        let mut telemetry = register_producer(&client, "T").await;
        let command = tokio::time::timeout(LIMIT, telemetry.message::<proto::TelemetryCommand>()).await;
        let command = command.unwrap_or_else(|_| panic!("no check: {layout:?}")).unwrap().unwrap().command;
        let Some(Command::RecoverOrphanedTransactionCommand(check)) = command else { panic!("{command:?}") };
        assert_eq!(check.message.unwrap().body, "orphan", "{layout:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn normal_messages_spread_over_all_brokers() {
    for layout in LAYOUTS {
        let (cluster, client) = start(layout, "NORMAL").await;
        for number in 0..20 {
            send(&client, message("T", &number.to_string())).await;
        }
        for broker in cluster.all() {
            assert_eq!(cluster.client(broker).max_offset("T", 0).await, 10, "{layout:?}");
        }
    }
}
