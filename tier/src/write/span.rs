//! Builds the objects of a span: a range of the commit log, sorted by topic, queue and offset.

use std::collections::HashMap;
use std::ops::{ControlFlow, Range};
use std::time::Duration;

use bytes::BytesMut;
use store::Store;
use store::remote::ScannedRecord;
use store::unit::Entry;

use super::NewNode;
use crate::error::{Error, Result};
use crate::format::{
    Block, DataObject, EntryPage, IndexWriter, LastRecord, Location, Manifest, Node, ObjectWriter, PairPage, Part,
    QueueRow,
};

/// A block has one record at least, and ends before the one that would exceed this. Each reader keeps one in the cache.
const MAX_BLOCK_BYTES: usize = 64 << 10;
/// From this size on a block ends with its queue.
const MIN_BLOCK_BYTES: usize = 32 << 10;
/// A span is split into objects of at least this size, which are uploaded in parallel.
const MIN_OBJECT_BYTES: u64 = 64 << 20;
/// The records of a queue are scattered over the log, so this many are prefetched before their copy.
const PREFETCHED_RECORDS: usize = 16;
/// The memory for the index, while it is built and in the object.
const RECORD_OVERHEAD_BYTES: usize = 48;
const ENTRY_OVERHEAD_BYTES: usize = 96;
const KEY_OVERHEAD_BYTES: usize = 20;
const QUEUE_OVERHEAD_BYTES: usize = 512;
/// The table of log offsets has keys of 32 bits.
const MAX_SPAN_BYTES: u64 = 1 << 31;

/// The records of a range, before they are sorted.
#[derive(Default)]
struct Collected {
    topics: HashMap<Box<[u8]>, HashMap<i32, u32>>,
    queues: Vec<CollectedQueue>,
    records: Vec<CollectedRecord>,
    /// Pairs of a key's hash and the number of its record.
    keys: Vec<u64>,
    times: Option<(i64, i64)>,
    memory: usize,
}

#[derive(Default)]
struct CollectedQueue {
    topic: String,
    id: i32,
    /// The numbers of the records that name this queue.
    records: Vec<u32>,
    record_bytes: u64,
    /// The queue's messages, with the numbers of their records. A light queue has those of other queues.
    entries: Vec<(Entry, u32)>,
    /// The offset after the last entry. With many queues that entry has left the processor's cache.
    end: Option<i64>,
}

struct CollectedRecord {
    offset: u64,
    size: usize,
    location: Location,
}

/// Builds the span that continues a manifest, for its successor `next`. It has the records that end by `limit`, as far
/// as they fit into `memory`, and copies them into `buffer`. Returns `None` without one. Blocks on the disk.
pub(crate) fn build(
    store: &Store,
    next: &Manifest,
    limit: u64,
    memory: usize,
    buffer: &mut BytesMut,
) -> Result<Option<(NewNode, LastRecord)>> {
    let mut collected = Collected::default();
    let range = next.end..limit.min(next.end + MAX_SPAN_BYTES);
    let scanned = store.scan_for_upload(range.clone(), |record| {
        let end = record.view().phys_offset().cast_unsigned() + record.view().size() as u64;
        if end > range.end || collected.memory >= memory {
            return ControlFlow::Break(());
        }
        collected.add(record);
        ControlFlow::Continue(())
    });
    let scanned = scanned.map_err(|error| Error::Local(format!("the commit log is corrupt: {error}")))?;
    let (Some(last), Some((min_time, max_time))) = (collected.records.last(), collected.times) else { return Ok(None) };
    if scanned.corrupt_bytes > 0 {
        tracing::error!(from = range.start, bytes = scanned.corrupt_bytes, "corrupt records are not uploaded");
    }
    // The padding of a file counts only once it is durable: after a crash a record could take its place.
    let end = if scanned.end <= range.end { scanned.end } else { last.offset + last.size as u64 };
    let last_record = LastRecord::new(last.offset, &bytes_of(store, last)?);

    let mut index = IndexWriter::default();
    // Rounded up, so that the next span of about this size fits as well.
    let bytes = collected.queues.iter().map(|queue| queue.record_bytes as usize).sum::<usize>();
    buffer.clear();
    if !buffer.try_reclaim(bytes) {
        *buffer = BytesMut::with_capacity(bytes.next_power_of_two().min(memory).max(bytes));
    }
    let data = collected.write_data(store, &mut index, buffer)?;
    collected.write_tables(range.start, &mut index);
    index.header.last_record = Some(last_record);
    let row_counts = index.header.row_counts();
    let (index, header) = index.finish();
    let Manifest { sequence, attempt, .. } = *next;
    let node =
        Node { sequence, attempt, level: 0, start: range.start, end, min_time, max_time, header, is_merged: false };
    Ok(Some((NewNode { node, row_counts, index, data }, last_record)))
}

