//! ReceiveMessage, AckMessage and ChangeInvisibleDuration.

use std::time::Instant;

use ::grpc::proto::receive_message_response::Content;
use remoting::{Command, RequestCode};
use test_cluster::requests;
use tokio::net::TcpStream;

use super::*;
use crate::common::set;
use crate::grpc::ack;

fn status(code: Code, message: &str) -> Option<proto::Status> {
    Some(proto::Status { code: code.into(), message: message.to_owned() })
}

/// The responses of a receive without the delivery timestamp, which must be the last.
async fn responses(client: &Client, request: &proto::ReceiveMessageRequest) -> Vec<Content> {
    let responses: Vec<proto::ReceiveMessageResponse> = client.collect("ReceiveMessage", request).await.unwrap();
    let mut contents: Vec<_> = responses.into_iter().map(|response| response.content.unwrap()).collect();
    assert!(matches!(contents.pop(), Some(Content::DeliveryTimestamp(_))));
    contents
}

/// The expected values are from a recording of Java's proxy with the Java SDK.
#[tokio::test(flavor = "multi_thread")]
async fn a_simple_consumer_gets_the_responses_of_java() {
    const ID: &str = "0167419B9DA04C56730B3525C200000001";
    let it = Fixture::start().await;
    it.admin.send("T", 0, &format!("n=1;TAGS=TagB;KEYS=normal-1;UNIQ_KEY={ID};__BORNHOST=broker-a"), "normal 1").await;
    let contents = responses(&it.client, &simple()).await;
    let [Content::Status(ok), Content::Message(message)] = &contents[..] else { panic!("{contents:?}") };
    assert_eq!(Some(ok.clone()), status(Code::Ok, "OK"));
    let words: Vec<_> = fields(message).receipt_handle().split(' ').collect();
    assert_eq!([&words[..1], &words[2..3], &words[4..]].concat(), ["0", "3600000", "0", "bk1", "0", "0", "0"]);
    let checksum = "1AD6A9BD212E701A292623013F1976F5".to_owned();
    let expected = proto::SystemProperties {
        tag: Some("TagB".to_owned()),
        keys: vec!["normal-1".to_owned()],
        message_id: ID.to_owned(),
        body_digest: Some(proto::Digest { r#type: proto::DigestType::Md5.into(), checksum }),
        body_encoding: proto::Encoding::Identity.into(),
        message_type: proto::MessageType::Normal.into(),
        born_timestamp: "2023-11-14T22:13:20Z".parse().ok(),
        born_host: "broker-a".to_owned(),
        store_timestamp: Some(fields(message).store_timestamp.unwrap()),
        store_host: it.running.addr().to_string(),
        receipt_handle: Some(words.join(" ")),
        queue_offset: Some(0),
        delivery_attempt: Some(1),
        ..Default::default()
    };
    let user_properties = [("n".to_owned(), "1".to_owned())].into();
    let (topic, system_properties) = (resource("T"), Some(expected));
    assert_eq!(*message, proto::Message { topic, user_properties, system_properties, body: "normal 1".into() });

    let start = Instant::now();
    let empty = responses(&it.client, &polling(millis(200), simple())).await;
    assert!(start.elapsed() >= millis(200), "a long poll never ends early");
    assert_eq!(empty, [Content::Status(status(Code::MessageNotFound, "no new message").unwrap())]);

    // A retry names the subscribed topic, and the expired handle is rejected.
    let expired = change(&it.client, message, millis(100)).await.unwrap();
    let retry = take_one(&it.client, &simple()).await;
    assert_eq!((&retry.topic, &fields(&retry).message_id[..], attempt(&retry)), (&resource("T"), ID, ("normal 1", 2)));
    assert_eq!(retry.user_properties, message.user_properties);
    assert_eq!(change(&it.client, &expired, millis(100)).await, Err(Code::InvalidReceiptHandle));
    let ack_all = async |messages: &[&proto::Message]| {
        let handles = messages.iter().map(|message| fields(message).receipt_handle().to_owned());
        let entry = |receipt_handle| proto::AckMessageEntry { message_id: ID.into(), receipt_handle, lite_topic: None };
        let entries = handles.map(entry).collect();
        let request = proto::AckMessageRequest { group: resource("G"), topic: resource("T"), entries };
        let response: proto::AckMessageResponse = it.client.unary("AckMessage", &request).await.unwrap();
        (response.status, response.entries.iter().map(|entry| code(&entry.status)).collect::<Vec<_>>())
    };
    let invalid = Code::InvalidReceiptHandle;
    assert_eq!(ack_all(&[&expired]).await, (status(invalid, "INVALID_RECEIPT_HANDLE"), vec![invalid]));
    let mixed = ack_all(&[&retry, &expired]).await;
    assert_eq!(mixed, (status(Code::MultipleResults, "MULTIPLE_RESULTS"), vec![Code::Ok, invalid]));
    it.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_requests_get_their_codes_and_take_nothing() {
    let defaults: Adjust =
        |_, proxy| *proxy = ProxyConfig { grpc_server_port: 0, remoting_listen_port: 0, ..Default::default() };
    let it = Fixture::with(defaults).await.and_topic("NORMAL").await;
    it.admin.send("T", 0, "", "x").await;
    fn filter(kind: proto::FilterType, expression: &str) -> Option<proto::FilterExpression> {
        Some(proto::FilterExpression { r#type: kind.into(), expression: expression.to_owned() })
    }
    type Change = fn(&mut proto::ReceiveMessageRequest);
    let cases: [(Change, Code); 9] = [
        (|request| request.invisible_duration = millis(9999).try_into().ok(), Code::IllegalInvisibleTime),
        (|request| request.invisible_duration.as_mut().unwrap().seconds = i64::MAX, Code::IllegalInvisibleTime),
        (|request| request.invisible_duration = None, Code::IllegalInvisibleTime),
        (|request| request.message_queue = None, Code::IllegalTopic),
        (|request| *request = receive_request("bk1", "G", "Missing"), Code::TopicNotFound),
        (|request| request.group = resource("CID_RMQ_SYS_X"), Code::IllegalConsumerGroup),
        (|request| request.filter_expression = filter(proto::FilterType::Tag, "||"), Code::IllegalFilterExpression),
        (|request| request.batch_size = -1, Code::BadRequest),
        (|request| request.attempt_id = Some("a".repeat(1000)), Code::BadRequest),
    ];
    for (change, expected) in cases {
        let mut request = simple();
        change(&mut request);
        assert_eq!(receive(&it.client, &request).await.0, expected, "{request:?}");
    }
    let hurried = it.client.with_timeout(millis(4000));
    assert_eq!(receive(&hurried, &simple()).await.0, Code::IllegalPollingTime);
    assert_eq!(receive(&hurried.with_metadata("x-mq-client-version", "5.0.2"), &simple()).await.0, Code::BadRequest);
    assert_eq!(receive(&it.client.with_id(""), &simple()).await.0, Code::ClientIdRequired);
    assert_eq!(receive(&it.client.with_id(&"c".repeat(1025)), &simple()).await.0, Code::BadRequest);

    let message = take_one(&it.client, &receive_request("another broker", "G", "T")).await;
    assert_eq!(attempt(&message), ("x", 1));
    let forged = [(1, i64::MIN.to_string()), (6, "9".into()), (7, "99".into()), (0, "x".into())];
    for (index, word) in forged {
        let message = with_handle_word(&message, index, &word);
        assert_eq!(ack(&it.client, "G", &message).await, Code::InvalidReceiptHandle, "{word}");
        assert_eq!(change(&it.client, &message, millis(1)).await, Err(Code::InvalidReceiptHandle), "{word}");
    }
    assert_eq!(change(&it.client, &message, millis(43_200_001)).await, Err(Code::IllegalInvisibleTime));
    assert_eq!(ack(&it.client, "G", &message).await, Code::Ok);
    it.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tags_match_exactly_and_compressed_bodies_arrive_plain() {
    /// Fifty times `compress`, from zlib.
    const ZLIB: &[u8] = b"\x78\x5e\x4b\xce\xcf\x2d\x28\x4a\x2d\x2e\x4e\x1e\xa5\x07\x05\x0d\x00\xfe\xe9\xab\x19";
    let it = Fixture::start().await;
    it.admin.ok(requests::create_group("G", r#","consumeMessageOrderly":true"#)).await;
    // Both tags have the same hash. The queue continues only if the first message is acknowledged.
    it.admin.send("T", 0, "TAGS=BB", "other").await;
    let compressed = set(common::message("T", 0, "TAGS=Aa", ""), "sysFlag", 0x301).body(ZLIB);
    assert_eq!(it.admin.call(compressed).await.code, 0);
    let mut request = proto::ReceiveMessageRequest { batch_size: 1, ..simple() };
    request.filter_expression.as_mut().unwrap().expression = "x || Aa".to_owned();
    let skipped = responses(&it.client, &request).await;
    assert_eq!(skipped, [Content::Status(status(Code::MessageNotFound, "no match message").unwrap())]);
    let message = take_one(&it.client, &request).await;
    assert_eq!(message.body, "compress".repeat(50));
    assert_eq!(fields(&message).body_encoding(), proto::Encoding::Identity);
    it.stop().await;
}

async fn cancel_after_the_status(group_settings: &str, request: proto::ReceiveMessageRequest) {
    let it = Fixture::with(|_, proxy| proxy.default_invisible_time_mills = 3_600_000).await.and_topic("NORMAL").await;
    it.admin.ok(requests::create_group("G", group_settings)).await;
    for digit in ["1", "2", "3"] {
        it.admin.send("T", 0, "", &digit.repeat(60_000)).await;
    }
    let stream = TcpStream::connect(it.running.addr()).await.unwrap();
    let slow = Client::over_with_window(stream, 1024).await.unwrap().with_id("c1");
    let mut call = slow.start("ReceiveMessage", &request).await.unwrap();
    let first = call.message::<proto::ReceiveMessageResponse>().await.unwrap().unwrap();
    assert_eq!(first.content, status(Code::Ok, "OK").map(Content::Status));
    call.cancel();

    let messages = take(&it.client, &request, 3).await;
    let mut attempts: Vec<_> = messages.iter().map(attempt).collect();
    if group_settings.is_empty() {
        attempts.sort();
    }
    assert_eq!(attempts, [("11111111", 1), ("22222222", 1), ("33333333", 1)]);
    it.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_receive_loses_nothing_and_counts_no_attempt() {
    const FIFO: &str = r#","consumeMessageOrderly":true"#;
    tokio::join!(
        cancel_after_the_status("", simple()),
        cancel_after_the_status("", push()),
        cancel_after_the_status(FIFO, simple()),
        cancel_after_the_status(FIFO, push()),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fifo_group_gets_one_batch_at_a_time_also_across_a_restart() {
    let it = Fixture::start().await;
    it.admin.ok(requests::create_group("G", r#","consumeMessageOrderly":true"#)).await;
    for body in ["a", "b"] {
        it.admin.send("T", 0, "__SHARDINGKEY=g0", body).await;
    }
    let request = |id: &str| proto::ReceiveMessageRequest { batch_size: 1, attempt_id: Some(id.to_owned()), ..push() };
    let first = take_one(&it.client, &request("1")).await;
    assert_eq!((attempt(&first), fields(&first).message_group()), (("a", 1), "g0"));
    assert_eq!(fields(&first).message_type(), proto::MessageType::Fifo);
    assert_eq!(probe(&it.client, &request("2")).await, Code::MessageNotFound);
    // The client repeats an attempt whose response it has missed.
    let repeated = take_one(&it.client, &request("1")).await;
    assert_eq!(repeated.body, "a");

    let it = it.restart().await;
    assert_eq!(probe(&it.client, &request("2")).await, Code::MessageNotFound);
    assert_eq!(ack(&it.client, "G", &repeated).await, Code::Ok);
    assert_eq!(attempt(&take_one(&it.client, &request("2")).await), ("b", 1));
    it.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewed_handle_outlives_its_invisible_time_and_a_restart() {
    let it = Fixture::with(|_, proxy| proxy.default_invisible_time_mills = 1000).await.and_topic("NORMAL").await;
    it.admin.send("T", 0, "", "renewed").await;
    let renewed = take_one(&it.client, &push()).await;
    // This one shows when the invisible time of the first is over.
    it.admin.send("T", 0, "", "manual").await;
    take_one(
        &it.client,
        &proto::ReceiveMessageRequest { invisible_duration: millis(1100).try_into().ok(), ..simple() },
    )
    .await;

    let it = it.restart().await;
    let retry = take_one(&it.client, &simple()).await;
    assert_eq!(attempt(&retry), ("manual", 2));
    assert_eq!(it.members(), ["c1"]);
    assert_eq!(ack(&it.client, "G", &renewed).await, Code::Ok);
    assert_eq!(probe(&it.client, &simple()).await, Code::MessageNotFound);
    it.stop().await;
}

/// A new connection says nothing about the responses on one that was reset.
#[tokio::test(flavor = "multi_thread")]
async fn a_receive_is_not_renewed_if_its_connection_ends_with_the_response() {
    let it = Fixture::with(|_, proxy| proxy.default_invisible_time_mills = 500).await.and_topic("NORMAL").await;
    it.admin.ok(requests::create_group("Fifo", r#","consumeMessageOrderly":true"#)).await;
    it.admin.send("T", 0, "", "lost").await;
    let requests = [push(), proto::ReceiveMessageRequest { group: resource("Fifo"), ..push() }];
    let socket = TcpStream::connect(it.running.addr()).await.unwrap();
    socket.set_zero_linger().unwrap();
    let lost = Client::over(socket).await.unwrap().with_id("c1");
    for request in &requests {
        take_one(&lost, request).await;
    }
    lost.disconnect();
    test_support::until(|| it.running.parts().tables.stats.closes.sum(0) > 0).await;
    let client = connect(it.running.addr(), "c1").await;
    assert_eq!(attempt(&take_one(&client, &requests[1]).await), ("lost", 2));
    assert_eq!(probe(&client, &requests[1]).await, Code::MessageNotFound);
    assert_eq!(attempt(&take_one(&client, &requests[0]).await), ("lost", 2));
    assert_eq!(probe(&client, &requests[1]).await, Code::MessageNotFound);
    it.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_continues_after_its_topic_and_group_are_recreated() {
    let it = Fixture::start().await;
    it.admin.send("T", 0, "", "old").await;
    let old = take_one(&it.client, &push()).await;
    let deletion = Command::request(RequestCode::DELETE_TOPIC_IN_BROKER).field("topic", "T");
    assert_eq!(it.admin.call(deletion).await.code, 0);
    assert_eq!(probe(&it.client, &push()).await, Code::TopicNotFound);
    assert_eq!(ack(&it.client, "G", &old).await, Code::Ok);

    let it = it.and_topic("NORMAL").await;
    it.admin.send("T", 0, "", "new").await;
    let new = take_one(&it.client, &push()).await;
    assert_eq!(attempt(&new), ("new", 1));
    // The deletion of a topic includes the messages that consumers still hold.
    assert_eq!((forward(&it.client, &old).await, it.admin.max_offset("%DLQ%G", 0).await), (Code::Ok, 0));

    let deletion = Command::request(RequestCode::DELETE_SUBSCRIPTIONGROUP).field("groupName", "G");
    assert_eq!(it.admin.call(deletion.field("cleanOffset", true)).await.code, 0);
    it.admin.ok(requests::create_group("G", r#","consumeMessageOrderly":true"#)).await;
    let again = take_one(&it.client, &push()).await;
    assert_eq!((attempt(&again), fields(&again).receipt_handle().split(' ').nth(3)), (("new", 1), Some("999")));
    assert_eq!((heartbeat(&it.client).await, it.members()), (Code::Ok, vec!["c1".to_owned()]));
    it.stop().await;
}
