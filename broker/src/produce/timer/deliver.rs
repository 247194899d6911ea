//! Delivers the messages of a slot when its tick is over by the system clock.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::Ordering;

use store::index::KeyKind;
use store::record::RecordView;
use store::timer::{RECORD_LEN, Slot, TimerRecord};
use store::{ReadError, RecordSlice};

use super::copy::Way;
use super::fetch::awaits_download;
use super::postponement::Postponement;
use super::property;
use super::redelivery::rolls;
use super::relocate::relocated_from;
use super::service::{Timer, topic_hash};
use super::worker::{BATCH, TimerJob};
use crate::base::names;
use crate::produce::forward::{Forwarded, destination_was_deleted};

/// An unreadable postponement is postponed itself. One that is nested deeper than this is scheduled again.
const MAX_NESTING: u32 = 8;

/// The slot that is being delivered.
pub(super) struct Run {
    time: i64,
    /// The positions of its records, without recall messages.
    positions: Vec<i64>,
    next: usize,
    overrides: Overrides,
}

/// A record of a slot, with its position in the timer log unless it was postponed.
type Entry = (Option<i64>, TimerRecord);

/// The recalls and the relocated copies of a slot, which decide whether its other messages are delivered.
#[derive(Default)]
struct Overrides {
    /// The topics and unique keys of recalled messages; see [`recall_key`].
    recalled: HashSet<Vec<u8>>,
    copies: NewestCopies,
    /// Their records, for a [`Postponement`]. Without tiered storage it is empty.
    records: Vec<TimerRecord>,
    /// Maps the hash of a topic to the log offset of the newest one that could not be downloaded.
    unreadable: HashMap<i32, i64>,
}

impl Overrides {
    /// Whether a message could not be downloaded, or a record that may override it. That record is the newer one, unless
    /// the message has rolled.
    fn must_postpone(&self, record: &TimerRecord, message: &Result<RecordSlice, ReadError>) -> bool {
        let has_rolled = || message.as_ref().is_ok_and(|it| RecordView::parse(it).is_ok_and(|view| rolls(&view) > 0));
        awaits_download(message)
            || self.unreadable.get(&record.topic_hash).is_some_and(|newest| *newest >= record.phys || has_rolled())
    }
}

/// Maps the log offset of each relocated message of a slot to the rolls and the log offset of its newest copy.
#[derive(Default)]
pub(super) struct NewestCopies(HashMap<i64, (i32, i64)>);

impl NewestCopies {
    pub(super) fn add(&mut self, copy: &RecordView<'_>) {
        if let Some(original) = relocated_from(copy) {
            let newest = self.0.entry(original).or_default();
            *newest = (rolls(copy), copy.phys_offset()).max(*newest);
        }
    }

