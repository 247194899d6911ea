//! What the timer still has to do.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use config::MessageStoreConfig;
use store::Queue;
use store::record::RecordView;
use store::timer::{Found, TimerFiles, TimerRecord};

use super::deliver::{NewestCopies, is_recalled, real_topic, recall_key};
use super::property;
use super::service::Timer;
use crate::base::names;
use crate::base::queue_search::stored_by;

impl Timer {
    /// The queue of the timer's topic, and the offset of its first message that is in no slot yet.
    fn untaken_queue(&self) -> (&Queue, i64) {
        (&self.queue, self.progress.lock().queue_offset.max(self.queue.min_offset()))
    }

    /// Returns the log offset of the first untaken message, unless the disk is full. The timer takes messages in order, so a
    /// failed download of this one would delay all later ones.
    pub(super) fn first_to_keep_local(&self) -> Option<u64> {
        let (queue, next) = self.untaken_queue();
        let is_kept = self.delivers() && !self.store.log().disk_full();
        queue.log_offset(next.max(queue.local_min_offset())).filter(|_| is_kept)
    }

    /// Since when (ms since the epoch) the untaken messages and the first slot are due, each with its number.
    pub(crate) fn next_work(&self) -> impl Iterator<Item = (i64, u64)> {
        let (wheel, (queue, next)) = (&self.files.wheel, self.untaken_queue());
        let untaken = stored_by(&self.store, queue, next).map(|time| (time, queue.max_offset() - next));
        let slot = wheel.next(self.progress.lock().read_time);
        let slot = slot.map(|slot| (slot.time + wheel.precision(), wheel.number(slot.time).into()));
        let work = untaken.into_iter().chain(slot).filter(|(time, messages)| *time > 0 && *messages > 0);
        work.map(|(time, messages)| (time, messages.unsigned_abs()))
    }

    /// Returns the undelivered slots.
    pub(crate) fn slots(&self) -> Slots<'_> {
        let now = self.progress.lock().now(self);
        Slots { files: &self.files, log_end: now.log_end, read_time: now.read_time, first_untaken: now.queue_offset }
    }
}

/// The undelivered slots at one moment. Each waiting message is in a slot, or in the timer's queue from `first_untaken` on.
pub(crate) struct Slots<'a> {
    files: &'a TimerFiles,
    /// Later records of the timer log belong to messages from `first_untaken` on.
    log_end: u64,
    /// The time of the first undelivered slot, in ms since the epoch.
    pub(crate) read_time: i64,
    pub(crate) first_untaken: i64,
}

impl<'a> Slots<'a> {
    /// Returns the slots of a timer that does not run. After a crash, they also have the messages of its last second.
    pub(crate) fn saved(files: &'a TimerFiles, found: &Found) -> Slots<'a> {
        Slots { files, log_end: files.log.end(), read_time: found.marks.read_time, first_untaken: found.resume }
    }

    /// Returns the records, slot by slot.
    pub(crate) fn records(&self) -> impl Iterator<Item = TimerRecord> {
        let positions = self.files.wheel.live_slots().flat_map(|slot| self.files.chain(&slot));
        positions.filter(|at| at.cast_unsigned() < self.log_end).filter_map(|at| self.files.log.record(at))
    }

    /// Visits the timer log from a position or from the oldest waiting message on, while `visit` returns true.
    pub(crate) fn walk(&self, from: u64, mut visit: impl FnMut(u64, &TimerRecord) -> bool) {
        if let Some(first) = self.files.wheel.live_slots().map(|slot| slot.first.cast_unsigned()).min() {
            self.files.log.walk(from.max(first), |position, record| position < self.log_end && visit(position, record));
        }
    }

    /// Whether the slot of a record is undelivered.
    pub(crate) fn contain(&self, position: u64, record: &TimerRecord) -> bool {
        self.files.wheel.slot(record.slot_time()).is_some_and(|slot| slot.first <= position.cast_signed())
    }
}

/// The recalls and the relocated copies that wait. They keep other waiting messages from being delivered.
pub(crate) struct WaitingOverrides {
    /// Maps a tick to its [recall keys](recall_key).
    recalled: HashMap<Option<i64>, HashSet<Vec<u8>>>,
    copies: NewestCopies,
    config: Arc<MessageStoreConfig>,
}

impl WaitingOverrides {
    pub(crate) fn new(config: &Arc<MessageStoreConfig>) -> WaitingOverrides {
        WaitingOverrides { recalled: HashMap::new(), copies: NewestCopies::default(), config: config.clone() }
    }

    /// Adds any record of the timer's topic.
    pub(crate) fn add(&mut self, view: &RecordView<'_>) {
        self.copies.add(view);
        if let Some(key) = view.properties().get_bytes(property::DELETE_KEY) {
            self.recalled.entry(self.tick(view)).or_default().insert(recall_key(real_topic(view), key));
        }
    }

    /// Whether a message is recalled, or has a newer copy.
    pub(crate) fn cancel(&self, view: &RecordView<'_>) -> bool {
        self.copies.replaces(view) || self.recalled.get(&self.tick(view)).is_some_and(|keys| is_recalled(keys, view))
    }

    /// Returns the number of distinct recalls for a topic.
    pub(crate) fn recalls_of(&self, topic: &str) -> u64 {
        let prefix = recall_key(topic, &[]);
        self.recalled.values().flatten().filter(|key| key.starts_with(&prefix)).count() as u64
    }

    fn tick(&self, view: &RecordView<'_>) -> Option<i64> {
        property::due_time(view)?.checked_div(self.config.timer_precision_ms.into())
    }
}

/// Whether a record recalls a scheduled message.
pub(crate) fn is_recall(record: &RecordView<'_>) -> bool {
    record.topic() == names::TIMER_TOPIC && record.properties().get_bytes(property::DELETE_KEY).is_some()
}
