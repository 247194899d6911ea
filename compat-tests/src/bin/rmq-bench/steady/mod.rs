//! `cargo xtask bench steady`: the official clients at a fixed rate. `docs/internals/benchmarks.md` has the method.

mod chart;
mod client;
pub(crate) mod deployment;
pub(crate) mod floor;
pub(crate) mod interrupt;
pub(crate) mod loads;
mod maintenance;
mod measurement;
pub(crate) mod options;
pub(crate) mod results;
mod rocketmq;
pub(crate) mod statistics;
pub(crate) mod table;

use std::fs;
use std::path::Path;

use compat_tests::harness::{binaries, disk};

pub(crate) use self::options::Options;
use self::results::Results;
use crate::generated::GeneratedPart;
use crate::servers::{Store, scratch};
use crate::warm::Filler;

type Error = Box<dyn std::error::Error>;

/// This copy keeps the metrics that the manual omits, and lets a later run replace single loads.
const PUBLISHED_RESULTS: &str = "docs/internals/steady-results.json";

/// Runs the rounds, and saves the results after each measurement.
pub(crate) fn run(options: &Options) -> Result<(), Error> {
    let output = options.output.clone().unwrap_or_else(|| binaries::target().join("bench-steady"));
    if options.render {
        return render(&Results::read(&output)?, &output, options);
    }
    let plan = options.plan()?;
    disk::enter_namespace()?;
    disk::require_namespace()?;
    fs::create_dir_all(&output)?;
    let work = Store::create(scratch().join("steady"))?;
    interrupt::clean_up_on_signal(work.0.clone())?;
    let filler = (!options.cold).then(|| Filler::new(&work.0)).transpose()?;
    let mut results = Results::new()?;
    if options.append {
        results.inherit(Results::read(&output)?, &Vec::from_iter(plan.iter().map(|(_, load, _)| load.name)));
    }
    for (round, load, server) in plan {
        results.measure(round, &load, server, || measurement::run(&load, server, options, &work.0, filler.as_ref()));
        results.save(&output)?;
    }
    render(&results, &output, options)?;
    if results.errors.is_empty() { Ok(()) } else { Err("not all measurements have a result".into()) }
}

fn render(results: &Results, output: &Path, options: &Options) -> Result<(), Error> {
    let (summary, details) = (table::summary(results), table::details(results, &results.loads()));
    println!("\n{details}\n{summary}");
    fs::write(output.join("summary.md"), &summary)?;
    fs::write(output.join("details.md"), details)?;
    fs::write(output.join("latency.svg"), chart::svg(results))?;
    eprintln!("{} has the results, the tables and the chart", output.display());
    if options.publish {
        let part = |page| GeneratedPart { page, command: "steady --publish" };
        part("README.md").write(&table::headline(results).ok_or("the README needs results of Java and FerroMQ")?)?;
        part("docs/performance.md").write(&summary)?;
        fs::write(binaries::workspace().join("docs/images/latency.svg"), chart::svg(results))?;
        fs::write(binaries::workspace().join(PUBLISHED_RESULTS), serde_json::to_string(results)? + "\n")?;
        eprintln!("README.md and docs/performance.md are rewritten; copy the figures to README.zh-CN.md");
    }
    Ok(())
}
