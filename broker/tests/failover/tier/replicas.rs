//! Replicas that have never had the old messages.

use remoting::RequestCode;
use test_cluster::requests::pop;
use test_cluster::{Cluster, Fault};

use super::{bodies, queue_request, send, tiered};
use crate::common::lite;

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_replica_takes_over_the_whole_history() {
    let (_tier, builder) = tiered(Cluster::replica_group().key("enableLmq", true).key("enableMultiDispatch", true));
    let mut cluster = builder.start().await;
    let (master, client) = (cluster.master().await, cluster.master_client().await);
    client.ok(lite::create_parent(600)).await;
    client.ok(lite::create_group("Lite", &[("lite.sub.wildcard", "true")])).await;
    lite::send_to_each(&client, 0..20, "lite").await;
    assert_eq!(lite::consume_wildcard(&client, "Lite", 5).await.len(), 5);
    send(&client, "T", 0..50).await;
    client.send("Timed", 0, "TIMER_DELAY_MS=100;", "delivered").await;
    client.wait_for_offset("Timed", 0, 1).await;
    client.send("Timed", 0, "TIMER_DELAY_MS=12000;", "waiting").await;
    cluster.evict_log(0).await;

    let wiped = cluster.others(master)[0];
    cluster.broker(wiped).kill();
    cluster.broker(wiped).wipe();
    cluster.broker(wiped).start().await;
    cluster.wait_for_equal_logs(&[master, wiped]).await;
    cluster.wait_until_all_in_sync().await;
    cluster.elect(wiped).await;
    let client = cluster.master_client().await;
    assert!(cluster.log_range(wiped).await.start > 0);
    assert_eq!(lite::consume_wildcard(&client, "Lite", 15).await.len(), 15);
    assert_eq!((lite::count(&client).await, lite::lag(&client, "Lite").await), (20, 0));
    send(&client, "T", 50..60).await;
    client.wait_for_offset("Timed", 0, 2).await;
    cluster.evict_log(0).await;

    cluster.fail_over(Fault::Kill).await;
    let client = cluster.master_client().await;
    send(&client, "T", 60..70).await;
    cluster.evict_log(0).await;
    assert_eq!(client.bodies("T", 0).await, bodies(0..70));
    assert_eq!(client.bodies("Timed", 0).await, ["delivered", "waiting"]);
    assert_eq!(client.pop(pop("G", "T", 0)).await[0].0.body, "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_slave_serves_the_whole_history() {
    let (_tier, builder) = tiered(Cluster::builder().replicas(2).key("slaveReadEnable", true));
    let mut cluster = builder.start().await;
    send(&cluster.client(0), "T", 0..50).await;
    cluster.evict_log(0).await;
    cluster.broker(1).kill();
    cluster.broker(1).wipe();
    cluster.broker(1).start().await;
    cluster.wait_for_equal_logs(&[0, 1]).await;
    let client = cluster.client(1);
    let retry =
        async || Some(client.call(queue_request(RequestCode::GET_MAX_OFFSET, "T")).await).filter(|it| it.code == 0);
    assert_eq!(cluster.wait("a response", retry).await.get("offset"), Some("50"));
    assert_eq!(cluster.client(1).bodies("T", 0).await, bodies(0..50));
}
