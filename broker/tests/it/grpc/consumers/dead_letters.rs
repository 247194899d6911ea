//! Dead letters, and the permissions that receipt handles cannot extend.

use store::record::{NewRecord, Version};
use test_cluster::requests;

use super::*;
use crate::common::set;
use crate::grpc::{ack, topic_request};
use crate::users::{ADMIN, create_user, protected, signed};

fn dead_letters() -> proto::ReceiveMessageRequest {
    receive_request("bk1", "Reader", "%DLQ%G")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_without_attempts_left_becomes_a_dead_letter() {
    let scenario = async |settings: &str| {
        let it = Fixture::start().await;
        for group in ["G", "Reader"] {
            it.admin.ok(requests::create_group(group, settings)).await;
        }
        it.admin.send("T", 0, "UNIQ_KEY=u", "poison").await;
        change(&it.client, &take_one(&it.client, &simple()).await, millis(100)).await.unwrap();
        eventually(async || {
            assert_eq!(receive(&it.client, &polling(millis(100), simple())).await.0, Code::MessageNotFound);
            it.admin.max_offset("%DLQ%G", 0).await == 1
        })
        .await;
        let dead = take_one(&it.client, &dead_letters()).await;
        assert_eq!((&dead.topic, &fields(&dead).message_id[..]), (&resource("%DLQ%G"), "u"));
        it.admin.send("T", 0, "", "next").await;
        assert_eq!(attempt(&take_one(&it.client, &simple()).await), ("next", 1));
        it.stop().await;
    };
    tokio::join!(scenario(r#","retryMaxTimes":0"#), scenario(r#","retryMaxTimes":0,"consumeMessageOrderly":true"#));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forward_acknowledges_only_after_the_copy_is_stored() {
    let it = Fixture::start().await;
    it.admin.ok(requests::create_group("G", r#","consumeMessageOrderly":true,"retryQueueNums":0"#)).await;
    it.admin.send("T", 0, "", "poison").await;
    let poison = take_one(&it.client, &push()).await;
    it.admin.send("T", 0, "", "next").await;
    assert_eq!(forward(&it.client, &poison).await, Code::Forbidden);
    it.admin.ok(requests::create_group("G", r#","consumeMessageOrderly":true"#)).await;
    it.admin.ok(set(requests::create_topic("%RETRY%G", 1), "perm", 4)).await;
    assert_eq!(forward(&it.client, &poison).await, Code::Forbidden);
    assert_eq!(probe(&it.client, &push()).await, Code::MessageNotFound);

    it.admin.create_topic("%RETRY%G", 1).await;
    assert_eq!(forward(&it.client, &poison).await, Code::Ok);
    assert_eq!(take_one(&it.client, &dead_letters()).await.body, "poison");
    assert_eq!(take_one(&it.client, &push()).await.body, "next");
    it.stop().await;
}

/// The start of a record of `T` at `log_offset`, whose properties are the next 300 bytes of the commit log.
fn record_start(log_offset: i64) -> Vec<u8> {
    let host = "127.0.0.1:1".parse().unwrap();
    let record = NewRecord {
        version: Version::V1,
        body_crc: 0,
        queue_id: 0,
        flag: 0,
        queue_offset: 0,
        phys_offset: log_offset,
        sys_flag: 0,
        born_timestamp: 0,
        born_host: host,
        store_timestamp: 0,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body: b"",
        topic: "T",
        properties: &[b'x'; 300],
        crc_property: false,
        hidden_checksum: None,
    };
    let mut bytes = vec![0; record.encoded_len()];
    record.encode(&mut bytes);
    bytes[..bytes.len() - 300].to_vec()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forged_handle_copies_no_message_of_another_topic() {
    /// Where the body of the first record begins.
    const BODY_OFFSET: i64 = 88;
    let it = Fixture::start().await;
    create_topic(&it.admin, "Secret", 1, "NORMAL").await;
    assert_eq!(it.admin.call(common::message("T", 0, "", "").body(record_start(BODY_OFFSET))).await.code, 0);
    let secret = it.admin.send("Secret", 0, "", &"secret".repeat(100)).await;
    let secret = i64::from_str_radix(&secret.get("msgId").unwrap()[16..], 16).unwrap();
    assert!(it.running.parts().store.record(BODY_OFFSET as u64).is_ok());
    let own = take_one(&it.client, &simple()).await;
    assert_eq!(forward(&it.client, &with_handle_word(&own, 8, secret)).await, Code::Forbidden);
    assert_eq!(forward(&it.client, &with_handle_word(&own, 7, 1)).await, Code::InvalidReceiptHandle);
    for log_offset in [BODY_OFFSET, 1, -1, i64::MAX] {
        let forged = with_handle_word(&own, 8, log_offset);
        assert_eq!(forward(&it.client, &forged).await, Code::InvalidReceiptHandle, "{log_offset}");
    }
    assert_eq!(it.admin.max_offset("%DLQ%G", 0).await, 0);
    it.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn group_and_topic_permissions_suffice_and_are_required() {
    let it = Fixture::with(|setup, _| protected(setup)).await;
    for topic in ["T", "Secret"] {
        assert_eq!(it.admin.call(signed(ADMIN, topic_request(topic, 1, "NORMAL"))).await.code, 0);
        assert_eq!(it.admin.call(signed(ADMIN, common::message(topic, 0, "", "x"))).await.code, 0);
    }
    create_user(&it.admin, "alice", &[("Topic:T", "Sub"), ("Group:G", "Sub")]).await;
    let alice = it.client.with_credentials("alice", "alice-secret");
    let message = take_one(&alice, &push()).await;

    assert_eq!(probe(&it.client, &push()).await, Code::Unauthorized);
    assert_eq!(probe(&alice, &receive_request("bk1", "G", "Secret")).await, Code::Unauthorized);
    assert_eq!(probe(&alice, &receive_request("bk1", "Other", "T")).await, Code::Unauthorized);
    let foreign = proto::Message { topic: resource("Secret"), ..message.clone() };
    assert_eq!(ack(&alice, "G", &foreign).await, Code::Unauthorized);
    assert_eq!(change(&alice, &foreign, millis(0)).await, Err(Code::Unauthorized));
    assert_eq!(forward(&alice, &foreign).await, Code::Unauthorized);

    change(&alice, &message, millis(100)).await.unwrap();
    let retry = take_one(&alice, &push()).await;
    assert_eq!((attempt(&retry), forward(&alice, &retry).await), (("x", 2), Code::Ok));
    it.stop().await;
}
