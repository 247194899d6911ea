//! The positions of a broadcasting member, which its pulls update without a lock.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;

use crate::base::limits::Reservation;

/// Each new queue copies the cache. A member with more queues looks the others up in the shared table.
const MAX_CACHED_QUEUES: usize = 1024;

/// How a client reaches the broker.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PullSource {
    Direct,
    Proxy,
}

/// Where a broadcasting client is in a queue.
pub(crate) struct BroadcastPosition {
    offset: AtomicI64,
    is_proxied: AtomicBool,
    /// Milliseconds of a monotonic clock.
    pulled_at: AtomicU64,
    _memory: Reservation,
}

impl BroadcastPosition {
    pub(crate) fn new(memory: Reservation) -> BroadcastPosition {
        BroadcastPosition { offset: 0.into(), is_proxied: false.into(), pulled_at: 0.into(), _memory: memory }
    }

    pub(crate) fn set(&self, offset: i64, source: PullSource, now: u64) {
        self.offset.store(offset, Ordering::Relaxed);
        self.is_proxied.store(source == PullSource::Proxy, Ordering::Relaxed);
        self.pulled_at.store(now, Ordering::Relaxed);
    }

    pub(crate) fn offset(&self) -> i64 {
        self.offset.load(Ordering::Relaxed)
    }

    pub(crate) fn source(&self) -> PullSource {
        if self.is_proxied.load(Ordering::Relaxed) { PullSource::Proxy } else { PullSource::Direct }
    }

    pub(crate) fn pulled_at(&self) -> u64 {
        self.pulled_at.load(Ordering::Relaxed)
    }
}

/// A member of a broadcasting group. The positions belong to the table of `pull/broadcast.rs`, and outlive the member.
pub(crate) struct BroadcastMember {
    pub(crate) id: Arc<str>,
    /// By the address of the queue.
    positions: ArcSwap<HashMap<usize, Weak<BroadcastPosition>>>,
}

impl BroadcastMember {
    pub(super) fn new(id: Arc<str>) -> BroadcastMember {
        BroadcastMember { id, positions: ArcSwap::default() }
    }

    pub(crate) fn position(&self, queue: usize) -> Option<Arc<BroadcastPosition>> {
        self.positions.load().get(&queue)?.upgrade()
    }

    /// Of two concurrent calls one may be lost. The next pull repeats it.
    pub(crate) fn cache(&self, queue: usize, position: &Arc<BroadcastPosition>) {
        let cached = self.positions.load();
        if cached.len() < MAX_CACHED_QUEUES {
            let alive = cached.iter().filter(|(_, known)| known.strong_count() > 0);
            let all = alive.map(|(queue, known)| (*queue, known.clone())).chain([(queue, Arc::downgrade(position))]);
            self.positions.store(Arc::new(all.collect()));
        }
    }
}
