use std::io::Read;

use proptest::prelude::*;
use store::record::compression::{self, LZ4, ZSTD};
use store::record::{NewRecord, Version};

use super::*;
use crate::messages::Filter;

fn record(sys_flag: i32, properties: &[u8], body: &[u8]) -> Vec<u8> {
    let record = NewRecord {
        version: Version::V1,
        body_crc: 0,
        queue_id: 1,
        flag: 0,
        queue_offset: 7,
        phys_offset: 0x147,
        sys_flag,
        born_timestamp: 1000,
        born_host: "10.0.0.2:5000".parse().unwrap(),
        store_timestamp: 2000,
        store_host: "10.0.0.1:10911".parse().unwrap(),
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body,
        topic: "T",
        properties,
        crc_property: false,
        hidden_checksum: None,
    };
    let mut bytes = vec![0; record.encoded_len()];
    record.encode(&mut bytes);
    bytes
}

fn message(sys_flag: i32, properties: &[u8], body: &[u8]) -> Message {
    Message::decode_all("b:1", "b", &record(sys_flag, properties, body)).unwrap().remove(0)
}

/// A body that repeats `"compressible "`, with each algorithm. LZ4 and zstd are from Java's compressors.
fn compressed() -> [(i32, Vec<u8>); 3] {
    let mut zlib = Vec::new();
    let text = "compressible ".repeat(640);
    flate2::bufread::ZlibEncoder::new(text.as_bytes(), flate2::Compression::fast()).read_to_end(&mut zlib).unwrap();
    let lz4 = "BCJNGGBwczAAAADfY29tcHJlc3NpYmxlIA0A/////////////////////////////////1hQaWJsZSAAAAAA";
    let zstd = "KLUv/QBYrAAAaGNvbXByZXNzaWJsZSABAFQJ/fwCAQAA";
    [(0, zlib), (LZ4, STANDARD.decode(lz4).unwrap()), (ZSTD, STANDARD.decode(zstd).unwrap())]
        .map(|(algorithm, body)| (sys_flag::COMPRESSED | algorithm, body))
}

#[test]
fn bodies_are_decompressed_up_to_a_limit() {
    for (flag, body) in compressed() {
        let text = message(flag, b"", &body).body().unwrap();
        assert!(text.len() > 4096 && text.chunks(13).all(|chunk| chunk == b"compressible "), "{flag}");
        assert!(compression::decompress(flag, &body, 4096).is_err(), "{flag}");
    }
    // A zstd frame of blocks that each repeat one byte 128 Ki times: 400 KB that expand to 13 GB.
    let bomb = [&[0x28, 0xb5, 0x2f, 0xfd, 0x00, 0x58][..], &[0x02, 0x00, 0x10, b'x'].repeat(100_000)].concat();
    let json = serde_json::to_value(message(sys_flag::COMPRESSED | ZSTD, b"", &bomb)).unwrap();
    assert!(json["bodyError"].as_str().unwrap().ends_with("more than 16777216 bytes"), "{}", json["bodyError"]);
}

#[test]
fn json_has_text_as_text_and_other_bodies_as_base64() {
    let json = serde_json::to_value(message(0, b"TAGS\x01\x1b[2J\"\x02k\x01\xff\x02", b"a\n\x1b")).unwrap();
    assert_eq!([&json["tag"], &json["properties"]["k"], &json["body"]], ["\x1b[2J\"", "\u{fffd}", "a\n\x1b"]);
    assert_eq!(json["id"], "0A00000100002A9F0000000000000147");
    assert_eq!(serde_json::to_value(message(0, b"", b"\xff")).unwrap()["bodyBase64"], "/w==");
}

#[test]
fn a_batch_record_is_split() {
    let part = |body: u8| [&[0, 0, 0, 23][..], &[0; 12], &[0, 0, 0, 1, body, 0, 0]].concat();
    let messages =
        Message::decode_all("b:1", "b", &record(BATCH_FLAGS, b"", &[part(b'x'), part(b'y')].concat())).unwrap();
    let parts: Vec<_> = messages.iter().map(|message| (message.queue_offset, message.stored_body[0])).collect();
    assert_eq!(parts, [(7, b'x'), (8, b'y')]);
}

#[test]
fn filters_need_a_tag_and_the_expression() {
    let message = message(0, b"TAGS\x01a\x02n\x015\x02", b"x");
    for (tags, sql, expected) in
        [("*", "n > 4", true), ("b || a", "TAGS = 'a'", true), ("b", "n > 4", false), ("", "n > 5", false)]
    {
        assert_eq!(
            Filter::default().with_tags(tags).with_sql(sql).unwrap().matches(&message),
            expected,
            "{tags} {sql}"
        );
    }
    assert!(Filter::default().with_sql("n >").unwrap_err().to_string().starts_with("invalid SQL92 expression: "));
}

proptest! {
    #[test]
    fn corrupt_records_are_errors_or_bounded_messages(
        sample in 0..3usize,
        changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..4),
        cut in 0..3usize,
    ) {
        let (flag, body) = &compressed()[sample];
        let mut bytes = record(*flag, b"TAGS\x01a\x02", body);
        changes.into_iter().for_each(|(index, byte)| *index.get_mut(&mut bytes) = byte);
        bytes.truncate(bytes.len() - cut / 2);
        match Message::decode_all("b:1", "b", &bytes) {
            Ok(messages) => {
                for message in messages {
                    prop_assert!(message.body().map_or(0, |body| body.len()) <= MAX_BODY_SIZE);
                    prop_assert!(serde_json::to_string(&message).is_ok());
                }
            }
            Err(error) => prop_assert!(error.to_string().contains("corrupt message")),
        }
    }
}

#[test]
fn a_dead_letter_names_its_topic_and_its_deliveries() {
    let cases = [("orders", 2, 2), ("orders", 1, 1), ("%RETRY%billing_orders", 3, 2), ("%RETRY%billing+orders", 2, 1)];
    for (consumed_from, reconsume_times, attempts) in cases {
        let stored = message(0, format!("RETRY_TOPIC\x01{consumed_from}\x02").as_bytes(), b"cake");
        let letter = Message { topic: "%DLQ%billing".to_owned(), reconsume_times, ..stored };
        assert_eq!((letter.original_topic().as_deref(), letter.failed_attempts()), (Some("orders"), attempts));
    }
}
