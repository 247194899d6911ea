//! The contents of `results.json`, from which the tables and the chart are generated.

use std::collections::BTreeMap;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::Error;
use super::loads::{Contender, LOADS, Load};
use crate::hardware::hardware;
use crate::summary::Figure;

const RESULTS_FILE: &str = "results.json";
pub(super) const CHART_PERMILLES: [usize; 9] = [500, 750, 900, 950, 980, 990, 995, 998, 999];

#[derive(Serialize, Deserialize)]
pub(crate) struct Results {
    /// Each run with `--append` adds a line.
    pub(super) command: String,
    pub(super) hardware: String,
    pub(super) runs: Vec<Run>,
    /// The measurements that have no result, each with its reason.
    pub(crate) errors: Vec<String>,
}

/// One round of a load on a server.
#[derive(Serialize, Deserialize)]
pub(crate) struct Run {
    pub(super) load: String,
    pub(super) server: Contender,
    pub(super) round: u32,
    pub(super) outcome: Outcome,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub(crate) metrics: BTreeMap<Metric, f64>,
    pub(crate) send_ms_by_permille: BTreeMap<usize, f64>,
    /// The index is the second in which a window begins, so the list shows when a stall happened.
    pub(crate) window_p99_ms: Vec<f64>,
    pub(crate) warnings: Vec<String>,
}

/// The rows of a load's table, in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Metric {
    Rate,
    CpuUs,
    MasterCpuUs,
    ReplicaCpuUs,
    MasterRate,
    SendP50Ms,
    SendP90Ms,
    SendP99Ms,
    SendP999Ms,
    WorstWindowMs,
    WorstWindowRatio,
    DeliveryP50Ms,
    DeliveryP99Ms,
    DeliveryP999Ms,
    WriteAmplification,
    FlushRate,
    BacklogRate,
    ReadAmplification,
    FailedSends,
    MissingDeliveries,
    CompilerPercent,
    ClientCpuUs,
    DiskBytes,
    NetworkBytes,
    WarmUpSeconds,
}

impl Metric {
    pub(super) fn label(self) -> &'static str {
        match self {
            Metric::Rate => "messages/s",
            Metric::CpuUs => "CPU µs per message",
            Metric::MasterCpuUs => "the master's CPU µs per message",
            Metric::ReplicaCpuUs => "each replica's CPU µs per message",
            Metric::MasterRate => "messages per CPU second of the master",
            Metric::SendP50Ms => "send p50, ms",
            Metric::SendP90Ms => "send p90, ms",
            Metric::SendP99Ms => "send p99, ms",
            Metric::SendP999Ms => "send p99.9, ms",
            Metric::WorstWindowMs => "worst send p99 of any 5 s, ms",
            Metric::WorstWindowRatio => "the same over the median p99 of 5 s",
            Metric::DeliveryP50Ms => "end-to-end p50, ms",
            Metric::DeliveryP99Ms => "end-to-end p99, ms",
            Metric::DeliveryP999Ms => "end-to-end p99.9, ms",
            Metric::WriteAmplification => "bytes written to a device per body byte",
            Metric::FlushRate => "flushes/s of a device",
            Metric::BacklogRate => "messages/s from the backlog",
            Metric::ReadAmplification => "bytes read from the device per body byte of the backlog",
            Metric::FailedSends => "failed sends",
            Metric::MissingDeliveries => "missing deliveries",
            Metric::CompilerPercent => "the JIT compiler's share of the CPU time, %",
            Metric::ClientCpuUs => "the client's CPU µs per message",
            Metric::DiskBytes => "the master's disk writes, bytes per message",
            Metric::NetworkBytes => "network traffic, bytes per message",
            Metric::WarmUpSeconds => "warm-up, s",
        }
    }
}

impl Results {
    pub(crate) fn new() -> Result<Results, Error> {
        let command = format!("cargo xtask bench {}", Vec::from_iter(std::env::args().skip(1)).join(" "));
        Ok(Results { command, hardware: hardware()?, runs: Vec::new(), errors: Vec::new() })
    }

