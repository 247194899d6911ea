//! A message group or a lite topic keeps its queue.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::process::Stdio;
use std::time::{Duration, Instant};

use grpc::proto::{self, Code};
use grpc_client::Client;
use remoting::Command;
use remoting::sharding::{QueueLayout, queue_of_sharding_key};
use serde_json::json;
use test_cluster::requests::{create_topic, delete_topic};
use test_cluster::{Cluster, Fault};
use test_support::http_get;

use super::site::{Layout, Site, broker_name, two_masters};
use crate::requests::wipe_write_permission;
use crate::sdk::*;

const QUEUES_PER_BROKER: usize = 4;
const KEY_COUNT: usize = 24;

fn fifo_topic(attributes: &str) -> Command {
    create_topic("T", QUEUES_PER_BROKER as i32).field("attributes", format!("+message.type=FIFO{attributes}"))
}

fn keys() -> impl Iterator<Item = String> {
    (0..KEY_COUNT).map(|key| format!("key-{key}"))
}

/// The broker and the queue id that Java's proxy chooses with both brokers up.
fn home(key: &str) -> (usize, usize) {
    let index = queue_of_sharding_key(key, 2 * QUEUES_PER_BROKER);
    (index / QUEUES_PER_BROKER, index % QUEUES_PER_BROKER)
}

/// The queues that have messages of each key, which is their body.
async fn queues_by_key(site: &Site, topic: &str) -> BTreeMap<String, BTreeSet<(usize, usize)>> {
    let mut queues = BTreeMap::<_, BTreeSet<_>>::new();
    for (group, id) in site.groups().flat_map(|group| (0..QUEUES_PER_BROKER).map(move |id| (group, id))) {
        for key in site.client(site.master_of(group).await).bodies(topic, id as i32).await {
            queues.entry(key).or_default().insert((group, id));
        }
    }
    queues
}

async fn assert_at_home(site: &Site, topic: &str) {
    assert_eq!(queues_by_key(site, topic).await, keys().map(|key| (key.clone(), [home(&key)].into())).collect());
}

/// Sends each key. Those of the second broker must be rejected, with its name and the remedy.
async fn send_without_second(site: &Site, client: &Client, message: fn(&str) -> proto::Message) {
    for key in keys() {
        if home(&key).0 == 0 {
            site.send_eventually(client, message(&key)).await;
            continue;
        }
        let is_explained = async || {
            let status = try_send(client, message(&key)).await.status.unwrap();
            assert!(matches!(status.code(), Code::InternalServerError | Code::TopicNotFound), "{key}: {status:?}");
            status.message.contains("order.failover.brokers=bk2").then_some(())
        };
        site.wait("the name of the absent broker", is_explained).await;
    }
}

async fn send_all(site: &Site, client: &Client, message: fn(&str) -> proto::Message) {
    for key in keys() {
        site.send_eventually(client, message(&key)).await;
    }
}

fn fifo(key: &str) -> proto::Message {
    fifo_message("T", key, key)
}

in_every_layout!(no_key_moves_during_outages_and_restarts with load balancers);
async fn no_key_moves_during_outages_and_restarts(layout: Layout) {
    let builder = two_masters().key("enableLmq", true).key("enableMultiDispatch", true);
    let mut site = Site::start(layout, builder, json!({})).await;
    site.create_topic(fifo_topic(""), site.groups()).await;
    site.create_topic(
        create_topic("L", QUEUES_PER_BROKER as i32).field("attributes", "+message.type=LITE"),
        site.groups(),
    )
    .await;
    let kinds: [fn(&str) -> proto::Message; 2] = [fifo, |key| lite_message("L", key, key)];
    let client = site.connect(0, "c1").await;
    for (topic, kind) in ["T", "L"].into_iter().zip(kinds) {
        site.wait_for_route(&client, topic, 2 * QUEUES_PER_BROKER).await;
        send_all(&site, &client, kind).await;
    }

    site.name_server_client().ok(wipe_write_permission("bk2")).await;
    site.wait_for_route(&client, "T", QUEUES_PER_BROKER).await;
    send_without_second(&site, &client, fifo).await;

    site.broker(1).kill();
    send_without_second(&site, &client, fifo).await;
    // No server that has seen the second broker is left.
    site.broker(0).kill();
    site.name_server().restart().await;
    if let Some(proxy) = &mut site.proxy {
        proxy.kill();
        proxy.start().await;
    }
    site.broker(0).start().await;
    let client = site.connect(0, "c1").await;
    for kind in kinds {
        send_without_second(&site, &client, kind).await;
    }

    site.broker(1).start().await;
    site.name_server().restart().await;
    for (topic, kind) in ["T", "L"].into_iter().zip(kinds) {
        send_all(&site, &client, kind).await;
        assert_at_home(&site, topic).await;
    }
}

