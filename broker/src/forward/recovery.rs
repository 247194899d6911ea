//! What services share that recover their progress from the copies in the commit log.

use std::time::{Duration, Instant};

use store::Store;
use store::record::RecordView;

/// The growth of the commit log after which a service renews its checkpoint, to keep the scan of a recovery short.
pub(crate) const MAX_SCAN_BYTES: u64 = 4 << 20;

const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);
const CONFIRM_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Whether a record is a later copy of another one.
pub(crate) fn is_copy_of(copy: &RecordView<'_>, original: &RecordView<'_>) -> bool {
    let identity = |it: &RecordView<'_>| (it.born_timestamp(), it.born_host(), it.reconsume_times(), it.body_crc());
    copy.phys_offset() > original.phys_offset()
        && identity(copy) == identity(original)
        && copy.uniq_key() == original.uniq_key()
}

/// Waits until neither a power loss nor a failover removes the commit log before `end`: it is flushed, and readable,
/// which in controller mode means confirmed. Returns false after a timeout.
pub(crate) fn wait_until_durable(store: &Store, end: u64, confirm_timeout: Duration) -> bool {
    store.request_flush();
    if !store.flushed().wait(end, FLUSH_TIMEOUT) {
        return false;
    }
    let deadline = Instant::now() + confirm_timeout;
    while store.dispatched() < end {
        if Instant::now() >= deadline {
            return false;
        }
        store.dispatch();
        std::thread::sleep(CONFIRM_POLL_INTERVAL);
    }
    true
}
