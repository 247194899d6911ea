//! Compares records with their consume queue entries. It keeps a small window of each queue in memory.

use std::collections::BTreeMap;
use std::io::Write;
use std::ops::Range;

use super::{Findings, report_record};
use crate::ctl::corrupt::CorruptRanges;
use crate::ctl::deleted::{History, Metadata};
use crate::ctl::queues::QueueDump;
use crate::ctl::{CtlError, StoreDir, ranges};
use crate::lmq;
use crate::record::properties::name;
use crate::record::{RecordView, sys_flag};
use crate::unit::Entry;

/// The windows of all queues together have about so many entries.
const CACHED_ENTRIES: usize = 400_000;

#[derive(Default)]
pub(super) struct QueueCheck {
    topics: BTreeMap<String, Topic>,
    /// The highest log offset in any entry.
    pub(super) last_dispatched: u64,
}

/// Both maps have queue ids as their keys.
#[derive(Default)]
struct Topic {
    cursors: BTreeMap<i32, Cursor>,
    histories: BTreeMap<i32, History>,
}

struct Cursor {
    queue: QueueDump,
    /// The number of written entries in the queue.
    len: u64,
    /// The queue offsets that these entries cover.
    offsets: Range<i64>,
    window: Vec<Entry>,
    window_len: usize,
    /// The number of the entry after the window.
    window_end: u64,
    /// The queue offsets whose entries have matched a record, or were reported with one.
    seen: Vec<Range<u64>>,
}

impl QueueCheck {
    pub(super) fn open(store: &StoreDir) -> Result<QueueCheck, CtlError> {
        let (mut check, queues) = (QueueCheck::default(), store.queues()?);
        let window_len = (CACHED_ENTRIES / queues.len().max(1)).clamp(4, 1024);
        for queue in queues {
            let (mut len, mut first, mut end) = (0, None, 0);
            queue.walk(|entry| {
                len += 1;
                if !entry.unit.is_filler() {
                    (first, end) = (first.or(Some(entry.offset)), entry.next_offset());
                    check.last_dispatched = check.last_dispatched.max(entry.unit.phys.unsigned_abs());
                }
                Ok(())
            })?;
            let (offsets, topic) = (first.unwrap_or(0)..end, check.topics.entry(queue.topic.clone()).or_default());
            topic.cursors.insert(
                queue.id,
                Cursor { queue, len, offsets, window: Vec::new(), window_len, window_end: 0, seen: Vec::new() },
            );
        }
        Ok(check)
    }

    /// Checks the next record of the log, and returns the number of its matching entries.
    pub(super) fn visit(&mut self, offset: u64, record: &RecordView<'_>) -> Result<usize, CtlError> {
        let is_queued = matches!(record.sys_flag() & sys_flag::TRANSACTION, 0 | sys_flag::TRANSACTION_COMMIT);
        let own = is_queued.then(|| (record.topic(), record.queue_id(), record.queue_offset(), true));
        let light = light_queues(record).map(|(name, place)| (name, lmq::QUEUE_ID, place, false));
        let mut matches = 0;
        for (name, id, place, is_required) in own.into_iter().chain(light) {
            let topic = match self.topics.get_mut(name) {
                Some(topic) => topic,
                None if is_required => self.topics.entry(name.to_owned()).or_default(),
                None => continue,
            };
            let (cursor, history) = (topic.cursors.get_mut(&id), topic.histories.entry(id).or_default());
            history.has_files = cursor.is_some();
            if let Some(cursor) = cursor
                && let Some(entry) = cursor.find(place)?
                && (entry.unit.phys, entry.unit.size) == (offset as i64, record.size() as i32)
            {
                cursor.mark_seen(place..entry.next_offset());
                history.first_entry.get_or_insert((offset, place));
                matches += 1;
            } else if is_required {
                history.add_unmatched(offset, place);
            }
        }
        Ok(matches)
    }

    /// Reports the records without a matching entry, except those of deleted queues, which only the whole log reveals.
    pub(super) fn report_records(
        &mut self,
        metadata: &Metadata,
        found: &mut Findings,
        out: &mut dyn Write,
    ) -> Result<(), CtlError> {
        for (name, Topic { cursors, histories }) in &mut self.topics {
            for (id, deleted_before) in metadata.deleted_before(name, histories) {
                let mut cursor = cursors.get_mut(&id);
                for run in &histories[&id].unmatched {
                    let is_deleted = run.last_phys < deleted_before;
                    found.without_queue += if is_deleted || cursor.is_none() { run.records } else { 0 };
                    if is_deleted {
                        continue;
                    }
                    let mut what = match cursor.as_mut().map(|cursor| cursor.find(run.first_offset)).transpose()? {
                        None => "its queue has no files".to_owned(),
                        Some(None) => "has no unit in its queue".to_owned(),
                        Some(Some(Entry { unit, .. })) => {
                            format!("its unit points to {} with {} bytes", unit.phys, unit.size)
                        }
                    };
                    if run.records > 1 {
                        what += &format!(
                            "; the next {} records of the queue have no matching unit either",
                            run.records - 1
                        );
                    }
                    cursor.iter_mut().for_each(|cursor| cursor.mark_seen(run.first_offset..run.end_offset()));
                    found.errors += run.records;
                    report_record(out, run.first_phys, (name, id, run.first_offset), &what)?;
                }
            }
        }
        Ok(())
    }

