//! Pulls that wait for their group's [rate](crate::consume::rate_limit).

use std::sync::atomic::Ordering;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::wait::stopping;
use super::{Puller, Waiter};
use crate::consume::rate_limit::QueueName;

/// Passes throttled pulls to a task, because the thread that dispatches messages cannot wait.
#[derive(Default)]
pub(super) struct ThrottledPulls {
    new: Mutex<Vec<(Waiter, TaskTrackerToken)>>,
    added: Notify,
}

impl Puller {
    /// Lets a pull wait for its turn.
    pub(super) fn throttle(&self, waiter: Waiter) {
        self.throttled.new.lock().push((waiter, self.rate_limiters.track()));
        self.throttled.added.notify_one();
    }

    /// Serves the throttled pulls in turn. It never returns.
    pub(super) async fn serve_throttled(&self) {
        let mut waiting = FuturesUnordered::new();
        loop {
            tokio::select! {
                () = self.throttled.added.notified() => {
                    let new = std::mem::take(&mut *self.throttled.new.lock());
                    waiting.extend(new.into_iter().map(|(waiter, token)| self.serve_in_turn(waiter, token)));
                }
                Some(()) = waiting.next() => {}
            }
        }
    }

    async fn serve_in_turn(&self, waiter: Waiter, _token: TaskTrackerToken) {
        let Some(limiter) = self.rate_limiters.of(&waiter.group) else { return self.give_up(waiter) };
        let wanted = waiter.request().wanted_messages();
        let queue = QueueName::new(waiter.queue.topic(), waiter.queue.id());
        match limiter.acquire(queue, wanted, waiter.deadline).await {
            _ if self.is_stopping.load(Ordering::Relaxed) => waiter.reply_to.send(&stopping()),
            Some(permit) => self.resume_with(waiter, Some(permit)),
            None => self.give_up(waiter),
        }
    }
}
