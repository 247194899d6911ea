//! Reads messages for consumer groups: pulls and long polling.
//!
//! [`Puller::check`] and [`Puller::read`] are the core: they take a [`Request`] and return [`Messages`], without a
//! connection or a frame. `answer` puts frames around them. A pull that finds no message and may wait becomes a
//! `Waiter` in [`LongPolling`]. The thread that dispatches the next message of the queue reads it and sends the
//! answer.

mod answer;
mod before_heartbeat;
mod broadcast;
mod check;
mod cold;
pub(crate) mod cold_limits;
mod confirmed;
mod download;
mod first_pull;
mod held_back;
mod logical;
mod page;
mod read;
mod request;
mod reuse;
mod throttled;
mod vectored;
mod wait;
mod waiter;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use store::Store;
use tokio::sync::Semaphore;

use crate::access::clients::{Clients, Consumers, QueueLocks};
use crate::access::filter::ConsumerFilters;
use crate::cluster::inherited_tail::InheritedTail;
use crate::cluster::namesrv_link::other_masters::OtherMasters;
use crate::consume::long_polling::LongPolling;
use crate::consume::pull::cold_limits::ColdControl;
use crate::consume::rate_limit::RateLimiters;
use crate::metadata::tables::Tables;
pub(crate) use answer::{GroupPull, SharedQueues};
use broadcast::BroadcastOffsets;
pub(crate) use check::{Checked, Rejection};
pub(crate) use page::Page;
pub use page::Status;
pub(crate) use read::Messages;
pub use request::{Client, Request, Subscription};
use throttled::ThrottledPulls;
pub(super) use wait::stopping;
use waiter::Waiter;

/// The number of pulls that read from the disk at a time. More would hold up the syncs of the log.
const DISK_READS: usize = 32;

/// Serves pulls.
pub struct Puller {
    pub(super) tables: Arc<Tables>,
    pub(super) store: Arc<Store>,
    /// The masters of other groups, for static topics.
    other_masters: Arc<OtherMasters>,
    pub(super) consumers: Arc<Consumers>,
    locks: Arc<QueueLocks>,
    pub(super) filters: Arc<ConsumerFilters>,
    cold: Arc<ColdControl>,
    long_polling: LongPolling<Waiter>,
    /// Permits for pulls that are delayed because of cold reads.
    held: Arc<Semaphore>,
    /// Permits for pulls that read from the disk.
    disk: Arc<Semaphore>,
    broadcast: BroadcastOffsets,
    /// Pulls end at the confirm offset, also where the store has dispatched more. It is empty outside controller mode.
    inherited: Arc<InheritedTail>,
    rate_limiters: Arc<RateLimiters>,
    throttled: ThrottledPulls,
    /// No pull may wait any more, because the broker is about to close its connections.
    pub(super) is_stopping: AtomicBool,
}

impl Puller {
    pub(crate) fn new(
        tables: Arc<Tables>,
        store: Arc<Store>,
        other_masters: Arc<OtherMasters>,
        clients: &Clients,
        filters: Arc<ConsumerFilters>,
        cold: Arc<ColdControl>,
        inherited: Arc<InheritedTail>,
    ) -> Puller {
        let [held, disk] = [cold::MOST_HELD, DISK_READS].map(|permits| Arc::new(Semaphore::new(permits)));
        let broadcast = BroadcastOffsets::default();
        Puller {
            tables,
            store,
            other_masters,
            consumers: clients.consumers.clone(),
            locks: clients.locks.clone(),
            filters,
            cold,
            long_polling: LongPolling::new(),
            held,
            disk,
            broadcast,
            inherited,
            rate_limiters: Arc::default(),
            throttled: ThrottledPulls::default(),
            is_stopping: AtomicBool::new(false),
        }
    }

    /// Returns the limiters of `consume.rate`, which the pops of a group must share with its pulls.
    pub(crate) fn rate_limiters(&self) -> &Arc<RateLimiters> {
        &self.rate_limiters
    }
}