    /// Whether an entry without a record points to a log offset.
    pub(super) fn points_to(&mut self, offset: u64) -> Result<bool, CtlError> {
        let mut is_found = false;
        self.for_each_unseen(|_, entry| {
            is_found |= entry.unit.phys == offset as i64;
            Ok(())
        })?;
        Ok(is_found)
    }

    /// Reports the entries without a record whose log offsets `is_checked` accepts. Returns the number of errors.
    pub(super) fn report_entries(
        mut self,
        is_checked: impl Fn(i64) -> bool,
        corrupt: &mut CorruptRanges,
        out: &mut dyn Write,
    ) -> Result<usize, CtlError> {
        let mut errors = 0;
        self.for_each_unseen(|QueueDump { topic, id, .. }, &Entry { unit, offset, count, .. }| {
            if is_checked(unit.phys) && !corrupt.claim(unit.phys, &(topic.clone(), *id), offset, count) {
                errors += 1;
                writeln!(out, "unit {topic} {id} {offset}: no such record at {} with {} bytes", unit.phys, unit.size)?;
            }
            Ok(())
        })?;
        Ok(errors)
    }

    fn for_each_unseen(
        &mut self,
        mut visit: impl FnMut(&QueueDump, &Entry) -> Result<(), CtlError>,
    ) -> Result<(), CtlError> {
        for cursor in self.topics.values_mut().flat_map(|topic| topic.cursors.values_mut()) {
            let mut seen = Vec::new();
            cursor.seen.sort_by_key(|range| range.start);
            cursor.seen.iter().for_each(|range| ranges::push(&mut seen, range.clone()));
            if seen.first() == Some(&(cursor.offsets.start as u64..cursor.offsets.end as u64)) {
                continue;
            }
            cursor.queue.walk(|entry| match ranges::position(&seen, entry.offset as u64) {
                None if !entry.unit.is_filler() => visit(&cursor.queue, entry),
                _ => Ok(()),
            })?;
        }
        Ok(())
    }
}

impl Cursor {
    /// Returns the entry that begins at a queue offset.
    fn find(&mut self, offset: i64) -> Result<Option<Entry>, CtlError> {
        if !self.offsets.contains(&offset) {
            return Ok(None);
        }
        let cached = self.window.first().zip(self.window.last()).map(|(first, last)| first.offset..last.next_offset());
        let cached = cached.unwrap_or(0..0);
        if !cached.contains(&offset) {
            let first = if cached.end == offset { self.window_end } else { self.search(offset)? };
            self.window = self.queue.read(first, self.window_len.min((self.len - first) as usize))?;
            self.window_end = first + self.window.len() as u64;
        }
        let found = self.window.binary_search_by_key(&offset, |entry| entry.offset).ok();
        Ok(found.map(|at| self.window[at]).filter(|entry| !entry.unit.is_filler()))
    }

    /// Returns the number of the first entry that ends after a queue offset. An entry of a batch has several offsets.
    fn search(&self, offset: i64) -> Result<u64, CtlError> {
        let (mut low, mut high) = (0, self.len);
        while low < high {
            let middle = low.midpoint(high);
            match self.queue.read(middle, 1)?.first() {
                Some(entry) if entry.next_offset() <= offset => low = middle + 1,
                _ => high = middle,
            }
        }
        Ok(low)
    }

    fn mark_seen(&mut self, offsets: Range<i64>) {
        match self.seen.last_mut() {
            Some(last) if last.end == offsets.start as u64 => last.end = offsets.end as u64,
            _ => self.seen.push(offsets.start as u64..offsets.end as u64),
        }
    }
}

/// The light queues that a record names, with its offsets there. Whether it has entries depends on the configuration of
/// that time.
fn light_queues<'r>(record: &RecordView<'r>) -> impl Iterator<Item = (&'r str, i64)> {
    let list = |name| lmq::pieces(record.properties().get_bytes(name).unwrap_or_default());
    let pairs = list(name::INNER_MULTI_DISPATCH).zip(list(name::INNER_MULTI_QUEUE_OFFSET));
    pairs.filter_map(|(name, place)| Some((lmq::queue_of(name)?, std::str::from_utf8(place).ok()?.parse().ok()?)))
}
