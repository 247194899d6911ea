//! Pulls of push consumers around a start or a restart, when they arrive before the heartbeat with their subscription.

use std::time::Duration;

use remoting::header::PullMessage;
use remoting::{Command, Language, RequestCode, ResponseCode};
use serde_json::json;
use test_cluster::requests::{self, set, without};
use test_cluster::responses::{number, records};
use test_cluster::{Cluster, TestClient};

use crate::subscriptions::heartbeat;

/// Java's ordinal of the last version whose client cannot block on request 307.
const V5_1_4: i32 = 441;

/// Starts a broker and a proxy. The topic `T` has the messages `a`, `b` and `c`, each with its body as its tag.
async fn start() -> Cluster {
    let cluster = Cluster::builder().proxies(1).key("enablePropertyFilter", true).start().await;
    cluster.create_topic(requests::create_topic("T", 1), [0]).await;
    for tag in ["a", "b", "c"] {
        cluster.client(0).send("T", 0, &format!("TAGS={tag}"), tag).await;
    }
    cluster
}

/// Builds the pull of a push consumer, which does not contain its subscription.
fn pull(kind: &str, version: i64) -> Command {
    let pull = without(set(requests::pull("G", "T", 0, 0, ""), "sysFlag", 0), "subscription");
    set(set(pull, "expressionType", kind), "subVersion", version)
}

fn old_sql92_pull(version: i64) -> Command {
    Command { version: V5_1_4, ..pull("SQL92", version) }
}

async fn bodies(client: &TestClient, pull: Command) -> String {
    records(&client.ok(pull).await.body).into_iter().map(|message| message.body).collect()
}

