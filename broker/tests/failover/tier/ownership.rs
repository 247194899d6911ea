//! Stores that meet a tier which they must not use: backups, clones, and other clusters with the same names.

use std::path::Path;

use remoting::{Command, RequestCode, ResponseCode};
use test_cluster::requests::{message, pull};
use test_cluster::{Builder, Cluster};

use super::{await_problem, await_upload, bodies, rejects_startup, run_check, run_tier, send, succeed, tiered};
use crate::backup::{back_up, restore};
use crate::common::tier::directory_keys;

const IN_USE: &str = "another master is running";

fn on_tier(tier: &Path, builder: Builder) -> Builder {
    builder.keys(&directory_keys(tier))
}

fn fail(cluster: &mut Cluster, arguments: &str, expected: &str) {
    let (status, output) = run_tier(cluster, 0, arguments);
    assert!(status == Some(2) && output.contains(expected), "{arguments}: {status:?} {output}");
}

fn tier_id(cluster: &mut Cluster) -> String {
    run_tier(cluster, 0, "status").1.lines().find_map(|line| line.strip_prefix("id:")).unwrap().trim().to_owned()
}

fn copy_store(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    assert!(std::process::Command::new("cp").arg("-a").arg(from.join(".")).arg(to).status().unwrap().success());
}

