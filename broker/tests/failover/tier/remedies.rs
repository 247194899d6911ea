//! A tier that does not continue into the commit log, and `ferromq tier`.

use std::path::Path;

use remoting::{Command, RequestCode};
use store::record::sys_flag::{TRANSACTION_COMMIT, TRANSACTION_ROLLBACK};
use test_cluster::requests::{batch, create_topic, delete_topic, half_message};
use test_cluster::{Cluster, Half};
use test_support::Tree;

use super::{await_problem, await_upload, bodies, rejects_startup, run_tier, send, succeed, tiered};
use crate::backup::{back_up, restore};
use crate::common::lite;

/// A stopped broker with the messages 0 to 29, restored from a backup with the first 20. The first 10 are only in the tier.
async fn restored_broker(cluster: &mut Cluster) {
    let backups = tempfile::tempdir().unwrap();
    send(&cluster.client(0), "T", 0..10).await;
    cluster.evict_log(0).await;
    send(&cluster.client(0), "T", 10..20).await;
    await_upload(cluster, 0).await;
    back_up(&cluster.store(0), backups.path(), || {});
    cluster.roll_log(0).await;
    send(&cluster.client(0), "Newer", 0..1).await;
    send(&cluster.client(0), "T", 20..30).await;
    await_upload(cluster, 0).await;
    cluster.broker(0).kill();
    cluster.broker(0).wipe();
    restore(backups.path(), None, &cluster.store(0));
}

async fn continues_with(cluster: &mut Cluster, before: Vec<String>) {
    cluster.broker(0).start().await;
    send(&cluster.client(0), "T", 90..92).await;
    cluster.evict_log(0).await;
    assert_eq!(cluster.client(0).bodies("T", 0).await, [before, bodies(90..92)].concat());
    succeed(cluster, "verify", " 0 errors");
}

#[tokio::test(flavor = "multi_thread")]
async fn roll_forward_brings_back_what_a_backup_lacks() {
    let (_tier, builder) = tiered(Cluster::builder());
    let mut cluster = builder.start().await;
    restored_broker(&mut cluster).await;
    succeed(&mut cluster, "roll-forward", "create them again: Newer\nappended ");
    continues_with(&mut cluster, bodies(0..30)).await;

    let backups = tempfile::tempdir().unwrap();
    cluster.broker(0).stop().await;
    back_up(&cluster.store(0), backups.path(), || {});
    cluster.broker(0).wipe();
    restore(backups.path(), None, &cluster.store(0));
    succeed(&mut cluster, "roll-forward", "appended 0 messages");
}

#[tokio::test(flavor = "multi_thread")]
async fn roll_forward_rebuilds_a_lost_disk() {
    let (_tier, builder) = tiered(Cluster::builder());
    let mut cluster = builder.start().await;
    send(&cluster.client(0), "T", 0..10).await;
    cluster.evict_log(0).await;
    for topic in ["Deleted", "Reused"] {
        send(&cluster.client(0), topic, 0..5).await;
        cluster.client(0).ok(Command::request(RequestCode::DELETE_TOPIC_IN_BROKER).field("topic", topic)).await;
    }
    send(&cluster.client(0), "Reused", 5..7).await;
    await_upload(&cluster, 0).await;
    cluster.broker(0).kill();
    cluster.broker(0).wipe();
    rejects_startup(&mut cluster, "the store is empty").await;
    assert!(run_tier(&mut cluster, 0, "roll-forward").1.contains("--last-file"));
    succeed(&mut cluster, "roll-forward --last-file", "appended ");
    cluster.broker(0).start().await;
    for (topic, first) in [("Deleted", 7), ("Reused", 5)] {
        send(&cluster.client(0), topic, 7..8).await;
        let expected = async || (cluster.client(0).bodies(topic, 0).await == bodies(first..8)).then_some(());
        cluster.wait(topic, expected).await;
    }
    cluster.broker(0).stop().await;
    continues_with(&mut cluster, bodies(0..10)).await;
}

/// Leaves a delivered and a waiting message of each scheduled kind, and three transactions. Only the tier has them.
async fn schedule_and_evict(cluster: &Cluster) -> Half {
    let client = cluster.client(0);
    for (topic, soon, late) in
        [("Timed", "TIMER_DELAY_MS=100;", "TIMER_DELAY_MS=15000;"), ("Delayed", "DELAY=1;", "DELAY=2;")]
    {
        client.send(topic, 0, soon, "delivered").await;
        client.send(topic, 0, late, "waiting").await;
    }
    let prepare = async |body| Half::of_response(&client.ok(half_message("Committed", body)).await);
    client.ok(prepare("committed").await.end(TRANSACTION_COMMIT)).await;
    client.ok(prepare("rolledBack").await.end(TRANSACTION_ROLLBACK)).await;
    let open = prepare("open").await;
    for topic in ["Timed", "Delayed"] {
        client.wait_for_offset(topic, 0, 1).await;
    }
    cluster.evict_log(0).await;
    send(&client, "T", 0..1).await;
    await_upload(cluster, 0).await;
    open
}

