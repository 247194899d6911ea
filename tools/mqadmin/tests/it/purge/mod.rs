//! `purge` removes a topic's messages for every reader, and leaves the topic and its groups.

mod model;

use std::time::{Duration, SystemTime};

use remoting::{RequestCode, ResponseCode};
use serde_json::Value;
use store::record::sys_flag::TRANSACTION_COMMIT;
use test_cluster::requests::{create_topic, half_message, pop, pull, request, send_back, set};
use test_cluster::responses::{number, records};
use test_cluster::{Cluster, Half, TestClient, sdk};
use test_support::eventually;

use crate::{assert_has, fill, start};

/// Returns a time that is after all earlier messages and before all later ones.
async fn mark_time() -> u128 {
    tokio::time::sleep(Duration::from_millis(3)).await;
    let time = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis();
    tokio::time::sleep(Duration::from_millis(3)).await;
    time
}

/// Pulls a queue from offset 0 to its end, as a client that follows the broker's corrections.
async fn pull_all(client: &TestClient, group: &str, topic: &str, queue: i32) -> Vec<String> {
    let mut bodies = Vec::new();
    let mut offset = 0;
    loop {
        let response = client.call(pull(group, topic, queue, offset, "*")).await;
        if [ResponseCode::PULL_NOT_FOUND, ResponseCode::TOPIC_NOT_EXIST].contains(&ResponseCode(response.code)) {
            return bodies;
        }
        bodies.extend(records(&response.body).into_iter().map(|record| record.body));
        let next = number(&response, "nextBeginOffset");
        // A slave leaves the correction to its master.
        offset = if next == offset { number(&response, "minOffset").max(offset + 1) } else { next };
    }
}

async fn find_by_key(client: &TestClient, topic: &str, key: &str) -> Vec<String> {
    let query = request(RequestCode::QUERY_MESSAGE, &[("topic", topic), ("key", key), ("maxNum", "64")]);
    let response = client.call(query.field("beginTimestamp", 0).field("endTimestamp", i64::MAX)).await;
    records(&response.body).into_iter().map(|record| record.body).collect()
}

async fn is_found_by_id(client: &TestClient, log_offset: i64) -> bool {
    client.call(request(RequestCode::VIEW_MESSAGE_BY_ID, &[]).field("offset", log_offset)).await.code == 0
}

