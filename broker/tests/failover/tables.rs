//! Topics, groups, request modes and deletions across failovers.

use std::time::Duration;

use remoting::body::fastjson;
use remoting::{Command, RequestCode, ResponseCode};
use serde_json::Value;
use test_cluster::{BROKER_NAME, Cluster, Fault, TestClient};

use crate::common::{message, pull};
use test_cluster::requests::{create_group, create_topic, delete_group, delete_topic};

const STATE_TOPIC: &str = "SELF_TEST_TOPIC";
const STATE_QUEUE: i32 = 100_000;

async fn json(client: &TestClient, code: RequestCode) -> Value {
    fastjson::from_slice(&client.ok(Command::request(code)).await.body).unwrap()
}

async fn topic(client: &TestClient, name: &str) -> Value {
    json(client, RequestCode::GET_ALL_TOPIC_CONFIG).await["topicConfigTable"][name].clone()
}

/// The tables of settings, without the version of the topics, which each election changes.
async fn settings(client: &TestClient) -> [Value; 3] {
    let mut topics = json(client, RequestCode::GET_ALL_TOPIC_CONFIG).await;
    topics["dataVersion"].take();
    let groups = json(client, RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG).await;
    [topics, groups, json(client, RequestCode::GET_ALL_MESSAGE_REQUEST_MODE).await]
}

async fn epoch_of_topics(client: &TestClient) -> i64 {
    json(client, RequestCode::GET_ALL_TOPIC_CONFIG).await["dataVersion"]["stateVersion"].as_i64().unwrap()
}

async fn log_end(client: &TestClient) -> u64 {
    json(client, RequestCode::GET_BROKER_EPOCH_CACHE).await["maxOffset"].as_u64().unwrap()
}

async fn send_all(client: &TestClient, topic: &str, queue_id: i32, bodies: &[&str]) {
    for body in bodies {
        client.send(topic, queue_id, "", body).await;
    }
}