async fn delivers_the_rest_once(cluster: &Cluster, open: Half) {
    let client = cluster.client(0);
    client.ok(open.end(TRANSACTION_COMMIT)).await;
    for (topic, expected) in [
        ("Committed", ["committed", "open"]),
        ("Timed", ["delivered", "waiting"]),
        ("Delayed", ["delivered", "waiting"]),
    ] {
        client.wait_for_offset(topic, 0, 2).await;
        assert_eq!(client.bodies(topic, 0).await, expected, "{topic}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_disk_neither_loses_nor_repeats_scheduled_messages() {
    let (_tier, builder) = tiered(Cluster::builder().key("messageDelayLevel", "1s 15s"));
    let mut cluster = builder.start().await;
    let open = schedule_and_evict(&cluster).await;
    cluster.broker(0).kill();
    cluster.broker(0).wipe();
    succeed(&mut cluster, "roll-forward --last-file", "appended ");
    assert!(run_tier(&mut cluster, 0, "export").1.contains("start and stop the broker first"));
    cluster.broker(0).start().await;
    assert!(cluster.log_range(0).await.start > 0 && !cluster.store(0).join("config/tierProgress.json").exists());
    // The broker's own files have the progress by now.
    cluster.broker(0).kill();
    cluster.broker(0).start().await;
    for topic in ["Timed", "Delayed", "Committed"] {
        cluster.client(0).create_topic(topic, 1).await;
    }
    delivers_the_rest_once(&cluster, open).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_elected_empty_store_waits_for_its_roll_forward() {
    let (_tier, builder) = tiered(Cluster::builder().controllers(1));
    let mut cluster = builder.start().await;
    let client = cluster.master_client().await;
    send(&client, "T", 0..10).await;
    cluster.evict_log(0).await;
    client.ok(create_topic("Batches", 1).field("attributes", "+queue.type=BatchCQ")).await;
    client.ok(batch("Batches", 0, "UNIQ_KEY=u;", &[("", "a"), ("", "b")])).await;
    await_upload(&cluster, 0).await;
    cluster.broker(0).kill();
    cluster.broker(0).wipe();
    cluster.controller(0).kill();
    cluster.controller(0).wipe();
    cluster.start_controllers().await;
    cluster.broker(0).start().await;
    cluster.wait("the rejection", async || cluster.log(0).contains("the store is empty").then_some(())).await;
    cluster.broker(0).stop().await;
    succeed(&mut cluster, "roll-forward --last-file", "appended ");
    cluster.broker(0).start().await;
    let client = cluster.master_client().await;
    send(&client, "T", 10..12).await;
    let config = client.ok(Command::request(RequestCode::GET_TOPIC_CONFIG).field("topic", "Batches")).await;
    assert!(String::from_utf8_lossy(&config.body).contains("BatchCQ"), "{config:?}");
    client.wait_for_offset("T", 0, 12).await;
    assert_eq!(client.bodies("T", 0).await, bodies(0..12));
}

#[tokio::test(flavor = "multi_thread")]
async fn roll_forward_repeats_no_delivery_that_followed_the_backup() {
    let (backups, (_tier, builder)) = (tempfile::tempdir().unwrap(), tiered(Cluster::builder()));
    let mut cluster = builder.start().await;
    cluster.client(0).send("Timed", 0, "TIMER_DELAY_MS=3000;", "delivered").await;
    cluster.broker(0).stop().await;
    back_up(&cluster.store(0), backups.path(), || {});
    cluster.broker(0).start().await;
    cluster.client(0).wait_for_offset("Timed", 0, 1).await;
    cluster.client(0).send("Timed", 0, "TIMER_DELAY_MS=3000;", "waiting").await;
    await_upload(&cluster, 0).await;
    cluster.broker(0).kill();
    cluster.broker(0).wipe();
    restore(backups.path(), None, &cluster.store(0));
    succeed(&mut cluster, "roll-forward", "appended ");
    cluster.broker(0).start().await;
    cluster.client(0).wait_for_offset("Timed", 0, 2).await;
    assert_eq!(cluster.client(0).bodies("Timed", 0).await, ["delivered", "waiting"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_brings_back_what_only_the_commit_log_can_serve() {
    let builder = Cluster::builder().key("enableLmq", true).key("enableMultiDispatch", true);
    let (_tier, builder) = tiered(builder.key("messageDelayLevel", "1s 15s"));
    let mut cluster = builder.start().await;
    let client = cluster.client(0);
    send(&client, "Old", 0..5).await;
    cluster.evict_log(0).await;
    client.ok(lite::create_parent(600)).await;
    client.ok(lite::create_group("Lite", &[("lite.sub.wildcard", "true")])).await;
    lite::send_to_each(&client, 0..20, "lite").await;
    client.ok(create_topic("Batches", 1).field("attributes", "+queue.type=BatchCQ")).await;
    client.ok(batch("Batches", 0, "UNIQ_KEY=u;", &[("", "a"), ("", "b")])).await;
    send(&client, "Deleted", 0..5).await;
    client.ok(delete_topic("Deleted")).await;
    let open = schedule_and_evict(&cluster).await;
    let start = cluster.log_range(0).await.start;
    cluster.broker(0).stop().await;

    let kinds = "scheduled messages, open transactions, lite topics or light queues, batches";
    succeed(&mut cluster, "export --partial", &format!("Java will lack {kinds} before {start}"));
    succeed(&mut cluster, "export", &format!("for {kinds}\ndownloaded "));
    assert!(!run_tier(&mut cluster, 0, "export").1.contains("download"));
    // Java sees as much as a broker without the tier.
    cluster.broker(0).set_key("tieredStorageLevel", "DISABLE");
    for file in ["config/tier.json", "config/tieredStoreMetadata.json"] {
        std::fs::remove_file(cluster.store(0).join(file)).unwrap();
    }
    cluster.broker(0).start().await;
    let client = cluster.client(0);
    assert!((1..start).contains(&cluster.log_range(0).await.start));
    assert_eq!(lite::consume_wildcard(&client, "Lite", 20).await.len(), 20);
    assert_eq!((client.messages("Batches", 0).await.len(), client.max_offset("Batches", 0).await), (1, 2));
    assert_eq!((client.max_offset("Old", 0).await, client.max_offset("Deleted", 0).await), (5, 0));
    delivers_the_rest_once(&cluster, open).await;
    cluster.broker(0).stop().await;
    let mut check = std::process::Command::new(test_support::binary("store-ctl"));
    let check = check.arg("check").arg(cluster.store(0)).output().unwrap();
    assert!(check.status.success(), "{check:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn truncate_gives_up_what_the_log_does_not_have() {
    let (tier, builder) = tiered(Cluster::builder());
    let mut cluster = builder.start().await;
    restored_broker(&mut cluster).await;
    // The operator starts it during an outage.
    std::fs::remove_file(cluster.store(0).join("restored")).unwrap();
    std::fs::rename(tier.path().join("ferromq"), tier.path().join("away")).unwrap();
    cluster.broker(0).start().await;
    send(&cluster.client(0), "T", 50..55).await;
    for _ in 0..2 {
        cluster.roll_log(0).await;
    }
    std::fs::rename(tier.path().join("away"), tier.path().join("ferromq")).unwrap();
    await_problem(&cluster, 0, "has other messages").await;
    cluster.broker(0).stop().await;
    let before = Tree::read(tier.path());
    assert_eq!(run_tier(&mut cluster, 0, "roll-forward --last-file").0, Some(2));
    succeed(&mut cluster, "truncate", "--yes would delete");
    before.assert_unchanged();
    succeed(&mut cluster, "truncate --yes", "deleted ");
    assert_eq!(run_tier(&mut cluster, 0, "truncate --yes").0, Some(2));
    continues_with(&mut cluster, [bodies(0..20), bodies(50..55)].concat()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn accept_gap_continues_after_messages_that_expired_without_the_tier() {
    let (_tier, builder) = tiered(Cluster::builder());
    let mut cluster = builder.start().await;
    send(&cluster.client(0), "T", 0..10).await;
    cluster.evict_log(0).await;
    cluster.broker(0).stop().await;
    cluster.broker(0).set_key("tieredStorageLevel", "DISABLE");
    cluster.broker(0).spawn();
    assert!(!cluster.broker(0).wait_for_exit().await.success() && cluster.log(0).contains("only copy"));
    std::fs::remove_file(cluster.store(0).join("config/tier.json")).unwrap();
    cluster.broker(0).start().await;
    send(&cluster.client(0), "T", 10..20).await;
    cluster.evict_log(0).await;

    cluster.broker(0).set_key("tieredStorageLevel", "NOT_IN_DISK");
    cluster.broker(0).restart().await;
    await_problem(&cluster, 0, "ferromq tier accept-gap").await;
    cluster.broker(0).stop().await;
    succeed(&mut cluster, "accept-gap --yes", "the tier continues");
    continues_with(&mut cluster, bodies(0..10)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_names_a_corrupt_object() {
    let (tier, builder) = tiered(Cluster::builder());
    let mut cluster = builder.start().await;
    send(&cluster.client(0), "T", 0..10).await;
    cluster.evict_log(0).await;
    succeed(&mut cluster, "status", "oldest message: 20");
    let objects = Tree::read(tier.path());
    let data: &Path = objects.files().find(|file| file.extension().is_some_and(|it| it == "data")).unwrap();
    std::fs::write(tier.path().join(data), "short").unwrap();
    let (status, output) = run_tier(&mut cluster, 0, "verify");
    let name = data.file_name().unwrap().to_str().unwrap();
    assert!(status == Some(1) && output.contains(&format!("{name} in tiered storage is corrupt")), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_directory_is_not_blamed_on_the_version() {
    let (tier, builder) = tiered(Cluster::builder());
    let mut cluster = builder.without_starting_brokers().await;
    drop(tier);
    rejects_startup(&mut cluster, "cannot be used: tiered storage has no such directory").await;
}
