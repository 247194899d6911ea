//! Encodes a stored record with changes, for a response.

use store::record::{NewRecord, RecordView, Version};

/// Returns the unchanged fields of a record.
pub(crate) fn fields<'a>(record: &RecordView<'a>) -> NewRecord<'a> {
    NewRecord {
        version: Version::for_topic(record.topic().len()),
        body_crc: record.body_crc(),
        queue_id: record.queue_id(),
        flag: record.flag(),
        queue_offset: record.queue_offset(),
        phys_offset: record.phys_offset(),
        sys_flag: record.sys_flag(),
        born_timestamp: record.born_timestamp(),
        born_host: record.born_host(),
        store_timestamp: record.store_timestamp(),
        store_host: record.store_host(),
        reconsume_times: record.reconsume_times(),
        prepared_transaction_offset: record.prepared_transaction_offset(),
        body: record.body(),
        topic: record.topic(),
        properties: record.property_bytes(),
        crc_property: false,
        hidden_checksum: None,
    }
}

pub(crate) fn append(record: &NewRecord<'_>, out: &mut Vec<u8>) {
    let start = out.len();
    out.resize(start + record.encoded_len(), 0);
    record.encode(&mut out[start..]);
}
