//! Measures the engine's writes, so that a slow disk is not mistaken for a lost member.
//!
//! The engine handles no message while it syncs its log or its vote. A member knows only its own disk, but the members
//! write at the same times. So after a slow write it expects that the others are slow too, and waits longer.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A member waits for up to this many writes of another one in a row: a vote, the result of the election, and an entry.
const WRITES_IN_A_ROW: u32 = 3;
/// A longer write counts as this long, so that one stall does not delay the next election for minutes.
const MAX_COUNTED_WRITE: Duration = Duration::from_secs(3);

/// The times of the running write and of the last one.
#[derive(Debug, Default)]
pub(crate) struct WriteLatency {
    running_since: Mutex<Option<Instant>>,
    /// The end and the duration of the last write.
    last: Mutex<Option<(Instant, Duration)>>,
    /// The simulation adds this time to each write.
    #[cfg(test)]
    pub(crate) simulated_delay: Mutex<Duration>,
}

impl WriteLatency {
    /// Runs and measures one write.
    pub(crate) async fn measure<T>(&self, write: impl Future<Output = T>) -> T {
        let start = Instant::now();
        *self.running_since.lock() = Some(start);
        #[cfg(test)]
        {
            let delay = *self.simulated_delay.lock();
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
        }
        let result = write.await;
        *self.last.lock() = Some((Instant::now(), start.elapsed()));
        *self.running_since.lock() = None;
        result
    }

    /// Returns for how long the engine has been blocked by its current write.
    pub(crate) fn running(&self) -> Option<Duration> {
        self.running_since.lock().map(|start| start.elapsed())
    }

    /// Returns `timeout` plus the time that other members may need for their writes. A write counts only until a
    /// timeout that began at its end has passed.
    pub(crate) fn extend(&self, timeout: Duration) -> Duration {
        let extended = |write: Duration| timeout + write.min(MAX_COUNTED_WRITE) * WRITES_IN_A_ROW;
        let running = self.running().unwrap_or_default();
        let last = self.last.lock().filter(|(end, write)| end.elapsed() < extended(*write));
        extended(last.map_or(running, |(_, write)| write.max(running)))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_write_extends_timeouts_for_a_limited_time() {
        let (latency, second) = (WriteLatency::default(), Duration::from_secs(1));
        assert_eq!(latency.extend(second), second);
        for (write, extended) in [(1, 4), (600, 10)] {
            latency.measure(sleep(second * write)).await;
            assert_eq!(latency.extend(second), second * extended);
            sleep(second * extended).await;
            assert_eq!(latency.extend(second), second);
        }
    }
}
