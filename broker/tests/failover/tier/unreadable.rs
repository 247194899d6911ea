//! Objects that cannot be read while the rest of the tier works.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use remoting::{Command, RequestCode, ResponseCode};
use store::record::sys_flag::TRANSACTION_COMMIT;
use tempfile::TempDir;
use test_cluster::requests::{half_message, pop, pull, recall, send_back, set};
use test_cluster::{Builder, Cluster, Fault, Half};

use super::{await_upload, queue_request, run_tier, send, succeed, tiered};
use crate::clocks::restart_with_trusted_offset;

const DELAY_MILLIS: i64 = 300_000;
const MINUTE_MILLIS: i64 = 60_000;
const TIMER_TOPIC: &str = "rmq_sys_wheel_timer";

/// Renames the present objects with an extension, and returns their old paths.
fn hide(tier: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(tier).into_iter().flatten().flatten().map(|entry| entry.path());
    let hide = |path: PathBuf| match path.extension().is_some_and(|it| it == extension) {
        true => Vec::from_iter(fs::rename(&path, path.with_extension("hidden")).map(|()| path)),
        false => hide(&path, extension),
    };
    paths.collect::<Vec<_>>().into_iter().flat_map(hide).collect()
}

/// Leaves the present messages only in hidden objects. They are hidden before the local files go, so that no reader can
/// bring them into the cache in between.
async fn evict_unreadable(cluster: &Cluster, tier: &Path) -> Vec<PathBuf> {
    let master = cluster.master().await;
    let start = cluster.roll_log(master).await;
    await_upload(cluster, master).await;
    let hidden = hide(tier, "data");
    // The master's clock may be behind that of the file system.
    let earlier = SystemTime::now() - Duration::from_millis(DELAY_MILLIS.unsigned_abs());
    for entry in fs::read_dir(cluster.store(master).join("commitlog")).unwrap().flatten() {
        let _ = fs::File::open(entry.path()).and_then(|file| file.set_modified(earlier));
    }
    for broker in cluster.members(0) {
        cluster.expire_log(broker, start).await;
    }
    hidden
}

fn restore(hidden: &[PathBuf]) {
    hidden.iter().for_each(|path| fs::rename(path.with_extension("hidden"), path).unwrap());
}

fn set_clocks(cluster: &mut Cluster, millis: i64) {
    for broker in cluster.members(0) {
        cluster.broker(broker).set_clock_offset(millis);
    }
}

/// Lets a remote message and a recalled one come due without their object, and awaits a later message.
async fn postponed(builder: Builder) -> (TempDir, Cluster, Vec<PathBuf>) {
    let (tier, builder) = tiered(builder.key("recallMessageEnable", true));
    let mut cluster = builder.without_starting_brokers().await;
    set_clocks(&mut cluster, 0);
    cluster.start_brokers().await;
    let client = cluster.master_client().await;
    let due = store::clock::now_millis() + DELAY_MILLIS;
    let scheduled = |key: &str| format!("TIMER_DELIVER_MS={due};UNIQ_KEY={key};");
    client.send("T", 0, &scheduled("A"), "remote").await;
    let early = client.send("T", 0, &scheduled("B"), "recalled in the tier").await;
    let late = client.send("T", 0, &scheduled("C"), "recalled locally").await;
    client.ok(recall("T", early.get("recallHandle").unwrap())).await;
    let hidden = evict_unreadable(&cluster, tier.path()).await;
    client.ok(recall("T", late.get("recallHandle").unwrap())).await;
    client.send("T", 0, &scheduled("D"), "same slot").await;
    set_clocks(&mut cluster, DELAY_MILLIS);
    client.send("T", 0, "TIMER_DELAY_MS=300;", "later").await;
    client.wait_for_offset("T", 0, 2).await;
    assert_eq!(client.bodies("T", 0).await, ["same slot", "later"]);
    (tier, cluster, hidden)
}

