//! Whether the store may lack queues that only tiered storage knows: queue files were lost, or a replica's log begins
//! after the first message. Until the restore has ended, only a queue with a local record can tell its next offset.
//!
//! Crash: the empty file `queues-incomplete` is durable before a checkpoint accepts the remaining queues, and is removed
//! when the restored ones are durable.

use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use config::store_layout;
use parking_lot::Mutex;

use crate::error::{StoreError, io_error};
use crate::marker::Marker;
use crate::watermark::Watermark;

/// The values of the watermark that readers wait for.
const PENDING: u64 = 0;
const ENDED: u64 = 1;

/// The state of the restore of a store's queues.
#[derive(Debug)]
pub(crate) struct PendingRestore {
    marker: Marker,
    state: Watermark,
    /// The local log began at this offset when the restore began.
    log_start: AtomicI64,
    /// The restore ends under this lock.
    pub(crate) positions: Mutex<Vec<SavedPosition>>,
}

/// A reader's offset after the end of its queue, which [`crate::Store::clamp_position`] has kept.
#[derive(Debug)]
pub(crate) struct SavedPosition {
    pub(crate) topic: String,
    pub(crate) queue_id: i32,
    pub(crate) offset: i64,
    pub(crate) queue_end: i64,
}

impl PendingRestore {
    pub(crate) fn new(root: &Path) -> PendingRestore {
        PendingRestore {
            marker: Marker::new(root, store_layout::QUEUES_INCOMPLETE),
            state: Watermark::new(ENDED),
            log_start: AtomicI64::new(0),
            positions: Mutex::default(),
        }
    }

    #[inline]
    pub(crate) fn is_pending(&self) -> bool {
        self.state.get() == PENDING
    }

    pub(crate) fn log_start(&self) -> i64 {
        self.log_start.load(Ordering::SeqCst)
    }

    pub(crate) async fn ended(&self) {
        self.state.reached(ENDED).await;
    }

    pub(crate) fn wait(&self, timeout: Duration) {
        self.state.wait(ENDED, timeout);
    }

    /// Creates the marker file. Only [`PendingRestore::begin_if_marked`] gives it an effect, so tools ignore it.
    pub(crate) fn mark(&self) -> std::io::Result<()> {
        self.marker.create()
    }

    pub(crate) fn begin_if_marked(&self, log_start: u64) {
        if self.marker.exists() {
            tracing::warn!(
                "queues without local messages reject requests until their offsets are restored from tiered storage"
            );
            self.log_start.store(log_start.cast_signed(), Ordering::SeqCst);
            self.state.reset(PENDING);
        }
    }

    pub(crate) fn end(&self) -> Result<(), StoreError> {
        self.marker.remove().map_err(|source| io_error(self.marker.path(), source))?;
        self.state.advance(ENDED);
        Ok(())
    }
}