fn bytes_of(store: &Store, record: &CollectedRecord) -> Result<store::RecordSlice> {
    store.log().slice(record.offset, record.size).ok_or_else(|| unreadable(record))
}

fn unreadable(record: &CollectedRecord) -> Error {
    Error::Local(format!("the commit log cannot be read at {}", record.offset))
}

/// Topics whose retention times round up to the same power of two share their objects.
fn retention_class(retention: Duration) -> u64 {
    (retention.as_secs() / 3600).next_power_of_two()
}

impl Collected {
    fn add(&mut self, record: &ScannedRecord<'_>) {
        let (view, number) = (record.view(), self.records.len() as u32);
        let (offset, time) = (view.phys_offset().cast_unsigned(), view.store_timestamp());
        self.records.push(CollectedRecord { offset, size: view.size(), location: Location::default() });
        self.times = Some(self.times.map_or((time, time), |(min, max)| (min.min(time), max.max(time))));
        let keys_before = self.keys.len();
        record.for_each_key(|hash| self.keys.push(PairPage::join(hash, number)));
        self.memory += view.size() + RECORD_OVERHEAD_BYTES + (self.keys.len() - keys_before) * KEY_OVERHEAD_BYTES;

        let queue = self.queue(view.topic_bytes(), view.queue_id());
        queue.records.push(number);
        queue.record_bytes += view.size() as u64;
        let Some(entry) = record.entry() else { return };
        if queue.end == Some(entry.offset) || !record.is_misplaced(entry) {
            queue.add(entry, number);
            self.memory += ENTRY_OVERHEAD_BYTES;
        }
        for light in record.light_entries(entry) {
            self.queue(light.topic.as_bytes(), light.queue_id).add(light.entry, number);
            self.memory += ENTRY_OVERHEAD_BYTES;
        }
    }

    fn queue(&mut self, topic: &[u8], id: i32) -> &mut CollectedQueue {
        let number = match self.topics.get(topic).and_then(|queues| queues.get(&id)) {
            Some(number) => *number as usize,
            None => {
                self.topics.entry(topic.into()).or_default().insert(id, self.queues.len() as u32);
                let topic = String::from_utf8_lossy(topic).into_owned();
                self.memory += QUEUE_OVERHEAD_BYTES + 3 * topic.len();
                self.queues.push(CollectedQueue { topic, id, ..CollectedQueue::default() });
                self.queues.len() - 1
            }
        };
        &mut self.queues[number]
    }

    /// Sorts the queues, copies their records into blocks, and notes where each one is.
    fn write_data(
        &mut self,
        store: &Store,
        index: &mut IndexWriter,
        block: &mut BytesMut,
    ) -> Result<Vec<ObjectWriter>> {
        self.topics = HashMap::new();
        self.queues.sort_unstable_by(|left, right| (&left.topic, left.id).cmp(&(&right.topic, right.id)));
        let retentions: HashMap<_, _> = store.topic_retentions().into_iter().collect();
        let class = |queue: &CollectedQueue| retentions.get(&queue.topic).copied().map(retention_class);
        let mut queues: Vec<_> =
            self.queues.iter().filter(|it| !it.records.is_empty()).map(|it| (class(it), it)).collect();
        queues.sort_by_key(|(class, _)| *class);

        let mut data = DataWriter { objects: Vec::new(), block, index };
        let (mut file, mut prefetch) = (None::<store::RecordSlice>, store.log_prefetcher());
        for class in queues.chunk_by(|left, right| left.0 == right.0) {
            let mut rest: u64 = class.iter().map(|(_, queue)| queue.record_bytes).sum();
            data.begin_object();
            for (_, queue) in class {
                if data.block.len() >= MIN_BLOCK_BYTES {
                    data.end_block();
                }
                for (at, number) in queue.records.iter().enumerate() {
                    if at % PREFETCHED_RECORDS == 0 {
                        let next = queue.records[at..].iter().take(PREFETCHED_RECORDS);
                        next.map(|it| &self.records[*it as usize]).for_each(|it| prefetch(it.offset, it.size));
                    }
                    let record = &mut self.records[*number as usize];
                    let near = file.as_ref().and_then(|file| file.look(record.offset, record.size));
                    record.location = match near {
                        Some(bytes) => data.push(&queue.topic, bytes, rest),
                        None => data.push(&queue.topic, file.insert(bytes_of(store, record)?), rest),
                    };
                    if file.as_ref().is_some_and(|file| file.is_damaged()) {
                        // Its lost pages read as zeros, also those that were intact during the scan.
                        let copy = &data.block[record.location.position as usize..];
                        store
                            .record(record.offset)
                            .ok()
                            .filter(|it| **it == *copy)
                            .ok_or_else(|| unreadable(record))?;
                    }
                    rest -= record.size as u64;
                }
            }
        }
        data.end_block();
        Ok(data.objects)
    }

