//! A master delivers messages that no replica gets, truncates these deliveries, and is then elected again.

use std::collections::BTreeSet;
use std::time::Duration;

use broker::schedule::DelayOffsets;
use broker::tables::offsets::OffsetTables;
use remoting::body::fastjson;
use remoting::{Command, RequestCode};
use store::clock::now_millis;
use store::record::sys_flag;
use store::timer::Marks;
use test_cluster::{Cluster, Half, TestClient, requests};

use crate::clocks;
use crate::common::{lite, records, set};
use crate::progress::{join_producer_group, next_check};

const BODIES: [&str; 4] = ["a", "b", "c", "d"];
/// The scheduled messages wait until the test moves the master's clock.
const DELAY: Duration = Duration::from_secs(300);
const PAST_ALL_DELAYS: Duration = Duration::from_secs(310);
const INVISIBLE_TIME: Duration = Duration::from_secs(2);
const LITE_CONSUMER: (&str, &str) = ("Lite", "client");
const KEYS: &str = "\
enableLmq=true
enableMultiDispatch=true
timerFlushIntervalMs=10
flushConsumerOffsetInterval=100
flushDelayOffsetInterval=100
transactionCheckInterval=200
transactionCheckMax=100000";

/// How the master ends while its replicas are frozen.
#[derive(Clone, Copy)]
enum End {
    Kill,
    Shutdown,
    /// It continues after another broker has been elected.
    Freeze,
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_crash() {
    truncated_deliveries_are_repeated(End::Kill).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn after_a_shutdown() {
    truncated_deliveries_are_repeated(End::Shutdown).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn after_a_partition() {
    truncated_deliveries_are_repeated(End::Freeze).await;
}

async fn truncated_deliveries_are_repeated(end: End) {
    let builder = Cluster::replica_group().keys(KEYS).controller_key("enableElectUncleanMaster", true);
    let mut cluster = clocks::start(builder).await;
    let old = cluster.master().await;
    let [successor, third] = cluster.others(old)[..] else { panic!("the group has three brokers") };
    let half = send_confirmed_messages(&cluster.client(old)).await;

    cluster.broker(third).freeze();
    cluster.make_lag(successor).await;
    deliver_and_save(&mut cluster, old, half).await;
    cluster.broker(third).kill();
    match end {
        End::Kill => cluster.broker(old).kill(),
        End::Shutdown => cluster.broker(old).stop().await,
        End::Freeze => cluster.broker(old).freeze(),
    }
    cluster.broker(successor).resume();
    cluster.wait("the successor", async || (cluster.current_master().await == Some(successor)).then_some(())).await;

    // The successor's clock has not moved, so its timer delivers nothing. It is killed before it can send its tables.
    match end {
        End::Kill | End::Shutdown => cluster.broker(old).spawn(),
        End::Freeze => cluster.broker(old).resume(),
    }
    cluster.wait("the truncation", async || cluster.log(old).contains("they are removed").then_some(())).await;
    cluster.broker(successor).kill();
    cluster.wait("the old master", async || (cluster.current_master().await == Some(old)).then_some(())).await;
    cluster.recover(successor).await;
    assert_eq!(cluster.master().await, old);
    check_deliveries(&cluster, old).await;
}

/// Returns the half message of an open transaction.
async fn send_confirmed_messages(master: &TestClient) -> Half {
    for topic in ["Delayed", "Scheduled", "Popped", "Committed"] {
        master.create_topic(topic, 1).await;
    }
    master.ok(lite::create_parent(60)).await;
    master.ok(lite::create_group("Lite", &[])).await;
    for group in ["Concurrent", "Ordered"] {
        master.create_group(group).await;
    }
    for body in BODIES {
        master.send("Scheduled", 0, &format!("TIMER_DELAY_SEC={};UNIQ_KEY={body};", DELAY.as_secs()), body).await;
        master.send("Popped", 0, "", body).await;
        master.ok(lite::send("session", body)).await;
    }
    // A step of the clock does not shorten a delay level, so these become due while the replicas are frozen.
    for body in BODIES {
        master.send("Delayed", 0, "DELAY=1;", body).await;
    }
    Half::of_response(&master.ok(requests::half_message("Committed", "a")).await)
}

fn pops() -> [Command; 3] {
    let pop = |group| requests::pop(group, "Popped", -1);
    [pop("Concurrent"), pop("Ordered").field("order", true), lite::pop(LITE_CONSUMER)]
        .map(|request| set(request, "invisibleTime", INVISIBLE_TIME.as_millis()))
}

/// Makes a master without replicas deliver all messages, and waits until it has saved its progress.
async fn deliver_and_save(cluster: &mut Cluster, master: usize, half: Half) {
    let client = cluster.client(master);
    cluster.broker(master).set_clock_offset(PAST_ALL_DELAYS.as_millis() as i64);
    let has_delivered = async || {
        let checkpoint = client.ok(Command::request(RequestCode::GET_TIMER_CHECK_POINT)).await;
        let read_time = Marks::decode(&checkpoint.body).unwrap().read_time;
        let levels = client.ok(Command::request(RequestCode::GET_ALL_DELAY_OFFSET)).await;
        let levels: DelayOffsets = fastjson::from_slice(&levels.body).unwrap();
        (read_time > now_millis() + DELAY.as_millis() as i64 && levels.offset_table.get(&1) == Some(&4)).then_some(())
    };
    cluster.wait("the deliveries", has_delivered).await;
    client.ok(lite::subscribe(LITE_CONSUMER, &["session"])).await;
    // The responses may wait for the replicas.
    for request in [half.end(sys_flag::TRANSACTION_COMMIT)].into_iter().chain(pops()) {
        client.write(request).await;
    }
    let path = cluster.store(master).join("config/lmqConsumerOffset.json");
    let is_saved = async || {
        let file: OffsetTables = fastjson::from_file(&std::fs::read(&path).ok()?).ok()?;
        (file.offset_table.get("Popped@Concurrent")?.get(&0) == Some(&4)).then_some(())
    };
    cluster.wait("the saved offsets", is_saved).await;
}

async fn check_deliveries(cluster: &Cluster, master: usize) {
    let client = cluster.client(master);
    client.ok(lite::subscribe(LITE_CONSUMER, &["session"])).await;
    for request in pops() {
        let what = format!("the messages of {:?}", request.get("consumerGroup"));
        let mut bodies = BTreeSet::new();
        let has_all = async || {
            bodies.extend(records(&client.call(request.clone()).await.body).into_iter().map(|it| it.body));
            bodies.iter().eq(BODIES).then_some(())
        };
        cluster.wait(&what, has_all).await;
    }
    for topic in ["Delayed", "Scheduled"] {
        cluster.wait(topic, async || (client.max_offset(topic, 0).await >= 4).then_some(())).await;
        assert_eq!(client.bodies(topic, 0).await, BODIES, "{topic}");
    }
    let producer = TestClient::connect(cluster.addr(master)).await;
    join_producer_group(&producer).await;
    client.ok(next_check(&producer).await.1.end(sys_flag::TRANSACTION_COMMIT)).await;
    assert_eq!(client.bodies("Committed", 0).await, ["a"]);
    let rollback_point = cluster.store(master).join("config/rollbackPoint");
    cluster.wait("the end of the rollback point", async || (!rollback_point.exists()).then_some(())).await;
}
