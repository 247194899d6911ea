//! Dispatches the records that continue a queue, as those of a batch do, with one write of their entries.

use super::{State, is_in_queue};
use crate::error::StoreError;
use crate::failpoint::{self, Point};
use crate::index::{Hashes, Keys};
use crate::record::{Entry, RecordView, has_position};
use crate::unit::{UNIT_LEN, Unit};

/// No more than the buffer of a file that is not mapped takes.
const MAX_RUN_ENTRIES: usize = 48;

impl State {
    /// `first` is dispatched, and `rest` follows it in the log from `phys` on. Returns the last of the records that this
    /// has dispatched, with its log offset. Whatever is unusual is left to [`State::record`].
    #[inline]
    pub(super) fn run_after<'r>(
        &mut self,
        first: &RecordView<'_>,
        phys: u64,
        rest: &'r [u8],
    ) -> Result<Option<(u64, RecordView<'r>)>, StoreError> {
        match has_position(rest, first.queue_id(), first.queue_offset().wrapping_add(1)) {
            true => self.run(first, phys, rest),
            false => Ok(None),
        }
    }

    #[inline(never)]
    fn run<'r>(
        &mut self,
        first: &RecordView<'_>,
        mut phys: u64,
        mut rest: &'r [u8],
    ) -> Result<Option<(u64, RecordView<'r>)>, StoreError> {
        let has_deletions =
            self.deletions.as_ref().is_some_and(|deletions| deletions.any_after(phys - first.size() as u64));
        if self.light || self.queues.is_extended() || has_deletions {
            return Ok(None);
        }
        let (queue, offset) = (self.take_queue(first), first.queue_offset().wrapping_add(1));
        let mut units = [[0; UNIT_LEN]; MAX_RUN_ENTRIES];
        let (mut count, mut last) = (0, None);
        let mut appender = queue.appender_at(offset, phys);
        while count < appender.as_ref().map_or(0, |appender| appender.room().min(MAX_RUN_ENTRIES))
            && has_position(rest, queue.id(), offset + count as i64)
            && let Ok(Entry::Record(record)) = Entry::read_inlined(rest)
            && record.topic_bytes() == first.topic_bytes()
            && record.sys_flag() == first.sys_flag()
            && is_in_queue(&record)
        {
            let keys = Keys::of(&record);
            let tags_code = self.tags_code(&record, &keys);
            units[count] = Unit { phys: phys as i64, size: record.size() as i32, tags_code }.encode();
            // If the entries cannot be written, the index skips these records the next time.
            self.index.put(phys, &record, || Hashes { prefix: queue.key_prefix(), keys });
            (count, last) = (count + 1, Some((phys, record)));
            (phys, rest) = (phys + record.size() as u64, &rest[record.size()..]);
        }
        if let Some(appender) = appender.take().filter(|_| count > 0) {
            appender.append(&units[..count], phys)?;
            self.note_written(&queue);
            failpoint::pass(Point::DispatchQueue);
        }
        drop(appender);
        self.keep_queue(queue);
        Ok(last)
    }
}
