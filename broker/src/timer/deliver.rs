//! Delivers the messages of a slot when its tick is over by the system clock.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::Ordering;

use store::index::KeyKind;
use store::record::RecordView;
use store::timer::{RECORD_LEN, Slot, TimerRecord};
use store::{ReadError, RecordSlice};

use super::copy::Way;
use super::property;
use super::redelivery::rolls;
use super::relocate::relocated_from;
use super::service::Timer;
use super::worker::{BATCH, TimerJob};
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
    copies: NewestCopies,
}

/// Maps the log offset of each relocated message of a slot to the rolls and the log offset of its newest copy.
#[derive(Default)]
struct NewestCopies(HashMap<i64, (i32, i64)>);

impl NewestCopies {
    fn add(&mut self, copy: &RecordView<'_>) {
        if let Some(original) = relocated_from(copy) {
            let newest = self.0.entry(original).or_default();
            *newest = (rolls(copy), copy.phys_offset()).max(*newest);
        }
    }

    fn replaces(&self, view: &RecordView<'_>) -> bool {
        let original = relocated_from(view).unwrap_or(view.phys_offset());
        self.0.get(&original).is_some_and(|(_, newest)| *newest != view.phys_offset())
    }
}

/// Why a slot cannot be delivered now.
enum Obstacle {
    /// The store does not accept a copy, or a message is unavailable.
    Temporary,
    /// The timer's files do not fit each other or the commit log.
    CorruptFiles,
}

