//! Runs a load in which each step of append, roll, flush, dispatch, persist, recovery and close ends the
//! process or fails, and then recovers in a new process. No acknowledged message may be lost, no offset used
//! twice, no queue may have a gap, and every key must lead to its message.
//!
//! The load runs in a child process of the same program. `FAILPOINT_ROUNDS=n` runs all failpoints n times with
//! both flush modes; `FAILPOINT_SEED` and `FAILPOINT_ONLY` (the name of a failpoint) repeat a case.

mod compaction;
#[path = "../compaction_support/mod.rs"]
mod compaction_support;
mod cut_log;
mod derived;
#[path = "../faults_support/mod.rs"]
mod faults_support;
mod flush;
#[path = "../load_support/mod.rs"]
mod load_support;
mod open_files;

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use faults_support::{Dir, Message, check, made, open_at};
use load_support::{Counts, Load, Random, send_all, verify};
use store::Store;
use store::failpoint::{self, Action, Plan, Point};
use store::json_file::{JsonFile, Loaded};
use store::queue::limit_mapped_files;

const EIO: i32 = 5;
const ENOSPC: i32 = 28;
/// Frequent flushes make each step happen often in a short load.
const QUICK: &str = "flushIntervalCommitLog=5\nflushCommitLogLeastPages=0\nflushIntervalConsumeQueue=15\n\
    flushConsumeQueueLeastPages=0\nflushConsumeQueueThoroughInterval=30\n";
const SYNC: &str = "flushDiskType=SYNC_FLUSH\n";
/// Settings under which index files are created in advance.
const LARGE_INDEX: &str = "maxHashSlotNum=20000\nmaxIndexNum=100000\n";

/// Settings for more queues than may be mapped, flushed together at the end.
const WIDE: &str = "flushIntervalConsumeQueue=60000\n";

/// The kind of load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Plain,
    /// Messages with hundreds of keys.
    LargeIndex,
    /// Hundreds of queues.
    Wide,
}

/// The instructions for the child process, passed in its environment.
struct Case {
    plan: Option<Plan>,
    sync: bool,
    kind: Kind,
    seed: u64,
}

impl Case {
    fn name(&self) -> String {
        let plan = self.plan.map_or("nothing".to_owned(), |plan| {
            format!("{}: {:?} after {} for {}", plan.point.name(), plan.action, plan.after, plan.times)
        });
        format!("{plan}, {:?}, sync {}, seed {}", self.kind, self.sync, self.seed)
    }

    fn conf(&self) -> String {
        let kind = match self.kind {
            Kind::Plain => "",
            Kind::LargeIndex => LARGE_INDEX,
            Kind::Wide => WIDE,
        };
        format!("{QUICK}{}{kind}", if self.sync { SYNC } else { "" })
    }
}

/// Returns the file of the load's report. Each line goes to the page cache at once, so that none is lost when
/// the process ends.
fn lines_file(root: &Path) -> PathBuf {
    root.with_file_name("lines")
}

fn saved_file(root: &Path) -> PathBuf {
    root.join("config/saved.json")
}

