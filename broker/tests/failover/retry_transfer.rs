//! The retries of a push consumer reach the pop consumers that replace it.

use test_cluster::responses::records;
use test_cluster::{Cluster, Fault, TestClient, requests};
use test_support::eventually;

async fn send_retry(client: &TestClient, topic: &str, body: &str) {
    client.send("%RETRY%G", 0, &format!("RETRY_TOPIC={topic};UNIQ_KEY={body}"), body).await;
}

/// Pops as a member until the message `last` arrives, and returns all bodies. They stay in flight.
async fn pop_until(client: &TestClient, topic: &str, last: &str) -> Vec<String> {
    let mut bodies = Vec::new();
    eventually(async || {
        client.heartbeat("pops", "G", &[topic]).await;
        let response = client.call(requests::set(requests::pop("G", topic, -1), "invisibleTime", 3_600_000)).await;
        bodies.extend(records(&response.body).into_iter().map(|message| message.body));
        bodies.iter().any(|body| body == last)
    })
    .await;
    bodies
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_of_another_brokers_topic_moves_there_and_blocks_no_other() {
    let cluster = Cluster::builder().masters(2).authentication().start().await;
    cluster.create_topic(requests::create_topic("Here", 1), [0]).await;
    cluster.create_topic(requests::create_topic("There", 4), [1]).await;
    let (here, there) = (cluster.client(0), cluster.client(1));
    here.heartbeat("pops", "G", &["Here"]).await;
    there.heartbeat("pops", "G", &["There"]).await;
    here.send("%RETRY%G", 0, "UNIQ_KEY=nameless", "nameless").await;
    for (topic, body) in [("There", "a"), ("There", "b"), ("Later", "c"), ("Here", "d")] {
        send_retry(&here, topic, body).await;
    }
    assert_eq!(pop_until(&here, "Here", "d").await, ["d"]);
    assert_eq!(pop_until(&there, "There", "b").await, ["a", "b"]);
    assert_eq!(here.bodies("%DLQ%G", 0).await, ["nameless", "c"]);

    cluster.create_topic(requests::create_topic("Later", 1), [0]).await;
    eventually(async || cluster.name_server_client().route("%DLQ%G").await.is_some()).await;
    cluster.mqadmin().ok("redrive -g G -i c").await;
    assert_eq!(pop_until(&here, "Later", "c").await, ["c"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_continues_on_the_next_master_and_skips_a_deleted_topic() {
    let mut cluster = Cluster::replica_group().replicas(2).start().await;
    cluster.create_topic(requests::create_topic("T", 1), [0]).await;
    let client = cluster.client(cluster.wait_until_all_in_sync().await);
    client.heartbeat("pops", "G", &["T"]).await;
    send_retry(&client, "T", "deleted").await;
    cluster.delete_topic("T").await;
    cluster.create_topic(requests::create_topic("T", 1), [0]).await;
    send_retry(&client, "T", "moved").await;
    assert_eq!(pop_until(&client, "T", "moved").await, ["moved"]);
    eventually(async || client.offset("G", "%RETRY%G", 0).await == Some(2)).await;
    client.close();

    let master = cluster.fail_over(Fault::Elect).await.new;
    send_retry(&cluster.client(master), "T", "stranded").await;
    cluster.wait_until_all_in_sync().await;
    cluster.wait_for_equal_logs(&[0, 1]).await;
    let master = cluster.fail_over(Fault::Kill).await.new;
    cluster.recover(1 - master).await;
    assert_eq!(pop_until(&cluster.client(master), "T", "stranded").await, ["stranded"]);
}
