//! Members whose subscriptions differ, as they do during a deployment.

use test_cluster::{Cluster, TestClient, requests};
use test_support::eventually;

use super::member::{FIRST, GROUP, Member, Queue, RETRIES, RETRY_TOPIC, TOPIC, concurrent};
use super::{ORDINARY, alter, bodies, consume_rest, consume_until, start, two_members_with_messages};

const ADDED_TOPIC: &str = "Added";
const ADDED: Queue = (ADDED_TOPIC, 0);

async fn join(cluster: &Cluster, id: &str, subscriptions: &[(&'static str, &'static str)]) -> Member {
    Member::new(id, TestClient::new(cluster.addr(0)), concurrent()).subscribed_to(subscriptions).start().await
}

async fn send_tagged(master: &TestClient, topic: &str, tag: &str, bodies: &[String]) {
    for body in bodies {
        master.send(topic, 0, &format!("TAGS={tag}"), body).await;
    }
}

/// Pulls and consumes more often than the messages of these tests need.
async fn pull_often(member: &mut Member, queue: Queue) {
    for _ in 0..20 {
        member.pull(queue).await;
        member.consume_all(queue);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_filter_skips_nothing_that_a_new_member_wants() {
    let cluster = start(Cluster::builder()).await;
    let master = cluster.client(0);
    let mut old = join(&cluster, "old", &[(TOPIC, "x")]).await;
    let mut new = join(&cluster, "new", &[(TOPIC, "xy")]).await;
    new.pull(FIRST).await;
    send_tagged(&master, TOPIC, "y", &bodies(0..20)).await;
    send_tagged(&master, TOPIC, "z", &bodies(20..22)).await;
    send_tagged(&master, TOPIC, "x", &bodies(22..24)).await;
    assert_eq!(consume_until(&mut old, &[FIRST], &bodies(22..24)).await, bodies(22..24));
    old.commit(FIRST).await.unwrap();
    assert_eq!(consume_rest(&master, &mut new, FIRST).await, bodies(0..20));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_member_that_reconnects_first_skips_nothing_after_a_restart() {
    let mut cluster = start(Cluster::builder()).await;
    let mut old = join(&cluster, "old", &[(TOPIC, "x")]).await;
    let mut new = join(&cluster, "new", &[(TOPIC, "xy")]).await;
    new.pull(FIRST).await;
    send_tagged(&cluster.client(0), TOPIC, "y", &bodies(0..8)).await;
    cluster.broker(0).restart().await;
    for member in [&mut old, &mut new] {
        member.reconnect(TestClient::new(cluster.addr(0)));
        member.heartbeat().await.unwrap();
        member.members().await;
        pull_often(member, FIRST).await;
    }
    assert_eq!((&old.consumed, &new.consumed), (&Vec::new(), &bodies(0..8)));
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_that_no_member_wants_any_more_cause_no_lag() {
    let cluster = start(Cluster::builder()).await;
    let master = cluster.client(0);
    let mut old = join(&cluster, "old", &[(TOPIC, "x")]).await;
    let mut new = join(&cluster, "new", &[(TOPIC, "xy")]).await;
    send_tagged(&master, TOPIC, "y", &bodies(0..8)).await;
    pull_often(&mut old, FIRST).await;
    assert_eq!(master.offset(GROUP, TOPIC, 0).await, Some(0));
    new.unregister().await;
    assert_eq!(consume_rest(&master, &mut old, FIRST).await, [""; 0]);
}

/// Returns a member without the added topic, after a member with it has left with four of its messages.
async fn abandon_added_topic(cluster: &Cluster) -> Member {
    let master = cluster.client(0);
    master.ok(requests::create_topic(ADDED_TOPIC, 1)).await;
    send_tagged(&master, ADDED_TOPIC, "x", &bodies(0..4)).await;
    let old = join(cluster, "old", &[(TOPIC, "*")]).await;
    let mut new = join(cluster, "new", &[(TOPIC, "*"), (ADDED_TOPIC, "*")]).await;
    assert_eq!(new.pull(ADDED).await, bodies(0..4));
    new.unregister().await;
    old
}

#[tokio::test(flavor = "multi_thread")]
async fn the_messages_of_an_added_topic_wait_for_a_member_that_has_subscribed_to_it() {
    let cluster = start(Cluster::builder()).await;
    let mut old = abandon_added_topic(&cluster).await;
    let mut next = join(&cluster, "next", &[(TOPIC, "*"), (ADDED_TOPIC, "*")]).await;
    assert_eq!(consume_until(&mut next, &[ADDED], &bodies(0..4)).await, bodies(0..4));
    assert_eq!(old.pull(RETRIES).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_attribute_they_reach_the_retry_topic_when_all_members_want_them() {
    let mut cluster = start(Cluster::builder()).await;
    let master = cluster.client(0);
    let mut old = abandon_added_topic(&cluster).await;
    send_tagged(&master, TOPIC, "x", &bodies(4..5)).await;
    old.pull(FIRST).await;
    alter(&master, ORDINARY).await;
    assert_eq!(consume_until(&mut old, &[RETRIES], &bodies(4..5)).await, bodies(4..5));
    old.commit(RETRIES).await.unwrap();
    let progress = async || cluster.mqadmin().ok("consumerProgress -g G").await.stdout;
    eventually(async || progress().await.contains("Inflight Total: 4")).await;
    cluster.broker(0).restart().await;
    assert_eq!(cluster.client(0).bodies(RETRY_TOPIC, 0).await, bodies(4..5));
    let mut next = join(&cluster, "next", &[(TOPIC, "*"), (ADDED_TOPIC, "*")]).await;
    assert_eq!(consume_until(&mut next, &[RETRIES], &bodies(0..4)).await, bodies(0..4));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_orderly_member_that_is_left_alone_gets_the_returned_messages() {
    let (cluster, a, b) = two_members_with_messages().await;
    let mut report = concurrent();
    report["PROP_CONSUMEORDERLY"] = "true".into();
    let mut orderly = Member::new("orderly", TestClient::new(cluster.addr(0)), report).start().await;
    drop((a, b));
    assert_eq!(consume_until(&mut orderly, &[FIRST, RETRIES], &bodies(0..8)).await, bodies(0..8));
}
