//! The wall clock of one broker steps forward or back.

use std::time::{Duration, Instant};

use test_cluster::{Builder, Cluster};
use test_support::eventually;

use crate::common::lite;
use crate::locks::lock;

const HOUR: i64 = 3_600_000;
const LEVELS: &str = "messageDelayLevel=1s 2h";
const LITE_TOPICS: &str = "enableLmq=true\nenableMultiDispatch=true\nminLiteTTl=0\nliteTtlCheckInterval=20";

async fn start(builder: Builder) -> Cluster {
    let mut cluster = builder.without_starting_brokers().await;
    cluster.all().for_each(|broker| cluster.broker(broker).set_clock_offset(0));
    cluster.start_brokers().await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_forward_frees_no_queue_lock() {
    let mut cluster = start(Cluster::builder()).await;
    let client = cluster.client(0);
    client.create_topic("T", 2).await;
    assert_eq!(lock(&client, "A", &[0]).await, [0]);
    cluster.broker(0).set_clock_offset(HOUR);
    assert_eq!(lock(&client, "B", &[0, 1]).await, [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn delay_levels_keep_their_duration_after_a_step_back_and_a_failover() {
    let mut cluster = start(Cluster::replica_group().replicas(2).keys(LEVELS)).await;
    let (master, client) = (cluster.master().await, cluster.master_client().await);
    client.create_topic("T", 1).await;
    client.send("T", 0, "DELAY=2", "in two hours").await;
    let sent_at = Instant::now();
    client.send("T", 0, "DELAY=1", "before").await;
    cluster.all().for_each(|broker| cluster.broker(broker).set_clock_offset(-8 * HOUR));
    client.send("T", 0, "DELAY=1", "after").await;
    client.wait_for_offset("T", 0, 2).await;
    assert!(sent_at.elapsed() >= Duration::from_secs(1));

    cluster.elect(1 - master).await;
    cluster.wait_until_all_in_sync().await;
    let client = cluster.master_client().await;
    client.send("T", 0, "DELAY=1", "elected").await;
    client.wait_for_offset("T", 0, 3).await;
    assert_eq!(client.bodies("T", 0).await, ["before", "after", "elected"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_expires_lite_topics_by_the_clock_of_its_master() {
    let mut cluster = start(Cluster::replica_group().replicas(2).keys(LITE_TOPICS)).await;
    let (master, client) = (cluster.master().await, cluster.master_client().await);
    let replica = 1 - master;
    client.ok(lite::create_parent(60)).await;
    client.ok(lite::create_group("G", &[("lite.sub.wildcard", "true")])).await;
    lite::send_to_each(&client, 0..2, "old").await;
    lite::consume_wildcard(&client, "G", 2).await;
    cluster.broker(master).set_clock_offset(2 * HOUR);
    eventually(async || lite::count(&client).await == 0).await;
    // The replica still has the expired lite topic 1 when its name is used again.
    lite::send_to_each(&client, 1..3, "new").await;
    cluster.wait_for_equal_logs(&[master, replica]).await;

    cluster.broker(replica).set_clock_offset(10 * HOUR);
    eventually(async || cluster.log(replica).contains("lite topics have expired")).await;
    cluster.broker(replica).set_clock_offset(2 * HOUR);
    cluster.elect(replica).await;
    cluster.wait_until_all_in_sync().await;
    let client = cluster.master_client().await;
    assert_eq!((lite::count(&client).await, lite::lag(&client, "G").await), (2, 2));
    let mut messages = lite::consume_wildcard(&client, "G", 2).await;
    messages.sort();
    assert_eq!(messages, [1, 2].map(|topic| (topic, "new".to_owned())));
}
