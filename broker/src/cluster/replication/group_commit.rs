//! Gathers the appends of many connections into one write to each replica, and one fsync on each broker.
//!
//! A master normally replicates and flushes after each read from a producer. With many producers, those system calls cost
//! more than the messages. So a busy master holds new appends until the replicas have confirmed the previous batch, or
//! until [`MAX_DELAY`] has passed. Its own fsync waits too, because the responses need the replicas anyway.
//!
//! The master holds only sends whose responses wait for all in-sync replicas. Any other record, such as an ack, may be
//! acknowledged already. So it is replicated at once, together with the sends before it.
//!
//! Threads: an appender writes its records before it looks at `is_holding`, and [`GroupCommit::run`] clears that flag
//! before it looks at the log. So one of them starts the replication and the fsync of each record.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};
use std::time::Duration;

use config::FlushDiskType;
use store::Store;
use tokio::sync::Notify;

use super::clock;
use super::controller_mode::ControllerMode;

/// A send waits at most this long for its batch, even with distant replicas. The runtime can add 1 ms.
const MAX_DELAY: Duration = Duration::from_millis(2);
/// A master is busy if [`BUSY_APPENDS`] appends take at most this time.
const BUSY_PERIOD: Duration = Duration::from_millis(32);
/// Test builds are slow, so they count as busy at a rate that the fault tests reach.
const BUSY_APPENDS: u64 = if cfg!(debug_assertions) { 4 } else { 128 };

thread_local! {
    /// This count equals [`Store::appends_of_this_thread`] if all new appends of the thread may be held.
    static ACCOUNTED_APPENDS: Cell<u64> = const { Cell::new(0) };
}

/// The master replicates and flushes new appends at one of these times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    Now,
    WithNextBatch,
}

pub(crate) struct GroupCommit {
    store: Arc<Store>,
    controller_mode: Arc<ControllerMode>,
    rate: AppendRate,
    /// The replicas may get the log up to this offset while appends are held.
    batch_end: AtomicU64,
    is_holding: AtomicBool,
    has_begun_holding: Notify,
    needs_flush: AtomicBool,
    is_stopped: AtomicBool,
}

impl GroupCommit {
    pub(super) fn new(store: Arc<Store>, controller_mode: Arc<ControllerMode>) -> GroupCommit {
        let (rate, batch_end, is_holding, has_begun_holding, needs_flush, is_stopped) = Default::default();
        GroupCommit { store, controller_mode, rate, batch_end, is_holding, has_begun_holding, needs_flush, is_stopped }
    }

    /// Lets the last append of this thread wait for a batch. Its response must wait for all in-sync replicas. With
    /// `SYNC_FLUSH`, the batch gets an fsync.
    pub(crate) fn admit_last_append(&self, flush: FlushDiskType) {
        ACCOUNTED_APPENDS.set(ACCOUNTED_APPENDS.get() + 1);
        if flush == FlushDiskType::Sync {
            self.needs_flush.store(true, Ordering::SeqCst);
        }
        if !self.is_holding() && self.awaits_replicas() && !self.is_holding.swap(true, Ordering::SeqCst) {
            self.has_begun_holding.notify_one();
        }
        if !self.is_holding() {
            self.flush_if_needed();
        }
    }

    /// Counts a gRPC send as a read of its own. Such sends take turns, so few of them would share a write to the replicas.
    pub(crate) fn count_call(&self) {
        self.rate.count(clock::now);
    }

    /// The appending thread calls this after each read, and sends the log to the replicas after [`Start::Now`].
    pub(super) fn appended(&self) -> Start {
        let (appends, end) = (Store::appends_of_this_thread(), self.store.wrote().get());
        let may_hold = ACCOUNTED_APPENDS.replace(appends) == appends;
        if end <= self.batch_end.load(Ordering::Relaxed) {
            return Start::Now;
        }
        self.rate.record(end, clock::now);
        if may_hold && self.is_holding() {
            return Start::WithNextBatch;
        }
        self.start_batch();
        Start::Now
    }

    /// Returns whether the log from this offset on waits for the next batch.
    pub(super) fn holds(&self, offset: u64) -> bool {
        self.is_holding() && offset >= self.batch_end.load(Ordering::Relaxed)
    }

    /// Releases the held appends batch by batch, and never returns. `replicate` sends the log to the replicas.
    pub(super) async fn run(&self, replicate: impl Fn()) {
        loop {
            self.has_begun_holding.notified().await;
            let confirmed = self.controller_mode.confirmed_by(0, self.batch_end.load(Ordering::Relaxed));
            let _ = tokio::time::timeout(MAX_DELAY, confirmed).await;
            self.release();
            replicate();
        }
    }

