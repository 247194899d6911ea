//! The command line, and the measurements that it selects.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use compat_tests::harness::binaries::binary;
use structopt::StructOpt;

use super::Error;
use super::loads::{Contender, LOADS, Load, Variant};

#[derive(StructOpt)]
pub(crate) struct Options {
    /// Loads, separated by commas: defaults, async, groups, sync, replicas, secure, grpc, secure-grpc, proxy,
    /// proxy-grpc, backlog, maintenance [default: all]
    #[structopt(long, use_delimiter = true, parse(try_from_str = parse_load))]
    loads: Vec<Load>,
    #[structopt(flatten)]
    pub(super) servers: ServerOptions,
    /// Rounds of each load and server
    #[structopt(long, default_value = "3", parse(try_from_str = parse_positive))]
    pub(super) rounds: NonZeroU32,
    /// Seconds of a measurement
    #[structopt(long = "secs", value_name = "SECS", default_value = "60", parse(try_from_str = parse_seconds))]
    pub(super) duration: Duration,
    /// Seconds of each step of the warm-up
    #[structopt(long = "step-secs", value_name = "SECS", default_value = "10", parse(try_from_str = parse_seconds))]
    pub(super) step: Duration,
    /// Seconds of warm-up for every server
    #[structopt(long, value_name = "SECS", default_value = "20", parse(try_from_str = parse_seconds))]
    pub(super) warm_up: Duration,
    /// Seconds after which the warm-up of a JVM ends, even if its CPU time is not level
    #[structopt(long, value_name = "SECS", default_value = "300", parse(try_from_str = parse_seconds))]
    pub(super) max_warm_up: Duration,
    /// Messages per second, instead of each load's own rate
    #[structopt(long, parse(try_from_str = parse_positive))]
    rate: Option<NonZeroU32>,
    /// GiB of each broker's disk
    #[structopt(long, default_value = "12", parse(try_from_str = parse_positive))]
    pub(super) disk_gib: NonZeroU32,
    /// Leave the page cache as it is
    #[structopt(long)]
    pub(super) cold: bool,
    /// The directory for results.json, the tables and the chart [default: target/bench-steady]
    #[structopt(long, value_name = "DIR")]
    pub(super) output: Option<PathBuf>,
    /// Measure nothing, and generate the tables and the chart from the results.json in --output
    #[structopt(long)]
    pub(super) render: bool,
    /// Keep the results of other loads in --output, so that a long run can be split
    #[structopt(long)]
    pub(super) append: bool,
    /// Also rewrite the tables in README.md and docs/performance.md, and their chart
    #[structopt(long, conflicts_with_all = &["programs", "baseline"])]
    pub(super) publish: bool,
}

impl Options {
    /// Returns the measurements with their rounds. Every second round reverses the servers, so that a drift of the
    /// machine favours none.
    pub(super) fn plan(&self) -> Result<Vec<(u32, Load, Contender)>, Error> {
        let mut loads = if self.loads.is_empty() { LOADS.to_vec() } else { self.loads.clone() };
        for load in &mut loads {
            load.rate = self.rate.map_or(load.rate, NonZeroU32::get);
        }
        let mut servers = self.servers.select(&loads)?;
        let mut plan = Vec::new();
        for round in 1..=self.rounds.get() {
            for load in &loads {
                plan.extend(servers.iter().filter(|server| server.can_run(load)).map(|server| (round, *load, *server)));
            }
            servers.reverse();
        }
        Ok(plan)
    }
}

// A doc comment here would replace the description of each command that has these options.
#[derive(StructOpt)]
pub(crate) struct ServerOptions {
    /// Servers, separated by commas: java, kafka, kafka-fsync, ferromq, floor [default: all]
    #[structopt(long, use_delimiter = true, parse(try_from_str = parse_server))]
    servers: Vec<Contender>,
    /// The directory with FerroMQ's mqbroker and mqproxy [default: the release build]
    #[structopt(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// A second such directory, which is measured beside the other servers
    #[structopt(long, value_name = "DIR")]
    baseline: Option<PathBuf>,
    /// A further line for the configuration of FerroMQ's and Java's brokers
    #[structopt(long = "set", value_name = "KEY=VALUE", number_of_values = 1, parse(try_from_str = parse_setting))]
    pub(super) settings: Vec<(String, String)>,
}

