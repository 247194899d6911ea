//! The service prevents the effects of the faults of the Go and C++ SDKs, and the other SDKs see nothing of that.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use grpc::proto::telemetry_command::Command;
use grpc::proto::{self, AddressScheme, ClientType, Code};
use grpc_client::{Call, Client};
use remoting::RequestCode;
use serde_json::json;
use test_cluster::requests::{commit_offset, create_group, request};
use test_cluster::{Builder, Cluster};

use super::outages::{served_by, wait_for_ports};
use super::site::{Layout, Site, two_masters};
use crate::requests::topic;
use crate::sdk::*;

const GO: &str = "GO";
const CPP: &str = "CPP";
/// The SDK for Node.js calls itself HTTP.
const OTHER_LANGUAGES: [&str; 3] = ["JAVA", "PYTHON", "HTTP"];
const ABANDONED_TOPIC: &str = "TRANS_CHECK_MAX_TIME_TOPIC";
const APP: (&str, &str) = ("app", "secret");

async fn connect_as(language: &str, addr: SocketAddr) -> Client {
    connect(addr, language).await.with_metadata("x-mq-language", language)
}

async fn ends(cluster: &Cluster) -> [i64; 2] {
    [cluster.client(0).max_offset("T", 0).await, cluster.client(1).max_offset("T", 0).await]
}

#[tokio::test(flavor = "multi_thread")]
async fn only_go_clients_reach_all_masters_through_the_dialled_one() {
    let mut cluster = two_masters().user(APP, &[("Topic:T", "Pub,Sub"), ("Group:G", "Sub")]).start().await;
    cluster.create_topic(topic("T", "NORMAL"), cluster.groups()).await;
    let go = connect_as(GO, cluster.addr(0)).await.with_credentials(APP.0, APP.1);
    wait_for_ports(&cluster, &go, served_by(&cluster, [0, 0])).await;
    for language in OTHER_LANGUAGES {
        let other = connect_as(language, cluster.addr(0)).await.with_credentials(APP.0, APP.1);
        wait_for_ports(&cluster, &other, served_by(&cluster, [0, 1])).await;
        for _ in 0..2 {
            send(&other, message("T", language)).await;
        }
    }
    cluster.wait("the messages on the dialled master", async || (ends(&cluster).await == [6, 0]).then_some(())).await;
    let spread = async || {
        send(&go, message("T", GO)).await;
        matches!(ends(&cluster).await, [first, second] if first > 6 && second > 0).then_some(())
    };
    cluster.wait("messages on both masters", spread).await;

    let _stream = register_push_consumer(&go, "G", "T").await;
    let members = request(RequestCode::GET_CONSUMER_CONNECTION_LIST, &[("consumerGroup", "G")]);
    let is_member = async || (cluster.client(1).call(members.clone()).await.code == 0).then_some(());
    cluster.wait("the member on the other master", is_member).await;

    cluster.broker(1).stop().await;
    // The server chooses another broker, because nginx would reject the SDK's own retry.
    let end = cluster.client(0).max_offset("T", 0).await;
    for _ in 0..4 {
        send(&go, message("T", GO)).await;
    }
    let has_each_once = async || (cluster.client(0).max_offset("T", 0).await == end + 4).then_some(());
    cluster.wait("each message once", has_each_once).await;
}

/// Behind a load balancer the calls of one client arrive at several brokers, and each tells the topic's broker of it.
#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_whose_calls_reach_two_brokers_is_listed_once() {
    let cluster = two_masters().start().await;
    cluster.create_topic(topic("T", "NORMAL"), [0]).await;
    let members = request(RequestCode::GET_CONSUMER_CONNECTION_LIST, &[("consumerGroup", "G")]);
    crate::requests::start_at_zero(&cluster.client(0), "G", "T").await;
    let mut sessions = Vec::new();
    for broker in [1, 0] {
        let client = connect_as(GO, cluster.addr(broker)).await;
        let stream = register_push_consumer(&client, "G", "T").await;
        cluster.client(0).send("T", 0, "", "message").await;
        cluster.wait("the message", async || receive(&client, &receive_request("bk1", "G", "T")).await.1.pop()).await;
        sessions.push((stream, client));
        let listed = async || Some(cluster.client(0).call(members.clone()).await).filter(|it| it.code == 0);
        let listed = test_cluster::responses::json(&cluster.wait("the member", listed).await);
        assert_eq!(listed["connectionSet"].as_array().map(Vec::len), Some(1), "{listed}");
    }
}

