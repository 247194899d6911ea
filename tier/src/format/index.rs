//! An index object: pages of sorted tables, and at its end a header that lists them. Headers and the pages of queues are
//! Protocol Buffers messages.

use prost::Message;

use super::pages::{EntryPage, PairPage};
use super::{Extent, LastRecord, Node, ObjectWriter};

const QUEUE_PAGE_BYTES: usize = 16 << 10;
const PAIRS_PER_PAGE: usize = 4096;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Header {
    /// Of a summary.
    #[prost(message, repeated, tag = "1")]
    pub(crate) children: Vec<Node>,
    /// A summary that would be too large lacks this table, and its children are searched instead.
    #[prost(message, optional, tag = "2")]
    pub(crate) queues: Option<QueueTable>,
    /// From the hash of a key to a block or a child. Likewise optional.
    #[prost(message, optional, tag = "3")]
    pub(crate) keys: Option<PairTable>,
    /// The other fields are those of a span.
    #[prost(message, repeated, tag = "4")]
    pub(crate) objects: Vec<DataObject>,
    #[prost(message, repeated, tag = "5")]
    pub(crate) blocks: Vec<Block>,
    #[prost(message, repeated, tag = "6")]
    pub(crate) entry_pages: Vec<Extent>,
    /// From the offset of a record within the span to its block.
    #[prost(message, optional, tag = "7")]
    pub(crate) offsets: Option<PairTable>,
    #[prost(message, optional, tag = "8")]
    pub(crate) last_record: Option<LastRecord>,
}

impl Header {
    pub(crate) fn row_counts(&self) -> RowCounts {
        let entry_bytes: usize = self.entry_pages.iter().map(|page| page.len as usize).sum();
        let offset_bytes = self.offsets.as_ref().map_or(0, PairTable::bytes);
        RowCounts { records: offset_bytes / size_of::<u64>(), entries: entry_bytes / EntryPage::ROW_BYTES }
    }
}

/// What a span holds.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RowCounts {
    records: usize,
    entries: usize,
}

impl std::iter::Sum for RowCounts {
    fn sum<I: Iterator<Item = RowCounts>>(counts: I) -> RowCounts {
        counts.fold(RowCounts::default(), |sum, next| RowCounts {
            records: sum.records + next.records,
            entries: sum.entries + next.entries,
        })
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct DataObject {
    /// It is deleted when all of them have expired.
    #[prost(string, repeated, tag = "1")]
    pub(crate) topics: Vec<String>,
}

/// Whole records of a data object, the smallest unit of a download.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Block {
    #[prost(uint32, tag = "1")]
    pub(crate) object: u32,
    #[prost(message, required, tag = "2")]
    pub(crate) extent: Extent,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct QueueTable {
    #[prost(message, repeated, tag = "1")]
    pub(crate) pages: Vec<QueuePageStart>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct QueuePageStart {
    #[prost(string, tag = "1")]
    topic: String,
    #[prost(int32, tag = "2")]
    id: i32,
    #[prost(message, required, tag = "3")]
    pub(crate) extent: Extent,
}

impl QueueTable {
    /// The only page that can have a queue.
    pub(crate) fn page_of(&self, topic: &str, id: i32) -> Option<Extent> {
        let after = self.pages.partition_point(|page| (page.topic.as_str(), page.id) <= (topic, id));
        Some(self.pages.get(after.checked_sub(1)?)?.extent)
    }
}

/// Sorted by topic and id.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct QueuePage {
    #[prost(message, repeated, tag = "1")]
    pub(crate) rows: Vec<QueueRow>,
}

impl QueuePage {
    pub(crate) fn parts(&self, topic: &str, id: i32) -> &[Part] {
        let found = self.rows.binary_search_by(|row| (row.topic.as_str(), row.id).cmp(&(topic, id)));
        found.map_or(&[], |at| &self.rows[at].parts)
    }
}

/// The messages of a queue in a node. Of a queue that was deleted and created again it has only the last one's.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct QueueRow {
    #[prost(string, tag = "1")]
    pub(crate) topic: String,
    #[prost(int32, tag = "2")]
    pub(crate) id: i32,
    #[prost(message, repeated, tag = "3")]
    pub(crate) parts: Vec<Part>,
}

/// The messages of a queue in one page of entries, or in one child.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Part {
    /// Queue offsets.
    #[prost(int64, tag = "1")]
    pub(crate) first: i64,
    #[prost(int64, tag = "2")]
    pub(crate) end: i64,
    #[prost(int64, tag = "3")]
    pub(crate) max_time: i64,
    /// The log offset after the last record.
    #[prost(uint64, tag = "4")]
    pub(crate) log_end: u64,
    /// The number of the page or the child.
    #[prost(uint32, tag = "5")]
    pub(crate) target: u32,
    /// The rows in that page.
    #[prost(uint32, tag = "6")]
    pub(crate) first_row: u32,
    #[prost(uint32, tag = "7")]
    pub(crate) end_row: u32,
}

impl Part {
    /// Whether it belongs to a newer queue than an earlier part, because its offsets begin again.
    pub(crate) fn restarts_after(&self, earlier: &Part) -> bool {
        self.first < earlier.end
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PairTable {
    #[prost(message, repeated, tag = "1")]
    pub(crate) pages: Vec<PairPageStart>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct PairPageStart {
    #[prost(uint32, tag = "1")]
    first: u32,
    #[prost(uint32, tag = "2")]
    last: u32,
    #[prost(message, required, tag = "3")]
    pub(crate) extent: Extent,
}

impl PairTable {
    /// The pages that can have a key.
    pub(crate) fn pages_of(&self, key: u32) -> impl Iterator<Item = Extent> {
        let from = self.pages.partition_point(|page| page.last < key);
        self.pages[from..].iter().take_while(move |page| page.first <= key).map(|page| page.extent)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.pages.iter().map(|page| page.extent.len as usize).sum()
    }
}

/// Writes an index object.
#[derive(Default)]
pub(crate) struct IndexWriter {
    pub(crate) object: ObjectWriter,
    pub(crate) header: Header,
}

impl IndexWriter {
    /// The rows must be sorted.
    pub(crate) fn queue_table(&mut self, rows: impl Iterator<Item = QueueRow>) -> QueueTable {
        let (mut rows, mut pages) = (rows.peekable(), Vec::new());
        while let Some(first) = rows.peek() {
            let (topic, id, mut page, mut bytes) = (first.topic.clone(), first.id, QueuePage::default(), 0);
            while let Some(row) = rows.next_if(|_| bytes < QUEUE_PAGE_BYTES) {
                bytes += row.encoded_len();
                page.rows.push(row);
            }
            pages.push(QueuePageStart { topic, id, extent: self.object.push(page.encode_to_vec()) });
        }
        QueueTable { pages }
    }

    pub(crate) fn pair_table(&mut self, mut pairs: Vec<u64>) -> PairTable {
        pairs.sort_unstable();
        pairs.dedup();
        let pages = pairs.chunks(PAIRS_PER_PAGE).map(|pairs| PairPageStart {
            first: PairPage::split(pairs[0]).0,
            last: PairPage::split(pairs[pairs.len() - 1]).0,
            extent: self.object.push(PairPage::encode(pairs)),
        });
        PairTable { pages: pages.collect() }
    }

    /// Appends the header, and returns where it is.
    pub(crate) fn finish(mut self) -> (ObjectWriter, Extent) {
        let header = self.object.push(self.header.encode_to_vec());
        (self.object, header)
    }
}
