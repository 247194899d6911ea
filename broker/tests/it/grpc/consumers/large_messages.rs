//! Messages above the 4 MiB that some SDKs accept.

use ::grpc::proto::Encoding;
use store::record::sys_flag::COMPRESSED;
use test_cluster::requests;

use super::*;
use crate::common::set;
use crate::grpc::ack;

const SDK_LIMIT: usize = 4 << 20;
/// The algorithm in a system flag.
const ZSTD: i32 = 2 << 8;
const NODE_JS: &str = "HTTP";

/// Sends a body of `size` bytes as a Zstandard frame of run-length blocks with 128 KiB each.
async fn send_compressed(admin: &TestClient, size: usize) {
    let blocks = size >> 17;
    let mut frame = vec![0x28, 0xB5, 0x2F, 0xFD, 0, 0x38];
    (1..=blocks).for_each(|block| frame.extend([2 | u8::from(block == blocks), 0, 0x10, b'x']));
    let request = requests::message("T", 0, "UNIQ_KEY=large", "").body(frame);
    admin.send_request(set(request, "sysFlag", COMPRESSED | ZSTD)).await;
}

/// Receives and acknowledges as an SDK does that fails a call with a message above its limit. Returns the ids of the
/// first `count` messages that arrive.
async fn take_with_limit(client: &Client, count: usize) -> Vec<String> {
    let mut ids = Vec::new();
    eventually(async || {
        let messages = receive(client, &polling(millis(300), simple())).await.1;
        for message in &messages {
            if fields(message).message_id == "large" {
                assert_eq!(messages.len(), 1, "other messages are lost with the large one");
                // This stands for the end of its invisible time.
                change(client, message, millis(100)).await.unwrap();
            } else {
                assert_eq!(ack(client, "G", message).await, Code::Ok);
                ids.push(fields(message).message_id.clone());
            }
        }
        ids.len() >= count
    })
    .await;
    ids
}

#[tokio::test(flavor = "multi_thread")]
async fn only_sdks_with_a_size_limit_get_a_large_body_as_gzip() {
    let it = Fixture::start().await;
    it.admin.send("T", 0, "", "before").await;
    send_compressed(&it.admin, 5 << 20).await;
    it.admin.send("T", 0, "", "after").await;
    for (language, encoding) in [
        (NODE_JS, Encoding::Gzip),
        ("DOTNET", Encoding::Gzip),
        ("JAVA", Encoding::Identity),
        ("GO", Encoding::Identity),
        ("PYTHON", Encoding::Identity),
    ] {
        let client = it.client.with_id(language).with_metadata("x-mq-language", language);
        let messages = receive(&client, &receive_request("bk1", language, "T")).await.1;
        let encodings: Vec<_> = messages.iter().map(|message| fields(message).body_encoding()).collect();
        assert_eq!(encodings, [Encoding::Identity, encoding, Encoding::Identity], "{language}");
        assert_eq!(messages[1].body.len() < SDK_LIMIT, encoding == Encoding::Gzip, "{language}");
    }
    it.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_an_sdk_cannot_receive_becomes_a_dead_letter_and_the_others_arrive() {
    // The SDK for Rust decompresses nothing, and the server decompresses at most 16 MiB.
    let scenario = async |language, size, is_ordered: bool| {
        let it = Fixture::start().await;
        let settings = format!(r#","retryMaxTimes":1,"consumeMessageOrderly":{is_ordered}"#);
        it.admin.ok(requests::create_group("G", &settings)).await;
        it.admin.send("T", 0, "UNIQ_KEY=1", "small").await;
        send_compressed(&it.admin, size).await;
        it.admin.send("T", 0, "UNIQ_KEY=2", "small").await;
        let client = it.client.with_metadata("x-mq-language", language);
        assert_eq!(take_with_limit(&client, 2).await, ["1", "2"]);
        eventually(async || {
            assert_eq!(take_with_limit(&client, 0).await, [""; 0]);
            it.admin.max_offset("%DLQ%G", 0).await == 1
        })
        .await;
        it.stop().await;
    };
    tokio::join!(scenario("RUST", 5 << 20, false), scenario("RUST", 5 << 20, true), scenario(NODE_JS, 17 << 20, false));
}
