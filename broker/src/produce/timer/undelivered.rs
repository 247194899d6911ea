//! What the timer still has to do.

use std::collections::{BTreeMap, HashMap, HashSet};

use store::record::RecordView;
use store::timer::TimerRecord;
use store::{Queue, ReadError};

use super::deliver::{is_recalled, real_topic, recall_key};
use super::property;
use super::service::Timer;
use crate::base::names;
use crate::base::queue_search::{log_offset, stored_by};
use crate::produce::forward::destination_was_deleted;

impl Timer {
    /// The queue of the timer's topic, and the offset of its first message that is in no slot yet.
    pub(crate) fn untaken_queue(&self) -> (&Queue, i64) {
        (&self.queue, self.progress.lock().queue_offset.max(self.queue.min_offset()))
    }

    /// Returns the log offset of the first untaken message, unless the disk is full. The timer takes messages in order, so a
    /// failed download of this one would delay all later ones.
    pub(super) fn first_to_keep_local(&self) -> Option<u64> {
        let (queue, next) = self.untaken_queue();
        let is_kept = self.delivers() && !self.parts.store.log().disk_full();
        log_offset(queue, next.max(queue.local_min_offset())).filter(|_| is_kept)
    }

    /// Since when (ms since the epoch) the untaken messages and the first slot are due, each with its number.
    pub(crate) fn next_work(&self) -> impl Iterator<Item = (i64, u64)> {
        let (wheel, (queue, next)) = (&self.files.wheel, self.untaken_queue());
        let untaken = stored_by(&self.parts.store, queue, next).map(|time| (time, queue.max_offset() - next));
        let slot = wheel.next(self.progress.lock().read_time);
        let slot = slot.map(|slot| (slot.time + wheel.precision(), wheel.number(slot.time).into()));
        let work = untaken.into_iter().chain(slot).filter(|(time, messages)| *time > 0 && *messages > 0);
        work.map(|(time, messages)| (time, messages.unsigned_abs()))
    }

    /// The numbers of messages in slots, by topic, without the records of pops. It is empty only if there are none.
    pub(crate) fn undelivered(&self) -> BTreeMap<String, u64> {
        let counted = self.counts().snapshot().into_iter();
        let counted = counted.filter(|(topic, count)| count.waiting > 0 && !topic.starts_with(names::REVIVE_PREFIX));
        let mut by_topic: BTreeMap<_, _> =
            counted.map(|(topic, count)| (topic, count.waiting.unsigned_abs())).collect();
        // The counters subtract every recall, also a repeated one, so they may hide a message.
        if by_topic.is_empty() {
            self.count_exactly(&mut by_topic);
        }
        by_topic
    }

    /// A recall and its message meet only in their last slot, because each rolls at its own time.
    fn count_exactly(&self, by_topic: &mut BTreeMap<String, u64>) {
        let (store, mut recalled) = (&self.parts.store, HashMap::<_, HashSet<_>>::new());
        let records = || {
            let positions = self.files.wheel.live_slots().flat_map(|slot| self.files.chain(&slot));
            positions.filter_map(|position| self.files.log.record(position))
        };
        for record in records().filter(TimerRecord::deletes).chain(records().filter(|record| !record.deletes())) {
            let message = match store.record(record.phys.cast_unsigned()) {
                Ok(message) => message,
                Err(ReadError::Expired) => continue,
                Err(_) => {
                    *by_topic.entry(names::TIMER_TOPIC.to_owned()).or_default() += 1;
                    continue;
                }
            };
            let Ok(view) = RecordView::parse(&message) else { continue };
            let topic = real_topic(&view);
            let due = property::due_time(&view);
            let tick = due.map(|due| self.files.wheel.floor(due));
            if let Some(key) = view.properties().get_bytes(property::DELETE_KEY) {
                recalled.entry(tick).or_default().insert(recall_key(topic, key));
            } else if !topic.starts_with(names::REVIVE_PREFIX)
                && !recalled.get(&tick).is_some_and(|keys| is_recalled(self, keys, &view))
                && !destination_was_deleted(store, &view)
            {
                *by_topic.entry(topic.to_owned()).or_default() += 1;
            }
        }
    }
}
