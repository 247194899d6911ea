//! The thread of the revival.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::open::ACK_GRACE_MILLIS;
use super::queue::{ReviveQueue, Tools};
use super::retry::{Retry, RetryParts};
use crate::pop::clock::Timestamp;
use crate::pop::revive_log::ReviveLog;
use crate::pop::{Event, Popper, origin};
use crate::stats::now_millis;
use crate::timer::Timer;

/// Checkpoints with an owner are copied when this many obsolete records, plus twice their own number, follow the first.
const MAX_OBSOLETE_RECORDS: usize = 256;

/// With [`ACK_GRACE_MILLIS`], a message then returns within the default `reviveInterval` of its invisible time.
const TURNS_PER_INTERVAL: i64 = 4;

/// By revive topic and queue id.
type Queues = BTreeMap<(usize, i32), ReviveQueue>;

/// What a [`ReviveService`] works with.
pub struct ReviveParts {
    /// The revive topic.
    pub log: Arc<ReviveLog>,
    /// Has the pops that wait for retried messages.
    pub popper: Arc<Popper>,
    /// Delivers the records of the revive topic.
    pub timer: Arc<Timer>,
    /// What the copies of messages need.
    pub retry: RetryParts,
}

/// Runs the revival.
pub struct ReviveService {
    parts: ReviveParts,
    stopped: Mutex<bool>,
    wake: Condvar,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl ReviveService {
    /// Creates it; [`ReviveService::start`] starts the thread.
    pub fn new(parts: ReviveParts) -> ReviveService {
        ReviveService { parts, stopped: Mutex::new(false), wake: Condvar::new(), thread: Mutex::new(None) }
    }

    /// Starts the thread unless it runs. It goes on after the committed offsets.
    ///
    /// # Errors
    /// The system cannot start a thread.
    pub fn start(self: &Arc<ReviveService>) -> std::io::Result<()> {
        let mut running = self.thread.lock();
        if running.is_some() {
            return Ok(());
        }
        *self.stopped.lock() = false;
        self.parts.popper.set_revived(0);
        // A replica that acts as the master starts without a promotion.
        self.parts.popper.owners.start_serving(Timestamp::now());
        let service = Arc::clone(self);
        let mut queues = BTreeMap::new();
        self.open_queues(&mut queues);
        *running = Some(std::thread::Builder::new().name("pop-revive".into()).spawn(move || service.run(queues))?);
        Ok(())
    }

    /// Stops the thread.
    pub fn stop(&self) {
        let mut running = self.thread.lock();
        *self.stopped.lock() = true;
        self.wake.notify_all();
        if running.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the thread of the revival has panicked");
        }
        if self.parts.retry.identity.role.is_slave() {
            // What is in flight is the concern of another broker now.
            self.parts.popper.set_revived(i64::MAX);
        }
    }

    /// Adds the configured queues, and those that have records from a time when `reviveQueueNum` was higher or the
    /// cluster had another name.
    fn open_queues(&self, queues: &mut Queues) {
        let (RetryParts { store, offsets, .. }, log) = (&self.parts.retry, &self.parts.log);
        for (index, topic) in self.parts.popper.revive_topics().enumerate() {
            let configured = if topic == log.topic() { log.queues() } else { 0 };
            for id in (0..configured).chain(store.queues_of(topic).iter().map(|queue| queue.id())) {
                queues
                    .entry((index, id))
                    .or_insert_with(|| ReviveQueue::new(store.queue_or_create(topic, id), offsets));
            }
        }
    }

    fn run(&self, mut queues: Queues) {
        let RetryParts { store, offsets, identity, config, .. } = &self.parts.retry;
        let log = &self.parts.log;
        let mut tools = Tools {
            store,
            offsets,
            log,
            popper: &self.parts.popper,
            own: &identity.name,
            retry: Retry::new(self.parts.retry.clone()),
            gives_up: false,
            revived: HashSet::new(),
        };
        while self.sleep(config.load().revive_interval / TURNS_PER_INTERVAL) {
            tools.gives_up = config.load().skip_when_ck_re_put_reach_max_times;
            // The order matters: the timer sees all records that were stored before `now`, and what it has delivered
            // is readable.
            let now = now_millis();
            if !self.catches_up() {
                return;
            }
            let settled = self.parts.timer.done_until().min(now);
            if !self.catches_up() {
                return;
            }
            self.open_queues(&mut queues);
            for queue in queues.values_mut() {
                queue.turn(settled, now, &mut tools);
            }
            // The copies are readable before their messages stop counting as in flight.
            if !self.catches_up() {
                return;
            }
            let open = queues.values().filter_map(ReviveQueue::first_timeout);
            self.parts.popper.set_revived(open.fold(settled.saturating_sub(ACK_GRACE_MILLIS), i64::min));
            for (topic, group) in tools.revived.drain() {
                if let Some(topic) = self.parts.popper.topics.find(origin(&topic, &group), &group) {
                    self.parts.popper.wake(&topic, Event::Retry);
                }
            }
            self.compact(&mut queues, &tools, |owned| MAX_OBSOLETE_RECORDS + 2 * owned);
        }
        // After a rollback, a broker that knows no owners would deliver some acknowledged messages again.
        if self.catches_up() {
            queues.values_mut().for_each(|queue| queue.read(&tools));
            self.compact(&mut queues, &tools, |_| 0);
            queues.values_mut().for_each(|queue| queue.commit(&tools));
        }
    }

    /// Copies the checkpoints with an owner in queues that have more obsolete records than `limit` allows for their
    /// number.
    fn compact(&self, queues: &mut Queues, tools: &Tools<'_>, limit: impl Fn(usize) -> usize) {
        for queue in queues.values_mut() {
            let (owned, obsolete) = queue.owned_and_obsolete();
            if obsolete <= limit(owned) {
                continue;
            }
            let copier = self.parts.log.copier();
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
        let store = &self.parts.retry.store;
        let end = store.wrote().get();
        store.catch_up();
        while store.dispatched() < end {
            if !self.sleep(10) {
                return false;
            }
            store.catch_up();
        }
        true
    }

    /// Sleeps; false: the service stops.
    fn sleep(&self, millis: i64) -> bool {
        let mut stopped = self.stopped.lock();
        if !*stopped {
            let pause = Duration::from_millis(u64::try_from(millis).unwrap_or(0).clamp(10, 60_000));
            self.wake.wait_for(&mut stopped, pause);
        }
        !*stopped
    }
}
