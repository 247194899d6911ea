//! The loads of one round: saturation, and then the search.

use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use admin::load::{Limit, Load};

use super::search::highest_rate;
use super::testbed::{Step, Testbed};
use super::{Error, Options};
use crate::steady::results::{Metric, Outcome};
use crate::steady::statistics::MAX_COMPILER_PERCENT;
use crate::warm::Filler;

const MAX_SEND_P99_MS: f64 = 20.0;
const MAX_DELIVERY_P99_MS: f64 = 50.0;
/// A load with a rate may have the sends of this time in flight, so only a send that is late anyway waits for a slot.
const IN_FLIGHT_TIME: Duration = Duration::from_millis(40);
const WARM_UP_STEP: Duration = Duration::from_secs(10);
/// The saturated load reports each of these metrics under the second name.
const SATURATED_METRICS: [(Metric, Metric); 9] = [
    (Metric::Rate, Metric::SaturatedRate),
    (Metric::CpuUs, Metric::SaturatedCpuUs),
    (Metric::MasterCpuUs, Metric::SaturatedMasterCpuUs),
    (Metric::ReplicaCpuUs, Metric::SaturatedReplicaCpuUs),
    (Metric::MasterRate, Metric::SaturatedMasterRate),
    (Metric::SendP99Ms, Metric::SaturatedSendP99Ms),
    (Metric::DeliveryP99Ms, Metric::SaturatedDeliveryP99Ms),
    (Metric::ClientCpuUs, Metric::SaturatedClientCpuUs),
    (Metric::CompilerPercent, Metric::SaturatedCompilerPercent),
];

pub(super) fn warm_up<'a>(mut testbed: Testbed<'a>, filler: Option<&Filler>) -> Result<Testbed<'a>, Error> {
    filler.map(Filler::fill).transpose()?;
    let options = testbed.options;
    let duration = if testbed.server.is_jvm() { options.jvm_warm_up } else { options.warm_up };
    testbed.connect()?;
    let end = Instant::now() + duration;
    while let Some(left) = end.checked_duration_since(Instant::now()) {
        let load = Load { duration: left.min(WARM_UP_STEP), ..load(options, options.rate) };
        // A cold JVM may reject sends.
        if testbed.run("warm-up", load).is_err() {
            testbed.connect()?;
        }
    }
    Ok(testbed)
}

pub(super) fn run(testbed: &mut Testbed<'_>) -> Result<Outcome, Error> {
    let (options, mut outcome) = (testbed.options, Outcome::default());
    let first = testbed.run("measurement", load(options, options.rate))?;
    if first.metrics.get(&Metric::CompilerPercent).is_some_and(|percent| *percent > MAX_COMPILER_PERCENT) {
        outcome.warnings.push("the JVM was not warm; raise --jvm-warm-up".to_owned());
    }
    if first.limits.contains(&Limit::Threads) {
        outcome.warnings.push("a thread of the load generator was saturated".to_owned());
    }
    if options.rate.is_some() {
        outcome.warnings.extend((!is_sustained(&first)).then(|| "the rate was not sustained".to_owned()));
        return Ok(Outcome { metrics: first.metrics, ..outcome });
    }
    let best = highest_rate(first.metrics[&Metric::Rate], options.steps, |rate| {
        let step = testbed.run("search", load(options, Some(rate)));
        step.map_err(|error| outcome.warnings.push(format!("at {rate}/s: {error}"))).ok().filter(is_sustained)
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
