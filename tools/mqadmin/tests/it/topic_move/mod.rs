//! `drain -t` moves a topic to another replica group, and keeps the order of its keys.

mod model;

use std::collections::BTreeSet;

use remoting::body::topic::PERM_WRITE;
use remoting::{Command, RequestCode, ResponseCode};
use serde_json::{Value, json};
use test_cluster::requests::{create_topic, message, pop, pull, set, with_json};
use test_cluster::responses::records;
use test_cluster::{Builder, Cluster, Mqadmin, TestClient, sdk};
use test_support::eventually;

use crate::{assert_has, fill, topic_config};

const FIFO: &str = "+message.type=FIFO";

/// Starts two masters. The first has the topic `orders` with 4 queues, in which the group `billing` is at offset 0.
async fn start(builder: Builder, attributes: &str) -> (Cluster, Mqadmin) {
    let cluster = builder.masters(2).start().await;
    cluster.create_topic(create_topic("orders", 4).field("attributes", attributes), [0]).await;
    let source = cluster.client(cluster.master_of(0).await);
    source.create_group("billing").await;
    for queue in 0..4 {
        source.commit_offset("billing", "orders", queue, 0).await;
    }
    let mqadmin = cluster.mqadmin();
    (cluster, mqadmin)
}

/// Returns the brokers of the route that producers use, each with its number of queues.
async fn writable(name_server: &TestClient) -> Vec<(String, i32)> {
    let queues = name_server.route("orders").await.unwrap_or_default().queue_datas.into_iter();
    queues.filter(|it| it.perm & PERM_WRITE != 0).map(|it| (it.broker_name, it.write_queue_nums)).collect()
}

