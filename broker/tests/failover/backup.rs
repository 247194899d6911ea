//! Backups of running brokers, each restored and checked as a client. `store/tests/it/backup.rs` has the faults.

mod load;

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::path::Path;

use remoting::{Command, RequestCode};
use store::ctl::{self, Backup, Restore};
use test_cluster::workload::{Connection, SendId, Workload};
use test_cluster::{BROKER_NAME, Builder, CLUSTER_NAME, Cluster, TestClient, requests};

use self::load::{DELAYED, FLOWS, Facts, Load, PLAIN, POPPED, SCHEDULED, TRANSACTION};
use crate::common::{lite, message, set};

const SEED: u64 = 17;
/// The rounds of the slowest client between two backups.
const ROUNDS: usize = 16;

fn single_broker() -> Builder {
    let keys = [
        ("mappedFileSizeCommitLog", "65536"),
        ("mappedFileSizeTimerLog", "5200"),
        ("compactionCqMappedFileSize", "920"),
        ("compactionMappedFileSize", "1"),
        ("compactionScheduleInternal", "1"),
        ("messageDelayLevel", "1s 1h"),
        ("timerFlushIntervalMs", "50"),
        ("transactionCheckInterval", "3600000"),
        ("enableLmq", "true"),
        ("enableMultiDispatch", "true"),
    ];
    keys.into_iter().fold(Cluster::builder().authentication(), |builder, (key, value)| builder.key(key, value))
}

/// `during` runs while the commit log is copied.
pub(crate) fn back_up(store: &Path, dir: &Path, mut during: impl FnMut()) {
    let run = Backup { store, dir, conf: None, keep: NonZeroUsize::MAX, full: false };
    tokio::task::block_in_place(|| ctl::backup(&run, &mut |_, _| during(), &mut std::io::stdout())).unwrap();
}

pub(crate) fn restore(dir: &Path, number: Option<u32>, store: &Path) -> String {
    let mut out = Vec::new();
    let run = Restore { dir, number, store, log_dirs: &[], conf: None };
    let differences = tokio::task::block_in_place(|| ctl::restore(&run, &mut |_, _| {}, &mut out));
    let report = String::from_utf8(out).unwrap();
    assert_eq!(differences.unwrap(), 0, "{report}");
    report
}

#[tokio::test(flavor = "multi_thread")]
async fn each_backup_of_a_broker_under_load_has_all_that_was_acknowledged() {
    let (mut cluster, dir) = (single_broker().without_starting_brokers().await, tempfile::tempdir().unwrap());
    cluster.broker(0).start().await;
    let (load, store) = (Load::start(&cluster, SEED).await, cluster.store(0));
    let mut backups = Vec::new();
    for backup in 1..=3 {
        cluster.wait("the load", async || (load.facts().rounds() >= backup * ROUNDS).then_some(())).await;
        let before = load.facts();
        back_up(&store, dir.path(), || {});
        backups.push((before, load.facts()));
    }
    let workload = load.workload;
    let facts = load.stop().await;
    let mut victim = Some(&mut cluster);
    back_up(&store, dir.path(), || victim.take().into_iter().for_each(|cluster| cluster.broker(0).kill()));
    backups.push((facts.clone(), facts));

    let checks = backups.iter().zip(1..).map(async |((before, after), number)| {
        let mut restored = single_broker().without_starting_brokers().await;
        restore(dir.path(), Some(number), &restored.store(0));
        restored.broker(0).start().await;
        check(&restored, workload, before, after).await;
    });
    futures_util::future::join_all(checks).await;
}

/// `before` was known when the backup began, and `after` when it had ended.
async fn check(cluster: &Cluster, workload: &Workload, before: &Facts, after: &Facts) {
    let client = &cluster.client(0);
    let connection = Connection::open_as_admin(cluster.addr(0)).await.unwrap();
    let audit = async |flow: usize| {
        let found = connection.read_queue(&FLOWS[flow].topic(0), 0, 0).await.unwrap();
        workload.checker().audit(flow, &found, |number| number < before.sent[flow])
    };
    assert_eq!(audit(PLAIN).await.findings, []);
    let offset = client.offset("G", "plain0", 0).await.unwrap_or(0);
    assert!(offset <= after.consumed && offset <= client.max_offset("plain0", 0).await, "{offset}");

    check_recreated(client, before).await;

    let compacted = client.messages("compacted", 0).await;
    for (key, value) in &before.compacted {
        let last = compacted.iter().rfind(|message| message.property("KEYS") == Some(key));
        assert!(last.is_some_and(|last| last.body.parse::<usize>().unwrap() >= *value), "{key}");
    }
    for (name, bodies) in &before.lite {
        assert!(client.bodies(&lite::queue(name), 0).await.starts_with(bodies), "{name}");
    }
    for user in &before.users {
        let client = client.as_user(user, "secret");
        client.send("plain0", 0, "", "allowed").await;
        assert_ne!(client.call(message("popped0", 0, "", "denied")).await.code, 0);
    }

    // Open transactions can still be committed.
    for ending in &before.endings {
        client.ok(ending.clone()).await;
    }
    for flow in [DELAYED, SCHEDULED, TRANSACTION] {
        let has_all = async || audit(flow).await.is_complete().then_some(());
        cluster.wait(&format!("the {} messages", FLOWS[flow].name), has_all).await;
    }

    let mut unconsumed = BTreeSet::from_iter(after.unacked.range(..before.sent[POPPED]).copied());
    assert!(!unconsumed.is_empty());
    let all_popped = async || {
        for (found, _) in client.pop(requests::pop(&FLOWS[POPPED].group_name(0), "popped0", -1)).await {
            unconsumed.remove(&SendId::of_body(found.body.as_bytes()).unwrap().number);
        }
        unconsumed.is_empty().then_some(())
    };
    cluster.wait("unacknowledged messages", all_popped).await;
}

