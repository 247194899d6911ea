//! Pops, their acknowledgements and their blocked queues across each kind of failover.

use remoting::body::consume_stats::ConsumeStats;
use remoting::body::fastjson;
use remoting::{Command, RequestCode};
use serde_json::json;
use store::clock::now_millis;
use test_cluster::{Cluster, Fault, TestClient, requests};
use test_support::eventually;

use crate::common::lite::{self, Received};
use crate::common::{Stored, number, set};

const MESSAGES: i64 = 14;
/// An invisible time that ends during the test (ms).
const SHORT: i64 = 2000;

type Popped = Vec<(Stored, String)>;

/// Starts a group with the topic `T`, and the lite topic `a`.
async fn start() -> Cluster {
    let cluster = Cluster::replica_group().key("enableLmq", "true").key("enableMultiDispatch", "true").start().await;
    let master = cluster.master_client().await;
    master.create_topic("T", 1).await;
    master.ok(lite::create_parent(60)).await;
    for body in (0..MESSAGES).map(|offset| offset.to_string()) {
        master.send("T", 0, "", &body).await;
        master.ok(lite::send("a", &body)).await;
    }
    cluster
}

fn pop(group: &str, count: i64) -> Command {
    set(set(requests::pop(group, "T", 0), "maxMsgNums", count), "invisibleTime", 600_000)
}

fn ordered(group: &str) -> Command {
    pop(group, 3).field("order", true)
}

/// A pop whose messages come again at once unless they are renewed.
fn renewed(request: Command, id: u64) -> Command {
    set(request, "invisibleTime", 1).field("autoRenewClientId", "owner").field("autoRenewId", id)
}

fn heartbeat(group: &str) -> Command {
    let body = json!({"clientID": "owner", "consumerDataSet": [{"groupName": group, "messageModel": "BROADCASTING"}]});
    Command::request(RequestCode::HEART_BEAT).body(body.to_string())
}

async fn pop_lite(master: &TestClient, group: &str) -> Vec<Received> {
    master.ok(lite::subscribe((group, "c"), &["a"])).await;
    lite::received(&master.call(set(lite::pop((group, "c")), "maxMsgNum", 3)).await)
}

fn offsets(popped: &Popped) -> Vec<i64> {
    popped.iter().map(|(message, _)| message.queue_offset).collect()
}

/// The consumer lag in `T`, and the messages in flight.
async fn lag(master: &TestClient, group: &str) -> [i64; 2] {
    let request = Command::request(RequestCode::GET_CONSUME_STATS).field("consumerGroup", group).field("topic", "T");
    let stats: ConsumeStats = fastjson::from_slice(&master.ok(request).await.body).unwrap();
    [stats.behind(), stats.in_flight()]
}

/// What the consumers of one failover hold. Each kind has a group of its own.
struct Round {
    groups: [String; 3],
    concurrent: Popped,
    ordered: Popped,
    lite: Vec<Received>,
}

impl Round {
    async fn begin(master: &TestClient, name: &str) -> Round {
        let groups = ["concurrent", "ordered", "lite"].map(|kind| format!("{kind}{name}"));
        let [concurrent_group, ordered_group, lite_group] = &groups;
        master.ok(lite::create_group(lite_group, &[])).await;
        let (concurrent, ordered) =
            (master.pop(pop(concurrent_group, 32)).await, master.pop(ordered(ordered_group)).await);
        let lite = pop_lite(master, lite_group).await;
        for message in &lite {
            master.ok(lite::ack(lite_group, message)).await;
        }
        let lite = pop_lite(master, lite_group).await;
        master.ok(lite::ack(lite_group, &lite[1])).await;
        master.ack(ordered_group, "T", &ordered[1].1).await;
        for (_, handle) in &concurrent[..9] {
            master.ack(concurrent_group, "T", handle).await;
        }
        Round { groups, concurrent, ordered, lite }
    }

    /// Finds everything still in flight, and uses the receipt handles of the old master.
    async fn finish(&self, master: &TestClient) {
        let [concurrent_group, ordered_group, lite_group] = &self.groups;
        assert_eq!(offsets(&master.pop(pop(concurrent_group, 32)).await), [0; 0], "{concurrent_group}");
        assert_eq!(offsets(&master.pop(ordered(ordered_group)).await), [0; 0], "{ordered_group}");
        assert_eq!(pop_lite(master, lite_group).await, [], "{lite_group}");
        assert_eq!(lag(master, concurrent_group).await, [5, 5], "{concurrent_group}");
        assert_eq!(lag(master, ordered_group).await, [MESSAGES, 3], "{ordered_group}");
        for (_, handle) in &self.concurrent[9..] {
            master.ack(concurrent_group, "T", handle).await;
        }
        master.ack(ordered_group, "T", &self.ordered[0].1).await;
        master.ok(requests::change_invisible_time(ordered_group, "T", &self.ordered[2].1, 0)).await;
        master.ok(lite::ack(lite_group, &self.lite[0])).await;
        master.ok(lite::ack(lite_group, &self.lite[2])).await;
    }

