//! Turns asynchronous lookups into calls that never block.

use std::collections::{HashMap, HashSet};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use store::remote::FetchId;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::cache::RETRY_BACKOFF;
use crate::error::{Error, Result};

/// Further lookups wait for an earlier one, and are started when they are repeated.
const MAX_PENDING_LOOKUPS: usize = 4096;
const MIN_WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The lookups that wait for a download.
pub(super) struct Fetches {
    runtime: Handle,
    state: Mutex<State>,
    ended: Condvar,
}

#[derive(Default)]
struct State {
    last_number: u64,
    pending: HashMap<FetchId, CancellationToken>,
    /// The pending lookups that have met a lost object. No thread waits for the end of their backoff.
    hopeless: HashSet<FetchId>,
    warned_at: Option<Instant>,
    is_closed: bool,
}

impl Fetches {
    pub(super) fn new(runtime: Handle) -> Arc<Fetches> {
        Arc::new(Fetches { runtime, state: Mutex::default(), ended: Condvar::new() })
    }

    /// The result of a lookup that needs only the cache. Any other goes on in the background, and fills the cache.
    pub(super) fn now_or_later<T: Send + 'static>(
        self: &Arc<Self>,
        lookup: impl Future<Output = Result<T>> + Send + 'static,
    ) -> std::result::Result<T, FetchId> {
        if let Some(earlier) = self.overload() {
            return Err(earlier);
        }
        let mut lookup = Box::pin(lookup);
        let error = match lookup.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Ok(value)) => return Ok(value),
            Poll::Ready(Err(error)) => Some(error),
            Poll::Pending => None,
        };
        let (fetches, id) = (self.clone(), self.begin());
        self.runtime.spawn(async move {
            let error = if error.is_none() { lookup.await.err() } else { error };
            if let Some(error) = error {
                fetches.warn(&error);
                if error.is_lasting() {
                    fetches.state.lock().hopeless.insert(id);
                    fetches.ended.notify_all();
                }
                tokio::time::sleep(RETRY_BACKOFF).await;
                fetches.state.lock().hopeless.remove(&id);
            }
            fetches.state.lock().pending.remove(&id).iter().for_each(CancellationToken::cancel);
            fetches.ended.notify_all();
        });
        Err(id)
    }

    /// The result of a lookup that has failed.
    pub(super) fn fail<T: Send + 'static>(self: &Arc<Self>, error: Error) -> std::result::Result<T, FetchId> {
        self.now_or_later(async { Err(error) })
    }

    fn overload(&self) -> Option<FetchId> {
        let state = self.state.lock();
        (state.pending.len() >= MAX_PENDING_LOOKUPS).then(|| state.pending.keys().next().copied())?
    }

    fn begin(&self) -> FetchId {
        let state = &mut *self.state.lock();
        state.last_number += 1;
        state.pending.insert(FetchId::new(state.last_number), CancellationToken::new());
        FetchId::new(state.last_number)
    }

    fn warn(&self, error: &Error) {
        let warned_at = &mut self.state.lock().warned_at;
        if warned_at.is_none_or(|at| at.elapsed() >= MIN_WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            tracing::warn!(%error, "a read from tiered storage has failed; its client will retry");
        }
    }

    pub(super) fn fetched(&self, id: FetchId) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        match self.state.lock().pending.get(&id) {
            Some(ended) => Box::pin(ended.clone().cancelled_owned()),
            None => Box::pin(std::future::ready(())),
        }
    }

    pub(super) fn wait(&self, id: FetchId, timeout: Duration) -> std::result::Result<(), FetchId> {
        let mut state = self.state.lock();
        let is_running =
            |state: &mut State| state.pending.contains_key(&id) && !state.hopeless.contains(&id) && !state.is_closed;
        self.ended.wait_while_for(&mut state, is_running, timeout);
        if state.pending.contains_key(&id) { Err(id) } else { Ok(()) }
    }

    /// No download ends from now on.
    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.ended.notify_all();
    }
}
