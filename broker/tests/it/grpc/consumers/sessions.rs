//! Telemetry, Heartbeat and NotifyClientTermination.

use ::grpc::proto::ClientType::{LitePushConsumer, Producer, PushConsumer};
use ::grpc::proto::TelemetryCommand;
use ::grpc::proto::retry_policy::Strategy;
use ::grpc::proto::settings::PubSub;
use ::grpc::proto::telemetry_command::Command as Telemetry;
use grpc_client::{Call, status};
use remoting::{Command, RequestCode, ResponseCode};
use test_cluster::requests;
use test_support::until;

use super::*;
use crate::common::json;
use crate::grpc::{consumer_settings, producer_settings, register, telemetry, topic_request};
use crate::users::{ADMIN, create_user, protected, signed};

fn push_settings() -> proto::Settings {
    consumer_settings(PushConsumer, "G", "T")
}

pub(super) async fn next_command(call: &mut Call) -> Telemetry {
    call.message::<TelemetryCommand>().await.unwrap().unwrap().command.unwrap()
}

async fn server_settings(client: &Client, settings: proto::Settings) -> proto::Settings {
    match next_command(&mut telemetry(client, settings).await).await {
        Telemetry::Settings(settings) => settings,
        other => panic!("{other:?}"),
    }
}

fn exponential(max_attempts: i32, initial: u64, max: u64, multiplier: f32) -> Option<proto::RetryPolicy> {
    let (initial, max) = (millis(initial).try_into().ok(), millis(max).try_into().ok());
    let strategy = Some(Strategy::ExponentialBackoff(proto::ExponentialBackoff { initial, max, multiplier }));
    Some(proto::RetryPolicy { max_attempts, strategy })
}

