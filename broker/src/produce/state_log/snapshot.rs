//! Writes a snapshot of all sections when a replica asks for one.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

use super::{CommitError, StateLog};
use crate::cluster::replication::Snapshots;

/// The number of snapshots that a master writes without a pause.
const MAX_SNAPSHOT_BURST: u32 = 8;
/// The shortest interval of further ones.
const MIN_INTERVAL: Duration = Duration::from_secs(5);
/// Larger snapshots have a longer interval, so that a flapping replica adds at most this to the log.
const MAX_BYTES_PER_SECOND: f64 = (256 << 10) as f64;
/// The pauses after a failure. A replica may connect just before the log of a new master takes appends.
const RETRY_PAUSES: Range<Duration> = Duration::from_millis(5)..Duration::from_secs(1);

/// Limits the rate of snapshots: a token bucket.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// When the bucket is full again, and the interval for the last snapshot.
    full_at: Option<(Instant, Duration)>,
}

impl Throttle {
    fn delay(&self, now: Instant) -> Duration {
        let (full_at, interval) = self.full_at.unwrap_or((now, Duration::ZERO));
        full_at.saturating_duration_since(now).saturating_sub(interval * (MAX_SNAPSHOT_BURST - 1))
    }

    fn count(&mut self, bytes: usize, now: Instant) {
        let interval = MIN_INTERVAL.max(Duration::from_secs_f64(bytes as f64 / MAX_BYTES_PER_SECOND));
        self.full_at = Some((self.full_at.map_or(now, |(full_at, _)| full_at.max(now)) + interval, interval));
    }
}

impl StateLog {
    /// Serves the requests for snapshots that are made after this call, until `stop`.
    pub(crate) fn serve_snapshots(
        self: Arc<Self>,
        snapshots: Arc<Snapshots>,
        stop: CancellationToken,
    ) -> impl Future<Output = ()> + Send {
        let mut requests = snapshots.requests();
        async move {
            let (mut retry_pause, mut pause) = (RETRY_PAUSES.start, Duration::ZERO);
            loop {
                tokio::select! {
                    () = stop.cancelled() => return,
                    _ = requests.changed() => retry_pause = RETRY_PAUSES.start,
                    () = tokio::time::sleep(pause), if snapshots.is_wanted() => {}
                }
                pause = self.throttle.lock().delay(Instant::now());
                if !pause.is_zero() || !snapshots.is_wanted() {
                    continue;
                }
                let state_log = self.clone();
                let write = move || workers::supervise("state-snapshots", || state_log.write_snapshot());
                match tokio::task::spawn_blocking(write).await {
                    Ok(Ok(range)) => snapshots.written(range),
                    _ if self.store.health().refusal.is_some() => return snapshots.set_disk_failed(),
                    failed => {
                        (pause, retry_pause) = (retry_pause, RETRY_PAUSES.end.min(retry_pause * 2));
                        if let Ok(Err(CommitError::Append(error))) = failed
                            && pause < RETRY_PAUSES.end
                            && retry_pause == RETRY_PAUSES.end
                        {
                            tracing::error!(%error, "cannot append a snapshot of the tables; no replica gets into sync until it succeeds");
                        }
                    }
                }
            }
        }
    }

    /// Appends a snapshot of each section, and returns their range in the commit log. Other appends go on meanwhile.
    pub(super) fn write_snapshot(&self) -> Result<Range<u64>, CommitError> {
        let (start, mut bytes) = (self.store.log_range().end, 0);
        // A deletion must reach the replicas as a change before a snapshot repeats it.
        let written = self.flush().and_then(|()| {
            self.sections.load_full().iter().try_for_each(|(id, registered)| {
                let mut unwritten = registered.unwritten.lock();
                let mut result = self.append_all(&mut unwritten);
                self.collect(*id, Some(0), |out| registered.section.snapshot(out), &mut |body| {
                    if result.is_ok() {
                        result = self.append(&body).inspect(|()| bytes += body.len());
                    }
                });
                Ok(result?)
            })
        });
        if bytes > 0 {
            self.throttle.lock().count(bytes, Instant::now());
            self.store.dispatch();
        }
        written.map(|()| start..self.written.load(Ordering::SeqCst))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flapping_replica_gets_snapshots_at_a_limited_rate() {
        for (bytes, interval) in [(1000, 5), (64 << 20, 256)] {
            let (mut throttle, start) = (Throttle::default(), Instant::now());
            let mut now = start;
            let times = (0..MAX_SNAPSHOT_BURST + 3).map(|_| {
                now += throttle.delay(now);
                throttle.count(bytes, now);
                (now - start).as_secs()
            });
            let expected = [0; MAX_SNAPSHOT_BURST as usize].into_iter().chain([interval, 2 * interval, 3 * interval]);
            assert_eq!(times.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
        }
    }
}
