//! Creates the next file in advance, and faults in pages before the writer needs them.
//!
//! The store's `prepare` thread calls [`CommitLog::prepare`] in a loop. An append without a prepared file creates
//! one itself.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use config::FlushDiskType;
use parking_lot::Mutex;

use super::CommitLog;
use crate::error::{StoreError, io_error};
use crate::failpoint::{self, Point};
use crate::segment::Segment;
use crate::wakeup::Wakeup;

/// The number of bytes before the write position whose pages are faulted in at a time: as many as were written since
/// the start, within these limits. On a busy device a fault can take a second.
const AHEAD: u64 = 4 << 20;
const MOST_AHEAD: u64 = 32 << 20;

#[derive(Debug, Default)]
pub(super) struct Prepared {
    slot: Mutex<Slot>,
    wakeup: Wakeup,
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
        while let Some(wake_at) = self.prepare_once() {
            self.next.wakeup.wait(wake_at, None, || self.wrote.get());
        }
    }

    /// Returns the log offset at which the next work begins; `None` when stopped.
    fn prepare_once(&self) -> Option<u64> {
        let wrote = self.wrote.get();
        let Some(current) = self.segments.last() else {
            // A log that never had a record: the wake was the stop, or the first file is about to appear.
            return (!self.next.slot.lock().stopped).then_some(wrote + 1);
        };
        let (base, end) = (current.base(), current.end());

        let mut slot = self.next.slot.lock();
        let from = slot.present.clamp(wrote.clamp(base, end), end);
        let ahead = wrote.saturating_sub(self.opened_at.load(Ordering::Relaxed)).clamp(AHEAD, MOST_AHEAD);
        let to = (wrote + 2 * ahead).min(end);
        if from < to {
            slot.present = to;
            drop(slot);
            self.prefault(&current, (from - base) as usize..(to - base) as usize);
            slot = self.next.slot.lock();
        }
        if slot.stopped {
            return None;
        }
        let due = base + current.len() as u64 / 4;
        if wrote >= due && slot.tried < Some(end) {
            // Under the slot's lock, so that an append that needs the file waits for it instead of making it, too.
            slot.tried = Some(end);
            slot.segment = self.make_next(end);
        }
        let made = slot.tried >= Some(end);
        let more_pages = if to < end { to - ahead } else { end };
        let file = if made { end } else { due };
        // The current file ends before that; the next round prepares the new one.
        Some(more_pages.min(file).max(wrote + 1))
    }

    /// Read-ahead creates large folios, and a sync writes a changed folio in full. With `SYNC_FLUSH` that would be
    /// hundreds of KiB for each message, so read-ahead is off meanwhile.
    fn prefault(&self, segment: &Segment, range: Range<usize>) {
        if self.next.flush_type != Some(FlushDiskType::Sync) {
            return segment.prefault(range);
        }
        segment.advise_read_ahead(false);
        segment.prefault(range);
        segment.advise_read_ahead(!self.segments.is_random());
    }

    fn make_next(&self, base: u64) -> Option<Arc<Segment>> {
        match self.make_file(base) {
            Ok(segment) => {
                failpoint::pass(Point::LogPrepared);
                self.prefault(&segment, 0..AHEAD as usize);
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
