//! Lets a client cancel a request that waits for an event. The request needs an id in the field [`POLL_ID`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::wire::Request;

/// The header field with the id of a long poll: a random 64-bit number.
pub const POLL_ID: &str = "pollId";

/// The waiting requests by id. The request that cancels one may come on another connection.
static WAITING: Mutex<BTreeMap<u64, Arc<State>>> = Mutex::new(BTreeMap::new());

/// Cancels the waiting request with the id that `request` names, if there is one.
pub fn cancel_long_poll(request: &Request<'_>) {
    if let Some(state) = id_of(request).and_then(|id| WAITING.lock().get(&id).cloned()) {
        state.is_cancelled.store(true, Ordering::Release);
    }
}

fn id_of(request: &Request<'_>) -> Option<u64> {
    request.fields.get(POLL_ID)?.to_cow().parse().ok()
}

/// A waiting request with an id.
pub(super) struct Cancellable(Arc<State>);

struct State {
    id: u64,
    is_cancelled: AtomicBool,
}

impl Cancellable {
    pub(super) fn of(request: &Request<'_>) -> Option<Cancellable> {
        let state = Arc::new(State { id: id_of(request)?, is_cancelled: AtomicBool::new(false) });
        WAITING.lock().insert(state.id, state.clone());
        Some(Cancellable(state))
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.0.is_cancelled.load(Ordering::Acquire)
    }
}

impl Drop for Cancellable {
    fn drop(&mut self) {
        WAITING.lock().remove(&self.0.id);
    }
}
