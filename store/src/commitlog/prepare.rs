//! Creates the next file in advance, and faults in pages before the writer needs them.
//!
//! The store's `prepare` thread calls [`CommitLog::prepare`] in a loop. An append without a prepared file creates
//! one itself.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use config::FlushDiskType;
use parking_lot::Mutex;

use super::CommitLog;
use crate::error::{StoreError, io_error};
use crate::failpoint::{self, Point};
use crate::segment::{LARGE_APPEND_BYTES, Segment};
use crate::wakeup::Wakeup;

/// Pages are faulted in by steps, each of which lasts the writer for about this time. The kernel would write back pages
/// that are prepared much earlier, and a large step delays other threads.
const STEP_DURATION: Duration = Duration::from_millis(500);
const MIN_STEP_BYTES: u64 = 256 << 10;
const MAX_STEP_BYTES: u64 = 32 << 20;
/// Up to this step the log grows slowly, so its flushes are small and the device has bandwidth to spare.
const MAX_SLOW_STEP_BYTES: u64 = 4 << 20;

/// Returns the size of the next step, after the log has grown by `written` bytes in `elapsed`. A short burst must not
/// cause a large step, so the size changes gradually.
fn next_step(step: u64, written: u64, elapsed: Duration) -> u64 {
    let wanted = written as f64 * STEP_DURATION.div_duration_f64(elapsed);
    (wanted as u64).min(step + written).clamp(MIN_STEP_BYTES, MAX_STEP_BYTES)
}

/// Whether the next appends gain from prepared pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pages {
    Needed,
    Unneeded,
}

impl Pages {
    /// A slow log always needs its pages, because their zeros save commits of the file system's journal.
    fn after(step: u64, written: u64, large_append_bytes: u64) -> Pages {
        let is_mostly_large = large_append_bytes > written / 4 * 3;
        if step > MAX_SLOW_STEP_BYTES && is_mostly_large { Pages::Unneeded } else { Pages::Needed }
    }
}

#[derive(Debug, Default)]
pub(super) struct Prepared {
    slot: Mutex<Slot>,
    wakeup: Wakeup,
    /// The bytes of large appends since the last step. Such appends are faster without prepared pages.
    large_append_bytes: AtomicU64,
    pub(super) flush_type: Option<FlushDiskType>,
}

#[derive(Debug, Default)]
struct Slot {
    segment: Option<Arc<Segment>>,
    stopped: bool,
    /// Pages of the current file below this offset are present.
    present: u64,
    /// Files up to this offset exist, or could not be created.
    tried: Option<u64>,
}

impl Prepared {
    /// Called by the appender after each append.
    #[inline]
    pub(super) fn passed(&self, offset: u64) {
        self.wakeup.passed(offset);
    }

    /// The appender calls this before [`Prepared::passed`].
    #[inline]
    pub(super) fn count_append(&self, len: u64) {
        if LARGE_APPEND_BYTES.contains(&(len as usize)) {
            self.large_append_bytes.fetch_add(len, Ordering::Relaxed);
        }
    }

    /// Returns the file that starts at `base`: the prepared one, or the result of `make`. The prepare thread does
    /// not create the same file meanwhile.
    pub(super) fn take<E>(&self, base: u64, make: impl FnOnce() -> Result<Arc<Segment>, E>) -> Result<Arc<Segment>, E> {
        let mut slot = self.slot.lock();
        if let Some(segment) = slot.segment.take_if(|segment| segment.base() == base) {
            return Ok(segment);
        }
        let segment = make()?;
        slot.tried = Some(base);
        Ok(segment)
    }
}

impl CommitLog {
    /// The loop of the `prepare` thread: faults in pages before the writer needs them, and creates the next file
    /// when a quarter of the current one is full, because a slow device may need long for it. Returns after
    /// [`CommitLog::stop_preparing`].
    pub fn prepare(&self) {
        // Nothing before the first append: an idle broker should not dirty pages.
        let opened_at = self.opened_at.load(Ordering::Relaxed);
        self.next.wakeup.wait(opened_at + 1, None, || self.wrote.get());
        let (mut step, mut offset, mut time) = (MIN_STEP_BYTES, self.wrote.get(), Instant::now());
        let mut pages = Pages::Needed;
        while let Some(wake_at) = self.prepare_once(step, pages) {
            self.next.wakeup.wait(wake_at, None, || self.wrote.get());
            let (wrote, now) = (self.wrote.get(), Instant::now());
            let written = wrote.saturating_sub(offset);
            step = next_step(step, written, now - time);
            pages = Pages::after(step, written, self.next.large_append_bytes.swap(0, Ordering::Relaxed));
            (offset, time) = (wrote, now);
        }
    }

