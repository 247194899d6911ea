//! Decides from a replica's reports whether it keeps up with the master. Times are milliseconds.
//!
//! Under a continuous load, a replica never has the whole log: its reports are a round trip old, and several of them
//! are in flight. So the master notes the end of its log, and measures when the replica gets there.

/// A replica keeps up if it reaches an end of the log within this time, or with its next report.
const MAX_CATCH_UP_MILLIS: u64 = 250;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    KeepsUp,
    Behind,
}

#[derive(Clone, Copy, Debug)]
struct LogEnd {
    offset: u64,
    time: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct CatchUp {
    /// The replica has everything that the master had at this time.
    pub(super) caught_up_at: u64,
    at_last_report: LogEnd,
    /// The master waits for the replica to reach this end before it notes another one.
    target: Option<LogEnd>,
}

impl CatchUp {
    pub(super) fn new(now: u64) -> CatchUp {
        CatchUp { caught_up_at: now, at_last_report: LogEnd { offset: u64::MAX, time: now }, target: None }
    }

    pub(super) fn last_report(&self) -> u64 {
        self.at_last_report.time
    }

    /// Records that the replica has the log up to `position`, while the master has it up to `end`.
    pub(super) fn reported(&mut self, position: u64, end: u64, now: u64) -> Progress {
        let current = LogEnd { offset: end, time: now };
        let previous = std::mem::replace(&mut self.at_last_report, current);
        let recent = [current, previous].into_iter().find(|end| position >= end.offset);
        let target = self.target.take_if(|target| position >= target.offset);
        self.target.get_or_insert(current);
        let Some(reached) = recent.or(target) else { return Progress::Behind };
        self.caught_up_at = self.caught_up_at.max(reached.time);
        match recent.is_some() || now.saturating_sub(reached.time) <= MAX_CATCH_UP_MILLIS {
            true => Progress::KeepsUp,
            false => Progress::Behind,
        }
    }
}