/// Checks that a Go client which has dialled the first broker gets the masters' own addresses, and can send.
async fn assert_direct_route(builder: Builder, change_first_broker: fn(&mut test_cluster::Server)) {
    let mut cluster = builder.user(APP, &[("Topic:T", "Pub,Sub"), ("Group:G", "Sub")]).start().await;
    cluster.create_topic(topic("T", "NORMAL"), cluster.groups()).await;
    change_first_broker(cluster.broker(0));
    cluster.broker(0).restart().await;
    let go = connect_as(GO, cluster.addr(0)).await.with_credentials(APP.0, APP.1);
    wait_for_ports(&cluster, &go, served_by(&cluster, [0, 1])).await;
    for _ in 0..2 {
        send(&go, message("T", GO)).await;
    }
    cluster.wait("the messages on the dialled master", async || (ends(&cluster).await == [2, 0]).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_cannot_forward_names_the_other_masters() {
    tokio::join!(
        assert_direct_route(two_masters(), |broker| broker.set_key("haAddresses", "127.0.0.2")),
        assert_direct_route(two_masters(), |broker| broker.set_key("authorizationEnabled", false)),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_go_client_does_not_come_to_depend_on_a_replica_or_on_a_master_without_its_topic() {
    let cluster = two_masters().replicas(2).start().await;
    cluster.create_topic(topic("T", "NORMAL"), [0]).await;
    let master_port = BTreeSet::from([i32::from(cluster.addr(0).port())]);
    for dialled in [1, 2] {
        let go = connect_as(GO, cluster.addr(dialled)).await;
        let names_master = async || {
            let brokers = query_route(&go, "T").await.message_queues.into_iter().filter_map(|queue| queue.broker);
            let ports: BTreeSet<_> = brokers.map(|broker| broker.endpoints.unwrap().addresses[0].port).collect();
            (ports == master_port).then_some(())
        };
        cluster.wait("the master's address", names_master).await;

        // With a list of IP addresses, the client can leave any broker that stops.
        let address =
            |broker| proto::Address { host: "127.0.0.1".to_owned(), port: cluster.addr(broker).port().into() };
        for (scheme, is_kept) in [(AddressScheme::IPv4, true), (AddressScheme::DomainName, false)] {
            let list = Some(proto::Endpoints { scheme: scheme.into(), addresses: vec![address(1), address(2)] });
            let request = proto::QueryRouteRequest { topic: resource("T"), endpoints: list.clone() };
            let route: proto::QueryRouteResponse = go.unary("QueryRoute", &request).await.unwrap();
            assert_eq!(route.message_queues[0].broker.as_ref().unwrap().endpoints == list, is_kept, "{scheme:?}");
        }
    }
}

in_every_layout!(only_ordered_go_and_cpp_push_consumers_get_single_messages: direct Direct, proxy Proxy);
async fn only_ordered_go_and_cpp_push_consumers_get_single_messages(layout: Layout) {
    const ORDERED: &str = r#","consumeMessageOrderly":true"#;
    const NO_RETRIES: &str = r#","consumeMessageOrderly":true,"retryMaxTimes":0"#;
    const LITE: &str = r#","attributes":{"+lite.bind.topic":"L"}"#;
    let builder = Cluster::builder().key("enableLmq", true).key("enableMultiDispatch", true);
    let site = Site::start(layout, builder, json!({})).await;
    site.create_topic(topic("T", "FIFO"), [0]).await;
    site.create_topic(topic("L", "LITE"), [0]).await;
    let producer = site.connect(0, "producer").await;
    for body in ["a", "b", "c"] {
        site.send_eventually(&producer, fifo_message("T", "key", body)).await;
    }
    site.client(0).wait_for_offset("T", 0, 3).await;
    for language in OTHER_LANGUAGES.into_iter().chain([GO, CPP]) {
        let client = connect_as(language, site.endpoint(0)).await;
        for (name, keys, client_type, single_languages) in [
            ("Ordered", ORDERED, ClientType::PushConsumer, &[GO, CPP][..]),
            ("Lite", LITE, ClientType::LitePushConsumer, &[GO]),
            ("NoRetries", NO_RETRIES, ClientType::PushConsumer, &[CPP]),
            ("Concurrent", "", ClientType::PushConsumer, &[]),
            ("Simple", ORDERED, ClientType::SimpleConsumer, &[]),
        ] {
            let (group, topic) = (format!("{language}-{name}"), if keys == LITE { "L" } else { "T" });
            let is_single = single_languages.contains(&language);
            site.client(0).ok(create_group(&group, keys)).await;
            let mut stream = telemetry(&client, consumer_settings(client_type, &group, topic)).await;
            let Command::Settings(settings) = next_command(&mut stream).await else { panic!("no settings") };
            let Some(proto::settings::PubSub::Subscription(subscription)) = settings.pub_sub else { panic!("{group}") };
            assert_eq!(subscription.receive_batch_size, Some(if is_single { 1 } else { 32 }), "{group}");
            if keys != LITE {
                site.client(0).ok(commit_offset(&group, topic, 0, 0)).await;
                let auto_renew = client_type == ClientType::PushConsumer;
                let request = proto::ReceiveMessageRequest { auto_renew, ..receive_request("bk1", &group, topic) };
                assert_eq!(receive(&client, &request).await.1.len(), if is_single { 1 } else { 3 }, "{group}");
            }
        }
    }
}

// The C++ SDK returns a single failed message by changing its invisible time, and never forwards it as a dead letter.
in_every_layout!(a_failing_ordered_message_of_a_cpp_consumer_becomes_a_dead_letter: direct Direct, proxy Proxy);
async fn a_failing_ordered_message_of_a_cpp_consumer_becomes_a_dead_letter(layout: Layout) {
    let site = Site::start(layout, Cluster::builder(), json!({})).await;
    site.create_topic(topic("T", "FIFO"), [0]).await;
    site.client(0).ok(create_group("G", r#","consumeMessageOrderly":true,"retryMaxTimes":2"#)).await;
    site.client(0).ok(commit_offset("G", "T", 0, 0)).await;
    let client = connect_as(CPP, site.endpoint(0)).await;
    for body in ["first", "failing", "last"] {
        site.send_eventually(&client, fifo_message("T", "key", body)).await;
    }
    let request = proto::ReceiveMessageRequest { auto_renew: true, ..receive_request("bk1", "G", "T") };
    let mut calls = Vec::new();
    while calls.len() < 5 {
        for mut message in receive(&client, &request).await.1 {
            calls.push(body(&message));
            let result = match &*body(&message) {
                "failing" => change_invisible_time(&client, "G", &mut message, Duration::from_millis(100)).await,
                _ => ack(&client, "G", &message).await,
            };
            assert_eq!(result, Code::Ok);
        }
    }
    assert_eq!(calls, ["first", "failing", "failing", "failing", "last"]);
    assert_eq!(site.client(0).bodies("%DLQ%G", 0).await, ["failing"]);
}

async fn next_command(stream: &mut Call) -> Command {
    stream.message::<proto::TelemetryCommand>().await.unwrap().and_then(|it| it.command).expect("a command")
}

async fn heartbeat(producer: &Client) -> Code {
    let request = proto::HeartbeatRequest { client_type: ClientType::Producer.into(), group: None };
    code(&producer.unary::<proto::HeartbeatResponse>("Heartbeat", &request).await.unwrap().status)
}

fn half_message(topic: &str, body: &str) -> proto::Message {
    message_with(topic, body, |it| it.set_message_type(proto::MessageType::Transaction))
}

/// Waits until a broker has given up exactly these transactions.
async fn wait_for_abandoned(cluster: &Cluster, broker: usize, expected: &[&str]) {
    let client = cluster.client(broker);
    let has_enough = async || (client.max_offset(ABANDONED_TOPIC, 0).await >= expected.len() as i64).then_some(());
    cluster.wait("the abandoned transactions", has_enough).await;
    assert_eq!(client.bodies(ABANDONED_TOPIC, 0).await, expected);
}

// Each language has its own user and topic, on the second master.
in_every_layout!(only_a_go_producer_keeps_its_checks_after_a_restart: first_broker FirstBroker, proxy Proxy);
async fn only_a_go_producer_keeps_its_checks_after_a_restart(layout: Layout) {
    let builder = two_masters().authentication().keys("transactionCheckInterval=50\ntransactionCheckMax=3");
    let mut site = Site::start(layout, builder.key("transactionTimeOut", 3_600_000), json!({})).await;
    let languages = || [GO].into_iter().chain(OTHER_LANGUAGES);
    let connect = async |addr, language| connect_as(language, addr).await.with_credentials(language, APP.1);
    for language in languages() {
        site.create_topic(topic(language, "TRANSACTION"), [1]).await;
        for broker in site.all() {
            site.client(broker).create_user((language, APP.1), &[(&format!("Topic:{language}"), "Pub")]).await;
        }
        site.send_eventually(&connect(site.endpoint(0), language).await, half_message(language, language)).await;
    }
    for broker in site.all() {
        site.broker(broker).restart().await;
    }
    if let Some(proxy) = &mut site.proxy {
        proxy.kill();
        proxy.start().await;
    }
    for language in languages() {
        let producer = connect(site.endpoint(0), language).await;
        // This makes the server look up the brokers, which a heartbeat waits for only briefly.
        site.wait_for_route(&producer, language, 1).await;
        assert_eq!(heartbeat(&producer).await, Code::Ok);
    }
    site.client(1).update_config("transactionTimeOut", 1).await;
    wait_for_abandoned(&site, 1, &OTHER_LANGUAGES).await;

    // With a stream the checks count again, so a transaction that is never decided is given up.
    let producer = connect(site.endpoint(0), GO).await;
    let mut stream = telemetry(&producer, producer_settings(GO)).await;
    while !matches!(next_command(&mut stream).await, Command::RecoverOrphanedTransactionCommand(_)) {}
    wait_for_abandoned(&site, 1, &[&OTHER_LANGUAGES[..], &[GO]].concat()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_go_producer_that_has_lost_its_stream_delays_only_its_topics_and_only_for_minutes() {
    let keys = "transactionCheckInterval=50\ntransactionTimeOut=1\ntransactionCheckMax=1000000";
    let mut cluster = Cluster::builder().keys(keys).without_starting_brokers().await;
    cluster.broker(0).set_clock_offset(0);
    cluster.start_brokers().await;
    for name in ["Own", "Other"] {
        cluster.create_topic(topic(name, "TRANSACTION"), [0]).await;
    }
    let go = connect_as(GO, cluster.addr(0)).await;
    drop(register_producer(&go, "Own").await);
    let probe = send(&go, half_message("Own", "probe")).await;
    let is_waiting = async || {
        assert_eq!(heartbeat(&go).await, Code::Ok);
        cluster.log(0).contains("has opened its telemetry stream again").then_some(())
    };
    cluster.wait("the loss of the stream", is_waiting).await;
    let rollback = proto::EndTransactionRequest {
        topic: resource("Own"),
        transaction_id: probe.transaction_id,
        resolution: proto::TransactionResolution::Rollback.into(),
        ..Default::default()
    };
    let response: proto::EndTransactionResponse = go.unary("EndTransaction", &rollback).await.unwrap();
    assert_eq!(code(&response.status), Code::Ok);

    cluster.client(0).update_config("transactionCheckMax", 3).await;
    send(&go, half_message("Own", "own")).await;
    send(&connect_as("JAVA", cluster.addr(0)).await, half_message("Other", "other")).await;
    wait_for_abandoned(&cluster, 0, &["other"]).await;
    cluster.broker(0).set_clock_offset(7 * 60_000);
    wait_for_abandoned(&cluster, 0, &["other", "own"]).await;
}
