//! The interface of the timer to the rest of the broker: start and stop, notices of new messages, and numbers.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use remoting::body::topic::DataVersion;
use store::record::RecordView;
use store::timer::{CHECKPOINT_LEN, Found, Marks, TimerFiles, roll_window};
use store::{FileKind, Queue, Store, StoreError};
use workers::{Exit, Runner, Worker};

use super::checkpoint::{CheckpointJob, CheckpointWriter, Followed, Progress};
use super::worker::TimerJob;
use crate::base::names;
use crate::base::queue_search::min_age;
use crate::metadata::stats::{Recorded, now_millis};
use crate::metadata::tables::Tables;
use crate::metadata::tables::timer_counts::TimerCounts;
use crate::produce::forward::{Forwarder, destination_was_deleted};

/// The spans by which waiting messages are counted, in seconds until they are due. Each span begins where the
/// one before ends.
pub(crate) const SPANS: [i64; 8] = [5, 60, 300, 900, 3600, 14_400, 28_800, 86_400];

/// A master whose timer is ahead of our clock by more than this (ms) is ignored.
const FAR_AHEAD: i64 = 3_600_000;

/// Delivers timed messages.
pub struct Timer {
    pub(super) tables: Arc<Tables>,
    pub(super) store: Arc<Store>,
    pub(super) forwarder: Arc<Forwarder>,
    pub(super) files: TimerFiles,
    pub(super) queue: Arc<Queue>,
    pub(super) counts: TimerCounts,
    /// The number of slots in the range of the wheel.
    pub(super) window: i32,
    pub(super) progress: Mutex<Progress>,
    pub(super) lead: Mutex<Lead>,
    /// Maps the time of each slot with a postponement to the first log offset that it needs.
    pub(super) postponed: Mutex<BTreeMap<i64, u64>>,
    /// The queue offset after the last postponement that was appended since startup.
    pub(super) postponements_end: AtomicI64,
    pub(super) taken: AtomicU64,
    pub(super) delivered: AtomicU64,
    rates: Mutex<Rates>,
    pub(super) found: Mutex<Option<Found>>,
    pub(super) worker: Worker,
    pub(super) checkpoint_writer: CheckpointWriter,
}

/// Which broker delivers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lead {
    /// This broker.
    Ours,
    /// This broker takes over from another one with this progress.
    TakenUp(Followed),
    /// Another broker with this progress.
    Others(Followed),
}

impl Timer {
    /// Opens the timer's files.
    ///
    /// # Errors
    /// The files do not match the configuration, or cannot be read.
    pub(crate) fn load(tables: Arc<Tables>, store: Arc<Store>, forwarder: Arc<Forwarder>) -> Result<Timer, StoreError> {
        let config = tables.store_config.load_full();
        let root = config.root_dir();
        let (files, mut found) = TimerFiles::of_store(&store, &config)?;
        let counts = TimerCounts::load(&tables.dir)?;
        let queue = store.queue_or_create(names::TIMER_TOPIC, 0);
        if found.marks.read_time == 0 {
            found.marks.read_time = files.wheel.floor(now_millis());
        }
        let window = roll_window(config.timer_roll_window_slot);
        if found.marks.ours.is_none() {
            super::import::from_rocksdb(&root, &store, &files, window, &mut found)?;
        }
        found.resume = store.clamp_position(names::TIMER_TOPIC, 0, found.resume.max(queue.min_offset()));
        found.handled = store.clamp_position(names::TIMER_TOPIC, 0, found.handled);
        let timer = Timer {
            window,
            progress: Mutex::new(Progress::of(&found, &store, files.wheel.total())),
            lead: Mutex::new(Lead::Ours),
            postponed: Mutex::default(),
            postponements_end: AtomicI64::new(0),
            taken: AtomicU64::new(0),
            delivered: AtomicU64::new(0),
            rates: Mutex::default(),
            worker: Worker::new("timer"),
            checkpoint_writer: CheckpointWriter::new(found.marks),
            files,
            queue,
            counts,
            tables,
            store,
            forwarder,
            found: Mutex::new(None),
        };
        if timer.files.was_corrupt() {
            timer.store.report_rebuilt(FileKind::Timer, timer.log_dir());
        }
        if !found.stopped || timer.files.was_corrupt() {
            timer.count_anew(&found);
        }
        if timer.store.is_tiered() {
            timer.find_postponed(now_millis());
        }
        *timer.found.lock() = Some(found);
        Ok(timer)
    }

