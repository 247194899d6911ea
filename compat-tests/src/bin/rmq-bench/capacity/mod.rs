//! `cargo xtask bench capacity`: the saturated rate or a given one, and its cost. The servers and the tables are those of
//! `steady`, and the load generator is that of `mqadmin bench`. `docs/internals/benchmarks.md` has the method.

mod group_driver;
mod measurement;
mod testbed;

use std::fs;
use std::num::{NonZeroU8, NonZeroU16, NonZeroU32};
use std::path::{Path, PathBuf};
use std::time::Duration;

use compat_tests::harness::binaries;
use structopt::StructOpt;

use self::testbed::Testbed;
use crate::servers::{Store, scratch};
use crate::steady::loads::{Contender, LAYOUTS, Load as Layout};
use crate::steady::options::{ServerOptions, parse_positive, parse_seconds};
use crate::steady::results::{Metric, Results};
use crate::steady::{interrupt, table};
use crate::warm::Filler;

type Error = Box<dyn std::error::Error>;

const SUMMARY_METRICS: [Metric; 3] = [Metric::Rate, Metric::MasterCpuUs, Metric::ReplicaCpuUs];

#[derive(StructOpt)]
pub(crate) struct Options {
    /// Layouts, separated by commas: defaults, single, replicas, secure, pop, shared, grpc [default: all]
    #[structopt(long, use_delimiter = true, parse(try_from_str = parse_layout))]
    layouts: Vec<Layout>,
    #[structopt(flatten)]
    servers: ServerOptions,
    /// Rounds of each layout and server
    #[structopt(long, default_value = "3", parse(try_from_str = parse_positive))]
    rounds: NonZeroU32,
    /// Seconds of a measurement
    #[structopt(long = "secs", value_name = "SECS", default_value = "5", parse(try_from_str = parse_seconds))]
    step: Duration,
    /// Measure this many messages per second instead of the saturated load
    #[structopt(long, parse(try_from_str = parse_positive))]
    rate: Option<NonZeroU32>,
    /// Seconds of warm-up for FerroMQ and the floor, in each round
    #[structopt(long, value_name = "SECS", default_value = "2", parse(try_from_str = parse_seconds))]
    warm_up: Duration,
    /// Seconds of warm-up for Java and Kafka, once for all rounds
    #[structopt(long, value_name = "SECS", default_value = "120", parse(try_from_str = parse_seconds))]
    jvm_warm_up: Duration,
    /// Connections that send
    #[structopt(long, default_value = "64")]
    connections: NonZeroU16,
    /// Sends in flight under the saturated load
    #[structopt(long, default_value = "1024")]
    concurrency: NonZeroU16,
    /// Threads of the load generator
    #[structopt(long, default_value = "1")]
    threads: NonZeroU8,
    /// Fill the page cache before each warm-up, because untouched memory is slow in a virtual machine
    #[structopt(long)]
    fill_cache: bool,
    /// The directory for results.json and the tables [default: target/bench-capacity]
    #[structopt(long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// Measure nothing, and generate the tables from the results.json in --output
    #[structopt(long)]
    render: bool,
    /// Keep the results of other layouts in --output, so that a long run can be split
    #[structopt(long)]
    append: bool,
}

/// Runs the rounds, and saves the results after each measurement.
pub(crate) fn run(options: &Options) -> Result<(), Error> {
    let output = options.output.clone().unwrap_or_else(|| binaries::target().join("bench-capacity"));
    if options.render {
        return write_tables(&Results::read(&output)?, &output).map(|details| println!("{details}"));
    }
    let layouts = if options.layouts.is_empty() { &LAYOUTS[..] } else { &options.layouts };
    let servers = options.servers.select(layouts)?;
    fs::create_dir_all(&output)?;
    let work = Store::create(scratch().join("capacity"))?;
    interrupt::clean_up_on_signal(work.0.clone())?;
    let filler = options.fill_cache.then(|| Filler::new(&work.0)).transpose()?;
    let mut results = Results::new()?;
    if options.append {
        results.inherit(Results::read(&output)?, &Vec::from_iter(layouts.iter().map(|layout| layout.name)));
    }
    for layout in layouts {
        let mut warm_jvms: Option<Testbed<'_>> = None;
        for (round, server) in plan(layout, &servers, options.rounds) {
            results.measure(round, layout, server, || {
                let mut testbed = match warm_jvms.take().filter(|testbed| testbed.server == server) {
                    Some(testbed) => testbed,
                    None => measurement::warm_up(Testbed::start(layout, server, options, &work.0)?, filler.as_ref())?,
                };
                let outcome = measurement::run(&mut testbed)?;
                warm_jvms = server.is_jvm().then_some(testbed);
                Ok(outcome)
            });
            results.save(&output)?;
            write_tables(&results, &output)?;
        }
    }
    println!("\n{}", write_tables(&results, &output)?);
    eprintln!("{} has the results and the tables", output.display());
    if results.errors.is_empty() { Ok(()) } else { Err("not all measurements have a result".into()) }
}

/// Returns the measurements of a layout with their rounds. The rounds of a JVM follow each other, so that they share one
/// warm-up. The other servers alternate, and every second round reverses them.
fn plan(layout: &Layout, servers: &[Contender], rounds: NonZeroU32) -> Vec<(u32, Contender)> {
    let (jvms, mut others): (Vec<Contender>, _) =
        servers.iter().filter(|it| it.can_run(layout)).partition(|it| it.is_jvm());
    let mut plan = Vec::new();
    for round in 1..=rounds.get() {
        plan.extend(others.iter().map(|server| (round, *server)));
        others.reverse();
    }
    plan.extend(jvms.into_iter().flat_map(|server| (1..=rounds.get()).map(move |round| (round, server))));
    plan
}

/// Writes both tables, and returns the detailed one.
fn write_tables(results: &Results, output: &Path) -> Result<String, Error> {
    let layouts = Vec::from_iter(LAYOUTS.into_iter().filter(|layout| results.runs_of(layout).next().is_some()));
    let details = table::details(results, &layouts);
    fs::write(output.join("summary.md"), table::summary_of(results, &layouts, &SUMMARY_METRICS))?;
    fs::write(output.join("details.md"), &details)?;
    Ok(details)
}

fn parse_layout(name: &str) -> Result<Layout, String> {
    let layout = LAYOUTS.into_iter().find(|layout| layout.name == name);
    layout.ok_or_else(|| format!("the layouts are {}", LAYOUTS.map(|layout| layout.name).join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_rounds_of_a_jvm_follow_each_other() {
        use Contender::{Baseline, FerroMq, Java, Kafka};
        let plan = plan(&parse_layout("secure").unwrap(), &[Java, Kafka, Baseline, FerroMq], 2.try_into().unwrap());
        assert_eq!(plan, [(1, Baseline), (1, FerroMq), (2, FerroMq), (2, Baseline), (1, Java), (2, Java)]);
    }
}
