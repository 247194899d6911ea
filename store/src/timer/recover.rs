//! Opens the timer's files, checks them, and finds the position where the timer continues.
//!
//! The timer log is valid up to the first invalid record, or the first record whose message the commitlog has lost.
//! A slot of the wheel is valid when its last record is in the log and has the slot's time. Records behind the
//! checkpoint are added to the wheel. If a slot is invalid or the wheel is missing, all slots are rebuilt from the
//! log. Messages that the log has lost are read from the topic again; all of them if the slots have fewer messages than
//! the checkpoint has counted, or if a slot and its last record have different times.
//!
//! After a failed sync, the log is valid up to its end in the checkpoint, and all slots are rebuilt.
//!
//! The files do not contain the deliveries after the last checkpoint. [`Found`] gives the range of the commitlog
//! that has them, so that no message is delivered twice.

use std::collections::HashSet;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::time::SystemTime;

use super::checkpoint::{Marks, TimerCheckpoint};
use super::log::TimerLog;
use super::record::TimerRecord;
use super::snapshot;
use super::take::counts_for;
use super::wheel::{Slot, WHEEL_LEN, Wheel};
use crate::error::StoreError;

/// Without a checkpoint, slots within this time (ms) before the last record count as undelivered.
const UNSURE: i64 = 60_000;
/// A slot further away than this (ms) from the checkpoint was written with another precision.
const FAR: i64 = 10 * 365 * 86_400_000;
/// Records before the end of the log in the checkpoint whose messages may be behind the queue offset in the
/// checkpoint.
const IN_FLIGHT: u64 = 64 * 52;

/// Access to the messages of the timer's topic in the commitlog.
pub trait Held {
    /// The end of the commitlog.
    fn end(&self) -> u64;
    /// The queue offset of the message that stands at a physical offset, when one of the timer's topic does.
    fn queue_offset(&self, phys: u64) -> Option<i64>;
}

/// The options for opening the timer's files.
#[derive(Clone, Copy)]
pub struct TimerOptions<'a> {
    /// The store's directory.
    pub root: &'a Path,
    /// `mappedFileSizeTimerLog`.
    pub log_file_len: usize,
    /// `timerPrecisionMs`.
    pub precision: i64,
    /// `timerWheelSnapshotFlush`.
    pub snapshots: bool,
    /// The messages.
    pub held: &'a dyn Held,
}

/// The open files.
#[derive(Debug)]
pub struct TimerFiles {
    /// The slots by delivery time.
    pub wheel: Wheel,
    /// The log of accepted messages.
    pub log: TimerLog,
    /// The progress of the timer.
    pub checkpoint: TimerCheckpoint,
    pub(super) sync_failed: AtomicBool,
    was_corrupt: bool,
}

/// The start of the range that may have deliveries after the checkpoint: the earlier of both values. Without a
/// value there are none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Since {
    /// At or behind this offset of the commitlog.
    pub offset: Option<u64>,
    /// Among records stored at or after this time (ms).
    pub time: Option<i64>,
}

/// How the files were found.
#[derive(Debug)]
pub struct Found {
    /// The corrected content of the checkpoint.
    pub marks: Marks,
    /// The offset of the next message to accept.
    pub resume: i64,
    /// Messages of the topic before this offset were delivered if their slot is before `marks.read_time`.
    pub handled: i64,
    /// Physical offsets of messages at or behind `resume` that the log has already.
    pub logged: HashSet<i64>,
    /// Where those begin in the timer log.
    pub logged_from: u64,
    /// Messages of the first slot that were delivered, in the order of its chain.
    pub delivered: u64,
    /// The range with deliveries after the checkpoint.
    pub since: Since,
    /// The checkpoint is of a stop in order, of a broker like this.
    pub stopped: bool,
}

/// How the wheel was found.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WheelState {
    Intact,
    /// The slots were rebuilt from the log.
    Rebuilt,
    /// A slot and its last record have different times. Either may be corrupt, so only the topic has the right time.
    ContradictsLog,
}

