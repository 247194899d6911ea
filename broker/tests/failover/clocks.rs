//! The wall clock of one broker steps forward or back.

use std::time::{Duration, Instant, SystemTime};

use grpc::proto::Code;
use remoting::RequestCode;
use test_cluster::requests::{self, set};
use test_cluster::responses::number;
use test_cluster::{Builder, Cluster, sdk};
use test_support::eventually;

use crate::common::lite;
use crate::locks::lock;

const MINUTE_MILLIS: i64 = 60_000;
const HOUR_MILLIS: i64 = 60 * MINUTE_MILLIS;
const LEVELS: &str = "messageDelayLevel=1s 2h";
const LITE_TOPICS: &str = "enableLmq=true\nenableMultiDispatch=true\nminLiteTTl=0\nliteTtlCheckInterval=20";

/// Starts a cluster whose brokers' clocks can be stepped.
pub(crate) async fn start(builder: Builder) -> Cluster {
    let mut cluster = builder.without_starting_brokers().await;
    cluster.all().for_each(|broker| cluster.broker(broker).set_clock_offset(0));
    cluster.start_brokers().await;
    cluster
}

/// Restarts a broker as if its clock had always been ahead.
pub(crate) async fn restart_with_trusted_offset(cluster: &mut Cluster, broker: usize, millis: i64) {
    stop_and_set_trusted_offset(cluster, broker, millis).await;
    cluster.broker(broker).start().await;
}

