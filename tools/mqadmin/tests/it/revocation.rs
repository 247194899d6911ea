//! Access that was taken away stays away.

use remoting::{Command, RequestCode, ResponseCode};
use test_cluster::requests::{create_topic, create_user, request};
use test_cluster::responses::records;
use test_cluster::{ADMIN, Cluster, Half};
use test_support::eventually;

use crate::assert_has;

const LEAD: (&str, &str) = ("lead", "secret");

#[tokio::test(flavor = "multi_thread")]
async fn a_change_fails_and_names_the_replica_group_that_is_down() {
    let mut cluster = Cluster::builder().masters(2).controllers(1).user(LEAD, &[("Topic:*", "All")]).start().await;
    let mqadmin = cluster.mqadmin();
    std::fs::write(mqadmin.file("topics.yaml"), "topics: {t: {}}").unwrap();
    cluster.broker(1).kill();
    eventually(async || !mqadmin.run("clusterList").await.stdout.contains("bk2")).await;
    let groups = cluster.client(0).as_user(LEAD.0, LEAD.1).ok(request(RequestCode::GET_REPLICA_GROUPS, &[])).await;
    assert_eq!(groups.get("replicaGroups"), Some(r#"["bk1","bk2"]"#));
    assert_has(&mqadmin.as_user(LEAD).exits(1, "updateTopic -c C1 -t t").await.stderr, &["bk2"]);
    for line in [
        "updateUser -c C1 -u lead -p changed",
        "deleteAcl -c C1 -s User:lead",
        "deleteUser -c C1 -u lead",
        "updateSubGroup -c C1 -g g",
        "updateBrokerConfig -c C1 -k maxMessageSize -v 999999",
        "updateTopicPerm -c C1 -t t -p 4",
        "cleanUnusedTopic -c C1",
        "apply -c C1 -f topics.yaml",
    ] {
        assert_has(&mqadmin.exits(1, line).await.stderr, &["bk2 has no master", "cleanBrokerMetadata"]);
    }
    let deletion = mqadmin.exits(1, "deleteTopic -c C1 -t t").await;
    assert_has(&(deletion.stdout + &deletion.stderr), &["bk1 has deleted its part", "bk2 has no master"]);
    let revoked = cluster.client(0).as_user(LEAD.0, LEAD.1).call(create_topic("u", 1)).await;
    assert_eq!(revoked.code, ResponseCode::NO_PERMISSION.0, "the group that runs gets the change");
    mqadmin.ok("clusterList -c C1").await;

    cluster.stop_controllers().await;
    assert_has(&mqadmin.exits(1, "createUser -c C1 -u a -p b").await.stderr, &["bk2 has no master"]);
    cluster.start_controllers().await;
    let clean = format!("cleanBrokerMetadata -a {} -c C1 -bn bk2", cluster.controller(0).addr());
    eventually(async || mqadmin.run(&clean).await.stdout.contains("success")).await;
    eventually(async || !mqadmin.run("updateSubGroup -c C1 -g g").await.stderr.contains("bk2")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_broker_does_not_bring_back_a_replaced_first_password() {
    let mut cluster = Cluster::builder().masters(2).authentication().start().await;
    let (mqadmin, first) = (cluster.mqadmin(), cluster.addr(0));
    let broker = cluster.broker(1);
    broker.stop().await;
    broker.wipe();
    for option in ["--keep-old 1h", ""] {
        mqadmin.ok(&format!("updateUser -b {first} -u {} -p replaced {option}", ADMIN.0)).await;
        broker.spawn();
        assert!(!broker.wait_for_exit().await.success());
        assert_has(&broker.log(), &["rejects the user rmqadmin", "initAuthenticationUser"]);
    }
    broker.set_key("initAuthenticationUser", format!(r#"{{"username":"{}","password":"replaced"}}"#, ADMIN.0));
    broker.start().await;
    cluster.client(1).as_user(ADMIN.0, "replaced").create_topic("t", 1).await;
}

fn query(topic: &str, key: &str) -> Command {
    let fields = [("topic", topic), ("key", key), ("maxNum", "1"), ("beginTimestamp", "0")];
    request(RequestCode::QUERY_MESSAGE, &fields).field("endTimestamp", i64::MAX)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_read_shows_the_messages_of_a_deleted_topic() {
    const TRACE_TOPIC: &str = "RMQ_SYS_TRACE_TOPIC";
    let mut cluster = Cluster::builder().start().await;
    let create = || create_topic("hr", 1).field("attributes", "+trace.enabled=true");
    cluster.create_topic(create(), [0]).await;
    let client = cluster.client(0);
    let stored = Half::of_response(&client.send("hr", 0, "KEYS=alice;UNIQ_KEY=0A0B;TAGS=t", "salary").await);
    let waiting = Half::of_response(&client.send("hr", 0, "KEYS=alice;TIMER_DELAY_SEC=3600", "bonus").await);
    client
        .ok(request(RequestCode::STORE_TRACE, &[("topic", "hr"), ("bornHost", "127.0.0.1:1"), ("keys", "alice")]))
        .await;
    let view = |message: &Half| {
        request(RequestCode::VIEW_MESSAGE_BY_ID, &[("topic", "hr")]).field("offset", message.log_offset)
    };
    let reads = [
        query("hr", "alice"),
        query("hr", "0A0B").field("_UNIQUE_KEY_QUERY", true),
        query("rmq_sys_wheel_timer", "alice"),
        query(TRACE_TOPIC, "alice"),
        view(&stored),
        view(&waiting),
    ];
    for read in &reads {
        eventually(async || client.call(read.clone()).await.code == 0).await;
    }

    cluster.delete_topic("hr").await;
    cluster.create_topic(create(), [0]).await;
    for _ in 0..2 {
        for read in &reads {
            let response = cluster.client(0).call(read.clone()).await;
            assert!(response.code != 0 && response.body.is_empty(), "{read:?}");
        }
        cluster.broker(0).restart().await;
    }
    cluster.client(0).send("hr", 0, "KEYS=alice", "new").await;
    assert_eq!(records(&cluster.client(0).ok(query("hr", "alice")).await.body)[0].body, "new");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unexpanded_variable_becomes_no_password() {
    const VARIABLE: &str = "${SHOP_PASSWORD}";
    let mut cluster = Cluster::builder().user(LEAD, &[("Topic:t", "Pub")]).start().await;
    let mqadmin = cluster.mqadmin();
    std::fs::write(mqadmin.file("users.yaml"), format!("users:\n  shop:\n    password: \"{VARIABLE}\"\n")).unwrap();
    assert_has(&mqadmin.exits(1, "apply -c C1 -f users.yaml").await.stderr, &["users.yaml:3", "looks like a variable"]);
    for command in ["createUser -u shop", "updateUser -u lead"] {
        assert_has(&mqadmin.run(&format!("{command} -c C1 -p {VARIABLE}")).await.stderr, &["looks like a variable"]);
    }
    // Java's tool and dashboards send the text unchecked.
    let response = cluster.client(0).call(create_user(("shop", VARIABLE))).await;
    assert_has(&response.remark.unwrap(), &["looks like a variable"]);
    mqadmin.exits(1, &format!("getUser -b {} -u shop", cluster.addr(0))).await;

    let broker = cluster.broker(0);
    broker.stop().await;
    broker.set_key("initAuthenticationUser", format!(r#"{{"username":"root","password":"{VARIABLE}"}}"#));
    broker.spawn();
    assert!(!broker.wait_for_exit().await.success());
    assert_has(&broker.log(), &["initAuthenticationUser", "looks like a variable"]);
}
