//! Points at which a test makes the disk fail or the process exit, and events that report what reached the device.
//!
//! The points exist in a debug build, and with the feature `failpoints`. In a release build the functions here are empty.
//!
//! One point is armed at a time, for the whole process. Each point is also one of `workers::delay`.

use std::fs::File;
#[cfg(not(any(debug_assertions, feature = "failpoints")))]
use std::io;
use std::path::Path;

use config::replace::Step;

#[cfg(any(debug_assertions, feature = "failpoints"))]
pub use armed::*;

macro_rules! points {
    ($($name:ident $kind:ident $what:literal;)*) => {
        /// A step that may be the last one, or fail.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[cfg_attr(not(any(debug_assertions, feature = "failpoints")), allow(dead_code))]
        pub enum Point {
            $(#[doc = $what] $name,)*
        }

        #[cfg(any(debug_assertions, feature = "failpoints"))]
        impl Point {
            /// All of them.
            pub const ALL: &[Point] = &[$(Point::$name,)*];

            /// Its name.
            pub fn name(self) -> &'static str {
                match self { $(Point::$name => stringify!($name),)* }
            }

            /// Whether it is a step of a compacted log.
            pub fn is_of_compaction(self) -> bool {
                self.name().starts_with("Compact")
            }

            /// Whether it is a step of [`crate::cut_log`].
            pub fn is_of_cut(self) -> bool {
                self.name().starts_with("LogCut")
            }

            /// Whether it is a step of the timer's files.
            pub fn is_of_timer(self) -> bool {
                self.name().starts_with("Timer")
            }

            /// Whether the step can fail; at the others only the process can end.
            pub fn can_fail(self) -> bool {
                match self { $(Point::$name => points!(@ $kind),)* }
            }
        }
    };
    (@ fails) => { true };
    (@ ends) => { false };
}

