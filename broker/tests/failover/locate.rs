//! `mqadmin` finds and handles messages with LOCATE_MESSAGE, LIST_PENDING_MESSAGES and CANCEL_SCHEDULED_MESSAGE.

use std::collections::BTreeSet;

use remoting::RequestCode;
use serde_json::Value;
use store::record::sys_flag::{TRANSACTION_COMMIT, TRANSACTION_ROLLBACK};
use test_cluster::requests::{self, set};
use test_cluster::{Cluster, Fault, Half, Mqadmin, TestClient};
use test_support::eventually;

const READER: (&str, &str) = ("reader", "reader-password");

/// Returns the states of the messages and of their groups.
async fn states(mqadmin: &Mqadmin, key: &str) -> String {
    let page: Value = serde_json::from_str(&mqadmin.ok(&format!("locate -t T {key} --json")).await.stdout).unwrap();
    let mut words = Vec::new();
    for message in page["messages"].as_array().unwrap() {
        words.push(message["state"].to_string());
        words.extend(message["groups"].as_array().unwrap().iter().map(|it| format!("{}={}", it["group"], it["state"])));
    }
    words.join(" ").replace('"', "")
}

async fn count(client: &TestClient, kind: &str) -> u64 {
    let fields = [("topic", "T"), ("kind", kind), ("maxNum", "0"), ("countOnly", "true")];
    let response = client.ok(requests::request(RequestCode::LIST_PENDING_MESSAGES, &fields)).await;
    response.get("count").unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_of_the_topic_sees_the_state_in_each_group() {
    let cluster = Cluster::builder().masters(2).authentication().start().await;
    cluster.create_topic(requests::create_topic("T", 1), [0, 1]).await;
    cluster.create_topic(requests::create_topic("Secret", 1), [0]).await;
    for broker in cluster.all() {
        cluster.client(broker).create_user(READER, &[("Topic:T", "Sub")]).await;
    }
    let (client, reader) = (cluster.client(0), cluster.mqadmin().as_user(READER));
    let sent = client.send("T", 0, "UNIQ_KEY=A;KEYS=cake;TAGS=paid", "m").await;
    let secret = client.send("Secret", 0, "KEYS=cake;DELAY=18", "m").await;
    let log_offset = client.messages("T", 0).await[0].phys_offset;
    for (group, offset) in [("Dead", 1), ("Elsewhere", 1), ("Retry", 1), ("Waits", 0)] {
        client.create_group(group).await;
        client.commit_offset(group, "T", 0, offset).await;
    }
    client.ok(set(requests::send_back("Dead", log_offset), "delayLevel", -1)).await;
    client.ok(set(requests::send_back("Retry", log_offset), "delayLevel", 18)).await;
    let other = cluster.client(1);
    other.heartbeat("c", "Elsewhere", &["T"]).await;
    other.send("%RETRY%Elsewhere", 0, "UNIQ_KEY=A;KEYS=cake;RETRY_TOPIC=T", "m").await;
    client.ack("Acks", "T", &client.pop(requests::pop("Acks", "T", 0)).await[0].1).await;
    client.pop(requests::pop("Holds", "T", 0)).await;
    client.call(requests::pop("Filters", "T", 0).field("expType", "TAG").field("exp", "sent")).await;
    let expected = "stored Acks=consumed Dead=dead-letter Elsewhere=retrying Filters=filtered-out Holds=in-flight \
                    Retry=retrying Waits=waiting";
    for key in ["A", "cake", sent.get("msgId").unwrap()] {
        assert_eq!(states(&reader, key).await, expected);
    }
    client.send("T", 0, "UNIQ_KEY=B;TIMER_DELAY_SEC=3600", "m").await;
    let by_secret_id = format!("locate -t T {}", secret.get("msgId").unwrap());
    for line in ["locate -t Secret cake", "pending -t Secret", "cancelScheduled -t T B", &by_secret_id] {
        reader.exits(1, line).await;
    }
    cluster.delete_topic("T").await;
    cluster.create_topic(requests::create_topic("T", 1), [0, 1]).await;
    eventually(async || count(&client, "scheduled").await == 0).await;
    for line in ["locate -t T A", "locate -t T B"] {
        reader.exits(1, line).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduled_messages_of_two_brokers_are_listed_and_cancelled() {
    let cluster = Cluster::builder().masters(2).start().await;
    cluster.create_topic(requests::create_topic("T", 1), [0, 1]).await;
    let (clients, mqadmin) = ([cluster.client(0), cluster.client(1)], cluster.mqadmin());
    for number in 0..330 {
        let delay = ["DELAY=18", "TIMER_DELAY_SEC=3600", "TIMER_DELAY_SEC=250000"][number % 3];
        clients[number % 2].send("T", 0, &format!("UNIQ_KEY=M{number};KEYS=shared;{delay}"), "m").await;
    }
    let list = async || mqadmin.ok("pending -t T --limit 1000").await.stdout;
    assert_eq!(list().await.lines().count(), 330);
    assert!(mqadmin.ok("pending -t T").await.stderr.contains("--limit"));
    assert!(mqadmin.exits(1, "cancelScheduled -t T shared").await.stderr.contains("several"));
    assert!(mqadmin.exits(1, "cancelScheduled -t T M0").await.stderr.contains("delay level"));
    for id in ["M1", "M2"] {
        assert_eq!(states(&mqadmin, id).await, "scheduled");
        mqadmin.ok(&format!("cancelScheduled -t T {id}")).await;
        assert_eq!(states(&mqadmin, id).await, "cancelled");
    }
    assert_eq!(BTreeSet::from_iter(list().await.lines()).len(), 328);
    for client in &clients {
        eventually(async || count(client, "scheduled").await == 164).await;
    }

    for body in ["a cake", "a pie"] {
        clients[1].send("T", 0, "", body).await;
    }
    assert_eq!(mqadmin.ok("tail -t T --grep cake --raw").await.stdout, "a cake\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_are_located_and_rechecked_after_a_failover() {
    let builder = Cluster::replica_group().replicas(2);
    let mut cluster =
        builder.keys("transactionCheckInterval=200\ntransactionTimeOut=3600000\ntransactionCheckMax=1").start().await;
    cluster.create_topic(requests::create_topic("T", 1), [0]).await;
    let (client, mqadmin) = (cluster.master_client().await, cluster.mqadmin());
    for (id, outcome) in [("A", TRANSACTION_COMMIT), ("B", TRANSACTION_ROLLBACK)] {
        client.ok(Half::of_response(&client.ok(requests::half_message("T", id)).await).end(outcome)).await;
    }
    client.ok(requests::half_message("T", "C")).await;
    cluster.fail_over(Fault::Elect).await;
    eventually(async || mqadmin.run("pending -t T --kind open").await.stdout.contains(" C ")).await;
    for (id, state) in [("A", "stored"), ("B", "rolled-back"), ("C", "open-transaction")] {
        assert_eq!(states(&mqadmin, id).await, state);
    }
    mqadmin.exits(1, "recheckTransaction -t T C").await;
    let client = cluster.master_client().await;
    assert_eq!(count(&client, "open").await, 1);
    client.update_config("transactionTimeOut", 1).await;
    mqadmin.wait_for_finding("abandoned-transactions").await;
    assert!(mqadmin.ok("pending -t T").await.stdout.contains("C  abandoned transaction"));
    client.update_config("transactionTimeOut", 3_600_000).await;
    mqadmin.ok("recheckTransaction -t T C").await;
    eventually(async || states(&mqadmin, "C").await == "open-transaction").await;
    assert!(!mqadmin.run("doctor --quick --json").await.stdout.contains("abandoned"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_count_includes_every_acknowledged_message() {
    // With SYNC_FLUSH, a response does not wait for the dispatch of its message.
    let mut cluster = Cluster::replica_group().replicas(2).keys("flushDiskType=SYNC_FLUSH").start().await;
    cluster.create_topic(requests::create_topic("T", 1), [0]).await;
    for expected in 1..=100 {
        if expected == 50 {
            cluster.fail_over(Fault::Elect).await;
        }
        let client = cluster.master_client().await;
        client.send("T", 0, "DELAY=18", "m").await;
        assert_eq!(count(&client, "scheduled").await, expected);
        client.ok(requests::half_message("T", &format!("M{expected}"))).await;
        assert_eq!(count(&client, "open").await, expected);
    }
}
