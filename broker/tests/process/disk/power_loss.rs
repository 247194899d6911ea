//! Power losses under a mixed load, on real file systems. Skipped with a message without root.

use std::fs::File;
use std::time::{Duration, Instant};

use remoting::RequestCode;
use test_cluster::requests::{self, request, set};
use test_cluster::workload::FlowKind::{Normal, Scheduled, Transaction};
use test_cluster::workload::Producer::Remoting;
use test_cluster::workload::*;
use test_cluster::{Cluster, Half};
use test_support::{LoopDevice, by_level};

use super::damage;
use super::observe::{bodies, body, difference, findings, metric, monitored, unrepaired};
use crate::common::tier::directory_keys;

const FLOWS: &[Flow] = &[
    Flow::new("Plain", Remoting, Normal, &[]),
    Flow::new("Timer", Remoting, Scheduled, &[]).max_delay(Duration::from_millis(200)),
    Flow::new("Pop", Remoting, Normal, &[all(Consumer::Pop)]),
    Flow::new("New", Remoting, Normal, &[]),
    Flow::new("Half", Remoting, Transaction, &[]),
];
const PLAIN: usize = 0;
const TIMER: usize = 1;
const POP: usize = 2;
/// This flow has a topic for each round, whose queue is newer than the checkpoint.
const NEW: usize = 3;
const ASYNC_FLUSH: (&str, &str) = ("flushDiskType", "ASYNC_FLUSH");
const INVISIBLE_TIME: Duration = Duration::from_millis(500);

/// What the broker has acknowledged in one round.
#[derive(Default)]
struct Acknowledged {
    sends: Vec<(SendReceipt, Instant)>,
    /// The numbers of the plain messages that a consumer has sent back.
    retries: Vec<u64>,
}

/// Sends to each flow in turn, and ends with the first failure.
async fn load(workload: &Workload, round: u64, acknowledged: &mut Acknowledged) -> Option<()> {
    let connection = workload.connect().await.unwrap();
    let popper = Popper::new(workload, &connection, GroupId::new(POP, 0), INVISIBLE_TIME);
    for flow in (0..FLOWS.len()).cycle() {
        let receipt = workload.send(&connection, flow, if flow == NEW { round } else { 0 }).await?;
        acknowledged.sends.push((receipt, Instant::now()));
        let (SendReceipt { id, response, ending, .. }, _) = acknowledged.sends.last()?;
        if let Some(ending) = ending {
            connection.require(ending.clone()).await.ok()?;
        } else if flow == PLAIN {
            connection.require(requests::send_back("Back", Half::of_response(response).log_offset)).await.ok()?;
            acknowledged.retries.push(id.number);
        } else if flow == POP
            && let Ok(messages) = popper.pop().await
            && id.number.is_multiple_of(2)
        {
            _ = popper.consume(messages).await;
        }
    }
    None
}

async fn read(cluster: &Cluster, workload: &Workload, topic: &str) -> Vec<FoundMessage> {
    let connection = workload.connect().await.unwrap();
    cluster.wait(&format!("a pull of {topic}"), async || connection.read_queue(topic, 0, 0).await.ok()).await
}

/// Runs the load, cuts the power, and starts the broker again.
async fn lose_power(cluster: &mut Cluster, disk: &mut LoopDevice, workload: &Workload, round: u64) -> Acknowledged {
    let mut random = fastrand::Rng::with_seed(round);
    cluster.client(0).create_topic(&FLOWS[NEW].topic(round), 1).await;
    workload.checker().crashed();
    let sent = || workload.checker().counts(PLAIN).acked;
    let (enough, extra) = (sent() + random.usize(10..40) as u64, Duration::from_millis(random.u64(..400)));
    let cut = async {
        cluster.wait("the load", async || (sent() >= enough).then_some(())).await;
        tokio::time::sleep(extra).await;
        cluster.broker(0).freeze();
        if round % 2 == 1 {
            // The hardest order of writes: everything but the commit log.
            let store = cluster.store(0);
            let others = damage::files(&store).into_iter().filter(|path| !path.starts_with(store.join("commitlog")));
            others.for_each(|path| File::open(path).unwrap().sync_all().unwrap());
        }
        disk.lose_power();
        cluster.broker(0).kill();
    };
    let mut acknowledged = Acknowledged::default();
    tokio::join!(load(workload, round, &mut acknowledged), cut);
    disk.reboot();
    cluster.broker(0).start().await;
    assert_eq!(findings(cluster, 0, "").await, 0, "round {round}: a power loss is no corruption\n{}", cluster.log(0));
    acknowledged
}

async fn start(file_system: &str, keys: &[(&str, &str)]) -> Option<(LoopDevice, Cluster, &'static Workload)> {
    let builder =
        monitored(Cluster::builder()).key("messageDelayLevel", "1s").key("mappedFileSizeCommitLog", 256 << 10);
    let builder = builder.without_key("flushDiskType");
    let builder = keys.iter().fold(builder, |builder, (key, value)| builder.key(key, value));
    let mut cluster = builder.without_starting_brokers().await;
    let disk = LoopDevice::mount(file_system, &cluster.store(0)).map_err(test_support::skip).ok()?;
    cluster.start_brokers().await;
    let workload = Workload::new(FLOWS, WorkloadSettings::new(Some(cluster.addr(0))));
    workload.create_topics_and_groups(&workload.connect().await.unwrap()).await.unwrap();
    Some((disk, cluster, workload))
}

