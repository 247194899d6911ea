//! The loads of one round: saturation, and then the search.

use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use admin::load::Load;

use super::search::highest_rate;
use super::testbed::{Step, Testbed};
use super::{Error, Options};
use crate::steady::results::{Metric, Outcome};
use crate::steady::statistics::MAX_COMPILER_PERCENT;
use crate::warm::Filler;

const MAX_SEND_P99_MS: f64 = 20.0;
const MAX_DELIVERY_P99_MS: f64 = 50.0;
/// A rate is tried so often if it meets a stall. A virtual disk stalls every few seconds under load, also for other programs.
const MAX_ATTEMPTS: usize = 3;
/// A load with a rate may have the sends of this time in flight, so only a send that is late anyway waits for a slot.
const IN_FLIGHT_TIME: Duration = Duration::from_millis(40);
/// The generator's own sign of saturation would also count its waits for the cores that it shares with the servers.
const MAX_CORES_PER_THREAD: f64 = 0.9;
/// A warm-up alternates between saturation and a share of that rate, because saturated cores starve a JIT compiler.
const WARM_UP_BURST: Duration = Duration::from_secs(2);
const WARM_UP_PACED: Duration = Duration::from_secs(8);
const WARM_UP_RATE_SHARE: f64 = 0.25;
/// With more sends in flight, a cold JVM would exceed its timeouts.
const WARM_UP_CONCURRENCY: usize = 256;
/// The saturated load reports each of these metrics under the second name.
const SATURATED_METRICS: [(Metric, Metric); 11] = [
    (Metric::Rate, Metric::SaturatedRate),
    (Metric::CpuUs, Metric::SaturatedCpuUs),
    (Metric::MasterCpuUs, Metric::SaturatedMasterCpuUs),
    (Metric::ReplicaCpuUs, Metric::SaturatedReplicaCpuUs),
    (Metric::MasterRate, Metric::SaturatedMasterRate),
    (Metric::SendP99Ms, Metric::SaturatedSendP99Ms),
    (Metric::DeliveryP99Ms, Metric::SaturatedDeliveryP99Ms),
    (Metric::ClientCpuUs, Metric::SaturatedClientCpuUs),
    (Metric::CompilerPercent, Metric::SaturatedCompilerPercent),
    (Metric::DiskBytes, Metric::SaturatedDiskBytes),
    (Metric::NetworkBytes, Metric::SaturatedNetworkBytes),
];

pub(super) fn warm_up<'a>(mut testbed: Testbed<'a>, filler: Option<&Filler>) -> Result<Testbed<'a>, Error> {
    filler.map(Filler::fill).transpose()?;
    let options = testbed.options;
    let duration = if testbed.server.is_jvm() { options.jvm_warm_up } else { options.warm_up };
    testbed.connect()?;
    let (end, mut rate) = (Instant::now() + duration, None);
    while let Some(left) = end.checked_duration_since(Instant::now()) {
        let duration = left.min(if rate.is_some() { WARM_UP_PACED } else { WARM_UP_BURST });
        rate = match testbed.run("warm-up", Load { duration, concurrency: WARM_UP_CONCURRENCY, rate }) {
            Ok(step) if rate.is_none() => NonZeroU32::new((step.metrics[&Metric::Rate] * WARM_UP_RATE_SHARE) as u32),
            Ok(_) => None,
            // A cold JVM may reject sends.
            Err(_) => testbed.connect().map(|_| None)?,
        };
    }
    Ok(testbed)
}

pub(super) fn run(testbed: &mut Testbed<'_>) -> Result<Outcome, Error> {
    let mut outcome = measure(testbed)?;
    let percentages = [Metric::CompilerPercent, Metric::SaturatedCompilerPercent].map(|it| outcome.metrics.get(&it));
    if percentages.into_iter().flatten().any(|percent| *percent > MAX_COMPILER_PERCENT) {
        outcome.warnings.push("the JVM was not warm; raise --jvm-warm-up".to_owned());
    }
    Ok(outcome)
}

fn measure(testbed: &mut Testbed<'_>) -> Result<Outcome, Error> {
    let (options, mut outcome) = (testbed.options, Outcome::default());
    let first = testbed.run("measurement", load(options, options.rate))?;
    let client_cores = first.metrics[&Metric::ClientCpuUs] * first.metrics[&Metric::Rate] / 1e6;
    if client_cores > MAX_CORES_PER_THREAD * f64::from(options.threads.get()) {
        outcome.warnings.push("the load generator was saturated; raise --threads".to_owned());
    }
    if options.rate.is_some() {
        outcome.warnings.extend((!is_sustained(&first)).then(|| "the rate was not sustained".to_owned()));
        return Ok(Outcome { metrics: first.metrics, ..outcome });
    }
    let best = highest_rate(first.metrics[&Metric::Rate], options.steps, |rate| {
        let attempt = |_| {
            let step = testbed.run("search", load(options, Some(rate)));
            step.map_err(|error| outcome.warnings.push(format!("at {rate}/s: {error}"))).ok()
        };
        (0..MAX_ATTEMPTS).map_while(attempt).find(|step| !has_stalled(step)).filter(is_sustained)
    });
    if let Some(best) = best {
        outcome.metrics = best.metrics;
    } else if options.steps > 0 {
        // This round counts as zero, because leaving it out would raise the median.
        outcome.metrics.insert(Metric::Rate, 0.0);
        outcome.warnings.push("no rate of the search met the latency limits".to_owned());
    }
    outcome.metrics.extend(SATURATED_METRICS.iter().filter_map(|(from, to)| Some((*to, *first.metrics.get(from)?))));
    Ok(outcome)
}

fn load(options: &Options, rate: Option<NonZeroU32>) -> Load {
    let needed = rate.map_or(0, |rate| (f64::from(rate.get()) * IN_FLIGHT_TIME.as_secs_f64()) as u16);
    Load { duration: options.step, concurrency: needed.max(options.concurrency.get()).into(), rate }
}

fn is_sustained(step: &Step) -> bool {
    step.unsent == 0
        && step.metrics[&Metric::SendP99Ms] < MAX_SEND_P99_MS
        && step.metrics[&Metric::DeliveryP99Ms] < MAX_DELIVERY_P99_MS
}

/// Whether most sends were fast, and a few were far too slow. An overloaded server delays most of them.
fn has_stalled(step: &Step) -> bool {
    step.metrics[&Metric::SendP50Ms] < MAX_SEND_P99_MS / 2.0 && step.metrics[&Metric::SendP99Ms] > 2.0 * MAX_SEND_P99_MS
}
