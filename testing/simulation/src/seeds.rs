//! Runs a simulation with many seeds, on all processors.

use std::ops::Range;
use std::panic::catch_unwind;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// How often something happened in the runs, by its name.
#[derive(Debug, Default)]
pub(crate) struct Counts(Vec<(&'static str, u64)>);

impl Counts {
    /// Begins to count. Many runs in which one of these never happens test nothing.
    pub(crate) fn of(names: &[&'static str]) -> Counts {
        Counts(names.iter().map(|name| (*name, 0)).collect())
    }

    pub(crate) fn add(&mut self, name: &'static str, count: u64) {
        match self.0.iter_mut().find(|(known, _)| *known == name) {
            Some((_, total)) => *total += count,
            None => self.0.push((name, count)),
        }
    }
}

/// A simulation.
pub(crate) struct Simulation {
    pub(crate) name: &'static str,
    /// The number of seeds, unless the command line has another one.
    pub(crate) seeds: u64,
    /// Runs a seed, and tells what happens if `tells`. Panics if an invariant is broken.
    pub(crate) run: fn(seed: u64, tells: bool) -> Counts,
}

/// Runs all seeds and returns whether they passed. Ends soon after the first failures.
pub(crate) fn run(simulation: &Simulation, seeds: Range<u64>) -> bool {
    /// The number of failures that are worth reading.
    const ENOUGH: usize = 5;
    let start = Instant::now();
    let tells = seeds.end - seeds.start == 1;
    let next = AtomicU64::new(seeds.start);
    let (totals, failed) = (Mutex::new(Counts::default()), Mutex::new(Vec::new()));
    let work = || {
        let mut counts = Counts::default();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end || failed.lock().unwrap().len() >= ENOUGH {
                break;
            }
            match catch_unwind(|| (simulation.run)(seed, tells)) {
                Ok(run) => run.0.into_iter().for_each(|(name, count)| counts.add(name, count)),
                Err(_) => {
                    eprintln!("`cargo xtask simulate {} --seed {seed}` repeats this\n", simulation.name);
                    failed.lock().unwrap().push(seed);
                }
            }
        }
        let mut totals = totals.lock().unwrap();
        counts.0.into_iter().for_each(|(name, count)| totals.add(name, count));
    };
    std::thread::scope(|scope| {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        (0..threads).for_each(|_| _ = scope.spawn(work));
    });
    let (totals, mut failed) = (totals.into_inner().unwrap().0, failed.into_inner().unwrap());
    let counts: Vec<String> = totals.iter().map(|(name, count)| format!("{count} {name}")).collect();
    println!("{}: seeds {seeds:?} in {:.1} s: {}", simulation.name, start.elapsed().as_secs_f64(), counts.join(", "));
    failed.sort_unstable();
    if !failed.is_empty() {
        println!("{}: seeds {failed:?} have failed", simulation.name);
    }
    let idle = seeds.end - seeds.start >= 100 && totals.iter().any(|(_, count)| *count == 0);
    if idle {
        println!("{}: one of these never happens", simulation.name);
    }
    failed.is_empty() && !idle
}
