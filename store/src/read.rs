//! Reads a queue: selects the messages of a pull, and the offset of the next one.
//!
//! Statuses, next offsets and limits are those of Java's `getMessage`, because clients act on them. A read takes no
//! lock of the append path, and allocates only when the reused result must grow, or to verify a block of tags codes.

mod lookup;
mod purged;
pub(crate) mod remote;
mod tags;
mod verify;

use std::ops::Range;

pub(crate) use self::lookup::by_key;
pub(crate) use self::purged::PurgeFilter;
use self::tags::TagsCodes;
pub(crate) use self::verify::with_virtual_offset;
use crate::commitlog::CommitLog;
use crate::limits::ReadLimits;
use crate::queue::{Queue, QueueTable, is_address};
use crate::read_error::{Missing, ReadError};
use crate::record::{Checksums, RecordView};
use crate::remote_log::RemoteLog;
use crate::segment::prefetch;
use crate::types::{ReadFilter, ReadRequest, ReadResult, ReadStatus, RecordSlice};
use crate::unit::Entry;

/// The records of so many entries are read from the disk along with those of a read.
pub(crate) const READ_AHEAD_ENTRIES: usize = 256;
/// The same for a filter by properties, which looks at up to 800 records in one read.
const FILTER_READ_AHEAD_ENTRIES: usize = 1024;

/// The parts of a store that a read needs.
#[derive(Clone, Copy)]
pub(crate) struct Source<'a> {
    pub(crate) log: &'a CommitLog,
    pub(crate) queues: &'a QueueTable,
    pub(crate) remote: Option<&'a dyn RemoteLog>,
}

/// Whether a read from an offset on has to wait for the disk. The check itself starts no I/O.
pub(crate) fn waits_for_disk(queue: &Queue, log: &CommitLog, offset: i64, filter: &dyn ReadFilter) -> bool {
    queue.is_on_disk(offset) || filters_cold_records(queue, log, offset, filter)
}

/// Makes the system read what a cold read and the next ones need. This blocks while the device's queue is full.
pub(crate) fn read_ahead(queue: &Queue, log: &CommitLog, offset: i64, filter: &dyn ReadFilter) {
    if queue.is_on_disk(offset) {
        queue.read_ahead(offset);
    }
    if filters_cold_records(queue, log, offset, filter) {
        log.read_ranges_ahead(&next_records(queue, offset, filter, FILTER_READ_AHEAD_ENTRIES));
    }
}

fn filters_cold_records(queue: &Queue, log: &CommitLog, offset: i64, filter: &dyn ReadFilter) -> bool {
    let is_old = |entry: Entry| log.may_be_on_disk(entry.unit.phys.cast_unsigned());
    filter.reads_records()
        && queue.entry(offset).is_some_and(is_old)
        && log.has_ranges_on_disk(&next_records(queue, offset, filter, READ_AHEAD_ENTRIES))
}

/// Where the records of some entries are that a filter may want.
pub(crate) fn next_records(queue: &Queue, offset: i64, filter: &dyn ReadFilter, entries: usize) -> Vec<Range<u64>> {
    let entries = queue.entries(offset).filter(|_| !queue.is_compacted()).into_iter().flatten().take(entries);
    let is_wanted =
        |entry: &Entry| entry.is_written() && !entry.unit.is_filler() && filter.by_tags_code(entry.unit.tags_code);
    let range = |Entry { unit, .. }| {
        let start = u64::try_from(unit.phys).ok()?;
        Some(start..start + u64::try_from(unit.size).ok()?)
    };
    entries.filter(is_wanted).filter_map(range).collect()
}