impl TimerFiles {
    /// Opens or makes the files.
    ///
    /// # Errors
    /// Files of the log that do not fit the configuration, or the disk.
    pub fn open(options: &TimerOptions<'_>) -> Result<(TimerFiles, Found), StoreError> {
        let (checkpoint, mut marks) = TimerCheckpoint::open(&options.root.join("config").join("timercheck"))?;
        let path = options.root.join("timerwheel");
        let replay = restore_snapshot(&path, options.snapshots, &marks)?;
        let (wheel, there) = Wheel::open(&path, options.precision)?;
        let log = TimerLog::load(options.root.join("timerlog"), options.log_file_len)?;
        let mut files = TimerFiles { wheel, log, checkpoint, sync_failed: AtomicBool::new(false), was_corrupt: false };

        let known = u64::try_from(marks.log_end).unwrap_or(0);
        let mut end = files.cut_log(replay.unwrap_or(known).min(known), options.held)?;
        let mut lost = end < known;
        let without_marks = marks.read_time == 0;
        if without_marks {
            // Or the timer is new.
            let last = files.last_record();
            marks.read_time = last.map_or(0, |last| last.write_time.saturating_sub(UNSURE).max(0));
        }
        marks.read_time = files.wheel.floor(marks.read_time);
        let trusted = (there || files.log.is_empty()) && !files.checkpoint.sync_failed;
        let wheel = files.revive_slots(&marks, trusted, replay.unwrap_or(known))?;
        let rebuilt = wheel != WheelState::Intact;
        let is_incomplete = wheel == WheelState::ContradictsLog
            || rebuilt && files.log.walk(0, |_, _| true) < end
            || !lost && files.lacks_messages(&marks);
        if is_incomplete {
            files.discard()?;
            (end, lost) = (files.log.end(), true);
        }
        let was_closed = there && marks.ours.is_some_and(|ours| ours.stopped);
        files.was_corrupt = is_incomplete || files.checkpoint.was_corrupt || was_closed && rebuilt && !lost;
        if lost || rebuilt {
            tracing::warn!(
                lost,
                rebuilt,
                end,
                known,
                "the timer wheel and the timer log did not match: the wheel was corrected"
            );
        }

        let last_taken = || {
            let last = files.last_record()?;
            Some(options.held.queue_offset(u64::try_from(last.phys).ok()?)? + 1)
        };
        let resume = match (without_marks, lost) {
            (true, _) => last_taken().unwrap_or(0),
            (false, true) => last_taken().unwrap_or(0).min(marks.queue_offset),
            (false, false) => marks.queue_offset,
        };
        let mut logged = HashSet::new();
        let logged_from = match marks.ours {
            // The message to resume with is behind the last record.
            _ if without_marks => end,
            Some(ours) => ours.logged_from.min(end),
            None => known.saturating_sub(IN_FLIGHT).max(files.log.start_of_file(known)).min(end),
        };
        let logged_from = files.first_position_from(resume, logged_from, options.held);
        files.log.walk(logged_from, |_, record| {
            logged.insert(record.phys);
            true
        });
        let stopped = marks.ours.is_some_and(|ours| ours.stopped);
        let since = Since {
            // The end of the commitlog may be lost.
            offset: marks.ours.filter(|ours| !ours.stopped).map(|ours| ours.phys.min(options.held.end())),
            // Messages that are taken again may be in another order in their chain. So the delivered ones are searched
            // for, too.
            time: (lost || marks.ours.is_none()).then_some(marks.read_time),
        };
        let delivered = marks.ours.filter(|_| !lost).map_or(0, |ours| ours.delivered);
        let taken_once = marks.ours.map_or(0, |ours| ours.handled).max(marks.queue_offset);
        let handled = if without_marks { 0 } else { taken_once };
        marks.log_end = end as i64;
        marks.queue_offset = resume;
        Ok((files, Found { marks, resume, handled, logged, logged_from, delivered, since, stopped }))
    }

    /// Whether the files were corrupt when they were opened. They are rebuilt.
    pub fn was_corrupt(&self) -> bool {
        self.was_corrupt
    }

    /// Whether the live slots have fewer messages from before the checkpoint than it has counted.
    fn lacks_messages(&self, marks: &Marks) -> bool {
        let mut waiting = self.wheel.total();
        self.log.walk(marks.log_end.cast_unsigned(), |_, record| {
            waiting -=
                if self.wheel.floor(record.slot_time()) >= marks.read_time { counts_for(record).into() } else { 0 };
            true
        });
        self.checkpoint.waiting.is_some_and(|counted| waiting < counted)
    }

    /// Goes back from a position over the records of the messages from a queue offset on. A replica that is ahead of its
    /// master saves the master's offset, so it reads messages again that it has taken.
    fn first_position_from(&self, queue_offset: i64, mut position: u64, held: &dyn Held) -> u64 {
        while let Some(before) = self.log.position_before(position)
            && let Some(record) = self.log.record(before.cast_signed())
            && held.queue_offset(record.phys.cast_unsigned()).is_some_and(|offset| offset >= queue_offset)
        {
            position = before;
        }
        position
    }

    fn last_record(&self) -> Option<TimerRecord> {
        self.log.last_position().and_then(|position| self.log.record(position))
    }

