//! A message that kills its consumer takes no healthy message with it into the dead letters.

use std::collections::BTreeSet;
use std::time::Duration;

use grpc::proto::{self, Code};
use grpc_client::Client;
use serde_json::json;
use test_cluster::Cluster;
use test_cluster::requests::{create_group, create_topic};
use test_support::eventually;

use super::site::{Layout, Site};
use crate::sdk::*;

const POISON: &str = "poison";
const RETRY_TOPIC: &str = "%RETRY%G_T";
const LITE_TOPICS: [&str; 2] = ["a", "b"];

/// Starts a broker whose topic `T` has two queues. `settings` are those of the group `G`.
async fn start(layout: Layout, message_type: &str, settings: &str) -> (Site, Client) {
    // With this probability, only the rule for postponed messages lets a pop begin with the retries.
    let builder = Cluster::builder().key("popFromRetryProbability", 0).key("reviveInterval", 50);
    let builder = builder.key("enableLmq", true).key("enableMultiDispatch", true);
    let site = Site::start(layout, builder, json!({})).await;
    site.create_topic(create_topic("T", 2).field("attributes", format!("+message.type={message_type}")), [0]).await;
    site.client(0).ok(create_group("G", settings)).await;
    let client = site.connect(0, "c1").await;
    site.wait_for_route(&client, "T", 2).await;
    (site, client)
}

/// Receives once, with an invisible time of a second.
async fn poll(client: &Client) -> Vec<proto::Message> {
    let request = proto::ReceiveMessageRequest {
        invisible_duration: Duration::from_secs(1).try_into().ok(),
        long_polling_timeout: Duration::from_millis(200).try_into().ok(),
        ..receive_request("bk1", "G", "T")
    };
    receive(client, &request).await.1
}

/// Sends the poison and five healthy messages. The consumer acknowledges nothing of a response with the poison.
async fn only_the_poison_becomes_a_dead_letter(site: &Site, client: &Client, properties: [&str; 2]) {
    let (admin, mut healthy) = (site.client(0), BTreeSet::new());
    for (queue, bodies) in [(0_u8, ["0", POISON, "1"]), (1, ["2", "3", "4"])] {
        for body in bodies {
            admin
                .send("T", i32::from(queue), &format!("UNIQ_KEY={body};{}", properties[usize::from(queue)]), body)
                .await;
            healthy.extend((body != POISON).then(|| body.to_owned()));
        }
    }
    let mut consumed = BTreeSet::new();
    eventually(async || {
        let messages = poll(client).await;
        if messages.iter().all(|message| body(message) != POISON) {
            for message in &messages {
                // On a slow machine the invisible time may be over. The message then returns.
                if ack(client, "G", message).await == Code::Ok {
                    consumed.insert(body(message));
                }
            }
        }
        let dead_letters = admin.max_offset("%DLQ%G", 0).await;
        dead_letters > 1 || dead_letters == 1 && consumed == healthy
    })
    .await;
    assert_eq!(admin.bodies("%DLQ%G", 0).await, [POISON]);
}

in_every_layout!(concurrent_messages_survive: direct Direct, proxy Proxy);
async fn concurrent_messages_survive(layout: Layout) {
    let (site, client) = start(layout, "NORMAL", r#","retryMaxTimes":2"#).await;
    only_the_poison_becomes_a_dead_letter(&site, &client, [""; 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ordered_messages_survive() {
    let (site, client) = start(Layout::Direct, "FIFO", r#","retryMaxTimes":2,"consumeMessageOrderly":true"#).await;
    only_the_poison_becomes_a_dead_letter(&site, &client, ["__SHARDINGKEY=a", "__SHARDINGKEY=b"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_messages_of_lite_topics_survive() {
    let settings = r#","retryMaxTimes":2,"attributes":{"+lite.bind.topic":"T"}"#;
    let (site, client) = start(Layout::Direct, "LITE", settings).await;
    let request = proto::SyncLiteSubscriptionRequest {
        action: proto::LiteSubscriptionAction::CompleteAdd.into(),
        topic: resource("T"),
        group: resource("G"),
        lite_topic_set: LITE_TOPICS.map(str::to_owned).into(),
        ..Default::default()
    };
    let response: proto::SyncLiteSubscriptionResponse = client.unary("SyncLiteSubscription", &request).await.unwrap();
    assert_eq!(code(&response.status), Code::Ok);
    let properties = LITE_TOPICS.map(|name| format!("__LITE_TOPIC={name}"));
    only_the_poison_becomes_a_dead_letter(&site, &client, properties.each_ref().map(String::as_str)).await;
}

/// Returns a broker and its client after the poison has failed once, and waits in the retry topic.
async fn start_with_returned_poison() -> (Site, Client) {
    let (site, client) = start(Layout::Direct, "NORMAL", r#","retryMaxTimes":1"#).await;
    site.client(0).send("T", 0, "", POISON).await;
    eventually(async || !poll(&client).await.is_empty()).await;
    site.client(0).wait_for_offset(RETRY_TOPIC, 0, 1).await;
    (site, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn new_messages_postpone_a_retry_only_once() {
    let (site, client) = start_with_returned_poison().await;
    for (end, expected) in [(2, "new"), (3, POISON)] {
        site.client(0).send("T", 0, "", "new").await;
        site.client(0).wait_for_offset("T", 0, end).await;
        assert_eq!(Vec::from_iter(poll(&client).await.iter().map(body)), [expected]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_skip_of_the_retry_topic_removes_the_poison() {
    let (site, client) = start_with_returned_poison().await;
    let skip = format!("skipAccumulatedMessage -g G -t {RETRY_TOPIC}");
    eventually(async || site.mqadmin().run(&skip).await.code == 0).await;
    assert!(poll(&client).await.is_empty());
    assert_eq!(site.client(0).offset("G", RETRY_TOPIC, 0).await, Some(1));
}
