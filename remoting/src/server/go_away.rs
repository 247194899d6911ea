//! The response GO_AWAY of a server that is shutting down (`enableShutdownGracefully`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::{Reply, Request, ResponseCode};

/// The version of 5.3.1. Later clients reconnect after GO_AWAY and repeat their request once.
const LAST_VERSION_WITHOUT: i32 = 475;

/// Makes the servers of a [`Router`](super::Router) respond with GO_AWAY. They go on serving older clients.
#[derive(Clone, Debug, Default)]
pub struct GoAway(Arc<AtomicBool>);

impl GoAway {
    /// From now on requests get GO_AWAY.
    pub fn start(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn response(&self, request: &Request<'_>) -> Option<Reply> {
        (self.0.load(Ordering::Relaxed) && request.version > LAST_VERSION_WITHOUT)
            .then(|| Reply::error(ResponseCode::GO_AWAY, "please go away"))
    }
}