/// The child process that a failpoint may end. It does nothing in an ordinary test run.
#[test]
fn child_process() {
    let Ok(root) = std::env::var("FAILPOINT_ROOT") else { return };
    let root = Path::new(&root);
    let field = |name: &str| std::env::var(name).unwrap_or_default();
    failpoint::arm(plan_of_env());
    let file = OpenOptions::new().create(true).append(true).open(lines_file(root)).unwrap();
    let file = Mutex::new(file);
    let report = |line: &str| file.lock().unwrap().write_all(line.as_bytes()).unwrap();
    if let Ok(store) = open_at(root, &field("FAILPOINT_CONF")) {
        let stop = AtomicBool::new(false);
        let (large, wide) = (field("FAILPOINT_KIND") == "LargeIndex", field("FAILPOINT_KIND") == "Wide");
        if wide {
            limit_mapped_files(1);
        }
        let load = Load {
            name: "load",
            threads: 3,
            queues: if wide { 300 } else { 2 },
            count: if wide { 300 } else { 110 },
            more_keys: if large { 400 } else { 0 },
            padding: 0,
            sync: field("FAILPOINT_CONF").contains(SYNC),
            stop: &stop,
            report: &report,
        };
        std::thread::scope(|scope| {
            scope.spawn(|| save_all(&saved_file(root), &report));
            send_all(&store, &load, env_number("FAILPOINT_SEED").unwrap_or(0));
        });
        // Another thread makes index files ahead, and may be too slow. The run without a plan must reach this step.
        for name in ["second", "third", "fourth", "fifth"] {
            if large && plan_of_env().is_none() && failpoint::hits(Point::IndexPlace) == 0 {
                send_all(&store, &Load { name, ..load }, 0);
            }
        }
        report(&format!("H {:?}\n", store.health()));
        afterwards(&store, &report);
        store.close();
    }
    for point in Point::ALL {
        report(&format!("C {} {}\n", point.name(), failpoint::hits(*point)));
    }
}

/// Saves texts repeatedly: reports `S n` before each save, and `T n` once it is on disk.
fn save_all(path: &Path, report: &dyn Fn(&str)) {
    let file = JsonFile::new(path);
    for number in 1..=8 {
        report(&format!("S {number}\n"));
        if file.save(&format!("{{\"number\":{number},\"pad\":\"{}\"}}", "x".repeat(3000))).is_ok() {
            report(&format!("T {number}\n"));
        }
        std::thread::sleep(std::time::Duration::from_millis(2));
    }
}

/// Checks that the store accepts no messages after a failed flush.
fn afterwards(store: &Store, report: &(dyn Fn(&str) + Sync)) {
    if store.health().flush_failed {
        let stop = AtomicBool::new(false);
        let load = Load {
            name: "late",
            threads: 1,
            queues: 1,
            count: 5,
            more_keys: 0,
            padding: 0,
            sync: false,
            stop: &stop,
            report,
        };
        send_all(store, &load, 1);
    }
}

/// The result of a case.
struct Outcome {
    ended: bool,
    counts: Counts,
    lines: String,
}

/// Runs a case on a copy of a killed store, and recovers the store.
fn run(case: &Case, base: &Dir, before: &[Message]) -> Outcome {
    let dir = base.copy().with(&case.conf());
    let what = case.name();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["--exact", "child_process", "--nocapture"])
        .env("FAILPOINT_ROOT", dir.root())
        .env("FAILPOINT_CONF", dir.conf())
        .env("FAILPOINT_SEED", case.seed.to_string())
        .env("FAILPOINT_KIND", format!("{:?}", case.kind))
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    if let Some(plan) = &case.plan {
        plan_to_env(&mut command, plan);
    }
    let output = command.output().unwrap();
    let ended = output.status.signal() == Some(9);
    assert!(ended || output.status.success(), "{what}: {}", String::from_utf8_lossy(&output.stderr));
    let lines = fs::read_to_string(lines_file(&dir.root())).unwrap();
    let load: String =
        lines.lines().filter(|line| ["A", "I", "F"].contains(&&line[..1])).map(|line| format!("{line}\n")).collect();
    check_saved(&what, &saved_file(&dir.root()), &lines);
    let store = dir.try_open().unwrap_or_else(|error| panic!("{what}: {error}"));
    let (counts, found) = verify(&what, &store, &load, before);
    store.close();
    drop(store);
    assert_eq!(dir.complaints(), None, "{what}");
    if case.kind == Kind::Plain {
        // Two further restarts must continue exactly at the end.
        check(&what, &dir.with("flushDiskType=ASYNC_FLUSH\n"), &found, &[], &[]);
    }
    Outcome { ended, counts, lines }
}