/// Responds to the broker's request for the client's state, whose other members are not standard JSON.
async fn report(client: &TestClient, version: i64, expression: &str) {
    let request = client.next_request_of(RequestCode::GET_CONSUMER_RUNNING_INFO).await;
    assert_eq!(request.get("consumerGroup"), Some("G"));
    let subscription = json!({"topic": "T", "subString": expression, "subVersion": version, "expressionType": "SQL92"});
    let queues = r#"{{"brokerName":"bk1","queueId":0,"topic":"T"}:{"commitOffset":0}}"#;
    let body = format!(r#"{{"mqTable":{queues},"subscriptionSet":[{subscription}]}}"#);
    client.respond(&request, Command { code: 0, ..request.clone() }.body(body)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tag_pull_gets_all_messages_until_its_heartbeat_arrives() {
    let mut cluster = start().await;
    for client in [cluster.client(0), cluster.proxy(0).client()] {
        assert_eq!(bodies(&client, pull("TAG", 100)).await, "abc", "before the first heartbeat");
        client.ok(heartbeat("c", 100, &["T"], "a")).await;
        assert_eq!(bodies(&client, pull("TAG", 100)).await, "a");
        assert_eq!(bodies(&client, pull("TAG", 101)).await, "abc", "the tags may have changed");
        client.ok(heartbeat("c", 101, &["T"], "b")).await;
        assert_eq!(bodies(&client, pull("TAG", 101)).await, "b");
        client
            .ok(requests::request(RequestCode::UNREGISTER_CLIENT, &[("clientID", "c"), ("consumerGroup", "G")]))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_without_a_version_is_rejected_because_the_go_client_sends_it_for_sql92() {
    let cluster = start().await;
    assert_eq!(cluster.client(0).call(pull("TAG", 0)).await.code, ResponseCode::SUBSCRIPTION_NOT_EXIST.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_may_not_filter_by_tags_gets_no_unfiltered_messages() {
    let cluster = start().await;
    let pull = Command { language: Language::CPP, ..pull("TAG", 100) };
    assert_eq!(cluster.client(0).call(pull).await.code, ResponseCode::SUBSCRIPTION_NOT_EXIST.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfiltered_long_poll_is_repeated_after_a_heartbeat() {
    let cluster = start().await;
    let client = cluster.client(0);
    let long_poll = |offset| {
        let pull = set(set(pull("TAG", 100), "queueOffset", offset), "sysFlag", PullMessage::SUSPEND_FLAG);
        set(pull, "suspendTimeoutMillis", 60_000)
    };
    let waiting = client.write(long_poll(3)).await;
    client.send("T", 0, "TAGS=d", "d").await;
    assert_eq!(records(&client.response(waiting).await.body)[0].body, "d");

    // The client would filter the response by the tags of version 100, and so drop the message.
    let waiting = client.write(long_poll(4)).await;
    client.ok(heartbeat("c", 101, &["T"], "e")).await;
    client.send("T", 0, "TAGS=e", "e").await;
    let response = client.response(waiting).await;
    assert_eq!(
        (ResponseCode(response.code), number(&response, "nextBeginOffset")),
        (ResponseCode::PULL_RETRY_IMMEDIATELY, 4)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limits_of_a_group_apply_before_its_heartbeat() {
    let cluster = start().await;
    let client = cluster.client(0);
    client.ok(requests::create_group("G", r#","consumeBroadcastEnable":false"#)).await;
    assert_eq!(client.call(pull("TAG", 100)).await.code, ResponseCode::SUBSCRIPTION_NOT_EXIST.0, "it may broadcast");
    let committing = set(pull("TAG", 100), "sysFlag", PullMessage::COMMIT_OFFSET_FLAG);
    assert_eq!(bodies(&client, committing.clone()).await, "abc");
    let fields = [("group", "G"), ("topic", "T"), ("readable", "false")];
    client.ok(requests::request(RequestCode::UPDATE_AND_GET_GROUP_FORBIDDEN, &fields)).await;
    assert_eq!(client.call(committing).await.code, ResponseCode::NO_PERMISSION.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_sql92_pull_gets_the_expression_that_its_client_reports() {
    let mut cluster = start().await;
    for client in [cluster.client(0), cluster.proxy(0).client()] {
        for (version, tag) in [(100, "a"), (101, "c")] {
            // The pulls of all queues share one request.
            let pulls = [client.write(old_sql92_pull(version)).await, client.write(old_sql92_pull(version)).await];
            report(&client, version, &format!("TAGS = '{tag}'")).await;
            for opaque in pulls {
                let response = client.response(opaque).await;
                // The second pull may have arrived after the report.
                if response.code != ResponseCode::SUCCESS.0 {
                    assert_eq!(ResponseCode(response.code), ResponseCode::PULL_RETRY_IMMEDIATELY);
                    assert_eq!(number(&response, "nextBeginOffset"), 0);
                }
            }
            assert_eq!(bodies(&client, old_sql92_pull(version)).await, tag);
            client.ok(heartbeat("c", 100, &["T"], "TAGS = 'a'")).await;
        }
        client
            .ok(requests::request(RequestCode::UNREGISTER_CLIENT, &[("clientID", "c"), ("consumerGroup", "G")]))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_sql92_pull_is_rejected_if_the_report_is_useless() {
    let cluster = start().await;
    let client = cluster.client(0);
    client.ok(heartbeat("c", 100, &["T"], "TAGS = 'a'")).await;
    let waiting = client.write(old_sql92_pull(101)).await;
    let request = client.next_request_of(RequestCode::GET_CONSUMER_RUNNING_INFO).await;
    client.respond(&request, Command { code: 0, ..request.clone() }.body("{")).await;
    assert_eq!(client.response(waiting).await.code, ResponseCode::SUBSCRIPTION_NOT_LATEST.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_client_is_asked_once_for_its_expression() {
    let cluster = start().await;
    let client = cluster.client(0);
    assert_eq!(client.call(old_sql92_pull(100)).await.code, ResponseCode::SUBSCRIPTION_NOT_EXIST.0);
    let waiting = client.write(old_sql92_pull(100)).await;
    report(&client, 100, "TAGS = 'b'").await;
    client.response(waiting).await;
    assert_eq!(bodies(&client, old_sql92_pull(100)).await, "b");
    assert!(client.next(Duration::ZERO).await.is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_could_block_is_not_asked_for_its_expression() {
    let mut cluster = start().await;
    for client in [cluster.client(0), cluster.proxy(0).client()] {
        assert_eq!(client.call(pull("SQL92", 100)).await.code, ResponseCode::SUBSCRIPTION_NOT_EXIST.0);
        assert!(client.next(Duration::ZERO).await.is_none());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_count_as_lag_before_the_first_commit() {
    let cluster = start().await;
    let client = cluster.client(0);
    client.heartbeat("c", "G", &["T"]).await;
    assert_eq!(bodies(&client, set(pull("TAG", 100), "queueOffset", 1)).await, "bc");
    let progress = cluster.mqadmin().ok("consumerProgress -g G -t T").await.stdout;
    assert!(progress.contains("Consume Diff Total: 2"), "{progress}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_broker_responds_to_waiting_pulls() {
    let mut cluster = start().await;
    let client = cluster.client(0);
    let long_poll = set(set(pull("TAG", 100), "queueOffset", 3), "sysFlag", PullMessage::SUSPEND_FLAG);
    let waiting = client.write(set(long_poll, "suspendTimeoutMillis", 60_000)).await;
    // The broker handles the requests of a connection in their order.
    client.max_offset("T", 0).await;
    cluster.broker(0).stop().await;
    assert_eq!(client.response(waiting).await.code, ResponseCode::SERVICE_NOT_AVAILABLE.0);
}
