//! A replica follows its master's clock. After a failover, a clock that is ahead counts as a step forward.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use workers::clock::{MAX_SMALL_STEP, distrust_gap, host_millis, inherit_deadlines};

/// Holds the master's last reported time.
#[derive(Default)]
pub(crate) struct MasterClock(Mutex<Option<TimeReport>>);

#[derive(Clone, Copy)]
struct TimeReport {
    millis: i64,
    requested_at: Instant,
}

impl MasterClock {
    /// Records the master's time (ms since the epoch), or that the master reports none.
    pub(crate) fn record(&self, millis: Option<i64>, requested_at: Instant) {
        let report = millis.map(|millis| TimeReport { millis, requested_at });
        let previous = std::mem::replace(&mut *self.0.lock(), report);
        let large_skew = |report: Option<TimeReport>| report.map(TimeReport::skew).filter(|it| *it > MAX_SMALL_STEP);
        if let (None, Some(skew)) = (large_skew(previous), large_skew(report)) {
            tracing::warn!(?skew, "the clock of this replica is ahead of its master: synchronize the clocks");
        }
    }

    /// Keeps the former master's deadlines and retention from ending early.
    pub(super) fn take_over(&self) {
        let Some(skew) = self.0.lock().take().map(TimeReport::skew) else { return };
        inherit_deadlines(skew);
        distrust_gap(skew);
    }
}

impl TimeReport {
    /// Returns how far this host is ahead. Latency only lowers the result.
    fn skew(self) -> Duration {
        let difference = Duration::from_millis(host_millis().saturating_sub(self.millis).try_into().unwrap_or(0));
        difference.saturating_sub(self.requested_at.elapsed())
    }
}