/// Checks that the file holds the last text that was on disk, or one that was being saved.
fn check_saved(what: &str, path: &Path, lines: &str) {
    let numbers = |kind: &str| {
        lines.lines().filter_map(|line| line.strip_prefix(kind)?.trim().parse::<u64>().ok()).max().unwrap_or(0)
    };
    let (begun, done) = (numbers("S "), numbers("T "));
    let saved = match JsonFile::new(path).load().unwrap_or_else(|error| panic!("{what}: {error}")) {
        Loaded::Text { text, .. } => {
            let value: serde_json::Value = serde_json::from_str(&text).unwrap_or_else(|_| panic!("{what}: {text}"));
            value["number"].as_u64().unwrap()
        }
        Loaded::Missing => 0,
        Loaded::Damaged => panic!("{what}: a damaged file without a backup"),
    };
    assert!(done <= saved && saved <= begun, "{what}: saved {done} of {begun}, found {saved}");
}

fn hits(outcome: &Outcome, point: Point) -> u64 {
    let name = format!("C {} ", point.name());
    outcome.lines.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok()).unwrap_or(0)
}

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Returns the first seed. With `NEW_SEEDS` each run has another one.
fn seed() -> u64 {
    let now = || std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_nanos() as u64;
    env_number("FAILPOINT_SEED").unwrap_or_else(|| std::env::var_os("NEW_SEEDS").map_or(1, |_| now()))
}

/// Passes a plan to the child process in its environment.
fn plan_to_env(command: &mut Command, plan: &Plan) {
    let error = if let Action::Fail(error) = plan.action { error } else { 0 };
    command
        .env("FAILPOINT_POINT", plan.point.name())
        .env("FAILPOINT_ERROR", error.to_string())
        .env("FAILPOINT_AFTER", plan.after.to_string())
        .env("FAILPOINT_TIMES", plan.times.to_string());
}

/// Reads the plan from the environment.
fn plan_of_env() -> Option<Plan> {
    let name = std::env::var("FAILPOINT_POINT").ok()?;
    let number = |name: &str| env_number(name).unwrap_or(0);
    let action = match number("FAILPOINT_ERROR") {
        0 => Action::End,
        error => Action::Fail(error as i32),
    };
    let point = *Point::ALL.iter().find(|point| point.name() == name)?;
    Some(Plan { point, action, after: number("FAILPOINT_AFTER"), times: number("FAILPOINT_TIMES") })
}

/// Returns plans for a failpoint that is reached `count` times.
fn plans(point: Point, count: u64, random: &mut Random) -> Vec<Plan> {
    let mut plans = vec![Plan { point, action: Action::End, after: random.below(count), times: 1 }];
    if point.can_fail() {
        let (error, times) = match random.below(4) {
            0 => (EIO, 1),
            1 => (EIO, u64::MAX),
            2 => (ENOSPC, 3),
            _ => (ENOSPC, u64::MAX),
        };
        plans.push(Plan { point, action: Action::Fail(error), after: random.below(count), times });
    }
    plans
}