    /// The directory of the timer log, which stands for all of the timer's files in reports.
    pub(super) fn log_dir(&self) -> PathBuf {
        self.tables.store_config.load().root_dir().join("timerlog")
    }

    /// Changes the number of scheduled messages that wait for the topic of `message`.
    pub(super) fn count_waiting(&self, topic: &str, message: &RecordView<'_>, change: i64) {
        self.counts.add(topic, change, || destination_was_deleted(&self.store, message));
    }

    /// Corrects the counters by the content of the wheel. The saved ones may be a second old.
    fn count_anew(&self, found: &Found) {
        let topics = self.tables.topics.snapshot();
        let known = self.counts.snapshot();
        let names = topics.iter().map(|topic| topic.topic_name.as_str()).chain(known.keys().map(String::as_str));
        let start = |topic| (topic_hash(topic), self.store.deletions().start_of_topic(topic));
        let starts: HashMap<_, _> = names.clone().map(start).filter(|(_, start)| *start > 0).collect();
        let retained = self.store.retained_start();
        let mut left = self.files.count_matching(found.marks.read_time, found.delivered, |record| {
            record.phys as u64 >= starts.get(&record.topic_hash).copied().unwrap_or(0).max(retained)
        });
        let by_topic = names.filter_map(|topic| Some((topic.to_owned(), left.remove(&topic_hash(topic))?))).collect();
        self.counts.correct(&by_topic);
    }

    /// Corrects the counter of a topic whose messages before an offset of the commit log are purged.
    pub(crate) fn count_after_purge(&self, topic: &str, log_offset: u64) {
        let waiting = self.counts.snapshot().get(topic).map_or(0, |count| count.waiting);
        if waiting == 0 {
            return;
        }
        let mut kept = 0;
        if self.queue.max_phys() > log_offset.cast_signed() {
            let hash = topic_hash(topic);
            let slots = self.slots();
            let records = slots.records().filter(|it| it.topic_hash == hash && it.phys >= log_offset.cast_signed());
            kept = records.map(|record| if record.deletes() { -1 } else { 1 }).sum::<i64>().max(0);
        }
        self.counts.add(topic, kept - waiting, || false);
    }

    /// Starts the threads.
    ///
    /// # Errors
    /// The system cannot start a thread, or the checkpoint cannot be written.
    pub(crate) fn start(self: &Arc<Timer>) -> Result<(), StoreError> {
        let Some(found) = self.found.lock().take() else { return Ok(()) };
        // Until the next stop the files count as not cleanly closed.
        self.checkpoint_writer.write(self, false)?;
        if self.store.is_tiered() {
            let timer = Arc::downgrade(self);
            self.store.hold_retention("timer", move || timer.upgrade()?.first_to_keep_local());
        }
        // The store reports new messages only for queues with waiters. The timer always counts as one.
        self.queue.waiters().fetch_add(1, Ordering::SeqCst);
        let failed = |source| StoreError::Io { path: self.tables.store_config.load().root_dir(), source };
        let timer = Arc::clone(self);
        self.worker.start(|| move |runner: &Runner| TimerJob::new(&timer, found).run(runner)).map_err(failed)?;
        let timer = Arc::clone(self);
        let save = move |runner: &Runner| runner.run(&mut CheckpointJob::new(&timer));
        self.checkpoint_writer.worker.start(|| save).map_err(failed)
    }

    /// Stops the threads and saves their progress. The store must still be open.
    pub fn stop(&self) {
        // The delivery stops first, so that its last progress is saved.
        let exit = self.worker.stop();
        if exit == Exit::NotStarted {
            return;
        }
        self.checkpoint_writer.worker.stop();
        self.queue.waiters().fetch_sub(1, Ordering::SeqCst);
        // After a panic the files may be ahead of the progress, so the next startup must recover them as after a crash.
        if exit == Exit::Stopped {
            self.checkpoint_writer.finish(self);
        }
    }

