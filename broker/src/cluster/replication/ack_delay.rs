//! Measures how much later a replica acknowledges messages than the fastest replica. Times are milliseconds.

/// This is the default of `haMaxTimeSlaveNotCatchup`. Only a higher value changes the limits.
const DEFAULT_MAX_LAG: u64 = 15_000;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AckDelay {
    /// Another replica has reached this offset at this time, and this replica has not yet.
    probe: Option<(u64, u64)>,
    /// The sum of the delays in the current series of late acknowledgements.
    series: u64,
    /// The replica is behind by more than the limit, or has just been.
    pub(super) is_late: bool,
    slow_until: u64,
}

impl AckDelay {
    pub(super) fn observe(&mut self, position: u64, fastest: u64, now: u64, max_lag: u64) {
        let max_lag = max_lag.max(DEFAULT_MAX_LAG);
        let (max_delay, window) = (max_lag / 40, max_lag / 3);
        let delay = self.probe.map_or(0, |(_, since)| now.saturating_sub(since));
        self.is_late = delay >= max_delay;
        // The running delay counts too, because a replica that has vanished acknowledges nothing.
        if self.is_late && self.series + delay >= window {
            self.slow_until = now + window;
        }
        if self.probe.take_if(|(offset, _)| position >= *offset).is_some() {
            self.series = if self.is_late { self.series + delay } else { 0 };
        }
        if self.probe.is_none() && (1..fastest).contains(&position) {
            self.probe = Some((fastest, now));
        }
    }

    /// Records that the replica has acknowledged new messages.
    pub(super) fn advanced(&mut self) {
        if self.probe.is_none() {
            // No other replica was faster.
            self.series = 0;
        }
    }

    pub(super) fn is_slow(&self, now: u64) -> bool {
        now < self.slow_until
    }
}