async fn defaults_lose_nothing(file_system: &str) {
    let Some((mut disk, mut cluster, workload)) = start(file_system, &[]).await else {
        return;
    };
    let rounds = 0..by_level(2, 20);
    let mut retries = Vec::new();
    for round in rounds.clone() {
        let acknowledged = lose_power(&mut cluster, &mut disk, workload, round).await;
        retries.extend(acknowledged.retries);
        // As a producer does when it is asked: a commit does not wait for the disk.
        for ending in acknowledged.sends.into_iter().filter_map(|(receipt, _)| receipt.ending) {
            cluster.client(0).ok(ending).await;
        }
    }
    for (index, flow) in FLOWS.iter().enumerate() {
        let has_all = async || {
            let mut found = Vec::new();
            for topic in if index == NEW { rounds.clone() } else { 0..1 } {
                found.extend(read(&cluster, workload, &flow.topic(topic)).await);
            }
            workload.checker().audit(index, &found, |_| true).is_complete().then_some(())
        };
        cluster.wait(&format!("the messages of {}", flow.name), has_all).await;
    }
    let has_retries = async || {
        let mut found = read(&cluster, workload, "%RETRY%Back").await;
        found.iter_mut().for_each(|copy| copy.position = None);
        workload.checker().audit(PLAIN, &found, |number| retries.contains(&number)).is_complete().then_some(())
    };
    cluster.wait("the retries", has_retries).await;
    let connection = workload.connect().await.unwrap();
    let popper = Popper::new(workload, &connection, GroupId::new(POP, 0), INVISIBLE_TIME);
    let has_popped_all = async || {
        popper.consume(popper.pop().await.unwrap()).await.unwrap();
        workload.checker().outstanding(POP).is_empty().then_some(())
    };
    cluster.wait("the messages that were not acknowledged", has_popped_all).await;
    assert_eq!(workload.checker().violations.counts(), []);
    cluster.broker(0).stop().await;
}

