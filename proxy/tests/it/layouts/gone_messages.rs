//! A consumer can finish with a message that no longer exists. Push consumers repeat a call that fails.

use std::time::Duration;

use grpc::proto::{self, Code};
use grpc_client::Client;
use remoting::RequestCode;
use serde_json::json;
use test_cluster::requests::{self, create_group, request};

use super::site::{Layout, Site, two_masters};
use crate::requests::topic;
use crate::sdk::*;

const APP: (&str, &str) = ("app", "secret");
const SHORT_TIME: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Removal {
    Purge,
    Deletion,
    Recreation,
    Expiry,
}

async fn remove(site: &Site, name: &str, removal: Removal) {
    let broker = site.client(1);
    match removal {
        Removal::Purge => {
            broker
                .ok(request(RequestCode::PURGE_TOPIC, &[("topic", name), ("dryRun", "false"), ("force", "true")]))
                .await;
        }
        Removal::Deletion => site.delete_topic(name).await,
        Removal::Recreation => {
            site.delete_topic(name).await;
            site.create_topic(topic(name, "NORMAL"), [1]).await;
        }
        Removal::Expiry => {
            site.expire_log(1, site.roll_log(1).await).await;
            site.wait("the first offset", async || (broker.min_offset(name, 0).await > 0).then_some(())).await;
        }
    }
}

/// Returns three messages of the second master that a consumer holds. The group has the name of the topic.
async fn hold(site: &Site, client: &Client, name: &str, auto_renew: bool) -> [proto::Message; 3] {
    for body in ["acknowledged", "failed", "dead"] {
        site.client(1).send(name, 0, "", body).await;
    }
    let request = proto::ReceiveMessageRequest { auto_renew, ..receive_request("bk2", name, name) };
    let received = async || receive(client, &request).await.1.try_into().ok();
    site.wait("three messages", received).await
}

in_every_layout!(each_call_for_a_message_that_is_gone_succeeds);
async fn each_call_for_a_message_that_is_gone_succeeds(layout: Layout) {
    let site = Site::start(layout, two_masters(), json!({})).await;
    let client = site.connect(1, "c1").await;
    for removal in [Removal::Purge, Removal::Deletion, Removal::Recreation, Removal::Expiry] {
        for (is_ordered, is_push) in [(false, false), (false, true), (true, false), (true, true)] {
            let name = &format!("{removal:?}-{is_ordered}-{is_push}");
            site.create_topic(topic(name, "NORMAL"), [1]).await;
            for broker in site.all() {
                site.client(broker).ok(create_group(name, &format!(r#","consumeMessageOrderly":{is_ordered}"#))).await;
            }
            site.client(1).commit_offset(name, name, 0, 0).await;
            let [acknowledged, mut failed, dead] = hold(&site, &client, name, is_push).await;
            remove(&site, name, removal).await;

            assert_eq!(ack(&client, name, &acknowledged).await, Code::Ok, "{name}");
            assert_eq!(
                change_invisible_time(&client, name, &mut failed, Duration::from_secs(600)).await,
                Code::Ok,
                "{name}"
            );
            // The new handle is valid too.
            assert_eq!(change_invisible_time(&client, name, &mut failed, SHORT_TIME).await, Code::Ok, "{name}");
            assert_eq!(forward_to_dead_letter_queue(&client, name, &dead).await, Code::Ok, "{name}");
            assert_eq!(site.client(1).max_offset(&format!("%DLQ%{name}"), 0).await, 0, "{name}");
            if removal != Removal::Deletion {
                site.client(1).send(name, 0, "", "next").await;
                let next = async || {
                    Some(receive(&client, &receive_request("bk2", name, name)).await.1).filter(|it| !it.is_empty())
                };
                assert_eq!(
                    Vec::from_iter(site.wait("the next message", next).await.iter().map(body)),
                    ["next"],
                    "{name}"
                );
            }
        }
    }
}

/// Java's proxy turns each error of these requests into one that all SDKs repeat.
#[tokio::test(flavor = "multi_thread")]
async fn a_remoting_client_finishes_with_a_purged_message_after_a_crash() {
    let mut cluster = two_masters().user(APP, &[("Topic:T", "Sub"), ("Group:G", "Sub")]).start().await;
    cluster.create_topic(topic("T", "NORMAL"), [0]).await;
    let admin = cluster.client(0);
    crate::requests::start_at_zero(&admin, "G", "T").await;
    admin.send("T", 0, "", "purged").await;
    let consumer = admin.as_user(APP.0, APP.1);
    let (_, handle) = consumer.pop(requests::pop("G", "T", 0)).await.remove(0);
    cluster.mqadmin().ok("purge -t T --force").await;
    cluster.broker(0).kill();
    cluster.broker(0).start().await;
    consumer.ok(requests::change_invisible_time("G", "T", &handle, 100)).await;
    consumer.ok(requests::ack("G", "T", &handle)).await;
}
