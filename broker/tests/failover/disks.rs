//! The disk of one broker hangs or is slow.

use std::time::Duration;

use test_cluster::{Builder, Cluster, requests};
use test_support::{eventually, http_get};

const HUNG_DISK_DELAY: Duration = Duration::from_secs(3600);

async fn start(builder: Builder) -> Cluster {
    let keys = "syncFlushTimeout=5000\nflushCommitLogThoroughInterval=500\nmetricsExporterType=PROM";
    let mut cluster = builder.keys(keys).without_starting_brokers().await;
    cluster.all().for_each(|broker| cluster.broker(broker).set_disk_delay(Duration::ZERO));
    cluster.start_brokers().await;
    cluster.create_topic(requests::create_topic("T", 1), [0]).await;
    cluster
}

/// Sends to a broker until `end` returns.
async fn send_until<T>(cluster: &Cluster, broker: usize, end: impl Future<Output = T>) -> T {
    let send = async {
        loop {
            _ = cluster.client(broker).try_call(requests::message("T", 0, "", "load")).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        result = end => result,
        never = send => never,
    }
}

async fn assert_master_is_replaced(keys: &str, delay: Duration) {
    let mut cluster = start(Cluster::replica_group().keys(keys)).await;
    let old = cluster.master().await;
    cluster.client(old).send("T", 0, "", "before").await;
    cluster.broker(old).set_disk_delay(delay);
    let elected = cluster.wait("an election", async || cluster.current_master().await.filter(|new| *new != old));
    let new = send_until(&cluster, old, elected).await;
    eventually(async || cluster.client(new).call(requests::message("T", 0, "", "after")).await.code == 0).await;

    cluster.broker(old).set_disk_delay(Duration::ZERO);
    assert_eq!(cluster.wait_until_all_in_sync().await, new);
    cluster.wait_for_equal_logs(&[0, 1, 2]).await;
    let has_both = |bodies: Vec<String>| bodies[0] == "before" && bodies.contains(&"after".to_owned());
    eventually(async || has_both(cluster.client(new).bodies("T", 0).await)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_whose_disk_hangs_is_replaced() {
    assert_master_is_replaced("flushDiskType=SYNC_FLUSH", HUNG_DISK_DELAY).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_stalled_master_is_replaced_under_every_setting() {
    tokio::join!(
        assert_master_is_replaced("flushDiskType=ASYNC_FLUSH", HUNG_DISK_DELAY),
        assert_master_is_replaced("flushDiskType=SYNC_FLUSH", Duration::from_secs(2)),
        assert_master_is_replaced("flushDiskType=SYNC_FLUSH\nallAckInSyncStateSet=false", HUNG_DISK_DELAY),
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn storage_that_is_slow_for_all_causes_no_election() {
    let mut cluster = start(Cluster::replica_group().key("flushDiskType", "SYNC_FLUSH")).await;
    let master = cluster.master().await;
    cluster.all().for_each(|broker| cluster.broker(broker).set_disk_delay(Duration::from_secs(2)));
    for _ in 0..8 {
        cluster.client(master).call(requests::message("T", 0, "", "slow")).await;
        assert_eq!(cluster.master().await, master);
    }
    assert_eq!(http_get(cluster.metrics_port(master), "/ready").await.0, 503);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_waits_for_the_messages_that_are_not_readable_yet() {
    let mut cluster = start(Cluster::builder().key("flushDiskType", "SYNC_FLUSH")).await;
    cluster.client(0).send("T", 0, "", "readable").await;
    cluster.broker(0).set_disk_delay(HUNG_DISK_DELAY);
    assert_eq!(cluster.client(0).call(requests::message("T", 0, "WAIT=false;", "stored")).await.code, 0);
    let mqadmin = cluster.mqadmin();
    let failure = mqadmin.exits(1, "purge -t T --force").await.stderr;
    assert!(failure.contains("nothing is purged"), "{failure}");
    cluster.broker(0).set_disk_delay(Duration::ZERO);
    let report = mqadmin.ok("purge -t T").await.stdout;
    assert!(report.contains("Purged 2 messages"), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_probes_and_doctor_name_the_disk_of_a_single_broker() {
    let mut cluster = start(Cluster::builder()).await;
    let port = cluster.metrics_port(0);
    cluster.broker(0).set_disk_delay(HUNG_DISK_DELAY);
    send_until(&cluster, 0, eventually(async || http_get(port, "/ready").await.1.contains("disk is stalled"))).await;
    assert!(cluster.mqadmin().wait_for_finding("slow-disk").await.contains("critical"));
    assert_eq!(http_get(port, "/health").await.0, 200, "a restart would not help");
    assert_eq!(http_get(port, "/ready?for=service").await.0, 200, "consumers can still read");
    cluster.broker(0).set_disk_delay(Duration::ZERO);
    send_until(&cluster, 0, eventually(async || http_get(port, "/ready").await.0 == 200)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_slow_replica_leaves_the_in_sync_set_until_it_is_repaired() {
    let mut cluster = start(Cluster::replica_group().key("flushDiskType", "SYNC_FLUSH")).await;
    let master = cluster.master().await;
    let [slow, fast] = cluster.others(master)[..] else { unreachable!() };
    cluster.broker(slow).set_disk_delay(Duration::from_millis(500));
    send_until(&cluster, master, cluster.wait_until_in_sync(&[master, fast])).await;
    send_until(&cluster, master, cluster.mqadmin().wait_for_finding("slow-replica")).await;
    let finding = send_until(&cluster, master, cluster.mqadmin().wait_for_finding("slow-disk")).await;
    assert!(finding.contains(&cluster.addr(slow).to_string()), "{finding}");
    cluster.broker(slow).set_disk_delay(Duration::ZERO);
    assert_eq!(cluster.wait_until_all_in_sync().await, master);
}
