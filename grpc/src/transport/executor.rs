//! Runs the calls of a connection on that connection's task.
//!
//! So the responses that one read or one fsync completes leave in one write, and no call needs a task of its own.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;

use crate::backend::BoxFuture;

type CallFuture = BoxFuture<'static, ()>;

/// Starts the calls for hyper, and keeps those that have to wait. Only the connection's task locks the list.
#[derive(Clone, Default)]
pub(super) struct Executor(Arc<Mutex<Vec<CallFuture>>>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, call: F) {
        // A call that needs no wait ends before the next one is admitted, so its response counts against that one.
        let mut call = Box::pin(call);
        if call.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            self.0.lock().push(call);
        }
    }
}

/// The calls in progress. Dropping this cancels them.
#[derive(Default)]
pub(super) struct Calls {
    new: Executor,
    running: FuturesUnordered<CallFuture>,
}

impl Calls {
    pub(super) fn executor(&self) -> Executor {
        self.new.clone()
    }

    /// Runs a connection together with its calls. A call that produces a frame wakes the connection.
    pub(super) async fn run_with<F: Future + Unpin>(&mut self, connection: &mut F) -> F::Output {
        poll_fn(|cx| {
            self.poll_running(cx);
            let result = connection.poll_unpin(cx);
            let new = std::mem::take(&mut *self.new.0.lock());
            if !new.is_empty() {
                self.running.extend(new);
                self.poll_running(cx);
            }
            result
        })
        .await
    }

    fn poll_running(&mut self, cx: &mut Context<'_>) {
        while let Poll::Ready(Some(())) = self.running.poll_next_unpin(cx) {}
    }
}