impl TimerJob<'_> {
    /// Delivers due messages; true: there was one. `None`: try again later.
    pub(super) fn deliver(&mut self, now: i64) -> Option<bool> {
        match self.deliver_batch(now) {
            Ok(delivered) => Some(delivered),
            Err(Obstacle::Temporary) => None,
            Err(Obstacle::CorruptFiles) => self.rebuild().map(|()| true),
        }
    }

    fn deliver_batch(&mut self, now: i64) -> Result<bool, Obstacle> {
        let timer = self.timer;
        if self.run.is_none() {
            // A recall that was stored before its message was due counts, however late it is taken.
            let floor = timer.files.wheel.floor(self.oldest_untaken_time().map_or(now, |stored| stored.min(now)));
            match timer.files.wheel.next(self.progress.read_time).filter(|slot| slot.time < floor) {
                Some(slot) => self.begin(&slot)?,
                None if self.progress.read_time < floor => {
                    (self.progress.read_time, self.progress.delivered) = (floor, 0);
                }
                None => {}
            }
        }
        let Some(mut run) = self.run.take() else { return Ok(false) };
        let end = run.positions.len().min(run.next + BATCH);
        while run.next < end {
            if let Err(obstacle) = self.leave(&run, run.positions[run.next], now) {
                self.run = Some(run);
                return Err(obstacle);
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
        Ok(true)
    }

    /// Starts a slot: reads its records and the recalls.
    fn begin(&mut self, slot: &Slot) -> Result<(), Obstacle> {
        let timer = self.timer;
        if slot.time > self.progress.read_time {
            (self.progress.read_time, self.progress.delivered) = (slot.time, 0);
        }
        let (mut positions, mut recalls, mut log) = (Vec::new(), Vec::new(), timer.files.log.reader());
        let chain = timer.files.verified_chain(slot).ok_or(Obstacle::CorruptFiles)?;
        let mut copies = NewestCopies::default();
        for &position in chain.iter().rev() {
            if let Some(record) = log.record(position).filter(TimerRecord::is_relocated)
                && let Some(message) = self.message(position, &record, &copies)?
                && let Ok(view) = RecordView::parse(&message)
            {
                copies.add(&view);
            }
        }
        for position in chain {
            match log.record(position).filter(|record| record.deletes() && !record.rolls()) {
                Some(recall) => recalls.extend(self.message(position, &recall, &copies)?),
                None => positions.push(position),
            }
        }
        let mut recalled = HashSet::new();
        for view in recalls.iter().filter_map(|message| RecordView::parse(message).ok()) {
            if let Some(key) = view.properties().get_bytes(property::DELETE_KEY).filter(|_| !copies.replaces(&view)) {
                recalled.insert(recall_key(real_topic(&view), key));
                timer.count_waiting(real_topic(&view), &view, 1);
            }
        }
        let next = usize::try_from(self.progress.delivered).unwrap_or(usize::MAX).min(positions.len());
        self.run = Some(Run { time: slot.time, positions, next, recalled, copies });
        Ok(())
    }

    /// The message of the record at a position, unless it has expired or is corrupt, or its topic was deleted since.
    fn message(
        &self,
        position: i64,
        record: &TimerRecord,
        copies: &NewestCopies,
    ) -> Result<Option<RecordSlice>, Obstacle> {
        let (parts, files) = (&self.timer.parts, &self.timer.files);
        // The records are in the order of the commit log.
        let is_in_order = || files.log.record(position - RECORD_LEN as i64).is_none_or(|it| it.phys < record.phys);
        let message = match parts.store.record_now(record.phys.cast_unsigned()) {
            Ok(message) => message,
            Err(ReadError::NoRecord) => return Err(Obstacle::CorruptFiles),
            Err(ReadError::Expired) if !is_in_order() => return Err(Obstacle::CorruptFiles),
            Err(ReadError::Expired) if !copies.0.is_empty() => return Ok(None),
            Err(error) => {
                let is_temporary = parts.forwarder.unreadable(None, record.phys, error) == Forwarded::Later;
                return if is_temporary { Err(Obstacle::Temporary) } else { Ok(None) };
            }
        };
        let is_early = |view: &RecordView<'_>| {
            let due = view.properties().get(property::OUT_MS).and_then(|due| due.parse::<i64>().ok());
            !record.rolls() && due.is_some_and(|due| due.saturating_sub(record.slot_time()) > files.wheel.precision())
        };
        let view = RecordView::parse(&message).ok().filter(|view| {
            view.size() == record.size as usize && view.topic() == names::TIMER_TOPIC && !is_early(view)
        });
        let is_deleted = destination_was_deleted(&parts.store, &view.ok_or(Obstacle::CorruptFiles)?);
        Ok((!is_deleted).then_some(message))
    }

    /// Processes one message of a slot: delivers, rolls or drops it.
    fn leave(&mut self, run: &Run, position: i64, now: i64) -> Result<(), Obstacle> {
        let Some(record) = self.timer.files.log.record(position) else { return Ok(()) };
        let message = self.message(position, &record, &run.copies)?;
        let Some(view) = message.as_ref().and_then(|message| RecordView::parse(message).ok()) else { return Ok(()) };
        if run.copies.replaces(&view) {
            return Ok(());
        }
        let topic = real_topic(&view);
        if !run.recalled.is_empty() && is_recalled(self.timer, &run.recalled, &view) {
            self.timer.count_waiting(topic, &view, -1);
            return Ok(());
        }
        if self.put(&view, Way { taken_at: record.write_time, roll: record.rolls(), now }) == Forwarded::Later {
            return Err(Obstacle::Temporary);
        }
        // The properties that were added when the timer took it.
        self.timer.count_waiting(topic, &view, if record.deletes() { 1 } else { -1 });
        self.timer.counts.delivered(topic);
        Ok(())
    }

    /// Appends a copy, unless that happened before a crash.
    pub(super) fn put(&mut self, view: &RecordView<'_>, way: Way) -> Forwarded {
        if self.delivered_before.take(view, way.roll) || !way.roll && has_late_recall(self.timer, view, way.now) {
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

/// After a downtime, a message and its recall may both roll too late to meet in their slot. The index still has the recall.
fn has_late_recall(timer: &Timer, view: &RecordView<'_>, now: i64) -> bool {
    let due = |view: &RecordView<'_>| view.properties().get(property::OUT_MS)?.parse::<i64>().ok();
    let is_late = || due(view).is_some_and(|due| now.saturating_sub(due) > 2 * timer.files.wheel.precision());
    let Some(key) = (rolls(view) > 0 && is_late()).then(|| view.uniq_key()).flatten() else { return false };
    // Older records have rolled since.
    let since = timer.read_time() - (i64::from(timer.window) + 1) * timer.files.wheel.precision();
    let found = timer
        .parts
        .store
        .search_key(names::TIMER_TOPIC, key, KeyKind::Key, usize::MAX, since..i64::MAX)
        .unwrap_or_default();
    let copies =
        found.records.iter().filter_map(|record| RecordView::parse(record).ok()).filter(|it| due(it) == due(view));
    let recalled =
        copies.filter_map(|it| Some(recall_key(real_topic(&it), it.properties().get_bytes(property::DELETE_KEY)?)));
    is_recalled(timer, &recalled.collect(), view)
}

/// `recalled` has the [`recall_key`] of each recall in the message's slot.
pub(super) fn is_recalled(timer: &Timer, recalled: &HashSet<Vec<u8>>, view: &RecordView<'_>) -> bool {
    let Some(key) = view.uniq_key() else { return false };
    let topic = real_topic(view);
    if timer.parts.store_config.load().append_topic_for_timer_delete_key {
        return recalled.contains(&recall_key(topic, format!("{topic}+{key}").as_bytes()));
    }
    recalled.contains(&recall_key(topic, key.as_bytes()))
}

/// A recall counts for messages of its own topic only, because its sender needs no right for another.
pub(super) fn recall_key(topic: &str, key: &[u8]) -> Vec<u8> {
    [topic.as_bytes(), &[0], key].concat()
}

/// The real topic of a message; empty if the property is missing.
pub(super) fn real_topic<'a>(view: &RecordView<'a>) -> &'a str {
    view.properties().get(property::REAL_TOPIC).unwrap_or_default()
}
