//! Keeps a flood of durable sends from delaying the other calls.
//!
//! The runtime serves its connections in rounds, and a producer's connection can bring any number of sends. A consumer gets only
//! 32 messages for each wait for the replicas, so it would fall behind without bound. Therefore only a few sends begin in one
//! round, and the others wait in the order of their arrival.
//!
//! A round takes no time on a server with idle CPU, and a send needs no turn while it waits for the disk or for replicas. So
//! this does not limit the rate of sends.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::{maybe_done, poll_immediate};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use tokio::time::timeout;

/// So many sends begin in one round of one worker.
const TURNS_PER_WORKER: usize = 4;
/// The turns count as stalled if no send takes one for this time.
const STALL_TIMEOUT: Duration = Duration::from_millis(20);

/// The turns of all connections.
pub(crate) struct SendTurns {
    available: Semaphore,
    taken: AtomicUsize,
    /// The turns are stalled while `taken` has this value.
    stalled_at: AtomicUsize,
}

/// Makes the sends of one connection begin in the order in which their requests were read.
#[derive(Default)]
pub(super) struct SendOrder(Mutex<()>);

impl Default for SendTurns {
    fn default() -> SendTurns {
        let workers = Handle::try_current().map_or(1, |runtime| runtime.metrics().num_workers());
        SendTurns {
            available: Semaphore::new(workers * TURNS_PER_WORKER),
            taken: AtomicUsize::new(0),
            stalled_at: AtomicUsize::new(usize::MAX),
        }
    }
}

impl SendTurns {
    /// Waits until a send may begin.
    pub(super) async fn take(self: &Arc<Self>, order: &SendOrder) {
        let turn = match order.0.try_lock().ok().and_then(|_first| self.available.try_acquire().ok()) {
            Some(turn) => Some(turn),
            // A send joins both queues at its first poll, even if its task has used up its budget.
            None => Box::pin(tokio::task::unconstrained(self.wait(order))).await,
        };
        let Some(turn) = turn else { return };
        turn.forget();
        if (self.taken.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(TURNS_PER_WORKER) {
            let turns = self.clone();
            tokio::spawn(async move {
                // The worker first runs its other tasks, and looks for new requests.
                tokio::task::yield_now().await;
                turns.available.add_permits(TURNS_PER_WORKER);
            });
        }
    }

    /// Returns `None` if the send may begin without a turn, because a connection whose task is blocked holds the turns.
    async fn wait(&self, order: &SendOrder) -> Option<SemaphorePermit<'_>> {
        let mut turn = pin!(maybe_done(self.available.acquire()));
        poll_immediate(&mut turn).await;
        let _first = order.0.lock().await;
        while poll_immediate(&mut turn).await.is_none() {
            let taken = self.taken.load(Ordering::Relaxed);
            if self.stalled_at.load(Ordering::Relaxed) == taken {
                return None;
            }
            if timeout(STALL_TIMEOUT, &mut turn).await.is_err() {
                self.stalled_at.store(taken, Ordering::Relaxed);
            }
        }
        turn.take_output()?.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream::FuturesUnordered;
    use futures_util::{FutureExt, StreamExt};

    use super::*;

    #[tokio::test]
    async fn another_task_runs_after_few_sends_of_a_flood() {
        let (turns, order, begun) = (Arc::<SendTurns>::default(), SendOrder::default(), Arc::new(AtomicUsize::new(0)));
        let seen_by_consumer = begun.clone();
        let consumer = tokio::spawn(async move { seen_by_consumer.load(Ordering::Relaxed) });
        let send = async |_| {
            turns.take(&order).await;
            begun.fetch_add(1, Ordering::Relaxed)
        };
        assert_eq!(FuturesUnordered::from_iter((0..1000).map(send)).count().await, 1000);
        assert_eq!(consumer.await.unwrap(), TURNS_PER_WORKER);
    }

    #[tokio::test]
    async fn a_blocked_connection_does_not_stop_the_sends_of_others() {
        let (turns, blocked_order, order) = (Arc::<SendTurns>::default(), SendOrder::default(), SendOrder::default());
        let mut blocked = FuturesUnordered::from_iter((0..4 * TURNS_PER_WORKER).map(|_| turns.take(&blocked_order)));
        while blocked.next().now_or_never().is_some() {}
        let others = FuturesUnordered::from_iter((0..1000).map(|_| turns.take(&order))).count();
        assert_eq!(timeout(Duration::from_secs(60), others).await, Ok(1000));
        assert_eq!(blocked.count().await, 3 * TURNS_PER_WORKER);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_sends_of_a_connection_keep_their_order_while_others_are_cancelled() {
        let turns = Arc::<SendTurns>::default();
        let connection = |seed| {
            let turns = turns.clone();
            tokio::spawn(async move {
                let (mut random, order) = (fastrand::Rng::with_seed(seed), SendOrder::default());
                let send = async |number: usize| turns.take(&order).map(|()| number).await;
                let (mut sends, mut begun) = (FuturesUnordered::new(), Vec::new());
                for number in 0..2000 {
                    sends.push(send(number));
                    if random.u8(..10) == 0 {
                        turns.take(&SendOrder::default()).now_or_never();
                        begun.extend(sends.next().await);
                    }
                }
                begun.extend(sends.collect::<Vec<_>>().await);
                begun
            })
        };
        for connection in Vec::from_iter((0..4).map(connection)) {
            assert!(connection.await.unwrap().into_iter().eq(0..2000));
        }
    }
}