async fn pulled(client: &TestClient, group: &str) -> usize {
    records(&client.call(pull(group, "orders", 0, 0, "*")).await.body).len()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordered_group_reads_the_target_after_it_has_finished_the_closed_source() {
    let (mut cluster, mqadmin) = start(Cluster::builder(), FIFO).await;
    let (source, target, name_server) = (cluster.client(0), cluster.client(1), cluster.name_server_client());
    fill(&cluster, 0, "orders", 1, 2).await;
    let file = mqadmin.file("metadata.yaml");
    mqadmin.ok(&format!("export -c C1 -f {}", file.display())).await;

    let mut routes = BTreeSet::new();
    let watch = async {
        loop {
            routes.insert(writable(&name_server).await);
        }
    };
    let output = tokio::select! {
        output = mqadmin.exits(3, "drain -b bk1 -t orders --to bk2 --queues 16 --grace 10m") => output,
        () = watch => unreachable!(),
    };
    routes.insert(writable(&name_server).await);
    assert_eq!(
        Vec::from_iter(routes),
        [[("bk1".to_owned(), 4)], [("bk2".to_owned(), 16)]],
        "never both, and never neither"
    );
    assert_has(&output.stdout, &["orders on bk1 is draining", "2 unread: group billing"]);
    assert_eq!(target.offset("billing", "orders", 15).await, Some(0));
    source.send("orders", 0, "__SHARDINGKEY=k;", "from a producer with the old route").await;
    sdk::send(&sdk::connect(cluster.addr(0), "producer").await, sdk::fifo_message("orders", "k", "through the source"))
        .await;
    assert_eq!(source.max_offset("orders", 0).await, 3);
    target.send("orders", 0, "", "new").await;
    source.commit_offset("billing", "orders", 0, 3).await;
    assert_eq!(pulled(&target, "billing").await, 0, "the source still accepts sends");
    assert!(target.pop(set(pop("billing", "orders", -1), "order", true)).await.is_empty());
    assert_eq!(pulled(&target, "TOOLS_CONSUMER").await, 1);

    let report = mqadmin.ok("doctor --quick").await.stdout;
    assert_has(&report, &["orders moves from bk1 to bk2", "only after it has finished bk1"]);
    assert!(!report.contains("WARN"), "{report}");
    let applied = mqadmin.ok(&format!("apply -c C1 -f {}", file.display())).await;
    assert_eq!(writable(&name_server).await, [("bk2".to_owned(), 16)], "{applied:?}");
    let later_file = mqadmin.file("later.yaml");
    mqadmin.ok(&format!("export -c C1 -f {}", later_file.display())).await;
    assert!(!std::fs::read_to_string(later_file).unwrap().contains("move"));
    for (line, reason) in [
        ("drain -b bk1 -t orders --cancel", "lose their order"),
        ("drain -b bk1 -t orders --to bk2 --queues 8", "with 16 queues"),
        ("deleteTopic -b bk1 -t orders", "not drained"),
    ] {
        assert_has(&mqadmin.exits(1, line).await.stderr, &[reason]);
    }

    source.send("orders", 1, "", "unread").await;
    for broker in 0..2 {
        cluster.broker(broker).kill();
        cluster.broker(broker).set_clock_offset(if broker == 0 { 660_000 } else { 0 });
        cluster.broker(broker).start().await;
        cluster.master_of(broker).await;
    }
    let (source, target) = (cluster.client(0), cluster.client(1));
    assert_eq!(source.call(message("orders", 0, "", "late")).await.code, ResponseCode::SERVICE_NOT_AVAILABLE.0);
    source.commit_offset("billing", "orders", 0, 3).await;
    assert_has(&mqadmin.exits(3, "drain -b bk1 -t orders --status").await.stdout, &["1 unread"]);
    assert_eq!(pulled(&target, "billing").await, 0, "the source has an unread message");
    source.commit_offset("billing", "orders", 1, 1).await;
    eventually(async || pulled(&target, "billing").await > 0).await;
    assert_eq!(pulled(&target, "newcomer").await, 0, "a new group must finish the source too");

    assert_has(&mqadmin.ok("drain -b bk1 -t orders --status --wait 60s").await.stdout, &["deleteTopic -b"]);
    mqadmin.ok("deleteTopic -b bk1 -t orders").await;
    assert_eq!(name_server.route("orders").await.unwrap().queue_datas.len(), 1);
    eventually(async || topic_config(&cluster, 1, "orders").await["attributes"] == json!({"message.type": "FIFO"}))
        .await;
    assert!(pulled(&target, "newcomer").await > 0);
    assert_has(&mqadmin.exits(1, "deleteTopic -b bk2 -t orders --force").await.stderr, &["only bk2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn in_an_ordinary_topic_only_ordered_groups_wait() {
    let (mut cluster, mqadmin) = start(Cluster::builder(), "").await;
    fill(&cluster, 0, "orders", 1, 1).await;
    mqadmin.ok(&format!("setConsumeMode -b {} -t orders -g billing -m POP", cluster.addr(0))).await;
    mqadmin.exits(3, "drain -b bk1 -t orders --to bk2 --grace 0").await;
    let target = cluster.client(1);
    target.send("orders", 0, "", "new").await;
    assert_eq!(pulled(&target, "billing").await, 1);
    assert!(target.pop(set(pop("fifo", "orders", -1), "order", true)).await.is_empty());
    target.heartbeat("member", "locking", &["orders"]).await;
    let queues = json!([{"topic": "orders", "brokerName": "bk2", "queueId": 0}]);
    let locks = json!({"consumerGroup": "locking", "clientId": "member", "mqSet": queues});
    target.ok(with_json(RequestCode::LOCK_BATCH_MQ, &locks)).await;
    assert_eq!(pulled(&target, "locking").await, 0);
    eventually(async || topic_config(&cluster, 1, "orders").await.to_string().contains("locking\\\"")).await;
    cluster.broker(1).restart().await;
    cluster.master_of(1).await;
    let target = cluster.client(1);
    assert_eq!(pulled(&target, "locking").await, 0, "the restart has lost the lock");
    mqadmin.exits(3, "drain -b bk1 -t orders --status --ignore-group locking").await;
    assert_eq!(pulled(&target, "locking").await, 1);

    mqadmin.ok("drain -b bk1 -t orders --cancel --grace 0").await;
    assert_eq!(writable(&cluster.name_server_client()).await, [("bk1".to_owned(), 4)]);
    cluster.client(0).send("orders", 0, "", "back").await;
    assert_has(&mqadmin.exits(3, "drain -b bk2 -t orders --status").await.stdout, &["1 unread: group billing"]);
}

/// A gRPC group consumes in order only if the broker that serves it has `consumeMessageOrderly`.
#[tokio::test(flavor = "multi_thread")]
async fn the_groups_have_their_settings_on_the_target_before_the_topic_is_there() {
    let (cluster, mqadmin) = start(Cluster::builder(), FIFO).await;
    let (source, target) = (cluster.client(0), cluster.client(1));
    let customize = async |broker: usize, group: &str, options: &str| {
        mqadmin.ok(&format!("updateSubGroup -b {} -g {group} {options}", cluster.addr(broker))).await;
    };
    let groups = ["billing", "automatic", "plain", "conflicting"];
    for group in groups {
        customize(0, group, "-o true -r 3").await;
        source.commit_offset(group, "orders", 0, 0).await;
    }
    target.heartbeat("member", "automatic", &["orders"]).await;
    customize(1, "plain", "-s true").await;
    customize(1, "conflicting", "-o true -r 5").await;
    let line = "drain -b bk1 -t orders --to bk2 --grace 0";
    assert_has(&mqadmin.exits(1, line).await.stderr, &["group conflicting", "retryMaxTimes"]);
    assert_eq!(cluster.name_server_client().route("orders").await.unwrap().queue_datas.len(), 1);

    customize(1, "conflicting", "-o true -r 3").await;
    let settings = async |group: &str| {
        let request = Command::request(RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG).field("group", group);
        let settings: Value = serde_json::from_slice(&target.ok(request).await.body).unwrap();
        (settings["consumeMessageOrderly"].clone(), settings["retryMaxTimes"].clone())
    };
    let check_when_topic_appears = async {
        let request = || Command::request(RequestCode::GET_TOPIC_CONFIG).field("topic", "orders");
        while target.call(request()).await.code != ResponseCode::SUCCESS.0 {}
        for group in groups {
            assert_eq!(settings(group).await, (json!(true), json!(3)), "{group}");
        }
    };
    tokio::join!(mqadmin.ok(line), check_when_topic_appears);
    assert_has(&mqadmin.exits(1, "deleteTopic -b bk2 -t orders").await.stderr, &["has not moved away from bk2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_that_cannot_keep_the_order_is_rejected() {
    let cluster = Cluster::builder().masters(3).key("enableLmq", true).key("enableMultiDispatch", true).start().await;
    let mqadmin = cluster.mqadmin();
    cluster.create_topic(create_topic("spread", 2).field("attributes", FIFO), [0, 2]).await;
    cluster.create_topic(create_topic("rooms", 2).field("attributes", "+message.type=LITE"), [0]).await;
    cluster.create_topic(create_topic("state", 2).field("attributes", "+cleanup.policy=COMPACTION"), [0]).await;
    cluster.create_topic(create_topic("orders", 2), [0, 1]).await;
    for (options, reason) in [
        ("-t spread --to bk2", "also writable on bk3"),
        ("-t spread --to bk3", "also writable on bk3"),
        ("-t rooms --to bk2", "lite topics"),
        ("-t state --to bk2", "compacted"),
        ("-t orders --to bk1", "its source"),
        ("-t orders --to nobody", "nobody"),
        ("-t TBW102 --to bk2", "system"),
    ] {
        assert_has(&mqadmin.exits(1, &format!("drain -b bk1 {options}")).await.stderr, &[reason]);
    }
    for options in ["--to bk2", "-t orders --queues 2", "-t orders --to bk2 --queues 0", "-t orders"] {
        mqadmin.exits(2, &format!("drain -b bk1 {options}")).await;
    }
    assert_eq!(cluster.name_server_client().route("spread").await.unwrap().queue_datas.len(), 2);

    let name_server = cluster.name_server_client();
    assert_has(&mqadmin.ok("drain -b bk1 -t orders --to bk2 --grace 0").await.stderr, &["overtake"]);
    assert_eq!(writable(&name_server).await, [("bk2".to_owned(), 2)]);
    assert_has(&mqadmin.exits(1, "drain -b bk2 -t orders --to bk3").await.stderr, &["move from bk1 has not ended"]);
    mqadmin.ok("drain -b bk1 -t orders --cancel").await;
    assert_eq!(writable(&name_server).await.len(), 2);
}
