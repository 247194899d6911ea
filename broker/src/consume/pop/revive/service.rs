//! The thread of the revival.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use workers::{Periodic, Runner, Worker};

use super::open::ACK_GRACE_MILLIS;
use super::queue::{ReviveQueue, Tools};
use super::reordering::Reordering;
use super::retry::Retry;
use store::Store;

use crate::consume::pop::clock::Timestamp;
use crate::consume::pop::revive_log::ReviveLog;
use crate::consume::pop::shared::retry_handover::copy_failed_messages;
use crate::consume::pop::{Event, Popper, origin};
use crate::metadata::tables::Tables;
use crate::produce::forward::{EscapeBridge, Forwarder};
use crate::produce::timer::Timer;

/// Checkpoints with an owner are copied when this many obsolete records, plus twice their own number, follow the first.
const MAX_OBSOLETE_RECORDS: usize = 256;

/// With [`ACK_GRACE_MILLIS`], a message then returns within the default `reviveInterval` of its invisible time.
const TURNS_PER_INTERVAL: i64 = 4;

/// By revive topic and queue id.
type Queues = BTreeMap<(usize, i32), ReviveQueue>;

/// Runs the revival.
pub(crate) struct ReviveService {
    tables: Arc<Tables>,
    store: Arc<Store>,
    log: Arc<ReviveLog>,
    popper: Arc<Popper>,
    timer: Arc<Timer>,
    forwarder: Arc<Forwarder>,
    escape: Arc<EscapeBridge>,
    worker: Worker,
}

impl ReviveService {
    /// Creates it; [`ReviveService::start`] starts the thread.
    pub(crate) fn new(
        tables: Arc<Tables>,
        store: Arc<Store>,
        log: Arc<ReviveLog>,
        popper: Arc<Popper>,
        timer: Arc<Timer>,
        forwarder: Arc<Forwarder>,
        escape: Arc<EscapeBridge>,
    ) -> ReviveService {
        ReviveService { tables, store, log, popper, timer, forwarder, escape, worker: Worker::new("pop-revive") }
    }

    /// Starts the thread unless it runs. It goes on after the committed offsets.
    ///
    /// # Errors
    /// The system cannot start a thread.
    pub(crate) fn start(self: &Arc<ReviveService>) -> std::io::Result<()> {
        self.worker.start(|| {
            self.popper.set_revived(0);
            // A replica that acts as the master starts without a promotion.
            self.popper.owners.start_serving(Timestamp::now());
            let service = Arc::clone(self);
            let mut queues = BTreeMap::new();
            self.open_queues(&mut queues);
            move |runner: &Runner| service.run(runner, queues)
        })
    }

    /// Stops the thread.
    pub(crate) fn stop(&self) {
        self.worker.stop();
        if self.tables.identity.role.is_slave() {
            // What is in flight is the concern of another broker now.
            self.popper.set_revived(i64::MAX);
        }
    }

    /// Adds the configured queues, and those that have records from a time when `reviveQueueNum` was higher or the
    /// cluster had another name.
    fn open_queues(&self, queues: &mut Queues) {
        let ReviveService { store, log, tables, .. } = self;
        for (index, topic) in self.popper.revive_topics().enumerate() {
            let configured = if topic == log.topic() { log.queues() } else { 0 };
            for id in (0..configured).chain(store.queues_of(topic).iter().map(|queue| queue.id())) {
                queues
                    .entry((index, id))
                    .or_insert_with(|| ReviveQueue::new(store.queue_or_create(topic, id), &tables.offsets));
            }
        }
    }

    fn run(&self, runner: &Runner, mut queues: Queues) {
        let Tables { offsets, identity, config, .. } = &*self.tables;
        let store = &self.store;
        let log = &self.log;
        let mut tools = Tools {
            store,
            offsets,
            log,
            popper: &self.popper,
            own: &identity.name,
            retry: Retry::new(self.tables.clone(), store.clone(), self.forwarder.clone(), self.escape.clone()),
            gives_up: false,
            resets: 0,
            reordering: Reordering::observe(store, &self.timer),
            revived: HashSet::new(),
        };
        let interval = || {
            Duration::from_millis((config.load().revive_interval / TURNS_PER_INTERVAL).clamp(10, 60_000).unsigned_abs())
        };
        runner.run(&mut Periodic::new(interval, |now| self.revive_due(now.wall_millis, &mut queues, &mut tools)));
        if self.catches_up() {
            copy_failed_messages(&mut tools);
        }
        tools.resets = log.resets();
        if self.catches_up() {
            for queue in queues.values_mut() {
                queue.read(&tools);
                queue.release_leases(&mut tools);
            }
        }
        // After a rollback, a broker that knows no owners would deliver some acknowledged messages again.
        if self.catches_up() {
            queues.values_mut().for_each(|queue| queue.read(&tools));
            self.compact(&mut queues, &tools, |_| 0);
            queues.values_mut().for_each(|queue| queue.commit(&tools));
        }
    }

    /// Redelivers the messages whose invisible time has ended by `now` (ms since the epoch).
    fn revive_due(&self, now: i64, queues: &mut Queues, tools: &mut Tools<'_>) {
        tools.gives_up = self.tables.config.load().skip_when_ck_re_put_reach_max_times;
        copy_failed_messages(tools);
        tools.resets = tools.log.resets();
        // The order matters: the timer sees all records that were stored before `now`, and what it has delivered
        // is readable.
        if !self.catches_up() {
            return;
        }
        let settled = self.timer.done_until().min(now);
        tools.reordering = Reordering::observe(&self.store, &self.timer);
        if !self.catches_up() {
            return;
        }
        self.open_queues(queues);
        for queue in queues.values_mut() {
            queue.turn(settled, now, tools);
        }
        // The copies are readable before their messages stop counting as in flight.
        if !self.catches_up() {
            return;
        }
        queues.values_mut().for_each(ReviveQueue::end_flights);
        let open = queues.values().filter_map(ReviveQueue::first_timeout);
        self.popper.set_revived(open.fold(settled.saturating_sub(ACK_GRACE_MILLIS), i64::min));
        for (topic, group) in tools.revived.drain() {
            if let Some(topic) = self.popper.subscriptions.find(origin(&topic, &group), &group) {
                self.popper.wake(&topic, Event::Retry);
            }
        }
        self.compact(queues, tools, |owned| MAX_OBSOLETE_RECORDS + 2 * owned);
    }

    /// Copies the checkpoints with an owner in queues that have more obsolete records than `limit` allows for their
    /// number.
    fn compact(&self, queues: &mut Queues, tools: &Tools<'_>, limit: impl Fn(usize) -> usize) {
        for queue in queues.values_mut() {
            let (owned, obsolete) = queue.owned_and_obsolete();
            if obsolete <= limit(owned) {
                continue;
            }
            let copier = self.log.copier();
            if self.catches_up() {
                queue.copy_owned(&copier, tools);
            }
            drop(copier);
            if self.catches_up() {
                queue.read(tools);
            }
        }
    }

    /// Waits until everything that was stored so far is readable, even if the dispatch is slow; false: the service
    /// stops.
    fn catches_up(&self) -> bool {
        let store = &self.store;
        let end = store.wrote().get();
        store.catch_up();
        while store.dispatched() < end {
            if self.worker.sleep(Duration::from_millis(10)).is_break() {
                return false;
            }
            store.catch_up();
        }
        true
    }
}