    /// Holds no more appends. The owner calls this after it has dropped [`GroupCommit::run`].
    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        self.release();
    }

    fn is_holding(&self) -> bool {
        self.is_holding.load(Ordering::SeqCst) && !self.is_stopped.load(Ordering::SeqCst)
    }

    fn awaits_replicas(&self) -> bool {
        self.rate.is_busy.load(Ordering::Relaxed)
            && self.controller_mode.confirm_offset() < self.batch_end.load(Ordering::Relaxed)
    }

    fn release(&self) {
        self.is_holding.store(false, Ordering::SeqCst);
        fence(Ordering::SeqCst);
        self.start_batch();
    }

    fn start_batch(&self) {
        self.batch_end.fetch_max(self.store.wrote().get(), Ordering::Relaxed);
        self.flush_if_needed();
    }

    fn flush_if_needed(&self) {
        if self.needs_flush.swap(false, Ordering::SeqCst) {
            self.store.request_flush();
        }
    }
}

/// Estimates how often the log grows. The messages of one read count once.
#[derive(Default)]
struct AppendRate {
    log_end: AtomicU64,
    appends: AtomicU64,
    measured_at_millis: AtomicU64,
    is_busy: AtomicBool,
}

impl AppendRate {
    fn record(&self, log_end: u64, now_millis: impl FnOnce() -> u64) {
        if self.log_end.fetch_max(log_end, Ordering::Relaxed) < log_end {
            self.count(now_millis);
        }
    }

    fn count(&self, now_millis: impl FnOnce() -> u64) {
        if (self.appends.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(BUSY_APPENDS) {
            let now = now_millis();
            let elapsed = now.saturating_sub(self.measured_at_millis.swap(now, Ordering::Relaxed));
            self.is_busy.store(Duration::from_millis(elapsed) <= BUSY_PERIOD, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;
    use remoting::body::sync_state::SyncStateSet;

    use super::super::acks::Slave;
    use super::super::test_master::TestMaster;
    use super::*;

    const FLUSH_TIMEOUT: Duration = Duration::from_secs(60);

    /// Returns a busy master whose replica has not confirmed the first batch.
    fn busy_master() -> (TestMaster, GroupCommit, Slave) {
        let master = TestMaster::new();
        let mode = Arc::new(ControllerMode::open(master.config.clone(), master.store.clone()).unwrap());
        mode.become_master(1, 1, SyncStateSet { sync_state_set: [1, 2].into(), sync_state_set_epoch: 1 }).unwrap();
        let replica = Slave::new(([127, 0, 0, 1], 1).into(), 2);
        mode.joined(&replica, mode.generation());
        let group_commit = GroupCommit::new(master.store.clone(), mode);
        group_commit.rate.is_busy.store(true, Ordering::Relaxed);
        master.append(b"first");
        assert_eq!(group_commit.appended(), Start::Now);
        (master, group_commit, replica)
    }

    #[tokio::test(start_paused = true)]
    async fn held_appends_are_replicated_and_flushed_after_a_confirmation_or_the_delay() {
        for is_confirmed in [true, false] {
            let (master, group_commit, replica) = busy_master();
            let (start, end, batches) = (master.store.wrote().get(), master.append(b"second"), Cell::new(0));
            group_commit.admit_last_append(FlushDiskType::Sync);
            assert_eq!(group_commit.appended(), Start::WithNextBatch);
            let mut running = pin!(group_commit.run(|| batches.set(batches.get() + 1)));
            running.as_mut().now_or_never();
            assert_eq!((group_commit.holds(start - 1), group_commit.holds(start), batches.get()), (false, true, 0));
            match is_confirmed {
                true => group_commit.controller_mode.reported(&replica, start),
                false => tokio::time::sleep(2 * MAX_DELAY).await,
            }
            running.as_mut().now_or_never();
            assert_eq!((group_commit.holds(start), batches.get()), (false, 1));
            assert!(master.store.flushed().wait(end, FLUSH_TIMEOUT));
        }
    }

    #[test]
    fn only_a_busy_running_master_holds_appends_and_only_admitted_ones() {
        let changes: [fn(&TestMaster, &GroupCommit); 3] = [
            |_, it| it.rate.is_busy.store(false, Ordering::Relaxed),
            |master, _| _ = master.append(b"an ack"),
            |_, it| it.stop(),
        ];
        for change in changes {
            let (master, group_commit, _) = busy_master();
            change(&master, &group_commit);
            let end = master.append(b"second");
            group_commit.admit_last_append(FlushDiskType::Sync);
            assert_eq!((group_commit.appended(), group_commit.holds(end - 1)), (Start::Now, false));
            assert!(master.store.flushed().wait(end, FLUSH_TIMEOUT));
        }
    }

    #[test]
    fn the_rate_counts_only_reads_that_have_appended() {
        let (rate, mut end) = (AppendRate::default(), 0);
        for (now, growth, is_busy) in [(1000, 1, false), (1001, 0, false), (1032, 1, true), (1065, 1, false)] {
            for _ in 0..BUSY_APPENDS {
                end += growth;
                rate.record(end, || now);
            }
            assert_eq!(rate.is_busy.load(Ordering::Relaxed), is_busy, "at {now}");
        }
    }
}
