//! The warm-up and the load of one round.

use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use admin::load::Load;

use super::testbed::Testbed;
use super::{Error, Options};
use crate::steady::results::{Metric, Outcome};
use crate::steady::statistics::MAX_COMPILER_PERCENT;
use crate::warm::Filler;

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
    let options = testbed.options;
    let step = testbed.run("measurement", load(options))?;
    let mut warnings = Vec::new();
    let client_cores = step.metrics[&Metric::ClientCpuUs] * step.metrics[&Metric::Rate] / 1e6;
    if client_cores > MAX_CORES_PER_THREAD * f64::from(options.threads.get()) {
        warnings.push("the load generator was saturated; raise --threads".to_owned());
    }
    if step.unsent > 0 {
        warnings.push("the rate was not sustained".to_owned());
    }
    if step.metrics.get(&Metric::CompilerPercent).is_some_and(|percent| *percent > MAX_COMPILER_PERCENT) {
        warnings.push("the JVM was not warm; raise --jvm-warm-up".to_owned());
    }
    Ok(Outcome { metrics: step.metrics, warnings, ..Outcome::default() })
}

fn load(options: &Options) -> Load {
    let rate = options.rate;
    let needed = rate.map_or(0, |rate| (f64::from(rate.get()) * IN_FLIGHT_TIME.as_secs_f64()) as u16);
    Load { duration: options.step, concurrency: needed.max(options.concurrency.get()).into(), rate }
}
