//! The broker that has a message decides about it.

use std::time::Duration;

use grpc::proto::telemetry_command::Command;
use grpc::proto::{self, Code};
use grpc_client::{Call, Client};
use test_cluster::requests::{create_group, half_message, set};
use test_support::LIMIT;

use super::site::{Layout, Site, two_masters};
use crate::requests::wipe_write_permission;
use crate::sdk::*;

/// Receives a message from the second broker as a push consumer, which lives as long as the returned stream.
async fn receive_from_second(site: &Site, client: &Client) -> (proto::Message, Call) {
    let telemetry = register_push_consumer(client, "G", "T").await;
    site.client(1).send("T", 0, "", "held").await;
    let request = proto::ReceiveMessageRequest { auto_renew: true, ..receive_request("bk2", "G", "T") };
    (site.wait("the message", async || receive(client, &request).await.1.pop()).await, telemetry)
}

in_every_layout!(the_broker_of_a_message_decides_whether_it_can_become_a_dead_letter);
async fn the_broker_of_a_message_decides_whether_it_can_become_a_dead_letter(layout: Layout) {
    let (site, client) = Site::with_topic(layout, two_masters(), "NORMAL").await;
    let (message, _telemetry) = receive_from_second(&site, &client).await;
    let second = site.client(1);
    second.ok(create_group("G", r#","retryQueueNums":0"#)).await;
    assert_eq!(forward_to_dead_letter_queue(&client, "G", &message).await, Code::Forbidden);
    assert_eq!(second.offset("G", "T", 0).await, Some(0));

    second.create_group("G").await;
    let is_moved = async || (forward_to_dead_letter_queue(&client, "G", &message).await == Code::Ok).then_some(());
    site.wait("the dead letter", is_moved).await;
    assert_eq!(second.bodies("%DLQ%G", 0).await, ["held"]);
}

in_every_layout!(a_receipt_handle_stays_valid_while_its_broker_is_absent);
async fn a_receipt_handle_stays_valid_while_its_broker_is_absent(layout: Layout) {
    let (mut site, client) = Site::with_topic(layout, two_masters(), "NORMAL").await;
    let (message, _telemetry) = receive_from_second(&site, &client).await;
    site.broker(1).stop().await;
    // The first failure makes the server ask the name server, which no longer lists the broker.
    for _ in 0..3 {
        assert_eq!(ack(&client, "G", &message).await, Code::InternalServerError);
        assert_eq!(forward_to_dead_letter_queue(&client, "G", &message).await, Code::InternalServerError);
        tokio::time::sleep(Duration::from_millis(600)).await;
    }
    site.broker(1).start().await;
    let is_final = async || Some(ack(&client, "G", &message).await).filter(|it| *it != Code::InternalServerError);
    assert_eq!(site.wait("the acknowledgement", is_final).await, Code::Ok);
    let second = site.client(1);
    site.wait("the consumer offset", async || second.offset("G", "T", 0).await.filter(|it| *it == 1)).await;
}

// A direct client registers with each broker itself.
in_every_layout!(a_producer_gets_the_checks_of_a_broker_that_it_has_not_sent_to: first_broker FirstBroker, proxy Proxy);
async fn a_producer_gets_the_checks_of_a_broker_that_it_has_not_sent_to(layout: Layout) {
    let builder = two_masters().key("transactionCheckInterval", 100).key("transactionTimeOut", 100);
    let (site, client) = Site::with_topic(layout, builder.key("transactionCheckMax", 1_000_000), "TRANSACTION").await;
    // The producer group of gRPC clients is the topic.
    let half = half_message("T", "orphan");
    let properties = half.get("properties").unwrap().replace("PGROUP\x01PG", "PGROUP\x01T");
    site.client(1).ok(set(half, "properties", properties)).await;
    let mut telemetry = register_producer(&client, "T").await;
    let command = tokio::time::timeout(LIMIT, telemetry.message::<proto::TelemetryCommand>()).await;
    let command = command.expect("a check").unwrap().unwrap().command;
    let Some(Command::RecoverOrphanedTransactionCommand(check)) = command else { panic!("{command:?}") };
    assert_eq!(check.message.unwrap().body, "orphan");
}

in_every_layout!(normal_messages_spread_over_all_brokers);
async fn normal_messages_spread_over_all_brokers(layout: Layout) {
    let (site, first) = Site::with_topic(layout, two_masters(), "NORMAL").await;
    let clients = [first, site.connect(1, "c1").await];
    for number in 0..20 {
        send(&clients[number % 2], message("T", &number.to_string())).await;
    }
    for broker in site.all() {
        assert_eq!(site.client(broker).max_offset("T", 0).await, 10);
    }
}

in_every_layout!(a_broker_without_write_permission_at_the_name_server_gets_no_messages);
async fn a_broker_without_write_permission_at_the_name_server_gets_no_messages(layout: Layout) {
    let (site, client) = Site::with_topic(layout, two_masters(), "NORMAL").await;
    site.name_server_client().ok(wipe_write_permission("bk1")).await;
    site.wait_for_route(&client, "T", 1).await;
    for number in 0..10 {
        send(&client, message("T", &number.to_string())).await;
    }
    assert_eq!((site.client(0).max_offset("T", 0).await, site.client(1).max_offset("T", 0).await), (0, 10));
}