async fn assert_no_loss_is_reported(cluster: &Cluster) {
    let report = cluster.mqadmin().run("doctor --quick --json").await.stdout;
    assert!(report.contains("findings") && !report.contains("expired-messages"), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_messages_need_force_and_offsets_keep_counting() {
    let (cluster, mqadmin) = start(Cluster::builder(), 2).await;
    for broker in 0..2 {
        fill(&cluster, broker, "orders", 2, 3).await;
    }
    let client = cluster.client(0);
    client.commit_offset("billing", "orders", 0, 3).await;
    let expected = ["removes 12 messages", "9 unread: group billing, topic orders"];
    assert_has(&mqadmin.ok("purge -t orders --dry-run --force").await.stdout, &expected);
    let rejected = mqadmin.exits(1, "purge -t orders").await;
    assert_has(&rejected.stdout, &expected);
    assert_has(&rejected.stderr, &["--force"]);
    let unforced = request(RequestCode::PURGE_TOPIC, &[("topic", "orders"), ("dryRun", "false"), ("force", "false")]);
    assert_eq!(client.call(unforced).await.code, ResponseCode::ILLEGAL_OPERATION.0);
    assert_eq!(client.bodies("orders", 0).await.len(), 3);

    let purged = mqadmin.ok("purge -t orders --force").await.stdout;
    assert_has(&purged, &["Purged 6 messages on bk1", "Purged 6 messages on bk2", "stay on the disks"]);
    assert_eq!(client.offset("billing", "orders", 1).await, Some(3));
    assert_eq!(number(&client.send("orders", 1, "", "new").await, "queueOffset"), 3);
    // A consumer that still has purged messages in its cache commits their offsets.
    client.commit_offset("billing", "orders", 1, 1).await;
    assert_eq!(pull_all(&client, "billing", "orders", 1).await, ["new"]);
    assert_no_loss_is_reported(&cluster).await;

    client.commit_offset("billing", "orders", 1, 4).await;
    let report: Value = serde_json::from_str(&mqadmin.ok("purge -t orders --json").await.stdout).unwrap();
    assert_eq!((&report["purged"], &report["total"]["messages"]), (&true.into(), &1.into()));
    for (topic, reason) in [("missing", "not found"), ("SCHEDULE_TOPIC_XXXX", "system topic")] {
        assert_has(&mqadmin.exits(1, &format!("purge -t {topic} --force")).await.stderr, &[reason]);
    }

    cluster.delete_topic("orders").await;
    cluster.create_topic(create_topic("orders", 2), cluster.groups()).await;
    client.send("orders", 1, "", "of the new topic").await;
    assert_eq!(pull_all(&client, "billing", "orders", 1).await, ["of the new topic"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_messages_and_retries_are_not_delivered_and_dead_letters_stay() {
    let (cluster, mqadmin) = start(Cluster::builder().key("messageDelayLevel", "1s 6s"), 1).await;
    cluster.create_topic(create_topic("other", 1), [0]).await;
    let client = cluster.client(0);
    let send = async |topic, body| Half::of_response(&client.send(topic, 0, "", body).await).log_offset;
    let failed = send("orders", "failed").await;
    client.ok(set(send_back("billing", send("orders", "dead").await), "delayLevel", -1)).await;
    for message in [failed, send("other", "of another topic").await] {
        client.ok(send_back("billing", message)).await;
    }
    client.wait_for_offset("%RETRY%billing", 0, 2).await;
    let in_flight = |time| set(set(pop("poppers", "orders", -1), "invisibleTime", time), "maxMsgNums", 1);
    assert_eq!(client.pop(in_flight(100)).await.len(), 1);
    client.wait_for_offset("%RETRY%poppers_orders", 0, 1).await;
    assert_eq!(client.pop(in_flight(6000)).await.len(), 1);
    let ordered = || set(set(pop("fifo", "orders", 0), "order", true), "invisibleTime", 3_600_000);
    assert_eq!(client.pop(ordered()).await.len(), 2);
    let half = Half::of_response(&client.send_request(half_message("orders", "half")).await);
    client.send("orders", 0, "TIMER_DELAY_SEC=6;UNIQ_KEY=K;", "scheduled").await;
    client.send("orders", 0, "DELAY=2;", "delayed").await;
    client.ok(set(send_back("billing", failed), "delayLevel", 2)).await;

    assert_has(&mqadmin.ok("purge -t orders --force").await.stdout, &["1 open transactions", "retries: group billing"]);
    assert_ne!(client.call(half.end(TRANSACTION_COMMIT)).await.code, 0);
    // The consumer has failed with a message that it still had.
    client.ok(send_back("billing", failed)).await;
    assert_eq!(client.offset("billing", "%RETRY%billing", 0).await, None);
    // These are due after all messages from before the purge.
    client.send("orders", 0, "TIMER_DELAY_SEC=7;UNIQ_KEY=L;", "later").await;
    client.send("orders", 0, "DELAY=2;", "later").await;
    eventually(async || {
        pull_all(&client, "billing", "orders", 0).await.iter().filter(|it| *it == "later").count() == 2
    })
    .await;
    assert_eq!(pull_all(&client, "billing", "orders", 0).await, ["later"; 2]);
    assert_eq!(pull_all(&client, "billing", "%RETRY%billing", 0).await, ["of another topic"]);
    assert_eq!(client.bodies("%DLQ%billing", 0).await, ["dead"]);
    for request in [pop("poppers", "orders", -1), ordered()] {
        assert_eq!(Vec::from_iter(client.pop(request).await.into_iter().map(|it| it.0.body)), ["later"; 2]);
    }
    assert_no_loss_is_reported(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_compacted_and_lite_topics_are_purged_up_to_a_time() {
    let builder = Cluster::builder().key("enableLmq", true).key("enableMultiDispatch", true);
    let mut cluster = builder.start().await;
    let mqadmin = cluster.mqadmin();
    let topics =
        [("batches", "+queue.type=BatchCQ"), ("state", "+cleanup.policy=COMPACTION"), ("rooms", "+message.type=LITE")];
    for (topic, attributes) in topics {
        cluster.create_topic(create_topic(topic, 1).field("attributes", attributes), [0]).await;
    }
    let client = cluster.client(0);
    let grpc = sdk::connect(cluster.addr(0), "producer").await;
    let mut times = Vec::new();
    for body in ["old", "new"] {
        client.send("batches", 0, "", body).await;
        client.send("state", 0, &format!("KEYS={body};"), body).await;
        sdk::send(&grpc, sdk::lite_message("rooms", "one", body)).await;
        times.push(mark_time().await);
    }
    let first_state = client.messages("state", 0).await[0].phys_offset;
    assert!(is_found_by_id(&client, first_state).await);
    let all = ["batches", "state", "rooms", "%LMQ%$rooms$one"];
    for (time, expected) in times.into_iter().zip([&["new"][..], &[]]) {
        for (topic, _) in topics {
            assert_has(&mqadmin.ok(&format!("purge -t {topic} --before {time}")).await.stdout, &["Purged 1 message "]);
        }
        for _ in 0..2 {
            let client = cluster.client(0);
            for topic in all {
                assert_eq!(pull_all(&client, "reader", topic, 0).await, expected, "{topic}");
                assert_eq!(client.min_offset(topic, 0).await, 2 - expected.len() as i64, "{topic}");
            }
            assert!(
                !is_found_by_id(&client, first_state).await && find_by_key(&client, "state", "old").await.is_empty()
            );
            cluster.broker(0).kill();
            cluster.broker(0).start().await;
            cluster.master_of(0).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_frees_the_quota_and_needs_only_delete_on_the_topic() {
    const OWNER: (&str, &str) = ("owner", "owner-password");
    const READER: (&str, &str) = ("reader", "reader-password");
    let builder =
        Cluster::builder().user(OWNER, &[("Topic:orders", "Delete")]).user(READER, &[("Topic:orders", "Sub")]);
    let cluster = builder.start().await;
    cluster.create_topic(create_topic("orders", 1).field("attributes", "+quota.bytes=1048576"), [0]).await;
    let client = cluster.client(0);
    let is_accepted =
        async || client.call(test_cluster::requests::message("orders", 0, "", &"x".repeat(100_000))).await.code == 0;
    eventually(async || !is_accepted().await).await;
    cluster.mqadmin().as_user(READER).exits(1, "purge -t orders --force").await;
    assert_eq!(client.min_offset("orders", 0).await, 0);
    cluster.mqadmin().as_user(OWNER).ok("purge -t orders").await;
    eventually(is_accepted).await;
    assert_eq!(cluster.log(0).lines().filter(|line| line.contains("PURGE_TOPIC") && line.contains("owner")).count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slave_without_a_controller_gets_a_purge_that_it_has_missed() {
    let mut cluster = Cluster::builder().replicas(2).key("slaveReadEnable", true).start().await;
    cluster.create_topic(create_topic("orders", 1), [0]).await;
    fill(&cluster, 0, "orders", 1, 3).await;
    cluster.client(1).wait_for_own_offset("orders", 0, 3).await;
    cluster.broker(1).stop().await;
    let master = cluster.client(0);
    // The master may wait for its slave, but stores the messages.
    master.call(test_cluster::requests::message("orders", 0, "", "missed")).await;
    cluster.mqadmin().ok("purge -t orders").await;
    cluster.broker(1).start().await;
    let end = master.max_offset("orders", 0).await;
    eventually(async || cluster.client(1).min_offset("orders", 0).await == end).await;
    cluster.broker(0).kill();
    cluster.broker(1).kill();
    cluster.broker(1).start().await;
    assert_eq!(cluster.client(1).min_offset("orders", 0).await, end);
}
