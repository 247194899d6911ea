//! Simulated power losses under load. Each file keeps its synced content and any part of the later pages. Names
//! are kept if their directory was synced, together with the first few later changes. After recovery every
//! message that was on disk must be at its position, and no unknown message may appear. A kill keeps the pages that are
//! not synced, until a later power loss.
//!
//! The model receives syncs and changes of names through `store::failpoint`, so only one store runs at a time.
//! `POWER_LOSS_SEED=n` repeats a round, `POWER_LOSS_ROUNDS=n` sets the number of rounds.

#[path = "../compaction_support/mod.rs"]
mod compaction_support;
#[path = "../device/mod.rs"]
mod device;
#[path = "../faults_support/mod.rs"]
mod faults_support;
#[path = "../load_support/mod.rs"]
mod load_support;

mod compaction;

use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use device::{Device, QUICK, play};
use faults_support::{Dir, Message, check, message, messages, send};
use load_support::{Counts, Load, Random, Stop, send_all, verify};
use store::StoreError;
use store::failpoint::{self, Action, Plan, Point};
use store::json_file::{JsonFile, Loaded};
use store::timer::{Held, Marks, Ours, Taken, TimerFiles, TimerOptions};

/// Number of power losses per store.
const LIVES: u64 = 3;

/// The state after a power loss.
struct Loss {
    dir: Dir,
    lines: String,
    saved: (u64, u64),
}

/// Opens a store, sends messages, and simulates a power loss.
fn life(dir: &Dir, name: &str, sync: bool, random: &mut Random) -> Loss {
    let device = Device::over(&dir.root());
    let store = dir.open();
    let lines = Mutex::new(String::new());
    let first = number_in(&dir.path("config/saved.json"));
    let saved = Mutex::new((first, first));
    let stop = AtomicBool::new(false);
    let report = |line: &str| lines.lock().unwrap().push_str(line);
    let wanted = random.below(160) as usize;
    let closes = random.below(6) == 0;
    let seed = random.next();
    // The properties take a few bytes or more than a page. The largest batches are written with a system call.
    let padding = [0, 6000, 11_000][random.below(3) as usize];
    let load =
        Load { name, threads: 2, queues: 2, count: 70, more_keys: 1, padding, sync, stop: &stop, report: &report };
    let loss = std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        let sender = scope.spawn(|| send_all(&store, &load, seed));
        scope.spawn(|| save_all(&dir.path("config/saved.json"), &stop, &saved));
        let start = Instant::now();
        while !sender.is_finished() && lines.lock().unwrap().lines().count() < wanted {
            assert!(start.elapsed() < Duration::from_secs(60), "the load stands still");
            std::thread::sleep(Duration::from_micros(200));
        }
        if closes {
            stop.store(true, Ordering::Relaxed);
            sender.join().unwrap();
            store.close();
        }
        let loss = device.cut(random, |image| {
            let all = lines.lock().unwrap().clone();
            let flushed = store.flushed().get();
            let lines = if sync { all } else { on_the_device(&all, flushed) };
            Loss { dir: Dir::new().holding(image), lines, saved: *saved.lock().unwrap() }
        });
        stop.store(true, Ordering::Relaxed);
        loss
    });
    store.close();
    loss
}

/// Removes acknowledgements at or after `flushed`, because such messages may or may not be on disk.
fn on_the_device(lines: &str, flushed: u64) -> String {
    let keep = |line: &&str| {
        let phys = line.rsplit(' ').next().and_then(|phys| phys.parse::<u64>().ok());
        !line.starts_with("A ") || phys.is_some_and(|phys| phys < flushed)
    };
    lines.lines().filter(keep).map(|line| format!("{line}\n")).collect()
}