async fn assert_unharmed(live: &Cluster, count: usize) {
    send(&live.master_client().await, "T", count..count + 1).await;
    live.evict_log(0).await;
    assert_eq!(live.client(0).bodies("T", 0).await, bodies(0..count + 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_master_accepts_no_send_before_its_roll_forward() {
    let (backups, (tier, builder)) = (tempfile::tempdir().unwrap(), tiered(Cluster::builder()));
    let mut cluster = builder.start().await;
    send(&cluster.client(0), "T", 0..20).await;
    await_upload(&cluster, 0).await;
    back_up(&cluster.store(0), backups.path(), || {});
    send(&cluster.client(0), "T", 20..220).await;
    await_upload(&cluster, 0).await;
    cluster.broker(0).kill();
    cluster.broker(0).wipe();
    assert!(restore(backups.path(), None, &cluster.store(0)).contains("ferromq tier roll-forward"));
    rejects_startup(&mut cluster, "ends at").await;

    std::fs::rename(tier.path().join("ferromq"), tier.path().join("away")).unwrap();
    cluster.broker(0).spawn();
    assert!(!cluster.broker(0).wait_for_exit().await.success() && cluster.log(0).contains("restored from a backup"));
    // Without the mark it is like a snapshot of the disk, which learns of its tier only later.
    std::fs::remove_file(cluster.store(0).join("restored")).unwrap();
    cluster.broker(0).start().await;
    std::fs::rename(tier.path().join("away"), tier.path().join("ferromq")).unwrap();
    await_problem(&cluster, 0, "ferromq tier roll-forward").await;
    assert_eq!(cluster.client(0).call(message("T", 0, "", "early")).await.code, ResponseCode::SERVICE_NOT_AVAILABLE.0);
    let doctor = cluster.mqadmin().run("doctor --max-disk 100").await;
    assert!(format!("{doctor:?}").contains("ferromq tier roll-forward"), "{doctor:?}");
    assert_eq!(run_tier(&mut cluster, 0, "roll-forward").0, Some(2), "the broker is running");
    cluster.broker(0).stop().await;

    // A backup can be older than the marker.
    std::fs::remove_file(cluster.store(0).join("config/tier.json")).unwrap();
    rejects_startup(&mut cluster, "ferromq tier roll-forward").await;
    succeed(&mut cluster, "roll-forward", "appended 200 messages");
    assert!(run_check(&mut cluster).0);
    cluster.broker(0).start().await;
    assert_unharmed(&cluster, 220).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_command_of_a_new_cluster_harms_a_running_one() {
    let (tier, builder) = tiered(Cluster::builder());
    let mut live = builder.start().await;
    send(&live.client(0), "T", 0..50).await;
    live.evict_log(0).await;
    let mut staging = on_tier(tier.path(), Cluster::builder()).without_starting_brokers().await;
    rejects_startup(&mut staging, "its own brokerClusterName").await;
    let log = staging.log(0);
    assert!(log.contains(&live.store(0).display().to_string()) && !log.contains("tier truncate"), "{log}");
    let truncate = format!("truncate --yes --tier {}", tier_id(&mut staging));
    fail(&mut staging, "truncate --yes", "add --tier");
    fail(&mut staging, "truncate --yes --tier 17", "does not have the id");
    fail(&mut staging, &truncate, IN_USE);
    fail(&mut staging, "roll-forward --last-file", IN_USE);
    assert_unharmed(&live, 50).await;

    live.broker(0).kill();
    fail(&mut staging, "roll-forward --last-file", "add --tier");
    succeed(&mut staging, &truncate, "deleted ");
    staging.broker(0).start().await;
    assert_unharmed(&staging, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_delivers_no_message_of_another_with_its_names() {
    let (tier, builder) = tiered(Cluster::builder());
    let live = builder.start().await;
    send(&live.client(0), "T", 0..50).await;
    await_upload(&live, 0).await;
    let mut other = Cluster::builder().controllers(1).key("cleanResourceInterval", 1000).start().await;
    send(&other.master_client().await, "T", 100..150).await;
    other.evict_log(0).await;
    other.roll_log(0).await;
    other.broker(0).set_keys(&directory_keys(tier.path()));
    other.broker(0).restart().await;
    let client = other.master_client().await;

    // The tier ends before, within and after the other cluster's log.
    for (rolls, problem) in [(0, "accept-gap"), (1, "probably another cluster's"), (2, "roll-forward")] {
        for _ in 0..rolls {
            live.roll_log(0).await;
        }
        await_upload(&live, 0).await;
        await_problem(&other, 0, problem).await;
        let (is_valid, output) = run_check(&mut other);
        assert!(!is_valid && output.contains("another cluster's"), "{output}");
        let query = Command::request(RequestCode::QUERY_MESSAGE).field("topic", "T").field("key", "key7");
        let query = query.field("maxNum", 32).field("beginTimestamp", 0).field("endTimestamp", i64::MAX);
        assert_eq!(live.client(0).call(query.clone()).await.code, 0);
        for request in [pull("G", "T", 0, 0, "*"), query] {
            let response = client.call(request).await;
            assert!(response.body.is_empty(), "{problem}: {response:?}");
        }
        client.send("Other", 0, "", "accepted").await;
    }
    assert_unharmed(&live, 50).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn accept_gap_takes_no_tier_from_another_cluster() {
    let (tier, builder) = tiered(Cluster::builder());
    let live = builder.start().await;
    send(&live.client(0), "T", 0..5).await;
    await_upload(&live, 0).await;
    let mut other = Cluster::builder().key("cleanResourceInterval", 1000).start().await;
    other.evict_log(0).await;
    other.broker(0).set_keys(&directory_keys(tier.path()));
    other.broker(0).restart().await;
    other.broker(0).stop().await;
    let id = tier_id(&mut other);
    fail(&mut other, "accept-gap --yes", "add --tier");
    fail(&mut other, &format!("accept-gap --yes --tier {id}"), IN_USE);
    assert_unharmed(&live, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cloned_disk_writes_only_after_its_original_has_stopped() {
    let (tier, builder) = tiered(Cluster::builder());
    let mut live = builder.start().await;
    send(&live.client(0), "T", 0..10).await;
    live.evict_log(0).await;
    await_upload(&live, 0).await;
    // As the writer it would delete everything.
    let hasty = Cluster::builder().key("tieredStoreFileReservedTime", 0).key("fileReservedTime", 0);
    let mut clone = on_tier(tier.path(), hasty).without_starting_brokers().await;
    live.broker(0).stop().await;
    copy_store(&live.store(0), &clone.store(0));
    live.broker(0).start().await;
    clone.broker(0).start().await;
    send(&clone.client(0), "T", 50..55).await;
    await_problem(&clone, 0, IN_USE).await;
    assert_unharmed(&live, 10).await;
    clone.broker(0).stop().await;
    fail(&mut clone, "truncate --yes", IN_USE);

    live.broker(0).kill();
    clone.broker(0).wipe();
    clone.broker(0).set_key("tieredStoreFileReservedTime", 72);
    copy_store(&live.store(0), &clone.store(0));
    clone.broker(0).start().await;
    assert_unharmed(&clone, 11).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_drill_with_its_own_controller_only_reads() {
    let (backups, (tier, builder)) = (tempfile::tempdir().unwrap(), tiered(Cluster::builder().controllers(1)));
    let live = builder.start().await;
    send(&live.master_client().await, "T", 0..10).await;
    live.evict_log(0).await;
    back_up(&live.store(0), backups.path(), || {});
    send(&live.client(0), "T", 10..20).await;
    await_upload(&live, 0).await;
    // No later state record of the live master is uploaded during the drill.
    live.client(0).update_config("tieredStoreGroupCommitTimeout", 600_000).await;
    let mut drill = on_tier(tier.path(), Cluster::builder().controllers(1)).without_starting_brokers().await;
    restore(backups.path(), None, &drill.store(0));
    drill.broker(0).start().await;
    drill.wait("the rejection", async || drill.log(0).contains("ferromq tier roll-forward").then_some(())).await;
    drill.broker(0).stop().await;
    succeed(&mut drill, "roll-forward", "appended ");
    drill.broker(0).start().await;
    drill.master_client().await.send("T", 0, "", "20").await;
    await_problem(&drill, 0, IN_USE).await;
    assert_eq!(drill.client(0).bodies("T", 0).await, bodies(0..21));
    live.client(0).update_config("tieredStoreGroupCommitTimeout", 50).await;
    assert_unharmed(&live, 20).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_restored_replica_catches_up_and_is_elected_without_a_command() {
    let (backups, (_tier, builder)) = (tempfile::tempdir().unwrap(), tiered(Cluster::replica_group()));
    let mut cluster = builder.start().await;
    let (master, client) = (cluster.master().await, cluster.master_client().await);
    send(&client, "T", 0..10).await;
    cluster.evict_log(0).await;
    back_up(&cluster.store(master), backups.path(), || {});
    send(&client, "T", 10..20).await;
    await_upload(&cluster, master).await;
    let replica = cluster.others(master)[0];
    cluster.broker(replica).kill();
    cluster.broker(replica).wipe();
    restore(backups.path(), None, &cluster.store(replica));
    cluster.broker(replica).start().await;
    cluster.wait_for_equal_logs(&[master, replica]).await;
    cluster.wait_until_all_in_sync().await;
    cluster.elect(replica).await;
    send(&cluster.master_client().await, "T", 20..30).await;
    cluster.evict_log(0).await;
    assert_eq!(cluster.client(replica).bodies("T", 0).await, bodies(0..30));
    assert!(!cluster.log(replica).contains("uploads wait"), "the controllers vouch for an elected master");
}
