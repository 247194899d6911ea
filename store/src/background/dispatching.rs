//! Dispatch on the appending threads, and on the `reput` thread, which continues what they left and repeats failures.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::Core;
use crate::dispatch::Drained;
use crate::error::StoreError;

/// The time for which a reader waits for another thread that is dispatching. That thread may be creating files on a busy
/// disk. Clients time out after 3 s.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// The part of [`CATCH_UP_TIMEOUT`] that is shorter than moving the other tasks of the reader's thread away.
const SHORT_WAIT: Duration = Duration::from_millis(1);
/// Bytes of the log that a call of [`Core::dispatch`] dispatches before the `reput` thread continues.
const INLINE_BUDGET: u64 = 1 << 20;
/// Bytes after which the `reput` thread reports the queues with new messages.
const REPUT_BUDGET: u64 = 4 << 20;
/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(1);
/// How long the dispatch may fail before appends are refused.
const LONGEST_FAILURE: Duration = Duration::from_secs(30);

/// How long the dispatch has been failing.
#[derive(Debug, Default)]
struct Failure {
    since: Option<Instant>,
    is_final: bool,
}

impl Failure {
    /// The dispatch has failed. Returns true once, when it has lasted so long that appends must be refused.
    fn goes_on(&mut self, now: Instant) -> bool {
        let too_long = now.duration_since(*self.since.get_or_insert(now)) >= LONGEST_FAILURE;
        too_long && !std::mem::replace(&mut self.is_final, too_long)
    }

    /// The dispatch works. Returns whether appends were refused before.
    fn ends(&mut self) -> bool {
        std::mem::take(self).is_final
    }
}

impl Core {
    /// The end of the readable log.
    pub(crate) fn readable_end(&self) -> u64 {
        let end = if self.sync_flush { self.flusher.flushed().get() } else { self.log.wrote().get() };
        // Read after the end, see `Store::set_confirm_offset`.
        end.min(self.read_limit.load(Ordering::SeqCst))
    }

    /// See [`crate::Store::dispatch`]. Returns nothing when consume queues or index could not be written.
    pub(crate) fn dispatch(&self) -> Option<Drained> {
        self.grown();
        self.dispatch_readable()
    }

    /// Calls the function of [`crate::Store::on_growth`].
    pub(super) fn grown(&self) {
        if let Some(grown) = self.on_growth.get() {
            grown();
        }
    }

    /// The same after more of the log has become readable, while it has not grown.
    pub(crate) fn dispatch_readable(&self) -> Option<Drained> {
        match self.dispatcher.drain(&self.log, || self.readable_end(), INLINE_BUDGET) {
            Ok(drained) => {
                match drained {
                    Drained::Done | Drained::Elsewhere => self.dispatched(),
                    Drained::More => self.reput.wake(),
                }
                if self.dispatcher.index_behind() {
                    self.reput.wake();
                }
                Some(drained)
            }
            Err(error) => {
                tracing::error!(%error, "consume queues or index could not be updated; the update will be tried again");
                self.reput.wake();
                None
            }
        }
    }

    /// See [`crate::Store::catch_up`].
    #[inline]
    pub(crate) fn catch_up(&self) {
        let end = self.readable_end();
        if self.dispatcher.position() < end {
            self.wait_for_dispatch(end);
        }
    }

    #[cold]
    fn wait_for_dispatch(&self, end: u64) {
        // While the dispatch stalls, a timeout for each reader would hold up their connections.
        let is_stalled = || self.dispatcher.position() < self.overdue_dispatch_end.load(Ordering::Relaxed);
        if self.dispatch_until(end, SHORT_WAIT) || is_stalled() {
            return;
        }
        self.log.block(&mut || {
            if !self.dispatch_until(end, CATCH_UP_TIMEOUT) {
                self.overdue_dispatch_end.store(end, Ordering::Relaxed);
            }
        });
    }

    /// Unlike [`Core::catch_up`], this function waits for a stalled dispatch without a timeout.
    pub(super) fn finish_dispatch(&self) {
        let end = self.readable_end();
        if self.dispatcher.position() < end {
            self.log.block(&mut || while !self.dispatch_until(end, CATCH_UP_TIMEOUT) {});
        }
    }

    /// Waits until everything before `end` is dispatched, or cannot be: the `reput` thread repeats a failure a second
    /// later. Returns false when the wait has ended after `limit`.
    fn dispatch_until(&self, end: u64, limit: Duration) -> bool {
        let limit = Instant::now() + limit;
        loop {
            let drained = self.dispatch();
            // The end may lie inside a record, which is not readable then.
            if matches!(drained, None | Some(Drained::Done)) || self.dispatcher.position() >= end {
                return true;
            }
            if Instant::now() >= limit {
                return false;
            }
            std::thread::sleep(Duration::from_micros(50));
        }
    }

    pub(super) fn run_reput(&self) {
        let mut failure = Failure::default();
        while !self.stopped() {
            let retries = failure.since.is_some() || self.dispatcher.index_behind() || self.is_failure_note_pending();
            self.reput.wait(u64::MAX, retries.then_some(RETRY), || 0);
            self.retry_failure_note();
            match self.drain_all() {
                Ok(is_done) => {
                    if self.cleaner.set_no_space(false) {
                        // The cleaner accepts appends again as soon as the disk usage allows it.
                        self.clean.wake();
                    }
                    // Another thread that is dispatching may fail.
                    if is_done && failure.ends() {
                        // Before that the store might not open again, and reads would end as well.
                        self.may_reopen.store(true, Ordering::Release);
                    }
                }
                // Appends are refused until there is room again.
                Err(error) if error.is_no_space() => {
                    if !self.cleaner.set_no_space(true) {
                        tracing::error!(%error, "no disk space for the consume queues: messages are refused until there is room");
                        self.log.set_disk_full(true);
                        self.clean.wake();
                    }
                    failure.since = Some(Instant::now());
                }
                Err(error) => {
                    tracing::error!(%error, "consume queues or index could not be updated; the update will be tried again");
                    if failure.goes_on(Instant::now()) {
                        self.log.refuse("the consume queues cannot be written");
                    }
                }
            }
        }
    }

    /// Dispatches everything readable. Returns false when another thread is doing that.
    pub(super) fn drain_all(&self) -> Result<bool, StoreError> {
        loop {
            let drained = self.dispatcher.drain(&self.log, || self.readable_end(), REPUT_BUDGET)?;
            if drained != Drained::More {
                self.dispatched();
                return Ok(drained == Drained::Done);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_are_refused_once_and_the_store_may_reopen_after_the_failure() {
        let start = Instant::now();
        let mut failure = Failure::default();
        for _ in 0..2 {
            let mut after = |seconds| failure.goes_on(start + Duration::from_secs(seconds));
            assert_eq!([0, 0, 29, 30, 31, 90].map(&mut after), [false, false, false, true, false, false]);
            assert!(failure.ends() && !failure.ends());
        }
        assert!(!failure.goes_on(start) && !failure.ends(), "a short failure");
    }
}