    pub(super) fn replaces(&self, view: &RecordView<'_>) -> bool {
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
            let next = self.progress.queue_offset;
            if self.overdue_recall.is_some_and(|offset| offset >= next) && !self.is_stopped() {
                // The next slot may be that of the recall, which is not readable before its dispatch.
                return if next < timer.queue.max_offset() { Ok(false) } else { Err(Obstacle::Temporary) };
            }
            // A recall that was stored before its message was due counts, however late it is taken.
            let floor = timer.files.wheel.floor(self.oldest_untaken_time().map_or(now, |stored| stored.min(now)));
            match timer.files.wheel.next(self.progress.read_time).filter(|slot| slot.time < floor) {
                Some(slot) => self.begin(&slot, now)?,
                None if self.progress.read_time < floor => {
                    (self.progress.read_time, self.progress.delivered) = (floor, 0);
                }
                None => {}
            }
        }
        let Some(mut run) = self.run.take() else { return Ok(false) };
        let (mut log, mut done) = (timer.files.log.reader(), 0);
        let positions = run.positions[run.next..].iter().take(BATCH);
        let entries: Vec<_> = positions.map_while(|at| Some((Some(*at), log.record(*at)?))).collect();
        let result = self.leave_batch(&run.overrides, &entries, 0, now, &mut done);
        // The file of the next record was deleted.
        done += usize::from(entries.is_empty() && run.next < run.positions.len());
        run.next += done;
        self.progress.delivered += done as u64;
        if let Err(obstacle) = result {
            self.run = Some(run);
            return Err(obstacle);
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
    fn begin(&mut self, slot: &Slot, now: i64) -> Result<(), Obstacle> {
        let timer = self.timer;
        if slot.time > self.progress.read_time {
            (self.progress.read_time, self.progress.delivered) = (slot.time, 0);
        }
        let (mut entries, mut log) = (Vec::new(), timer.files.log.reader());
        let mut positions = timer.files.verified_chain(slot).ok_or(Obstacle::CorruptFiles)?;
        self.fetcher.prefetch(timer, slot, now);
        positions.retain(|&position| {
            let record = log.record(position).filter(|record| record.is_relocated() || is_recall(record));
            entries.extend(record.map(|record| (Some(position), record)));
            !record.as_ref().is_some_and(is_recall)
        });
        let overrides = self.read_overrides(entries)?;
        let next = usize::try_from(self.progress.delivered).unwrap_or(usize::MAX).min(positions.len());
        self.run = Some(Run { time: slot.time, positions, next, overrides });
        Ok(())
    }

    fn read_overrides(&mut self, mut entries: Vec<Entry>) -> Result<Overrides, Obstacle> {
        let (timer, mut overrides) = (self.timer, Overrides::default());
        let (mut recalls, mut unreadable_recalls) = (Vec::new(), Vec::new());
        let is_counted = entries.first().is_some_and(|(position, _)| position.is_some());
        if timer.store.is_tiered() {
            overrides.records.extend(entries.iter().map(|(_, record)| record));
        }
        // A copy comes first, because it tells that its original may have expired.
        while !entries.is_empty() {
            let messages = self.fetcher.read_batch(timer, entries.iter().rev().map(|(_, record)| record));
            for (entry @ (_, record), message) in entries.drain(entries.len() - messages.len()..).rev().zip(messages) {
                if awaits_download(&message) && timer.may_postpone(overrides.records.len()) {
                    overrides.unreadable.entry(record.topic_hash).or_insert(record.phys);
                    unreadable_recalls.extend(Some(record).filter(|record| is_counted && is_recall(record)));
                } else if let Some(message) = self.check(&entry, message, &overrides.copies)? {
                    RecordView::parse(&message).iter().for_each(|view| overrides.copies.add(view));
                    recalls.extend(is_recall(&record).then_some(message));
                }
            }
        }
        let recalls = recalls.iter().filter_map(|message| RecordView::parse(message).ok());
        for view in recalls.filter(|view| !overrides.copies.replaces(view)) {
            if let Some(key) = view.properties().get_bytes(property::DELETE_KEY) {
                overrides.recalled.insert(recall_key(real_topic(&view), key));
                timer.count_waiting(real_topic(&view), &view, is_counted.into());
            }
        }
        uncount(timer, &unreadable_recalls);
        Ok(overrides)
    }

    /// Returns the message of an entry, unless it has expired or is corrupt, or its topic was deleted since.
    fn check(
        &self,
        (position, record): &Entry,
        message: Result<RecordSlice, ReadError>,
        copies: &NewestCopies,
    ) -> Result<Option<RecordSlice>, Obstacle> {
        let files = &self.timer.files;
        // The records are in the order of the commit log.
        let previous = || files.log.record((*position)? - RECORD_LEN as i64);
        let is_in_order = || previous().is_none_or(|it| it.phys < record.phys);
        // A rebuild would not correct a postponed record.
        let mismatch = || match position {
            Some(_) => Err(Obstacle::CorruptFiles),
            None => {
                self.timer.forwarder.unreadable(None, record.phys, ReadError::NoRecord);
                Ok(None)
            }
        };
        let message = match message {
            Ok(message) => message,
            Err(ReadError::NoRecord) => return mismatch(),
            Err(ReadError::Expired) if !is_in_order() => return Err(Obstacle::CorruptFiles),
            Err(ReadError::Expired) if !copies.0.is_empty() => return Ok(None),
            Err(error) => {
                let is_temporary = self.timer.forwarder.unreadable(None, record.phys, error) == Forwarded::Later;
                return if is_temporary { Err(Obstacle::Temporary) } else { Ok(None) };
            }
        };
        let is_early = |view: &RecordView<'_>| {
            let due = property::due_time(view);
            !record.rolls() && due.is_some_and(|due| due.saturating_sub(record.slot_time()) > files.wheel.precision())
        };
        let view = RecordView::parse(&message).ok().filter(|view| {
            view.size() == record.size as usize && view.topic() == names::TIMER_TOPIC && !is_early(view)
        });
        let Some(view) = view else { return mismatch() };
        Ok((!destination_was_deleted(&self.timer.store, &view)).then_some(message))
    }