    fn write_tables(self, start: u64, index: &mut IndexWriter) {
        let Collected { queues, records, mut keys, .. } = self;
        let (mut page, mut rows) = (Vec::new(), Vec::new());
        for CollectedQueue { topic, id, entries, .. } in queues.into_iter().filter(|it| !it.entries.is_empty()) {
            let (mut entries, mut parts) = (&entries[..], Vec::new());
            while !entries.is_empty() {
                // A read ends with a page, so a queue that fits into one is not split.
                if !page.is_empty() && page.len() / EntryPage::ROW_BYTES + entries.len() > EntryPage::MAX_ROWS {
                    index.header.entry_pages.push(index.object.push(std::mem::take(&mut page)));
                }
                let first_row = page.len() / EntryPage::ROW_BYTES;
                let here;
                (here, entries) = entries.split_at(entries.len().min(EntryPage::MAX_ROWS - first_row));
                here.iter().for_each(|(entry, at)| EntryPage::put(&mut page, entry, records[*at as usize].location));
                parts.push(part(here, index.header.entry_pages.len(), first_row..first_row + here.len()));
            }
            rows.push(QueueRow { topic, id, parts });
        }
        index.header.entry_pages.extend((!page.is_empty()).then(|| index.object.push(page)));
        index.header.queues = Some(index.queue_table(rows.into_iter()));
        for pair in &mut keys {
            let (hash, record) = PairPage::split(*pair);
            *pair = PairPage::join(hash, records[record as usize].location.block);
        }
        index.header.keys = Some(index.pair_table(keys));
        let offsets =
            records.iter().map(|record| PairPage::join((record.offset - start) as u32, record.location.block));
        index.header.offsets = Some(index.pair_table(offsets.collect()));
    }
}

/// The entries must not be empty.
fn part(entries: &[(Entry, u32)], page: usize, rows: Range<usize>) -> Part {
    let (first, last) = (entries[0].0, entries[entries.len() - 1].0);
    Part {
        first: first.offset,
        end: last.next_offset(),
        max_time: entries.iter().map(|(entry, _)| entry.store_timestamp).fold(i64::MIN, i64::max),
        log_end: last.unit.end().cast_unsigned(),
        target: page as u32,
        first_row: rows.start as u32,
        end_row: rows.end as u32,
    }
}

impl CollectedQueue {
    fn add(&mut self, entry: Entry, record: u32) {
        match self.end {
            // As in the local queue, the first record with an offset counts, unless the queue was created again.
            Some(end) if entry.offset < end && entry.offset > 0 => return,
            Some(_) if entry.offset == 0 => self.entries.clear(),
            _ => {}
        }
        self.end = Some(entry.next_offset());
        self.entries.push((entry, record));
    }
}

/// Writes the data objects, and lists them and their blocks in the header.
struct DataWriter<'a> {
    objects: Vec<ObjectWriter>,
    block: &'a mut BytesMut,
    index: &'a mut IndexWriter,
}

impl DataWriter<'_> {
    fn begin_object(&mut self) {
        self.end_block();
        self.objects.push(ObjectWriter::default());
        self.index.header.objects.push(DataObject::default());
    }

    fn end_block(&mut self) {
        let number = self.objects.len().saturating_sub(1) as u32;
        if let Some(object) = self.objects.last_mut().filter(|_| !self.block.is_empty()) {
            let extent = object.push(self.block.split());
            self.index.header.blocks.push(Block { object: number, extent });
        }
    }

    /// `rest`: the bytes of this record and of the following ones of its class.
    fn push(&mut self, topic: &str, record: &[u8], rest: u64) -> Location {
        if self.block.len() + record.len() > MAX_BLOCK_BYTES {
            self.end_block();
        }
        if self.block.is_empty() && self.objects.last().is_some_and(|object| object.len.min(rest) >= MIN_OBJECT_BYTES) {
            self.begin_object();
        }
        let object = self.index.header.objects.last_mut();
        if let Some(object) = object.filter(|object| object.topics.last().is_none_or(|last| last != topic)) {
            object.topics.push(topic.to_owned());
        }
        let location = Location { block: self.index.header.blocks.len() as u32, position: self.block.len() as u32 };
        self.block.extend_from_slice(record);
        location
    }
}