    /// Finds the end of the log and cuts it there.
    fn cut_log(&self, known: u64, held: &dyn Held) -> Result<u64, StoreError> {
        let mut end = match self.checkpoint.sync_failed {
            true => self.log.walk(self.log.start(), |position, _| position < known),
            false => self.log.find_end(known),
        };
        self.log.truncate(end)?;
        let beyond = |record: &TimerRecord| record.phys.saturating_add(i64::from(record.size)) > held.end() as i64;
        if self.last_record().is_some_and(|last| beyond(&last)) {
            let mut gone = 0u64;
            end = self.log.walk(0, |_, record| !beyond(record));
            self.log.walk(end, |_, _| {
                gone += 1;
                true
            });
            tracing::warn!(gone, "timed messages are missing from the commitlog: they will not be delivered");
            self.log.truncate(end)?;
        }
        self.log.set_flushed(end.min(known));
        Ok(end)
    }

    /// Marks the undelivered slots as live. It rebuilds them if the file is not `trusted`.
    fn revive_slots(&self, marks: &Marks, trusted: bool, replay: u64) -> Result<WheelState, StoreError> {
        let mut live: Vec<Slot> = Vec::new();
        let mut odd = false;
        self.wheel.written(|slot| {
            odd |= marks.read_time > 0 && (slot.time - marks.read_time).abs() > FAR;
            if slot.time >= marks.read_time {
                live.push(slot);
            }
        })?;
        let mut log = self.log.reader();
        let fits = |slot: &Slot| {
            let last = log.record(slot.last);
            slot.first <= slot.last && last.is_some_and(|last| self.wheel.floor(last.slot_time()) == slot.time)
        };
        let replay = replay.min(self.log.end());
        if !odd && trusted && live.iter().all(fits) {
            self.wheel.set_live(&live);
            if self.knows_last(replay, marks.read_time) {
                self.add_records(replay, marks.read_time)?;
                return Ok(WheelState::Intact);
            }
        }
        let has_other_time =
            |slot: &Slot| log.record(slot.last).is_some_and(|last| self.wheel.floor(last.slot_time()) != slot.time);
        // Only our checkpoint tells which messages of the topic were delivered.
        if !odd && trusted && marks.ours.is_some() && live.iter().any(has_other_time) {
            return Ok(WheelState::ContradictsLog);
        }
        self.wheel.clear()?;
        self.add_records(0, marks.read_time)?;
        Ok(WheelState::Rebuilt)
    }

    /// Whether the wheel has any of the last records before a position that the checkpoint covers; otherwise the
    /// wheel is invalid. Single records may be missing: those delivered before the clock was set back.
    fn knows_last(&self, replay: u64, read_time: i64) -> bool {
        let (mut wanted, mut known) = (false, false);
        let first = self.log.start_of_file(replay.saturating_sub(1));
        self.log.walk(replay.saturating_sub(IN_FLIGHT).max(first), |position, record| {
            let time = self.wheel.floor(record.slot_time());
            if position < replay && time >= read_time {
                wanted = true;
                known |= self.wheel.slot(time).is_some_and(|slot| slot.last >= position as i64);
            }
            position < replay && !known
        });
        known || !wanted
    }

    /// Adds the records from a position on to their slots, unless they are there or delivered.
    fn add_records(&self, from: u64, read_time: i64) -> Result<(), StoreError> {
        let mut result = Ok(());
        self.log.walk(from, |position, record| {
            let time = self.wheel.floor(record.slot_time());
            if time < read_time {
                return true;
            }
            let known = self.wheel.slot(time).is_some_and(|slot| slot.last >= position as i64);
            if !known {
                result = self.wheel.prepare(time).map(|time| self.wheel.add(time, position as i64, counts_for(record)));
            }
            result.is_ok()
        });
        result
    }
}

/// Puts the newest snapshot in the wheel's place when a Java broker kept its wheel there. Returns the position of the
/// log that it belongs to.
fn restore_snapshot(wheel: &Path, wanted: bool, marks: &Marks) -> Result<Option<u64>, StoreError> {
    // We write the wheel itself in either mode.
    if marks.ours.is_some() {
        return Ok(None);
    }
    let Some((position, path)) = snapshot::newest(wheel) else { return Ok(None) };
    let changed =
        |path: &Path| std::fs::metadata(path).and_then(|meta| meta.modified()).unwrap_or(SystemTime::UNIX_EPOCH);
    let whole = std::fs::metadata(&path).is_ok_and(|meta| meta.len() == WHEEL_LEN as u64);
    if !whole || !wanted && changed(wheel) >= changed(&path) {
        return Ok(None);
    }
    std::fs::File::open(&path)
        .and_then(|mut snapshot| {
            let copy = |fresh: &mut std::fs::File| std::io::copy(&mut snapshot, fresh).map(drop);
            config::replace::replace_with(wheel, copy, |_| Ok(()))
        })
        .map_err(|source| StoreError::Io { path, source })?;
    Ok(Some(position))
}
