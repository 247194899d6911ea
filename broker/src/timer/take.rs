//! Takes messages from the timer's topic: into a slot, or to their real topic if they are due.

use std::sync::atomic::Ordering;

use store::record::RecordView;
use store::timer::Taken;

use super::copy::Way;
use super::property;
use super::redelivery::Identity;
use super::service::topic_hash;
use super::worker::{BATCH, Worker};
use crate::forward::{Destination, Forwarded, destination_was_deleted};

impl Worker<'_> {
    /// Takes messages from the topic; true: there was one.
    pub(super) fn take(&mut self, now: i64, floor: i64) -> Option<bool> {
        let timer = self.timer;
        if self.progress.queue_offset < timer.queue.min_offset() {
            tracing::warn!(
                from = self.progress.queue_offset,
                to = timer.queue.min_offset(),
                "timed messages were deleted before the timer read them"
            );
            self.progress.queue_offset = timer.queue.min_offset();
        }
        let offset = self.progress.queue_offset;
        if offset >= timer.queue.max_offset() {
            return Some(false);
        }
        let Some(entries) = timer.queue.entries(offset) else {
            tracing::error!(offset, "an entry is missing in the timer's queue: skipped");
            self.progress.queue_offset += 1;
            return Some(true);
        };
        for entry in entries.take(BATCH) {
            if entry.is_written() && !entry.unit.is_filler() && !self.take_one(entry.unit.phys, now, floor) {
                return None;
            }
            self.progress.queue_offset = entry.next_offset();
        }
        Some(self.progress.queue_offset > offset)
    }

    /// Takes one message; false: try again later.
    fn take_one(&mut self, phys: i64, now: i64, floor: i64) -> bool {
        let timer = self.timer;
        let record = u64::try_from(phys).ok().and_then(|phys| timer.parts.store.record_at(phys));
        let Some(view) = record.as_ref().and_then(|record| RecordView::parse(record).ok()) else {
            tracing::warn!(offset = phys, "a timed message is missing in the log and is skipped");
            return true;
        };
        let properties = view.properties();
        let due = properties.get(property::OUT_MS).and_then(|due| due.parse::<i64>().ok()).filter(|due| *due >= 0);
        let Some(due) = due else {
            timer.parts.forwarder.never(&view, &"it does not say when it is due");
            return true;
        };
        let topic = match Destination::named_by(&view) {
            Ok(to) => to.topic,
            Err(reason) => {
                timer.parts.forwarder.never(&view, &reason);
                return true;
            }
        };
        if self.is_taken(phys, due, &view) || destination_was_deleted(&timer.parts.store, &view) {
            return true;
        }
        let deletes = properties.get_bytes(property::DELETE_KEY).is_some();
        timer.counts.taken(topic);
        timer.record_ahead(topic, due.saturating_sub(view.born_timestamp()));
        timer.taken.fetch_add(1, Ordering::Relaxed);
        let tick = timer.files.wheel.floor(due);
        // An overdue message waits in its slot for earlier slots: a pop's ack must not overtake its checkpoint.
        if tick < floor && tick <= self.progress.read_time {
            // The recall comes too late.
            return deletes || self.put(&view, Way { taken_at: i64::MAX, roll: false, now }) != Forwarded::Later;
        }
        let message = Taken {
            due,
            write_time: floor.min(tick),
            phys,
            size: i32::try_from(view.size()).unwrap_or(i32::MAX),
            deletes,
            topic_hash: topic_hash(topic),
        };
        if let Err(error) = timer.files.take(&message, timer.window) {
            tracing::error!(%error, "the timer's files cannot be written, trying again");
            return false;
        }
        timer.count_waiting(topic, &view, if deletes { -1 } else { 1 });
        true
    }

    /// Whether a message was taken before the start.
    fn is_taken(&mut self, phys: i64, due: i64, view: &RecordView<'_>) -> bool {
        if self.progress.caught_up {
            return false;
        }
        if self.logged.remove(&phys) {
            return true;
        }
        if self.progress.queue_offset < self.progress.handled {
            let rolled = || Identity::of_waiting(view, true).is_some_and(|identity| self.rolled.contains(&identity));
            if self.timer.files.wheel.floor(due) < self.progress.read_time || rolled() {
                return true;
            }
        }
        // It rolled after the checkpoint, and may be due soon enough now not to roll again.
        self.delivered_before.take(view, true)
    }
}
