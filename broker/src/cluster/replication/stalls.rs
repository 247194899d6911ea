//! Decides when a master stops waiting for a replica that pauses its sends, and when it may wait for it again. It has no
//! socket and no clock. Times are milliseconds.
//!
//! The waits for late acknowledgements add up to a *debt*, which shrinks by a quarter of the time that passes. A replica is
//! *stalled* once its debt reaches the limit of its [`Tolerance`]. It recovers when that has not happened again for its
//! *probation*, which grows with each stall. So a flapping replica does not cause pause after pause.

use std::time::Duration;

use store::Store;

/// A master checks a connected replica at this interval, and at each of its reports.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const CHECK_MILLIS: u64 = CHECK_INTERVAL.as_millis() as u64;
/// A longer gap between two checks means that the master itself was suspended.
const MAX_CHECK_GAP: u64 = 3 * CHECK_MILLIS;
/// A replica pays for one millisecond of debt with this many milliseconds.
const REPAYMENT_FACTOR: u64 = 4;
/// These are the probations after the first stall, the second, and all later ones.
const PROBATIONS: [u64; 3] = [5000, 20_000, 80_000];
/// A replica that has not reached the limit for this time starts with the first probation again.
const PROBATION_RESET_MILLIS: u64 = 600_000;

/// How long a replica may delay sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tolerance {
    /// The master waits only by default, where Java's would not. A producer gives up after 3 s.
    Default,
    /// The user has stated `allAckInSyncStateSet=true`.
    Requested,
}

impl Tolerance {
    /// An acknowledgement that takes this long is late.
    fn late_delay(self) -> u64 {
        match self {
            Tolerance::Default => 100,
            Tolerance::Requested => 1000,
        }
    }

    /// The checks and the controllers add a little to the longest pause.
    fn max_debt(self) -> u64 {
        match self {
            Tolerance::Default => 1500,
            Tolerance::Requested => 3000,
        }
    }
}

/// Returns the offset up to which a send waits only for replicas. A slow disk of the master is not their fault.
pub(super) fn awaited_end(store: &Store) -> u64 {
    if store.is_sync_flush() { store.flushed().get() } else { store.log_range().end }
}

/// The master has waited this long for the replica to reach this offset.
#[derive(Clone, Copy, Debug)]
struct Probe {
    offset: u64,
    delay: u64,
}

/// The history of one replica, which outlasts its connections.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stalls {
    probe: Option<Probe>,
    checked_at: u64,
    /// The time that the replica needs to repay its debt.
    repayment_time: u64,
    /// The last time at which the debt was at its limit.
    late_at: u64,
    count: usize,
    is_stalled: bool,
}

