//! Consumers of lite topics.

use std::time::Instant;

use ::grpc::proto::LiteSubscriptionAction::{self as Action, CompleteAdd, PartialAdd, PartialRemove};
use ::grpc::proto::telemetry_command::Command as Telemetry;
use test_cluster::requests;

use super::sessions::next_command;
use super::*;
use crate::authorization::{Session, acl};
use crate::common::TestBroker;
use crate::grpc::access::user;
use crate::grpc::{ack, consumer_settings, register, topic_request};
use crate::users::protected;

/// With the parent topic `T`, and the group `G` bound to it.
async fn start(attributes: &str) -> Fixture {
    let adjust: Adjust = |setup, proxy| {
        (setup.store.enable_lmq, setup.store.enable_multi_dispatch) = (true, true);
        proxy.max_lite_renew_num_per_channel = 1;
    };
    let it = Fixture::with(adjust).await.and_topic("LITE").await;
    it.admin.ok(requests::create_group("G", &format!(r#","attributes":{{"+lite.bind.topic":"T"{attributes}}}"#))).await;
    it
}

fn request(action: Action, names: &[&str]) -> proto::SyncLiteSubscriptionRequest {
    let lite_topic_set = names.iter().map(|name| (*name).to_owned()).collect();
    let (topic, group) = (resource("T"), resource("G"));
    proto::SyncLiteSubscriptionRequest { action: action.into(), topic, group, lite_topic_set, ..Default::default() }
}

async fn sync(client: &Client, request: proto::SyncLiteSubscriptionRequest) -> Code {
    code(&client.unary::<proto::SyncLiteSubscriptionResponse>("SyncLiteSubscription", &request).await.unwrap().status)
}

async fn put(it: &mut Fixture, lite_topic: &str, body: &str) {
    it.admin.send("T", 0, &format!("__LITE_TOPIC={lite_topic}"), body).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_receives_its_lite_topics_up_to_the_limit_of_unacknowledged_messages() {
    let mut it = start("").await;
    assert_eq!(sync(&it.client, request(PartialAdd, &["a", "b"])).await, Code::Ok);
    for name in ["other", "a", "b"] {
        put(&mut it, name, name).await;
    }
    let mut messages = take(&it.client, &push(), 2).await;
    messages.sort_by_key(|message| message.body.clone());
    let first = fields(&messages[0]);
    assert_eq!(
        (first.lite_topic(), first.message_type(), first.queue_offset),
        ("a", proto::MessageType::Lite, Some(0))
    );
    assert_eq!((&messages[0].topic, attempt(&messages[0])), (&resource("T"), ("a", 1)));
    assert_eq!(probe(&it.client, &push()).await, Code::Forbidden);

    assert_eq!(ack(&it.client, "G", &messages[0]).await, Code::Ok);
    assert_eq!(forward(&it.client, &messages[1]).await, Code::Ok);
    assert_eq!(take_one(&it.client, &receive_request("bk1", "Reader", "%DLQ%G")).await.body, "b");
    assert_eq!(sync(&it.client, request(PartialRemove, &["a"])).await, Code::Ok);
    put(&mut it, "a", "a2").await;
    put(&mut it, "b", "b2").await;
    let next = take_one(&it.client, &push()).await;
    assert_eq!(attempt(&next), ("b2", 1));
    change(&it.client, &next, millis(100)).await.unwrap();
    let retry = take_one(&it.client, &push()).await;
    assert_eq!((attempt(&retry), ack(&it.client, "G", &retry).await), (("b2", 2), Code::Ok));

    // SDKs repeat all their subscriptions periodically.
    let mut it = it.restart().await;
    put(&mut it, "b", "b3").await;
    assert_eq!(sync(&it.client, request(CompleteAdd, &["b"])).await, Code::Ok);
    assert_eq!(attempt(&take_one(&it.client, &push()).await), ("b3", 1));
    it.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receive_above_the_limit_waits_a_second_for_acknowledgements() {
    const MAX_WAIT: Duration = Duration::from_secs(1);
    let mut it = start("").await;
    assert_eq!(sync(&it.client, request(PartialAdd, &["a", "b", "c", "d"])).await, Code::Ok);
    for name in ["a", "b", "c"] {
        put(&mut it, name, name).await;
    }
    // The broker has dispatched all three messages when it reports the end of their queue.
    eventually(async || it.admin.max_offset("T", 0).await == 3).await;
    let held = take(&it.client, &push(), 3).await;
    put(&mut it, "d", "d").await;
    let long_poll = polling(Duration::from_secs(20), push());

    // One acknowledgement leaves the client above its limit.
    let started = Instant::now();
    let (rejected, acked) = tokio::join!(receive(&it.client, &long_poll), ack(&it.client, "G", &held[0]));
    assert_eq!((rejected.0, acked), (Code::Forbidden, Code::Ok));
    assert!(started.elapsed() >= MAX_WAIT);

    let started = Instant::now();
    let acknowledge = async {
        // This round trip lets the receive arrive first.
        assert_eq!(probe(&it.client, &push()).await, Code::Forbidden);
        assert_eq!(ack(&it.client, "G", &held[1]).await, Code::Ok);
        started.elapsed()
    };
    let ((code, messages), acked_after) = tokio::join!(receive(&it.client, &long_poll), acknowledge);
    let received: Vec<_> = messages.iter().map(attempt).collect();
    // On a busy machine the acknowledgement can come too late.
    assert!(received == [("d", 1)] || code == Code::Forbidden && acked_after >= MAX_WAIT, "{code:?} {received:?}");
    it.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_reaches_a_receive_that_waits_for_acknowledgements() {
    const ABOVE_DEFAULT_LIMIT: usize = 101;
    let broker = TestBroker::with(|setup| {
        protected(setup);
        (setup.store.enable_lmq, setup.store.enable_multi_dispatch) = (true, true);
    })
    .await;
    let mut admin = Session::admin(&broker).await;
    admin.ok(topic_request("T", 1, "LITE")).await;
    let client = user(&broker, "app", &["Allow Topic:T Sub", "Allow Group:G Sub", "Allow Group:H Sub"]).await;
    let names: Vec<_> = (0..ABOVE_DEFAULT_LIMIT).map(|number| format!("t{number}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    for group in ["G", "H"] {
        admin.ok(requests::create_group(group, r#","attributes":{"+lite.bind.topic":"T"}"#)).await;
        let request = proto::SyncLiteSubscriptionRequest { group: resource(group), ..request(PartialAdd, &names) };
        assert_eq!(sync(&client, request).await, Code::Ok);
    }
    for name in names {
        admin.ok(requests::message("T", 0, &format!("__LITE_TOPIC={name}"), name)).await;
    }
    let held = take(&client, &push(), ABOVE_DEFAULT_LIMIT).await;

    let long_poll = proto::ReceiveMessageRequest { group: resource("H"), ..polling(Duration::from_secs(20), push()) };
    let revoke = async {
        // This round trip lets the receive arrive first.
        assert_eq!(probe(&client, &push()).await, Code::Forbidden);
        admin.ok(acl("app", "Custom", &["Deny Group:H Sub"])).await;
        assert_eq!(ack(&client, "G", &held[0]).await, Code::Ok);
    };
    let ((code, messages), ()) = tokio::join!(receive(&client, &long_poll), revoke);
    // On a busy machine the wait can end first.
    assert!(matches!(code, Code::Unauthorized | Code::Forbidden) && messages.is_empty(), "{code:?}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_are_validated_and_an_evicted_client_is_notified() {
    let it = start(r#","+lite.sub.model":"Exclusive","+lite.sub.client.quota":"5""#).await;
    let add = || request(PartialAdd, &["a"]);
    for (request, expected) in [
        (request(PartialAdd, &["a$b"]), Code::IllegalLiteTopic),
        (request(PartialAdd, &["a"; 306]), Code::LiteSubscriptionQuotaExceeded),
        (proto::SyncLiteSubscriptionRequest { topic: resource("Other"), ..add() }, Code::IllegalTopic),
        (proto::SyncLiteSubscriptionRequest { group: resource("Regular"), ..add() }, Code::IllegalTopic),
        (proto::SyncLiteSubscriptionRequest { action: 9, ..add() }, Code::BadRequest),
        (proto::SyncLiteSubscriptionRequest { offset_option: Some(Default::default()), ..add() }, Code::BadRequest),
    ] {
        assert_eq!(sync(&it.client, request).await, expected);
    }
    let mut call = register(&it.client, consumer_settings(proto::ClientType::LitePushConsumer, "G", "T")).await;
    assert_eq!(sync(&it.client, add()).await, Code::Ok);
    assert_eq!(sync(&it.client.with_id("c2"), add()).await, Code::Ok);
    let expected = proto::NotifyUnsubscribeLiteCommand { lite_topic: "a".to_owned() };
    assert_eq!(next_command(&mut call).await, Telemetry::NotifyUnsubscribeLiteCommand(expected));
    assert_eq!((terminate(&it.client).await, it.members()), (Code::Ok, vec!["c2".to_owned()]));
    it.stop().await;
}