pub(crate) async fn stop_and_set_trusted_offset(cluster: &mut Cluster, broker: usize, millis: i64) {
    cluster.broker(broker).stop().await;
    let checkpoint = std::fs::File::open(cluster.store(broker).join("checkpoint")).unwrap();
    checkpoint.set_modified(SystemTime::now() + Duration::from_millis(millis.unsigned_abs())).unwrap();
    cluster.broker(broker).set_clock_offset(millis);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_starts_with_its_clock_ahead_deletes_only_on_request() {
    let every_hour = Vec::from_iter((0..24).map(|hour| hour.to_string())).join(";");
    let builder = Cluster::builder().key("deleteWhen", every_hour).keys(LEVELS);
    let mut cluster = start(builder.keys("fileReservedTime=1\ncleanResourceInterval=1000")).await;
    cluster.client(0).ok(requests::create_topic("T", 2).field("attributes", "+retention.hours=1")).await;
    for _ in 0..5 {
        cluster.client(0).send("T", 0, "", &"m".repeat(300_000)).await;
    }
    cluster.broker(0).kill();
    cluster.broker(0).set_clock_offset(8 * HOUR_MILLIS);
    cluster.broker(0).start().await;
    // The checkpoint now has the wrong time too, so only the saved gap protects the second start.
    restart_with_trusted_offset(&mut cluster, 0, 8 * HOUR_MILLIS).await;
    let client = cluster.client(0);
    client.send("T", 1, "DELAY=1", "after a round of the cleaner").await;
    client.wait_for_offset("T", 1, 1).await;
    assert_eq!(client.bodies("T", 0).await.len(), 5);
    client.ok(requests::request(RequestCode::DELETE_EXPIRED_COMMITLOG, &[])).await;
    eventually(async || cluster.log_range(0).await.start > 0).await;
}

/// Starts long and short periods of each kind, lets the master's time jump forward, and expects only the short ones to end.
async fn check_periods_across(cluster: &mut Cluster, jump: impl AsyncFnOnce(&mut Cluster)) {
    let client = cluster.master_client().await;
    client.ok(requests::create_topic("T", 2).field("attributes", "+retention.hours=1")).await;
    client.send("T", 0, "", "popped").await;
    client.send("T", 1, "DELAY=2", "in two hours").await;
    let pops = |name: &str, millis: i64| {
        [requests::pop(name, "T", 0), requests::pop(&format!("{name}Ordered"), "T", 0).field("order", true)]
            .map(|pop| set(pop, "invisibleTime", millis))
    };
    let long = pops("Long", 10 * MINUTE_MILLIS);
    let short = pops("Short", 2000);
    for pop in long.iter().chain(&short) {
        eventually(async || !client.call(pop.clone()).await.body.is_empty()).await;
    }
    jump(cluster).await;
    let client = cluster.master_client().await;
    for pop in &short {
        eventually(async || !client.call(pop.clone()).await.body.is_empty()).await;
    }
    client.send("T", 1, "DELAY=1", "in a second").await;
    client.wait_for_offset("T", 1, 1).await;
    for pop in long {
        assert!(client.call(pop).await.body.is_empty());
    }
    assert_eq!(client.bodies("T", 1).await, ["in a second"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn periods_keep_their_duration_after_a_step_forward() {
    let mut cluster = start(Cluster::builder().keys(LEVELS)).await;
    check_periods_across(&mut cluster, async |cluster| cluster.broker(0).set_clock_offset(3 * HOUR_MILLIS)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn periods_keep_their_duration_after_a_failover_to_a_host_that_is_ahead() {
    let mut cluster = start(Cluster::replica_group().replicas(2).keys(LEVELS)).await;
    let replica = 1 - cluster.master().await;
    restart_with_trusted_offset(&mut cluster, replica, 3 * HOUR_MILLIS).await;
    cluster.wait_until_all_in_sync().await;
    eventually(async || cluster.log(replica).contains("ahead of its master")).await;
    check_periods_across(&mut cluster, async |cluster| cluster.elect(replica).await).await;
}

/// The proxy sends GET_BROKER_TIME when a handle seems to have expired.
#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_judges_receipt_handles_by_the_clock_of_the_broker() {
    let mut cluster = start(Cluster::builder()).await;
    cluster.broker(0).set_clock_offset(-HOUR_MILLIS);
    cluster.create_topic(requests::create_topic("T", 1).field("attributes", "+message.type=NORMAL"), [0]).await;
    cluster.client(0).create_group("G").await;
    cluster.client(0).commit_offset("G", "T", 0, 0).await;
    let proxy = cluster.start_proxy(serde_json::json!({})).await;
    let client = sdk::connect(proxy.grpc_addr(), "c").await;
    sdk::send(&client, sdk::message("T", "m")).await;
    let request = sdk::receive_request("bk1", "G", "T");
    let message = cluster.wait("the message", async || sdk::receive(&client, &request).await.1.pop()).await;
    assert_eq!(sdk::ack(&client, "G", &message).await, Code::Ok);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_without_groups_holds_a_drain_for_its_retention_time() {
    let mut cluster = Cluster::builder().masters(2).start().await;
    let topic = requests::create_topic("audit", 1).field("attributes", "+retention.hours=720");
    cluster.create_topic(topic, cluster.groups()).await;
    cluster.client(0).send("audit", 0, "", "m").await;
    let mqadmin = cluster.mqadmin();
    let line = "drain -b bk1 --force --grace 0";
    let report = mqadmin.exits(3, line).await.stdout;
    assert!(report.contains("messages without a group: topic audit"), "{report}");
    restart_with_trusted_offset(&mut cluster, 0, 721 * HOUR_MILLIS).await;
    cluster.master_of(0).await;
    mqadmin.ok(&format!("{line} --wait 60s")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_forward_frees_no_queue_lock() {
    let mut cluster = start(Cluster::builder()).await;
    let client = cluster.client(0);
    client.create_topic("T", 2).await;
    assert_eq!(lock(&client, "A", &[0]).await, [0]);
    cluster.broker(0).set_clock_offset(HOUR_MILLIS);
    assert_eq!(lock(&client, "B", &[0, 1]).await, [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn delay_levels_keep_their_duration_after_a_step_back_and_a_failover() {
    let mut cluster = start(Cluster::replica_group().replicas(2).keys(LEVELS)).await;
    let master = cluster.master().await;
    let client = cluster.master_client().await;
    client.create_topic("T", 1).await;
    client.send("T", 0, "DELAY=2", "in two hours").await;
    let sent_at = Instant::now();
    client.send("T", 0, "DELAY=1", "before").await;
    cluster.all().for_each(|broker| cluster.broker(broker).set_clock_offset(-8 * HOUR_MILLIS));
    client.send("T", 0, "DELAY=1", "after").await;
    client.wait_for_offset("T", 0, 2).await;
    assert!(sent_at.elapsed() >= Duration::from_secs(1));

    cluster.elect(1 - master).await;
    cluster.wait_until_all_in_sync().await;
    let client = cluster.master_client().await;
    client.send("T", 0, "DELAY=1", "elected").await;
    client.wait_for_offset("T", 0, 3).await;
    assert_eq!(client.bodies("T", 0).await, ["before", "after", "elected"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_expires_lite_topics_by_the_clock_of_its_master() {
    let mut cluster = start(Cluster::replica_group().replicas(2).keys(LITE_TOPICS)).await;
    let master = cluster.master().await;
    let client = cluster.master_client().await;
    let replica = 1 - master;
    client.ok(lite::create_parent(3)).await;
    client.ok(lite::create_group("G", &[("lite.sub.wildcard", "true")])).await;
    lite::send_to_each(&client, 0..2, "old").await;
    lite::consume_wildcard(&client, "G", 2).await;
    cluster.broker(master).set_clock_offset(4 * MINUTE_MILLIS);
    eventually(async || lite::count(&client).await == 0).await;
    // The replica still has the expired lite topic 1 when its name is used again.
    lite::send_to_each(&client, 1..3, "new").await;
    cluster.wait_for_equal_logs(&[master, replica]).await;

    restart_with_trusted_offset(&mut cluster, replica, 10 * HOUR_MILLIS).await;
    cluster.wait_until_all_in_sync().await;
    eventually(async || cluster.log(replica).contains("lite topics have expired")).await;
    cluster.broker(replica).set_clock_offset(4 * MINUTE_MILLIS);
    cluster.elect(replica).await;
    cluster.wait_until_all_in_sync().await;
    let client = cluster.master_client().await;
    assert_eq!((lite::count(&client).await, lite::lag(&client, "G").await), (2, 2));
    let mut messages = lite::consume_wildcard(&client, "G", 2).await;
    messages.sort();
    assert_eq!(messages, [1, 2].map(|topic| (topic, "new".to_owned())));
}

#[tokio::test(flavor = "multi_thread")]
async fn invisible_times_end_after_a_step_back() {
    let mut cluster = start(Cluster::builder().keys(LITE_TOPICS)).await;
    let client = cluster.client(0);
    client.create_topic("T", 1).await;
    client.send("T", 0, "", "again").await;
    for request in [lite::create_parent(60), lite::create_group("L", &[]), lite::subscribe(("L", "c"), &["a"])] {
        client.ok(request).await;
    }
    client.ok(lite::send("a", "again")).await;
    // The client's clock is far behind too.
    let pops = [requests::pop("G", "T", -1), requests::pop("O", "T", 0).field("order", true), lite::pop(("L", "c"))]
        .map(|pop| set(set(pop, "invisibleTime", 2000), "bornTime", 1));
    for offset in [0, -8 * HOUR_MILLIS] {
        cluster.broker(0).set_clock_offset(offset);
        for pop in &pops {
            eventually(async || !client.call(pop.clone()).await.body.is_empty()).await;
        }
    }
    assert!(cluster.mqadmin().wait_for_finding("clock-skew").await.contains("behind"));
}

#[tokio::test(flavor = "multi_thread")]
async fn store_times_ascend_across_a_small_step_back_and_a_failover() {
    let mut cluster = start(Cluster::replica_group().replicas(2)).await;
    let master = cluster.master().await;
    let client = cluster.master_client().await;
    client.create_topic("T", 1).await;
    client.send("T", 0, "", "first").await;
    cluster.all().for_each(|broker| cluster.broker(broker).set_clock_offset(-MINUTE_MILLIS));
    client.send("T", 0, "", "after the step").await;
    cluster.elect(1 - master).await;
    let client = cluster.master_client().await;
    client.send("T", 0, "", "after the failover").await;
    let times = async || Vec::from_iter(client.messages("T", 0).await.iter().map(|it| it.store_timestamp));
    assert!(times().await.is_sorted());
    let search = requests::request(RequestCode::SEARCH_OFFSET_BY_TIMESTAMP, &[("topic", "T"), ("queueId", "0")]);
    assert_eq!(number(&client.ok(search.field("timestamp", times().await[0] - 1)).await, "offset"), 0);

    cluster.broker(1 - master).set_clock_offset(-8 * HOUR_MILLIS);
    client.send("T", 0, "", "a wrong time does not last").await;
    assert!(!times().await.is_sorted());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_that_is_ahead_deletes_and_delivers_nothing() {
    let every_hour = Vec::from_iter((0..24).map(|hour| hour.to_string())).join(";");
    let builder = Cluster::builder().replicas(2).key("deleteWhen", every_hour).keys(LEVELS);
    let mut cluster = start(builder.keys("fileReservedTime=1\ncleanResourceInterval=1000")).await;
    let client = cluster.client(0);
    client.ok(requests::create_topic("T", 2).field("attributes", "+retention.hours=1")).await;
    for _ in 0..5 {
        client.send("T", 0, "", &"m".repeat(300_000)).await;
    }
    client.send("T", 1, "DELAY=2", "in two hours").await;
    // The slave cannot know that it has started with a wrong clock. The master sees the step.
    restart_with_trusted_offset(&mut cluster, 1, 8 * HOUR_MILLIS).await;
    cluster.wait_until_all_in_sync().await;
    cluster.broker(0).set_clock_offset(8 * HOUR_MILLIS);
    eventually(async || cluster.log(0).contains("retention ignores this step")).await;
    client.send("T", 1, "DELAY=1", "in a second").await;
    client.wait_for_offset("T", 1, 1).await;
    assert_eq!(client.bodies("T", 1).await, ["in a second"]);
    assert_eq!(client.bodies("T", 0).await.len(), 5);
    let first_files = [0, 1].map(|broker| cluster.store(broker).join(format!("commitlog/{:020}", 0)));
    assert!(first_files.iter().all(|file| file.exists()));

    client.update_config("fileReservedTime", 0).await;
    eventually(async || first_files.iter().all(|file| !file.exists())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_has_missed_a_corrected_clock_delivers_no_scheduled_message_again() {
    let mut cluster = start(Cluster::replica_group().replicas(2).keys("minInSyncReplicas=1\ninSyncReplicas=1")).await;
    let master = cluster.master().await;
    let client = cluster.master_client().await;
    let replica = 1 - master;
    client.create_topic("T", 1).await;
    let is_waiting = async |cluster: &Cluster, broker, count: &str| {
        cluster.runtime_entry(broker, "timerCongestNum").await.as_deref() == Some(count)
    };
    // The replica has the first message in a slot when it stops, and sees the second one only after its delivery.
    client.send("T", 0, "TIMER_DELAY_SEC=90;", "taken").await;
    eventually(async || is_waiting(&cluster, replica, "1").await).await;
    cluster.broker(replica).stop().await;
    cluster.wait_until_in_sync(&[master]).await;
    client.send("T", 0, "TIMER_DELAY_SEC=92;", "missed").await;
    client.send("T", 0, "TIMER_DELAY_SEC=200;", "waiting").await;
    cluster.broker(master).set_clock_offset(2 * MINUTE_MILLIS);
    client.wait_for_offset("T", 0, 2).await;
    cluster.broker(master).set_clock_offset(0);
    client.send("T", 0, "TIMER_DELAY_SEC=94;", "after the correction").await;
    eventually(async || is_waiting(&cluster, master, "2").await).await;
    cluster.broker(master).restart().await;

    cluster.broker(replica).start().await;
    cluster.wait_until_all_in_sync().await;
    cluster.elect(replica).await;
    cluster.broker(replica).set_clock_offset(4 * MINUTE_MILLIS);
    let client = cluster.master_client().await;
    eventually(async || client.bodies("T", 0).await.contains(&"waiting".to_owned())).await;
    assert_eq!(client.bodies("T", 0).await, ["taken", "missed", "after the correction", "waiting"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slave_that_has_missed_a_corrected_clock_schedules_no_delivered_message() {
    let mut cluster = start(Cluster::builder().replicas(2).key("inSyncReplicas", 1)).await;
    let client = cluster.client(0);
    client.create_topic("T", 1).await;
    cluster.broker(1).stop().await;
    client.send("T", 0, "TIMER_DELAY_SEC=90;", "delivered").await;
    cluster.broker(0).set_clock_offset(2 * MINUTE_MILLIS);
    client.wait_for_offset("T", 0, 1).await;
    cluster.broker(0).set_clock_offset(0);
    client.send("T", 0, "TIMER_DELAY_SEC=95;", "waiting").await;
    eventually(async || cluster.runtime_entry(0, "timerCongestNum").await.unwrap() == "1").await;

    cluster.broker(1).start().await;
    cluster.wait_for_equal_logs(&[0, 1]).await;
    let entry = async |name| cluster.runtime_entry(1, name).await.unwrap();
    eventually(async || entry("timerCongestNum").await != "0" && entry("timerOffsetBehind").await == "0").await;
    assert_eq!(entry("timerCongestNum").await, "1");
}