    /// Processes the first entries, which have been postponed `attempt` times, and adds their number to `done`.
    fn leave_batch(
        &mut self,
        overrides: &Overrides,
        entries: &[Entry],
        attempt: u32,
        now: i64,
        done: &mut usize,
    ) -> Result<(), Obstacle> {
        let messages = self.fetcher.read_batch(self.timer, entries.iter().map(|(_, record)| record));
        let mut batch = entries.iter().zip(messages).peekable();
        loop {
            let is_postponed = |((_, record), message): &(&Entry, _)| {
                overrides.must_postpone(record, message) || self.delivered_before.has_left(record, attempt)
            };
            let postponed: Vec<_> = std::iter::from_fn(|| Some(batch.next_if(is_postponed)?.0.1)).collect();
            if !postponed.is_empty() {
                self.postpone(overrides, &postponed, attempt, now)?;
                *done += postponed.len();
            }
            let Some((entry, message)) = batch.next() else { return Ok(()) };
            self.leave(overrides, entry, message, now)?;
            *done += 1;
        }
    }

    /// Processes one message of a slot: delivers, rolls or drops it.
    fn leave(
        &mut self,
        overrides: &Overrides,
        entry @ (position, record): &Entry,
        message: Result<RecordSlice, ReadError>,
        now: i64,
    ) -> Result<(), Obstacle> {
        let message = self.check(entry, message, &overrides.copies)?;
        let Some(view) = message.as_ref().and_then(|message| RecordView::parse(message).ok()) else { return Ok(()) };
        if overrides.copies.replaces(&view) {
            return Ok(());
        }
        let (topic, counted) = (real_topic(&view), i64::from(position.is_some()));
        if is_recalled(&overrides.recalled, &view) {
            self.timer.count_waiting(topic, &view, -counted);
            return Ok(());
        }
        if self.put(&view, Way { taken_at: record.write_time, roll: record.rolls(), now }) == Forwarded::Later {
            return Err(Obstacle::Temporary);
        }
        // The properties that were added when the timer took it.
        self.timer.count_waiting(topic, &view, if record.deletes() { counted } else { -counted });
        self.timer.counts.delivered(topic);
        Ok(())
    }

    /// Appends a postponement for the records that got none before a crash.
    fn postpone(
        &mut self,
        overrides: &Overrides,
        records: &[TimerRecord],
        attempt: u32,
        now: i64,
    ) -> Result<(), Obstacle> {
        let messages: Vec<_> =
            records.iter().copied().filter(|it| !self.delivered_before.has_left(it, attempt)).collect();
        if !messages.is_empty() {
            let topics: HashSet<_> = messages.iter().map(|record| record.topic_hash).collect();
            let overrides = overrides.records.iter().copied().filter(|it| topics.contains(&it.topic_hash)).collect();
            let postponement = Postponement { attempt: attempt + 1, messages, overrides };
            if !self.timer.may_postpone(postponement.overrides.len())
                || self.timer.postpone(&postponement, now).is_err()
            {
                return Err(Obstacle::Temporary);
            }
            self.delivered_before.keep();
            self.appended = true;
        }
        if attempt == 0 {
            uncount(self.timer, records);
        }
        Ok(())
    }

    /// Tries the messages of a postponement again.
    fn resume(&mut self, postponement: &Postponement, now: i64) -> Result<(), Obstacle> {
        let Postponement { attempt, messages, overrides } = postponement;
        let entries = |records: &[TimerRecord]| records.iter().map(|record| (None, *record)).collect::<Vec<_>>();
        let (overrides, entries, mut done) = (self.read_overrides(entries(overrides))?, entries(messages), 0);
        while done < entries.len() {
            if let Err(obstacle) = self.leave_batch(&overrides, &entries[done..], *attempt, now, &mut done) {
                // The next turn skips these messages. No checkpoint passes their copies, so a restart finds them too.
                self.delivered_before.note_attempt(&messages[..done], attempt + 1);
                self.progress.caught_up = false;
                return Err(obstacle);
            }
        }
        Ok(())
    }