async fn assert_delivered_once(cluster: &mut Cluster, hidden: &[PathBuf]) {
    let client = cluster.master_client().await;
    restore(hidden);
    // An attempt may still meet the cached failure, and each step is the longest backoff.
    for step in 2..20 {
        set_clocks(cluster, step * DELAY_MILLIS);
        client.send("Step", 0, "TIMER_DELAY_MS=600;", "step").await;
        client.wait_for_offset("Step", 0, step - 1).await;
        if client.max_offset("T", 0).await > 2 {
            break;
        }
    }
    set_clocks(cluster, 20 * DELAY_MILLIS);
    client.send("T", 0, "TIMER_DELAY_MS=300;", "last").await;
    client.wait_for_offset("T", 0, 4).await;
    assert_eq!(client.bodies("T", 0).await, ["same slot", "later", "remote", "last"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_scheduled_message_delays_no_other_and_survives_a_crash() {
    // With the long interval, the restart delivers the slot again.
    for interval in [10, 600_000] {
        let (_tier, mut cluster, hidden) = postponed(Cluster::builder().key("timerFlushIntervalMs", interval)).await;
        let client = cluster.client(0);
        client.wait_for_offset(TIMER_TOPIC, 0, client.max_offset(TIMER_TOPIC, 0).await + 1).await;
        cluster.broker(0).kill();
        cluster.broker(0).start().await;
        assert_delivered_once(&mut cluster, &hidden).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_postponed_message_survives_a_failover() {
    let (_tier, mut cluster, hidden) = postponed(Cluster::replica_group()).await;
    cluster.fail_over(Fault::Kill).await;
    assert_delivered_once(&mut cluster, &hidden).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_postponed_message_prevents_a_rollback() {
    let (_tier, mut cluster, hidden) = postponed(Cluster::builder()).await;
    let checkpoint = || Command::request(RequestCode::GET_TIMER_CHECK_POINT);
    assert_eq!(cluster.client(0).call(checkpoint()).await.code, ResponseCode::SYSTEM_ERROR.0);
    cluster.client(0).ok(checkpoint().field("deliversPostponed", true)).await;
    cluster.broker(0).stop().await;
    let (status, output) = run_tier(&mut cluster, 0, "export");
    assert!(status == Some(2) && output.contains("were postponed"), "{output}");
    // Release 0.7.0 leaves the field under this name while a message is postponed.
    let marker = cluster.store(0).join("config/tier.json");
    let renamed = fs::read_to_string(&marker).unwrap().replace("\"tier\":", "\"tierWithPostponedMessages\":");
    assert!(renamed.contains("tierWithPostponedMessages"), "{renamed}");
    fs::write(marker, renamed).unwrap();
    cluster.broker(0).start().await;
    assert_delivered_once(&mut cluster, &hidden).await;
    test_support::eventually(async || cluster.client(0).call(checkpoint()).await.code == 0).await;
    cluster.broker(0).stop().await;
    succeed(&mut cluster, "export", "exported ");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ack_counts_although_it_or_its_checkpoint_is_postponed() {
    for is_ack_postponed in [false, true] {
        let (tier, builder) = tiered(Cluster::builder());
        let mut cluster = builder.without_starting_brokers().await;
        set_clocks(&mut cluster, 0);
        cluster.start_brokers().await;
        let client = cluster.client(0);
        send(&client, "T", 0..2).await;
        let popped = client.pop(set(pop("G", "T", 0), "invisibleTime", DELAY_MILLIS)).await;
        client.wait_for_offset(TIMER_TOPIC, 0, 1).await;
        let mut hidden = evict_unreadable(&cluster, tier.path()).await;
        client.ack("G", "T", &popped[0].1).await;
        client.wait_for_offset(TIMER_TOPIC, 0, 2).await;
        if is_ack_postponed {
            let with_ack = evict_unreadable(&cluster, tier.path()).await;
            restore(&std::mem::replace(&mut hidden, with_ack));
        }
        // A broker knows the acks of its own pops from memory, so it restarts. The second restart reads the ack again.
        for step in 1..=2 {
            restart_with_trusted_offset(&mut cluster, 0, (step + 1) * DELAY_MILLIS).await;
            cluster.client(0).send("Step", 0, "TIMER_DELAY_MS=1500;", "step").await;
            cluster.client(0).wait_for_offset("Step", 0, step).await;
        }
        restore(&hidden);
        restart_with_trusted_offset(&mut cluster, 0, 5 * DELAY_MILLIS).await;
        let client = cluster.client(0);
        client.wait_for_offset("%RETRY%G_T", 0, 1).await;
        assert_eq!(client.bodies("%RETRY%G_T", 0).await, ["1"], "is_ack_postponed: {is_ack_postponed}");
    }
}

async fn wait_for_expiry(cluster: &Cluster, topic: &str) {
    let client = cluster.client(0);
    let min_offset = || client.call(queue_request(RequestCode::GET_MIN_OFFSET, topic));
    test_support::eventually(async || min_offset().await.get("offset").is_some_and(|offset| offset != "0")).await;
}

/// Leaves a due message unreadable for twice the retention time.
async fn postponed_beyond_retention() -> (TempDir, Cluster, Vec<PathBuf>) {
    let keys = "tieredStoreFileReservedTime=1\ntieredStoreDeleteFileInterval=200\ntimerRollWindowSlot=100000";
    let (tier, builder) = tiered(Cluster::builder().keys(keys));
    let mut cluster = builder.start().await;
    cluster.client(0).send("Plain", 0, "", "expires").await;
    await_upload(&cluster, 0).await;
    cluster.client(0).send("T", 0, &format!("TIMER_DELAY_MS={};", 40 * MINUTE_MILLIS), "postponed").await;
    let hidden = evict_unreadable(&cluster, tier.path()).await;
    cluster.broker(0).set_key("fileReservedTime", 1);
    restart_with_trusted_offset(&mut cluster, 0, 45 * MINUTE_MILLIS).await;
    cluster.client(0).wait_for_offset(TIMER_TOPIC, 0, 2).await;
    cluster.broker(0).set_key("tieredStoreDeleteFileEnable", false);
    restart_with_trusted_offset(&mut cluster, 0, 160 * MINUTE_MILLIS).await;
    cluster.client(0).wait_for_offset(TIMER_TOPIC, 0, 3).await;
    cluster.client(0).update_config("tieredStoreDeleteFileEnable", true).await;
    wait_for_expiry(&cluster, "Plain").await;
    (tier, cluster, hidden)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_operator_can_give_up_a_postponed_message() {
    for has_timer in [true, false] {
        let (_tier, mut cluster, _) = postponed_beyond_retention().await;
        if !has_timer {
            cluster.broker(0).set_keys("timerWheelEnable=false\ntieredStoreDeleteFileEnable=true");
            restart_with_trusted_offset(&mut cluster, 0, 170 * MINUTE_MILLIS).await;
        }
        cluster.client(0).update_config("tieredStoreExpireUnreadable", true).await;
        wait_for_expiry(&cluster, TIMER_TOPIC).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn retention_spares_a_postponed_message() {
    let (_tier, mut cluster, hidden) = postponed_beyond_retention().await;
    let client = cluster.client(0);
    restore(&hidden);
    test_support::eventually(async || client.call(pull("G", TIMER_TOPIC, 0, 0, "*")).await.code == 0).await;
    set_clocks(&mut cluster, 170 * MINUTE_MILLIS);
    client.wait_for_offset("T", 0, 1).await;
    assert_eq!(client.bodies("T", 0).await, ["postponed"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn retention_spares_the_message_of_an_unreadable_postponement() {
    let (tier, mut cluster, mut hidden) = postponed_beyond_retention().await;
    cluster.client(0).update_config("tieredStoreDeleteFileEnable", false).await;
    hidden.extend(evict_unreadable(&cluster, tier.path()).await);
    let client = cluster.client(0);
    let end = client.max_offset(TIMER_TOPIC, 0).await;
    set_clocks(&mut cluster, 166 * MINUTE_MILLIS);
    client.wait_for_offset(TIMER_TOPIC, 0, end + 1).await;
    client.update_config("fileReservedTime", 1).await;
    client.update_config("tieredStoreDeleteFileEnable", true).await;
    // Several rounds of retention run meanwhile.
    client.send("Step", 0, "TIMER_DELAY_MS=2000;", "step").await;
    client.wait_for_offset("Step", 0, 1).await;
    restore(&hidden);
    restart_with_trusted_offset(&mut cluster, 0, 180 * MINUTE_MILLIS).await;
    cluster.client(0).wait_for_offset("T", 0, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_downloads_are_reported_and_yield_no_offset_time_or_denial() {
    let (tier, builder) = tiered(Cluster::builder().user(("app", "secret"), &[("Topic:T", "Sub")]));
    let mut cluster = builder.start().await;
    send(&cluster.client(0), "T", 0..2).await;
    cluster.client(0).create_group("G").await;
    cluster.client(0).commit_offset("G", "T", 0, 1).await;
    let log_offset = cluster.client(0).messages("T", 0).await[0].phys_offset;
    cluster.evict_log(0).await;
    cluster.broker(0).stop().await;
    let hidden = hide(tier.path(), "index");
    // A loop of links cannot be opened, but is not missing.
    hidden.iter().for_each(|path| std::os::unix::fs::symlink(path, path).unwrap());
    cluster.broker(0).start().await;

    let (admin, app) = (cluster.client(0), cluster.client(0).as_user("app", "secret"));
    let reset = queue_request(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, "T").field("isForce", true);
    let calls = [
        app.call(Command::request(RequestCode::VIEW_MESSAGE_BY_ID).field("topic", "T").field("offset", log_offset)),
        app.call(queue_request(RequestCode::SEARCH_OFFSET_BY_TIMESTAMP, "T").field("timestamp", 1)),
        app.call(queue_request(RequestCode::GET_EARLIEST_MSG_STORETIME, "T")),
        admin.call(queue_request(RequestCode::QUERY_CONSUME_TIME_SPAN, "T").field("group", "G")),
        admin.call(reset.field("group", "G").field("timestamp", 1)),
        admin.call(pull("G", "T", 0, 1, "*")),
    ];
    for response in futures_util::future::join_all(calls).await {
        assert_eq!(response.code, ResponseCode::SYSTEM_BUSY.0, "{response:?}");
    }
    cluster.wait("the report", async || cluster.runtime_entry(0, "tierDownloadProblem").await).await;
    let doctor = cluster.mqadmin().run("doctor --quick --json").await.stdout;
    assert!(doctor.contains("failing-downloads") && doctor.contains("symbolic links"), "{doctor}");
    assert_eq!(admin.offset("G", "T", 0).await, Some(1));
}

/// Lets local messages of a delay level overtake an unreadable one, before and after a crash of the master.
async fn overtake_delayed_message(builder: Builder) {
    let (tier, builder) = tiered(builder.key("messageDelayLevel", "4m"));
    let mut cluster = builder.without_starting_brokers().await;
    set_clocks(&mut cluster, 0);
    cluster.start_brokers().await;
    let is_replicated = cluster.members(0).count() > 1;
    cluster.master_client().await.send("T", 0, "DELAY=1;UNIQ_KEY=R", "remote").await;
    let hidden = evict_unreadable(&cluster, tier.path()).await;
    for broker in cluster.members(0) {
        cluster.broker(broker).set_key("messageDelayLevel", "1s");
        restart_with_trusted_offset(&mut cluster, broker, DELAY_MILLIS).await;
        if is_replicated {
            cluster.wait_until_all_in_sync().await;
        }
    }
    let deliver = async |cluster: &Cluster, count: i64| {
        let client = cluster.master_client().await;
        client.send("T", 0, &format!("DELAY=1;UNIQ_KEY={count}"), &count.to_string()).await;
        client.wait_for_offset("T", 0, count).await;
    };
    deliver(&cluster, 1).await;
    if is_replicated {
        cluster.fail_over(Fault::Kill).await;
    } else {
        cluster.broker(0).kill();
        cluster.broker(0).start().await;
        cluster.broker(0).restart().await;
    }
    deliver(&cluster, 2).await;
    restore(&hidden);
    cluster.master_client().await.wait_for_offset("T", 0, 3).await;
    deliver(&cluster, 4).await;
    assert_eq!(cluster.master_client().await.bodies("T", 0).await, ["1", "2", "remote", "4"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_message_does_not_stop_its_delay_level() {
    overtake_delayed_message(Cluster::builder().key("flushDelayOffsetInterval", 3_600_000)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_failover_repeats_no_message_that_has_overtaken_an_unreadable_one() {
    overtake_delayed_message(Cluster::replica_group()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_half_message_or_op_record_does_not_stop_transaction_checks() {
    const ABANDONED: &str = "TRANS_CHECK_MAX_TIME_TOPIC";
    for has_remote_op in [false, true] {
        let keys = "transactionCheckInterval=3600000\ntransactionTimeOut=0\ntransactionCheckMax=2\ntransactionOpBatchInterval=10";
        let (tier, builder) = tiered(Cluster::builder().keys(keys));
        let mut cluster = builder.start().await;
        let client = cluster.client(0);
        let commit = async || {
            let half = Half::of_response(&client.send_request(half_message("T", "committed")).await);
            client.ok(half.end(TRANSACTION_COMMIT)).await;
        };
        client.ok(half_message("T", "remote")).await;
        if has_remote_op {
            commit().await;
            client.wait_for_offset("RMQ_SYS_TRANS_OP_HALF_TOPIC", 0, 1).await;
        }
        let hidden = evict_unreadable(&cluster, tier.path()).await;
        commit().await;
        client.ok(half_message("T", "local")).await;
        cluster.broker(0).set_key("transactionCheckInterval", 50);
        cluster.broker(0).restart().await;
        let client = cluster.client(0);
        client.wait_for_offset(ABANDONED, 0, 1).await;
        restore(&hidden);
        client.wait_for_offset(ABANDONED, 0, 2).await;
        assert_eq!(client.bodies(ABANDONED, 0).await, ["local", "remote"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_the_timer_has_not_taken_stays_local() {
    let (tier, builder) = tiered(Cluster::builder().key("timerStopEnqueue", true));
    let cluster = builder.start().await;
    let (client, kept) = (cluster.client(0), cluster.roll_log(0).await);
    client.send("T", 0, "TIMER_DELAY_MS=1000;", "untaken").await;
    let last = cluster.roll_log(0).await;
    await_upload(&cluster, 0).await;
    cluster.expire_log(0, kept).await;
    hide(tier.path(), "data");
    assert_eq!(cluster.log_range(0).await.start, kept);
    client.update_config("timerStopEnqueue", false).await;
    client.wait_for_offset("T", 0, 1).await;
    cluster.expire_log(0, last).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn locate_says_unknown_if_a_retry_may_be_unreadable() {
    let (tier, builder) = tiered(Cluster::builder().key("messageDelayLevel", "1h"));
    let mut cluster = builder.start().await;
    let client = cluster.client(0);
    client.send("T", 0, "UNIQ_KEY=A;", "m").await;
    let log_offset = client.messages("T", 0).await[0].phys_offset;
    for group in ["G", "Other"] {
        client.create_group(group).await;
        client.commit_offset(group, "T", 0, 1).await;
    }
    cluster.evict_log(0).await;
    await_upload(&cluster, 0).await;
    let readable = hide(tier.path(), "data");
    restore(&readable);
    client.ok(send_back("G", log_offset)).await;
    cluster.evict_log(0).await;
    client.ok(send_back("Other", log_offset)).await;
    cluster.broker(0).stop().await;
    hide(tier.path(), "data");
    restore(&readable);
    cluster.broker(0).start().await;
    let locate = async || Some(cluster.mqadmin().run("locate -t T A").await.stdout).filter(|it| it.contains("Other"));
    let report = cluster.wait("the catalog", locate).await;
    assert!(["unknown", "unreadable", "retrying"].iter().all(|text| report.contains(text)), "{report}");
}
