//! Members that reconnect or leave do not keep queues from the other members.

use remoting::{Command, RequestCode};
use test_cluster::{Cluster, Fault, TestClient, requests};
use test_support::eventually;

use crate::locks::{lock, unlock};

fn unregister(client_id: &str) -> Command {
    requests::request(RequestCode::UNREGISTER_CLIENT, &[("clientID", client_id), ("consumerGroup", "G")])
}

async fn start(builder: test_cluster::Builder) -> Cluster {
    let cluster = builder.start().await;
    cluster.create_topic(requests::create_topic("T", 4), [0]).await;
    cluster
}

/// Makes `client` a member of `G`, and takes the notice about itself.
async fn join(client: TestClient, client_id: &str) -> TestClient {
    client.heartbeat(client_id, "G", &["T"]).await;
    client.take_notices(1).await;
    client
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_has_reconnected_is_listed_once() {
    let cluster = start(Cluster::builder()).await;
    let connect = || TestClient::new(cluster.addr(0));
    let other = join(connect(), "other").await;
    let _lost = join(connect(), "A").await;
    let reconnected = join(connect(), "A").await;
    assert_eq!(other.members("G").await.unwrap(), ["A", "other"]);
    assert_eq!(lock(&reconnected, "A", &[0]).await, [0]);
}

/// The process that stays sends nothing meanwhile, as when it has sent its rebalance's request to another master.
#[tokio::test(flavor = "multi_thread")]
async fn a_process_keeps_its_membership_and_its_locks_when_another_one_with_its_id_leaves() {
    let cluster = start(Cluster::builder()).await;
    let connect = || TestClient::new(cluster.addr(0));
    let older = join(connect(), "A").await;
    let staying = join(connect(), "A").await;
    assert_eq!(lock(&staying, "A", &[0]).await, [0]);
    let newer = join(connect(), "A").await;
    for leaving in [older, newer, connect()] {
        leaving.ok(unregister("A")).await;
        assert_eq!(leaving.members("G").await.unwrap(), ["A"]);
        assert_eq!(lock(&leaving, "B", &[0]).await, [0; 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_told_when_the_lock_that_it_was_refused_is_free() {
    let mut cluster = start(Cluster::builder().proxies(1)).await;
    let old = join(cluster.client(0), "old").await;
    let new = join(cluster.proxy(0).client(), "new").await;
    assert_eq!(lock(&old, "old", &[0, 1]).await, [0, 1]);
    assert_eq!(lock(&new, "new", &[1]).await, [0; 0]);
    unlock(&old, "old", &[0]).await;
    assert_eq!(lock(&new, "new", &[1]).await, [0; 0]);
    assert_eq!(new.take_notices(0).await, [""; 0], "nobody has wanted queue 0");
    unlock(&old, "old", &[1]).await;
    assert_eq!(new.take_notices(1).await, ["G"]);
    assert_eq!(lock(&new, "new", &[1]).await, [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_without_notices_gets_none_for_a_free_lock() {
    let cluster = start(Cluster::builder()).await;
    let member = TestClient::new(cluster.addr(0));
    member.ok(requests::create_group("G", r#","notifyConsumerIdsChangedEnable":false"#)).await;
    member.heartbeat("new", "G", &["T"]).await;
    assert_eq!(lock(&member, "old", &[0]).await, [0]);
    assert_eq!(lock(&member, "new", &[0]).await, [0; 0]);
    unlock(&member, "old", &[0]).await;
    assert_eq!(lock(&member, "new", &[0]).await, [0]);
    assert_eq!(member.take_notices(0).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_unregisters_keeps_no_lock() {
    let cluster = start(Cluster::builder()).await;
    let old = join(TestClient::new(cluster.addr(0)), "old").await;
    let new = join(TestClient::new(cluster.addr(0)), "new").await;
    assert_eq!(lock(&old, "old", &[0]).await, [0]);
    old.ok(unregister("old")).await;
    assert_eq!(lock(&old, "old", &[1]).await, [0; 0], "for a rebalance that was under way");
    assert_eq!(lock(&new, "new", &[0, 1]).await, [0, 1]);
    old.heartbeat("old", "G", &["T"]).await;
    assert_eq!(lock(&old, "old", &[2]).await, [2], "after it has joined again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_connection_keeps_its_locks() {
    let cluster = start(Cluster::builder()).await;
    let old = join(TestClient::new(cluster.addr(0)), "old").await;
    let new = join(TestClient::new(cluster.addr(0)), "new").await;
    assert_eq!(lock(&old, "old", &[0]).await, [0]);
    old.close();
    eventually(async || new.members("G").await.unwrap() == ["new"]).await;
    assert_eq!(lock(&new, "new", &[0]).await, [0; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_master_knows_that_a_departure_has_released_a_lock() {
    let mut cluster = start(Cluster::replica_group()).await;
    let old = join(cluster.master_client().await, "old").await;
    assert_eq!(lock(&old, "old", &[0]).await, [0]);
    assert_eq!(lock(&old, "other", &[1]).await, [1]);
    old.ok(unregister("old")).await;
    let failover = cluster.fail_over(Fault::Elect).await;
    assert_eq!(lock(&cluster.client(failover.new), "new", &[0, 1]).await, [0]);
}
