//! An abandoned group never stops a broker, and a group that is only stopped or restarting is not abandoned.

use std::fs::File;
use std::time::{Duration, SystemTime};

use test_cluster::requests;
use test_cluster::{Cluster, Implementation};
use test_support::revisions::LAST_RELEASE;

use super::{CLEANER_ROUND, DAY_MILLIS, Rig, flood};
use crate::clocks::restart_with_trusted_offset;

/// Lets the group `G` pull the first message of `Filler` without consuming it.
async fn begin_to_consume(cluster: &Cluster) {
    let client = cluster.client(0);
    client.send("Filler", 0, "", "first").await;
    client.ok(requests::pull("G", "Filler", 0, 0, "*")).await;
    client.commit_offset("G", "Filler", 0, 0).await;
}

/// Moves the broker's clock ahead, and makes its files as young as those of a busy broker.
async fn skip_days(rig: &mut Rig, days: i64) {
    let written_at = SystemTime::now() + Duration::from_hours(24 * days.unsigned_abs());
    for file in std::fs::read_dir(rig.disks[0].path().join("log")).unwrap() {
        File::open(file.unwrap().path()).unwrap().set_modified(written_at).unwrap();
    }
    restart_with_trusted_offset(&mut rig.cluster, 0, days * DAY_MILLIS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_holds_a_full_disk_for_the_retention_time_across_restarts() {
    let Some(mut rig) = Rig::start(Cluster::builder()).await else { return };
    begin_to_consume(&rig.cluster).await;
    rig.fill_to(80).await;
    rig.flood_until_rejected(0).await;
    skip_days(&mut rig, 2).await;
    rig.flood_until_rejected(0).await;
    assert_eq!(rig.cluster.log_range(0).await.start, 0);
    skip_days(&mut rig, 4).await;
    rig.flood_through(0, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_the_members_have_dropped_holds_no_full_disk() {
    let Some(rig) = Rig::start(Cluster::builder()).await else { return };
    let member = rig.cluster.client(0);
    member.send("Filler", 0, "", "first").await;
    member.heartbeat("c", "G", &["Filler"]).await;
    member.commit_offset("G", "Filler", 0, 0).await;
    rig.fill_to(80).await;
    rig.flood_until_rejected(0).await;
    member.heartbeat("c", "G", &["Other"]).await;
    rig.flood_through(0, 15).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_that_leaves_the_offset_in_a_deleted_file_abandons_nothing() {
    let Some(mut rig) = Rig::start(Cluster::builder().key("flushConsumerOffsetInterval", 3_600_000)).await else {
        return;
    };
    begin_to_consume(&rig.cluster).await;
    rig.cluster.broker(0).restart().await;
    let client = rig.cluster.client(0);
    client.ok(requests::pull("G", "Filler", 0, 0, "*")).await;
    let offsets = rig.cluster.store(0).join("config/lmqConsumerOffset.json");
    let saved = std::fs::read(&offsets).unwrap();
    let needed = rig.cluster.roll_log(0).await;
    client.commit_offset("G", "Filler", 0, client.max_offset("Filler", 0).await).await;
    rig.fill_to(86).await;
    rig.flood_until_rejected(0).await;
    rig.cluster.broker(0).kill();
    std::fs::write(&offsets, saved).unwrap();
    rig.cluster.broker(0).start().await;
    tokio::time::sleep(CLEANER_ROUND).await;
    assert_eq!(rig.cluster.log_range(0).await.start, needed);
}

/// A pipeline runs at the level of forced deletion, which has long overtaken a forgotten group.
async fn upgrade_with_a_forgotten_group(old: Implementation) {
    let Some(mut rig) = Rig::without_starting_brokers(Cluster::builder()).await else { return };
    rig.cluster.broker(0).set_implementation(old);
    rig.cluster.broker(0).set_key("cleanFileForciblyEnable", true);
    rig.cluster.start_brokers().await;
    begin_to_consume(&rig.cluster).await;
    rig.fill_to(80).await;
    rig.flood_through(0, 8).await;
    rig.wait_for_log_start(0, 1).await;
    rig.cluster.broker(0).stop().await;
    // No older store says when a group was last seen.
    let groups = rig.cluster.store(0).join("config/subscriptionGroup.json");
    std::fs::write(&groups, std::fs::read_to_string(&groups).unwrap().replace("\"presence\"", "\"unknown\"")).unwrap();
    rig.fill_to(84).await;
    rig.cluster.broker(0).remove_key("cleanFileForciblyEnable");
    rig.cluster.broker(0).set_implementation(Implementation::FerroMq);
    rig.cluster.broker(0).start().await;
    let client = rig.cluster.client(0);
    // At this rate the cleaner keeps up, so no send may fail.
    for _ in 0..15 {
        flood(&client, 5).await.unwrap();
        let has_room = async || (rig.disks[0].usage_percent() <= 86).then_some(());
        rig.cluster.wait("the cleaner", has_room).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sends_continue_with_a_forgotten_group_of_an_older_store() {
    upgrade_with_a_forgotten_group(Implementation::FerroMq).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn sends_continue_after_an_upgrade_from_the_last_release_with_a_forgotten_group() {
    upgrade_with_a_forgotten_group(Implementation::Release(LAST_RELEASE)).await;
}
