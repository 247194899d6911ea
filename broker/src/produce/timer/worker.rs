//! The thread that takes messages from the timer's topic (`take.rs`) and delivers the due ones (`deliver.rs`).
//!
//! It does both in turns of at most [`BATCH`] messages, so neither waits long for the other. The system clock may be
//! changed at any time. After a step back no message is delivered again, and new messages are delivered by the new
//! clock.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use store::record::RecordView;
use store::timer::{ClockSetbacks, Found, Slot};
use workers::{Job, NextRun, Now, Runner};

use super::checkpoint::Progress;
use super::copy::Copier;
use super::deliver::Run;
use super::fetch::Fetcher;
use super::redelivery::{DeliveredMessages, Identity};
use super::service::{Lead, Timer};
use crate::base::queue_search::replayed_record;
use crate::metadata::stats::now_millis;

/// The number of messages in one turn.
pub(super) const BATCH: usize = 256;
/// New messages wake the worker only after it has slept for so long, so that it takes several at once.
const QUIET: Duration = Duration::from_millis(5);
/// The pause after a failure.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// Time limit for finishing the current slot at the stop.
const FINISH: Duration = Duration::from_secs(10);

/// The result of a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    /// There may be more to do.
    Busy,
    /// There is nothing to do before this time (ms); `None`: before a message arrives.
    Idle(Option<i64>),
    /// The store does not accept messages now.
    Failed,
}

pub(super) struct TimerJob<'t> {
    pub(super) timer: &'t Timer,
    pub(super) progress: Progress,
    pub(super) run: Option<Run>,
    pub(super) copier: Copier,
    pub(super) fetcher: Fetcher,
    /// The number of postponements that are being resumed.
    pub(super) nesting: u32,
    /// Messages in the timer log whose queue offset is not below `progress.queue_offset`.
    pub(super) logged: HashSet<i64>,
    /// Messages that were delivered after the last checkpoint.
    pub(super) delivered_before: DeliveredMessages,
    /// Rolled messages before `progress.handled`.
    pub(super) rolled: HashSet<Identity>,
    /// Whether this turn has appended messages.
    pub(super) appended: bool,
    /// The queue offset of the last recall that rolled after its due time. No slot begins before it is taken.
    pub(super) overdue_recall: Option<i64>,
}

