//! Who is elected: the controller asks the candidates, and replaces a master that cannot accept writes.

use remoting::ResponseCode;
use test_cluster::requests::message;
use test_cluster::{Builder, Cluster, Fault};
use test_support::SmallDisk;

use crate::elections::lose_tail;

/// Nobody dies or leaves the in-sync replicas because a test freezes it.
fn patient() -> Builder {
    Cluster::replica_group().key("controllerHeartBeatTimeoutMills", 600_000).key("haMaxTimeSlaveNotCatchup", 600_000)
}

async fn id_of(cluster: &Cluster, broker: usize) -> i64 {
    cluster.election_request(broker).await.get("brokerId").unwrap().parse().unwrap()
}

/// Returns the master, the replica that wins a tie, and the other one.
async fn roles(cluster: &Cluster) -> [usize; 3] {
    let master = cluster.master().await;
    cluster.client(master).create_topic("T", 1).await;
    let [first, second] = cluster.others(master)[..] else { unreachable!() };
    if id_of(cluster, first).await < id_of(cluster, second).await {
        [master, first, second]
    } else {
        [master, second, first]
    }
}

async fn send_ten(cluster: &Cluster, master: usize) {
    for number in 0..10 {
        cluster.client(master).ok(message("T", 0, "", &number.to_string())).await;
    }
}

async fn wait_for_successor(cluster: &Cluster, old: usize) -> usize {
    cluster.wait("a new master", async || cluster.current_master().await.filter(|master| *master != old)).await
}

/// Each broker has a disk of its own.
async fn on_small_disks() -> Option<(Cluster, Vec<SmallDisk>)> {
    let disks: Vec<_> = (0..3).map(|_| SmallDisk::mount(128)).collect::<Option<_>>()?;
    let mut cluster = Cluster::replica_group().key("cleanResourceInterval", 1000).without_starting_brokers().await;
    for (broker, disk) in disks.iter().enumerate() {
        cluster.broker(broker).set_key("storePathRootDir", disk.path().join("store").display());
    }
    cluster.start_brokers().await;
    Some((cluster, disks))
}

