//! The beginning of the group's log that clients know. It cannot change any more.

use crate::log::{Mark, MemoryLog, mark_at};

#[derive(Default)]
pub(super) struct KnownLog(Vec<Mark>);

impl KnownLog {
    pub(super) fn end(&self) -> u64 {
        self.0.last().map_or(0, |mark| mark.end)
    }

    /// Clients know a log up to `end`. Returns whether it is the same log as before.
    pub(super) fn extend(&mut self, log: &MemoryLog, end: u64) -> bool {
        let common = end.min(self.end());
        let is_same = log.mark(common).is_some() && log.mark(common) == mark_at(&self.0, common);
        self.0.extend_from_slice(log.marks(self.end(), end));
        is_same
    }

    /// Forgets the end that none of the logs has any more.
    pub(super) fn keep_surviving<'a>(&mut self, logs: impl Iterator<Item = &'a MemoryLog>) {
        let kept =
            |log: &MemoryLog| self.0.iter().rposition(|mark| !log.is_empty() && log.mark(mark.end) == Some(*mark));
        let count = logs.filter_map(kept).max().map_or(0, |last| last + 1);
        self.0.truncate(count);
    }

    /// Whether a log has all of it.
    pub(super) fn is_in(&self, log: &MemoryLog) -> bool {
        log.mark(self.end()) == mark_at(&self.0, self.end())
    }
}