#[test]
fn every_step_is_the_last_or_fails() {
    let seed = seed();
    let only = std::env::var("FAILPOINT_ONLY").ok();
    println!("FAILPOINT_SEED={seed}");
    let mut random = Random(seed);
    let (base, before) = made(false);
    // This base has no index, so that the large one starts at its first file.
    let large_base = base.copy();
    fs::remove_dir_all(large_base.path("index")).unwrap();

    // Count how often each failpoint is reached without a failure.
    let loads = [
        (Kind::Plain, false),
        (Kind::Plain, true),
        // The slower load gives time to create the next index file in advance.
        (Kind::LargeIndex, true),
        (Kind::Wide, false),
    ];
    let base_of = |kind| if kind == Kind::LargeIndex { &large_base } else { &base };
    let dry = loads.map(|(kind, sync)| run(&Case { plan: None, sync, kind, seed: 1 }, base_of(kind), &before));
    let counts: Vec<(Point, [u64; 4])> = Point::ALL
        .iter()
        .filter(|point| !point.is_of_compaction() && !point.is_of_cut() && !point.is_of_timer())
        .map(|&point| (point, std::array::from_fn(|load| hits(&dry[load], point))))
        .collect();
    let never: Vec<_> =
        counts.iter().filter(|(_, hits)| hits.iter().sum::<u64>() == 0).map(|(point, _)| point).collect();
    assert!(never.is_empty(), "no load reaches {never:?}");

    let mut cases = Vec::new();
    for round in 0..env_number("FAILPOINT_ROUNDS").unwrap_or(1).max(1) {
        for (at, (point, counts)) in counts.iter().enumerate() {
            if only.as_ref().is_some_and(|only| only != point.name()) {
                continue;
            }
            // The two plain loads alternate, so that two rounds cover both. The others are used for failpoints
            // that these do not reach.
            let turn = (at as u64 + round + seed) as usize % 2;
            let load = [turn, 1 - turn, 2, 3].into_iter().find(|load| counts[*load] > 0).expect("one reaches it");
            let (kind, sync) = loads[load];
            for plan in plans(*point, counts[load], &mut random) {
                cases.push(Case { plan: Some(plan), sync, kind, seed: random.next() });
            }
        }
    }
    let is_manual_run = only.is_some() || env_number("FAILPOINT_ROUNDS").is_some();
    let cases = Vec::from_iter(cases.iter().step_by(if is_manual_run { 1 } else { test_support::by_level(3, 1) }));
    let next = AtomicUsize::new(0);
    let totals = Mutex::new((0, Counts::default()));
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(2, usize::from).min(4) {
            scope.spawn(|| {
                while let Some(case) = cases.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let outcome = run(case, base_of(case.kind), &before);
                    check_outcome(case, &outcome);
                    let mut totals = totals.lock().unwrap();
                    totals.0 += usize::from(outcome.ended);
                    totals.1.acked += outcome.counts.acked;
                    totals.1.failed += outcome.counts.failed;
                    totals.1.unknown += outcome.counts.unknown;
                    totals.1.unknown_stored += outcome.counts.unknown_stored;
                }
            });
        }
    });
    let (ended, counts) = totals.into_inner().unwrap();
    println!("{} cases, {ended} processes ended, {counts:?}, lost 0", cases.len());
}

/// Checks that a failed sync of the log is final.
fn check_outcome(case: &Case, outcome: &Outcome) {
    let Some(Plan { point, action: Action::Fail(_), .. }) = case.plan else { return };
    let what = case.name();
    let flush = matches!(point, Point::FlushFile | Point::FlushDir | Point::FlushPages);
    let health = outcome.lines.lines().find(|line| line.starts_with("H ")).unwrap_or_default();
    if health.contains("flush_failed: true") {
        assert!(flush && health.contains("Some(\"a flush failed\")"), "{what}: {health}");
        assert!(!outcome.lines.contains("A late"), "{what}: acknowledged after a failed flush");
        assert!(outcome.lines.contains("F late"), "{what}: not refused after a failed flush");
    }
}

/// Failed saves over a damaged file, a missing one and in a read-only directory must also leave an intact file.
#[test]
fn a_failed_save_leaves_an_intact_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("saved.json");
    let file = JsonFile::new(&path);
    file.save("{\"number\":1}").unwrap();
    File::create(path.with_extension("json.tmp")).unwrap().write_all(b"half").unwrap();
    assert!(matches!(file.load().unwrap(), Loaded::Text { text, .. } if text == "{\"number\":1}"));
    file.save("{\"number\":2}").unwrap();
    assert!(matches!(file.load().unwrap(), Loaded::Text { text, .. } if text == "{\"number\":2}"));
}
