//! `cargo xtask stress`: repeats tests on an overloaded machine, with the injected delays of `workers::delay`.
//!
//! Several rounds run at the same time. Each round has its own seed, and the next partition of the selected tests.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::cargo::{output, target};
use crate::level::Level;
use crate::{conda, nextest, panics, skips, steps};

/// A round always runs to its end, so it must be short.
const TESTS_PER_ROUND: usize = 20;
const COPIES_PER_PROCESSOR: usize = 4;

struct StressOptions {
    duration: Duration,
    copies: usize,
    /// Every round has this seed instead of a new one.
    seed: Option<u64>,
    level: Level,
    /// These arguments select the tests in nextest.
    filter: Vec<String>,
}

impl StressOptions {
    fn parse(arguments: &[String]) -> Result<StressOptions, String> {
        let copies = std::thread::available_parallelism().map_or(1, usize::from) * COPIES_PER_PROCESSOR;
        let duration = Duration::from_secs(300);
        let mut options = StressOptions { duration, copies, seed: None, level: Level::Default, filter: Vec::new() };
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            let mut number = || {
                let number = arguments.next().and_then(|value| value.parse::<u64>().ok());
                number.filter(|number| *number > 0).ok_or(format!("{argument} needs a whole number above 0"))
            };
            match argument.as_str() {
                "--minutes" => options.duration = Duration::from_secs(number()?.saturating_mul(60)),
                "--copies" => options.copies = number()? as usize,
                "--seed" => options.seed = Some(number()?),
                "--full" => options.level = Level::Full,
                "--help" | "-h" => return Err("`cargo xtask` lists the options of stress".to_owned()),
                _ => options.filter.push(argument.clone()),
            }
        }
        Ok(options)
    }
}

#[derive(Default)]
struct RunCounts {
    runs: usize,
    failures: usize,
}

struct StressRun {
    options: StressOptions,
    start: Instant,
    log_dir: PathBuf,
    partitions: u64,
    next_round: AtomicU64,
    counts: Mutex<BTreeMap<String, RunCounts>>,
}

/// Runs the task, and returns whether every run has passed.
pub(crate) fn run(arguments: &[String]) -> Result<bool, String> {
    let options = StressOptions::parse(arguments)?;
    conda::NEXTEST.provide()?;
    steps::binaries(&[])?;
    nextest::build(options.level)?;
    let list = output(nextest::command("list", options.level).arg("--message-format=oneline").args(&options.filter))?;
    let tests = list.lines().count();
    if tests == 0 {
        return Err(format!("no test matches {}; slow tests need --full", options.filter.join(" ")));
    }
    let log_dir = target().join("stress");
    fs::create_dir_all(&log_dir).map_err(|error| format!("{}: {error}", log_dir.display()))?;
    skips::take();
    println!("Repeating {tests} tests for {:?}, {} at a time.", options.duration, options.copies);
    let stress = StressRun {
        options,
        start: Instant::now(),
        log_dir,
        partitions: tests.div_ceil(TESTS_PER_ROUND) as u64,
        next_round: AtomicU64::new(1 + RandomState::new().hash_one(()) % 1_000_000_000),
        counts: Mutex::default(),
    };
    std::thread::scope(|scope| {
        let copies: Vec<_> = (0..stress.options.copies).map(|_| scope.spawn(|| stress.run_rounds())).collect();
        copies.into_iter().try_for_each(|copy| copy.join().expect("a round does not panic"))
    })?;
    let mut counts = Vec::from_iter(stress.counts.into_inner().expect("a round does not panic"));
    counts.sort_by_key(|(_, counts)| counts.failures);
    println!("\nfailures     runs  test");
    counts.iter().for_each(|(name, counts)| println!("{:>8} {:>8}  {name}", counts.failures, counts.runs));
    skips::print(&skips::take());
    let runs: usize = counts.iter().map(|(_, counts)| counts.runs).sum();
    let failures: usize = counts.iter().map(|(_, counts)| counts.failures).sum();
    println!("\n{failures} of {runs} runs failed; {} of {tests} tests ran.", counts.len());
    Ok(failures == 0)
}

impl StressRun {
    fn run_rounds(&self) -> Result<(), String> {
        while self.start.elapsed() < self.options.duration {
            self.run_round(self.next_round.fetch_add(1, Ordering::Relaxed))?;
        }
        Ok(())
    }

    /// Keeps the output of the round only if a test fails.
    fn run_round(&self, round: u64) -> Result<(), String> {
        let seed = self.options.seed.unwrap_or(round);
        let path = self.log_dir.join(format!("seed-{seed}-round-{round}.log"));
        let failed = |error: std::io::Error| format!("{}: {error}", path.display());
        let mut command = nextest::command("run", self.options.level);
        command.args(["--test-threads=1", "--no-tests=pass", "--status-level=pass", "--partition"]);
        command.arg(format!("hash:{}/{}", 1 + round % self.partitions, self.partitions)).args(&self.options.filter);
        command.env("FERROMQ_DELAY_SEED", seed.to_string()).stderr(File::create(&path).map_err(failed)?);
        let status = command.status().map_err(failed)?;
        let log = String::from_utf8_lossy(&fs::read(&path).map_err(failed)?).into_owned();
        let mut counts = self.counts.lock().expect("a round does not panic");
        for run in nextest::test_runs(&log) {
            let counts = counts.entry(run.name.to_owned()).or_default();
            counts.runs += 1;
            if !run.has_passed {
                counts.failures += 1;
                println!("FAILED after {} s with --seed {seed}: {}", self.start.elapsed().as_secs(), run.name);
            }
        }
        if status.success() {
            return fs::remove_file(&path).map_err(failed);
        }
        if nextest::test_runs(&log).all(|run| run.has_passed) {
            return Err(format!("nextest has failed with {status}:\n{log}"));
        }
        println!("{}The whole output is in {}\n", panics::excerpt(&log), path.display());
        Ok(())
    }
}
