//! A cluster with many masters. Its processes need the whole machine, so `.config/nextest.toml` runs it alone.

use std::collections::BTreeMap;

use grpc::proto::Code;
use serde_json::json;
use test_cluster::requests::create_topic;
use test_cluster::sdk::{ack, body, code, connect, fifo_message, receive, receive_request, try_send};
use test_cluster::{Cluster, Fault, Proxy};

const GROUPS: usize = 64;
const KEYS: usize = 4 * GROUPS;
/// With the short periods of other tests, so many idle brokers would need several cores.
const DEFAULT_PERIODS: &str = "\
brokerHeartbeatInterval=1000
syncBrokerMetadataPeriod=5000
timerPrecisionMs=1000
reviveInterval=1000";

/// Starts the masters, and a replica of the last one. Twice as many unoptimized brokers would keep two cores busy, and starve
/// the controller.
async fn start_cluster() -> Cluster {
    let builder = Cluster::builder().masters(GROUPS).replicas(2).controllers(1);
    let mut cluster = builder.keys(DEFAULT_PERIODS).key("minInSyncReplicas", 1).without_starting_brokers().await;
    for group in cluster.groups() {
        let running = if group == GROUPS - 1 { 2 } else { 1 };
        for broker in cluster.members(group).take(running) {
            cluster.broker(broker).spawn();
        }
    }
    for group in cluster.groups() {
        cluster.wait_until_group_in_sync(group).await;
    }
    cluster
}

/// Sends one message of each key through the proxy. Its body has the key and the round.
async fn send_round(cluster: &Cluster, proxy: &Proxy, round: usize) {
    let producer = connect(proxy.grpc_addr(), "producer").await;
    for key in (0..KEYS).map(|key| format!("key-{key}")) {
        let send = async || {
            let response = try_send(&producer, fifo_message("T", &key, &format!("{key} {round}"))).await;
            (code(&response.status) == Code::Ok).then_some(())
        };
        cluster.wait("a send", send).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn sixty_four_masters_keep_the_order_across_a_failover_and_serve_a_new_group() {
    let mut cluster = start_cluster().await;
    let proxy = cluster.start_proxy(json!({})).await;
    cluster.create_topic(create_topic("T", 1).field("attributes", "+message.type=FIFO"), cluster.groups()).await;
    send_round(&cluster, &proxy, 0).await;
    let last = GROUPS - 1;
    let failover = cluster.fail_over_group(last, Fault::Kill).await;
    send_round(&cluster, &proxy, 1).await;

    let name = format!("bk{GROUPS}");
    let doctor = async || Some(cluster.mqadmin().run("doctor").await.stdout).filter(|report| report.contains(&name));
    let report = cluster.wait("the dead replica", doctor).await;
    assert!(report.contains("0 critical, 1 warning"), "{report}");
    cluster.broker(failover.old).start().await;
    cluster.wait_until_group_in_sync(last).await;

    cluster.mqadmin().ok("updateSubGroup -c C1 -g G -o true").await;
    cluster.mqadmin().ok("resetOffsetByTime -g G -t T -s 1").await;
    let consumer = connect(proxy.grpc_addr(), "consumer").await;
    let mut deliveries = BTreeMap::<String, Vec<(usize, String)>>::new();
    for group in cluster.groups() {
        let mut unread = cluster.client(cluster.master_of(group).await).max_offset("T", 0).await;
        let request = receive_request(&format!("bk{}", group + 1), "G", "T");
        while unread > 0 {
            let batch = async || Some(receive(&consumer, &request).await.1).filter(|batch| !batch.is_empty());
            for message in cluster.wait("a delivery", batch).await {
                assert_eq!(ack(&consumer, "G", &message).await, Code::Ok);
                let body = body(&message);
                let (key, round) = body.split_once(' ').unwrap();
                deliveries.entry(key.to_owned()).or_default().push((group, round.to_owned()));
                unread -= 1;
            }
        }
    }
    assert_eq!(deliveries.len(), KEYS);
    assert!(deliveries.values().any(|of_key| of_key[0].0 == last), "no key has met the failover");
    for (key, mut of_key) in deliveries {
        // A send that has timed out may have been stored.
        of_key.dedup();
        assert_eq!(of_key, ["0", "1"].map(|round| (of_key[0].0, round.to_owned())), "{key}");
    }
    let is_healthy = async || cluster.mqadmin().run("doctor").await.stdout.contains("Healthy").then_some(());
    cluster.wait("a healthy cluster", is_healthy).await;
}
