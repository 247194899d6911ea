//! More lite topics than get files, across failovers, backups, deletions and expiry.

use std::collections::BTreeSet;

use remoting::{Command, RequestCode};
use test_cluster::requests::delete_topic;
use test_cluster::{Builder, Cluster, Fault, TestClient};

use crate::backup::{back_up, restore};
use crate::common::lite;

/// The first thousand have files.
const TOPICS: usize = 1300;

fn with_lite_topics(builder: Builder) -> Builder {
    builder.key("enableLmq", true).key("enableMultiDispatch", true)
}

async fn fill(client: &TestClient, expiration_minutes: i32, body: &str) {
    client.ok(lite::create_parent(expiration_minutes)).await;
    client.ok(lite::create_group("G", &[("lite.sub.wildcard", "true")])).await;
    lite::send_to_each(client, 0..TOPICS, body).await;
}

async fn consume(client: &TestClient, count: usize, body: &str) -> BTreeSet<usize> {
    let messages = lite::consume_wildcard(client, "G", count).await;
    assert!(messages.iter().all(|(_, found)| found == body), "{messages:?}");
    messages.into_iter().map(|(topic, _)| topic).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_and_deletions_reach_an_empty_replica_and_survive_failovers() {
    let mut cluster = with_lite_topics(Cluster::replica_group()).start().await;
    let (master, client) = (cluster.master().await, cluster.master_client().await);
    fill(&client, 600, "old").await;
    let mut consumed = consume(&client, TOPICS - 100, "old").await;

    let wiped = cluster.others(master)[0];
    cluster.broker(wiped).kill();
    cluster.broker(wiped).wipe();
    cluster.broker(wiped).start().await;
    cluster.wait_for_equal_logs(&[master, wiped]).await;
    cluster.wait_until_all_in_sync().await;
    cluster.elect(wiped).await;
    let client = cluster.master_client().await;
    consumed.extend(consume(&client, 100, "old").await);
    assert_eq!((consumed.len(), lite::lag(&client, "G").await), (TOPICS, 0));

    client.ok(delete_topic(lite::PARENT)).await;
    fill(&client, 600, "new").await;
    cluster.fail_over(Fault::Kill).await;
    let client = cluster.master_client().await;
    assert_eq!(consume(&client, TOPICS, "new").await.len(), TOPICS);
    assert_eq!((lite::count(&client).await, lite::lag(&client, "G").await), (TOPICS as u64, 0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_slave_without_a_controller_gets_their_offsets_in_pages() {
    /// More than one page.
    const COUNT: usize = 9000;
    let mut cluster = with_lite_topics(Cluster::builder().replicas(2)).start().await;
    let (master, slave) = (cluster.client(0), cluster.client(1));
    fill(&master, 600, "body").await;
    lite::send_to_each(&master, TOPICS..COUNT, "body").await;
    consume(&master, COUNT, "body").await;
    // A slave copies the offsets soon after its startup.
    cluster.broker(1).restart().await;
    let has_all = async || {
        let tables = slave.ok(Command::request(RequestCode::GET_ALL_CONSUMER_OFFSET)).await;
        (String::from_utf8_lossy(&tables.body).matches("@G\":{0:1}").count() == COUNT).then_some(())
    };
    cluster.wait("the offsets", has_all).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_restores_them_with_their_offsets() {
    let builder = || with_lite_topics(Cluster::builder()).key("flushConsumerOffsetInterval", 100);
    let (cluster, backups) = (builder().start().await, tempfile::tempdir().unwrap());
    let client = cluster.client(0);
    fill(&client, 600, "body").await;
    let mut consumed = consume(&client, TOPICS - 100, "body").await;
    let saved = || std::fs::read_to_string(cluster.store(0).join("config/lmqConsumerOffset.json")).unwrap_or_default();
    cluster
        .wait("the saved offsets", async || (saved().matches("\t0:1\n").count() >= TOPICS - 100).then_some(()))
        .await;
    back_up(&cluster.store(0), backups.path(), || {});

    let mut restored = builder().without_starting_brokers().await;
    let report = restore(backups.path(), None, &restored.store(0));
    // With the queue of the parent.
    assert!(report.contains(&format!(" queues={} ", TOPICS + 1)), "{report}");
    restored.start_brokers().await;
    consumed.extend(consume(&restored.client(0), 100, "body").await);
    assert_eq!((consumed.len(), lite::lag(&restored.client(0), "G").await), (TOPICS, 0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn expired_ones_return_neither_after_a_crash_nor_after_a_rebuild() {
    let builder = with_lite_topics(Cluster::builder()).key("minLiteTTl", 0).key("liteTtlCheckInterval", 200);
    let mut cluster = builder.start().await;
    fill(&cluster.client(0), 1, "old").await;
    consume(&cluster.client(0), TOPICS, "old").await;
    tokio::time::sleep(std::time::Duration::from_secs(55)).await;
    cluster.wait("the expiry", async || (lite::count(&cluster.client(0)).await == 0).then_some(())).await;
    lite::send_to_each(&cluster.client(0), TOPICS - 10..TOPICS, "new").await;
    for rebuild in [false, true] {
        cluster.broker(0).kill();
        if rebuild {
            std::fs::remove_dir_all(cluster.store(0).join("consumequeue")).unwrap();
        }
        // Only the recovery can remove them now.
        cluster.broker(0).set_key("minLiteTTl", 3_600_000);
        cluster.broker(0).start().await;
        assert_eq!((lite::count(&cluster.client(0)).await, lite::lag(&cluster.client(0), "G").await), (10, 10));
    }
    consume(&cluster.client(0), 10, "new").await;
}
