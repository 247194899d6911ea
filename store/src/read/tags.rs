//! Verifies the tags codes by which a filter skips messages, because nothing else compares those with their records.
//!
//! A block of entries is verified at its first such use: by its checksum if this process has written it, and otherwise
//! by the properties of its records.

use std::ops::Range;

use super::{Source, slice, verify};
use crate::dispatch::{DelayLevels, SCHEDULE_TOPIC, tags_code_of};
use crate::queue::{Block, Checksum, Queue, is_address};
use crate::record::{Checksums, RecordView};
use crate::unit::Entry;

/// So many bytes are read ahead at each end of a record, for its header and its properties.
const EDGE_BYTES: u64 = 1024;

/// Whether a read may skip messages by their tags codes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum TagsCodes {
    /// The rest of the queue needs no verification.
    Trusted,
    /// The file has intact codes before this offset. Earlier copies of them may predate a repair.
    IntactBefore(i64),
    /// The records have to decide before this offset.
    SuspectBefore(i64),
}

impl Source<'_> {
    /// Judges the tags codes from `offset` on, whose entry points to `phys`. A returned offset is higher.
    #[cold]
    pub(super) fn verify_tags_codes(self, queue: &Queue, offset: i64, phys: i64) -> TagsCodes {
        let is_recent = (self.log.recent_from()..self.log.wrote().get()).contains(&phys.cast_unsigned());
        // A delayed message has its delivery time there, and is never skipped.
        if is_recent || queue.topic() == SCHEDULE_TOPIC {
            return TagsCodes::Trusted;
        }
        let block = queue.block(offset);
        if offset < block.verified_end {
            return TagsCodes::IntactBefore(block.verified_end);
        }
        let (end, unverified) = unverified_entries(queue, &block);
        if end <= offset || !self.have_codes_of_records(queue, &unverified) {
            return TagsCodes::SuspectBefore(block.offsets.end);
        }
        queue.set_verified(&block, end);
        TagsCodes::IntactBefore(end)
    }

    /// Compares entries with their records, and reports those with another tags code.
    fn have_codes_of_records(self, queue: &Queue, entries: &[Entry]) -> bool {
        let mut intact = 0;
        let mut compare = || intact = entries.iter().filter(|entry| self.has_code_of_record(queue, entry)).count();
        let mut edges: Vec<_> = entries.iter().filter(|entry| entry.is_written()).flat_map(edges).collect();
        edges.sort_unstable_by_key(|edge| edge.start);
        // Only corrupt entries overlap.
        edges.dedup_by(|next, kept| next.start < kept.end);
        match self.log.has_ranges_on_disk(&edges) {
            true => self.log.block(&mut || {
                self.log.read_ranges_ahead(&edges);
                compare();
            }),
            false => compare(),
        }
        intact == entries.len()
    }

    fn has_code_of_record(self, queue: &Queue, entry: &Entry) -> bool {
        let record = slice(self.log, None, entry.unit.phys, entry.unit.size);
        let Some(record) = record.filter(|record| verify::fits(queue, entry.offset, record, Checksums::None)) else {
            // The read reports it when it needs the record.
            return self.has_expired(queue, entry);
        };
        let code = RecordView::parse(&record).map(|record| tags_code_of(&record, &DelayLevels::default()));
        let is_equal = code == Ok(entry.unit.tags_code);
        if !is_equal && let Some(queue) = self.queues.get(queue.topic(), queue.id()) {
            self.log.corruption.suspect(queue, *entry);
        }
        is_equal
    }
}

/// Returns the offset after the last entry of a block, and the entries with a tags code that no checksum confirms.
fn unverified_entries(queue: &Queue, block: &Block) -> (i64, Vec<Entry>) {
    let mut next = block.offsets.start.max(queue.min_stored_offset());
    let (mut checksum, mut unverified) = (Checksum::default(), Vec::new());
    let mut file = queue.entries(next);
    while next < block.offsets.end {
        let entry = file.as_mut().and_then(Iterator::next).or_else(|| file.insert(queue.entries(next)?).next());
        let Some(entry) = entry else { break };
        checksum = checksum.with(entry.unit);
        if checksum == block.checksum {
            unverified.clear();
        } else if next >= block.verified_end && !entry.unit.is_filler() && !is_address(entry.unit.tags_code) {
            unverified.push(entry);
        }
        // A corrupt entry of a batch queue may have any offset.
        next = entry.next_offset().clamp(next + 1, block.offsets.end);
    }
    (next, unverified)
}

fn edges(entry: &Entry) -> [Range<u64>; 2] {
    let (start, end) = (entry.unit.phys.cast_unsigned(), entry.unit.end().cast_unsigned());
    let len = EDGE_BYTES.min((end - start) / 2);
    [start..start + len, end - len..end]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatch::tests::rig_with_queues;

    #[test]
    fn records_are_needed_only_after_a_restart_and_only_once() {
        let dir = tempfile::tempdir().unwrap();
        let unverified =
            |queue: &Queue| [0, 1024].map(|offset| unverified_entries(queue, &queue.block(offset)).1.len());
        let rig = rig_with_queues(dir.path(), 300);
        (0..1500).for_each(|number| _ = rig.append("T", 0, 0, &[("TAGS", &number.to_string())]));
        rig.drain();
        assert_eq!(unverified(&rig.queues.get_or_create("T", 0)), [0, 0]);
        drop(rig);

        let rig = rig_with_queues(dir.path(), 300);
        let queue = rig.queues.get_or_create("T", 0);
        assert_eq!(unverified(&queue), [1024, 476]);
        let source = Source { log: &rig.log, queues: &rig.queues, remote: None };
        assert_eq!(source.verify_tags_codes(&queue, 0, 0), TagsCodes::IntactBefore(1024));
        assert_eq!(unverified(&queue), [0, 476]);
    }
}