/// Selects the records of a read without touching them, unless the filter does. [`Source::verify`] must follow.
pub(crate) fn select(
    queue: &Queue,
    source: Source<'_>,
    limits: &ReadLimits,
    request: &ReadRequest,
    filter: &dyn ReadFilter,
    result: &mut ReadResult,
) -> Result<(), Missing> {
    result.begin(queue.reported_min_offset(), queue.max_offset());
    let offset = request.offset;
    let corrected = |to: i64| if limits.correct { to } else { offset };
    (result.status, result.next_offset) = if result.max_offset == 0 {
        (ReadStatus::NoMessageInQueue, corrected(0))
    } else if offset < result.min_offset {
        (ReadStatus::OffsetTooSmall, corrected(result.min_offset))
    } else if offset == result.max_offset {
        (ReadStatus::OffsetOverflowOne, offset)
    } else if offset > result.max_offset {
        (ReadStatus::OffsetOverflowBadly, corrected(result.max_offset))
    } else {
        let next = select_within(queue, source, limits, request, filter, result).inspect_err(|_| {
            result.next_offset = offset;
        })?;
        (result.status, next)
    };
    Ok(())
}

/// Reads from an offset that the queue has. Returns the offset for the next read.
fn select_within(
    queue: &Queue,
    source: Source<'_>,
    limits: &ReadLimits,
    request: &ReadRequest,
    filter: &dyn ReadFilter,
    result: &mut ReadResult,
) -> Result<i64, Missing> {
    let log = source.log;
    let log_end = i64::try_from(log.wrote().get()).unwrap_or(i64::MAX);
    let unit_len = queue.unit_len() as i64;
    let filter_bytes = limits.filter_bytes.max(i64::from(request.max_messages) * unit_len);
    let mut next = request.offset;
    let mut last_phys = 0;
    let mut files = 0;
    // A record of a batch queue contains several messages.
    let mut messages = 0;
    let mut rejected: Option<RecordSlice> = None;
    let (mut intact_end, mut suspect_end) = (0, 0);
    'files: while result.bytes == 0 && next < result.max_offset && files < limits.files {
        files += 1;
        let Some(mut entries) = queue.entries(next) else {
            match source.remote {
                Some(_) if next != request.offset => break,
                Some(remote) if let Some(next) = remote::select(remote, queue, limits, request, filter, result)? => {
                    return Ok(next);
                }
                _ => {}
            }
            result.skip(ReadStatus::OffsetFoundNull);
            if limits.correct {
                next = if queue.is_batch() { 0 } else { queue.next_file_offset(next) };
            }
            break;
        };
        while let Some(entry) = entries.next() {
            if next >= result.max_offset {
                break;
            }
            let (phys, size) = (entry.unit.phys, entry.unit.size);
            if (entry.offset - request.offset).saturating_mul(unit_len) >= filter_bytes
                || limits.is_full(&entry, request, result, messages, log_end)
            {
                break;
            }
            last_phys = phys;
            // Without its extension unit an entry has no tags code: the filter uses the record instead.
            let mut lost = is_address(entry.unit.tags_code);
            let has_message = entry.is_written() && !entry.unit.is_filler();
            let wanted = match entries.ext() {
                None => lost || !has_message || filter.by_tags_code(entry.unit.tags_code),
                Some(ext) => filter.by_ext(ext.tags_code, &ext.bits, ext.store_timestamp),
            };
            if !wanted {
                if next >= intact_end && next >= suspect_end {
                    match source.verify_tags_codes(queue, next, phys) {
                        TagsCodes::Trusted => intact_end = i64::MAX,
                        TagsCodes::SuspectBefore(end) => suspect_end = end,
                        TagsCodes::IntactBefore(end) => {
                            intact_end = end;
                            entries.reread();
                            if entries.next().is_some_and(|repaired| repaired != entry) {
                                entries.reread();
                                continue;
                            }
                        }
                    }
                }
                if next < intact_end {
                    next = entry.next_offset();
                    result.skip(ReadStatus::NoMatchedMessage);
                    continue;
                }
                lost = true;
            }
            let accepts = |record: &RecordSlice| (!lost || without_ext(filter, record)) && filter.by_record(record);
            // A filter does not read the body, so only the checksum that covers the properties matters.
            let checksums = if log.checksums() == Checksums::Record { Checksums::Record } else { Checksums::Fields };
            let found = match slice(log, rejected.as_ref().or(result.records.last()), phys, size) {
                Some(record) if accepts(&record) => {
                    // The records of a queue are scattered over the log, so their copy would mostly wait for memory.
                    prefetch(&record);
                    messages += i64::from(entry.count);
                    result.add(entry.offset, record);
                    next = entry.next_offset().max(next);
                    continue;
                }
                Some(record) if verify::fits(queue, entry.offset, &record, checksums) => Ok((record, false)),
                _ => source.record_of(queue, &{ entry }).map(|record| (record.clone(), accepts(&record))),
            };
            match found {
                Ok((record, true)) => {
                    messages += i64::from(entry.count);
                    result.add(entry.offset, record);
                }
                Ok((record, false)) => {
                    result.skip(ReadStatus::NoMatchedMessage);
                    rejected = Some(record);
                }
                Err(ReadError::Unavailable(missing)) if next == request.offset => return Err(missing),
                Err(ReadError::Unavailable(_)) => break 'files,
                Err(_) => result.skip(ReadStatus::MessageWasRemoving),
            }
            next = entry.next_offset().max(next);
        }
    }
    result.suggest_slave = !limits.is_in_memory(last_phys, log_end);
    Ok(next)
}

