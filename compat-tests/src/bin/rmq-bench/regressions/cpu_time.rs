//! Compares the CPU time per message of two brokers.
//!
//! The speed of a shared machine changes by a fifth within seconds. So both brokers run at the same time, and get their
//! load in short alternating slices.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::broker::{Broker, HotPath};
use super::{Cost, Error, optional};
use crate::figures::Usage;

/// More than the processor's caches hold, and than one consumer group pops in a round.
const BACKLOG_MESSAGES_PER_QUEUE: u32 = 250_000;
const WARM_UP_DURATION: Duration = Duration::from_millis(500);
const SLICE_DURATION: Duration = Duration::from_millis(200);
const SLICES_PER_BROKER: usize = 8;
/// Longer than the default flush interval, so that a load pays for its own flush and the next one does not.
const FLUSH_DELAY: Duration = Duration::from_millis(600);

/// Returns the nanoseconds per message of each path, measured with new brokers.
pub(super) fn measure(baseline: &Path, current: &Path, paths: &[&HotPath]) -> Result<Vec<Cost>, Error> {
    let baseline = Broker::start("baseline", Command::new(baseline), paths, BACKLOG_MESSAGES_PER_QUEUE)?;
    let current = Broker::start("current", Command::new(current), paths, BACKLOG_MESSAGES_PER_QUEUE)?;
    let cost = |path: &&HotPath| {
        let baseline = optional(path, baseline.warm_up(path, WARM_UP_DURATION)).map(|()| &baseline);
        current.warm_up(path, WARM_UP_DURATION)?;
        let brokers: Vec<&Broker> = [&current].into_iter().chain(baseline).collect();
        let costs = alternate(&brokers, path)?;
        Ok(Cost { current: costs[0], baseline: costs.get(1).copied() })
    };
    paths.iter().map(cost).collect()
}

fn alternate(brokers: &[&Broker], path: &HotPath) -> Result<Vec<f64>, Error> {
    let cpu_seconds = |broker: &&Broker| Usage::of(broker.pid()).cpu;
    std::thread::sleep(FLUSH_DELAY);
    let before: Vec<f64> = brokers.iter().map(cpu_seconds).collect();
    let mut messages = vec![0.0; brokers.len()];
    for _ in 0..SLICES_PER_BROKER {
        for (broker, messages) in brokers.iter().zip(&mut messages) {
            *messages += broker.run(path, SLICE_DURATION)?;
        }
    }
    std::thread::sleep(FLUSH_DELAY);
    let used = brokers.iter().map(cpu_seconds).zip(before).map(|(after, before)| after - before);
    Ok(used.zip(messages).map(|(seconds, messages)| seconds * 1e9 / messages).collect())
}