async fn async_flush_loses_only_a_tail(file_system: &str, keys: &[(&str, &str)]) {
    let Some((mut disk, mut cluster, workload)) = start(file_system, keys).await else { return };
    let mut lost = 0;
    // A power loss right after a flush loses nothing.
    for round in 0..100 {
        let sends = lose_power(&mut cluster, &mut disk, workload, round).await.sends;
        let plain = read(&cluster, workload, "Plain0").await;
        let last_kept = plain.last().and_then(|message| Some(message.id?.number));
        let is_kept = |id: SendId| id.flow == PLAIN && Some(id.number) <= last_kept;
        // The sends before the last plain message that is kept are in the log too.
        let (kept, tail) = sends.split_at(sends.iter().rposition(|(it, _)| is_kept(it.id)).map_or(0, |at| at + 1));
        let audit = |flow, found: &[FoundMessage]| {
            let is_required = |number| kept.iter().any(|(it, _)| (it.id.flow, it.id.number) == (flow, number));
            workload.checker().audit(flow, found, is_required)
        };
        assert_eq!(audit(PLAIN, &plain).findings, [], "round {round}");
        let tail = Vec::from_iter(tail.iter().filter(|(it, _)| it.id.flow == PLAIN).map(|(_, time)| *time));
        if let (Some(first_lost), Some(last)) = (tail.first(), tail.last()) {
            println!("{file_system}, round {round}: lost the last {:?}", *last - *first_lost);
        }
        lost += tail.len();
        let has_all = async || {
            (audit(TIMER, &read(&cluster, workload, "Timer0").await).count(Violation::Lost) == 0).then_some(())
        };
        cluster.wait(&format!("the scheduled messages of round {round}"), has_all).await;
        if round + 1 >= by_level(2, 10) && lost > 0 {
            break;
        }
    }
    assert!(lost > 0, "the device has kept what was not fsynced");
    cluster.broker(0).stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn default_flush_on_ext4() {
    defaults_lose_nothing("ext4").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn default_flush_on_btrfs() {
    defaults_lose_nothing("btrfs").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn async_flush_on_ext4() {
    async_flush_loses_only_a_tail("ext4", &[ASYNC_FLUSH]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn async_flush_with_the_store_pool_on_btrfs() {
    async_flush_loses_only_a_tail("btrfs", &[ASYNC_FLUSH, ("transientStorePoolEnable", "true")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tiered_storage_continues_into_the_log() {
    let tier = tempfile::tempdir().unwrap();
    let lines = directory_keys(tier.path()) + "\nmappedFileSizeCommitLog=1048576\ncleanResourceInterval=1000";
    // The tier can only be ahead of a log that loses its tail.
    let keys: Vec<_> = lines.lines().filter_map(|line| line.split_once('=')).chain([ASYNC_FLUSH]).collect();
    let Some((mut disk, mut cluster, workload)) = start("ext4", &keys).await else { return };
    let mut evicted = Vec::new();
    for round in 0..by_level(2, 8) {
        lose_power(&mut cluster, &mut disk, workload, round).await;
        let kept = bodies(&cluster, 0, "Plain0", 0).await;
        assert!(kept.starts_with(&evicted), "round {round}: {:?}", difference(&kept, &evicted));
        // No file is deleted while the tier is ahead of the log, or differs from it.
        cluster.evict_log(0).await;
        evicted = bodies(&cluster, 0, "Plain0", 0).await;
        assert_eq!(evicted, kept, "round {round}");
    }
    cluster.broker(0).stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn async_flush_syncs_a_single_message_unless_javas_page_count_is_stated() {
    // Only the flush interval of 500 ms can cause an fsync.
    let keys = [ASYNC_FLUSH, ("flushCommitLogThoroughInterval", "3600000"), ("flushIntervalConsumeQueue", "3600000")];
    let Some((mut disk, mut cluster, _)) = start("ext4", &keys).await else { return };
    let is_flushed = async || metric(&cluster, 0, "rocketmq_storage_flush_behind_bytes", "").await == 0;
    cluster.client(0).send("Plain0", 0, "", "first").await;
    cluster.wait("the flush", async || is_flushed().await.then_some(())).await;
    cluster.client(0).update_config("flushCommitLogLeastPages", 4).await;
    // A flush that was already waiting still has the old page count.
    let stays_unflushed = async || {
        cluster.client(0).send("Plain0", 0, "", "later").await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        (!is_flushed().await).then_some(())
    };
    cluster.wait("a message that stays unflushed", stays_unflushed).await;
    cluster.broker(0).freeze();
    disk.lose_power();
    cluster.broker(0).kill();
    disk.reboot();
    cluster.broker(0).start().await;
    assert_eq!(bodies(&cluster, 0, "Plain0", 0).await[0], "first");
    cluster.broker(0).stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_leaves_a_compacted_topic_whole() {
    let keys = [("fileReservedTime", "0"), ("cleanResourceInterval", "1000")];
    let Some((mut disk, mut cluster, _)) = start("ext4", &keys).await else { return };
    let client = cluster.client(0);
    client.ok(set(requests::create_topic("State", 1), "attributes", "+cleanup.policy=COMPACTION")).await;
    let sent: Vec<_> = (0..5).map(|number| body("k", number)).collect();
    for (number, body) in sent.iter().enumerate() {
        client.send("State", 0, &format!("KEYS=k{number}"), body).await;
    }
    for _ in 0..3 {
        client.send("Plain0", 0, "", &"x".repeat(100_000)).await;
    }
    let oldest = damage::files(&cluster.store(0).join("commitlog")).remove(0);
    client.ok(request(RequestCode::DELETE_EXPIRED_COMMITLOG, &[])).await;
    cluster.wait("the deletion", async || (!oldest.exists()).then_some(())).await;
    cluster.broker(0).freeze();
    File::open(oldest.parent().unwrap()).unwrap().sync_all().unwrap();
    disk.lose_power();
    cluster.broker(0).kill();
    disk.reboot();
    cluster.broker(0).start().await;
    assert!(!oldest.exists());
    assert_eq!(bodies(&cluster, 0, "State", 0).await, sent);
    cluster.broker(0).stop().await;
}

/// A repair overwrites allocated blocks, so it needs no space. A rebuilt entry needs none either.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_does_not_stop_a_repair() {
    let builder = monitored(Cluster::builder()).replicas(2).key("mappedFileSizeCommitLog", 128 << 10);
    let mut cluster = builder.without_starting_brokers().await;
    let Ok(_disk) = LoopDevice::mount("ext4", &cluster.store(0)).map_err(test_support::skip) else {
        return;
    };
    cluster.start_brokers().await;
    let sent = super::replicas::fill(&cluster).await;
    let store = cluster.store(0);
    let filler = File::create(store.join("filler")).unwrap();
    for step in [1 << 24, 1 << 18, 1 << 12] {
        let flags = rustix::fs::FallocateFlags::empty();
        while rustix::fs::fallocate(&filler, flags, filler.metadata().unwrap().len(), step).is_ok() {}
    }
    let (file, _, at) = damage::find(&store, &sent[10]);
    damage::Damage::FlippedByte.apply(&file, at);
    damage::Damage::FlippedByte.apply(&damage::files(&store.join("consumequeue/T"))[0], 20 * 50 + 10);
    assert_eq!(difference(&bodies(&cluster, 0, "T", 0).await, &sent), None);
    // A rebuilt entry is readable at once, and counts as repaired after its fsync.
    cluster.wait("the entry", async || (findings(&cluster, 0, "consumequeue").await == 1).then_some(())).await;
    assert!(findings(&cluster, 0, "commitlog").await > 0);
    cluster.wait("the repairs", async || (unrepaired(&cluster, 0).await == 0).then_some(())).await;
    cluster.broker(0).kill();
}