/// The topic has the start of one generation, and only that generation's offset.
async fn check_recreated(client: &TestClient, before: &Facts) {
    client.create_topic("recreated", 1).await;
    let (bodies, offset) = (client.bodies("recreated", 0).await, client.offset("G", "recreated", 0).await);
    let Some(generation) = bodies.first().map(|body| body.parse::<usize>().unwrap()) else {
        return assert_eq!(offset, None);
    };
    assert!(generation >= before.generation && bodies.iter().all(|body| *body == bodies[0]), "{bodies:?}");
    assert!(offset.is_none_or(|offset| offset == load::offset_of(generation) && offset <= bodies.len() as i64));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_message_is_not_repeated_before_the_first_save_of_the_offsets() {
    let builder = single_broker().key("flushDelayOffsetInterval", 3_600_000);
    let (mut cluster, dir) = (builder.without_starting_brokers().await, tempfile::tempdir().unwrap());
    let deliver = async |cluster: &mut Cluster, body: &str| {
        cluster.broker(0).start().await;
        let client = cluster.client(0);
        client.create_topic("due", 1).await;
        client.send("due", 0, "DELAY=1", body).await;
        let delivered = async || Some(client.bodies("due", 0).await).filter(|all| all.iter().any(|one| one == body));
        cluster.wait("the delivery", delivered).await
    };
    deliver(&mut cluster, "first").await;
    back_up(&cluster.store(0), dir.path(), || {});
    cluster.broker(0).kill();
    cluster.broker(0).wipe();
    restore(dir.path(), None, &cluster.store(0));
    assert!(!cluster.store(0).join("config/delayOffset.json").exists());
    assert_eq!(deliver(&mut cluster, "second").await, ["first", "second"]);
}

/// The steps of docs/backup.md, with controllers that have survived.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_group_is_restored_from_the_backup_of_a_replica() {
    let (mut cluster, dir) = (Cluster::replica_group().replicas(2).start().await, tempfile::tempdir().unwrap());
    let replica = cluster.master().await;
    cluster.client(replica).create_topic("old", 1).await;
    cluster.client(replica).send("old", 0, "", "first epoch").await;
    cluster.elect(1 - replica).await;
    let master = cluster.master_client().await;
    // The replica's files lack these changes for some seconds; its state log has them.
    master.create_topic("new", 1).await;
    master.send("new", 0, "", "deleted").await;
    master.ok(requests::delete_topic("new")).await;
    master.create_topic("new", 1).await;
    master.send("new", 0, "", "in flight").await;
    assert_eq!(master.pop(set(requests::pop("G", "new", 0), "invisibleTime", 500)).await.len(), 1);
    master.send("old", 0, "TIMER_DELAY_MS=500", "scheduled").await;
    back_up(&cluster.store(replica), dir.path(), || {});

    for broker in cluster.all() {
        cluster.broker(broker).kill();
        cluster.broker(broker).wipe();
    }
    let clean = Command::request(RequestCode::CLEAN_BROKER_DATA)
        .field("clusterName", CLUSTER_NAME)
        .field("brokerName", BROKER_NAME)
        .field("isCleanLivingBroker", false);
    let is_removed = async || (cluster.controller_client().await.call(clean.clone()).await.code == 0).then_some(());
    cluster.wait("the removal of the replica group", is_removed).await;
    restore(dir.path(), None, &cluster.store(0));
    cluster.broker(0).start().await;
    assert_eq!(cluster.master().await, 0);
    cluster.recover(1).await;

    elect_new_replica(&cluster, 1).await;
    let master = cluster.master_client().await;
    let is_delivered = async || (master.bodies("old", 0).await == ["first epoch", "scheduled"]).then_some(());
    cluster.wait("the scheduled message", is_delivered).await;
    assert_eq!(master.bodies("new", 0).await, ["in flight"]);
    let (again, _) = cluster.wait("a redelivery", async || master.pop(requests::pop("G", "new", -1)).await.pop()).await;
    assert_eq!(again.body, "in flight");
    master.send("new", 0, "", "after the restore").await;

    // A lost replica is restored too, and copies only the rest from its master.
    back_up(&cluster.store(1), dir.path(), || {});
    master.send("new", 0, "", "after the backup").await;
    cluster.broker(0).kill();
    cluster.broker(0).wipe();
    restore(dir.path(), None, &cluster.store(0));
    cluster.recover(0).await;
    elect_new_replica(&cluster, 0).await;
    assert_eq!(cluster.client(0).bodies("new", 0).await, ["in flight", "after the restore", "after the backup"]);
}

/// The controller may reject a replica that has only just caught up.
pub(crate) async fn elect_new_replica(cluster: &Cluster, broker: usize) {
    cluster.wait("the election", async || (cluster.request_election(broker).await.code == 0).then_some(())).await;
    assert_eq!(cluster.wait_until_all_in_sync().await, broker);
}
