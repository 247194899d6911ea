//! Retention spares the messages that are not due yet, and reports what it has deleted too early.

use std::os::unix::fs::FileExt;

use grpc::proto::MessageType;
use remoting::RequestCode;
use store::RETENTION_BLOCKED;
use store::record::sys_flag::TRANSACTION_COMMIT;
use test_cluster::{Builder, Cluster, Fault, Half, requests, sdk};
use test_support::{SmallDisk, eventually, http_get};

use crate::common::tier::directory_keys;

const DAY_MILLIS: i64 = 86_400_000;
const KEYS: &str = "cleanResourceInterval=1000\ntimerMaxDelaySec=40000000\nrecallMessageEnable=true";
const FORCED_KEYS: &str = "cleanFileForciblyEnable=true\nmessageDelayLevel=1d";

async fn start(builder: Builder) -> Cluster {
    let mut cluster = builder.keys(KEYS).without_starting_brokers().await;
    set_clocks(&mut cluster, 0);
    cluster.start_brokers().await;
    cluster.create_topic(requests::create_topic("T", 1).field("attributes", "+message.type=DELAY"), [0]).await;
    cluster
}

fn set_clocks(cluster: &mut Cluster, offset_millis: i64) {
    cluster.all().for_each(|broker| cluster.broker(broker).set_clock_offset(offset_millis));
}

fn in_days(days: i64, id: &str) -> String {
    format!("TIMER_DELAY_MS={};UNIQ_KEY={id}", days * DAY_MILLIS)
}