    /// Finds the results of [`Round::finish`], on any later master.
    async fn check_finished(&self, master: &TestClient) {
        let [concurrent_group, ordered_group, lite_group] = &self.groups;
        assert_eq!(lag(master, concurrent_group).await, [0, 0], "{concurrent_group}");
        assert_eq!(offsets(&master.pop(ordered(ordered_group)).await), [2, 3, 4], "{ordered_group}");
        assert_eq!(pop_lite(master, lite_group).await.first().map(|it| it.offset), Some(6), "{lite_group}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pops_and_acknowledgements_survive_each_fault() {
    let mut cluster = start().await;
    let held = cluster.master_client().await.pop(pop("held", 4)).await;
    let (mut previous, mut due) = (None::<Round>, Vec::new());
    for (fault, (_, held)) in Fault::ALL.into_iter().zip(&held) {
        let (master, short) = (cluster.master_client().await, format!("short{fault:?}"));
        let round = Round::begin(&master, &format!("{fault:?}")).await;
        let visible_at = now_millis() + SHORT;
        let popped = master.pop(set(pop(&short, 2), "invisibleTime", SHORT)).await;
        master.ack(&short, "T", &popped[0].1).await;
        due.push((format!("%RETRY%{short}_T"), visible_at));
        let failover = cluster.fail_over(fault).await;
        let master = cluster.client(failover.new);
        round.finish(&master).await;
        if let Some(previous) = previous.take() {
            previous.check_finished(&master).await;
        }
        assert_eq!(lag(&master, "held").await[1], 5 - due.len() as i64, "{fault:?}");
        master.ack("held", "T", held).await;
        cluster.recover(failover.old).await;
        if fault == Fault::Elect {
            let forwarded = cluster.client(failover.old).pop(ordered("forwarded")).await;
            assert_eq!(
                (offsets(&forwarded), offsets(&master.pop(ordered("forwarded")).await)),
                (vec![0, 1, 2], vec![])
            );
            // The old master has not restarted.
            cluster.elect(failover.old).await;
            round.check_finished(&cluster.client(failover.old)).await;
        } else {
            previous = Some(round);
        }
    }
    let master = cluster.master_client().await;
    for (retry_topic, _) in due.iter().rev() {
        eventually(async || master.max_offset(retry_topic, 0).await > 0).await;
    }
    for (retry_topic, visible_at) in due {
        let retries = master.messages(&retry_topic, 0).await;
        let retries: Vec<_> = retries.iter().map(|it| (it.body.as_str(), it.store_timestamp >= visible_at)).collect();
        assert_eq!(retries, [("1", true)], "{retry_topic}");
    }
}

/// The broker cannot tell whether the response to an unconfirmed pop has left it.
#[tokio::test(flavor = "multi_thread")]
async fn only_confirmed_pops_are_renewed_after_a_crash() {
    let mut cluster = start().await;
    let master = cluster.master_client().await;
    master.ok(lite::create_group("lite", &[])).await;
    master.ok(lite::subscribe(("lite", "c"), &["a"])).await;
    let pops =
        [("lite", lite::pop(("lite", "c"))), ("ordered", ordered("ordered")), ("concurrent", pop("concurrent", 1))];
    for (group, request) in pops {
        // A lite batch that has timed out cannot be confirmed.
        let invisible_time = if group == "lite" { SHORT } else { 1 };
        master.ok(heartbeat(group)).await;
        master.ok(set(renewed(request, 1), "invisibleTime", invisible_time)).await;
        master.ok(heartbeat(group).field("autoRenewConfirm", "7,1")).await;
    }
    // The periodic flush writes the confirmations of ordered batches: each of the two has a second record.
    let journal =
        Command::request(RequestCode::GET_MAX_OFFSET).field("topic", "rmq_sys_REVIVE_LOG_C1").field("queueId", 999);
    eventually(async || number(&master.ok(journal.clone()).await, "offset") >= 4).await;
    master.ok(heartbeat("lost")).await;
    master.ok(renewed(ordered("lost"), 2)).await;
    assert_eq!(offsets(&master.pop(renewed(pop("concurrent", 1), 2)).await), [1]);

    let failover = cluster.fail_over(Fault::Kill).await;
    let master = cluster.client(failover.new);
    master.ok(heartbeat("concurrent")).await;
    eventually(async || master.max_offset("%RETRY%concurrent_T", 0).await > 0).await;
    assert_eq!(master.bodies("%RETRY%concurrent_T", 0).await, ["1"]);
    assert_eq!(offsets(&master.pop(ordered("lost")).await), [0, 1, 2]);
    assert_eq!(offsets(&master.pop(ordered("ordered")).await), [0; 0]);
    assert_eq!(pop_lite(&master, "lite").await, []);

    // Without its replica the master reports no success.
    let (concurrent, batch) = (master.pop(pop("G", 1)).await, master.pop(ordered("O")).await);
    master.ok(lite::create_group("L", &[])).await;
    let message = pop_lite(&master, "L").await.remove(0);
    master.ok(lite::create_group("M", &[])).await;
    master.ok(lite::subscribe(("M", "c"), &["a"])).await;
    master.update_config("slaveTimeout", 50).await;
    cluster.broker(cluster.others(failover.new).into_iter().find(|broker| *broker != failover.old).unwrap()).freeze();
    let acks =
        [requests::ack("G", "T", &concurrent[0].1), requests::ack("O", "T", &batch[0].1), lite::ack("L", &message)];
    for request in acks.into_iter().chain([ordered("G"), lite::pop(("M", "c"))]) {
        let response = master.call(request.clone()).await;
        assert!(![0, 210].contains(&response.code), "{request:?} {response:?}");
    }
}