in_every_layout!(the_attribute_moves_only_the_keys_of_the_absent_broker);
async fn the_attribute_moves_only_the_keys_of_the_absent_broker(layout: Layout) {
    let mut site = Site::start(layout, two_masters(), json!({})).await;
    site.create_topic(fifo_topic(""), site.groups()).await;
    let client = site.connect(0, "c1").await;
    site.wait_for_route(&client, "T", 2 * QUEUES_PER_BROKER).await;
    send_all(&site, &client, fifo).await;
    site.broker(1).stop().await;
    site.client(0).ok(fifo_topic(",+order.failover.brokers=bk2")).await;
    send_all(&site, &client, fifo).await;
    site.broker(1).start().await;
    for (key, queues) in queues_by_key(&site, "T").await {
        assert!(queues.contains(&home(&key)) && queues.len() == 1 + home(&key).0, "{key}: {queues:?}");
    }
}

in_every_layout!(no_send_fails_or_moves_before_a_broker_has_registered_with_a_restarted_name_server);
async fn no_send_fails_or_moves_before_a_broker_has_registered_with_a_restarted_name_server(layout: Layout) {
    let mut site = Site::start(layout, two_masters(), json!({})).await;
    site.create_topic(fifo_topic(",+order.failover.brokers=*"), site.groups()).await;
    let client = site.connect(0, "c1").await;
    site.wait_for_route(&client, "T", 2 * QUEUES_PER_BROKER).await;
    send_all(&site, &client, fifo).await;
    let unused = test_support::free_port();
    site.client(1).update_config("namesrvAddr", &format!("127.0.0.1:{}", unused.number())).await;
    site.name_server().restart().await;
    site.wait_for_registration("T", 1).await;
    // The routes are cached for a second.
    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(3) {
        for key in keys() {
            assert_eq!(code(&try_send(&client, fifo(&key)).await.status), Code::Ok, "{key}");
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    site.client(1).update_config("namesrvAddr", site.name_server().addr()).await;
    assert_at_home(&site, "T").await;
}

in_every_layout!(a_broker_leaves_the_layout_with_its_topic);
async fn a_broker_leaves_the_layout_with_its_topic(layout: Layout) {
    let mut site = Site::start(layout, two_masters(), json!({})).await;
    let client = site.connect(0, "c1").await;
    for is_deleted_everywhere in [false, true] {
        site.create_topic(fifo_topic(""), site.groups()).await;
        site.wait_for_route(&client, "T", 2 * QUEUES_PER_BROKER).await;
        send_all(&site, &client, fifo).await;
        if is_deleted_everywhere {
            site.delete_topic("T").await;
            site.broker(1).stop().await;
            site.create_topic(fifo_topic(""), [0]).await;
        } else {
            site.client(1).ok(delete_topic("T")).await;
            site.broker(1).restart().await;
        }
        site.wait_for_route(&client, "T", QUEUES_PER_BROKER).await;
        send_all(&site, &client, fifo).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_learn_a_new_layout_without_a_send_and_a_new_master_has_it() {
    let mut site = Site::start(Layout::Proxy, two_masters().replicas(3).controllers(1), json!({})).await;
    site.create_topic(fifo_topic(""), site.groups()).await;
    let master = site.client(site.master_of(0).await);
    // GET_QUEUE_LAYOUT without a body makes the broker ask nobody.
    let has_both = async || {
        let layout = QueueLayout::of_responses([master.call(QueueLayout::request("T", None)).await])?;
        (layout.brokers().count() == 2).then_some(())
    };
    site.wait("the layout", has_both).await;
    // Its response waits until the replicas have all earlier changes.
    master.create_group("G").await;
    site.members(1).for_each(|broker| site.broker(broker).kill());
    site.fail_over_group(0, Fault::Kill).await;
    send_without_second(&site, &site.connect(0, "c1").await, fifo).await;
    let replica = site.members(0).find(|broker| site.broker(*broker).is_running()).unwrap();
    send_without_second(&site, &connect(site.addr(replica), "c1").await, fifo).await;
}

/// Waits until each of the running `masters` has saved a layout with these numbers of queues.
async fn wait_for_layouts(cluster: &Cluster, masters: impl Iterator<Item = usize>, queues: &[i32]) {
    let expected =
        BTreeMap::from_iter(queues.iter().enumerate().map(|(broker, queues)| (broker_name(broker), *queues)));
    for master in masters {
        let has_layout = async || {
            let text = std::fs::read(cluster.store(master).join("config/queueLayouts.json")).ok()?;
            let file: serde_json::Value = serde_json::from_slice(&text).ok()?;
            let layout: QueueLayout = serde_json::from_value(file["topics"]["T"]["layout"].clone()).ok()?;
            let saved = BTreeMap::from_iter(layout.brokers().map(|(name, queues)| (name.to_owned(), queues)));
            (saved == expected).then_some(())
        };
        cluster.wait(&format!("the layout {queues:?} on {}", broker_name(master)), has_layout).await;
    }
}

/// The number of GET_QUEUE_LAYOUT requests that all brokers together have served.
async fn layout_requests(cluster: &Cluster) -> usize {
    let mut count = 0;
    for broker in cluster.all() {
        let (_, text) = http_get(cluster.metrics_port(broker), "/metrics").await;
        let series = text.lines().filter(|line| line.starts_with("rocketmq_rpc_latency_milliseconds_count"));
        let values = series.filter(|line| line.contains("get_queue_layout")).filter_map(|line| line.rsplit(' ').next());
        count += values.map(|value| value.parse::<usize>().unwrap()).sum::<usize>();
    }
    count
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_the_layout_costs_each_master_few_requests() {
    const MASTER_COUNT: usize = 16;
    let cluster = Cluster::builder().masters(MASTER_COUNT).key("metricsExporterType", "PROM").start().await;
    let mut queues = [QUEUES_PER_BROKER as i32; MASTER_COUNT];
    cluster.create_topic(fifo_topic(""), cluster.groups()).await;
    wait_for_layouts(&cluster, cluster.all(), &queues).await;
    let before = layout_requests(&cluster).await;
    // The first master is the coordinator.
    let changed = [0, 8, 3, 7];
    for master in changed {
        queues[master] += 1;
        cluster.client(master).ok(create_topic("T", queues[master]).field("attributes", "+message.type=FIFO")).await;
        wait_for_layouts(&cluster, cluster.all(), &queues).await;
    }
    let per_master = (layout_requests(&cluster).await - before) / changed.len() / MASTER_COUNT;
    println!("the creation took {before} requests, and a change {per_master} for each master");
    // If each master asked all others, it would send at least 15 requests.
    assert!((1..12).contains(&per_master), "{per_master}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_layout_spreads_without_its_coordinator_and_keeps_the_absent_brokers() {
    let mut cluster = Cluster::builder().masters(5).start().await;
    cluster.create_topic(fifo_topic(""), 0..3).await;
    wait_for_layouts(&cluster, 0..3, &[4, 4, 4]).await;
    // A frozen coordinator stays in the route.
    cluster.broker(0).freeze();
    cluster.client(3).ok(fifo_topic("")).await;
    wait_for_layouts(&cluster, 1..4, &[4, 4, 4, 4]).await;
    cluster.broker(0).kill();
    cluster.client(4).ok(fifo_topic("")).await;
    wait_for_layouts(&cluster, 1..5, &[4, 4, 4, 4, 4]).await;
    cluster.broker(0).start().await;
    cluster.client(2).ok(create_topic("T", 2).field("attributes", "+message.type=FIFO")).await;
    wait_for_layouts(&cluster, 0..5, &[4, 4, 2, 4, 4]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_has_never_reached_a_name_server_rejects_ordered_messages() {
    let mut site = Site::start(Layout::Direct, two_masters(), json!({})).await;
    site.name_server().stop().await;
    site.client(0).ok(fifo_topic("")).await;
    let client = site.connect(0, "c1").await;
    let status = try_send(&client, fifo("key")).await.status.unwrap();
    assert!(status.code() == Code::InternalServerError && status.message.contains("name server"), "{status:?}");
    site.name_server().start().await;
    site.send_eventually(&client, fifo("key")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mqadmin_chooses_the_same_queues_for_a_user_who_may_only_publish() {
    let mut site = Site::start(Layout::Direct, two_masters().authentication(), json!({})).await;
    site.create_topic(fifo_topic(""), site.groups()).await;
    for broker in site.all() {
        site.client(broker).create_user(("app", "secret"), &[("Topic:T", "Pub")]).await;
    }
    let name_server = site.name_server().addr().to_string();
    let produce = |keys: Vec<String>| {
        let mut command = std::process::Command::new(test_support::binary("mqadmin"));
        command.args(["produce", "-n", &name_server, "-t", "T", "--input", "json"]);
        command.env("ROCKETMQ_ACCESS_KEY", "app").env("ROCKETMQ_SECRET_KEY", "secret");
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut input = process.stdin.take().unwrap();
        keys.iter().for_each(|key| writeln!(input, "{}", json!({"body": key, "messageGroup": key})).unwrap());
        drop(input);
        process.wait_with_output().unwrap()
    };
    let output = produce(keys().collect());
    assert!(output.status.success(), "{output:?}");
    site.broker(1).stop().await;
    assert!(produce(keys().filter(|key| home(key).0 == 0).collect()).status.success());
    let output = produce(keys().filter(|key| home(key).0 == 1).take(1).collect());
    assert!(String::from_utf8_lossy(&output.stderr).contains("order.failover.brokers=bk2"), "{output:?}");
    site.broker(1).start().await;
    assert_at_home(&site, "T").await;
}
