//! Which member of a producer group is asked about an open transaction.

use std::time::Duration;

use remoting::RequestCode;
use serde_json::json;
use test_cluster::responses::records;
use test_cluster::{Cluster, TestClient, requests};

async fn join(producer: &TestClient, client_id: &str) {
    let body = json!({"clientID": client_id, "consumerDataSet": [], "producerDataSet": [{"groupName": "PG"}]});
    producer.ok(requests::with_json(RequestCode::HEART_BEAT, &body)).await;
}

/// Returns the topic of the next transaction that the broker asks about.
async fn next_check(producer: &TestClient) -> String {
    let check = producer.next_request_of(RequestCode::CHECK_TRANSACTION_STATE).await;
    records(&check.body)[0].property("REAL_TOPIC").unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn applications_that_share_a_group_get_the_checks_of_their_own_topics() {
    let keys = "transactionTimeOut=1\ntransactionCheckInterval=100\ntransactionCheckMax=100000";
    let mut cluster = Cluster::builder().proxies(1).keys(keys).start().await;
    for topic in ["Orders", "Payments"] {
        cluster
            .create_topic(requests::create_topic(topic, 1).field("attributes", "+message.type=TRANSACTION"), [0])
            .await;
    }
    let orders = TestClient::new(cluster.addr(0));
    let payments = cluster.proxy(0).client();
    // A producer sends before its first heartbeat.
    orders.ok(requests::half_message("Orders", "order")).await;
    join(&orders, "orders").await;
    join(&payments, "payments").await;
    payments.ok(requests::half_message("Payments", "payment")).await;
    for _ in 0..4 {
        assert_eq!([next_check(&orders).await, next_check(&payments).await], ["Orders", "Payments"]);
    }

    // A restarted instance has sent nothing yet, and is still a better choice than the other application.
    let restarted = TestClient::new(cluster.addr(0));
    join(&restarted, "restarted").await;
    assert!(restarted.next(Duration::from_millis(200)).await.is_none());
    orders.close();
    for _ in 0..4 {
        assert_eq!([next_check(&restarted).await, next_check(&payments).await], ["Orders", "Payments"]);
    }
}