    /// Sets whether this broker delivers, which it does from the start. Otherwise it follows the master's
    /// timer.
    pub(crate) fn set_delivering(&self, on: bool) {
        {
            let marks = self.marks();
            let mut lead = self.lead.lock();
            *lead = match (*lead, on) {
                // The worker knows the progress from the files.
                (Lead::Others(_), true) if self.found.lock().is_some() => Lead::Ours,
                (Lead::Others(last), true) => Lead::TakenUp(last),
                (Lead::Ours | Lead::TakenUp(_), true) => return,
                (Lead::Others(_), false) => return,
                (Lead::Ours | Lead::TakenUp(_), false) => {
                    let progress = *self.progress.lock();
                    let of_files = self.found.lock().as_ref().map(|found| found.marks);
                    Lead::Others(Followed {
                        read_time: progress.read_time,
                        queue_offset: of_files.map_or(progress.queue_offset, |marks| marks.master_queue_offset),
                        version: of_files.unwrap_or(marks).version,
                        phys: progress.slot_phys,
                        setbacks: progress.setbacks,
                    })
                }
            };
        }
        self.worker.wake();
    }

    /// Whether this broker delivers.
    pub(crate) fn delivers(&self) -> bool {
        !matches!(*self.lead.lock(), Lead::Others(_))
    }

    /// Sets the progress of the master's timer from its checkpoint. `log_end` is the end of our log before the
    /// request, if the master's deliveries are copied to it. False: it was ignored, because this broker
    /// delivers or the checkpoint is not from a running timer.
    pub(crate) fn follow(&self, marks: &Marks, log_end: Option<u64>) -> bool {
        let Lead::Others(last) = *self.lead.lock() else { return false };
        let mut setbacks = marks.ours.map(|ours| ours.setbacks).unwrap_or_default();
        // An acting master can have a longer log than the master that returns.
        setbacks.truncate(self.store.wrote().get());
        marks.queue_offset >= 0
            && self.follow_progress(Followed {
                read_time: marks.read_time,
                queue_offset: marks.master_queue_offset.max(0),
                version: marks.version,
                phys: log_end.unwrap_or(last.phys),
                setbacks,
            })
    }

    /// As [`Timer::follow`].
    pub(crate) fn follow_progress(&self, master: Followed) -> bool {
        let mut lead = self.lead.lock();
        let is_valid = (1..=now_millis().saturating_add(FAR_AHEAD)).contains(&master.read_time);
        if !is_valid || !matches!(*lead, Lead::Others(_)) {
            return false;
        }
        *lead = Lead::Others(master);
        drop(lead);
        self.worker.wake();
        true
    }

    /// The version of [`Timer::checkpoint`].
    pub(crate) fn version(&self) -> DataVersion {
        let [state_version, timestamp, counter] = self.marks().version;
        DataVersion { counter, state_version, timestamp }
    }

    /// Which broker delivers. A takeover is reported once.
    pub(super) fn lead(&self) -> Lead {
        let mut lead = self.lead.lock();
        let said = *lead;
        if let Lead::TakenUp(_) = said {
            *lead = Lead::Ours;
        }
        said
    }

    /// Handles new messages of the timer's topic. The store calls it on the dispatching thread.
    pub(crate) fn arrived(&self) {
        self.worker.wake();
    }

    /// The tick for a delivery time (ms since the epoch): the last one that begins before it. The message is
    /// delivered at its end.
    /// it.
    pub(crate) fn tick_before(&self, time: i64) -> i64 {
        self.files.wheel.floor(time - 1)
    }

    /// Whether the slot for a time is full. Between `timerCongestNumEachSlot` and twice that number the
    /// decision is random, as in Java.
    pub(crate) fn refuses(&self, due: i64, most: i32, random: impl FnOnce() -> i64) -> bool {
        let number = i64::from(self.files.wheel.number(due));
        let most = i64::from(most);
        if number <= most {
            return false;
        }
        number >= 2 * most || random() as f64 > (1000 * (number - most)) as f64 / (most as f64 + 0.1)
    }

    /// Records how far in advance a message was sent.
    pub(super) fn record_ahead(&self, topic: &str, millis: i64) {
        if let Some(topic) = self.tables.topics.get(topic) {
            topic.stats.histograms.of(Recorded::Delay).record(u64::try_from(millis / 1000).unwrap_or(0));
        }
    }

