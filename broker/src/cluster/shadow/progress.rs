//! Tracks how far a shadow is behind its source. The lag uses only the shadow's monotonic clock.

use std::ops::Range;
use std::time::{Duration, Instant};

use admin::diagnosis::units::bytes;
use parking_lot::Mutex;

/// A shadow with less lag counts as caught up. An idle Java master is asked only every 5 s.
const MAX_CURRENT_LAG: Duration = Duration::from_secs(10);

pub(crate) struct Progress {
    started: Instant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    source_end: u64,
    /// The start of the current poll of the source's metadata.
    polled_at: Option<Instant>,
    /// The start of the poll whose consumer offsets wait for the log.
    pending: Option<Instant>,
    /// The shadow has all that the source had at this time.
    complete_at: Option<Instant>,
    /// Whether expired and deleted queues have been compared with the source since startup.
    has_checked_queues: bool,
    /// Whether a client has asked for a full check that has not begun.
    is_check_requested: bool,
    /// Whether a requested check has begun, and has not finished.
    is_checking: bool,
    error: Option<String>,
    is_paused: bool,
}

impl Progress {
    pub(super) fn new() -> Progress {
        Progress { started: Instant::now(), state: Mutex::default() }
    }

    pub(crate) fn begin_poll(&self) {
        self.state.lock().polled_at = Some(Instant::now());
    }

    pub(crate) fn set_source_end(&self, end: u64) {
        self.state.lock().source_end = end;
    }

    /// Notes that the offsets of the current poll are the next ones to apply.
    pub(crate) fn hold_offsets(&self) {
        let mut state = self.state.lock();
        state.pending = state.polled_at;
    }

    /// Notes that the log has reached the held offsets, and that they are applied.
    pub(crate) fn apply_offsets(&self) {
        let mut state = self.state.lock();
        state.complete_at = state.pending;
    }

    /// Notes that the source has not changed since the last applied poll.
    pub(crate) fn note_unchanged(&self) {
        let mut state = self.state.lock();
        if state.complete_at == state.pending {
            (state.pending, state.complete_at) = (state.polled_at, state.polled_at);
        }
    }

    /// Returns whether the consumer offsets of any poll are applied.
    pub(crate) fn has_offsets(&self) -> bool {
        self.state.lock().complete_at.is_some()
    }

    pub(crate) fn request_full_check(&self) {
        self.state.lock().is_check_requested = true;
    }

    /// Returns whether a full check must begin now.
    pub(crate) fn take_check_request(&self) -> bool {
        let mut state = self.state.lock();
        state.is_checking |= state.is_check_requested;
        std::mem::take(&mut state.is_check_requested)
    }

    pub(crate) fn finish_check(&self) {
        let mut state = self.state.lock();
        (state.has_checked_queues, state.is_checking) = (true, false);
    }

    /// Returns whether a requested check has not finished.
    pub(crate) fn is_checking(&self) -> bool {
        let state = self.state.lock();
        state.is_check_requested || state.is_checking
    }

    /// Sets or clears the reason why nothing is copied.
    pub(crate) fn set_error(&self, error: Option<String>) {
        let mut state = self.state.lock();
        (state.error, state.is_paused) = (error, false);
    }

    /// Notes that the shadow has closed its replication connection, because the source has no slave.
    pub(crate) fn pause(&self) {
        self.state.lock().is_paused = true;
    }

    /// Returns `None` until the shadow has caught up once.
    pub(crate) fn lag(&self) -> Option<Duration> {
        let state = self.state.lock();
        state.complete_at.filter(|_| state.has_checked_queues).map(|time| time.elapsed())
    }

    /// Returns the lag, or the time since startup if the shadow has not caught up since then.
    pub(crate) fn lag_or_uptime(&self) -> Duration {
        self.lag().unwrap_or_else(|| self.started.elapsed())
    }

    /// Returns a sentence for the operator. `log` is the range of the shadow's log.
    pub(crate) fn describe(&self, log: Range<u64>) -> String {
        let (lag, state) = (self.lag(), self.state.lock());
        match &state.error {
            _ if state.is_paused => {
                "The shadow pauses until a slave of its source is registered, because RocketMQ 4 would \
                                     make each send wait for the shadow."
                    .to_owned()
            }
            _ if lag.is_some_and(|lag| lag < MAX_CURRENT_LAG) => "The shadow has caught up with its source.".to_owned(),
            Some(error) => format!("The shadow does not copy: {error}."),
            None if log.is_empty() || state.source_end <= log.end => "The shadow waits for its source.".to_owned(),
            None => format!(
                "The shadow has copied {} of {}.",
                bytes(log.end - log.start),
                bytes(state.source_end - log.start)
            ),
        }
    }
}