    pub(crate) fn read(directory: &Path) -> Result<Results, Error> {
        let file = directory.join(RESULTS_FILE);
        let json = fs::read(&file).map_err(|error| format!("{}: {error}", file.display()))?;
        Ok(serde_json::from_slice(&json)?)
    }

    pub(crate) fn save(&self, directory: &Path) -> Result<(), Error> {
        Ok(fs::write(directory.join(RESULTS_FILE), serde_json::to_string_pretty(self)?)?)
    }

    /// Runs a measurement, and adds its outcome or its error.
    pub(crate) fn measure(
        &mut self,
        round: u32,
        load: &Load,
        server: Contender,
        measurement: impl FnOnce() -> Result<Outcome, Error>,
    ) {
        let title = format!("round {round}, {}, {}", load.name, server.name());
        eprintln!("{title}");
        // The fixtures panic if a server fails, which must not cost the remaining hours of measurements.
        match catch_unwind(AssertUnwindSafe(measurement))
            .unwrap_or_else(|_| Err("a server or the client has failed".into()))
        {
            Ok(outcome) => {
                outcome.warnings.iter().for_each(|warning| eprintln!("! {warning}"));
                self.runs.push(Run { load: load.name.to_owned(), server, round, outcome });
            }
            Err(error) => {
                eprintln!("! {error}");
                self.errors.push(format!("{title}: {error}"));
            }
        }
    }

    /// Takes over earlier results. A load that is measured again loses all of them, because only ratios from one run count.
    pub(crate) fn inherit(&mut self, earlier: Results, planned_loads: &[&str]) {
        self.command = format!("{}\n{}", earlier.command, self.command);
        self.hardware = match earlier.hardware.contains(&self.hardware) {
            true => earlier.hardware,
            false => format!("{}, and later on {}", earlier.hardware, self.hardware),
        };
        self.runs.extend(earlier.runs.into_iter().filter(|run| !planned_loads.contains(&run.load.as_str())));
    }

    /// Returns the steady loads that have a result.
    pub(super) fn loads(&self) -> Vec<Load> {
        LOADS.into_iter().filter(|load| self.runs_of(load).next().is_some()).collect()
    }

    /// Returns the servers that have a result for one of `loads`.
    pub(super) fn servers(&self, loads: &[Load]) -> Vec<Contender> {
        let runs = || loads.iter().flat_map(|load| self.runs_of(load));
        Contender::ALL.into_iter().filter(|server| runs().any(|run| run.server == *server)).collect()
    }

    pub(crate) fn runs_of(&self, load: &Load) -> impl Iterator<Item = &Run> {
        self.runs.iter().filter(|run| run.load == load.name)
    }

    /// Summarizes one value of all rounds.
    pub(super) fn figure(
        &self,
        load: &Load,
        server: Contender,
        value: impl Fn(&Outcome) -> Option<&f64>,
    ) -> Option<Figure> {
        let runs = self.runs_of(load).filter(|run| run.server == server);
        Figure::of(&Vec::from_iter(runs.filter_map(|run| value(&run.outcome).copied())))
    }

    /// Three rounds of one load on two servers, and one round of another load.
    #[cfg(test)]
    pub(super) fn example() -> Results {
        let run = |load, server, rate, cpu: f64| {
            let outcome = serde_json::json!({
                "metrics": {"rate": rate, "cpu_us": cpu, "send_p99_ms": cpu / 100.0, "delivery_p99_ms": cpu / 50.0},
                "send_ms_by_permille": {"500": 0.1, "999": cpu / 100.0},
                "window_p99_ms": [],
                "warnings": Vec::from_iter((server == "kafka").then_some("not level")),
            });
            serde_json::json!({"load": load, "server": server, "round": 1, "outcome": outcome})
        };
        let mut runs = [130.0, 90.0, 100.0].map(|cpu| run("sync", "ferromq", 1000, cpu)).to_vec();
        runs.extend([1000.0; 3].map(|cpu| run("sync", "java", 1000, cpu)));
        runs.push(run("replicas", "kafka", 9000, 50.0));
        serde_json::from_value(serde_json::json!({"command": "C", "hardware": "H", "runs": runs, "errors": []}))
            .unwrap()
    }
}
