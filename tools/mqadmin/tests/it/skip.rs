//! `mqadmin skip`, and how a reset reaches a consumer. The real clients are in `compat-tests/tests/compat/deployment/poison.rs`.

use std::time::Duration;

use remoting::{Command, RequestCode, ResponseCode};
use serde_json::{Value, json};
use test_cluster::requests::{self, create_group, create_topic, heartbeat, pop, pull, request, set};
use test_cluster::responses::json;
use test_cluster::{Builder, Cluster, Fault, Mqadmin, TestClient};
use test_support::eventually;

use crate::{assert_has, start};

const SKIP: &str = "skip -g billing -t orders";
const DEAD_LETTERS: &str = "%DLQ%billing";
/// The broker asks a client of this version for its cache at once, also on a new connection.
const V4_9_8: i32 = 409;

/// Starts two masters. Queue 0 of the first has the messages `A` to `D`, whose bodies and ids are equal.
async fn start_with_messages(builder: Builder) -> (Cluster, Mqadmin, TestClient) {
    let (cluster, mqadmin) = start(builder, 2).await;
    let master = cluster.client(cluster.master_of(0).await);
    for id in ["A", "B", "C", "D"] {
        master.send("orders", 0, &format!("UNIQ_KEY={id};TAGS={id}"), id).await;
    }
    (cluster, mqadmin, master)
}

/// Joins `billing` with a heartbeat that `change` has edited, and pulls all messages of queue 0.
async fn join(member: &TestClient, id: &str, change: impl FnOnce(&mut Value)) {
    let request = heartbeat(id, "billing", &["orders"]);
    let mut body: Value = serde_json::from_slice(&request.body).unwrap();
    change(&mut body["consumerDataSet"][0]);
    member.ok(request.body(body.to_string())).await;
    member.ok(pull("billing", "orders", 0, 0, "*")).await;
}

async fn offset(master: &TestClient) -> Option<i64> {
    master.offset("billing", "orders", 0).await
}

