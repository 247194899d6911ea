//! The gRPC service writes each trace event once, on whichever server a client calls.

use std::time::Duration;

use grpc::proto::{self, Code};
use grpc_client::Client;
use remoting::{Command, RequestCode, ResponseCode};
use serde_json::{Value, json};
use test_cluster::{Builder, Cluster, Fault, Mqadmin, requests};
use test_support::{eventually, http_get};

use super::site::{Layout, Site, two_masters};
use crate::requests::{start_at_zero, topic};
use crate::sdk::*;

const TRACE_TOPIC: &str = "RMQ_SYS_TRACE_TOPIC";
const APPLICATION: (&str, &str) = ("application", "secret");

fn traced_topic(name: &str, message_type: &str) -> Command {
    requests::create_topic(name, 1).field("attributes", format!("+message.type={message_type},+trace.enabled=true"))
}

/// The traced topic `T` is only on the second broker. The client calls the first, and may use only `T` and `G`.
async fn start(layout: Layout, builder: Builder, message_type: &str) -> (Site, Client) {
    let builder = builder.authentication().key("recallMessageEnable", true);
    let site = Site::start(layout, builder, json!({"topicConfigCacheRefreshSeconds": 1})).await;
    site.create_topic(traced_topic("T", message_type), [1]).await;
    start_at_zero(&site.client(1), "G", "T").await;
    for broker in site.all() {
        site.client(broker).create_user(APPLICATION, &[("Topic:T", "Pub,Sub"), ("Group:G", "Sub")]).await;
    }
    let client = site.connect(0, "c1").await.with_credentials(APPLICATION.0, APPLICATION.1);
    site.wait_for_route(&client, "T", 1).await;
    (site, client)
}

/// Returns the events of a message, sorted by their text.
async fn events(mqadmin: &Mqadmin, id: &str) -> Vec<String> {
    let found: Value = serde_json::from_str(&mqadmin.run(&format!("queryMsgTraceById -i {id} --json")).await.stdout)
        .unwrap_or_default();
    let describe = |event: &Value| {
        assert_eq!(event["clientHost"], "127.0.0.1");
        let details = ["retries", "transactionState"].map(|name| &event[name]);
        let detail = details.into_iter().find(|it| !it.is_null()).unwrap_or(&event["success"]);
        format!("{} {} {detail}", event["kind"], event["group"]).replace('"', "")
    };
    let mut events: Vec<_> = found["items"].as_array().into_iter().flatten().map(describe).collect();
    events.sort();
    events
}

async fn expect_events(cluster: &Cluster, id: &str, expected: &[&str]) {
    let mqadmin = cluster.mqadmin();
    let has_all = async || Some(events(&mqadmin, id).await).filter(|found| found.len() >= expected.len());
    assert_eq!(cluster.wait("the trace", has_all).await, expected);
}

fn push_request() -> proto::ReceiveMessageRequest {
    proto::ReceiveMessageRequest { auto_renew: true, ..receive_request("bk2", "G", "T") }
}

