//! The corrupt ranges of a commit log as `store-ctl check` reports them: each once, with its messages.

use std::collections::BTreeMap;
use std::io::Write;
use std::ops::Range;

use super::log::LogFile;
use super::scan::Corrupt;
use super::{CtlError, ranges};
use crate::record::{RecordError, RecordView};

/// The first queue offset and the number of messages of some entries, by topic and queue id.
type Messages = BTreeMap<(String, i32), BTreeMap<u64, u64>>;

pub(super) struct CorruptRanges {
    /// One at the end of the log ends at `u64::MAX`.
    ranges: Vec<Range<u64>>,
    details: Vec<(RecordError, Messages)>,
}

impl CorruptRanges {
    pub(super) fn new(corrupt: Vec<Corrupt>) -> CorruptRanges {
        let (ranges, details) =
            corrupt.into_iter().map(|corrupt| (corrupt.range, (corrupt.error, Messages::new()))).unzip();
        CorruptRanges { ranges, details }
    }

    pub(super) fn contains(&self, phys: i64) -> bool {
        self.position(phys).is_some()
    }

    /// Notes the messages of a consume queue entry if it points into a range, and returns whether it does.
    pub(super) fn claim(&mut self, phys: i64, queue: &(String, i32), offset: i64, count: i16) -> bool {
        let Some(at) = self.position(phys) else { return false };
        let entries = self.details[at].1.entry(queue.clone()).or_default();
        entries.insert(offset.unsigned_abs(), count.unsigned_abs().into());
        true
    }

    /// Prints the ranges, and returns their number.
    pub(super) fn report(self, files: &[LogFile], out: &mut dyn Write) -> Result<usize, CtlError> {
        for (range, (error, mut messages)) in self.ranges.iter().zip(self.details) {
            match range.end {
                u64::MAX => writeln!(out, "the commit log is corrupt from {} to its end: {error}", range.start)?,
                end => writeln!(out, "the commit log is corrupt from {} to {end}: {error}", range.start)?,
            }
            if messages.is_empty() {
                messages = named_by_header(files, range.start)?;
            }
            for ((topic, id), entries) in messages {
                let mut offsets = Vec::new();
                entries.into_iter().for_each(|(first, count)| ranges::push(&mut offsets, first..first + count));
                for offsets in &offsets {
                    writeln!(out, "  affects {}", ranges::describe_messages(&topic, id, offsets))?;
                }
            }
        }
        Ok(self.ranges.len())
    }

    fn position(&self, phys: i64) -> Option<usize> {
        ranges::position(&self.ranges, u64::try_from(phys).ok()?)
    }
}

/// The message of a corrupt record whose lengths are intact.
fn named_by_header(files: &[LogFile], offset: u64) -> Result<Messages, CtlError> {
    let (mut messages, mut buffer) = (Messages::new(), Vec::new());
    for file in files {
        if let Some(Ok(record)) = file.read_at(offset, &mut buffer)?.map(RecordView::parse) {
            let queue = (record.topic().escape_debug().to_string(), record.queue_id());
            messages.insert(queue, [(record.queue_offset().unsigned_abs(), 1)].into());
        }
    }
    Ok(messages)
}
