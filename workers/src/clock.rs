//! The wall clock of the servers. With the feature `failpoints`, a test can set it.

use std::time::{SystemTime, UNIX_EPOCH};

/// Milliseconds since the epoch.
#[inline]
pub fn now_millis() -> i64 {
    #[cfg(feature = "failpoints")]
    if let Some(millis) = manual::get() {
        return millis;
    }
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

/// A clock that moves only when a test sets it. It applies to the whole process.
#[cfg(feature = "failpoints")]
pub mod manual {
    use std::sync::atomic::{AtomicI64, Ordering};

    const UNSET: i64 = i64::MIN;

    static MILLIS: AtomicI64 = AtomicI64::new(UNSET);

    /// Stops the clock at a time, in milliseconds since the epoch. Jobs that wait for that time take a step.
    pub fn set(millis: i64) {
        MILLIS.store(millis, Ordering::SeqCst);
        crate::manual::notify_all();
    }

    pub(super) fn get() -> Option<i64> {
        Some(MILLIS.load(Ordering::SeqCst)).filter(|millis| *millis != UNSET)
    }
}
