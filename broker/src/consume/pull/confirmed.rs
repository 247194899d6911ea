//! Hides from pulls the unconfirmed messages that a broker in controller mode has after a promotion or a restart.

use store::{Queue, ReadResult, ReadStatus};

use super::Puller;
use crate::base::queue_search::first_offset_from;

impl Puller {
    /// The end of a queue as pulls see it.
    #[inline]
    pub(crate) fn max_offset(&self, queue: &Queue) -> i64 {
        // In this order, because the tail is hidden before it is dispatched.
        let max_offset = queue.max_offset();
        self.first_hidden(queue).unwrap_or(max_offset)
    }

    #[inline]
    fn first_hidden(&self, queue: &Queue) -> Option<i64> {
        Some(first_offset_from(queue, self.inherited.start()?))
    }

    /// Removes the hidden messages from a read that began at `from`.
    #[inline]
    pub(super) fn hide_unconfirmed(&self, queue: &Queue, from: i64, read: &mut ReadResult) {
        if let Some(end) = self.first_hidden(queue).filter(|end| *end < read.max_offset) {
            truncate(read, from, end);
        }
    }
}

#[cold]
fn truncate(read: &mut ReadResult, from: i64, end: i64) {
    let visible = read.offsets.partition_point(|offset| *offset < end);
    read.bytes -= read.records.drain(visible..).map(|record| record.len()).sum::<usize>();
    read.offsets.truncate(visible);
    if (end..=read.max_offset).contains(&from) {
        // The consumer may have read up to here from the previous master, so it is not sent back.
        (read.status, read.next_offset) = (ReadStatus::OffsetOverflowOne, from);
    } else if from < end {
        read.next_offset = read.next_offset.min(end);
        if read.status == ReadStatus::Found && visible == 0 {
            read.status = ReadStatus::NoMatchedMessage;
        }
    }
    read.max_offset = read.max_offset.min(end.max(from));
}