/// Whether a part of the record is lost because its file is damaged. Only pages that were read before are known to
/// be damaged.
#[inline]
fn is_lost(record: &RecordSlice) -> bool {
    record.is_damaged() && !RecordView::parse(record).is_ok_and(|record| record.body_crc_fits())
}

/// Appends a record to the body of a response, unless a part of the record is lost.
#[inline]
pub fn copy_record(record: &RecordSlice, out: &mut Vec<u8>) {
    let start = out.len();
    crate::record::delivery::append(record, out);
    if is_lost(record) {
        out.truncate(start);
    }
}

#[cold]
fn without_ext(filter: &dyn ReadFilter, record: &[u8]) -> bool {
    RecordView::parse(record).map_or(true, |record| filter.without_ext(&record))
}

/// The bytes of a record, usually from the file of the record `before`.
#[inline(always)]
fn slice(log: &CommitLog, before: Option<&RecordSlice>, phys: i64, size: i32) -> Option<RecordSlice> {
    let (phys, size) = (u64::try_from(phys).ok()?, usize::try_from(size).ok().filter(|size| *size > 0)?);
    before.and_then(|before| before.near(phys, size)).or_else(|| log.slice(phys, size))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::dispatch::tests::{Rig, rig_with_queues};
    use crate::index::tags_code;
    use crate::types::All;

    const LIMITS: ReadLimits = ReadLimits {
        filter_bytes: 16_000,
        in_memory: (262_144, 32),
        in_memory_large: (1 << 20, 90),
        on_disk: (65_536, 8),
        on_disk_large: (65_536, 60),
        memory: i64::MAX,
        files: 1,
        correct: true,
    };

    struct Tag(&'static str);
    impl ReadFilter for Tag {
        fn by_tags_code(&self, code: i64) -> bool {
            code == tags_code(self.0.as_bytes())
        }
    }

    /// Refuses every second record by its content.
    struct OddOnly;
    impl ReadFilter for OddOnly {
        fn by_tags_code(&self, _: i64) -> bool {
            true
        }
        fn by_record(&self, record: &[u8]) -> bool {
            crate::record::RecordView::parse(record).unwrap().queue_offset() % 2 == 1
        }
    }

    fn filled(dir: &tempfile::TempDir, messages: usize, units: i32) -> (Rig, Arc<Queue>) {
        let rig = rig_with_queues(dir.path(), units);
        (0..messages).for_each(|_| assert!(rig.append("T1", 0, 0, &[("TAGS", "A")]) < u64::MAX));
        rig.drain();
        let queue = rig.queues.get_or_create("T1", 0);
        (rig, queue)
    }

    fn read_with(
        rig: &Rig,
        queue: &Queue,
        limits: &ReadLimits,
        request: ReadRequest,
        filter: &dyn ReadFilter,
    ) -> ReadResult {
        let mut result = ReadResult {
            status: ReadStatus::Found,
            next_offset: 7,
            min_offset: 7,
            max_offset: 7,
            records: rig.log.slice(0, 1).into_iter().collect(),
            offsets: vec![7],
            bytes: 7,
            suggest_slave: true,
        };
        let source = Source { log: &rig.log, queues: &rig.queues, remote: None };
        select(queue, source, limits, &request, filter, &mut result).unwrap();
        source.verify(queue, request.offset, &mut result).unwrap();
        assert_eq!(result.bytes, result.records.iter().map(|record| record.len()).sum::<usize>());
        let offset_of = |record: &RecordSlice| RecordView::parse(record).unwrap().queue_offset();
        assert_eq!(result.offsets, result.records.iter().map(offset_of).collect::<Vec<_>>());
        result
    }

    fn at(offset: i64) -> ReadRequest {
        ReadRequest { offset, max_messages: 32, max_bytes: i32::MAX }
    }

    #[test]
    fn p_01_offsets_outside_of_the_queue() {
        let dir = tempfile::tempdir().unwrap();
        let (rig, queue) = filled(&dir, 5, 64);
        for (offset, status, next) in [
            (-1, ReadStatus::OffsetTooSmall, 0),
            (5, ReadStatus::OffsetOverflowOne, 5),
            (6, ReadStatus::OffsetOverflowBadly, 5),
            (100, ReadStatus::OffsetOverflowBadly, 5),
        ] {
            let result = read_with(&rig, &queue, &LIMITS, at(offset), &All);
            assert_eq!((result.status, result.next_offset), (status, next), "{offset}");
            assert_eq!((result.min_offset, result.max_offset, result.bytes), (0, 5, 0));
            let slave = ReadLimits { correct: false, ..LIMITS };
            assert_eq!(read_with(&rig, &queue, &slave, at(offset), &All).next_offset, offset);
        }
        let result = read_with(&rig, &queue, &LIMITS, at(2), &All);
        assert_eq!((result.status, result.next_offset, result.records.len()), (ReadStatus::Found, 5, 3));
        let empty = rig.queues.get_or_create("T1", 1);
        let result = read_with(&rig, &empty, &LIMITS, at(3), &All);
        assert_eq!((result.status, result.next_offset), (ReadStatus::NoMessageInQueue, 0));
    }

    #[test]
    fn p_07_a_filter_that_nothing_passes() {
        for (units, first) in [(300, 300), (300_000, 800)] {
            let dir = tempfile::tempdir().unwrap();
            let (rig, queue) = filled(&dir, 1000, units);
            let mut offset = 0;
            for expected in [first, 2 * first, 3 * first, 4 * first].map(|next| next.min(1000)) {
                if offset == 1000 {
                    break;
                }
                let result = read_with(&rig, &queue, &LIMITS, at(offset), &Tag("B"));
                assert_eq!((result.status, result.next_offset), (ReadStatus::NoMatchedMessage, expected));
                offset = expected;
            }
            let result = read_with(&rig, &queue, &LIMITS, at(1000), &Tag("B"));
            assert_eq!(result.status, ReadStatus::OffsetOverflowOne);
            // A request for many messages looks further than the limit.
            let many = ReadRequest { offset: 0, max_messages: 900, max_bytes: i32::MAX };
            let result = read_with(&rig, &queue, &LIMITS, many, &Tag("B"));
            assert_eq!(result.next_offset, 900.min(i64::from(units)));
            // Two files a read, when so configured.
            let two = ReadLimits { files: 2, filter_bytes: 1 << 20, ..LIMITS };
            assert_eq!(read_with(&rig, &queue, &two, at(0), &Tag("B")).next_offset, 1000.min(2 * i64::from(units)));
        }
    }

    #[test]
    fn limits_of_a_read() {
        let dir = tempfile::tempdir().unwrap();
        let (rig, queue) = filled(&dir, 100, 300_000);
        let size = rig.log.record_at(0).unwrap().len();
        let count = |limits: &ReadLimits, max_messages, max_bytes| {
            let request = ReadRequest { offset: 10, max_messages, max_bytes };
            let result = read_with(&rig, &queue, limits, request, &All);
            assert_eq!(result.next_offset, 10 + result.records.len() as i64);
            assert_eq!(result.status, ReadStatus::Found);
            result.records.len()
        };
        assert_eq!(count(&LIMITS, 32, i32::MAX), 32);
        assert_eq!(count(&LIMITS, 7, i32::MAX), 7);
        assert_eq!(count(&LIMITS, 33, i32::MAX), 33);
        assert_eq!(count(&LIMITS, 100, i32::MAX), 90);
        assert_eq!(count(&LIMITS, 32, (size * 3) as i32), 3);
        assert_eq!(count(&LIMITS, 32, (size * 3 - 1) as i32), 2);
        // The first message is returned whatever its size.
        assert_eq!(count(&LIMITS, 32, 0), 1);
        assert_eq!(count(&LIMITS, 0, i32::MAX), 1);
        assert_eq!(count(&ReadLimits { in_memory: ((size * 5) as i64, 32), ..LIMITS }, 32, i32::MAX), 5);
        let far = ReadLimits { memory: 0, ..LIMITS };
        assert_eq!(count(&far, 32, i32::MAX), 8);
        assert_eq!(count(&far, 100, i32::MAX), 60);
        assert_eq!(count(&ReadLimits { on_disk: ((size * 2) as i64, 8), ..far }, 32, i32::MAX), 2);
        assert!(read_with(&rig, &queue, &far, at(10), &All).suggest_slave);
        assert!(!read_with(&rig, &queue, &LIMITS, at(10), &All).suggest_slave);
    }

    #[test]
    fn filters_by_record() {
        let dir = tempfile::tempdir().unwrap();
        let (rig, queue) = filled(&dir, 10, 64);
        let result = read_with(&rig, &queue, &LIMITS, at(0), &OddOnly);
        assert_eq!((result.status, result.records.len(), result.next_offset), (ReadStatus::Found, 5, 10));
    }

    #[test]
    fn removed_parts_of_the_log_are_stepped_over() {
        let dir = tempfile::tempdir().unwrap();
        // More than two log files.
        let (rig, queue) = filled(&dir, 400, 300_000);
        rig.log.segments().delete_before(16_384).unwrap();
        // The queue's lowest offset is not corrected yet.
        let kept = (0..400).find(|&i| queue.entry(i).unwrap().unit.phys >= 16_384).unwrap();
        let result = read_with(&rig, &queue, &LIMITS, at(0), &All);
        assert_eq!((result.status, result.records.len()), (ReadStatus::Found, 32));
        assert_eq!(result.next_offset, kept + 32);
        rig.log.segments().delete_before(u64::MAX).unwrap();
        let result = read_with(&rig, &queue, &LIMITS, at(0), &Tag("A"));
        assert!(result.next_offset > kept);
        let narrow = ReadLimits { filter_bytes: 40, ..LIMITS };
        let request = ReadRequest { max_messages: 2, ..at(0) };
        let result = read_with(&rig, &queue, &narrow, request, &All);
        assert_eq!((result.status, result.next_offset), (ReadStatus::MessageWasRemoving, 2));
    }

    #[test]
    fn a_missing_queue_file() {
        let dir = tempfile::tempdir().unwrap();
        let (rig, _) = filled(&dir, 20, 5);
        drop(rig);
        std::fs::remove_file(dir.path().join("consumequeue/T1/0/00000000000000000100")).unwrap();
        let rig = rig_with_queues(dir.path(), 5);
        let queue = rig.queues.get_or_create("T1", 0);
        // The queue ends there until recovery has rebuilt it.
        let result = read_with(&rig, &queue, &LIMITS, at(6), &All);
        assert_eq!((result.status, result.next_offset), (ReadStatus::OffsetOverflowBadly, 5));
    }
}
