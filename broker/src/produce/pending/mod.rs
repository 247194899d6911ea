//! The one reader of pending messages: those that the timer, a delay level or an open transaction still holds.
//!
//! [`PendingPositions`] says which records the services have not processed, which is what retention must keep.
//! [`PendingMessages`] leaves out those that will not reach a topic, such as recalled ones. Lists, counts and `drain` use it.

mod count;
mod messages;

use std::sync::{Arc, OnceLock};

use config::{Live, MessageStoreConfig};
use store::record::RecordView;
use store::timer::TimerFiles;
use store::{Queue, Store};

pub(crate) use self::messages::{Cursor, PendingMessages};
use crate::base::names;
use crate::produce::schedule::Schedule;
use crate::produce::timer::{Slots, Timer, property};
use crate::produce::transaction::CheckService;

/// What holds a message back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Holder {
    Timer,
    DelayLevel,
    Transaction,
    /// The check has given the transaction up. Only an operator can resume it.
    AbandonedTransaction,
}

/// The services that hold messages.
pub(crate) struct PendingSources {
    pub(crate) store: Arc<Store>,
    pub(crate) config: Arc<Live<MessageStoreConfig>>,
    pub(crate) timer: Option<Arc<Timer>>,
    pub(crate) schedule: Arc<Schedule>,
    pub(crate) transactions: Arc<CheckService>,
    /// The hashes of the revive topics. The timer also holds their records, which are no messages.
    pub(crate) revive_hashes: Vec<i32>,
    /// With `timerWheelEnable=false`, the first reader opens the timer's files.
    pub(crate) disabled_timer: OnceLock<Option<(TimerFiles, store::timer::Found)>>,
}

/// A queue of a service, with the offset of its first unprocessed record.
pub(crate) struct PendingQueue {
    pub(crate) holder: Holder,
    pub(crate) queue: Arc<Queue>,
    pub(crate) first: i64,
}

/// Where each service stands at one moment.
pub(crate) struct PendingPositions<'a> {
    sources: &'a PendingSources,
    /// The timer's slots have the messages before the position in its queue. It is `None` if the timer has never run.
    slots: Option<Slots<'a>>,
    pub(crate) queues: Vec<PendingQueue>,
}

impl PendingSources {
    /// Returns the positions. They include every message that was acknowledged before the call.
    pub(crate) fn positions(&self) -> PendingPositions<'_> {
        // An acknowledged message may not be in its queue yet.
        self.store.catch_up();
        let slots = self.timer.as_deref().map(Timer::slots).or_else(|| self.saved_slots());
        let whole =
            |holder, topic, first| self.store.queue(topic, 0).map(|queue| PendingQueue { holder, queue, first });
        let timer = whole(Holder::Timer, names::TIMER_TOPIC, slots.as_ref().map_or(0, |slots| slots.first_untaken));
        let halves = whole(Holder::Transaction, names::HALF_TOPIC, self.transactions.first_unchecked());
        let abandoned = whole(Holder::AbandonedTransaction, names::TRANS_CHECK_MAX_TIME_TOPIC, 0);
        let levels = self.schedule.undelivered().into_iter();
        let levels = levels.map(|(queue, first)| PendingQueue { holder: Holder::DelayLevel, queue, first });
        let queues = timer.into_iter().chain(levels).chain(halves).chain(abandoned).collect();
        PendingPositions { sources: self, slots, queues }
    }

    fn saved_slots(&self) -> Option<Slots<'_>> {
        let open = || {
            let config = self.config.load();
            let opened =
                config.root_dir().join("timerlog").exists().then(|| TimerFiles::of_store(&self.store, &config))?;
            opened.inspect_err(|error| tracing::warn!(%error, "all scheduled messages count as pending")).ok()
        };
        self.disabled_timer.get_or_init(open).as_ref().map(|(files, found)| Slots::saved(files, found))
    }
}

impl PendingPositions<'_> {
    /// Returns the offsets of a queue's unprocessed records, from an offset on.
    pub(crate) fn offsets(&self, pending: &PendingQueue, from: i64) -> impl Iterator<Item = i64> {
        let is_unfinished =
            |offset: &i64| pending.holder != Holder::Transaction || self.sources.transactions.is_unfinished(*offset);
        (from.max(pending.queue.min_offset())..pending.queue.max_offset()).filter(is_unfinished)
    }

    /// Returns when a record of the timer or of a delay level is due, unless its service has processed it.
    pub(crate) fn due_at(&self, record: &RecordView<'_>) -> Option<i64> {
        let is_its_queue =
            |it: &&PendingQueue| (it.queue.topic(), it.queue.id()) == (record.topic(), record.queue_id());
        let pending = self.queues.iter().find(is_its_queue)?;
        let is_unread = record.queue_offset() >= pending.first;
        if pending.holder == Holder::DelayLevel {
            return is_unread.then(|| record.store_timestamp() + self.sources.schedule.delay_millis(&pending.queue));
        }
        let tick = property::due_time(record)?;
        let is_in_slot = self.slots.as_ref().is_some_and(|slots| tick >= slots.read_time);
        (is_unread || is_in_slot).then(|| tick.saturating_add(self.sources.config.load().timer_precision_ms.into()))
    }

    /// Whether a record of the half topic waits for its outcome.
    pub(crate) fn is_open(&self, half: &RecordView<'_>) -> bool {
        self.sources.transactions.is_open(half)
    }
}