/// Saves texts repeatedly; records the last one that was started and the last one that was on disk.
fn save_all(path: &Path, stop: &AtomicBool, saved: &Mutex<(u64, u64)>) {
    let file = JsonFile::new(path);
    let first = number_in(path);
    for number in first + 1.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        saved.lock().unwrap().0 = number;
        file.save(&format!("{{\"number\":{number},\"pad\":\"{}\"}}", "x".repeat(5000))).unwrap();
        saved.lock().unwrap().1 = number;
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn number_in(path: &Path) -> u64 {
    match JsonFile::new(path).load().unwrap() {
        Loaded::Text { text, .. } => {
            serde_json::from_str::<serde_json::Value>(&text).unwrap()["number"].as_u64().unwrap()
        }
        Loaded::Missing => 0,
        Loaded::Damaged => panic!("a damaged file without a backup"),
    }
}

/// Runs loads and power losses of one store in sequence.
fn round(seed: u64) -> Counts {
    let mut random = Random(seed);
    let sync = random.below(2) == 0;
    let mode = if sync { "the default flush type" } else { "ASYNC_FLUSH" };
    let configure = |dir: Dir| if sync { dir.with(QUICK).without("flushDiskType") } else { dir.with(QUICK) };
    let mut dir = configure(Dir::new());
    let mut known: Vec<Message> = Vec::new();
    let mut total = Counts::default();
    for number in 0..LIVES {
        let what = format!("seed {seed}, life {number}, {mode}");
        let loss = life(&dir, &format!("life{number}"), sync, &mut random);
        dir = configure(loss.dir);
        let saved = number_in(&dir.path("config/saved.json"));
        let (begun, done) = loss.saved;
        assert!(done <= saved && saved <= begun, "{what}: text {done} of {begun} was saved, found {saved}");
        let store = dir.try_open().unwrap_or_else(|error| panic!("{what}: {error}"));
        let (counts, found) = verify(&what, &store, &loss.lines, &known);
        known = found;
        total.acked += counts.acked;
        total.unknown += counts.unknown;
        total.unknown_stored += counts.unknown_stored;
        // Before the next load the store is closed cleanly or killed.
        if random.below(2) == 0 {
            store.close();
            drop(store);
            assert_eq!(dir.complaints(), None, "{what}");
        } else {
            let left = dir.copy();
            store.close();
            dir = left;
        }
    }
    check(&format!("seed {seed}"), &dir.with("flushDiskType=ASYNC_FLUSH\n"), &known, &[], &[]);
    total
}

/// The model supports one store at a time.
static ONE: Mutex<()> = Mutex::new(());

/// Waits until a store has detected its failed sync.
fn wait_for_failure(store: &store::Store) {
    let start = Instant::now();
    while !store.health().flush_failed {
        assert!(start.elapsed() < Duration::from_secs(60), "the sync does not fail");
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// The pages of a failed sync are in memory, and the system considers them written. A restart finds them there.
/// If it reports them as on disk, they must be.
#[test]
fn pages_of_a_failed_sync_are_written_again() {
    let _one = ONE.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
    const EIO: Action = Action::Fail(5);
    for seed in 1..=8 {
        // The disk works again after one or two restarts.
        for still_broken in [false, true] {
            let dir = Dir::new().with(QUICK).without("flushDiskType");
            let device = Device::over(&dir.root());
            let store = dir.open();
            (0..40).for_each(|i| _ = send(&store, "T", 0, &format!("k{i}"), &[b'x'; 700]));
            assert!(store.flushed().wait(store.log_range().end, Duration::from_secs(60)));
            failpoint::arm(Some(Plan { point: Point::FlushPages, action: EIO, after: 0, times: u64::MAX }));
            let queue = store.queue_or_create("T", 0);
            let more = (0..20).take_while(|_| store.append(&queue, &message(b"", &[b'y'; 700])).is_ok()).count();
            assert!(more > 0);
            wait_for_failure(&store);
            device.fail_sync(&dir.path("commitlog"));
            store.close();
            drop(store);
            if still_broken {
                let store = dir.open();
                wait_for_failure(&store);
                assert!(store.flushed().get() < store.log_range().end);
                let queue = store.queue_or_create("T", 0);
                assert!(store.append(&queue, &message(b"", b"late")).is_err(), "taken by a disk that does not work");
                assert_eq!(messages(&store).len(), 40 + more, "reads go on");
                device.fail_sync(&dir.path("commitlog"));
                store.close();
            }
            failpoint::arm(None);
            let store = dir.open();
            let known = messages(&store);
            assert_eq!(known.len(), 40 + more);
            assert_eq!(store.flushed().get(), store.log_range().end);
            let lost = device.cut(&mut Random(seed), |image| Dir::new().holding(image));
            store.close();
            let store = lost.open();
            assert_eq!(messages(&store), known, "seed {seed}, still broken {still_broken}");
            store.close();
        }
    }
}

/// The next process accepts what a killed one has left in the page cache, so it must sync all of it.
#[test]
fn a_power_loss_takes_nothing_that_was_recovered_after_a_kill() {
    let _one = ONE.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
    const RARE_FLUSHES: &str = "flushIntervalCommitLog=3600000\nflushCommitLogThoroughInterval=3600000\n\
                                enableConsumeQueueExt=true\nmappedFileSizeConsumeQueueExt=4000\n";
    play(12, |seed| {
        let mut random = Random(seed);
        let dir = Dir::new().with(RARE_FLUSHES);
        let device = Device::over(&dir.root());
        let store = dir.open();
        let send_some = |topic: &str, count: u64| {
            for number in 0..count {
                send(&store, topic, (number % 2) as i32, &format!("{topic}{number}"), &[b'x'; 300]);
            }
        };
        send_some("Old", 1 + random.below(300));
        send_some("Deleted", 3);
        store.sync_all().unwrap();
        store.delete(&store::deletions::Targets { topics: ["Deleted".to_owned()].into(), ..Default::default() }, 0);
        store.deletions().save().unwrap();
        send_some("New", 1 + random.below(300));
        // The kill has come between the write of a table and its sync.
        let table = "config/table.json";
        std::fs::create_dir_all(dir.path("config")).unwrap();
        std::fs::write(dir.path(table), "{}").unwrap();
        let (dir, device) = device.kill(&dir, || store.close());

        let store = dir.open();
        let known = messages(&store);
        if random.below(2) == 0 {
            store.close();
        }
        let lost = device.cut(&mut random, |image| Dir::new().holding(image)).with(RARE_FLUSHES);
        drop(device);
        store.close();
        assert_eq!(std::fs::read_to_string(lost.path(table)).ok().as_deref(), Some("{}"), "seed {seed}");
        assert_eq!(lost.open().findings(), [], "seed {seed}");
        check(&format!("seed {seed}"), &lost, &known, &[], &[]);
    });
}

#[test]
fn a_failed_sync_after_a_kill_does_not_stop_the_startup() {
    let _one = ONE.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
    let dir = Dir::new();
    let device = Device::over(&dir.root());
    let store = dir.open();
    send(&store, "T", 0, "first", b"synced");
    store.sync_all().unwrap();
    send(&store, "T", 0, "second", b"not synced");
    send(&store, "T", 0, "third", b"not synced");
    let known = messages(&store);
    let (dir, device) = device.kill(&dir, || store.close());
    device.fail_sync(&dir.path("consumequeue/T/0"));
    failpoint::arm(Some(Plan { point: Point::QueueSync, action: Action::Fail(5), after: 0, times: 1 }));
    let store = dir.open();
    failpoint::arm(None);
    assert_eq!(messages(&store), known);
    let stop = std::fs::read_to_string(dir.path("abort.bak")).unwrap();
    assert!(stop.contains("sync-failed"), "{stop}");
}

/// The timer's topic: message `i` has queue offset `i` and lies at `100 * i` in the commitlog.
struct TimerTopic;

impl Held for TimerTopic {
    fn end(&self) -> u64 {
        1 << 20
    }

    fn queue_offset(&self, phys: u64) -> Option<i64> {
        Some(phys as i64 / 100)
    }
}

/// A timer that takes messages and delivers none.
struct Timer {
    files: TimerFiles,
    taken: i64,
}

impl Timer {
    const FIRST_SLOT: i64 = 1_795_972_475_000;

    fn open(root: &Path) -> Timer {
        let (log_file_len, precision) = (6000, 1000);
        let options = TimerOptions { root, log_file_len, precision, snapshots: false, held: &TimerTopic };
        let (files, found) = TimerFiles::open(&options).unwrap();
        let mut timer = Timer { files, taken: found.resume };
        while found.logged.contains(&(100 * timer.taken)) {
            timer.taken += 1;
        }
        timer
    }

    /// Takes all messages up to a queue offset. Their slots alternate.
    fn take(&mut self, end: i64) {
        for offset in self.taken..end {
            let due = Timer::FIRST_SLOT + 3_000_000 * (offset % 3);
            let (write_time, phys) = (Timer::FIRST_SLOT, 100 * offset);
            let message = Taken { due, write_time, phys, size: 100, deletes: false, topic_hash: 1 };
            self.files.take(&message, 10_000).unwrap();
        }
        self.taken = end;
    }

    fn save(&self) -> Result<(), StoreError> {
        self.files.sync()?;
        let log_end = self.files.log.end();
        let ours = Ours { logged_from: log_end, ..Ours::default() };
        self.files.checkpoint.write(&Marks {
            read_time: Timer::FIRST_SLOT,
            log_end: log_end as i64,
            queue_offset: self.taken,
            ours: Some(ours),
            ..Marks::default()
        })
    }

    /// The queue offsets of the messages in the wheel.
    fn waiting(&self) -> Vec<i64> {
        let positions = self.files.wheel.live_slots().flat_map(|slot| self.files.chain(&slot));
        let mut found: Vec<_> = positions.map(|at| self.files.log.record(at).unwrap().phys / 100).collect();
        found.sort_unstable();
        found
    }
}

#[test]
fn timed_messages_survive_a_failed_sync_and_a_power_loss() {
    let _one = ONE.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
    for (point, seed) in [Point::TimerLogFlush, Point::TimerWheelFlush].into_iter().flat_map(|p| [(p, 1), (p, 2)]) {
        let dir = Dir::new();
        let mut timer = Timer::open(&dir.root());
        timer.take(200);
        timer.save().unwrap();
        let device = Device::over(&dir.root());
        timer.take(250);
        failpoint::arm(Some(Plan { point, action: Action::Fail(5), after: 0, times: 1 }));
        timer.save().unwrap_err();
        failpoint::arm(None);
        device.fail_sync(&dir.path("timerlog"));
        device.fail_sync(&dir.path("timerwheel"));
        timer.take(300);
        timer.save().unwrap_err();
        drop(timer);

        let mut timer = Timer::open(&dir.root());
        assert_eq!(timer.taken, 200, "{point:?}: only the last checkpoint counts");
        timer.take(300);
        timer.save().unwrap();
        let lost = device.cut(&mut Random(seed), |image| Dir::new().holding(image));
        drop(timer);
        let timer = Timer::open(&lost.root());
        assert_eq!((timer.taken, timer.waiting()), (300, (0..300).collect()), "{point:?}, seed {seed}");
    }
}

#[test]
fn slots_of_a_killed_timer_survive_a_later_power_loss() {
    let _one = ONE.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
    for seed in 1..=4 {
        let dir = Dir::new();
        let mut timer = Timer::open(&dir.root());
        timer.take(200);
        timer.save().unwrap();
        let device = Device::over(&dir.root());
        timer.take(202);
        let (dir, device) = device.kill(&dir, || drop(timer));
        let timer = Timer::open(&dir.root());
        timer.save().unwrap();
        let lost = device.cut(&mut Random(seed), |image| Dir::new().holding(image));
        let timer = Timer::open(&lost.root());
        assert_eq!((timer.taken, timer.waiting()), (202, (0..202).collect()), "seed {seed}");
    }
}

#[test]
fn records_that_the_timer_has_removed_stay_away_after_a_power_loss() {
    let _one = ONE.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
    for seed in 0..8 {
        let dir = Dir::new();
        let mut timer = Timer::open(&dir.root());
        timer.take(200);
        timer.save().unwrap();
        let device = Device::over(&dir.root());
        timer.files.discard().unwrap();
        timer.taken = 0;
        timer.save().unwrap();
        let lost = device.cut(&mut Random(seed), |image| Dir::new().holding(image));
        drop(timer);
        assert_eq!(Timer::open(&lost.root()).files.log.end(), 0, "seed {seed}");
    }
}

#[test]
fn synced_messages_survive_a_power_loss() {
    let _one = ONE.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
    let Some(rounds) = play(14, round) else { return };
    let mut total = Counts::default();
    for counts in &rounds {
        total.acked += counts.acked;
        total.unknown += counts.unknown;
        total.unknown_stored += counts.unknown_stored;
    }
    println!("{} rounds of {LIVES} losses: {total:?}, lost 0", rounds.len());
    assert!(total.acked > 0);
}
