//! The body of a state record: lines of JSON. The first is the [`Header`], each other one an entry.
//!
//! ```text
//! {"section":"topics","at":4096,"part":0,"last":true}
//! ["orders",{"readQueueNums":8}]
//! ["removed",null]
//! ```

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use store::record::Entry as LogEntry;

use super::section::{Collected, SectionId, Value};
use crate::base::names::{SELF_TEST_TOPIC, STATE_QUEUE};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) section: SectionId,
    pub(super) at: Collected,
    /// The index of the record in its snapshot; `None` in a record of changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) part: Option<u32>,
    /// Whether the record completes its snapshot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) last: bool,
}

/// Takes the entries of a section, and passes them on in records of a limited size.
pub(crate) struct Entries<'a> {
    header: Header,
    /// The size from which on lines go into the next record.
    limit: usize,
    lines: Vec<u8>,
    write: &'a mut dyn FnMut(Vec<u8>),
}

impl<'a> Entries<'a> {
    /// `header` is that of the first record; `write` gets the bodies.
    pub(super) fn new(header: Header, limit: usize, write: &'a mut dyn FnMut(Vec<u8>)) -> Entries<'a> {
        Entries { header, limit, lines: Vec::new(), write }
    }

    /// Sets the whole value of a key. A value that is `null` in JSON removes the key.
    pub(crate) fn put(&mut self, key: &str, value: &impl Serialize) {
        let start = self.lines.len();
        self.lines.push(b'\n');
        if let Err(error) = serde_json::to_writer(&mut self.lines, &(key, value)) {
            tracing::error!(section = ?self.header.section, key, %error, "cannot encode an entry of the state log");
            self.lines.truncate(start);
        } else if self.lines.len() > self.limit && start > 0 {
            self.write_record(start);
        }
    }

    /// Removes a key.
    pub(crate) fn remove(&mut self, key: &str) {
        self.put(key, &());
    }

    /// Writes the remaining entries. A snapshot always has a last record.
    pub(super) fn finish(mut self) {
        self.header.last = self.header.part.is_some();
        if self.header.last || !self.lines.is_empty() {
            self.write_record(self.lines.len());
        }
    }

    fn write_record(&mut self, len: usize) {
        let mut body = serde_json::to_vec(&self.header).unwrap_or_default();
        body.extend(self.lines.drain(..len));
        (self.write)(body);
        self.header.part = self.header.part.map(|part| part + 1);
    }
}

/// An entry: the key, and the value unless it is removed.
pub(super) type Entry<'a> = (String, Option<Value<'a>>);

/// Decodes a body. `None`: it is no state record, or that of an unknown section.
pub(super) fn decode(body: &[u8]) -> Option<(Header, impl Iterator<Item = serde_json::Result<Entry<'_>>>)> {
    let mut lines = body.split(|byte| *byte == b'\n');
    let header = serde_json::from_slice(lines.next()?).ok()?;
    let entries = lines.map(|line| {
        serde_json::from_slice::<(String, Option<&RawValue>)>(line).map(|(key, value)| (key, value.map(Value)))
    });
    Some((header, entries))
}

/// Whether whole records of the commit log contain a state record of a section.
pub(crate) fn has_section(mut records: &[u8], section: SectionId) -> bool {
    while let Ok(entry) = LogEntry::read(records) {
        let size = match entry {
            LogEntry::Blank(size) => size as usize,
            LogEntry::Record(record) => {
                let is_state = record.queue_id() == STATE_QUEUE && record.topic() == SELF_TEST_TOPIC;
                if is_state && decode(record.body()).is_some_and(|(header, _)| header.section == section) {
                    return true;
                }
                record.size()
            }
        };
        records = records.get(size.max(1)..).unwrap_or_default();
    }
    false
}
