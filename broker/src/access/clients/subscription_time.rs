//! Estimates when a client has subscribed to a topic.
//!
//! A broker may get the first heartbeat much later: a client calls no broker before its topic has a route, and a broker may be
//! down. But the version of a subscription is the time of its creation, by the clock of the client or of the gRPC service.

use std::ops::Range;
use std::time::Duration;

/// Limits the old messages that a client gets if its clock is behind. Clients refresh their routes every 30 s, and send a
/// heartbeat every 30 s. So a broker cannot serve a topic for longer than this without hearing of a running client.
const MAX_HEARTBEAT_DELAY: Duration = Duration::from_secs(120);
/// Versions in this range are ms since the epoch, from the year 2001 on.
const PLAUSIBLE_MILLIS: Range<i64> = 1_000_000_000_000..10_000_000_000_000;
const NANOS_PER_MILLI: i64 = 1_000_000;

/// Returns the time of a subscription with this version, of which the broker has first heard at `heard_at`. Both times are ms
/// since the epoch.
pub(crate) fn subscription_time(version: i64, heard_at: i64) -> i64 {
    let earliest = heard_at.saturating_sub_unsigned(MAX_HEARTBEAT_DELAY.as_secs() * 1000);
    // Go's client counts nanoseconds.
    let created_at = [version, version / NANOS_PER_MILLI].into_iter().find(|time| PLAUSIBLE_MILLIS.contains(time));
    created_at.map_or(heard_at, |time| time.clamp(earliest, heard_at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_of_a_client_counts_within_limits() {
        const HEARD_AT: i64 = 1_700_000_000_000;
        let age = |version| HEARD_AT - subscription_time(version, HEARD_AT);
        assert_eq!([HEARD_AT - 5000, (HEARD_AT - 5000) * NANOS_PER_MILLI].map(age), [5000; 2]);
        assert_eq!([HEARD_AT + 5000, HEARD_AT - 3_600_000].map(age), [0, 120_000]);
        assert_eq!([i64::MIN, 0, 100, i64::MAX].map(age), [0; 4]);
    }
}
