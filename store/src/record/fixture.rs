//! Encodes records for unit tests.

use super::{NewRecord, Version, crc32};

/// Returns a record that is valid at this log offset.
pub(crate) fn record(offset: u64, body: &[u8]) -> Vec<u8> {
    encoded(&NewRecord { phys_offset: offset as i64, body, body_crc: crc32(body), crc_property: true, ..plain() })
}

/// Returns the fields of a record as Java writes it by default.
pub(super) fn plain() -> NewRecord<'static> {
    let host = "127.0.0.1:1".parse().unwrap();
    NewRecord {
        version: Version::V1,
        body_crc: crc32(b"body"),
        queue_id: 1,
        flag: 0,
        queue_offset: 7,
        phys_offset: 0,
        sys_flag: 0,
        born_timestamp: 1,
        born_host: host,
        store_timestamp: 2,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body: b"body",
        topic: "orders",
        properties: b"TAGS\x01a\x02",
        crc_property: false,
        hidden_checksum: None,
    }
}

pub(super) fn encoded(record: &NewRecord<'_>) -> Vec<u8> {
    let mut bytes = vec![0; record.encoded_len()];
    record.encode(&mut bytes);
    bytes
}