impl<'t> TimerJob<'t> {
    /// Creates a worker that continues at the progress in the files. It searches the log for later deliveries.
    pub(super) fn new(timer: &'t Timer, found: Found) -> TimerJob<'t> {
        let progress = *timer.progress.lock();
        let store = &timer.store;
        let delivered_before = match DeliveredMessages::start(store, found.since) {
            Some(from) => DeliveredMessages::scan(store, found.since, from, store.wrote().get()),
            None => DeliveredMessages::default(),
        };
        let mut worker = TimerJob {
            timer,
            progress,
            run: None,
            copier: Copier::default(),
            fetcher: Fetcher::default(),
            nesting: 0,
            logged: found.logged,
            delivered_before,
            rolled: HashSet::new(),
            appended: false,
            overdue_recall: None,
        };
        // Slots that were rebuilt from the timer log have those messages again. After a failure they are delivered twice.
        let _ = worker.forget_delivered_slots(&progress.setbacks);
        if progress.queue_offset < progress.handled {
            worker.find_rolled();
        }
        worker
    }

    /// Rolled messages are in the topic again, at a later offset.
    pub(super) fn find_rolled(&mut self) {
        let offset = self.progress.queue_offset;
        tracing::warn!(
            from = offset,
            to = self.progress.handled,
            "the timer log lacks messages: they are read from the timer topic again"
        );
        let store = &self.timer.store;
        let queue = &self.timer.queue;
        for record in (offset..queue.max_offset()).filter_map(|offset| replayed_record(store, queue, offset)) {
            self.rolled.extend(RecordView::parse(&record).ok().and_then(|view| Identity::of_delivered(&view)));
        }
    }

    /// Works until the timer stops.
    pub(super) fn run(mut self, runner: &Runner) {
        runner.run(&mut self);
        let limit = Instant::now() + FINISH;
        while self.run.is_some() && Instant::now() < limit && self.deliver(now_millis()) == Some(true) {
            self.progress.deliveries_end = self.timer.store.appended();
            self.publish(false);
        }
        self.publish(false);
    }

    /// Runs one turn at a time (ms since the epoch).
    pub(super) fn turn(&mut self, now: i64) -> Turn {
        self.timer.progress.lock().idle = false;
        if self.progress.idle {
            self.progress.slot_phys = self.timer.store.appended();
        }
        let floor = self.timer.files.wheel.floor(now);
        let done = self.steps(now, floor);
        self.progress.deliveries_end = self.timer.store.appended();
        if std::mem::take(&mut self.appended) {
            self.timer.store.dispatch();
        }
        let turn = match done {
            None => Turn::Failed,
            Some(true) => Turn::Busy,
            Some(false) => {
                let wheel = &self.timer.files.wheel;
                let due = wheel.next(self.progress.read_time).map(|slot| slot.time + wheel.precision());
                // A slave waits for the master's progress, not for a slot.
                let due = due.filter(|_| self.progress.followed.is_none());
                // A stopped timer, or one on a slave, may continue at any time.
                let looks = self.is_stopped() || self.progress.followed.is_some();
                Turn::Idle(due.or(looks.then_some(i64::MAX)))
            }
        };
        self.publish(matches!(turn, Turn::Idle(_)) && self.progress.followed.is_none());
        turn
    }

    /// Whether there was work; `None`: a step has failed.
    fn steps(&mut self, now: i64, floor: i64) -> Option<bool> {
        self.timer.store.check_restored(self.timer.queue.topic(), 0).ok()?;
        match self.timer.lead() {
            Lead::Ours => {}
            Lead::Others(other) => return Some(self.follow(&other)),
            Lead::TakenUp(last) => self.progress.followed = Some(last),
        }
        if let Some(last) = self.progress.followed {
            // The log says only for the time after the last checkpoint what the old master has delivered.
            while self.follow(&last) {}
            if self.progress.queue_offset < last.queue_offset.min(self.timer.queue.local_min_offset()) {
                // The rest is being downloaded. Taken as new, its delivered messages would be delivered again.
                return None;
            }
            self.take_up();
        }
        self.clock_set_back(floor)?;
        // Messages that are missing in the timer log come first, because they belong to slots before the
        // current time.
        if self.progress.queue_offset < self.progress.handled {
            return self.take(now, floor).map(|_| true);
        }
        let read_time = self.progress.read_time;
        let delivered = self.deliver(now)?;
        if self.progress.queue_offset < self.progress.handled {
            // The files were corrupt.
            return Some(true);
        }
        if self.progress.caught_up && self.progress.read_time != read_time && self.run.is_none() {
            self.progress.slot_phys = self.timer.store.appended();
        }
        let taken = !self.is_stopped() && self.take(now, floor)?;
        let untaken = self.progress.queue_offset < self.timer.queue.max_offset();
        if !delivered && !taken && !untaken && !self.progress.caught_up {
            self.progress.caught_up = true;
            self.delivered_before.release();
            self.logged = HashSet::new();
            self.rolled = HashSet::new();
        }
        Some(delivered || taken)
    }

    /// Handles a clock that was set back: delivered slots are in the future again.
    fn clock_set_back(&mut self, floor: i64) -> Option<()> {
        if self.run.is_some() || floor >= self.progress.read_time {
            return Some(());
        }
        tracing::warn!(
            by = self.progress.read_time - floor,
            "the system clock was set back: timed messages are delivered by the new time"
        );
        self.forget_slots_from(floor)?;
        let last_taken = self.progress.queue_offset.max(self.progress.handled) - 1;
        if let Some(last_taken) = (last_taken >= 0).then(|| self.timer.queue.log_offset(last_taken)).flatten() {
            self.progress.setbacks.add(last_taken + 1, self.progress.read_time);
        }
        (self.progress.read_time, self.progress.delivered) = (floor, 0);
        Some(())
    }

    /// Whether a message that was taken once has left its slot.
    pub(super) fn has_passed(&self, phys: i64, slot_time: i64) -> bool {
        slot_time < self.progress.read_time || self.progress.setbacks.has_delivered(phys.cast_unsigned(), slot_time)
    }

    /// Clears the slots that were delivered before a clock was set back; `None`: it has failed.
    pub(super) fn forget_delivered_slots(&self, setbacks: &ClockSetbacks) -> Option<()> {
        let files = &self.timer.files;
        if setbacks.is_empty() {
            return Some(());
        }
        let is_delivered = |slot: &Slot| {
            let newest = files.log.record(slot.last);
            newest.is_some_and(|record| setbacks.has_delivered(record.phys.cast_unsigned(), slot.time))
        };
        for slot in Vec::from_iter(files.wheel.live_slots().filter(is_delivered)) {
            files.wheel.done(slot.time);
            self.forget_slot(slot.time)?;
        }
        Some(())
    }

    fn forget_slot(&self, time: i64) -> Option<()> {
        let result = self.timer.files.wheel.forget(time);
        result.inspect_err(|error| tracing::error!(%error, "the timer wheel cannot be written")).ok()
    }

    /// Clears the delivered slots from a time on, which the next startup would take for waiting ones; `None`: it has failed.
    pub(super) fn forget_slots_from(&self, floor: i64) -> Option<()> {
        let wheel = &self.timer.files.wheel;
        let mut time = floor;
        let span = store::timer::SLOTS as i64 * wheel.precision();
        while time < self.progress.read_time && time < floor + span {
            self.forget_slot(time)?;
            time += wheel.precision();
        }
        Some(())
    }

    /// Whether an operator has stopped the timer from taking messages.
    pub(super) fn is_stopped(&self) -> bool {
        self.timer.tables.store_config.load().timer_stop_enqueue
    }

    /// Publishes the progress.
    fn publish(&mut self, idle: bool) {
        let timer = self.timer;
        (self.progress.log_end, self.progress.waiting) = (timer.files.log.end(), timer.files.wheel.total());
        if self.progress.caught_up {
            self.progress.logged_from = self.progress.log_end;
            if self.progress.followed.is_none() {
                self.progress.phys = timer.store.appended();
            }
        }
        self.progress.idle = idle;
        let before = std::mem::replace(&mut *timer.progress.lock(), self.progress);
        // On a slave the master's time advances constantly. That alone is saved from time to time only.
        let time = |progress: &Progress| progress.followed.is_none().then_some(progress.read_time);
        let same = (time(&before), before.delivered, before.queue_offset, before.log_end)
            == (time(&self.progress), self.progress.delivered, self.progress.queue_offset, self.progress.log_end);
        if !same || before.setbacks != self.progress.setbacks {
            timer.note();
        }
    }
}

impl Job for TimerJob<'_> {
    fn step(&mut self, now: Now) -> NextRun {
        let (pause, next) = match self.turn(now.wall_millis) {
            Turn::Busy => return NextRun::Now,
            Turn::Failed => (RETRY_AFTER, NextRun::Now),
            Turn::Idle(None) => (QUIET, NextRun::OnWake),
            Turn::Idle(Some(due)) => {
                let until_due = Duration::from_millis(due.saturating_sub(now_millis()).try_into().unwrap_or(0));
                (QUIET.min(until_due), NextRun::At(due))
            }
        };
        let _ = self.timer.worker.sleep(pause);
        next
    }
}
