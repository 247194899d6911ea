//! Moves the bytes of scheduled, delayed and half messages from the system topics that hold them to their own topics.
//!
//! Only a record names its topic, so these records are read from the commit log. The sums are kept for each commit log file.
//! A topic needs 24 bytes of memory for each file that has such a record of it.

use std::collections::HashMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Instant;

use store::record::RecordView;
use store::replicate::Source;
use store::segment::SegmentSlice;
use store::{Queue, Store};

use crate::base::names;
use crate::base::queue_search::first_offset_from;
use crate::metadata::tables::topics::TopicTable;
use crate::produce::forward::final_destination;

const HOLDING_TOPICS: [&str; 4] =
    [names::TIMER_TOPIC, names::SCHEDULE_TOPIC, names::HALF_TOPIC, names::TRANS_CHECK_MAX_TIME_TOPIC];
/// A replica can see a record before its topic, but a record can also name a topic that never exists. The sums of such topics
/// are kept only while the number of all counted topics exceeds that of the existing ones by less than this.
const MAX_UNKNOWN_TOPICS: usize = 10_000;
/// The clock is read after so many records.
const RECORDS_PER_DEADLINE_CHECK: i64 = 64;

/// What to add to the sums of each topic's own queues.
pub(super) type SizeAdjustments = HashMap<Box<str>, SizeAdjustment>;

#[derive(Clone, Copy, Default)]
pub(super) struct SizeAdjustment {
    pub(super) bytes: i64,
    /// The part that was appended since the last pass.
    pub(super) added_bytes: i64,
}

/// The records of one topic in one file.
#[derive(Default)]
struct FileShare {
    /// The sums are in the order of [`HOLDING_TOPICS`]. A file is smaller than 2 GiB.
    bytes: [u32; HOLDING_TOPICS.len()],
    last_record: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RecordAge {
    BeforeStartup,
    New,
}

/// The index in [`HOLDING_TOPICS`], and the queue id.
type HoldingQueue = (usize, i32);

pub(super) struct PendingBytes {
    store: Arc<Store>,
    log: Source,
    topics: Arc<TopicTable>,
    /// The shares of each topic are in the order of their files.
    shares: HashMap<Box<str>, Vec<FileShare>>,
    added: SizeAdjustments,
    /// The next queue offset to read.
    new_records: HashMap<HoldingQueue, i64>,
    /// The queue offsets from before the startup that are not read yet.
    old_records: Vec<(usize, Arc<Queue>, Range<i64>)>,
}

impl PendingBytes {
    pub(super) fn new(store: Arc<Store>, topics: Arc<TopicTable>) -> PendingBytes {
        let old_records: Vec<_> =
            holding_queues(&store).map(|(holder, queue)| (holder, queue.clone(), 0..queue.max_offset())).collect();
        PendingBytes {
            log: store.source(),
            topics,
            shares: HashMap::new(),
            added: SizeAdjustments::new(),
            new_records: old_records
                .iter()
                .map(|(holder, queue, offsets)| ((*holder, queue.id()), offsets.end))
                .collect(),
            old_records,
            store,
        }
    }

    pub(super) fn has_counted_old_records(&self) -> bool {
        self.old_records.is_empty()
    }

    pub(super) fn count_old_records(&mut self, deadline: Instant) {
        while let Some((holder, queue, mut offsets)) = self.old_records.pop() {
            if self.count(holder, &queue, &mut offsets, RecordAge::BeforeStartup, deadline).is_break() {
                return self.old_records.push((holder, queue, offsets));
            }
        }
    }

    /// Counts the records before `log_end`, or breaks at the deadline.
    pub(super) fn count_new_records(&mut self, log_end: u64, deadline: Instant) -> ControlFlow<()> {
        for (holder, queue) in holding_queues(&self.store.clone()) {
            // A queue that was removed after its messages had expired begins at 0 again.
            let next = self
                .new_records
                .get(&(holder, queue.id()))
                .copied()
                .filter(|next| *next <= queue.max_offset())
                .unwrap_or(0);
            if next < queue.max_offset() {
                let mut offsets = next..first_offset_from(&queue, log_end);
                let progress = self.count(holder, &queue, &mut offsets, RecordAge::New, deadline);
                self.new_records.insert((holder, queue.id()), offsets.start);
                progress?;
            }
        }
        ControlFlow::Continue(())
    }

    /// Returns the adjustments for the present commit log.
    pub(super) fn take_adjustments(&mut self) -> SizeAdjustments {
        let log_start = self.store.log_range().start;
        let mut adjustments = std::mem::take(&mut self.added);
        let mut held_bytes = [0; HOLDING_TOPICS.len()];
        self.shares.retain(|topic, shares| {
            let is_gone = |share: &FileShare| {
                share.last_record < log_start || self.store.deletions().topic_emptied_after(topic, share.last_record)
            };
            shares.drain(..shares.partition_point(is_gone));
            let mut topic_bytes = 0;
            for share in shares.iter() {
                for (sum, bytes) in held_bytes.iter_mut().zip(share.bytes) {
                    *sum += i64::from(bytes);
                    topic_bytes += i64::from(bytes);
                }
            }
            update(&mut adjustments, topic, |it| it.bytes += topic_bytes);
            !shares.is_empty()
        });
        for (holder, bytes) in HOLDING_TOPICS.into_iter().zip(held_bytes) {
            update(&mut adjustments, holder, |it| it.bytes -= bytes);
        }
        adjustments
    }

