//! `alterTopic`, `alterSubGroup`, and the warnings of Java's commands.

use serde_json::{Value, json};
use test_cluster::Cluster;
use test_cluster::requests::{create_group, create_topic};

use crate::{assert_has, fill, group_config, start, topic_config};

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_a_topic_hides_no_unread_message_unless_it_is_forced() {
    let (cluster, mqadmin) = start(Cluster::builder(), 16).await;
    for broker in cluster.all() {
        fill(&cluster, broker, "orders", 16, 5).await;
    }
    // It has begun on one broker only, and a message counts once.
    cluster.client(0).create_group("audit").await;
    cluster.client(0).commit_offset("audit", "orders", 0, 0).await;
    let queues = async |broker| topic_config(&cluster, broker, "orders").await["readQueueNums"].take();

    let altered = mqadmin.ok("alterTopic -c C1 -t orders -a +retention.hours=12").await;
    assert_has(&altered.stdout, &["bk1: topic orders: retention.hours: not set -> 12", "bk2: "]);
    assert_eq!(altered.stderr, "");
    assert_has(&mqadmin.exits(1, "alterTopic -c C1 -t orders -r 8 -w 8").await.stderr, &[" 80 unread", "--force"]);
    assert_has(&mqadmin.exits(1, "alterTopic -c C1 -t orders -p 2").await.stderr, &[" 160 unread"]);
    assert_has(
        &mqadmin.ok("alterTopic -c C1 -t orders -r 8 --dry-run").await.stderr,
        &[" 80 unread", "more write queues"],
    );
    assert_has(
        &mqadmin.exits(1, "alterTopic -c C1 -t orders -w 4 -a +cleanup.policy=COMPACTION").await.stderr,
        &["cleanup.policy"],
    );
    assert_has(&mqadmin.exits(1, "alterTopic -c C1 -t ordres -r 8").await.stderr, &["topic ordres not found"]);
    mqadmin.exits(2, "alterTopic -c C1 -t orders").await;
    mqadmin.exits(2, "alterTopic -c C1 -t orders -r -1").await;
    assert_eq!([queues(0).await, queues(1).await], [16, 16]);
    assert_eq!(topic_config(&cluster, 0, "orders").await["writeQueueNums"], 16);

    // The way to shrink a topic.
    mqadmin.ok("alterTopic -c C1 -t orders -w 12").await;
    for (broker, queue) in cluster.all().flat_map(|broker| (12..16).map(move |queue| (broker, queue))) {
        cluster.client(broker).create_group("audit").await;
        for group in ["audit", "billing"] {
            cluster.client(broker).commit_offset(group, "orders", queue, 5).await;
        }
    }
    let report: Value =
        serde_json::from_str(&mqadmin.ok("alterTopic -c C1 -t orders -r 12 --json").await.stdout).unwrap();
    assert_eq!(report["changes"][1]["differences"], json!([{"setting": "readQueueNums", "old": 16, "new": 12}]));

    assert_has(&mqadmin.ok("alterTopic -c C1 -t orders -r 10 -w 10 --force").await.stderr, &[" 20 unread"]);
    let replaced = mqadmin.ok("updateTopic -c C1 -t orders -a +retention.hours=24").await;
    assert_has(&replaced.stdout, &["readQueueNums=10, writeQueueNums=10"]);
    let replaced = mqadmin.ok("updateTopic -c C1 -t orders -r 4 -w 4").await;
    assert!(replaced.stderr.contains(" 60 unread") && !replaced.stderr.contains("resets"), "{replaced:?}");
    assert_has(&mqadmin.ok("updateTopicPerm -c C1 -t orders -p 2").await.stderr, &[" 40 unread"]);
    assert_eq!(mqadmin.ok("updateTopic -c C1 -t fresh").await.stderr, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_changes_only_where_it_is_and_keeps_its_list_of_queues() {
    let (cluster, mqadmin) = start(Cluster::builder(), 1).await;
    cluster.create_topic(create_topic("one", 2).field("attributes", "+message.type=FIFO"), [1]).await;
    let altered = mqadmin.ok("alterTopic -c C1 -t one -r 3 -w 3 -o true -u true -a +order.failover.brokers=bk9").await;
    assert!(!altered.stdout.contains("bk1"), "{altered:?}");
    assert_has(&altered.stderr, &["keys move", "bk9"]);
    mqadmin.ok("alterTopic -c C1 -t one -w 2 -s true").await;
    assert_eq!(topic_config(&cluster, 1, "one").await["topicSysFlag"], 3);
    assert_has(&mqadmin.ok("updateOrderConf -m get -t one").await.stdout, &["bk2:2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_loses_its_order_on_every_broker() {
    let (cluster, mqadmin) = start(Cluster::builder(), 1).await;
    mqadmin.ok("updateTopic -c C1 -t one -o true").await;
    assert_has(&mqadmin.ok("updateTopic -c C1 -t one -o false").await.stderr, &["stays ordered"]);
    mqadmin.ok("updateTopic -c C1 -t one -o true").await;
    mqadmin.ok("alterTopic -c C1 -t one -o false").await;
    for broker in 0..2 {
        assert_eq!(topic_config(&cluster, broker, "one").await["order"], false);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_a_group_keeps_its_other_settings_or_names_them() {
    let (cluster, mqadmin) = start(Cluster::builder(), 1).await;
    let settings = r#","consumeMessageOrderly":true,"retryMaxTimes":3,"consumeTimeoutMinute":7,"consumeBroadcastEnable":false,
        "groupRetryPolicy":{"type":"EXPONENTIAL"},"attributes":{"+priority.factor":"5"}"#;
    cluster.client(0).ok(create_group("fifo", settings)).await;
    let mut expected = group_config(&cluster, 0, "fifo").await;
    assert_has(
        &mqadmin.ok("alterSubGroup -c C1 -g fifo -r 5").await.stdout,
        &["bk1: group fifo: retryMaxTimes: 3 -> 5"],
    );
    mqadmin.ok("alterSubGroup -c C1 -g fifo -r 6 --dry-run").await;
    mqadmin.exits(1, "alterSubGroup -c C1 -g unknown -r 5").await;
    mqadmin.exits(2, "alterSubGroup -c C1 -g fifo -r -5").await;
    expected["retryMaxTimes"] = 5.into();
    assert_eq!(group_config(&cluster, 0, "fifo").await, expected);
    assert_eq!(
        [group_config(&cluster, 1, "fifo").await, group_config(&cluster, 0, "unknown").await],
        [Value::Null, Value::Null]
    );

    assert_eq!(mqadmin.ok("updateSubGroup -c C1 -g fifo -r 9").await.stderr, "");
    std::fs::write(mqadmin.file("groups.json"), r#"[{"groupName": "fifo", "consumeEnable": false}]"#).unwrap();
    assert_eq!(mqadmin.ok("updateSubGroupList -c C1 -f groups.json").await.stderr, "");
    expected["retryMaxTimes"] = 9.into();
    expected["consumeEnable"] = false.into();
    assert_eq!(group_config(&cluster, 0, "fifo").await, expected);
    mqadmin.ok("setConsumeMode -c C1 -t orders -g billing -m POP -q 2").await;
    assert_has(
        &mqadmin.ok("setConsumeMode -c C1 -t orders -g billing -m POP").await.stderr,
        &["popShareQueueNum: 2 -> 0"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_of_rules_and_keys_warn_of_what_was_not_meant() {
    let (_cluster, mqadmin) = start(Cluster::builder().user(("app", "secret"), &[("Topic:new", "Create")]), 1).await;
    let rule = "-c C1 -s User:app -r Topic:orders -d Allow";
    assert_eq!(mqadmin.ok(&format!("createAcl {rule} -a Pub -i 192.0.2.0/24")).await.stderr, "");
    assert_has(&mqadmin.ok(&format!("updateAcl {rule} -a Pub,Sub")).await.stderr, &["192.0.2.0/24"]);
    // The warnings need no permission.
    assert_eq!(mqadmin.as_user(("app", "secret")).ok("updateTopic -c C1 -t new").await.stderr, "");

    let update = async |setting: &str| mqadmin.ok(&format!("updateBrokerConfig -c C1 {setting}")).await.stderr;
    assert_has(&update("-k fileReservedTme -v 720").await, &["did you mean fileReservedTime"]);
    assert_has(&update("-k nothingLikeThis -v 1").await, &["nothingLikeThis"]);
    assert_has(&update("-k reviveMaxSlow -v 5").await, &["ignores"]);
    assert_has(&update("-k flushDiskType -v SYNC_FLUSH").await, &["restart"]);
    assert_eq!(update("-k fileReservedTime -v 720").await, "");
}