/// The expected defaults are from a recording of Java's proxy with the Java SDK.
#[tokio::test(flavor = "multi_thread")]
async fn the_settings_are_those_of_java() {
    let it = Fixture::start().await;
    let mut expected = proto::Settings { metric: Some(Default::default()), ..producer_settings("T") };
    expected.backoff_policy = exponential(3, 10, 1000, 2.0);
    let Some(PubSub::Publishing(publishing)) = &mut expected.pub_sub else { panic!() };
    (publishing.max_body_size, publishing.validate_message_type) = (4_194_304, true);
    assert_eq!(server_settings(&it.client.with_id("p1"), producer_settings("T")).await, expected);

    let seconds = [1, 5, 10, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1200, 1800, 3600, 7200];
    let next = seconds.map(|seconds| Duration::from_secs(seconds).try_into().unwrap()).into();
    let strategy = Some(Strategy::CustomizedBackoff(proto::CustomizedBackoff { next }));
    let mut expected = proto::Settings { metric: Some(Default::default()), ..push_settings() };
    expected.backoff_policy = Some(proto::RetryPolicy { max_attempts: 17, strategy });
    let Some(PubSub::Subscription(subscription)) = &mut expected.pub_sub else { panic!() };
    (subscription.fifo, subscription.receive_batch_size) = (Some(false), Some(32));
    (subscription.lite_subscription_quota, subscription.max_lite_topic_size) = (Some(2000), Some(64));
    subscription.long_polling_timeout = millis(20_000).try_into().ok();
    assert_eq!(server_settings(&it.client, push_settings()).await, expected);

    let group = r#","consumeMessageOrderly":true,"retryMaxTimes":2,"groupRetryPolicy":{"type":"EXPONENTIAL"}"#;
    it.admin.ok(requests::create_group("G", group)).await;
    let changed = server_settings(&it.client, push_settings()).await;
    assert_eq!(changed.backoff_policy, exponential(3, 5000, 7_200_000, 2.0));
    assert!(matches!(changed.pub_sub, Some(PubSub::Subscription(subscription)) if subscription.fifo()));

    let mut oversized = push_settings();
    oversized.user_agent = Some(proto::Ua { hostname: "h".repeat(1 << 20), ..Default::default() });
    for settings in [
        proto::Settings::default(),
        producer_settings("a b"),
        consumer_settings(PushConsumer, "", "T"),
        consumer_settings(Producer, "G", "T"),
        consumer_settings(LitePushConsumer, "G", "T"),
        oversized,
    ] {
        let error = telemetry(&it.client, settings).await.message::<TelemetryCommand>().await.unwrap_err();
        assert_eq!(error.status(), Some(status::INVALID_ARGUMENT), "{error}");
    }
    assert_eq!(it.members(), ["c1"]);
    it.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_ends_with_its_termination_and_not_with_its_stream() {
    let it = Fixture::with(|_, proxy| proxy.default_invisible_time_mills = 3_600_000).await.and_topic("NORMAL").await;
    assert_eq!(terminate(&it.client).await, Code::UnrecognizedClientType);
    let mut call = register(&it.client, push_settings()).await;
    it.admin.send("T", 0, "", "held").await;
    take_one(&it.client, &push()).await;
    call.sender.finish();
    assert_eq!(call.message::<TelemetryCommand>().await.unwrap(), None);
    assert_eq!(it.members(), ["c1"]);

    // A client without settings leaves the subscriptions of its group as they are.
    let other = it.client.with_id("c2");
    assert_eq!(heartbeat(&other).await, Code::Ok);
    assert!(it.running.parts().clients.consumers.subscription("G", "T").is_some());

    assert_eq!(terminate(&it.client).await, Code::Ok);
    // Calls that were under way do not bring it back.
    assert_eq!(heartbeat(&it.client).await, Code::UnrecognizedClientType);
    assert_eq!(it.members(), ["c2"]);
    assert_eq!(take_one(&other, &push()).await.body, "held");
    register(&it.client, push_settings()).await;
    assert_eq!(it.members(), ["c2", "c1"]);
    it.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_without_heartbeats_expires_and_can_be_opened_again() {
    let it = Fixture::with(|_, proxy| proxy.channel_expired_timeout = 1000).await;
    let mut call = register(&it.client, push_settings()).await;
    assert_eq!(call.message::<TelemetryCommand>().await.unwrap(), None);
    until(|| it.members().is_empty()).await;
    eventually(async || heartbeat(&it.client).await == Code::Ok && it.members() == ["c1"]).await;
    it.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_user_cannot_use_a_session() {
    let it = Fixture::with(|setup, _| protected(setup)).await;
    assert_eq!(it.admin.call(signed(ADMIN, topic_request("T", 1, "NORMAL"))).await.code, 0);
    for user in ["alice", "bob"] {
        create_user(&it.admin, user, &[("Topic:T", "Sub"), ("Group:G", "Sub")]).await;
    }
    let [alice, bob] = ["alice", "bob"].map(|user| it.client.with_credentials(user, &format!("{user}-secret")));
    let _call = register(&alice, push_settings()).await;
    assert_eq!(heartbeat(&bob).await, Code::Unauthorized);
    assert_eq!(probe(&bob, &push()).await, Code::Unauthorized);
    assert_eq!(terminate(&bob).await, Code::UnrecognizedClientType);
    assert_eq!(terminate(&it.client.with_credentials("alice", "wrong")).await, Code::Unauthorized);
    for (client, settings) in [(&bob, push_settings()), (&alice, consumer_settings(PushConsumer, "G", "Secret"))] {
        assert!(telemetry(client, settings).await.message::<TelemetryCommand>().await.is_err());
    }
    assert_eq!((heartbeat(&alice).await, it.members()), (Code::Ok, vec!["c1".to_owned()]));
    assert_eq!((terminate(&alice).await, it.members()), (Code::Ok, vec![]));
    it.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn admin_requests_reach_a_client_also_after_a_restart_without_settings() {
    let it = Fixture::start().await;
    let sent = it.admin.send("T", 0, "", "verify").await;
    let request = |code| Command::request(code).field("consumerGroup", "G").field("clientId", "c1");
    let running_info = || request(RequestCode::GET_CONSUMER_RUNNING_INFO);
    let respond = |call: &mut Call, code: Code, command| {
        let status = Some(proto::Status { code: code.into(), message: String::new() });
        call.send(&TelemetryCommand { status, command: Some(command) });
    };
    let mut call = register(&it.client, push_settings()).await;
    let info = json(&it.admin.call(running_info()).await);
    assert_eq!(info["properties"]["PROP_CONSUME_TYPE"], "CONSUME_PASSIVELY");
    assert_eq!(info["subscriptionSet"][0]["topic"], "T");

    let opaque = it.admin.write(running_info().field("jstackEnable", true)).await;
    let Telemetry::PrintThreadStackTraceCommand(command) = next_command(&mut call).await else { panic!() };
    for (nonce, trace) in [("unknown".to_owned(), "wrong"), (command.nonce, "main")] {
        let trace = proto::ThreadStackTrace { nonce, thread_stack_trace: Some(trace.to_owned()) };
        respond(&mut call, Code::Ok, Telemetry::ThreadStackTrace(trace));
    }
    assert_eq!(json(&it.admin.response(opaque).await)["jstack"], "main");

    let it = it.restart().await;
    assert_eq!(heartbeat(&it.client).await, Code::Ok);
    let consume = request(RequestCode::CONSUME_MESSAGE_DIRECTLY).field("msgId", sent.get("msgId").unwrap());
    let response = it.admin.call(consume.clone()).await;
    assert_eq!(response.code, ResponseCode::SYSTEM_ERROR.0);
    assert_eq!(response.remark.unwrap(), "the client has no telemetry stream");
    let mut call = it.client.open("Telemetry").await.unwrap();
    let command = loop {
        // Nothing tells when the server has attached the stream.
        let opaque = it.admin.write(consume.clone()).await;
        tokio::select! {
            command = next_command(&mut call) => break (opaque, command),
            _ = it.admin.response(opaque) => {}
        }
    };
    let (opaque, Telemetry::VerifyMessageCommand(command)) = command else { panic!() };
    assert_eq!(command.message.unwrap().body, "verify");
    let result = Telemetry::VerifyMessageResult(proto::VerifyMessageResult { nonce: command.nonce });
    respond(&mut call, Code::FailedToConsumeMessage, result);
    assert_eq!(json(&it.admin.response(opaque).await)["consumeResult"], "CR_LATER");
    it.stop().await;
}