in_every_layout!(each_attempt_has_its_result);
async fn each_attempt_has_its_result(layout: Layout) {
    let (site, client) = start(layout, two_masters(), "NORMAL").await;
    let mut secret = message_with("T", "retried", |it| it.keys = vec!["order-1".to_owned()]);
    secret.body = "top secret".into();
    send(&client, secret).await;
    let mut failed = receive(&client, &push_request()).await.1.remove(0);
    assert_eq!(change_invisible_time(&client, "G", &mut failed, Duration::ZERO).await, Code::Ok);
    let retry = receive(&client, &push_request()).await.1.remove(0);
    assert_eq!(ack(&client, "G", &retry).await, Code::Ok);

    send(&client, message("T", "dead")).await;
    let dead = receive(&client, &push_request()).await.1.remove(0);
    assert_eq!(forward_to_dead_letter_queue(&client, "G", &dead).await, Code::Ok);

    // The first attempt of this simple consumer times out. It asks for more time in the second.
    send(&client, message("T", "slow")).await;
    let simple = receive_request("bk2", "G", "T");
    let brief = proto::ReceiveMessageRequest {
        invisible_duration: Duration::from_millis(100).try_into().ok(),
        ..simple.clone()
    };
    receive(&client, &brief).await;
    let mut slow = receive(&client, &simple).await.1.remove(0);
    assert_eq!(change_invisible_time(&client, "G", &mut slow, Duration::from_secs(600)).await, Code::Ok);
    assert_eq!(ack(&client, "G", &slow).await, Code::Ok);

    let (sent, first, second) = ("sent grpc true", "received G 0", "received G 1");
    expect_events(&site, "slow", &["consumed G true", first, second, sent]).await;
    expect_events(&site, "retried", &["consumed G false", "consumed G true", first, second, sent]).await;
    expect_events(&site, "dead", &["consumed G false", first, sent]).await;
    let text = site.mqadmin().ok("queryMsgTraceById -i slow").await.stdout;
    assert_eq!([text.matches("no result").count(), text.matches("success").count()], [1, 2], "{text}");
    site.mqadmin().ok(&format!("queryMsgByKey -t {TRACE_TOPIC} -k order-1")).await;
    assert!(!site.client(1).bodies(TRACE_TOPIC, 0).await.concat().contains("top secret"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_without_attempts_left_has_one_failure() {
    let (site, client) = start(Layout::Direct, two_masters(), "NORMAL").await;
    site.client(1).ok(requests::create_group("G", r#","retryMaxTimes":0"#)).await;
    for (dead_letters, (id, auto_renew)) in (1..).zip([("simple", false), ("push", true)]) {
        send(&client, message("T", id)).await;
        let request = proto::ReceiveMessageRequest { auto_renew, ..receive_request("bk2", "G", "T") };
        let mut failed = receive(&client, &request).await.1.remove(0);
        assert_eq!(change_invisible_time(&client, "G", &mut failed, Duration::ZERO).await, Code::Ok);
        assert_eq!(receive(&client, &request).await.0, Code::MessageNotFound);
        site.client(1).wait_for_offset("%DLQ%G", 0, dead_letters).await;
    }
    send(&client, message("T", "marker")).await;
    expect_events(&site, "marker", &["sent grpc true"]).await;
    for id in ["simple", "push"] {
        expect_events(&site, id, &["consumed G false", "received G 0", "sent grpc true"]).await;
    }
}

in_every_layout!(transactions_and_recalls_are_traced);
async fn transactions_and_recalls_are_traced(layout: Layout) {
    let (site, client) = start(layout, two_masters().key("enableMixedMessageType", true), "MIXED").await;
    for (id, resolution) in
        [("commit", proto::TransactionResolution::Commit), ("rollback", proto::TransactionResolution::Rollback)]
    {
        let half = message_with("T", id, |it| it.message_type = proto::MessageType::Transaction.into());
        let transaction_id = send(&client, half).await.transaction_id;
        let (topic, message_id, resolution) = (resource("T"), id.to_owned(), resolution.into());
        let end = proto::EndTransactionRequest { topic, message_id, transaction_id, resolution, ..Default::default() };
        let response: proto::EndTransactionResponse = client.unary("EndTransaction", &end).await.unwrap();
        assert_eq!(code(&response.status), Code::Ok);
    }
    let later = std::time::SystemTime::now() + Duration::from_hours(1);
    let scheduled = send(&client, message_with("T", "later", |it| it.delivery_timestamp = Some(later.into()))).await;
    let recall = proto::RecallMessageRequest { topic: resource("T"), recall_handle: scheduled.recall_handle };
    let response: proto::RecallMessageResponse = client.unary("RecallMessage", &recall).await.unwrap();
    assert_eq!(code(&response.status), Code::Ok);

    expect_events(&site, "later", &["recalled grpc true", "sent grpc true"]).await;
    expect_events(&site, "commit", &["sent grpc true", "transactionEnded grpc COMMIT_MESSAGE"]).await;
    expect_events(&site, "rollback", &["sent grpc true", "transactionEnded grpc ROLLBACK_MESSAGE"]).await;
    assert!(site.mqadmin().ok("queryMsgTraceById -i rollback").await.stdout.contains("ROLLBACK_MESSAGE"));
}

in_every_layout!(the_attribute_applies_without_a_restart);
async fn the_attribute_applies_without_a_restart(layout: Layout) {
    let builder = two_masters().key("validateSystemTopicWhenUpdateTopic", false);
    let site = Site::start(layout, builder, json!({"topicConfigCacheRefreshSeconds": 1})).await;
    site.create_topic(topic("T", "NORMAL"), [1]).await;
    site.create_topic(traced_topic("Other", "NORMAL"), [1]).await;
    let (client, mqadmin) = (site.connect(0, "c1").await, site.mqadmin());
    site.send_eventually(&client, message("T", "before")).await;
    mqadmin.ok(&format!("alterTopic -b {} -t T -a +trace.enabled=true", site.addr(1))).await;
    eventually(async || {
        send(&client, message("T", "traced")).await;
        !events(&mqadmin, "traced").await.is_empty()
    })
    .await;
    mqadmin.ok(&format!("alterTopic -b {} -t T --attributes=-trace.enabled", site.addr(1))).await;
    send(&client, message("T", "after")).await;
    // The broker creates a deleted trace topic again.
    site.delete_topic(TRACE_TOPIC).await;
    site.send_eventually(&client, message("Other", "marker")).await;
    expect_events(&site, "marker", &["sent grpc true"]).await;
    assert_eq!([events(&mqadmin, "before").await, events(&mqadmin, "after").await].concat(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_needs_the_permission_on_its_topic() {
    let (site, client) = start(Layout::Proxy, two_masters(), "NORMAL").await;
    send(&client, message("T", "m")).await;
    expect_events(&site, "m", &["sent grpc true"]).await;
    let trace = &site.client(1).messages(TRACE_TOPIC, 0).await[0];
    let view = Command::request(RequestCode::VIEW_MESSAGE_BY_ID).field("offset", trace.phys_offset);
    for (user, topic, may_read) in [(("owner", "secret"), "Topic:T", true), (("other", "secret"), "Topic:U", false)] {
        site.client(1).create_user(user, &[("Topic:RMQ_SYS_TRACE_TOPIC", "Get,Pub"), (topic, "Sub")]).await;
        assert_eq!(events(&site.mqadmin().as_user(user), "m").await.len(), usize::from(may_read), "{user:?}");
        let broker = site.client(1).as_user(user.0, user.1);
        assert_eq!(broker.call(view.clone()).await.code == 0, may_read, "{user:?}");
        let forged =
            requests::request(RequestCode::STORE_TRACE, &[("topic", "T"), ("bornHost", "1.2.3.4:5"), ("keys", "m")]);
        for request in [requests::pull("G", TRACE_TOPIC, 0, 0, "*"), forged] {
            assert_eq!(broker.call(request).await.code, ResponseCode::NO_PERMISSION.0);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_succeed_and_a_metric_counts_the_events_that_cannot_be_stored() {
    let (site, client) = start(Layout::FirstBroker, two_masters().key("metricsExporterType", "PROM"), "NORMAL").await;
    site.client(1).update_config("validateSystemTopicWhenUpdateTopic", false).await;
    site.client(1).ok(requests::set(requests::create_topic(TRACE_TOPIC, 1), "perm", 4)).await;
    send(&client, message("T", "m")).await;
    let received = receive(&client, &push_request()).await.1.remove(0);
    assert_eq!(ack(&client, "G", &received).await, Code::Ok);
    let is_counted = |line: &str| line.starts_with("rocketmq_grpc_trace_events_dropped_total") && line.ends_with(" 3");
    eventually(async || http_get(site.metrics_port(0), "/metrics").await.1.lines().any(is_counted)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_stops_stores_its_last_events() {
    let (mut site, client) = start(Layout::Direct, two_masters(), "NORMAL").await;
    let direct = site.connect(1, "c2").await.with_credentials(APPLICATION.0, APPLICATION.1);
    for (broker, client, id) in [(0, client, "forwarded"), (1, direct, "local")] {
        send(&client, message("T", id)).await;
        site.broker(broker).restart().await;
        expect_events(&site, id, &["sent grpc true"]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_attempt_gets_its_result_after_a_failover() {
    let mut site = Site::start(Layout::Proxy, Cluster::replica_group(), json!({})).await;
    site.create_topic(traced_topic("T", "NORMAL"), [0]).await;
    start_at_zero(&site.master_client().await, "G", "T").await;
    let client = site.connect(0, "c1").await;
    site.wait_for_route(&client, "T", 1).await;
    send(&client, message("T", "m")).await;
    let received = receive(&client, &receive_request("bk1", "G", "T")).await.1.remove(0);
    expect_events(&site, "m", &["received G 0", "sent grpc true"]).await;
    site.wait_for_equal_logs(&Vec::from_iter(site.all())).await;
    site.fail_over(Fault::Kill).await;
    eventually(async || ack(&client, "G", &received).await == Code::Ok).await;
    expect_events(&site, "m", &["consumed G true", "received G 0", "sent grpc true"]).await;
    assert!(!site.mqadmin().ok("queryMsgTraceById -i m").await.stdout.contains("no result"));
}

in_every_layout!(the_error_for_a_missing_topic_has_the_command_that_creates_it);
async fn the_error_for_a_missing_topic_has_the_command_that_creates_it(layout: Layout) {
    let site = Site::start(layout, two_masters(), json!({})).await;
    let client = site.connect(0, "c1").await;
    let status = query_route(&client, "New").await.status.unwrap();
    assert_eq!(try_send(&client, message("New", "m")).await.status.as_ref(), Some(&status));
    let command = status.message.split('`').nth(1).unwrap().strip_prefix("mqadmin ").unwrap();
    site.mqadmin().ok(&command.replace(" -n NAME_SERVER", "").replace("CLUSTER", test_cluster::CLUSTER_NAME)).await;
    site.send_eventually(&client, message("New", "m")).await;
    assert!(query_route(&client, "a|b").await.status.unwrap().message.contains("-t 'a|b' "));
}