points! {
    AppendRecord fails "A record is about to be written into the log.";
    AppendHalf ends "Half of a record is written.";
    AppendBytes ends "A record is written and not yet published.";
    AppendPublished ends "A record is published, its queue offset not yet taken.";
    RollBlank ends "A log file is closed, the next one not yet in the row.";
    LogCreate fails "A log file is about to be made.";
    LogPrepared ends "The next log file is made ahead.";
    FileSize fails "A file of any kind is made and has no size yet.";
    FileReserve fails "A file of any kind has its size and no blocks yet.";
    FileAllocate fails "The file system is about to be asked for the blocks of a file of any kind.";
    FlushFile fails "Size and blocks of a new log file are about to be synced.";
    FlushDir fails "The name of a new log file is about to be synced.";
    FlushPages fails "Pages of the log are about to be synced.";
    FlushDone ends "Pages of the log are synced, and nobody knows.";
    DispatchRecord fails "A record is about to be fed to its queue and the index.";
    DispatchQueue ends "A record is in its queue and not yet in the index.";
    QueueCreate fails "A queue file is about to be made.";
    QueueReserve fails "Blocks of a queue file are about to be reserved.";
    QueueUnit ends "A unit is written and not yet published.";
    QueueSpill fails "Units that were gathered in memory are about to be written.";
    QueueFlush fails "Units are about to be synced.";
    QueueSync fails "The file system of many changed queues is about to be synced.";
    QueueFile fails "Size and blocks of a new queue file are about to be synced.";
    QueueDir fails "The name of a new queue file is about to be synced.";
    IndexCreate fails "An index file is about to be made.";
    IndexPlace fails "An index file that was made ahead is about to get its name.";
    IndexReserve fails "Blocks of an index file are about to be reserved.";
    IndexEntry ends "An entry is written, its slot not yet.";
    IndexSlot ends "An entry and its slot are written, the header not yet.";
    IndexHeader ends "The header counts an entry and does not know yet of its record.";
    IndexFlush fails "An index file is about to be synced.";
    IndexDir fails "The name of an index file is about to be synced.";
    CheckpointWrite fails "The checkpoint is about to be written.";
    CheckpointHash fails "The integers of the checkpoint are written, their hash not yet.";
    CheckpointSync fails "The checkpoint is written and about to be synced.";
    CheckpointFiles fails "The fingerprints of the files are about to be written.";
    AbortRead fails "The file abort is about to be read.";
    AbortBackup fails "The file abort.bak is about to be written.";
    AbortWrite fails "The file abort is about to be written.";
    AbortDir fails "The name of the file abort is about to be synced.";
    AbortRemove fails "The file abort is about to be removed.";
    AbortRemoved fails "The file abort is removed, and the directory not yet synced.";
    JsonWrite fails "A text is about to be written beside its file.";
    JsonHalf fails "Half of a text is written beside its file.";
    JsonSync fails "A text is written beside its file and about to be synced.";
    JsonBackup fails "The text before is about to become the backup.";
    JsonReplace fails "A new text is about to take its place.";
    JsonDir fails "A new text is in its place, and the directory not yet synced.";
    OpenLoaded fails "The files of a store are loaded, nothing is changed yet.";
    OpenCut fails "Log, queues and index are cut at the end of the log.";
    OpenRecord fails "A record is about to be fed again, in recovery.";
    OpenDispatched fails "Everything is fed again, and recovery not yet noted.";
    OpenNoted fails "Recovery is noted, and the file abort not yet made.";
    CloseFlushed fails "The log is on the device, at the end.";
    CloseDispatched fails "Everything is dispatched, at the end.";
    CloseDerived fails "Queues, index and checkpoint are on the device, at the end.";
    TimerLogFlush fails "Records of the timer log are about to be synced.";
    TimerWheelFlush fails "Slots of the timer wheel are about to be synced.";
    LogCutNoted fails "The next start will check all files, and the end of the log is still there.";
    LogCutSaved fails "The end of the log is copied, and still there.";
    LogCutDone fails "The end of the log is removed, and that is not synced.";
    LogCutSynced fails "The end of the log is removed, its epochs are still there.";
    CompactPart fails "The log file of a part is about to be made.";
    CompactPair fails "The log file of a part is made, its queue file not yet.";
    CompactReserve fails "Blocks of a part are about to be reserved.";
    CompactRecord ends "A record is in a part, its unit not yet.";
    CompactUnit ends "A record and its unit are in a part, and not yet counted.";
    CompactPut ends "A record is in a compacted log and not yet in its queue.";
    CompactClose fails "A full part is about to be closed.";
    CompactEnd ends "The queue file of a full part is closed, the log file not yet.";
    CompactFlush fails "A part is about to be synced.";
    CompactFlushUnits fails "The records of a part are synced, its units not yet.";
    CompactFlushNames fails "Sizes and names of a part are about to be synced.";
    CompactMap fails "The keys of a compaction are about to be gathered.";
    CompactMapped ends "The keys of a compaction are gathered.";
    CompactNothing fails "A compaction has nothing to drop, and is about to say so.";
    CompactClear fails "What lies in the directories of a compaction is about to be removed.";
    CompactStage fails "A message that stays is about to be copied.";
    CompactStaged fails "What stays is copied and on the device, without a plan yet.";
    CompactPlan fails "The plan is about to be written.";
    CompactPlanned ends "The plan is on the device.";
    CompactStep fails "A file is about to go or to come by the plan.";
    CompactSync fails "What went or came is about to be synced.";
    CompactOpen fails "The new files are in their place and about to be opened.";
    CompactSwap ends "The new parts are read, and it is not noted.";
    CompactPosition fails "The position is about to be noted.";
    CompactNoted ends "The position is noted, and the plan still there.";
    CompactCleared ends "The plan is removed, its directories not yet.";
    CompactLoad fails "The directories of a compacted log are about to be looked at.";
    CompactRecover fails "An interrupted replacement is about to be carried out.";
    CompactQueueFile fails "A queue file is about to be made from its log file.";
    CompactQueueName fails "A queue file is made and not yet in its place.";
    CompactCut fails "A compacted log is about to be cut where it differs from the log.";
    CompactCutPart fails "Parts behind the cut are gone, the last one is about to be cut.";
    CompactCutHalf fails "The queue file of a part is cut, its log file not yet.";
    CompactCatchUp fails "A record that the compacted log misses is about to be added.";
    CompactDelete fails "The files of a deleted topic are about to go.";
    CompactDeleteHalf fails "The queue files of a deleted topic are gone, its log files not yet.";
}

