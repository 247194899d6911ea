use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use proptest::prelude::*;
use prost::Message as _;
use store::record::{NewRecord, Version, properties};

use super::compression::MAX_DECOMPRESSED_SIZE;
use super::*;
use crate::proto::receive_message_response::Content;
use crate::service::validate;
use store::record::compression::{LZ4, ZSTD};

const HANDLE: &str = "0 1797491697269 10000 0 0 broker-a 1 7 327";

fn record(pairs: &[(&str, &[u8])], body: &[u8], sys_flag: i32, born_timestamp: i64) -> Record {
    let mut encoded = Vec::new();
    pairs.iter().for_each(|(name, value)| properties::push(&mut encoded, name, value));
    let record = NewRecord {
        version: Version::V1,
        body_crc: 0,
        queue_id: 1,
        flag: 0,
        queue_offset: 7,
        phys_offset: 327,
        sys_flag,
        born_timestamp,
        born_host: "10.0.0.2:5000".parse().unwrap(),
        store_timestamp: 2000,
        store_host: "10.0.0.1:10911".parse().unwrap(),
        reconsume_times: 2,
        prepared_transaction_offset: 0,
        body,
        topic: "%RETRY%g_T",
        properties: &encoded,
        crc_property: false,
        hidden_checksum: None,
    };
    let mut bytes = vec![0; record.encoded_len()];
    record.encode(&mut bytes);
    Record::Received(bytes.into())
}

/// What a client decodes.
fn received(record: Record, redeliveries: i32) -> proto::Message {
    let receipt = Receipt { handle: &HANDLE.parse().unwrap(), notes: "", redeliveries };
    let message =
        StoredMessage::new(record, Some("T"), None, Some(receipt), SizeLimit::None, &ProxyConfig::default()).unwrap();
    let converted = message.to_proto().unwrap();
    let response = Streamed::<proto::ReceiveMessageResponse>::Message(message);
    let bytes = response.encode_to_vec();
    assert_eq!(bytes.len(), response.encoded_len());
    let decoded = proto::ReceiveMessageResponse::decode(&bytes[..]).unwrap();
    assert_eq!(decoded.content, Some(Content::Message(converted.clone())));
    converted
}

fn system(pairs: &[(&str, &[u8])]) -> proto::SystemProperties {
    received(record(pairs, b"normal 1", 0, 1000), 0).system_properties.unwrap()
}

fn bytes() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![prop::collection::vec(33..=255u8, 1..300), "[a-zé€]{1,150}".prop_map(String::into_bytes)]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_encoding_decodes_as_the_generated_type(
        user in prop::collection::btree_map("[a-z]{1,20}", bytes(), 0..40),
        [tag, key, id, host, group, trace, origin, lite] in prop::array::uniform8(bytes()),
        body in prop::collection::vec(any::<u8>(), 0..400),
        born: i64,
        delivery: i64,
        priority in 0..i32::MAX,
        redeliveries in 1..i32::MAX,
    ) {
        let (delivery_text, priority_text) = (delivery.to_string(), priority.to_string());
        let keys = [&key[..], b" second"].concat();
        let mut pairs: Vec<(&str, &[u8])> = vec![
            ("TAGS", &tag), ("KEYS", &keys), ("UNIQ_KEY", &id), ("__BORNHOST", &host), ("__LITE_TOPIC", &lite),
            ("DLQ_ORIGIN_TOPIC", &origin), ("DLQ_ORIGIN_MESSAGE_ID", &id), ("WAIT", b"true"),
            ("TIMER_DELIVER_MS", delivery_text.as_bytes()), ("_SYS_MSG_PRIORITY_", priority_text.as_bytes()),
        ];
        let mut visible: Vec<(&str, &[u8])> = vec![("__SHARDINGKEY", &group), ("TRACE_CONTEXT", &trace)];
        visible.extend(user.iter().map(|(name, value)| (name.as_str(), value.as_slice())));
        pairs.extend(&visible);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let expected = proto::Message {
            topic: Some(proto::Resource { name: "T".to_owned(), ..Default::default() }),
            user_properties: visible.iter().map(|(name, value)| ((*name).to_owned(), text(value))).collect(),
            system_properties: Some(proto::SystemProperties {
                tag: Some(text(&tag)),
                keys: vec![text(&key), "second".to_owned()],
                message_id: text(&id),
                body_digest: Some(proto::Digest {
                    r#type: DigestType::Md5.into(),
                    checksum: format!("{:032X}", u128::from_be_bytes(Md5::digest(&body).into())),
                }),
                body_encoding: Encoding::Identity.into(),
                message_type: MessageType::Delay.into(),
                born_timestamp: Some(validate::proto_timestamp(born)),
                born_host: text(&host),
                store_timestamp: Some(validate::proto_timestamp(2000)),
                store_host: "10.0.0.1:10911".to_owned(),
                delivery_timestamp: Some(validate::proto_timestamp(delivery)),
                receipt_handle: Some(HANDLE.to_owned()),
                queue_id: 1,
                queue_offset: Some(7),
                delivery_attempt: Some(redeliveries + 1),
                message_group: Some(text(&group)),
                trace_context: Some(text(&trace)),
                dead_letter_queue: Some(proto::DeadLetterQueue { topic: text(&origin), message_id: text(&id) }),
                lite_topic: Some(text(&lite)),
                priority: Some(priority),
                ..Default::default()
            }),
            body: body.clone().into(),
        };
        prop_assert_eq!(received(record(&pairs, &body, 0, born), redeliveries), expected);
    }
}

