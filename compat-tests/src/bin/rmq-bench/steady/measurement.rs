//! One load on one server: startup, warm-up, and the measured phase.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use compat_tests::harness::disk::{DeviceCounters, Disk};

use super::client::{LoadClient, Purpose};
use super::deployment::Deployment;
use super::loads::{BODY_BYTES, Contender, Load, Variant};
use super::results::{CHART_PERMILLES, Metric, Outcome};
use super::statistics::{StepCost, is_level};
use super::{Error, Options, maintenance};
use crate::figures::{CompilerUsage, Usage, median};
use crate::summary::rounded;
use crate::warm::Filler;

/// One second at this rate reaches every queue.
const PROBE_RATE: u32 = 50;
const READY_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) fn run(
    load: &Load,
    server: Contender,
    options: &Options,
    work: &Path,
    filler: Option<&Filler>,
) -> Result<Outcome, Error> {
    let deployment = Deployment::start(load, server, options, work)?;
    filler.map(Filler::fill).transpose()?;
    eprintln!("  process ids: {:?}", deployment.pids);
    let mut measurement =
        Measurement { client: LoadClient::start(load, server, &deployment.nodes.address()), deployment, load, options };
    measurement.wait_until_ready()?;
    let costs = measurement.warm_up(server)?;
    let mut outcome = match load.variant {
        Variant::Maintenance => measurement.phase_with_maintenance(&work.join("backup"))?,
        _ => measurement.phase(options.duration, Purpose::Measurement)?,
    };
    outcome.metrics.insert(Metric::WarmUpSeconds, costs.len() as f64 * options.step.as_secs_f64());
    if server.is_jvm() && !is_level(&costs) {
        outcome.warnings.push("the JVM was not warm at the end of the warm-up".to_owned());
    }
    if outcome.metrics.get(&Metric::FailedSends).is_some_and(|count| *count > 0.0) {
        test_support::print_log_end("the client", &measurement.client.process.log());
    }
    Ok(outcome)
}

struct Measurement<'a> {
    client: LoadClient,
    deployment: Deployment,
    load: &'a Load,
    options: &'a Options,
}

/// The counters at one moment.
struct Snapshot {
    server_cpu_seconds: f64,
    compiler: CompilerUsage,
    client_cpu_seconds: f64,
    devices: Vec<DeviceCounters>,
}