/// Something that happened to a file, for a model of the device.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(not(any(debug_assertions, feature = "failpoints")), allow(dead_code))]
pub enum Event<'a> {
    /// A range of bytes is about to be synced.
    Syncing(&'a File, u64, u64),
    /// The last [`Event::Syncing`] of this thread succeeded.
    Synced(&'a File),
    /// A range was written, perhaps with the same bytes, so that the next sync includes it.
    Written(&'a File, u64, u64),
    /// The file system of the path is about to be synced.
    SyncingAll(&'a Path),
    /// The last [`Event::SyncingAll`] of this thread succeeded.
    SyncedAll(&'a Path),
    /// The entries of a directory are synced.
    SyncedDir(&'a Path),
    /// A file was created.
    Created(&'a Path),
    /// A file got another name.
    Renamed(&'a Path, &'a Path),
    /// A name was removed.
    Removed(&'a Path),
    /// A directory was removed with all that was in it.
    RemovedDir(&'a Path),
}

impl<'a> Event<'a> {
    /// Each step of the atomic replacement of a file with `content` is one event.
    pub(crate) fn of_replacement(step: Step<'a>, content: &[u8]) -> Event<'a> {
        match step {
            Step::Created(path) => Event::Created(path),
            Step::Written(file) => Event::Syncing(file, 0, content.len() as u64),
            Step::Synced(file) => Event::Synced(file),
            Step::Renamed(from, to) => Event::Renamed(from, to),
            Step::SyncedDir(dir) => Event::SyncedDir(dir),
        }
    }
}

/// Fails, or ends the process, when the point is armed.
#[cfg(not(any(debug_assertions, feature = "failpoints")))]
#[inline(always)]
pub(crate) fn hit(_: Point) -> io::Result<()> {
    Ok(())
}

/// Ends the process when the point is armed.
#[cfg(not(any(debug_assertions, feature = "failpoints")))]
#[inline(always)]
pub(crate) fn pass(_: Point) {}

/// Ends the process when the point is armed, after a last act.
#[cfg(not(any(debug_assertions, feature = "failpoints")))]
#[inline(always)]
pub(crate) fn end_with(_: Point, _: impl FnOnce()) {}

/// Reports an event to the observer of a test.
#[cfg(not(any(debug_assertions, feature = "failpoints")))]
#[inline(always)]
pub(crate) fn tell(_: Event<'_>) {}

#[cfg(any(debug_assertions, feature = "failpoints"))]
mod armed {
    use std::io;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
    use std::time::Duration;

    use parking_lot::{Mutex, RwLock};

    use super::{Event, Point};

    /// The action of an armed point.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Action {
        /// Ends the process as SIGKILL does.
        End,
        /// Fails with this error number of the system's.
        Fail(i32),
        /// Waits until another plan is armed, as for a disk that does not answer. Only at points that can fail.
        Hold,
    }

    /// A point to arm.
    #[derive(Clone, Copy, Debug)]
    pub struct Plan {
        /// Which.
        pub point: Point,
        /// The action.
        pub action: Action,
        /// The number of hits before the action.
        pub after: u64,
        /// The number of hits with the action.
        pub times: u64,
    }

    struct Armed {
        plan: Plan,
        seen: u64,
    }

    /// Whether a point is armed or hits are counted: keeps an unarmed process from taking the lock.
    static WATCHED: AtomicBool = AtomicBool::new(false);
    static ARMED: Mutex<Option<Armed>> = Mutex::new(None);
    static HITS: [AtomicU64; Point::ALL.len()] = [const { AtomicU64::new(0) }; Point::ALL.len()];
    static OBSERVED: AtomicBool = AtomicBool::new(false);
    static OBSERVER: RwLock<Option<Observer>> = RwLock::new(None);

    /// Receives every [`Event`], on the thread that reports it.
    pub type Observer = Arc<dyn Fn(&Event<'_>) + Send + Sync>;

    /// Arms a point and disarms the previous one. `None` only counts hits.
    pub fn arm(plan: Option<Plan>) {
        *ARMED.lock() = plan.map(|plan| Armed { plan, seen: 0 });
        WATCHED.store(true, Ordering::SeqCst);
    }

    /// The number of hits of a point since the first [`arm`].
    pub fn hits(point: Point) -> u64 {
        HITS[point as usize].load(Ordering::Relaxed)
    }

    /// Sets the observer.
    pub fn observe(observer: Option<Observer>) {
        OBSERVED.store(observer.is_some(), Ordering::SeqCst);
        *OBSERVER.write() = observer;
    }

    fn action(point: Point) -> Option<Action> {
        workers::delay::point(point.name());
        if !WATCHED.load(Ordering::Relaxed) {
            return None;
        }
        HITS[point as usize].fetch_add(1, Ordering::Relaxed);
        let mut armed = ARMED.lock();
        let Armed { plan, seen } = armed.as_mut().filter(|armed| armed.plan.point == point)?;
        *seen += 1;
        (*seen > plan.after && *seen - plan.after <= plan.times).then_some(plan.action)
    }

    fn end() -> ! {
        let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
        loop {
            std::thread::park();
        }
    }

    /// Fails, waits, or ends the process, when the point is armed.
    pub(crate) fn hit(point: Point) -> io::Result<()> {
        match action(point) {
            None => Ok(()),
            Some(Action::End) => end(),
            Some(Action::Fail(number)) => Err(io::Error::from_raw_os_error(number)),
            Some(Action::Hold) => {
                while ARMED.lock().as_ref().is_some_and(|armed| armed.plan.action == Action::Hold) {
                    std::thread::sleep(Duration::from_millis(1));
                }
                Ok(())
            }
        }
    }

    /// Ends the process when the point is armed.
    pub(crate) fn pass(point: Point) {
        end_with(point, || ());
    }

    /// Ends the process when the point is armed, after a last act.
    pub(crate) fn end_with(point: Point, last: impl FnOnce()) {
        if action(point) == Some(Action::End) {
            last();
            end();
        }
    }

    /// Reports an event to the observer, if one is set.
    pub(crate) fn tell(event: Event<'_>) {
        if matches!(event, Event::Syncing(..) | Event::SyncingAll(_) | Event::SyncedDir(_)) {
            workers::delay::disk_sync();
        }
        if !OBSERVED.load(Ordering::Relaxed) {
            return;
        }
        // The lock is released before the call, because an observer may wait for a thread that replaces it.
        let observer = OBSERVER.read().clone();
        if let Some(observer) = observer {
            observer(&event);
        }
    }
}
