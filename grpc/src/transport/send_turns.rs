//! Keeps a flood of durable sends from delaying the other calls.
//!
//! The runtime serves its connections in rounds, and a producer's connection can bring any number of sends. A consumer gets only
//! 32 messages for each wait for the replicas, so it would fall behind without bound. Therefore only a few sends begin in one
//! round, and the others wait in the order of their arrival.
//!
//! A round takes no time on a server with idle CPU, and a send needs no turn while it waits for the disk or for replicas. So
//! this does not limit the rate of sends.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::runtime::Handle;
use tokio::sync::{Mutex, Semaphore};

/// So many sends begin in one round of one worker.
const TURNS_PER_WORKER: usize = 4;

/// The turns of all connections.
pub(crate) struct SendTurns {
    available: Semaphore,
    taken: AtomicUsize,
}

/// Makes the sends of one connection begin in the order in which their requests were read.
#[derive(Default)]
pub(super) struct SendOrder(Mutex<()>);

impl Default for SendTurns {
    fn default() -> SendTurns {
        let workers = Handle::try_current().map_or(1, |runtime| runtime.metrics().num_workers());
        SendTurns { available: Semaphore::new(workers * TURNS_PER_WORKER), taken: AtomicUsize::new(0) }
    }
}

impl SendTurns {
    /// Waits until a send may begin.
    pub(super) async fn take(self: &Arc<Self>, order: &SendOrder) {
        let turn = match order.0.try_lock().ok().and_then(|_first| self.available.try_acquire().ok()) {
            Some(turn) => Ok(turn),
            None => {
                // A send joins both queues at its first poll, even if its task has used up its budget.
                let wait = futures_util::future::join(self.available.acquire(), order.0.lock());
                Box::pin(tokio::task::unconstrained(wait)).await.0
            }
        };
        // The semaphore is never closed.
        let Ok(turn) = turn else { return };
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
