//! Kafka requests for one partition, in versions without tagged fields, and their responses.

use bytes::{Buf, BufMut};

/// The position of the correlation id in a request frame.
pub(super) const CORRELATION_ID_AT: usize = 8;
/// The bytes of a record batch that its length field does not count.
const BATCH_PREFIX: usize = 12;
/// The position of the number of records in a record batch.
const RECORD_COUNT_AT: usize = 57;
const NULL_FIELD: i8 = -1;

#[derive(Clone, Copy)]
enum Api {
    Produce = 0,
    Fetch = 1,
    Metadata = 3,
}

/// A partition of a topic.
#[derive(Clone, Copy)]
pub(super) struct Partition<'a> {
    pub(super) topic: &'a str,
    pub(super) index: u32,
}

/// The whole record batches in the response to a fetch.
#[derive(Default)]
pub(super) struct Fetched {
    pub(super) records: u64,
    pub(super) bytes: usize,
}

/// Creates the topic if it does not exist.
pub(super) fn metadata(topic: &str) -> Vec<u8> {
    request(Api::Metadata, |out| {
        out.put_i32(1);
        put_text(out, topic);
        out.put_u8(1);
    })
}

/// Appends a batch with `count` copies of a value, with `acks=1`.
pub(super) fn produce(partition: Partition<'_>, value: &[u8], count: usize) -> Vec<u8> {
    request(Api::Produce, |out| {
        // Transactional id, acks, timeout.
        out.put_i16(NULL_FIELD.into());
        out.put_i16(1);
        out.put_i32(30_000);
        put_partition(out, partition);
        put_sized(out, |out| put_batch(out, value, count));
    })
}

/// Reads without waiting. The response has at least one batch if there is one.
pub(super) fn fetch(partition: Partition<'_>, offset: u64, max_bytes: u32) -> Vec<u8> {
    request(Api::Fetch, |out| {
        // Replica id, maximum wait, minimum and maximum bytes, isolation level.
        [NULL_FIELD.into(), 0, 0, i32::MAX].into_iter().for_each(|field| out.put_i32(field));
        out.put_u8(0);
        put_partition(out, partition);
        out.put_u64(offset);
        out.put_u32(max_bytes);
    })
}

/// Reads the response to [`produce`], without its length. Returns the correlation id and the error code.
pub(super) fn produced(mut response: &[u8]) -> (u32, i16) {
    (response.get_u32(), partition_error(&mut response))
}

/// Reads the response to [`fetch`], without its length. The error is Kafka's code.
pub(super) fn fetched(mut response: &[u8]) -> Result<Fetched, i16> {
    // Correlation id, throttle time.
    response.advance(8);
    match partition_error(&mut response) {
        0 => {}
        error => return Err(error),
    }
    // High watermark, last stable offset, no aborted transactions, length of the records.
    response.advance(24);
    let mut fetched = Fetched::default();
    while let Some(mut length) = response.get(BATCH_PREFIX - 4..BATCH_PREFIX)
        && let Some((batch, rest)) = response.split_at_checked(BATCH_PREFIX + length.get_u32() as usize)
    {
        fetched.records += u64::from((&batch[RECORD_COUNT_AT..]).get_u32());
        fetched.bytes += batch.len();
        response = rest;
    }
    Ok(fetched)
}

/// Skips to the error code of the only partition, and returns it.
fn partition_error(response: &mut &[u8]) -> i16 {
    response.advance(4);
    let topic_len = usize::from(response.get_u16());
    response.advance(topic_len + 8);
    response.get_i16()
}

fn request(api: Api, body: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    const API_VERSION: i16 = 4;
    let mut frame = Vec::new();
    put_sized(&mut frame, |out| {
        out.put_i16(api as i16);
        out.put_i16(API_VERSION);
        out.put_u32(0);
        put_text(out, "bench");
        body(out);
    });
    frame
}

fn put_batch(out: &mut Vec<u8>, value: &[u8], count: usize) {
    const MAGIC: u8 = 2;
    let now = store::clock::now_millis();
    // Attributes, last offset delta, first and last timestamp, producer id and epoch, sequence, number of records.
    let mut checked = vec![0, 0];
    checked.put_u32(count as u32 - 1);
    [now, now, NULL_FIELD.into()].into_iter().for_each(|field| checked.put_i64(field));
    checked.put_i16(NULL_FIELD.into());
    checked.put_i32(NULL_FIELD.into());
    checked.put_u32(count as u32);
    for offset_delta in 0..count as i64 {
        // Attributes, timestamp delta, offset delta, key, value, headers.
        let mut record = vec![0];
        [0, offset_delta, NULL_FIELD.into(), value.len() as i64]
            .into_iter()
            .for_each(|field| put_varint(&mut record, field));
        record.extend(value);
        put_varint(&mut record, 0);
        put_varint(&mut checked, record.len() as i64);
        checked.extend(record);
    }
    out.put_u64(0);
    put_sized(out, |out| {
        // The leader epoch.
        out.put_i32(NULL_FIELD.into());
        out.put_u8(MAGIC);
        out.put_u32(crc32c::crc32c(&checked));
        out.extend(checked);
    });
}

fn put_partition(out: &mut Vec<u8>, partition: Partition<'_>) {
    out.put_i32(1);
    put_text(out, partition.topic);
    out.put_i32(1);
    out.put_u32(partition.index);
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    out.put_u16(text.len() as u16);
    out.extend(text.as_bytes());
}

/// Writes the length of the content before it.
fn put_sized(out: &mut Vec<u8>, content: impl FnOnce(&mut Vec<u8>)) {
    out.put_u32(0);
    let start = out.len();
    content(out);
    let length = (out.len() - start) as u32;
    out[start - 4..start].copy_from_slice(&length.to_be_bytes());
}

/// In zigzag encoding.
fn put_varint(out: &mut Vec<u8>, value: i64) {
    prost::encoding::encode_varint((value << 1 ^ value >> 63) as u64, out);
}
