//! Makes retention ask the broker before it deletes a part of the commit log, because messages there may not be due yet.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// Retention wants to delete the commit log before an offset.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ReleaseRequest {
    /// The end of the part to delete.
    pub end: u64,
    /// The disk is so full that the store rejects appends unless this part is deleted.
    pub is_urgent: bool,
}

/// Connects retention with the broker. Without [`Store::open_gated`](crate::Store::open_gated), the whole log is released.
#[derive(Debug)]
pub struct RetentionGate {
    released: AtomicU64,
    request: Mutex<Option<ReleaseRequest>>,
}

impl Default for RetentionGate {
    fn default() -> RetentionGate {
        RetentionGate { released: AtomicU64::new(u64::MAX), request: Mutex::default() }
    }
}

impl RetentionGate {
    /// Returns the offset before which the log may be deleted.
    pub fn released(&self) -> u64 {
        self.released.load(Ordering::Acquire)
    }

    /// Sets the offset before which the log may be deleted.
    pub fn release(&self, end: u64) {
        self.released.store(end, Ordering::Release);
    }

    /// Asks for the log before `end`. The caller repeats the request until that part is released.
    pub fn request(&self, end: u64) {
        self.submit(ReleaseRequest { end, is_urgent: false });
    }

    pub(crate) fn submit(&self, request: ReleaseRequest) {
        *self.request.lock() = (request.end > self.released()).then_some(request);
    }

    /// Takes the latest request.
    pub fn take_request(&self) -> Option<ReleaseRequest> {
        self.request.lock().take()
    }
}
