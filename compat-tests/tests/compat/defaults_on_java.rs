//! Java and the last release work beside a broker with its own defaults, and continue on its store.

use compat_tests::harness::java_servers;
use remoting::RequestCode;
use serde_json::json;
use store::record::sys_flag::TRANSACTION_COMMIT;
use test_cluster::Implementation::{self, FerroMq, Java, Release};
use test_cluster::responses::{json, records};
use test_cluster::{Cluster, Fault, Half, Program, TestClient, requests};
use test_support::block_on;
use test_support::revisions::LAST_RELEASE;

async fn join(cluster: &Cluster, group: &str) -> TestClient {
    let producer = TestClient::new(cluster.addr(0));
    let body = json!({"clientID": group, "consumerDataSet": [], "producerDataSet": [{"groupName": group}]});
    producer.ok(requests::with_json(RequestCode::HEART_BEAT, &body)).await;
    producer
}

async fn roll_back_and_return() {
    let keys = "transactionTimeOut=1\ntransactionCheckInterval=2000\nmessageDelayLevel=1s";
    let mut cluster = Cluster::builder().keys(keys).start().await;
    cluster.create_topic(requests::create_topic("T", 16), [0]).await;
    let client = cluster.client(0);
    client.create_group("G").await;
    let stored = Half::of_response(&client.send("T", 12, "amount=1000", "payment").await);
    client.ok(requests::half_message("T", "waiting")).await;
    let committed = Half::of_response(&client.ok(requests::half_message("T", "committed")).await);
    client.ok(committed.end(TRANSACTION_COMMIT)).await;
    cluster.wait("the first pass", async || cluster.log(0).contains("open transactions wait").then_some(())).await;

    cluster.broker(0).restart_as(Java("5.5.0")).await;
    let producer = join(&cluster, "PG").await;
    let check = producer.next_request_of(RequestCode::CHECK_TRANSACTION_STATE).await;
    assert_eq!(records(&check.body)[0].body, "waiting");
    producer.ok(Half::of_check(&check).end(TRANSACTION_COMMIT)).await;
    producer.ok(requests::send_back("G", stored.log_offset)).await;
    producer.wait_for_offset("%RETRY%G", 0, 1).await;

    let mqadmin = cluster.mqadmin();
    std::fs::write(mqadmin.file("topics.json"), r#"[{"topicName": "T"}, {"topicName": "New"}]"#).unwrap();
    mqadmin.ok(&format!("updateTopic -b {} -t T -p 6", cluster.addr(0))).await;
    mqadmin.ok(&format!("updateTopicList -b {} -f topics.json", cluster.addr(0))).await;
    for topic in ["T", "New"] {
        let config = producer.ok(requests::request(RequestCode::GET_TOPIC_CONFIG, &[("topic", topic)])).await;
        assert_eq!(json(&config)["readQueueNums"], 16, "{topic}");
    }

    // A checksum that Java had copied into its records would now make them corrupt.
    cluster.broker(0).restart_as(FerroMq).await;
    let client = cluster.client(0);
    assert_eq!(client.bodies("T", 0).await, ["committed", "waiting"]);
    let retry = client.ok(requests::pull("G", "%RETRY%G", 0, 0, "*")).await.body;
    assert_eq!(records(&retry)[0].property("amount"), Some("1000"));
    assert!(!String::from_utf8_lossy(&retry).contains("#crc32"));
}

#[test]
#[ignore = "slow"]
fn java_takes_over_a_waiting_transaction_and_copies_no_hidden_checksum() {
    let _permits = java_servers(1);
    block_on(roll_back_and_return());
}

/// The kill makes the other server check each record in its recovery.
#[test]
#[ignore = "slow"]
fn java_and_the_last_release_recover_a_store_with_hidden_checksums() {
    let _permits = java_servers(1);
    block_on(async {
        let mut cluster = Cluster::builder().start().await;
        cluster.create_topic(requests::create_topic("T", 1), [0]).await;
        let mut sent = Vec::new();
        for next in [Java("5.5.0"), FerroMq, Release(LAST_RELEASE), FerroMq] {
            let body = format!("before {next:?}");
            cluster.client(0).send("T", 0, "amount=1000", &body).await;
            sent.push(body);
            cluster.broker(0).kill();
            cluster.broker(0).set_implementation(next);
            cluster.broker(0).start().await;
            let stored = records(&cluster.client(0).ok(requests::pull("G", "T", 0, 0, "*")).await.body);
            assert_eq!(Vec::from_iter(stored.iter().map(|record| record.body.clone())), sent, "{next:?}");
            assert!(stored.iter().all(|record| record.property("amount") == Some("1000")), "{next:?}");
        }
    });
}

/// No server states `haAddresses`, so only the replica's signed requests admit it.
async fn replicate_with_authentication(master: Implementation, slave: Implementation) {
    let builder = Cluster::builder().replicas(2).authentication().key("slaveReadEnable", true);
    let builder = builder.implementation_of(Program::Broker, 0, master).implementation_of(Program::Broker, 1, slave);
    let mut cluster = builder.start().await;
    cluster.create_topic(requests::create_topic("T", 1), [0]).await;
    for count in 1..=2 {
        cluster.client(0).send("T", 0, "amount=1000", "payment").await;
        cluster.client(1).wait_for_own_offset("T", 0, count).await;
        // The master forgets who has signed.
        if master == FerroMq {
            cluster.broker(0).restart().await;
        }
    }
    let copied = cluster.client(1).ok(requests::pull("TOOLS_CONSUMER", "T", 0, 0, "*")).await.body;
    assert!(records(&copied).iter().all(|record| record.property("amount") == Some("1000")));
}

#[test]
#[ignore = "slow"]
fn java_and_the_last_release_replicate_with_authentication_in_both_directions() {
    let _permits = java_servers(1);
    for other in [Java("5.5.0"), Release(LAST_RELEASE)] {
        block_on(replicate_with_authentication(FerroMq, other));
        block_on(replicate_with_authentication(other, FerroMq));
    }
}

/// The last release stores the retry of a record with a hidden checksum, and this one reads it.
#[test]
#[ignore = "slow"]
fn a_replica_of_the_last_release_follows_takes_over_and_copies_no_hidden_checksum() {
    block_on(async {
        let builder = Cluster::builder().replicas(2).controllers(1).authentication().key("messageDelayLevel", "1s");
        let mut cluster = builder.implementation_of(Program::Broker, 1, Release(LAST_RELEASE)).start().await;
        if cluster.master().await == 1 {
            cluster.fail_over(Fault::Elect).await;
        }
        cluster.create_topic(requests::create_topic("T", 1), [0]).await;
        cluster.client(0).create_group("G").await;
        let stored = Half::of_response(&cluster.client(0).send("T", 0, "amount=1000", "payment").await);
        let failover = cluster.fail_over(Fault::Kill).await;
        cluster.recover(failover.old).await;
        cluster.client(1).ok(requests::send_back("G", stored.log_offset)).await;
        cluster.client(1).wait_for_offset("%RETRY%G", 0, 1).await;
        let failover = cluster.fail_over(Fault::Stop).await;
        cluster.recover(failover.old).await;
        let retry = cluster.client(0).ok(requests::pull("G", "%RETRY%G", 0, 0, "*")).await.body;
        assert_eq!(records(&retry)[0].property("amount"), Some("1000"));
        assert!(!String::from_utf8_lossy(&retry).contains("#crc32"));
    });
}
