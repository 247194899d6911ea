//! Rebuilds consume queue entries that do not fit the commit log. Runs on the `scrub` thread.
//!
//! The records of the entries in doubt lie between those of the nearest intact entries, so only that part of the log is
//! read. An entry without a record there shows that the log is corrupt instead.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use crate::background::Core;
use crate::corruption::{FileKind, Finding, MAX_NAMED_QUEUES, QueueRange, Repair};
use crate::dispatch::{DelayLevels, Paused, SCHEDULE_TOPIC, entry_in, is_in_queue, tags_code_of};
use crate::error::StoreError;
use crate::lmq;
use crate::queue::{EntryCache, Queue, is_address};
use crate::record::RecordView;
use crate::record::properties::name;
use crate::unit::{Entry, Unit};

/// The number of findings for the lost entries of one gap.
const MAX_LOST_RUNS: usize = 16;

/// Entries in doubt, by their index in the queue's files, and the part of the log that has their records.
struct Gap {
    indexes: Range<i64>,
    /// The queue offsets between those of the intact entries.
    offsets: Range<i64>,
    log: Range<u64>,
}

impl Core {
    /// Rebuilds the entries around one that does not fit its record.
    pub(crate) fn rebuild_entries(&self, queue: &Queue, suspect: &Entry) -> Result<(), StoreError> {
        let Some(gap) = self.gap_around(queue, suspect)? else { return self.check_tags_code(queue, suspect.offset) };
        let (mut next, mut rebuilt, mut result) = (gap.indexes.start, None::<Range<i64>>, Ok(()));
        self.log.scan(gap.log.clone(), self.log.checksums(), |phys, record| {
            let entry = self.entry_for(queue, phys, record).filter(|entry| gap.offsets.contains(&entry.offset));
            if let Some(entry) = entry {
                let index = if queue.is_batch() { next } else { entry.offset };
                next += 1;
                if gap.indexes.contains(&index) {
                    result = queue.overwrite(index, &entry);
                    let first = rebuilt.as_ref().map_or(entry.offset, |known| known.start);
                    rebuilt = Some(first..entry.next_offset());
                }
            }
            if result.is_err() || self.stopped() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        result?;
        if let Some(offsets) = rebuilt {
            queue.sync_overwritten(gap.indexes.clone())?;
            self.report_entries(queue, offsets, Repair::Done);
        }
        if self.stopped() { Ok(()) } else { self.explain_rest(queue, &gap) }
    }

    fn gap_around(&self, queue: &Queue, suspect: &Entry) -> Result<Option<Gap>, StoreError> {
        let source = self.source();
        // Read before the entries: they cover the log up to here.
        let dispatched = self.dispatcher.position();
        let all = queue.indexes();
        let mut cursor = queue.cursor();
        let mut intact = |index| -> Result<Option<Entry>, StoreError> {
            let is_intact = |it: &Entry| source.intact_record(queue, it).is_some() || source.has_expired(queue, it);
            Ok(cursor.at_index(index)?.filter(|entry| !entry.unit.is_filler()).filter(is_intact))
        };
        let Some(index) = queue.index_of(suspect)?.filter(|_| !queue.is_deleted()) else { return Ok(None) };
        if intact(index)?.is_some() {
            return Ok(None);
        }
        let mut gap = Gap { indexes: all.clone(), offsets: 0..i64::MAX, log: 0..u64::MAX };
        for before in (all.start..index).rev() {
            if let Some(entry) = intact(before)? {
                (gap.indexes.start, gap.offsets.start) = (before + 1, entry.next_offset());
                gap.log.start = entry.unit.end().cast_unsigned();
                break;
            }
        }
        gap.log.end = dispatched.max(queue.max_phys().max(0).cast_unsigned());
        for after in index + 1..all.end {
            if let Some(entry) = intact(after)? {
                (gap.indexes.end, gap.offsets.end, gap.log.end) =
                    (after, entry.offset, entry.unit.phys.cast_unsigned());
                break;
            }
        }
        Ok(Some(gap))
    }

    /// Decides about the entries for which the log has no intact record.
    fn explain_rest(&self, queue: &Queue, gap: &Gap) -> Result<(), StoreError> {
        let (source, corruption) = (self.source(), &self.log.corruption);
        let (mut lost, mut cursor) = (Vec::<Range<i64>>::new(), queue.cursor());
        for index in gap.indexes.clone() {
            let Some(entry) = cursor.at_index(index)?.filter(|entry| !entry.unit.is_filler()) else { continue };
            let range = entry.unit.phys.cast_unsigned()..entry.unit.end().cast_unsigned();
            let is_in_gap = entry.unit.is_written() && gap.log.start <= range.start && range.end <= gap.log.end;
            if source.intact_record(queue, &entry).is_some()
                || entry.unit.is_written() && corruption.range_in(range.start..range.start + 1).is_some()
                // A repair of the log may have replaced the entry since the cursor read it.
                || queue.at_index(index)? != Some(entry)
            {
                continue;
            }
            // The record has its size and offset, so its topic, queue id or queue offset is corrupt.
            let record = self.log.record_at(range.start).filter(|it| is_in_gap && it.len() == entry.unit.size as usize);
            match record {
                Some(record) if !self.queues.has_entry_for(&record, range.start) => {
                    corruption.add_range(range, record.segment().path().into())
                }
                _ => {
                    corruption.set_lost(queue, &entry);
                    // Beyond that many, the last one also covers intact messages.
                    let is_full = lost.len() == MAX_LOST_RUNS;
                    match lost.last_mut().filter(|last| is_full || last.end == entry.offset) {
                        Some(last) => last.end = entry.next_offset(),
                        None => lost.push(entry.offset..entry.next_offset()),
                    }
                }
            }
        }
        // Before the start of the log the records have expired.
        for offsets in lost.into_iter().filter(|_| gap.log.end > self.log.range().start) {
            self.report_entries(queue, offsets, Repair::Failed);
        }
        Ok(())
    }

    /// Compares the entries of an intact record with it, and rebuilds those that differ.
    pub(crate) fn check_entries(
        &self,
        cache: &mut EntryCache,
        phys: u64,
        record: &RecordView<'_>,
    ) -> Result<(), StoreError> {
        for (queue, right) in self.entries_of(phys, record) {
            let has_record = |found: &Entry| Unit { tags_code: right.unit.tags_code, ..found.unit } == right.unit;
            let is_intact =
                |found: &Entry| found.unit == right.unit || has_record(found) && !has_tags_code(&queue, found);
            let Some(found) = cache.stored_entry(&queue, right.offset, is_intact)? else { continue };
            if !has_record(&found) {
                if !self.log.corruption.is_lost(&queue, &found) || found.unit.is_filler() {
                    self.rebuild_entries(&queue, &found)?;
                }
            } else {
                self.correct_tags_code(&queue, &found, &right)?;
            }
        }
        Ok(())
    }

    /// Compares the tags code that readers get at an offset with its record, and corrects it.
    fn check_tags_code(&self, queue: &Queue, offset: i64) -> Result<(), StoreError> {
        let Some(found) = queue.entry(offset) else { return Ok(()) };
        let record = self.source().intact_record(queue, &found);
        let right = record.and_then(|it| self.entry_for(queue, it.offset(), &RecordView::parse(&it).ok()?));
        right.map_or(Ok(()), |right| self.correct_tags_code(queue, &found, &right))
    }

    fn correct_tags_code(&self, queue: &Queue, found: &Entry, right: &Entry) -> Result<(), StoreError> {
        if has_tags_code(queue, found)
            && found.unit != right.unit
            && let Some(index) = queue.index_of(found)?
        {
            queue.overwrite(index, right)?;
            queue.sync_overwritten(index..index + 1)?;
            self.report_entries(queue, right.offset..right.next_offset(), Repair::Done);
        }
        Ok(())
    }

    /// Writes the entries of a repaired record that the queues lack. They got fillers while it was corrupt.
    /// Returns the overwritten entries, which are not fsynced yet.
    pub(super) fn restore_entries(
        &self,
        paused: &mut Paused<'_>,
        phys: u64,
        record: &RecordView<'_>,
    ) -> Result<Vec<(Arc<Queue>, i64)>, StoreError> {
        let mut overwritten = Vec::new();
        for (queue, right) in self.entries_of(phys, record).filter(|(queue, _)| !queue.is_batch()) {
            let found = queue.stored_entry(right.offset)?;
            if found.is_some_and(|found| self.source().intact_record(&queue, &found).is_none()) {
                queue.overwrite(right.offset, &right)?;
                overwritten.push((queue, right.offset));
            }
        }
        workers::delay::point("repair-entries-restored");
        // It may be the last one of its queue. A master may have assigned its offset again.
        if self.dispatcher.has_copied_log() && phys < self.dispatcher.position() {
            paused.record_again(phys, record)?;
        }
        Ok(overwritten)
    }

    /// The existing queues that list a record, each with the entry that it should have.
    fn entries_of(&self, phys: u64, record: &RecordView<'_>) -> impl Iterator<Item = (Arc<Queue>, Entry)> {
        let has_light = self.queues.light() > 0;
        let light = has_light.then(|| record.properties().get_bytes(name::INNER_MULTI_DISPATCH)).flatten();
        let light = lmq::queues(light.unwrap_or_default()).map(|name| (name, lmq::QUEUE_ID));
        let queues = [(record.topic(), record.queue_id())].into_iter().chain(light);
        queues.filter_map(move |(topic, id)| {
            let queue = self.queues.get(topic, id)?;
            self.entry_for(&queue, phys, record).map(|entry| (queue, entry))
        })
    }

    /// The entry of a record in a queue; `None` if it belongs to another queue, or to a deleted one of the same name.
    fn entry_for(&self, queue: &Queue, phys: u64, record: &RecordView<'_>) -> Option<Entry> {
        let mut entry = entry_in(queue, record).filter(|_| is_in_queue(record))?;
        let levels = || DelayLevels::parse(&self.options.config.load().message_delay_level);
        let levels = if queue.topic() == SCHEDULE_TOPIC { levels() } else { DelayLevels::default() };
        entry.unit.tags_code = tags_code_of(record, &levels);
        (!self.deletions.topic_deleted_after(queue.topic(), phys)).then_some(entry)
    }

    fn report_entries(&self, queue: &Queue, offsets: Range<i64>, repair: Repair) {
        let finding = Finding::new(FileKind::ConsumeQueue, queue.directory(), repair);
        self.log.corruption.add(Finding { messages: vec![QueueRange::of(queue, offsets)], ..finding });
    }

    /// Removes the messages that were repaired, or have expired, from the findings of lost entries.
    pub(crate) fn forget_resolved_entries(&self) {
        self.log.corruption.narrow_lost_entries(|lost| {
            let Some(queue) = self.queues.get(&lost.topic, lost.queue_id) else { return 0..0 };
            let is_lost =
                |at: &i64| queue.entry(*at).is_none_or(|it| self.source().intact_record(&queue, &it).is_none());
            let mut rest = (lost.offsets.start.max(queue.local_min_offset())..lost.offsets.end).filter(is_lost);
            rest.next().map_or(0..0, |first| first..rest.next_back().unwrap_or(first) + 1)
        });
    }

    /// Logs the new corrupt ranges of the commit log with their messages.
    pub(crate) fn log_corrupt_ranges(&self) {
        self.log.corruption.log_ranges(|ranges| self.messages_in(ranges));
    }

    /// The messages in each of these ranges of the commit log.
    pub(crate) fn messages_in(&self, ranges: &[Range<u64>]) -> Vec<Vec<QueueRange>> {
        let mut named = vec![Vec::new(); ranges.len()];
        for queue in self.queues.all_in_files() {
            for (range, named) in ranges.iter().zip(&mut named).filter(|(_, it)| it.len() < MAX_NAMED_QUEUES) {
                named.extend(queue.offsets_in(range.clone()).map(|offsets| QueueRange::of(&queue, offsets)));
            }
        }
        named.iter_mut().for_each(|named| named.sort_by(|a, b| (&a.topic, a.queue_id).cmp(&(&b.topic, b.queue_id))));
        named
    }
}

/// Whether an entry must have the tags code of its record. The extension may have it instead, and delay levels may have changed.
fn has_tags_code(queue: &Queue, entry: &Entry) -> bool {
    !is_address(entry.unit.tags_code) && queue.topic() != SCHEDULE_TOPIC
}
