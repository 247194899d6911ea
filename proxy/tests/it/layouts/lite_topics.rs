//! Lite topics on two brokers, across restarts.

use std::collections::{BTreeMap, BTreeSet};

use grpc::proto::{self, Code};
use grpc_client::Client;
use remoting::RequestCode;
use serde_json::json;
use test_cluster::Builder;
use test_cluster::requests::{create_group, create_topic, message, request};
use test_support::http_get;

use super::site::{Layout, Site, broker_name, two_masters};
use crate::requests::wipe_write_permission;
use crate::sdk::*;

const WRITER: (&str, &str) = ("writer", "secret");
const READER: (&str, &str) = ("reader", "secret");
/// With so many LMQs, a broker keeps further lite topics in its database.
const IN_FILES: usize = 1000;
const DATABASE: &str = "consumequeue/run store-ctl export first (lite topics)/queues.redb";
const TOPIC_COUNT: usize = 16;

fn names() -> Vec<String> {
    (0..TOPIC_COUNT).map(|number| format!("n{number}")).collect()
}

/// The parent `L` with the group `G`. Another parent has all lite topics that get files.
async fn start(layout: Layout) -> Site {
    let builder = two_masters().key("enableLmq", true).key("enableMultiDispatch", true);
    let builder = builder.key("mappedFileSizeConsumeQueue", 6000).key("metricsExporterType", "PROM");
    let site = Site::start(layout, builder.authentication(), json!({})).await;
    for parent in ["L", "Other"] {
        site.create_topic(create_topic(parent, 1).field("attributes", "+message.type=LITE"), site.groups()).await;
    }
    for client in site.all().map(|broker| site.client(broker)) {
        client.create_user(WRITER, &[("Topic:L", "Pub")]).await;
        client.create_user(READER, &[("Topic:L", "Sub"), ("Group:G", "Sub")]).await;
        client.ok(create_group("G", r#","attributes":{"+lite.bind.topic":"L"}"#)).await;
        for number in 0..IN_FILES {
            client.ok(message("Other", 0, &format!("__LITE_TOPIC={number}"), "m")).await;
        }
    }
    site
}

async fn connect_as(site: &Site, broker: usize, (user, password): (&str, &str)) -> Client {
    site.connect(broker, user).await.with_credentials(user, password)
}

async fn subscribe(client: &Client) -> Code {
    let request = proto::SyncLiteSubscriptionRequest {
        action: proto::LiteSubscriptionAction::CompleteAdd.into(),
        topic: resource("L"),
        group: resource("G"),
        lite_topic_set: names(),
        ..Default::default()
    };
    code(&client.unary::<proto::SyncLiteSubscriptionResponse>("SyncLiteSubscription", &request).await.unwrap().status)
}

async fn send_to_each(site: &Site, body: &str) {
    let writer = connect_as(site, 0, WRITER).await;
    site.wait_for_route(&writer, "L", 2).await;
    for name in names() {
        site.send_eventually(&writer, lite_message("L", &name, body)).await;
    }
}

/// Receives and acknowledges so many messages. Returns the broker, offset and body of each, by lite topic.
async fn consume(site: &Site, count: usize) -> BTreeMap<String, Vec<(usize, i64, String)>> {
    let mut all = BTreeMap::<String, Vec<_>>::new();
    let readers = [connect_as(site, 0, READER).await, connect_as(site, 1, READER).await];
    let receive_some = async || {
        for (broker, reader) in readers.iter().enumerate() {
            (subscribe(reader).await == Code::Ok).then_some(())?;
            let mut request = receive_request(&broker_name(broker), "G", "L");
            request.long_polling_timeout = Some(Default::default());
            for message in receive(reader, &request).await.1 {
                assert_eq!(ack(reader, "G", &message).await, Code::Ok);
                let properties = message.system_properties.as_ref().unwrap();
                let received = (broker, properties.queue_offset(), body(&message));
                all.entry(properties.lite_topic().to_owned()).or_default().push(received);
            }
        }
        (all.values().flatten().count() >= count).then_some(())
    };
    site.wait("the messages", receive_some).await;
    all
}

in_every_layout!(they_keep_their_broker_order_and_offsets_across_restarts_and_a_lost_database:
    #[ignore = "slow"] direct Direct, #[ignore = "slow"] first_broker FirstBroker, proxy Proxy);
async fn they_keep_their_broker_order_and_offsets_across_restarts_and_a_lost_database(layout: Layout) {
    let mut site = start(layout).await;
    for body in ["0", "1"] {
        send_to_each(&site, body).await;
    }
    let (writer, reader) = (connect_as(&site, 0, WRITER).await, connect_as(&site, 0, READER).await);
    for (client, parent) in [(&reader, "L"), (&writer, "Other")] {
        assert_eq!(code(&try_send(client, lite_message(parent, "n0", "denied")).await.status), Code::Unauthorized);
    }
    assert_eq!(subscribe(&writer).await, Code::Unauthorized);
    let first = consume(&site, 2 * TOPIC_COUNT).await;
    let expected = |offsets: &[i64]| -> BTreeMap<_, Vec<_>> {
        let messages = |name: &String| offsets.iter().map(|at| (first[name][0].0, *at, at.to_string())).collect();
        names().iter().map(|name| (name.clone(), messages(name))).collect()
    };
    assert_eq!(first, expected(&[0, 1]));
    assert!(site.all().all(|broker| first.values().any(|messages| messages[0].0 == broker)));

    send_to_each(&site, "2").await;
    for broker in site.all() {
        site.broker(broker).stop().await;
        let has_files = |name: &String| site.store(broker).join(format!("consumequeue/%LMQ%$L${name}")).exists();
        assert!(site.store(broker).join(DATABASE).exists() && !names().iter().any(has_files));
    }
    std::fs::remove_file(site.store(1).join(DATABASE)).unwrap();
    site.start_brokers().await;
    send_to_each(&site, "3").await;
    assert_eq!(consume(&site, 2 * TOPIC_COUNT).await, expected(&[2, 3]));
    for (broker, findings) in [(0, " 0"), (1, " 1")] {
        let (_, page) = http_get(site.metrics_port(broker), "/metrics").await;
        let is_found =
            |line: &&str| line.starts_with("rocketmq_storage_corruptions_total{") && line.contains("\"consumequeue\"");
        assert!(page.lines().find(is_found).is_some_and(|line| line.ends_with(findings)), "{page}");
    }

    // Only one broker has it.
    site.mqadmin().ok("resetOffsetByTime -c C1 -g G -t %LMQ%$L$n3 -s 0").await;
    assert_eq!(Vec::from_iter(consume(&site, 4).await), [("n3".to_owned(), expected(&[0, 1, 2, 3])["n3"].clone())]);
    for (topic, error) in [("%LMQ%$L$missing", "no broker has the lite topic"), ("L", "G is a lite group")] {
        let output = site.mqadmin().exits(1, &format!("resetOffsetByTime -c C1 -g G -t {topic} -s 0")).await;
        assert!(output.stderr.contains(error), "{}", output.stderr);
    }
}

/// Starts a proxy and brokers that have only the group `G`.
async fn start_with_group(builder: Builder) -> Site {
    let builder = builder.key("enableLmq", true).key("enableMultiDispatch", true);
    let site = Site::start(Layout::Proxy, builder, json!({})).await;
    for broker in site.all() {
        site.client(broker).ok(create_group("G", r#","attributes":{"+lite.bind.topic":"L"}"#)).await;
    }
    site
}

/// Waits for a message of each lite topic, without repeating the subscription.
async fn receive_from_each(site: &Site, client: &Client) {
    let mut missing = BTreeSet::from_iter(names());
    let receive_some = async || {
        for broker in site.all() {
            let mut request = receive_request(&broker_name(broker), "G", "L");
            request.long_polling_timeout = Some(Default::default());
            for message in receive(client, &request).await.1 {
                missing.remove(&body(&message));
            }
        }
        missing.is_empty().then_some(())
    };
    site.wait("a message of each lite topic", receive_some).await;
}

/// The first broker leaves some subscriptions to the second. So it must not get their messages while the second restarts.
#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_keeps_its_broker_through_a_restart_before_the_first_send() {
    // The brokers cannot tell each other of the topic, which they would otherwise do within a moment.
    let mut site = start_with_group(two_masters().key("haAddresses", "127.0.0.2")).await;
    let parent = create_topic("L", 1).field("attributes", "+message.type=LITE");
    site.create_topic(parent.clone(), [0]).await;
    let has_layout = async || site.store(0).join("config/queueLayouts.json").exists().then_some(());
    site.wait("the layout of the first broker", has_layout).await;
    site.create_topic(parent, [1]).await;
    let client = site.connect(0, "c1").await;
    site.wait_for_route(&client, "L", 2).await;
    assert_eq!(subscribe(&client).await, Code::Ok);

    site.broker(1).stop().await;
    site.wait_for_route(&client, "L", 1).await;
    let mut rejected = Vec::new();
    for name in names() {
        if code(&try_send(&client, lite_message("L", &name, &name)).await.status) != Code::Ok {
            rejected.push(name);
        }
    }
    assert!(!rejected.is_empty(), "the first broker has taken the lite topics of the second");
    site.broker(1).start().await;
    for name in rejected {
        site.send_eventually(&client, lite_message("L", &name, &name)).await;
    }
    receive_from_each(&site, &client).await;
}

/// A restarted broker serves clients before it has registered, so the route that it caches may not have its queues. The
/// test gets such a route from a name server that has wiped the broker's write permission.
#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_broker_accepts_its_subscriptions_although_its_route_lacks_it() {
    let mut site = start_with_group(two_masters()).await;
    // With this attribute the saved queue layout does not make up for the route.
    let parent = create_topic("L", 1).field("attributes", "+message.type=LITE,+order.failover.brokers=*");
    site.create_topic(parent, site.groups()).await;
    let client = site.connect(0, "c1").await;
    site.wait_for_route(&client, "L", 2).await;
    assert_eq!(subscribe(&client).await, Code::Ok);

    site.proxy.as_mut().unwrap().freeze();
    site.broker(1).restart().await;
    let (name_server, restarted) = (site.name_server_client(), site.client(1));
    name_server.ok(wipe_write_permission("bk2")).await;
    restarted.ok(request(RequestCode::GET_LITE_TOPIC_INFO, &[("parentTopic", "L"), ("liteTopic", "n0")])).await;
    name_server.ok(request(RequestCode::ADD_WRITE_PERM_OF_BROKER, &[("brokerName", "bk2")])).await;
    site.proxy.as_mut().unwrap().resume();
    // The proxy repeats the heartbeat and then the subscription. A send would create the lite topic's queue first.
    let client_info = [("parentTopic", "L"), ("group", "G"), ("clientId", "c1")];
    let has_subscription = async || {
        let info = restarted.call(request(RequestCode::GET_LITE_CLIENT_INFO, &client_info)).await;
        let info: serde_json::Value = serde_json::from_slice(&info.body).ok()?;
        (info["liteTopicCount"].as_i64()? > 0).then_some(())
    };
    site.wait("the restored subscription", has_subscription).await;

    site.wait_for_route(&client, "L", 2).await;
    for name in names() {
        site.send_eventually(&client, lite_message("L", &name, &name)).await;
    }
    receive_from_each(&site, &client).await;
}