async fn fill(cluster: &Cluster, disks: &[SmallDisk], broker: usize) {
    disks[broker].fill_to(93);
    cluster.wait("a full disk", async || cluster.runtime_entry(broker, "storeRefusesMessages").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_longest_log_wins_although_its_heartbeat_is_old() {
    let mut cluster = patient().key("allAckInSyncStateSet", false).key("inSyncReplicas", 2).start().await;
    let [master, lagging, current] = roles(&cluster).await;
    cluster.client(current).update_config("brokerHeartbeatInterval", 100_000).await;
    cluster.make_lag(lagging).await;
    send_ten(&cluster, master).await;
    cluster.broker(master).kill();
    cluster.broker(lagging).resume();
    assert_eq!(wait_for_successor(&cluster, master).await, current);
    cluster.client(current).wait_for_offset("T", 0, 10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_has_caught_up_since_its_heartbeat_can_be_elected() {
    let mut cluster = patient().start().await;
    let [master, replica, _] = roles(&cluster).await;
    cluster.client(master).send("T", 0, "", "newest").await;
    cluster.broker(replica).kill();
    lose_tail(&cluster.store(replica), "newest");
    cluster.broker(replica).set_key("brokerHeartbeatInterval", 100_000);
    cluster.recover(replica).await;
    cluster.elect(replica).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_hands_over_to_a_controller_that_has_had_no_heartbeat_from_it() {
    let mut cluster = patient().start().await;
    let [master, replica, _] = roles(&cluster).await;
    cluster.broker(replica).set_key("brokerHeartbeatInterval", 100_000);
    cluster.broker(replica).restart().await;
    cluster.wait_until_all_in_sync().await;
    cluster.elect(replica).await;
    cluster.controller(0).restart().await;
    cluster.wait("the other brokers", async || (cluster.in_sync().await.contains(&master)).then_some(())).await;
    cluster.broker(replica).stop().await;
    assert!(!cluster.log(replica).contains("no successor was elected"), "{}", cluster.log(replica));
    wait_for_successor(&cluster, replica).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn elect_master_discards_messages_only_with_force() {
    let mut cluster = patient().key("allAckInSyncStateSet", false).key("inSyncReplicas", 1).start().await;
    let [master, lagging, _] = roles(&cluster).await;
    cluster.make_lag(lagging).await;
    send_ten(&cluster, master).await;
    let response = cluster.request_election(lagging).await;
    assert_eq!(response.code, ResponseCode::CONTROLLER_ELECT_MASTER_FAILED.0);
    assert!(response.remark.unwrap().contains("--force"));
    let client = cluster.client(master);
    cluster
        .wait("the master", async || (client.call(message("T", 0, "", "resumed")).await.code == 0).then_some(()))
        .await;
    client.wait_for_offset("T", 0, 11).await;
    assert_eq!(cluster.master().await, master);

    // A frozen replica could not serve, although it has every message.
    cluster.broker(lagging).resume();
    cluster.wait_until_all_in_sync().await;
    cluster.wait_for_equal_logs(&[master, lagging]).await;
    cluster.broker(lagging).freeze();
    assert_eq!(cluster.request_election(lagging).await.code, ResponseCode::CONTROLLER_ELECT_MASTER_FAILED.0);

    // A frozen master cannot tell who has its messages.
    cluster.broker(lagging).resume();
    cluster.wait_until_all_in_sync().await;
    cluster.broker(master).freeze();
    assert_eq!(cluster.request_election(lagging).await.code, ResponseCode::CONTROLLER_ELECT_MASTER_FAILED.0);
    cluster.controller_client().await.ok(cluster.election_request(lagging).await.field("force", true)).await;
    assert_eq!(wait_for_successor(&cluster, master).await, lagging);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_with_a_full_disk_loses_a_tie() {
    let Some((mut cluster, disks)) = on_small_disks().await else { return };
    let [master, full, other] = roles(&cluster).await;
    fill(&cluster, &disks, full).await;
    cluster.wait_for_equal_logs(&[master, full, other]).await;
    let epoch = cluster.replicas_info().await.unwrap().master_epoch;
    assert_eq!(cluster.fail_over(Fault::Kill).await.new, other);
    assert_eq!(cluster.replicas_info().await.unwrap().master_epoch, epoch + 1);
    cluster.client(other).send("T", 0, "", "accepted").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_with_a_full_disk_hands_over_its_state_to_a_replica_with_space() {
    let Some((cluster, disks)) = on_small_disks().await else { return };
    let [master, also_full, other] = roles(&cluster).await;
    let client = cluster.client(master);
    client.create_group("G").await;
    send_ten(&cluster, master).await;
    fill(&cluster, &disks, also_full).await;
    fill(&cluster, &disks, master).await;
    client.commit_offset("G", "T", 0, 10).await;
    assert_eq!(wait_for_successor(&cluster, master).await, other);
    cluster.wait_until_all_in_sync().await;
    assert_eq!(cluster.client(other).offset("G", "T", 0).await, Some(10));
    client.send("T", 0, "", "forwarded").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_without_space_for_its_consume_queues_becomes_a_replica_and_forwards() {
    let Some((cluster, disks)) = on_small_disks().await else { return };
    let [master, ..] = roles(&cluster).await;
    let client = cluster.client(master);
    client.update_config("cleanResourceInterval", 600_000).await;
    client.create_topic("New", 1).await;
    send_ten(&cluster, master).await;
    disks[master].fill_to(100);
    let is_stored = client.call(message("New", 0, "", "first")).await.code == 0;
    let successor = cluster.client(wait_for_successor(&cluster, master).await);
    cluster.wait("forwarding", async || (client.call(message("T", 0, "", "x")).await.code == 0).then_some(())).await;
    successor.wait_for_offset("T", 0, 11).await;
    assert_eq!(successor.bodies("New", 0).await.len(), usize::from(is_stored));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_its_replicas_cannot_reach_is_replaced() {
    let mut cluster = Cluster::replica_group().start().await;
    let [master, isolated, _] = roles(&cluster).await;
    cluster.client(master).send("T", 0, "", "before").await;
    // TCP cannot connect to this address.
    cluster.broker(isolated).set_key("brokerIP2", "255.255.255.255");
    cluster.broker(isolated).restart().await;
    cluster.wait_until_all_in_sync().await;
    cluster.wait("its election", async || (cluster.request_election(isolated).await.code == 0).then_some(())).await;
    cluster.wait("its role", async || cluster.current_master().await.filter(|it| *it == isolated)).await;

    let successor = wait_for_successor(&cluster, isolated).await;
    cluster.wait_until_all_in_sync().await;
    cluster.client(successor).send("T", 0, "", "after").await;
    assert_eq!(cluster.client(successor).bodies("T", 0).await, ["before", "after"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_has_deleted_older_files_loses_a_tie() {
    let mut cluster = Cluster::replica_group().start().await;
    let [master, expired, other] = roles(&cluster).await;
    send_ten(&cluster, master).await;
    let start = cluster.roll_log(master).await;
    cluster.expire_log(expired, start).await;
    cluster.wait_for_equal_logs(&[master, expired, other]).await;
    assert_eq!(cluster.fail_over(Fault::Kill).await.new, other);
    assert_eq!(cluster.client(other).bodies("T", 0).await.len(), 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_election_after_a_power_loss_does_not_wait_for_a_replaced_replica() {
    let mut cluster = Cluster::replica_group().start().await;
    let [master, replaced, _] = roles(&cluster).await;
    let old = format!("{}@{}", id_of(&cluster, replaced).await, cluster.addr(replaced));
    cluster.broker(replaced).kill();
    cluster.broker(replaced).wipe();
    cluster.broker(replaced).change_ports();
    cluster.recover(replaced).await;
    cluster
        .wait("the report", async || cluster.runtime_entry(master, "deadReplicas").await.filter(|it| *it == old))
        .await;
    for body in ["flushed", "in the page cache"] {
        cluster.client(master).send("T", 0, "", body).await;
    }

    cluster.controller(0).kill();
    for broker in cluster.all() {
        cluster.broker(broker).kill();
        lose_tail(&cluster.store(broker), "in the page cache");
    }
    cluster.start_controllers().await;
    cluster.start_brokers().await;
    let client = cluster.master_client().await;
    client.send("T", 0, "", "writable").await;
    assert_eq!(client.bodies("T", 0).await, ["flushed", "writable"]);
}
