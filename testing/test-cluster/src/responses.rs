//! Reads responses.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use remoting::Command;
use serde_json::Value;
use store::record::{RecordView, delivery};

/// Whether this process has started Java or a release. They deliver the records of our stores with their hidden checksums.
static HAS_OTHER_IMPLEMENTATION: AtomicBool = AtomicBool::new(false);

/// Parses the body as JSON.
pub fn json(response: &Command) -> Value {
    remoting::body::fastjson::from_slice(&response.body).expect("a JSON body")
}

/// Returns a numeric field of a response.
pub fn number(response: &Command, field: &str) -> i64 {
    let text = response.get(field).unwrap_or_else(|| panic!("no {field} in {response:?}"));
    text.parse().unwrap()
}

/// A stored message, with the names of `RecordView`.
#[derive(Clone, Debug, PartialEq)]
pub struct Stored {
    pub topic: String,
    pub queue_offset: i64,
    pub phys_offset: i64,
    pub store_timestamp: i64,
    pub store_host: SocketAddr,
    pub born_host: SocketAddr,
    pub reconsume_times: i32,
    pub body: String,
    pub properties: Vec<(String, String)>,
}

impl Stored {
    /// Returns the value of a property.
    pub fn property(&self, name: &str) -> Option<&str> {
        self.properties.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }
}

pub(crate) fn expect_other_implementation() {
    HAS_OTHER_IMPLEMENTATION.store(true, Ordering::Relaxed);
}

/// Reads the first record of a response, as the strictest client does.
///
/// # Errors
/// The record is malformed, or has a checksum that Java's broker would not send.
pub fn delivered_record(body: &[u8]) -> Result<RecordView<'_>, String> {
    let record = RecordView::parse(body).map_err(|error| error.to_string())?;
    if HAS_OTHER_IMPLEMENTATION.load(Ordering::Relaxed) {
        return Ok(record);
    }
    let properties = String::from_utf8_lossy(record.property_bytes());
    let is_property = |piece: &str| piece.split_once('\x01').is_some_and(|(name, _)| !name.is_empty());
    if !properties.split_terminator('\x02').all(is_property) {
        return Err(format!("{record:?} has malformed properties: {properties:?}"));
    }
    let mut delivered = Vec::new();
    delivery::append(record.bytes(), &mut delivered);
    if delivered != record.bytes() {
        return Err(format!("{record:?} has its hidden checksum"));
    }
    Ok(record)
}

/// Returns the records of a body.
pub fn records(mut body: &[u8]) -> Vec<Stored> {
    let mut records = Vec::new();
    while !body.is_empty() {
        let view = delivered_record(body).unwrap();
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        records.push(Stored {
            topic: view.topic().to_owned(),
            queue_offset: view.queue_offset(),
            phys_offset: view.phys_offset(),
            store_timestamp: view.store_timestamp(),
            store_host: view.store_host(),
            born_host: view.born_host(),
            reconsume_times: view.reconsume_times(),
            body: String::from_utf8_lossy(view.body()).into_owned(),
            properties: view.properties().map(|(name, value)| (text(name), text(value))).collect(),
        });
        body = &body[view.size()..];
    }
    records
}

/// Returns the messages of a pop response with their receipt handles, as a Java client builds them.
pub fn popped(response: &Command, broker_name: &str) -> Vec<(Stored, String)> {
    let field = |name| response.get(name).unwrap_or_default();
    let rows = |name| field(name).split_terminator(';').map(|row| row.split(' ').collect::<Vec<_>>());
    let [pop_time, invisible_time, revive_queue] = ["popTime", "invisibleTime", "reviveQid"].map(field);
    let mut handles = Vec::new();
    for (start, offsets) in rows("startOffsetInfo").zip(rows("msgOffsetInfo")) {
        let [retry, queue_id, start] = start[..] else { panic!("bad startOffsetInfo in {response:?}") };
        assert_eq!([retry, queue_id], offsets[..2]);
        let prefix = format!("{start} {pop_time} {invisible_time} {revive_queue} {retry} {broker_name} {queue_id}");
        handles.extend(offsets[2].split(',').map(|offset| format!("{prefix} {offset}")));
    }
    let messages = records(&response.body);
    assert_eq!(messages.len(), handles.len());
    messages.into_iter().zip(handles).collect()
}
