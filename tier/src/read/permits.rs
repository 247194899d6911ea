//! Limits the number and the memory of downloads. Read-ahead has its own limit, so no reader waits in line behind it.

use tokio::sync::{Notify, Semaphore, SemaphorePermit};

const MAX_AWAITED_DOWNLOADS: usize = 128;
const MAX_READ_AHEAD_DOWNLOADS: usize = 64;

/// A permit of each semaphore is a KiB.
pub(super) struct Permits {
    awaited: Semaphore,
    read_ahead: Semaphore,
    per_semaphore: usize,
}

impl Permits {
    pub(super) fn new(memory: usize) -> Permits {
        let per_semaphore = ((memory / 2) >> 10).clamp(MAX_AWAITED_DOWNLOADS, 1 << 20);
        Permits { awaited: Semaphore::new(per_semaphore), read_ahead: Semaphore::new(per_semaphore), per_semaphore }
    }

    /// Waits for the turn of a download that buffers `bytes`. It counts as read-ahead until `demand` is notified.
    pub(super) async fn acquire(&self, bytes: usize, demand: &Notify) -> Option<SemaphorePermit<'_>> {
        let permits = |downloads| (bytes >> 10).clamp(self.per_semaphore / downloads, self.per_semaphore) as u32;
        tokio::select! {
            biased;
            () = demand.notified() => self.awaited.acquire_many(permits(MAX_AWAITED_DOWNLOADS)).await.ok(),
            permit = self.read_ahead.acquire_many(permits(MAX_READ_AHEAD_DOWNLOADS)) => permit.ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_download_overtakes_read_ahead_once_a_reader_waits_for_it() {
        let (permits, demand) = (Permits::new(1 << 20), Notify::new());
        let _all = permits.acquire(1 << 20, &demand).now_or_never().unwrap();
        let mut queued = Box::pin(permits.acquire(1, &demand));
        assert!(queued.as_mut().now_or_never().is_none());
        demand.notify_one();
        assert!(queued.now_or_never().flatten().is_some());
    }
}
