//! A change of an existing topic or group keeps what the command does not state.

use serde_json::json;
use test_cluster::Cluster;
use test_cluster::requests::{create_group, create_topic};

use crate::{assert_has, group_config, start, topic_config};

const DEPLOYER: (&str, &str) = ("deployer", "secret");

/// Returns the numbers of read and write queues.
async fn queues(cluster: &Cluster, broker: usize, topic: &str) -> [i64; 2] {
    let config = topic_config(cluster, broker, topic).await;
    ["readQueueNums", "writeQueueNums"].map(|name| config[name].as_i64().unwrap())
}

/// Returns the number of retries, and whether the group may broadcast.
async fn limits(cluster: &Cluster, broker: usize, group: &str) -> (i64, bool) {
    let config = group_config(cluster, broker, group).await;
    (config["retryMaxTimes"].as_i64().unwrap(), config["consumeBroadcastEnable"].as_bool().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_keeps_all_that_is_not_stated() {
    let (cluster, mqadmin) = start(Cluster::builder(), 16).await;
    mqadmin.ok("updateTopic -c C1 -t fifo -r 1 -w 1 -p 2 -o true -u true -a +message.type=FIFO").await;
    let before = topic_config(&cluster, 1, "fifo").await;
    mqadmin.ok("updateTopic -c C1 -t fifo -a +message.type=FIFO").await;
    assert_eq!(topic_config(&cluster, 1, "fifo").await, before);
    let updated = mqadmin.ok("updateTopic -c C1 -t fifo -s true -p 6").await;
    assert_has(&updated.stdout, &["readQueueNums=1, writeQueueNums=1, perm=RW-", "topicSysFlag=3, order=true"]);
    assert_has(&mqadmin.ok("updateTopic -c C1 -t fifo -w 2").await.stdout, &["bk1:2", "bk2:2"]);

    for (options, expected) in [
        ("-t orders -w 4", [16, 4]),
        ("-t orders -r 8", [8, 4]),
        ("-t new", [8, 8]),
        ("-t new -r 4 -w 4", [4, 4]),
        ("-t new", [4, 4]),
        // Producers must not get queues that nobody reads.
        ("-t new -w 12", [12, 12]),
        ("-t new -r 2", [2, 2]),
        ("-t new -r 1 -w 3", [1, 3]),
    ] {
        mqadmin.ok(&format!("updateTopic -b {} {options}", cluster.addr(0))).await;
        assert_eq!(queues(&cluster, 0, options.split(' ').nth(1).unwrap()).await, expected, "{options}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_of_topics_keeps_queues_too_and_an_unchanged_entry_stops_no_other() {
    let (cluster, mqadmin) = start(Cluster::builder(), 32).await;
    std::fs::write(mqadmin.file("topics.json"), r#"[{"topicName": "orders"}, {"topicName": "new"}]"#).unwrap();
    mqadmin.ok("updateTopicList -c C1 -f topics.json").await;
    assert_eq!([queues(&cluster, 0, "orders").await, queues(&cluster, 1, "orders").await], [[32, 32], [32, 32]]);
    assert_eq!(queues(&cluster, 0, "new").await, [16, 16]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_keeps_all_that_is_not_stated() {
    let (cluster, mqadmin) = start(Cluster::builder(), 1).await;
    cluster.client(0).ok(create_group("patient", r#","retryMaxTimes":100"#)).await;
    assert_eq!(mqadmin.ok("updateSubGroup -c C1 -g patient -s true").await.stderr, "");
    assert_eq!(
        [limits(&cluster, 0, "patient").await, limits(&cluster, 1, "patient").await],
        [(100, true), (16, false)]
    );

    std::fs::write(mqadmin.file("groups.json"), r#"[{"groupName": "patient"}, {"groupName": "new"}]"#).unwrap();
    mqadmin.ok("updateSubGroupList -c C1 -f groups.json").await;
    assert_eq!([limits(&cluster, 0, "patient").await, limits(&cluster, 0, "new").await], [(100, true), (16, true)]);

    mqadmin.ok("updateSubGroup -c C1 -g patient -r 16 -d false").await;
    assert_eq!(limits(&cluster, 0, "patient").await, (16, false));

    let policy = json!({"type": "CUSTOMIZED", "customizedRetryPolicy": {"next": [1000, 2000]}});
    let options = format!("-o true -s false -q 2 -a false -p {policy} --attributes +consume.rate=5");
    mqadmin.ok(&format!("updateSubGroup -c C1 -g ordered {options}")).await;
    let mut expected = group_config(&cluster, 1, "ordered").await;
    expected["retryMaxTimes"] = 20.into();
    mqadmin.ok("updateSubGroup -c C1 -g ordered -r 20").await;
    assert_eq!(group_config(&cluster, 1, "ordered").await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_who_may_list_nothing_hides_nothing_either() {
    let permissions = [("Topic:orders", "Create"), ("Group:patient", "Create,Get"), ("Group:new", "Create,Get")];
    let (cluster, mqadmin) = start(Cluster::builder().user(DEPLOYER, &permissions), 16).await;
    cluster.client(0).send("orders", 12, "", "unread").await;
    cluster.client(0).ok(create_group("patient", r#","retryMaxTimes":100"#)).await;
    cluster.create_topic(create_topic("%RETRY%patient", 1), [0]).await;
    let deployer = mqadmin.as_user(DEPLOYER);
    for target in ["-c C1".to_owned(), format!("-b {}", cluster.addr(0))] {
        deployer.ok(&format!("updateTopic {target} -t orders -p 6")).await;
        assert_eq!(queues(&cluster, 0, "orders").await, [16, 16]);
        for (group, expected) in [("patient", (100, true)), ("new", (16, false))] {
            deployer.ok(&format!("updateSubGroup {target} -g {group}")).await;
            assert_eq!(limits(&cluster, 0, group).await, expected);
        }
    }
}