    /// Appends a copy, unless that happened before a crash.
    pub(super) fn put(&mut self, view: &RecordView<'_>, way: Way) -> Forwarded {
        if Postponement::is_one(view) {
            let Some(postponement) = Postponement::parse(view) else {
                tracing::error!(
                    offset = view.phys_offset(),
                    "the timer stops at a postponement of a later release: upgrade this broker"
                );
                return Forwarded::Later;
            };
            self.nesting += 1;
            let is_done = match self.nesting {
                ..=MAX_NESTING => self.resume(&postponement, way.now).is_ok(),
                _ => self.timer.postpone(&postponement, way.now).inspect(|()| self.appended = true).is_ok(),
            };
            self.nesting -= 1;
            return if is_done { Forwarded::Done(None) } else { Forwarded::Later };
        }
        if self.delivered_before.take(view, way.roll) || !way.roll && has_late_recall(self.timer, view, way.now) {
            return Forwarded::Done(None);
        }
        let copied = self.copier.put(&self.timer.forwarder, view, way);
        if let Forwarded::Done(appended) = &copied {
            if way.roll && is_overdue_recall(view, way.now) {
                self.overdue_recall = appended.as_ref().map(|it| it.queue_offset);
            }
            self.appended = true;
            self.timer.delivered.fetch_add(1, Ordering::Relaxed);
        }
        copied
    }
}

fn is_overdue_recall(view: &RecordView<'_>, now: i64) -> bool {
    let due = property::due_time(view);
    due.is_some_and(|due| due <= now) && view.properties().get_bytes(property::DELETE_KEY).is_some()
}

fn is_recall(record: &TimerRecord) -> bool {
    record.deletes() && !record.rolls()
}

/// Removes postponed records from the numbers of waiting messages, which count their postponement instead.
fn uncount(timer: &Timer, records: &[TimerRecord]) {
    if records.is_empty() {
        return;
    }
    let topics: HashMap<_, _> = timer.counts.snapshot().into_keys().map(|topic| (topic_hash(&topic), topic)).collect();
    for (record, topic) in records.iter().filter_map(|record| Some((record, topics.get(&record.topic_hash)?))) {
        let was_deleted = || timer.store.deletions().topic_emptied_after(topic, record.phys.cast_unsigned());
        timer.counts.add(topic, if record.deletes() { 1 } else { -1 }, was_deleted);
    }
}

/// After a downtime, a message and its recall may both roll too late to meet in their slot. The index still has the recall.
fn has_late_recall(timer: &Timer, view: &RecordView<'_>, now: i64) -> bool {
    let due = property::due_time;
    let is_late = || due(view).is_some_and(|due| now.saturating_sub(due) > 2 * timer.files.wheel.precision());
    let Some(key) = (rolls(view) > 0 && is_late()).then(|| view.uniq_key()).flatten() else { return false };
    // Older records have rolled since.
    let mut since = timer.read_time() - (i64::from(timer.window) + 1) * timer.files.wheel.precision();
    // A search in tiered storage is slow. This message has reached its slot, and so has each recall that rolled in time.
    if view.phys_offset().cast_unsigned() < timer.store.log_range().start {
        since = due(view).filter(|due| view.store_timestamp() < *due).unwrap_or(since);
    }
    let found =
        timer.store.search_key(names::TIMER_TOPIC, key, KeyKind::Key, usize::MAX, since..i64::MAX).unwrap_or_default();
    let copies =
        found.records.iter().filter_map(|record| RecordView::parse(record).ok()).filter(|it| due(it) == due(view));
    let recalled =
        copies.filter_map(|it| Some(recall_key(real_topic(&it), it.properties().get_bytes(property::DELETE_KEY)?)));
    is_recalled(&recalled.collect(), view)
}

/// `recalled` has the [`recall_key`] of each recall in the message's slot.
///
/// A recall names the message by its id, or by its topic and its id. The broker that has written it may have had another
/// `appendTopicForTimerDeleteKey`, and RocketMQ 5.3.3 always writes the topic.
pub(super) fn is_recalled(recalled: &HashSet<Vec<u8>>, view: &RecordView<'_>) -> bool {
    if recalled.is_empty() {
        return false;
    }
    let Some(id) = view.uniq_key() else { return false };
    let topic = real_topic(view);
    [id, &format!("{topic}+{id}")].iter().any(|key| recalled.contains(&recall_key(topic, key.as_bytes())))
}

/// A recall counts for messages of its own topic only, because its sender needs no right for another.
pub(super) fn recall_key(topic: &str, key: &[u8]) -> Vec<u8> {
    [topic.as_bytes(), &[0], key].concat()
}

/// The real topic of a message; empty if the property is missing.
pub(super) fn real_topic<'a>(view: &RecordView<'a>) -> &'a str {
    view.properties().get(property::REAL_TOPIC).unwrap_or_default()
}
