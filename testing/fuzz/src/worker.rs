//! The worker process, which reads the inputs of one target.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::measure::{self, Cost};
use crate::mutate::mutate;
use crate::pool::Pool;
use crate::targets::{Outcome, Target};

/// Time after which an input counts as hanging, longer than the wait for an answer. Endless work ends by its CPU time.
const HANG: Duration = Duration::from_secs(120);
/// Maximum CPU time of an input.
const MAX_CPU_TIME: Duration = Duration::from_secs(5);

/// The highest costs so far.
#[derive(Default)]
struct Worst {
    inputs: u64,
    /// Allocated bytes, and the length of the input.
    bytes: (usize, usize),
    /// CPU time, and the length of the input.
    time: (Duration, usize),
}

impl Worst {
    fn add(&mut self, len: usize, cost: Cost) {
        self.inputs += 1;
        // Short inputs are rated as longer ones, because an error text alone exceeds their length.
        let ratio = |(bytes, len): (usize, usize)| bytes as f64 / len.max(64) as f64;
        if ratio((cost.bytes, len)) > ratio(self.bytes) {
            self.bytes = (cost.bytes, len);
        }
        if cost.time > self.time.0 {
            self.time = (cost.time, len);
        }
    }
}

/// Reads recorded inputs, then changed ones until `time` is over. Each input is first written to `current`. A
/// failure ends the process; otherwise a summary is printed.
pub(crate) fn run(target: &Target, time: Duration, current: &Path) {
    // The gate sets a seed: it fails for what a change breaks, not for what chance finds.
    let seed = std::env::var("FUZZ_SEED").ok().and_then(|seed| seed.parse().ok());
    let mut random = seed.map_or_else(fastrand::Rng::new, fastrand::Rng::with_seed);
    let seeds = target.inputs();
    let file = File::create(current).expect("the file of the current input");
    let running = watch();
    let mut read = (target.start)();
    measure::limit_memory();
    let mut worst = Worst::default();
    let mut run = |input: &[u8]| {
        file.write_all_at(input, 0)
            .and_then(|()| file.set_len(input.len() as u64))
            .expect("the current input is written");
        running.fetch_add(1, Ordering::Relaxed);
        let (outcome, cost) = check(target, &mut read, input);
        worst.add(input.len(), cost);
        (outcome, cost)
    };
    let end = Instant::now() + time;
    let mut pool = Pool::new(seeds.clone());
    for input in &seeds {
        let (outcome, cost) = run(input);
        pool.add(input, &outcome, cost, &mut random);
    }
    let mut input = Vec::new();
    while Instant::now() < end {
        input.clear();
        input.extend_from_slice(pool.pick(&mut random));
        mutate(&mut input, pool.pick(&mut random), target.tokens, &mut random);
        let (outcome, cost) = run(&input);
        pool.add(&input, &outcome, cost, &mut random);
    }
    let Worst { inputs, bytes, time } = worst;
    println!(
        "{inputs:>9} inputs; most memory: {:.0} bytes a byte ({} for {}); most time: {:.1} ms ({} bytes)",
        bytes.0 as f64 / bytes.1.max(64) as f64,
        bytes.0,
        bytes.1,
        time.0.as_secs_f64() * 1000.0,
        time.1
    );
}

/// Reads files once and prints the results.
pub(crate) fn repeat(target: &Target, files: &[PathBuf]) -> Result<(), String> {
    let mut read = (target.start)();
    let _running = watch();
    measure::limit_memory();
    for file in files {
        let input = std::fs::read(file).map_err(|error| format!("{}: {error}", file.display()))?;
        let (outcome, cost) = check(target, &mut read, &input);
        println!("{}: {} bytes, {cost:?}, {outcome:?}", file.display(), input.len());
    }
    Ok(())
}

/// Reads an input; panics if it costs too much.
fn check(target: &Target, read: &mut dyn FnMut(&[u8]) -> Outcome, input: &[u8]) -> (Outcome, Cost) {
    let (outcome, cost) = measure::cost_of(|| read(input));
    let allowed = target.fixed + target.per_byte * input.len();
    assert!(
        cost.bytes <= allowed,
        "{} bytes allocated for {} bytes of input, {allowed} are allowed",
        cost.bytes,
        input.len()
    );
    assert!(cost.time <= MAX_CPU_TIME, "{:?} for {} bytes of input", cost.time, input.len());
    (outcome, cost)
}

/// Starts a thread that ends the process if the returned counter stays the same for too long.
fn watch() -> Arc<AtomicU64> {
    let running = Arc::new(AtomicU64::new(0));
    let watched = running.clone();
    std::thread::spawn(move || {
        let mut last = (0, Instant::now());
        loop {
            std::thread::sleep(Duration::from_millis(500));
            let now = watched.load(Ordering::Relaxed);
            if now != last.0 {
                last = (now, Instant::now());
            } else if last.1.elapsed() > HANG {
                eprintln!("the input hangs: it takes longer than {HANG:?}");
                std::process::abort();
            }
        }
    });
    running
}