#[test]
fn missing_and_malformed_properties_have_defaults() {
    let fields = system(&[("TIMER_DELIVER_MS", b"soon"), ("_SYS_MSG_PRIORITY_", b"-1"), ("KEYS", b" ")]);
    assert_eq!(fields.message_id, "0A00000100002A9F0000000000000147");
    assert_eq!(fields.born_host, "10.0.0.2");
    assert_eq!(fields.body_digest.unwrap().checksum, "1AD6A9BD212E701A292623013F1976F5");
    assert_eq!((fields.delivery_attempt, fields.delivery_timestamp, fields.priority), (Some(3), None, None));
    assert_eq!((fields.tag, fields.keys), (None, vec![]));
}

#[test]
fn the_first_matching_message_type_wins() {
    let pairs: [(&str, &[u8]); 5] = [
        ("TRAN_MSG", b"true"),
        ("DELAY", b"3"),
        ("__SHARDINGKEY", b"g"),
        ("_SYS_MSG_PRIORITY_", b"1"),
        ("__LITE_TOPIC", b"l"),
    ];
    use MessageType::*;
    for (skipped, expected) in [Transaction, Delay, Fifo, Priority, Lite, Normal].into_iter().enumerate() {
        assert_eq!(system(&pairs[skipped..]).message_type(), expected);
    }
}

fn zlib(body: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(body).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn compressed_bodies_are_decompressed() {
    let body = b"compressible ".repeat(500);
    // From the libraries that the Java client uses.
    let lz4 = STANDARD.decode("BCJNGGBwczAAAADfY29tcHJlc3NpYmxlIA0A/////////////////////////////////1hQaWJsZSAAAAAA");
    let zstd = STANDARD.decode("KLUv/QBYrAAAaGNvbXByZXNzaWJsZSABAFQJ/fwCAQAA");
    let plain = received(record(&[], &body, 0, 0), 0);
    for (algorithm, compressed) in [(0, zlib(&body)), (3 << 8, zlib(&body)), (LZ4, lz4.unwrap()), (ZSTD, zstd.unwrap())]
    {
        let flag = sys_flag::COMPRESSED | algorithm;
        assert_eq!(received(record(&[], &compressed, flag, 0), 0), plain, "{algorithm}");
        let truncated = &compressed[..compressed.len() / 2];
        let message = received(record(&[], truncated, flag, 0), 0);
        assert_eq!(message.body, truncated, "{algorithm}");
        assert_eq!(message.system_properties.unwrap().body_encoding(), Encoding::Gzip);
    }
}

#[test]
fn a_body_above_the_limit_of_an_sdk_becomes_gzip_with_the_digest_of_the_compressed_bytes() {
    let body = vec![b'x'; 4 << 20];
    for stored in [record(&[], &body, 0, 0), record(&[], &zlib(&body), sys_flag::COMPRESSED, 0)] {
        let limits = SizeLimit::CompressedSize;
        let message = StoredMessage::new(stored, None, None, None, limits, &ProxyConfig::default()).unwrap();
        assert!(!message.exceeds(limits));
        let message = message.to_proto().unwrap();
        let fields = message.system_properties.unwrap();
        assert_eq!(fields.body_encoding(), Encoding::Gzip);
        let digest: String = Md5::digest(&message.body).iter().map(|byte| format!("{byte:02X}")).collect();
        assert_eq!(fields.body_digest.unwrap().checksum, digest);
        let mut decoder = flate2::write::GzDecoder::new(Vec::new());
        decoder.write_all(&message.body).unwrap();
        assert!(decoder.finish().unwrap() == body, "the body differs");
    }
}

#[test]
fn a_body_that_expands_beyond_the_limit_stays_compressed() {
    // A Zstandard frame of run-length blocks with 128 KiB each.
    let block = |is_last: u8| [2 | is_last, 0, 0x10, b'x'];
    let mut frame = vec![0x28, 0xB5, 0x2F, 0xFD, 0, 0x38];
    (0..MAX_DECOMPRESSED_SIZE >> 17).for_each(|_| frame.extend(block(0)));
    frame.extend(block(1));
    let flag = sys_flag::COMPRESSED | ZSTD;
    assert_eq!(received(record(&[], &frame, flag, 0), 0).body, frame);
    assert_eq!(received(record(&[], &[&frame[..6], &block(1)].concat(), flag, 0), 0).body.len(), 128 << 10);
}