    /// The numbers of waiting messages by topic.
    pub fn counts(&self) -> &TimerCounts {
        &self.counts
    }

    /// The number of messages in undelivered slots.
    pub fn waiting(&self) -> i64 {
        self.files.wheel.total()
    }

    /// The number of messages that are not taken yet.
    pub fn untaken(&self) -> i64 {
        (self.queue.max_offset() - self.progress.lock().queue_offset).max(0)
    }

    /// The age of the oldest message that is not taken yet, in milliseconds.
    pub(crate) fn untaken_millis(&self) -> i64 {
        let offset = self.progress.lock().queue_offset;
        if offset >= self.queue.max_offset() {
            return 0;
        }
        min_age(&self.store, &self.queue, offset).as_millis() as i64
    }

    /// The delay of the delivery in milliseconds; up to one tick when no message waits.
    pub fn behind_millis(&self) -> i64 {
        let read_time = self.marks().read_time;
        // The master reports no progress while nothing is due.
        let first_due = || self.files.wheel.next(read_time).map_or(i64::MAX, |slot| slot.time);
        now_millis().saturating_sub(if self.delivers() { read_time } else { first_due() }).max(0)
    }

    /// The time (ms since the epoch) up to which the timer has finished: all messages that were stored before it and
    /// are due by then are in their topics.
    pub(crate) fn done_until(&self) -> i64 {
        let progress = self.progress.lock().now(self);
        match self.queue.max_offset() > progress.queue_offset {
            true => match self.store.try_store_time(&self.queue, progress.queue_offset) {
                Ok(Some(stored)) => stored.min(progress.read_time),
                // Nothing is known to be finished.
                Ok(None) | Err(_) => 0,
            },
            false => progress.read_time,
        }
    }

    /// Taken and delivered messages per second, over about ten seconds.
    pub(crate) fn rates(&self) -> (f64, f64) {
        self.rates.lock().read(self.taken.load(Ordering::Relaxed), self.delivered.load(Ordering::Relaxed))
    }

    /// Waiting messages by the time until they are due: the end of each span in seconds, and the number.
    pub(crate) fn spans(&self) -> Vec<(i64, i64)> {
        let (wheel, now) = (&self.files.wheel, now_millis());
        let mut from = wheel.floor(now);
        SPANS
            .iter()
            .map(|seconds| {
                let to = wheel.floor(now) + seconds * 1000;
                let times = (from..to).step_by(usize::try_from(wheel.precision()).unwrap_or(1).max(1));
                let sum = times.map(|time| i64::from(wheel.number(time))).sum();
                from = to;
                (*seconds, sum)
            })
            .collect()
    }

    /// The progress of the timer: the answer to GET_TIMER_CHECK_POINT.
    pub(crate) fn checkpoint(&self) -> [u8; CHECKPOINT_LEN] {
        self.marks().encode()
    }

    /// Requests a save of the progress.
    pub(super) fn note(&self) {
        self.checkpoint_writer.note();
    }

    fn marks(&self) -> Marks {
        self.checkpoint_writer.marks(&self.progress.lock().now(self))
    }
}

/// Java's hash of a topic name.
pub(crate) fn topic_hash(topic: &str) -> i32 {
    store::index::KeyHash::new().push(topic.as_bytes()).value()
}

/// Samples of two counters, for rates.
#[derive(Debug, Default)]
struct Rates {
    before: Option<(Instant, u64, u64)>,
    last: Option<(Instant, u64, u64)>,
}

impl Rates {
    const PERIOD: Duration = Duration::from_secs(10);

    fn read(&mut self, taken: u64, delivered: u64) -> (f64, f64) {
        let now = Instant::now();
        if self.last.is_none_or(|(at, ..)| now - at > Self::PERIOD) {
            self.before = self.last.replace((now, taken, delivered));
        }
        let Some((at, taken_then, delivered_then)) = self.before.or(self.last) else { return (0.0, 0.0) };
        let seconds = (now - at).as_secs_f64();
        if seconds < 0.1 {
            return (0.0, 0.0);
        }
        ((taken - taken_then) as f64 / seconds, (delivered - delivered_then) as f64 / seconds)
    }
}
