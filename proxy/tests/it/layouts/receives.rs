//! No message is skipped, and none is late.

use std::collections::BTreeSet;
use std::time::Duration;

use grpc::proto::{self, Code};
use grpc_client::Client;
use serde_json::json;
use test_cluster::requests::delete_group;

use super::site::{Layout, Site, broker_name, two_masters};
use crate::requests::topic;
use crate::sdk::*;

fn attempt(message: &proto::Message) -> Option<i32> {
    message.system_properties.as_ref()?.delivery_attempt
}

/// Receives and acknowledges what a broker has.
async fn drain(client: &Client, broker: usize) -> BTreeSet<String> {
    let request = receive_request(&broker_name(broker), "G", "T");
    let request =
        proto::ReceiveMessageRequest { auto_renew: true, long_polling_timeout: Some(Default::default()), ..request };
    let (_, messages) = receive(client, &request).await;
    for message in &messages {
        assert_eq!(ack(client, "G", message).await, Code::Ok);
    }
    messages.iter().map(body).collect()
}

in_every_layout!(a_group_gets_all_that_was_stored_since_its_creation_on_any_broker);
async fn a_group_gets_all_that_was_stored_since_its_creation_on_any_broker(layout: Layout) {
    let mut site = Site::start(layout, two_masters().key("initPopOffsetByCheckMsgInMem", false), json!({})).await;
    site.create_topic(topic("T", "NORMAL"), site.groups()).await;
    let send = async |site: &Site, bodies: [&str; 3]| {
        for (broker, body) in site.all().flat_map(|broker| bodies.map(|body| (broker, body))) {
            site.client(broker).send("T", 0, "", body).await;
        }
        // Times count in milliseconds.
        tokio::time::sleep(Duration::from_millis(2)).await;
    };
    // The second broker creates the group at its first receive, and gets the time by SYNC_GROUP_CREATION_TIME.
    for bodies in [["a", "b", "c"], ["d", "e", "f"]] {
        send(&site, ["old"; 3]).await;
        site.client(0).create_group("G").await;
        send(&site, bodies).await;
        site.broker(0).kill();
        site.broker(0).start().await;
        site.wait_for_registration("T", 2).await;
        for broker in [1, 0] {
            let client = site.connect(broker, bodies[0]).await;
            site.wait_for_route(&client, "T", 2).await;
            let received =
                site.wait("messages", async || Some(drain(&client, broker).await).filter(|it| !it.is_empty()));
            assert_eq!(received.await, bodies.map(str::to_owned).into(), "broker {broker}");
        }
        for broker in site.all() {
            site.client(broker).ok(delete_group("G")).await;
        }
    }
}

in_every_layout!(a_cancelled_receive_takes_no_message with load balancers);
async fn a_cancelled_receive_takes_no_message(layout: Layout) {
    let (site, client) = Site::with_topic(layout, two_masters(), "NORMAL").await;
    let request = proto::ReceiveMessageRequest { auto_renew: true, ..receive_request("bk2", "G", "T") };
    let mut calls = Vec::new();
    for _ in 0..8 {
        calls.push(client.start("ReceiveMessage", &request).await.unwrap());
    }
    site.wait_for_pops(1, 8).await;
    calls.into_iter().for_each(grpc_client::Call::cancel);
    // A pop that takes a message moves it to the retry topic. Each CANCEL_LONG_POLL takes a moment to arrive.
    let other = site.connect(0, "c2").await;
    for round in 0.. {
        assert!(round < 4, "cancelled receives keep taking messages");
        tokio::time::sleep(Duration::from_millis(200 << round)).await;
        site.client(1).send("T", 0, "", "m").await;
        let (_, messages) = receive(&other, &request).await;
        assert_eq!((attempt(&messages[0]), ack(&other, "G", &messages[0]).await), (Some(1), Code::Ok));
        if messages[0].system_properties.as_ref().unwrap().receipt_handle.as_ref().unwrap().split(' ').nth(4)
            == Some("0")
        {
            break;
        }
    }
}

in_every_layout!(a_simple_consumer_gets_the_message_of_another_broker_while_it_waits with load balancers);
async fn a_simple_consumer_gets_the_message_of_another_broker_while_it_waits(layout: Layout) {
    let (site, client) = Site::with_topic(layout, two_masters(), "NORMAL").await;
    for (waits_on, has_message) in [(0, 1), (1, 0)] {
        let request = receive_request(&broker_name(waits_on), "G", "T");
        let send = async {
            site.wait_for_pops(waits_on, 1).await;
            site.client(has_message).send("T", 0, "", "elsewhere").await;
        };
        let ((status, messages), ()) = tokio::join!(receive(&client, &request), send);
        assert_eq!((status, ack(&client, "G", &messages[0]).await), (Code::Ok, Code::Ok));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unacknowledged_message_returns_without_waiting_for_a_tick_of_the_timer() {
    let builder = two_masters().key("timerPrecisionMs", 3_600_000).key("timerRollWindowSlot", 48);
    let (site, client) = Site::with_topic(Layout::Direct, builder, "NORMAL").await;
    site.client(0).send("T", 0, "", "m").await;
    let request = receive_request("bk1", "G", "T");
    let request =
        proto::ReceiveMessageRequest { invisible_duration: Duration::from_millis(200).try_into().ok(), ..request };
    for expected in 1..=3 {
        assert_eq!(receive(&client, &request).await.1.iter().map(attempt).collect::<Vec<_>>(), [Some(expected)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_route_for_remoting_clients_gets_a_broker_back_before_its_cache_expires() {
    let mut site =
        Site::start(Layout::Proxy, two_masters(), json!({"topicRouteServiceCacheRefreshSeconds": 3600})).await;
    site.create_topic(topic("T", "NORMAL"), site.groups()).await;
    site.broker(1).stop().await;
    let client = site.proxy.as_ref().unwrap().client();
    assert_eq!(client.route("T").await.unwrap().queue_datas.len(), 1);
    site.broker(1).start().await;
    site.wait("both brokers", async || client.route("T").await.filter(|route| route.queue_datas.len() == 2)).await;
}
