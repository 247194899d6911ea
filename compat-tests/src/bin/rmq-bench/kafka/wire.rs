//! Kafka requests for one partition, in versions without tagged fields, and their responses.

use std::time::Duration;

use bytes::{Buf, BufMut};

/// The position of the correlation id in a request frame.
pub(super) const CORRELATION_ID_AT: usize = 8;
/// The bytes of a record batch that its length field does not count.
const BATCH_PREFIX: usize = 12;
/// The position of the number of records in a record batch.
const RECORD_COUNT_AT: usize = 57;
const REQUEST_TIMEOUT_MILLIS: i32 = 30_000;
const NULL_FIELD: i8 = -1;

#[derive(Clone, Copy)]
enum Api {
    Produce = 0,
    Fetch = 1,
    Metadata = 3,
    CreateTopics = 19,
}

/// The replicas that must have a batch before the response.
#[derive(Clone, Copy)]
pub(super) enum Acks {
    Leader = 1,
    All = -1,
}

#[derive(Clone, Copy)]
pub(super) struct Record<'a> {
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: &'a [u8],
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

/// Creates a topic that has a replica on each of the nodes from 1 to `nodes`. Node 1 leads all partitions.
pub(super) fn create_topic(topic: &str, partitions: u32, nodes: u32) -> Vec<u8> {
    request(Api::CreateTopics, |out| {
        out.put_i32(1);
        put_text(out, topic);
        // The assignments replace the number of partitions and the replication factor.
        out.put_i32(NULL_FIELD.into());
        out.put_i16(NULL_FIELD.into());
        out.put_u32(partitions);
        for index in 0..partitions {
            [index, nodes].into_iter().chain(1..=nodes).for_each(|field| out.put_u32(field));
        }
        // Number of settings, timeout, whether to validate only.
        out.put_i32(0);
        out.put_i32(REQUEST_TIMEOUT_MILLIS);
        out.put_u8(0);
    })
}

/// Appends a batch with `count` copies of a record.
pub(super) fn produce(partition: Partition<'_>, record: Record<'_>, count: usize, acks: Acks) -> Vec<u8> {
    request(Api::Produce, |out| {
        // Transactional id, acks, timeout.
        out.put_i16(NULL_FIELD.into());
        out.put_i16(acks as i16);
        out.put_i32(REQUEST_TIMEOUT_MILLIS);
        put_partition(out, partition);
        put_sized(out, |out| put_batch(out, record, count));
    })
}

/// Waits at most `wait` for a first record. The response has at least one batch if there is one.
pub(super) fn fetch(partition: Partition<'_>, offset: u64, max_bytes: u32, wait: Duration) -> Vec<u8> {
    request(Api::Fetch, |out| {
        // Replica id, maximum wait, minimum and maximum bytes, isolation level.
        [NULL_FIELD.into(), wait.as_millis() as i32, 1, i32::MAX].into_iter().for_each(|field| out.put_i32(field));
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
pub(super) fn fetched(response: &[u8]) -> Result<Fetched, i16> {
    read_batches(response, |_| {})
}

/// As [`fetched`], and passes the value of each record to `each`.
pub(super) fn fetched_values(response: &[u8], mut each: impl FnMut(&[u8])) -> Result<Fetched, i16> {
    read_batches(response, |batch| {
        let mut records = &batch[RECORD_COUNT_AT..];
        for _ in 0..records.get_u32() {
            // The value follows the attributes, the timestamp delta, the offset delta and the key.
            let record = &mut &get_bytes(&mut records)[1..];
            _ = (get_varint(record), get_varint(record), get_bytes(record));
            each(get_bytes(record));
        }
    })
}

fn read_batches(mut response: &[u8], mut each: impl FnMut(&[u8])) -> Result<Fetched, i16> {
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
        each(batch);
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

fn put_batch(out: &mut Vec<u8>, Record { key, value }: Record<'_>, count: usize) {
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
        let key_length = key.map_or(NULL_FIELD.into(), |key| key.len() as i64);
        [0, offset_delta, key_length].into_iter().for_each(|field| put_varint(&mut record, field));
        record.extend(key.unwrap_or_default());
        put_varint(&mut record, value.len() as i64);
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

fn get_varint(input: &mut &[u8]) -> i64 {
    let zigzag = prost::encoding::decode_varint(input).unwrap_or_default();
    (zigzag >> 1) as i64 ^ -(zigzag as i64 & 1)
}

/// Reads a length and as many bytes. A null field reads as empty.
fn get_bytes<'a>(input: &mut &'a [u8]) -> &'a [u8] {
    let length = get_varint(input).max(0) as usize;
    input.split_off(..length).unwrap_or_default()
}