async fn rejected(mqadmin: &Mqadmin, options: &str, reason: &str) {
    assert_has(&mqadmin.exits(1, &format!("{SKIP} {options}")).await.stderr, &[reason]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_skipped_message_is_one_dead_letter_that_can_be_located_and_redriven() {
    let (cluster, mqadmin, master) = start_with_messages(Cluster::builder()).await;
    join(&master, "member", |_| {}).await;
    master.commit_offset("billing", "orders", 0, 1).await;
    let plan = mqadmin.ok(&format!("{SKIP} B --dry-run --json")).await.stdout;
    let expected = json!({"id": "B", "broker": "bk1", "queueId": 0, "offset": 1, "outcome": "planned", "repeated": 2});
    assert_eq!(serde_json::from_str::<Value>(&plan).unwrap(), expected);
    rejected(&mqadmin, "C", "not the oldest unconsumed message").await;
    rejected(&mqadmin, "-b bk1 -q 0 -o 2", "in queue 0 that is offset 1").await;
    rejected(&mqadmin, "-b bk1 -q 0 -o 0", "already after offset 0").await;
    rejected(&mqadmin, "-b bk1 -q 0 -o 4", "has no message").await;
    rejected(&mqadmin, "-b bk1 -q 2 -o 0", "no readable queue 2").await;
    rejected(&mqadmin, "-b bk2 -q 0", "has consumed all messages").await;
    rejected(&mqadmin, "-b bk3 -q 0", "on broker bk3 not found").await;
    // Only a dry run may leave the choice of the message to the broker.
    for field in [("queueId", "0"), ("msgId", "B")] {
        let inexact = request(RequestCode::SKIP_MESSAGE, &[("group", "billing"), ("topic", "orders"), field]);
        assert_eq!(master.call(inexact).await.code, ResponseCode::INVALID_PARAMETER.0);
    }
    for options in ["", "B -b bk1 -q 0", "-b bk1", "B C"] {
        assert_has(&mqadmin.run(&format!("{SKIP} {options}")).await.stderr, &["give either one message id"]);
    }
    assert_eq!((offset(&master).await, master.max_offset(DEAD_LETTERS, 0).await), (Some(1), 0));

    assert_has(&mqadmin.ok(&format!("{SKIP} B")).await.stdout, &["skipped B at offset 1 of orders queue 0 on bk1"]);
    eventually(async || cluster.log(0).contains("old_offset=1")).await;
    for options in ["B", "-b bk1 -q 0 -o 1"] {
        assert_has(&mqadmin.ok(&format!("{SKIP} {options}")).await.stdout, &["already a dead letter"]);
    }
    rejected(&mqadmin, "-b bk1 -q 0", "offset 1 of queue 0 is a dead letter already").await;
    assert_eq!(master.call(pull("billing", "orders", 0, 4, "*")).await.get("nextBeginOffset"), Some("2"));
    // Java's version 4 commits its old offset for ten more seconds.
    master.commit_offset("billing", "orders", 0, 1).await;
    mqadmin.ok(&format!("{SKIP} B")).await;
    assert_eq!((offset(&master).await, master.bodies(DEAD_LETTERS, 0).await), (Some(2), vec!["B".to_owned()]));

    assert_has(&mqadmin.ok("locate -t orders B").await.stdout, &["billing: dead letter"]);
    cluster.wait("the route", async || cluster.name_server_client().route(DEAD_LETTERS).await).await;
    assert_has(&mqadmin.ok("redrive -g billing").await.stdout, &["redrove 1 of 1"]);
    master.wait_for_offset("%RETRY%billing", 0, 1).await;

    // The copy blocks the retry queue too, and becomes a dead letter of its own.
    master.commit_offset("billing", "%RETRY%billing", 0, 0).await;
    rejected(&mqadmin, "B", "a copy of B is the next message of %RETRY%billing").await;
    mqadmin.ok("skip -g billing -t %RETRY%billing B").await;
    assert_eq!(master.bodies(DEAD_LETTERS, 0).await, ["B", "B"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn after_each_skip_of_a_replayed_message_one_dead_letter_is_pending() {
    let (cluster, mqadmin, master) = start_with_messages(Cluster::builder()).await;
    master.commit_offset("billing", "orders", 0, 0).await;
    for skips_before_redrive in [1, 1, 2] {
        for _ in 0..skips_before_redrive {
            mqadmin.ok("resetOffsetByTime -g billing -t orders -b bk1 -q 0 -o 0").await;
            mqadmin.ok(&format!("{SKIP} -b bk1 -q 0 -o 0")).await;
        }
        cluster.wait("the route", async || cluster.name_server_client().route(DEAD_LETTERS).await).await;
        assert_has(&mqadmin.ok("redrive -g billing").await.stdout, &["redrove 1 of 1"]);
    }
    assert_eq!(master.bodies(DEAD_LETTERS, 0).await, ["A", "A", "A"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_skip_in_a_compacted_topic_finds_its_dead_letter() {
    let (cluster, mqadmin) = start(Cluster::builder(), 1).await;
    cluster.create_topic(create_topic("prices", 1).field("attributes", "+cleanup.policy=COMPACTION"), [0]).await;
    let master = cluster.client(0);
    for key in ["A", "B"] {
        master.send("prices", 0, &format!("UNIQ_KEY={key};KEYS={key}"), key).await;
    }
    master.commit_offset("billing", "prices", 0, 0).await;
    let skip = "skip -g billing -t prices -b bk1 -q 0 -o 0";
    eventually(async || mqadmin.run(skip).await.code == 0).await;
    assert_has(&mqadmin.ok(skip).await.stdout, &["already a dead letter"]);
    assert_eq!(master.bodies(DEAD_LETTERS, 0).await, ["A"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_messages_that_the_filter_rejects_are_passed() {
    let (_cluster, mqadmin, master) = start_with_messages(Cluster::builder()).await;
    let subscription =
        json!([{"topic": "orders", "subString": "C", "subVersion": 100, "tagsSet": ["C"], "codeSet": [67]}]);
    join(&master, "member", |consumer| consumer["subscriptionDataSet"] = subscription).await;
    rejected(&mqadmin, "-b bk1 -q 0 -o 0", "the filter of billing rejects").await;
    mqadmin.ok(&format!("{SKIP} C")).await;
    assert_eq!((offset(&master).await, master.bodies(DEAD_LETTERS, 0).await), (Some(3), vec!["C".to_owned()]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repetition_skips_no_second_message_with_the_same_id() {
    let (cluster, mqadmin) = start(Cluster::builder(), 1).await;
    let master = cluster.client(0);
    for body in ["first", "second"] {
        master.send("orders", 0, "UNIQ_KEY=A", body).await;
    }
    mqadmin.ok(&format!("{SKIP} A")).await;
    rejected(&mqadmin, "A", "several messages have the id A").await;
    let sent = cluster.client(1).send("orders", 0, "UNIQ_KEY=A", "third").await;
    rejected(&mqadmin, "A", "several messages have the id A").await;
    mqadmin.ok(&format!("{SKIP} {}", sent.get("msgId").unwrap())).await;
    assert_eq!((offset(&master).await, master.bodies(DEAD_LETTERS, 0).await), (Some(1), vec!["first".to_owned()]));
    assert_eq!(cluster.client(1).bodies(DEAD_LETTERS, 0).await, ["third"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordered_pop_gets_the_next_message_at_once() {
    let (_cluster, mqadmin, master) = start_with_messages(Cluster::builder()).await;
    let ordered = |attempt: &str| pop("billing", "orders", 0).field("order", true).field("attemptId", attempt);
    let held = master.pop(ordered("first")).await;
    assert_has(&mqadmin.ok(&format!("{SKIP} A")).await.stdout, &["may get twice: 3"]);
    // A late acknowledgement of the old batch must not pass the messages before it.
    master.call(requests::ack("billing", "orders", &held[3].1)).await;
    let next = master.pop(ordered("second")).await;
    assert_eq!(Vec::from_iter(next.iter().map(|(message, _)| &message.body)), ["B", "C", "D"]);
    assert_eq!(master.bodies(DEAD_LETTERS, 0).await, ["A"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_that_cannot_follow_a_skip_are_rejected() {
    let (cluster, mqadmin, master) = start_with_messages(Cluster::builder()).await;
    let member = cluster.client(0);
    rejected(&mqadmin, "-b bk1 -q 0", "no member of billing holds a message").await;
    join(&member, "member", |consumer| consumer["consumeType"] = "CONSUME_ACTIVELY".into()).await;
    rejected(&mqadmin, "A", "stop the consumers first").await;
    join(&member, "member", |consumer| consumer["messageModel"] = "BROADCASTING".into()).await;
    rejected(&mqadmin, "A", "it broadcasts").await;
    join(&member, "member", |_| {}).await;
    master.update_config("useServerSideResetOffset", false).await;
    rejected(&mqadmin, "A", "useServerSideResetOffset=true").await;
    assert_eq!((offset(&master).await, master.max_offset(DEAD_LETTERS, 0).await), (Some(0), 0));

    master.pop(pop("unordered", "orders", 0)).await;
    for (group, mode) in [("shared", "SHARED"), ("everybody", "BROADCAST")] {
        master.ok(create_group(group, &format!(r#","attributes":{{"+consume.mode":"{mode}"}}"#))).await;
    }
    master.create_group("new").await;
    let reasons = [
        ("unordered", "it pops without order"),
        ("shared", "it shares its queues"),
        ("everybody", "it broadcasts"),
        ("new", "new has no offset in queue 0"),
        ("unknown", "the group unknown does not exist"),
    ];
    for (group, reason) in reasons {
        assert_has(&mqadmin.exits(1, &format!("skip -g {group} -t orders -b bk1 -q 0")).await.stderr, &[reason]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_skip_needs_exactly_the_permissions_of_a_reset() {
    const OPERATOR: (&str, &str) = ("operator", "operator-password");
    const OF_GROUP: (&str, &str) = ("of-group", "group-password");
    const OF_TOPIC: (&str, &str) = ("of-topic", "topic-password");
    let builder = Cluster::builder()
        .user(OPERATOR, &[("Group:billing", "Update"), ("Topic:orders", "Update")])
        .user(OF_GROUP, &[("Group:billing", "Update"), ("Topic:orders", "Pub,Get")])
        .user(OF_TOPIC, &[("Group:billing", "Sub"), ("Topic:orders", "Update")]);
    let (_cluster, mqadmin, master) = start_with_messages(builder).await;
    for user in [OF_GROUP, OF_TOPIC] {
        for options in ["A", "A --dry-run", "-b bk1 -q 0 -o 0"] {
            rejected(&mqadmin.as_user(user), options, "NO_PERMISSION").await;
        }
    }
    let operator = mqadmin.as_user(OPERATOR);
    operator.ok(&format!("{SKIP} A")).await;
    operator.ok(&format!("{SKIP} -b bk1 -q 0 -o 1")).await;
    assert_eq!(master.bodies(DEAD_LETTERS, 0).await, ["A", "B"]);
    operator.ok("resetOffsetByTime -g billing -t orders -b bk1 -q 0 -o 3").await;
    assert_eq!(offset(&master).await, Some(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_offset_stays_until_the_dead_letter_is_replicated() {
    let mut cluster = Cluster::builder().replicas(2).start().await;
    cluster.create_topic(create_topic("orders", 1), [0]).await;
    let (master, mqadmin) = (cluster.client(0), cluster.mqadmin());
    master.create_group("billing").await;
    master.send("orders", 0, "UNIQ_KEY=A", "A").await;
    master.commit_offset("billing", "orders", 0, 0).await;
    master.update_config("slaveTimeout", 100).await;
    cluster.broker(1).freeze();
    for _ in 0..2 {
        rejected(&mqadmin, "A", "the offset has not moved").await;
        assert_eq!(offset(&master).await, Some(0));
    }
    master.update_config("slaveTimeout", 20_000).await;
    cluster.broker(1).resume();
    mqadmin.ok(&format!("{SKIP} A")).await;
    cluster.broker(0).kill();
    cluster.broker(0).start().await;
    let master = cluster.client(0);
    assert_eq!((offset(&master).await, master.bodies(DEAD_LETTERS, 0).await), (Some(1), vec!["A".to_owned()]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_skip_through_a_replica_survives_a_failover() {
    let mut cluster = Cluster::replica_group().start().await;
    cluster.create_topic(create_topic("orders", 1), [0]).await;
    let (master, replica) = (cluster.master_client().await, cluster.others(cluster.master().await)[0]);
    master.create_group("billing").await;
    master.send("orders", 0, "UNIQ_KEY=A", "A").await;
    master.commit_offset("billing", "orders", 0, 0).await;
    cluster.mqadmin().ok(&format!("{SKIP} -b {} -q 0 -o 0", cluster.addr(replica))).await;
    let failover = cluster.fail_over(Fault::Kill).await;
    let master = cluster.client(failover.new);
    master.commit_offset("billing", "orders", 0, 0).await;
    assert_eq!((offset(&master).await, master.bodies(DEAD_LETTERS, 0).await), (Some(1), vec!["A".to_owned()]));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn without_an_offset_only_a_stuck_queue_loses_its_head() {
    let (_cluster, mqadmin, master) = start_with_messages(Cluster::builder()).await;
    join(&master, "member", |_| {}).await;
    for _ in 0..200 {
        master.send("orders", 1, "", "m").await;
    }
    master.ok(set(pull("billing", "orders", 1, 0, "*"), "queueOffset", 199)).await;
    let consume = async {
        for offset in 0..199 {
            master.commit_offset("billing", "orders", 1, offset).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    let line = format!("{SKIP} -b bk1 -q 0");
    let skips = async { tokio::join!(mqadmin.ok(&line), rejected(&mqadmin, "-b bk1 -q 1", "the queue is not stuck")) };
    tokio::select! {
        () = consume => panic!("the commands have not ended"),
        _ = skips => assert_eq!(master.bodies(DEAD_LETTERS, 0).await, ["A"]),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_ends_a_long_poll_and_logs_the_old_offsets() {
    let (cluster, mqadmin, master) = start_with_messages(Cluster::builder()).await;
    master.commit_offset("billing", "orders", 0, 3).await;
    let long_poll = |group| set(set(pull(group, "orders", 0, 4, "*"), "sysFlag", 6), "suspendTimeoutMillis", 600_000);
    let (own, other) = (master.write(long_poll("billing")).await, master.write(long_poll("other")).await);
    assert_has(&mqadmin.run("resetOffsetByTime -g billing -t orders -b bk1 -q 0").await.stderr, &["-s"]);
    mqadmin.ok("resetOffsetByTime -g billing -t orders -b bk1 -q 0 -o 1").await;
    let moved = master.response(own).await;
    assert_eq!((moved.code, moved.get("nextBeginOffset")), (ResponseCode::PULL_OFFSET_MOVED.0, Some("1")));
    master.send("orders", 0, "", "E").await;
    assert_eq!(master.response(other).await.get("nextBeginOffset"), Some("5"));
    mqadmin.ok("skipAccumulatedMessage -g billing -t orders").await;
    let lines = ["old_offsets={0: 3} new_offsets={0: 1}", "old_offsets={0: 1, 1: 0} new_offsets={0: 5, 1: 0}"];
    eventually(async || lines.iter().all(|line| cluster.log(0).contains(line))).await;
}

/// Returns the report of a Java consumer that caches so many messages of queue 0 on a broker.
fn cache_report(broker: &str, messages: u32) -> Command {
    let queues =
        format!(r#"{{{{"brokerName":"{broker}","queueId":0,"topic":"orders"}}:{{"cachedMsgCount":{messages}}}}}"#);
    let properties = json!({"PROP_CONSUME_TYPE": "CONSUME_PASSIVELY", "pullThresholdForQueue": "2"});
    Command::request(RequestCode(0)).body(format!(r#"{{"mqTable":{queues},"properties":{properties}}}"#))
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_member_with_a_full_cache_is_notified_of_a_skip() {
    let (cluster, mqadmin, master) = start_with_messages(Cluster::builder()).await;
    let members = [("bk1", 2), ("bk2", 4), ("bk1", 4)].map(|cache| (cluster.client(0), cache));
    for (number, (member, _)) in members.iter().enumerate() {
        let mut request = heartbeat(&format!("member-{number}"), "billing", &["orders"]);
        request.version = V4_9_8;
        member.ok(request).await;
        member.ok(pull("billing", "orders", 0, 0, "*")).await;
    }
    mqadmin.ok(&format!("{SKIP} -b bk1 -q 0 -o 0")).await;
    assert_has(&mqadmin.wait_for_finding("stuck-queue").await, &["A reset of 1 queue is waiting"]);
    let report = json(&master.ok(request(RequestCode::GET_DIAGNOSTICS, &[("part", "groups")])).await);
    assert_eq!(report["groups"][0]["waitingResets"][0]["topic"], "orders");
    assert_eq!(report["groups"][0]["throttles"], json!([]), "a reset is no quota");

    for (member, (broker, messages)) in &members {
        let question = member.next_request_of(RequestCode::GET_CONSUMER_RUNNING_INFO).await;
        member.respond(&question, cache_report(broker, *messages)).await;
    }
    let full = &members[2].0;
    let notification = full.next_request_of(RequestCode::RESET_CONSUMER_CLIENT_OFFSET).await;
    assert_eq!(
        notification.body,
        r#"{"offsetTable":{{"brokerName":"bk1","queueId":0,"topic":"orders"}:1}}"#.as_bytes()
    );
    eventually(async || cluster.log(0).matches("is notified of a reset").count() == 1).await;

    // The member's commit of the new offset ends the reset, so that its pull does not restart the queue again.
    for offset in [0, 1] {
        full.commit_offset("billing", "orders", 0, offset).await;
    }
    full.ok(pull("billing", "orders", 0, 1, "*")).await;
    mqadmin.ok("doctor --quick -g billing --max-lag 1h").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_reset_notifies_no_member_and_a_repeated_skip_does_after_a_failover() {
    let (mut cluster, mqadmin, master) = start_with_messages(Cluster::replica_group()).await;
    master.commit_offset("billing", "orders", 0, 0).await;
    mqadmin.ok(&format!("{SKIP} -b bk1 -q 0 -o 0")).await;
    mqadmin.ok("resetOffsetByTime -g billing -t orders -b bk1 -q 1 -o 0").await;
    let new_master = cluster.fail_over_group(0, Fault::Kill).await.new;
    let member = cluster.client(new_master);
    let mut request = heartbeat("member", "billing", &["orders"]);
    request.version = V4_9_8;
    member.ok(request).await;
    eventually(async || mqadmin.run(&format!("{SKIP} -b bk1 -q 0 -o 0")).await.stdout.contains("already")).await;

    // The member has a full cache of both queues, but only one of them has had a skip.
    let cache = |id| format!(r#"{{"brokerName":"bk1","queueId":{id},"topic":"orders"}}:{{"cachedMsgCount":2000}}"#);
    let properties = r#"{"PROP_CONSUME_TYPE":"CONSUME_PASSIVELY"}"#;
    let report = format!(r#"{{"mqTable":{{{},{}}},"properties":{properties}}}"#, cache(0), cache(1));
    let question = member.next_request_of(RequestCode::GET_CONSUMER_RUNNING_INFO).await;
    member.respond(&question, Command::request(RequestCode(0)).body(report)).await;
    let notification = member.next_request_of(RequestCode::RESET_CONSUMER_CLIENT_OFFSET).await;
    assert_eq!(
        notification.body,
        r#"{"offsetTable":{{"brokerName":"bk1","queueId":0,"topic":"orders"}:1}}"#.as_bytes()
    );
}