impl Measurement<'_> {
    /// Waits until all groups receive from all queues.
    fn wait_until_ready(&mut self) -> Result<(), Error> {
        let start = Instant::now();
        while start.elapsed() < READY_TIMEOUT {
            self.deployment.check_free_space()?;
            self.client.send(PROBE_RATE, Duration::from_secs(1), Purpose::WarmUp)?;
            if self.client.latencies()?.iter().all(|it| it.missing == 0) && !self.deployment.nodes.is_degraded() {
                return Ok(());
            }
        }
        Err(format!("messages or replicas are missing after {READY_TIMEOUT:?}:\n{}", self.client.process.log()).into())
    }

    /// Returns the cost of each step.
    fn warm_up(&mut self, server: Contender) -> Result<Vec<StepCost>, Error> {
        let Options { warm_up, max_warm_up, step, .. } = *self.options;
        let (mut costs, mut elapsed) = (Vec::new(), Duration::ZERO);
        while elapsed < warm_up || (server.is_jvm() && !is_level(&costs) && elapsed < max_warm_up) {
            let metrics = self.phase(step, Purpose::WarmUp)?.metrics;
            costs.push(StepCost {
                cpu_us: metrics[&Metric::CpuUs],
                compiler_percent: metrics[&Metric::CompilerPercent],
            });
            elapsed += step;
        }
        Ok(costs)
    }

    fn phase_with_maintenance(&mut self, backup: &Path) -> Result<Outcome, Error> {
        let (store, duration) = (self.deployment.disks[0].path().join("store"), self.options.duration);
        std::thread::scope(|scope| {
            let maintenance = scope.spawn(|| maintenance::run(&store, backup, duration));
            let mut outcome = self.phase(duration, Purpose::Measurement)?;
            let result = maintenance.join().map_err(|_| "the maintenance thread has panicked")?;
            outcome.warnings.extend(result.err().map(|error| error.to_string()));
            Ok(outcome)
        })
    }

    fn phase(&mut self, duration: Duration, purpose: Purpose) -> Result<Outcome, Error> {
        let (rate, before) = (self.load.rate, self.snapshot()?);
        let backlog_messages = f64::from(self.client.send(rate, duration, purpose)?);
        let after = self.snapshot()?;
        let [sends, deliveries] = self.client.latencies()?;
        self.deployment.check_free_space()?;

        let seconds = duration.as_secs_f64();
        let messages = f64::from(rate) * seconds;
        let per_device = |counter: fn(&DeviceCounters) -> u64| {
            let [before, after] = [&before, &after].map(|it| it.devices.iter().map(counter).sum::<u64>());
            (after - before) as f64 / self.load.brokers() as f64
        };
        let windows: Vec<_> = sends.window_p99s(rate).into_iter().map(millis).collect();
        let worst_window = windows.iter().copied().fold(0.0, f64::max);
        let cpu_seconds = after.server_cpu_seconds - before.server_cpu_seconds;
        let compiler_seconds = after.compiler.cpu_seconds_since(&before.compiler);
        let mut metrics = BTreeMap::from([
            (Metric::Rate, f64::from(rate)),
            (Metric::CpuUs, cpu_seconds * 1e6 / messages),
            (Metric::CompilerPercent, compiler_seconds * 100.0 / cpu_seconds.max(f64::EPSILON)),
            (Metric::ClientCpuUs, (after.client_cpu_seconds - before.client_cpu_seconds) * 1e6 / messages),
            (Metric::SendP50Ms, millis(sends.percentile(500))),
            (Metric::SendP90Ms, millis(sends.percentile(900))),
            (Metric::SendP99Ms, millis(sends.percentile(990))),
            (Metric::SendP999Ms, millis(sends.percentile(999))),
            (Metric::WorstWindowMs, worst_window),
            (Metric::WorstWindowRatio, worst_window / median(windows.clone())),
            (Metric::DeliveryP50Ms, millis(deliveries.percentile(500))),
            (Metric::DeliveryP99Ms, millis(deliveries.percentile(990))),
            (Metric::DeliveryP999Ms, millis(deliveries.percentile(999))),
            (Metric::WriteAmplification, per_device(|it| it.written_bytes) / messages / BODY_BYTES as f64),
            (Metric::FlushRate, per_device(|it| it.flushes) / seconds),
            (Metric::FailedSends, sends.missing as f64),
            (Metric::MissingDeliveries, deliveries.missing as f64),
        ]);
        let mut warnings = Vec::new();
        if sends.missing + deliveries.missing > 0 {
            warnings.push(format!("{} sends failed, and {} deliveries are missing", sends.missing, deliveries.missing));
        }
        warnings.extend(self.deployment.nodes.is_degraded().then(|| "a replica was not in sync".to_owned()));
        if self.load.variant == Variant::ColdBacklog {
            let amplification = per_device(|it| it.read_bytes) / backlog_messages.max(1.0) / BODY_BYTES as f64;
            metrics.extend([
                (Metric::BacklogRate, backlog_messages / seconds),
                (Metric::ReadAmplification, amplification),
            ]);
            warnings.extend((amplification < 1.0).then(|| "a part of the backlog came from the page cache".to_owned()));
        }
        let [cpu, jit, p99] =
            [Metric::CpuUs, Metric::CompilerPercent, Metric::SendP99Ms].map(|it| rounded(metrics[&it]));
        eprintln!("  {purpose:?} at {rate}/s: {cpu} µs of CPU ({jit} % in the JIT compiler), send p99 {p99} ms");
        let send_ms_by_permille = CHART_PERMILLES.map(|permille| (permille, millis(sends.percentile(permille)))).into();
        Ok(Outcome { metrics, send_ms_by_permille, window_p99_ms: windows, warnings })
    }

    fn snapshot(&self) -> Result<Snapshot, Error> {
        Ok(Snapshot {
            server_cpu_seconds: self.deployment.pids.iter().map(|pid| Usage::of(*pid).cpu).sum(),
            compiler: CompilerUsage::of(&self.deployment.pids),
            client_cpu_seconds: Usage::of(self.client.process.pid()).cpu,
            devices: self.deployment.disks.iter().map(Disk::counters).collect::<Result<_, _>>()?,
        })
    }
}

fn millis(duration: Duration) -> f64 {
    duration.as_micros() as f64 / 1e3
}