    /// Returns the log offset at which the next work begins; `None` when stopped.
    fn prepare_once(&self, step: u64, pages: Pages) -> Option<u64> {
        let wrote = self.wrote.get();
        let Some(current) = self.segments.last() else {
            // A log that never had a record: the wake was the stop, or the first file is about to appear.
            return (!self.next.slot.lock().stopped).then_some(wrote + 1);
        };
        let (base, end) = (current.base(), current.end());

        let mut slot = self.next.slot.lock();
        let from = slot.present.clamp(wrote.clamp(base, end), end);
        let to = (wrote + 2 * step).min(end);
        if from < to {
            slot.present = to;
            drop(slot);
            if pages == Pages::Needed {
                self.prefault(&current, (from - base) as usize..(to - base) as usize, step);
            }
            slot = self.next.slot.lock();
        }
        if slot.stopped {
            return None;
        }
        let due = base + current.len() as u64 / 4;
        if wrote >= due && slot.tried < Some(end) {
            // Under the slot's lock, so that an append that needs the file waits for it instead of making it, too.
            slot.tried = Some(end);
            slot.segment = self.make_next(end, step);
        }
        let made = slot.tried >= Some(end);
        let more_pages = if to < end { to - step } else { end };
        let file = if made { end } else { due };
        // The current file ends before that; the next round prepares the new one.
        Some(more_pages.min(file).max(wrote + 1))
    }

    /// Read-ahead creates large folios, and a sync writes a changed folio in full. That would be hundreds of KiB for a
    /// few messages, so read-ahead is off unless the syncs are large.
    fn prefault(&self, segment: &Segment, range: Range<usize>, step: u64) {
        let (is_sync_flush, is_slow) = (self.next.flush_type == Some(FlushDiskType::Sync), step <= MAX_SLOW_STEP_BYTES);
        if !is_sync_flush && !is_slow {
            return segment.prefault(range);
        }
        segment.advise_read_ahead(false);
        segment.prefault(range.clone());
        segment.advise_read_ahead(!self.segments.is_random());
        // The first write to a block changes the file's extents, which the next sync must commit to the file system's
        // journal. Writing the zeros first takes one such commit for the whole range.
        if is_sync_flush && is_slow {
            segment.start_writeback(range);
        }
    }

    fn make_next(&self, base: u64, step: u64) -> Option<Arc<Segment>> {
        match self.make_file(base) {
            Ok(segment) => {
                failpoint::pass(Point::LogPrepared);
                self.prefault(&segment, 0..step.min(MAX_SLOW_STEP_BYTES) as usize, step);
                Some(segment)
            }
            Err(error) => {
                // The append that needs the file will get the same error and return it.
                tracing::warn!(base, %error, "the next commitlog file could not be created in advance; check disk space and permissions");
                None
            }
        }
    }

    /// Ends the `prepare` thread's loop and deletes an unused prepared file. Must be called after
    /// [`CommitLog::refuse`], so that no append needs the file.
    ///
    /// # Errors
    /// The file could not be removed.
    pub fn stop_preparing(&self) -> Result<(), StoreError> {
        let unused = {
            let mut slot = self.next.slot.lock();
            slot.stopped = true;
            slot.segment.take()
        };
        self.next.wakeup.wake();
        match unused {
            Some(segment) => segment.delete().map_err(|source| io_error(segment.path(), source)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fast_log_of_large_appends_needs_no_pages() {
        assert_eq!(Pages::after(MAX_STEP_BYTES, 1000, 900), Pages::Unneeded);
        assert_eq!(Pages::after(MAX_STEP_BYTES, 1000, 500), Pages::Needed);
        assert_eq!(Pages::after(MAX_SLOW_STEP_BYTES, 1000, 1000), Pages::Needed);
    }

    #[test]
    fn the_step_follows_the_write_rate_and_ignores_a_short_burst() {
        const MIB: u64 = 1 << 20;
        for (step, written, millis, expected) in [
            (MIB, MIB, 500, MIB),
            (MIB, MIB, 0, 2 * MIB),
            (MIB, 0, 0, MIN_STEP_BYTES),
            (MIB, u64::MAX / 2, 1, MAX_STEP_BYTES),
            (MAX_STEP_BYTES, 32 * MIB, 16_000, MIB),
            (MAX_STEP_BYTES, 32 * MIB, 3_600_000, MIN_STEP_BYTES),
        ] {
            assert_eq!(next_step(step, written, Duration::from_millis(millis)), expected, "{written} in {millis} ms");
        }
    }
}