impl ServerOptions {
    /// Returns the servers to measure, after a check that their programs for `loads` exist.
    pub(crate) fn select(&self, loads: &[Load]) -> Result<Vec<Contender>, Error> {
        if self.servers.contains(&Contender::Baseline) && self.baseline.is_none() {
            return Err("the server `baseline` needs --baseline".into());
        }
        let servers = Vec::from_iter(Contender::ALL.into_iter().filter(|server| match server {
            Contender::Baseline => self.baseline.is_some(),
            _ => self.servers.is_empty() || self.servers.contains(server),
        }));
        let has_proxy = loads.iter().any(|load| load.variant == Variant::Proxy);
        for name in ["mqbroker"].into_iter().chain(has_proxy.then_some("mqproxy")) {
            let mut paths = self.programs.iter().chain(&self.baseline).map(|dir| dir.join(name));
            if let Some(path) = paths.find(|path| !path.is_file()) {
                return Err(format!("{} does not exist", path.display()).into());
            }
        }
        if !servers.iter().any(|server| loads.iter().any(|load| server.can_run(load))) {
            return Err("none of these servers can run one of these loads; the server `ferromq` runs every load".into());
        }
        Ok(servers)
    }

    /// Returns the path of one of FerroMQ's programs. A link keeps its name, by which `ferromq` chooses its role.
    pub(super) fn program(&self, server: Contender, name: &str) -> std::io::Result<PathBuf> {
        let dir = if server == Contender::Baseline { &self.baseline } else { &self.programs };
        std::path::absolute(dir.as_ref().map_or_else(|| binary(name), |dir| dir.join(name)))
    }
}

fn parse_load(name: &str) -> Result<Load, String> {
    let load = LOADS.into_iter().find(|load| load.name == name);
    let names = LOADS.map(|load| load.name).join(", ");
    load.ok_or_else(|| format!("the loads are {names}; the command `capacity` measures saturation"))
}

fn parse_server(name: &str) -> Result<Contender, String> {
    let server = Contender::ALL.into_iter().find(|server| server.name() == name);
    server.ok_or_else(|| format!("the servers are {}", Contender::ALL.map(Contender::name).join(", ")))
}

pub(crate) fn parse_positive(text: &str) -> Result<NonZeroU32, &'static str> {
    text.parse().map_err(|_| "expected a whole number, at least 1")
}

pub(crate) fn parse_seconds(text: &str) -> Result<Duration, &'static str> {
    Ok(Duration::from_secs(parse_positive(text)?.get().into()))
}

fn parse_setting(line: &str) -> Result<(String, String), &'static str> {
    line.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or("expected KEY=VALUE")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(arguments: &str) -> Result<String, Error> {
        let plan = Options::from_iter_safe(["steady"].into_iter().chain(arguments.split(' ')))?.plan()?;
        Ok(Vec::from_iter(plan.iter().map(|(_, load, server)| format!("{} {}", load.name, server.name()))).join(", "))
    }

    #[test]
    fn rounds_alternate_the_servers_that_can_run_a_load() {
        assert_eq!(
            plan("--loads sync,grpc --servers floor,kafka,java --rounds 2").unwrap(),
            "sync java, sync floor, grpc java, sync floor, sync java, grpc java"
        );
    }

    #[test]
    fn mistakes_are_rejected_before_the_first_measurement() {
        for (arguments, expected) in [
            ("--loads snyc", "the loads are defaults, async"),
            ("--loads grpc --servers kafka", "none of these servers"),
            ("--servers baseline", "needs --baseline"),
            ("--baseline missing", "missing/mqbroker does not exist"),
            ("--secs 0", "at least 1"),
            ("--rate 0", "at least 1"),
            ("--set flushDiskType", "expected KEY=VALUE"),
        ] {
            let error = plan(arguments).unwrap_err().to_string();
            assert!(error.contains(expected), "{arguments}: {error}");
        }
    }
}
