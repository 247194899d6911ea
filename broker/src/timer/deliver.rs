//! Delivers the messages of a slot when its tick is over by the system clock.

use std::collections::HashSet;
use std::sync::atomic::Ordering;

use store::RecordSlice;
use store::record::RecordView;
use store::timer::{Slot, TimerRecord};

use super::copy::Way;
use super::property;
use super::worker::{BATCH, Worker};
use crate::forward::{Forwarded, destination_was_deleted};
use crate::names;

/// The slot that is being delivered.
pub(super) struct Run {
    time: i64,
    /// The positions of its records, without recall messages.
    positions: Vec<i64>,
    next: usize,
    /// The topics and unique keys of recalled messages; see [`recall_key`].
    recalled: HashSet<Vec<u8>>,
}

impl Worker<'_> {
    /// Delivers due messages; true: there was one.
    pub(super) fn deliver(&mut self, now: i64) -> Option<bool> {
        let timer = self.timer;
        let floor = timer.files.wheel.floor(now);
        if self.run.is_none() {
            match timer.files.wheel.next(self.progress.read_time).filter(|slot| slot.time < floor) {
                Some(slot) => self.begin(&slot),
                None if self.progress.read_time < floor => {
                    (self.progress.read_time, self.progress.delivered) = (floor, 0);
                }
                None => {}
            }
        }
        let Some(mut run) = self.run.take() else { return Some(false) };
        let end = run.positions.len().min(run.next + BATCH);
        while run.next < end {
            if self.leave(&run, run.positions[run.next], now) == Forwarded::Later {
                self.run = Some(run);
                return None;
            }
            run.next += 1;
            self.progress.delivered += 1;
        }
        if run.next < run.positions.len() {
            self.run = Some(run);
        } else {
            timer.files.wheel.done(run.time);
            self.progress.slots_done += 1;
            (self.progress.read_time, self.progress.delivered) = (run.time + timer.files.wheel.precision(), 0);
        }
        Some(true)
    }

    /// Starts a slot: reads its records and the recalls.
    fn begin(&mut self, slot: &Slot) {
        let timer = self.timer;
        if slot.time > self.progress.read_time {
            (self.progress.read_time, self.progress.delivered) = (slot.time, 0);
        }
        let mut positions = timer.files.chain(slot);
        let mut recalled = HashSet::new();
        let mut log = timer.files.log.reader();
        positions.retain(|position| {
            let Some(record) = log.record(*position).filter(|record| record.deletes() && !record.rolls()) else {
                return true;
            };
            let message = self.message(&record);
            let view = message.as_ref().and_then(|message| RecordView::parse(message).ok());
            if let Some((view, key)) =
                view.and_then(|view| Some((view, view.properties().get_bytes(property::DELETE_KEY)?)))
            {
                recalled.insert(recall_key(real_topic(&view), key));
                timer.count_waiting(real_topic(&view), &view, 1);
            }
            false
        });
        let next = usize::try_from(self.progress.delivered).unwrap_or(usize::MAX).min(positions.len());
        self.run = Some(Run { time: slot.time, positions, next, recalled });
    }

    /// The message of a record, if the log still contains it and its topic was not deleted since.
    fn message(&self, record: &TimerRecord) -> Option<RecordSlice> {
        let found = u64::try_from(record.phys).ok().and_then(|phys| self.timer.parts.store.record_at(phys));
        let same = |found: &RecordSlice| {
            let view = RecordView::parse(found);
            i64::try_from(found.len()) == Ok(i64::from(record.size))
                && view.is_ok_and(|view| view.topic() == names::TIMER_TOPIC)
        };
        let message = found.filter(same);
        if message.is_none() {
            tracing::warn!(offset = record.phys, "a timed message is missing in the log and is skipped");
        }
        let is_deleted = |view: RecordView<'_>| destination_was_deleted(&self.timer.parts.store, &view);
        message.filter(|message| !RecordView::parse(message).is_ok_and(is_deleted))
    }

    /// Processes one message of a slot: delivers, rolls or drops it.
    fn leave(&mut self, run: &Run, position: i64, now: i64) -> Forwarded {
        let Some(record) = self.timer.files.log.record(position) else { return Forwarded::Never };
        let message = self.message(&record);
        let Some(view) = message.as_ref().and_then(|message| RecordView::parse(message).ok()) else {
            return Forwarded::Never;
        };
        let topic = real_topic(&view);
        if !run.recalled.is_empty() && self.is_recalled(run, &view) {
            self.timer.count_waiting(topic, &view, -1);
            return Forwarded::Done(None);
        }
        let copied = self.put(&view, Way { taken_at: record.write_time, roll: record.rolls(), now });
        if copied != Forwarded::Later {
            // The properties that were added when the timer took it.
            self.timer.count_waiting(topic, &view, if record.deletes() { 1 } else { -1 });
            self.timer.counts.delivered(topic);
        }
        copied
    }

    fn is_recalled(&self, run: &Run, view: &RecordView<'_>) -> bool {
        let Some(key) = view.uniq_key() else { return false };
        let topic = real_topic(view);
        if self.timer.parts.store_config.load().append_topic_for_timer_delete_key {
            return run.recalled.contains(&recall_key(topic, format!("{topic}+{key}").as_bytes()));
        }
        run.recalled.contains(&recall_key(topic, key.as_bytes()))
    }

    /// Appends a copy, unless that happened before a crash.
    pub(super) fn put(&mut self, view: &RecordView<'_>, way: Way) -> Forwarded {
        if self.delivered_before.take(view, way.roll) {
            return Forwarded::Done(None);
        }
        let copied = self.copier.put(&self.timer.parts, view, way);
        if let Forwarded::Done(_) = copied {
            self.appended = true;
            self.timer.delivered.fetch_add(1, Ordering::Relaxed);
        }
        copied
    }
}

/// A recall counts for messages of its own topic only, because its sender needs no right for another.
fn recall_key(topic: &str, key: &[u8]) -> Vec<u8> {
    [topic.as_bytes(), &[0], key].concat()
}

/// The real topic of a message; empty if the property is missing.
fn real_topic<'a>(view: &RecordView<'a>) -> &'a str {
    view.properties().get(property::REAL_TOPIC).unwrap_or_default()
}