impl Stalls {
    /// Notes that the replica has the log up to `position`, and that `end` is the [`awaited_end`]. `is_awaited` tells
    /// whether sends wait for the replica. One that merely catches up delays nobody.
    pub(super) fn check(&mut self, position: u64, end: u64, is_awaited: bool, tolerance: Tolerance, now: u64) {
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.checked_at, now));
        self.repayment_time = self.repayment_time.saturating_sub(elapsed);
        self.forgive(now);
        if !is_awaited && !self.is_stalled {
            self.probe = None;
            return;
        }
        let was_waiting = self.probe.is_some();
        if let Some(probe) = &mut self.probe {
            probe.delay += elapsed.min(MAX_CHECK_GAP);
            let late_delay = if probe.delay >= tolerance.late_delay() { probe.delay } else { 0 };
            let limit = tolerance.max_debt() * REPAYMENT_FACTOR;
            let repayment_time = (self.repayment_time + late_delay * REPAYMENT_FACTOR).min(limit);
            if late_delay > 0 && repayment_time == limit {
                self.late_at = now;
                self.count += usize::from(!std::mem::replace(&mut self.is_stalled, true));
            }
            if position >= probe.offset {
                (self.repayment_time, self.probe) = (repayment_time, None);
            }
        }
        if self.probe.is_none() && position < end {
            // The first message has arrived at some time since the last check.
            let delay = if was_waiting { 0 } else { elapsed.min(CHECK_MILLIS) / 2 };
            self.probe = Some(Probe { offset: end, delay });
        }
    }

    fn forgive(&mut self, now: u64) {
        let probation = PROBATIONS[self.count.clamp(1, PROBATIONS.len()) - 1];
        if self.is_stalled && now.saturating_sub(self.late_at) >= probation {
            (self.repayment_time, self.is_stalled) = (0, false);
        }
        if !self.is_recent(now) {
            self.count = 0;
        }
    }

    /// Forgets the acknowledgement that a closed connection has owed.
    pub(super) fn reconnected(&mut self) {
        self.probe = None;
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.is_stalled
    }

    /// Returns whether the replica has stalled so recently that its next probation is longer.
    pub(super) fn is_recent(&self, now: u64) -> bool {
        self.count > 0 && now.saturating_sub(self.late_at) < PROBATION_RESET_MILLIS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The log grows by one byte in each millisecond, for ten minutes. Returns the times at which the replica stalls, and
    /// those at which it recovers.
    fn changes(tolerance: Tolerance, position_at: impl Fn(u64) -> u64) -> Vec<u64> {
        let mut stalls = Stalls::default();
        let changes = (0..600_000).step_by(100).filter(|now| {
            let was_stalled = stalls.is_stalled();
            stalls.check(position_at(*now), *now, !was_stalled, tolerance, *now);
            stalls.is_stalled() != was_stalled
        });
        changes.collect()
    }

    /// The replica hangs for `duration` at the start of each `period`.
    fn flapping(duration: u64, period: u64) -> impl Fn(u64) -> u64 {
        move |now| if now % period < duration { now - now % period } else { now }
    }

    /// One thread sends from the time `start` on, with pauses of 20 ms, and each acknowledgement takes `delay`. Returns the
    /// time after which the replica stalls, if that happens within a minute.
    fn time_until_stall(delay: u64, start: u64) -> Option<u64> {
        let mut stalls = Stalls::default();
        let period = delay + 20;
        let stalled_at = (0..60_000_u64).find(|now| {
            let end = now.checked_sub(start).map_or(0, |time| time / period + 1);
            let position = now.checked_sub(start).map_or(0, |time| (time + 20) / period);
            let is_report = *now >= start && (now - start) % period == delay;
            if is_report || now % CHECK_MILLIS == 0 {
                stalls.check(position, end, true, Tolerance::Default, *now);
            }
            stalls.is_stalled()
        });
        stalled_at.map(|now| now - start)
    }

    #[test]
    fn by_default_no_send_waits_for_two_seconds_and_a_slow_replica_stalls_within_five() {
        for start in (1..=CHECK_MILLIS).step_by(11) {
            for delay in [1700, 3000, 100_000] {
                assert!(time_until_stall(delay, start).is_some_and(|time| time <= 1700), "{delay} {start}");
            }
            for delay in (150..1700).step_by(25) {
                assert!(time_until_stall(delay, start).is_some_and(|time| time <= 4000), "{delay} {start}");
            }
            for delay in [1, 20, 60] {
                assert_eq!(time_until_stall(delay, start), None, "{delay} {start}");
            }
        }
    }

    #[test]
    fn a_hanging_replica_recovers_after_five_good_seconds() {
        assert_eq!(changes(Tolerance::Default, flapping(60_000, u64::MAX)), [1600, 65_000]);
        assert_eq!(changes(Tolerance::Requested, flapping(60_000, u64::MAX)), [3100, 65_000]);
    }

    #[test]
    fn a_flapping_or_slow_replica_stays_stalled() {
        for tolerance in [Tolerance::Default, Tolerance::Requested] {
            for (duration, period, pauses) in [(4000, 6000, 1), (4000, 10_000, 2), (5000, 60_000, 3)] {
                let changes = changes(tolerance, flapping(duration, period));
                assert_eq!(changes.len(), 2 * pauses - 1, "{tolerance:?}: {duration} of {period}");
            }
            assert!(matches!(changes(tolerance, flapping(2000, 6000)).len(), 1 | 3), "{tolerance:?}");
            assert_eq!(changes(tolerance, |now| (now + 1).saturating_sub(1500)).len(), 1, "{tolerance:?}");
        }
    }

    #[test]
    fn rare_short_pauses_are_tolerated_and_do_not_prolong_a_probation() {
        assert_eq!(changes(Tolerance::Default, flapping(1200, 10_000)), [0; 0]);
        assert_eq!(changes(Tolerance::Default, flapping(400, 2400)), [0; 0]);
        let after_a_hang = |now| if now < 10_000 { 0 } else { flapping(300, 3000)(now) };
        assert_eq!(changes(Tolerance::Default, after_a_hang), [1600, 15_000]);
    }

    #[test]
    fn a_requested_wait_tolerates_a_distant_replica_and_longer_pauses() {
        assert_eq!(changes(Tolerance::Requested, |now| now.saturating_sub(800)), [0; 0]);
        assert_eq!(changes(Tolerance::Requested, flapping(2500, 15_000)), [0; 0]);
    }

    #[test]
    fn neither_a_suspended_master_nor_a_first_copy_counts() {
        let mut stalls = Stalls::default();
        for second in 0..60 {
            stalls.check(0, 100, false, Tolerance::Default, second * 1000);
        }
        stalls.check(100, 200, true, Tolerance::Default, 60_000);
        stalls.check(100, 200, true, Tolerance::Default, 120_000);
        assert!(!stalls.is_stalled());
    }
}