fn create_static_topic(topic: &str) -> Command {
    let item = format!(
        r#"{{"bname":"{BROKER_NAME}","gen":0,"queueId":0,"logicOffset":0,"startOffset":0,"endOffset":-1,"timeOfStart":-1,"timeOfEnd":-1}}"#
    );
    let mapping = format!(
        r#"{{"topic":"{topic}","bname":"{BROKER_NAME}","epoch":1,"totalQueues":1,"scope":"__global__","hostedQueues":{{"0":[{item}]}}}}"#
    );
    Command { code: RequestCode::UPDATE_AND_CREATE_STATIC_TOPIC.0, ..create_topic(topic, 1) }.body(mapping.into_bytes())
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_settings_survive_a_failover_and_reach_an_empty_replica() {
    let mut cluster = Cluster::replica_group().start().await;
    let master = cluster.master_client().await;
    for name in ["grown", "deleted"] {
        master.create_topic(name, 1).await;
        master.create_group(name).await;
    }
    let forbid = Command::request(RequestCode::UPDATE_AND_GET_GROUP_FORBIDDEN).field("group", "grown");
    let pop_mode = br#"{"topic":"grown","consumerGroup":"new","mode":"POP","popShareQueueNum":2}"#;
    for request in [
        create_topic("fifo", 4).field("attributes", "+message.type=FIFO"),
        create_topic("grown", 4),
        message("grown", 3, "", "in a new queue"),
        create_static_topic("static"),
        delete_topic("deleted"),
        delete_group("deleted"),
        create_group("new", ",\"retryMaxTimes\":3"),
        create_group("grown", ",\"consumeEnable\":false"),
        forbid.field("topic", "fifo").field("readable", false),
        Command::request(RequestCode::SET_MESSAGE_REQUEST_MODE).body(pop_mode.to_vec()),
        message("automatic", 0, "", "first"),
    ] {
        master.ok(request).await;
    }
    let acknowledged = settings(&master).await;
    let [topics, groups, modes] = &acknowledged;
    assert_eq!(topics["topicConfigTable"]["fifo"]["attributes"]["message.type"], "FIFO");
    assert_eq!(topics["topicConfigTable"]["automatic"]["writeQueueNums"], 4);
    assert_eq!(topics["topicQueueMappingDetailMap"]["static"]["totalQueues"], 1);
    assert_eq!(groups["forbiddenTable"]["grown"]["fifo"], 4);
    assert_eq!(modes["messageRequestModeMap"]["grown"]["new"]["mode"], "POP");

    let old_epoch = epoch_of_topics(&master).await;
    let failover = cluster.fail_over(Fault::Kill).await;
    let master = cluster.client(failover.new);
    assert!(epoch_of_topics(&master).await > old_epoch);
    assert_eq!(settings(&master).await, acknowledged);
    assert_eq!(master.bodies("grown", 3).await, ["in a new queue"]);

    // This replica copies none of those records, so only a snapshot has the settings.
    let filler = "x".repeat(600_000);
    send_all(&master, "grown", 0, &[&filler, &filler]).await;
    cluster.broker(failover.old).wipe();
    cluster.broker(failover.old).set_key("syncFromLastFile", true);
    cluster.recover(failover.old).await;
    cluster.elect(failover.old).await;
    assert_eq!(settings(&cluster.client(failover.old)).await, acknowledged);

    // Recovery replays what the files lack.
    let master = cluster.client(failover.old);
    master.ok(create_group("last", "")).await;
    let acknowledged = settings(&master).await;
    cluster.all().for_each(|broker| cluster.broker(broker).kill());
    cluster.all().for_each(|broker| cluster.broker(broker).spawn());
    cluster.wait_until_all_in_sync().await;
    for broker in cluster.all() {
        let client = cluster.client(broker);
        cluster.wait("the settings", async || (settings(&client).await == acknowledged).then_some(())).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deletions_apply_at_their_position_in_the_log() {
    let mut cluster = Cluster::replica_group().start().await;
    let master = cluster.master_client().await;
    master.create_group("G").await;
    for name in ["deleted", "empty", "reused", "kept"] {
        master.create_topic(name, 2).await;
        send_all(&master, name, 0, &["old 0", "old 1"]).await;
        send_all(&master, name, 1, &["old 2"]).await;
    }
    master.commit_offset("G", "kept", 0, 2).await;
    for request in [
        delete_group("G"),
        create_group("G", ""),
        delete_topic("empty"),
        create_topic("empty", 2),
        delete_topic("reused"),
        create_topic("reused", 2),
        message("reused", 0, "", "new"),
        create_topic("was_compacted", 1).field("attributes", "+cleanup.policy=COMPACTION"),
        message("was_compacted", 0, "KEYS=k", "old"),
        delete_topic("was_compacted"),
        create_topic("was_compacted", 1),
        message("was_compacted", 0, "KEYS=k", "new"),
        create_topic("compacted", 1),
        message("compacted", 0, "KEYS=k", "old"),
        delete_topic("compacted"),
        create_topic("compacted", 1).field("attributes", "+cleanup.policy=COMPACTION"),
        message("compacted", 0, "KEYS=k", "new"),
        delete_topic("deleted"),
    ] {
        master.ok(request).await;
    }
    let check = async |master: TestClient| {
        assert_eq!(topic(&master, "deleted").await, Value::Null);
        for (name, queue_id) in [("deleted", 0), ("deleted", 1), ("empty", 0), ("empty", 1), ("reused", 1)] {
            assert_eq!(master.max_offset(name, queue_id).await, 0, "{name} {queue_id}");
        }
        for name in ["reused", "was_compacted", "compacted"] {
            assert_eq!(master.bodies(name, 0).await, ["new"], "{name}");
        }
        assert_eq!(master.bodies("kept", 0).await, ["old 0", "old 1"]);
        assert_eq!(master.offset("G", "kept", 0).await, None);
    };
    let failover = cluster.fail_over(Fault::Kill).await;
    check(cluster.client(failover.new)).await;
    cluster.broker(failover.old).wipe();
    cluster.recover(failover.old).await;
    cluster.elect(failover.old).await;
    check(cluster.client(failover.old)).await;
    let master = cluster.client(failover.old);
    assert_eq!(master.send("empty", 1, "", "new").await.get("queueOffset"), Some("0"));
    assert_eq!(master.bodies("empty", 1).await, ["new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unconfirmed_deletion_happens_on_all_brokers_or_on_none() {
    let mut cluster = Cluster::replica_group().replicas(2).start().await;
    let (first, master) = (cluster.master().await, cluster.master_client().await);
    let second = cluster.others(first)[0];
    for name in ["cancelled", "finished"] {
        master.create_topic(name, 1).await;
        master.send(name, 0, "", "m").await;
    }

    // The replica never gets this one.
    cluster.broker(second).freeze();
    master.update_config("slaveTimeout", 200).await;
    let response = master.call(delete_topic("cancelled")).await;
    assert!(response.remark.is_some_and(|remark| remark.starts_with("the deletion is cancelled: ")));
    assert_eq!(master.bodies("cancelled", 0).await, ["m"]);
    master.update_config("slaveTimeout", 10_000).await;
    cluster.broker(second).kill();
    cluster.recover(second).await;

    // The replica gets the intent, and the master dies before it hears of that.
    cluster.broker(second).freeze();
    let (before, deleting) = (log_end(&master).await, master.clone());
    let unanswered = tokio::spawn(async move { deleting.try_call(delete_topic("finished")).await });
    let observer = cluster.client(first);
    let has_intent = async || {
        let log = std::fs::read(cluster.store(first).join("commitlog").join("0".repeat(20))).unwrap();
        String::from_utf8_lossy(&log[before as usize..]).contains(r#"["intent",{"topics":["finished"]"#).then_some(())
    };
    cluster.wait("the intent", has_intent).await;
    // Lets the master pass the record to the replica's socket.
    observer.call(message("cancelled", 0, "WAIT=false", "unconfirmed")).await;
    let end = log_end(&observer).await;
    cluster.broker(first).freeze();
    cluster.broker(second).resume();
    let replica = cluster.client(second);
    cluster.wait("the copy", async || (log_end(&replica).await >= end).then_some(())).await;
    cluster.broker(first).kill();
    assert!(unanswered.await.unwrap().is_err());
    assert_eq!(cluster.master().await, second);
    cluster.recover(first).await;
    for broker in [second, first] {
        if cluster.master().await != broker {
            cluster.elect(broker).await;
        }
        let master = cluster.client(broker);
        assert_eq!((topic(&master, "finished").await, master.max_offset("finished", 0).await), (Value::Null, 0));
        assert_eq!(master.bodies("cancelled", 0).await, ["m", "unconfirmed"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn state_records_are_no_messages() {
    let cluster = Cluster::replica_group().replicas(2).key("validateSystemTopicWhenUpdateTopic", false).start().await;
    let master = cluster.master_client().await;
    master.create_group("G").await;
    master.ok(create_topic(STATE_TOPIC, 1 << 16)).await;
    assert!(master.max_offset(STATE_TOPIC, STATE_QUEUE).await > 0);
    // The log begins with a state record.
    let by_offset = |code| Command::request(code).field("offset", 0).field("group", "G").field("delayLevel", 0);
    let peek = Command::request(RequestCode::PEEK_MESSAGE).field("consumerGroup", "G").field("maxMsgNums", 1);
    for (request, remark) in [
        (pull("G", STATE_TOPIC, STATE_QUEUE, 0, "*"), "is illegal"),
        (test_cluster::requests::pop("G", STATE_TOPIC, STATE_QUEUE), "is illegal"),
        (peek.field("topic", STATE_TOPIC).field("queueId", STATE_QUEUE), "is illegal"),
        (message(STATE_TOPIC, STATE_QUEUE, "", "forged"), "forbidden"),
        (by_offset(RequestCode::VIEW_MESSAGE_BY_ID), "can not find message"),
        (by_offset(RequestCode::CONSUMER_SEND_MSG_BACK), "look message by offset failed"),
        (delete_topic(STATE_TOPIC), "state log"),
    ] {
        let (code, response) = (request.code, master.call(request).await);
        assert_ne!(response.code, ResponseCode::SUCCESS.0, "{code}");
        assert!(response.remark.as_ref().is_some_and(|text| text.contains(remark)), "{code}: {:?}", response.remark);
    }
    // An idle master appends nothing. Replicas count what they have copied once a second.
    let is_idle = async || {
        let before = log_end(&master).await;
        tokio::time::sleep(Duration::from_millis(1200)).await;
        (log_end(&master).await == before).then_some(())
    };
    cluster.wait("an idle log", is_idle).await;
    for broker in cluster.all() {
        let info = json(&cluster.client(broker), RequestCode::GET_BROKER_RUNTIME_INFO).await;
        assert_eq!(info["table"]["msgPutTotalTodayNow"], "0");
    }
}