    /// Advances the start of `offsets` to its end, or breaks at the deadline.
    fn count(
        &mut self,
        holder: usize,
        queue: &Queue,
        offsets: &mut Range<i64>,
        age: RecordAge,
        deadline: Instant,
    ) -> ControlFlow<()> {
        loop {
            offsets.start = offsets.start.max(queue.first_offset_in_log());
            if offsets.is_empty() {
                return ControlFlow::Continue(());
            }
            let block = offsets.start..offsets.end.min(offsets.start + RECORDS_PER_DEADLINE_CHECK);
            // The entries end early at the end of a queue file. An entry that cannot be read is skipped.
            offsets.start += self.count_block(holder, queue, block, age).max(1);
            if Instant::now() >= deadline {
                return ControlFlow::Break(());
            }
        }
    }

    /// Returns the number of entries that it has read.
    fn count_block(&mut self, holder: usize, queue: &Queue, block: Range<i64>, age: RecordAge) -> i64 {
        let entries = queue.entries(block.start).into_iter().flatten().take_while(|entry| entry.offset < block.end);
        let units: Vec<_> = entries.map(|entry| entry.unit).collect();
        let file_len = self.log.file_len();
        let file_of = |offset: i64| offset.cast_unsigned() / file_len;
        for units in units.chunk_by(|left, right| file_of(left.phys) == file_of(right.phys)) {
            let first = units[0].phys;
            let Some(slice) = self.log.slice(first.cast_unsigned()) else { continue };
            let records = units
                .iter()
                .filter_map(|unit| pending_record(&slice, usize::try_from(unit.phys.checked_sub(first)?).ok()?));
            // Neighbouring records mostly have the same topic, so they share one update of the sums.
            for run in Vec::from_iter(records).chunk_by(|left, right| left.0 == right.0) {
                self.add_run(holder, run, age);
            }
        }
        units.len() as i64
    }

    /// Adds consecutive records of one topic in one file.
    fn add_run(&mut self, holder: usize, run: &[(&str, RecordView<'_>)], age: RecordAge) {
        let (topic, deletions) = (run[0].0, self.store.deletions());
        let offset_of = |record: &RecordView<'_>| record.phys_offset().cast_unsigned();
        let records =
            run.iter().map(|(_, record)| record).filter(|it| !deletions.topic_emptied_after(topic, offset_of(it)));
        let Some(last_record) = records.clone().next_back().map(offset_of) else { return };
        let bytes = records.map(|record| record.size() as u32).sum::<u32>();
        let has_room =
            || self.shares.len() < self.topics.len() + MAX_UNKNOWN_TOPICS && names::is_valid_destination(topic);
        if !(self.shares.contains_key(topic) || self.topics.contains(topic) || has_room()) {
            return;
        }
        let file_len = self.log.file_len();
        update(&mut self.shares, topic, |shares| {
            let found = shares.binary_search_by_key(&(last_record / file_len), |share| share.last_record / file_len);
            let at = found.unwrap_or_else(|at| {
                shares.insert(at, FileShare::default());
                at
            });
            let share = &mut shares[at];
            if deletions.topic_emptied_after(topic, share.last_record) {
                *share = FileShare::default();
            }
            share.bytes[holder] = share.bytes[holder].saturating_add(bytes);
            share.last_record = share.last_record.max(last_record);
        });
        if age == RecordAge::New {
            update(&mut self.added, topic, |it| it.added_bytes += i64::from(bytes));
            update(&mut self.added, HOLDING_TOPICS[holder], |it| it.added_bytes -= i64::from(bytes));
        }
    }
}

fn holding_queues(store: &Store) -> impl Iterator<Item = (usize, Arc<Queue>)> {
    let topics = HOLDING_TOPICS.into_iter().enumerate();
    topics.flat_map(|(holder, topic)| store.queues_of(topic).into_iter().map(move |queue| (holder, queue)))
}

/// Returns the record at a position, with the topic for which it waits.
fn pending_record(log: &SegmentSlice, position: usize) -> Option<(&str, RecordView<'_>)> {
    let record = RecordView::parse(log.get(position..)?).ok()?;
    Some((final_destination(&record)?, record))
}

/// Changes a value, and allocates its key only if that is new.
fn update<V: Default>(map: &mut HashMap<Box<str>, V>, key: &str, change: impl FnOnce(&mut V)) {
    match map.get_mut(key) {
        Some(value) => change(value),
        None => change(map.entry(key.into()).or_default()),
    }
}