/// Returns the delivered messages. The marker shows that the timer has finished all earlier slots.
async fn delivered(cluster: &Cluster, master: usize) -> Vec<String> {
    let client = cluster.client(master);
    let markers = async || client.bodies("T", 0).await.iter().filter(|body| *body == "marker").count();
    let earlier = markers().await;
    client.send("T", 0, "TIMER_DELAY_MS=1500", "marker").await;
    eventually(async || markers().await > earlier).await;
    client.bodies("T", 0).await.into_iter().filter(|body| body != "marker").collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_for_next_year_pins_no_file_and_is_delivered() {
    let mut cluster = start(Cluster::builder()).await;
    let client = cluster.client(0);
    client.send("T", 0, &in_days(1, "A"), "tomorrow").await;
    client.send("T", 0, &in_days(364, "B"), "remoting").await;
    let message = sdk::message_with("T", "grpc", |system| {
        system.set_message_type(MessageType::Delay);
        system.delivery_timestamp =
            Some((std::time::SystemTime::now() + std::time::Duration::from_hours(365 * 24)).into());
    });
    sdk::send(&sdk::connect(cluster.addr(0), "c").await, message).await;
    let recalled = client.send("T", 0, &in_days(1, "C"), "recalled").await;
    client.ok(requests::recall("T", recalled.get("recallHandle").unwrap())).await;
    for _ in 0..2 {
        cluster.expire_log(0, cluster.roll_log(0).await).await;
        cluster.broker(0).kill();
        cluster.broker(0).start().await;
    }
    set_clocks(&mut cluster, 3 * DAY_MILLIS);
    assert_eq!(delivered(&cluster, 0).await, ["tomorrow"]);
    cluster.expire_log(0, cluster.roll_log(0).await).await;
    set_clocks(&mut cluster, 366 * DAY_MILLIS);
    assert_eq!(delivered(&cluster, 0).await, ["remoting", "grpc"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recall_that_rolls_late_counts_although_its_dispatch_is_slow() {
    let mut cluster = start(Cluster::builder()).await;
    // The delays of this seed let the timer overtake the dispatch.
    cluster.broker(0).set_env("FERROMQ_DELAY_SEED", "978298969");
    cluster.broker(0).restart().await;
    let client = cluster.client(0);
    for round in 0..3 {
        let recalled = client.send("T", 0, &in_days(1, &format!("A{round}")), "recalled").await;
        // The recall rolls in a later slot than its message.
        set_clocks(&mut cluster, round * 3 * DAY_MILLIS + 10_000);
        assert!(delivered(&cluster, 0).await.is_empty());
        client.ok(requests::recall("T", recalled.get("recallHandle").unwrap())).await;
        set_clocks(&mut cluster, (round + 1) * 3 * DAY_MILLIS);
        assert_eq!(delivered(&cluster, 0).await, [""; 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_with_the_original_and_its_copies_delivers_once() {
    let mut cluster = start(Cluster::replica_group().replicas(2)).await;
    let master = cluster.wait_until_all_in_sync().await;
    cluster.client(1 - master).update_config("fileReservedTime", 1000).await;
    cluster.client(master).send("T", 0, "TIMER_DELAY_SEC=3600;UNIQ_KEY=A", "in its slot").await;
    cluster.client(master).send("T", 0, &in_days(4, "B"), "rolls").await;
    for _ in 0..2 {
        cluster.expire_log(master, cluster.roll_log(master).await).await;
    }
    cluster.fail_over(Fault::Kill).await;
    cluster.recover(master).await;
    cluster.wait_until_all_in_sync().await;
    assert_eq!(cluster.log_range(1 - master).await.start, 0);
    set_clocks(&mut cluster, 5 * DAY_MILLIS);
    assert_eq!(delivered(&cluster, 1 - master).await, ["in its slot", "rolls"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retention_of_a_tier_spares_a_scheduled_message() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Cluster::builder().keys(&directory_keys(dir.path()));
    let mut cluster = start(builder.keys("tieredStoreFileReservedTime=1\ntieredStoreDeleteFileInterval=200")).await;
    let client = cluster.client(0);
    client.send("T", 0, &in_days(1, "A"), "tomorrow").await;
    client.send("Plain", 0, "", "expires").await;
    cluster.expire_log(0, cluster.roll_log(0).await).await;
    cluster.broker(0).set_key("fileReservedTime", 1);
    crate::clocks::restart_with_trusted_offset(&mut cluster, 0, DAY_MILLIS / 2).await;
    let min_offset = requests::request(RequestCode::GET_MIN_OFFSET, &[("topic", "Plain"), ("queueId", "0")]);
    eventually(async || cluster.client(0).call(min_offset.clone()).await.get("offset") == Some("1")).await;
    set_clocks(&mut cluster, 2 * DAY_MILLIS);
    assert_eq!(delivered(&cluster, 0).await, ["tomorrow"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scheduled_message_keeps_its_file_while_the_timer_is_disabled() {
    let mut cluster = start(Cluster::builder()).await;
    let needed = cluster.roll_log(0).await;
    cluster.client(0).send("T", 0, &in_days(1, "A"), "tomorrow").await;
    cluster.roll_log(0).await;
    cluster.broker(0).set_key("timerWheelEnable", false);
    cluster.broker(0).restart().await;
    cluster.client(0).update_config("fileReservedTime", 0).await;
    cluster.client(0).ok(requests::request(RequestCode::DELETE_EXPIRED_COMMITLOG, &[])).await;
    eventually(async || cluster.log(0).contains("expired commitlog files were deleted")).await;
    assert_eq!(cluster.log_range(0).await.start, needed);
    cluster.broker(0).set_key("timerWheelEnable", true);
    cluster.broker(0).restart().await;
    set_clocks(&mut cluster, 2 * DAY_MILLIS);
    assert_eq!(delivered(&cluster, 0).await, ["tomorrow"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_delay_level_and_an_open_transaction_keep_their_files() {
    let mut cluster = start(Cluster::builder().keys("messageDelayLevel=1s 1d\ntransactionCheckInterval=3600000")).await;
    let client = cluster.client(0);
    let first_needed = cluster.roll_log(0).await;
    let half = Half::of_response(&client.ok(requests::half_message("T", "committed")).await);
    let second_needed = cluster.roll_log(0).await;
    client.send("T", 0, "DELAY=2", "delayed").await;
    cluster.roll_log(0).await;
    client.update_config("fileReservedTime", 0).await;
    client.ok(requests::request(RequestCode::DELETE_EXPIRED_COMMITLOG, &[])).await;
    eventually(async || cluster.log(0).contains("expired commitlog files were deleted")).await;
    assert_eq!(cluster.log_range(0).await.start, first_needed);
    client.ok(half.end(TRANSACTION_COMMIT)).await;
    cluster.expire_log(0, second_needed).await;

    cluster.broker(0).set_key("messageDelayLevel", "1s");
    cluster.broker(0).restart().await;
    assert_eq!(delivered(&cluster, 0).await, ["committed"]);
    crate::clocks::restart_with_trusted_offset(&mut cluster, 0, 2 * DAY_MILLIS).await;
    eventually(async || cluster.client(0).bodies("T", 0).await.contains(&"delayed".to_owned())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_rejects_sends_loses_no_pending_message() {
    let Some(disk) = SmallDisk::mount(200) else { return };
    let keys = "messageDelayLevel=1d\nflushDelayOffsetInterval=3600000";
    let builder = Cluster::builder().key("storePathCommitLog", disk.path().join("log").display());
    let mut cluster = start(builder.keys(keys).keys("cleanFileForciblyEnable=true\ntransactionTimeOut=3600000")).await;
    let client = cluster.client(0);
    client.send("T", 0, &in_days(2, "A"), "scheduled").await;
    client.send("T", 0, "DELAY=1;UNIQ_KEY=B", "relocated").await;
    let half = client.ok(requests::half_message("T", "open")).await;
    let last = cluster.roll_log(0).await;
    client.send("T", 0, "DELAY=1;UNIQ_KEY=C", "in its level").await;
    let filler = disk.fill_to(93);
    eventually(async || client.call(requests::message("Plain", 0, "", "m")).await.code == 14).await;
    eventually(async || client.call(Half::of_response(&half).end(TRANSACTION_COMMIT)).await.code == 0).await;
    eventually(async || cluster.log_range(0).await.start == last).await;
    assert!(cluster.mqadmin().ok("locate -t T B").await.stdout.contains("scheduled"));

    cluster.broker(0).kill();
    std::fs::remove_file(filler).unwrap();
    cluster.broker(0).start().await;
    assert_eq!(delivered(&cluster, 0).await, ["open"]);
    crate::clocks::restart_with_trusted_offset(&mut cluster, 0, 5 * DAY_MILLIS / 2).await;
    let mut bodies = delivered(&cluster, 0).await;
    bodies.sort();
    assert_eq!(bodies, ["in its level", "open", "relocated", "scheduled"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_relocated_delayed_message_is_delivered_once_after_a_crash_before_the_deletion() {
    let Some(disk) = SmallDisk::mount(200) else { return };
    let keys = "messageDelayLevel=1d\nflushDelayOffsetInterval=3600000\ntransactionCheckInterval=3600000";
    let builder = Cluster::builder().key("storePathCommitLog", disk.path().join("log").display());
    let mut cluster = start(builder.keys(keys).keys("cleanFileForciblyEnable=true")).await;
    let client = cluster.client(0);
    client.send("T", 0, "DELAY=1;UNIQ_KEY=A", "delayed").await;
    client.ok(requests::half_message("T", "keeps the file")).await;
    cluster.roll_log(0).await;
    let filler = disk.fill_to(88);
    let max_offset =
        requests::request(RequestCode::GET_MAX_OFFSET, &[("topic", "rmq_sys_wheel_timer"), ("queueId", "0")]);
    eventually(async || client.call(max_offset.clone()).await.get("offset") == Some("1")).await;
    cluster.broker(0).kill();
    std::fs::remove_file(filler).unwrap();
    cluster.broker(0).start().await;
    assert_eq!(cluster.log_range(0).await.start, 0);
    crate::clocks::restart_with_trusted_offset(&mut cluster, 0, 2 * DAY_MILLIS).await;
    assert_eq!(delivered(&cluster, 0).await, ["delayed"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_without_space_keeps_pending_messages_until_space_is_freed() {
    let Some(disk) = SmallDisk::mount(200) else { return };
    let builder = Cluster::builder().key("storePathRootDir", disk.path().join("store").display());
    let mut cluster = start(builder.keys(FORCED_KEYS).key("transactionTimeOut", 3_600_000)).await;
    let client = cluster.client(0);
    client.send("T", 0, &in_days(1, "A"), "scheduled").await;
    client.send("T", 0, "DELAY=1;UNIQ_KEY=B", "delayed").await;
    let half = Half::of_response(&client.ok(requests::half_message("T", "open")).await);
    cluster.roll_log(0).await;
    let filler = disk.fill_to(100);
    let remark = async || client.call(requests::message("T", 0, "", "marker")).await.remark.unwrap_or_default();
    eventually(async || cluster.log(0).contains(RETENTION_BLOCKED) && remark().await.contains(RETENTION_BLOCKED)).await;
    let report = cluster.mqadmin().run("doctor --quick --json --max-disk 85").await.stdout;
    assert!(report.contains(RETENTION_BLOCKED), "{report}");

    cluster.broker(0).kill();
    disk.fill_to(100);
    cluster.broker(0).start().await;
    cluster.wait("the cleaner", async || cluster.runtime_entry(0, "retentionBlocked").await).await;
    assert_eq!(cluster.log_range(0).await.start, 0);
    std::fs::remove_file(filler).unwrap();
    eventually(async || cluster.runtime_entry(0, "storeRefusesMessages").await.is_none()).await;
    cluster.client(0).ok(half.end(TRANSACTION_COMMIT)).await;
    // The level has become shorter, in case its message was not moved to the timer.
    cluster.broker(0).set_key("messageDelayLevel", "1s");
    cluster.broker(0).restart().await;
    set_clocks(&mut cluster, 2 * DAY_MILLIS);
    cluster.client(0).wait_for_offset("T", 0, 3).await;
    let mut bodies = delivered(&cluster, 0).await;
    bodies.sort();
    assert_eq!(bodies, ["delayed", "open", "scheduled"]);
}

/// Starts two replicas whose logs have disks of their own. Returns the master too.
async fn start_on_small_disks() -> Option<(Cluster, Vec<SmallDisk>, usize)> {
    let disks = vec![SmallDisk::mount(200)?, SmallDisk::mount(200)?];
    let builder = Cluster::replica_group().replicas(2).keys("minInSyncReplicas=1\ninSyncReplicas=1");
    let mut cluster = builder.keys(KEYS).keys(FORCED_KEYS).without_starting_brokers().await;
    for (broker, disk) in disks.iter().enumerate() {
        cluster.broker(broker).set_key("storePathCommitLog", disk.path().join("log").display());
    }
    set_clocks(&mut cluster, 0);
    cluster.start_brokers().await;
    let master = cluster.wait_until_all_in_sync().await;
    Some((cluster, disks, master))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_replica_without_space_keeps_a_scheduled_message_until_its_master_has_copied_it() {
    let Some((mut cluster, disks, master)) = start_on_small_disks().await else { return };
    let (client, replica) = (cluster.client(master), 1 - master);
    client.send("T", 0, &in_days(1, "A"), "scheduled").await;
    let mut last = 0;
    for _ in 0..6 {
        last = cluster.roll_log(master).await;
    }
    let filler = disks[replica].fill_to(100);
    cluster.wait("the cleaner", async || cluster.runtime_entry(replica, "retentionBlocked").await).await;
    while cluster.log_range(master).await.end < last / 2 * 3 {
        client.ok(requests::message("Filler", 0, "WAIT=false;", &"x".repeat(100_000))).await;
    }
    cluster.wait_until_in_sync(&[master]).await;
    assert_eq!(cluster.log_range(replica).await.start, 0);

    cluster.expire_log(master, last).await;
    cluster.wait_until_all_in_sync().await;
    std::fs::remove_file(filler).unwrap();
    eventually(async || cluster.runtime_entry(replica, "storeRefusesMessages").await.is_none()).await;
    cluster.fail_over(Fault::Kill).await;
    set_clocks(&mut cluster, 2 * DAY_MILLIS);
    assert_eq!(delivered(&cluster, replica).await, ["scheduled"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn relocated_delayed_messages_survive_a_failover_but_not_their_topic() {
    let Some((mut cluster, disks, master)) = start_on_small_disks().await else { return };
    let client = cluster.client(master);
    for topic in ["T", "Before", "After"] {
        client.send(topic, 0, &format!("DELAY=1;UNIQ_KEY={topic}"), "old").await;
    }
    let recreate = async |topic| {
        client.ok(requests::delete_topic(topic)).await;
        client.send(topic, 0, &format!("DELAY=1;UNIQ_KEY=New{topic}"), "new").await;
    };
    recreate("Before").await;
    let last = cluster.roll_log(master).await;
    disks[master].fill_to(88);
    eventually(async || cluster.log_range(master).await.start == last).await;
    recreate("After").await;
    cluster.fail_over(Fault::Kill).await;
    crate::clocks::restart_with_trusted_offset(&mut cluster, 1 - master, 2 * DAY_MILLIS).await;
    let client = cluster.master_client().await;
    client.wait_for_offset("After", 0, 1).await;
    assert_eq!(delivered(&cluster, 1 - master).await, ["old"]);
    assert_eq!([client.bodies("Before", 0).await, client.bodies("After", 0).await], [["new"]; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_expires_in_flight_is_reported() {
    let mut cluster = start(Cluster::builder()).await;
    let client = cluster.client(0);
    client.send("T", 0, "", "m").await;
    let end = cluster.roll_log(0).await;
    client.ok(crate::common::set(requests::pop("G", "T", 0), "invisibleTime", 3_600_000)).await;
    cluster.expire_log(0, end).await;
    crate::clocks::restart_with_trusted_offset(&mut cluster, 0, DAY_MILLIS).await;
    let finding = cluster.mqadmin().wait_for_finding("expired-messages").await;
    assert!(finding.contains("1 unread message of T"), "{finding}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_messages_are_reported_after_the_group_has_skipped_them() {
    let cluster = start(Cluster::builder().key("metricsExporterType", "PROM")).await;
    let client = cluster.client(0);
    for _ in 0..5 {
        client.send("T", 0, "", "m").await;
    }
    for (group, offset) in [("Pulls", 1), ("Pops", 2), ("Away", 3), ("Done", 5)] {
        client.create_group(group).await;
        client.commit_offset(group, "T", 0, offset).await;
    }
    cluster.expire_log(0, cluster.roll_log(0).await).await;
    eventually(async || {
        client.call(requests::pull("Pulls", "T", 0, 1, "*")).await.remark.as_deref() == Some("OFFSET_TOO_SMALL")
    })
    .await;
    client.commit_offset("Pulls", "T", 0, 5).await;
    client.call(requests::pop("Pops", "T", 0)).await;
    let report = cluster.mqadmin().exits(3, "doctor --quick").await.stdout;
    assert!(["4 unread messages of T", "3 unread messages of T"].iter().all(|text| report.contains(text)), "{report}");
    let metrics = http_get(cluster.metrics_port(0), "/metrics").await.1;
    let series = metrics.lines().filter(|line| line.starts_with("ferromq_expired_messages_total"));
    let mut counts: Vec<_> = series.map(|line| line.rsplit(' ').next().unwrap()).collect();
    counts.sort_unstable();
    assert_eq!(counts, ["2", "3", "4"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recent_corrupt_record_gets_no_new_checksum() {
    let cluster = start(Cluster::builder().key("messageDelayLevel", "3s")).await;
    let client = cluster.client(0);
    let path = cluster.store(0).join(format!("commitlog/{:020}", 0));
    for properties in ["", "DELAY=1"] {
        client.send("T", 0, properties, "amount=100").await;
        let at = std::fs::read(&path).unwrap().windows(10).position(|bytes| bytes == b"amount=100").unwrap();
        std::fs::File::options().write(true).open(&path).unwrap().write_all_at(b"amount=900", at as u64).unwrap();
        client.send("T", 0, properties, "intact").await;
    }
    let mut bodies = Vec::new();
    eventually(async || {
        let response = client.call(requests::pop("G", "T", 0)).await;
        bodies.extend(test_cluster::responses::records(&response.body).into_iter().map(|message| message.body));
        bodies.len() >= 2
    })
    .await;
    assert_eq!(bodies, ["intact", "intact"]);
    cluster.mqadmin().wait_for_finding("corrupt-data").await;
}
