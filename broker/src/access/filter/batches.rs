//! Filters for a batch that is stored as one record, whose body has the tags and properties of its messages.

use bytes::BufMut;
use store::record::batch::{self, Inner};
use store::record::properties::name;
use store::record::{NewRecord, Properties, RecordView, crc32, java_hash, sys_flag};
use store::{ReadFilter, ReadResult, RecordSlice};

use super::Filter;
use crate::base::message::properties::{self, Known};
use crate::base::message::rewrite;

/// The tags code of a record without a tag.
const NO_TAG: i64 = 0;
/// The size of a batch's message without its body and properties.
const INNER_OVERHEAD: usize = 22;

/// Also accepts a batch in which any message matches.
pub(crate) struct BatchFilter<'a>(&'a Filter);

impl BatchFilter<'_> {
    /// Returns `None` if the filter accepts all messages.
    pub(crate) fn of(filter: &Filter) -> Option<BatchFilter<'_>> {
        (!matches!(filter, Filter::Tags(tags) if tags.is_all())).then_some(BatchFilter(filter))
    }

    /// Reduces verified batches to their matching messages, for a client that cannot do that. A batch also gets the tag of
    /// its first match, because pop clients drop a record without a subscribed tag.
    #[cold]
    pub(crate) fn trim(&self, read: &mut ReadResult) {
        for record in &mut read.records {
            if let Some(trimmed) = RecordView::parse(record).ok().and_then(|view| self.trimmed(&view)) {
                read.bytes = read.bytes + trimmed.len() - record.len();
                *record = RecordSlice::downloaded(trimmed.into());
            }
        }
    }

    fn trimmed(&self, record: &RecordView<'_>) -> Option<Vec<u8>> {
        // A corrupt body must not get a valid checksum.
        if !is_batch(record) || self.matches(record, record.property_bytes()) || !record.body_crc_fits() {
            return None;
        }
        let messages = self.matching_messages(record)?;
        let mut properties = properties::Properties::default();
        properties.fill_from(record, &[]);
        if let Some(tag) = Properties::new(messages.first()?.properties).get_bytes(name::TAGS) {
            properties.put(Known::Tags, tag);
        }
        properties.shorten(0).then_some(())?;
        let (body, properties, mut out) = (&encode(&messages), properties.as_bytes(), Vec::new());
        rewrite::append(&NewRecord { body_crc: crc32(body), body, properties, ..rewrite::fields(record) }, &mut out);
        Some(out)
    }

    /// Returns `None` if the body is compressed or corrupt.
    fn matching_messages<'r>(&self, record: &RecordView<'r>) -> Option<Vec<Inner<'r>>> {
        let mut messages = Vec::new();
        batch::read(record.body(), &mut messages).ok()?;
        messages.retain(|message| self.matches(record, message.properties));
        Some(messages)
    }

    fn matches(&self, record: &RecordView<'_>, properties: &[u8]) -> bool {
        match self.0 {
            Filter::Tags(tags) => {
                tags.wants(Properties::new(properties).get(name::TAGS).map_or(NO_TAG, |tag| java_hash(tag).into()))
            }
            Filter::Sql(sql) => sql.wants(record, properties),
        }
    }
}

impl ReadFilter for BatchFilter<'_> {
    fn by_tags_code(&self, tags_code: i64) -> bool {
        tags_code == NO_TAG || self.0.by_tags_code(tags_code)
    }

    fn by_record(&self, record: &[u8]) -> bool {
        RecordView::parse(record).is_ok_and(|record| {
            // An unreadable body must not be skipped silently.
            self.matches(&record, record.property_bytes())
                || is_batch(&record) && self.matching_messages(&record).is_none_or(|messages| !messages.is_empty())
        })
    }

    fn reads_records(&self) -> bool {
        true
    }
}

fn is_batch(record: &RecordView<'_>) -> bool {
    record.sys_flag() & sys_flag::NEED_UNWRAP != 0
}

/// The reverse of [`batch::read`].
fn encode(messages: &[Inner<'_>]) -> Vec<u8> {
    let mut out = Vec::new();
    for message in messages {
        out.put_u32((INNER_OVERHEAD + message.body.len() + message.properties.len()) as u32);
        // Clients leave the magic code and the checksum 0.
        out.put_u64(0);
        out.put_i32(message.flag);
        out.put_u32(message.body.len() as u32);
        out.put_slice(message.body);
        out.put_u16(message.properties.len() as u16);
        out.put_slice(message.properties);
    }
    out
}
