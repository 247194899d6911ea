//! `cargo xtask bench`: FerroMQ and the Java broker under the same load on the same machine.
//!
//! `compare` starts both in turn and prints medians and ratios. It runs `load`, the load generator, as a
//! separate process. Raw frames from templates keep the generator cheap, so that the server is the bottleneck.

mod backlog;
mod capacity;
mod compare;
mod end_to_end;
mod figures;
mod frames;
mod generated;
mod grpc;
mod hardware;
mod kafka;
mod load;
mod markdown;
mod orderly;
mod pop;
mod recovery;
mod regressions;
mod replicate;
mod report;
mod scale;
mod servers;
mod sql;
mod steady;
mod suite;
mod summary;
mod svg;
mod timed_messages;
mod timer_crash;
mod train;
mod transaction;
mod warm;
mod window;

use std::process::ExitCode;

use structopt::StructOpt;

#[derive(StructOpt)]
#[structopt(name = "rmq-bench", about = "Load generator, and a comparison with the Java broker")]
enum Command {
    /// Measure the saturated rate of a broker or a replica group, and its CPU time
    Capacity(capacity::Options),
    /// Run FerroMQ and the Java broker in turn and print the results side by side
    Compare(compare::Options),
    /// Put load on one broker and print the results as JSON
    Load(load::Options),
    /// Measure the time from the start after a kill to the first answer, with a long log, for FerroMQ and Java
    Recovery(recovery::Options),
    /// Count the instructions per message of the hot paths, and compare them with a git revision
    Regressions(regressions::Options),
    /// Measure FerroMQ, the Java broker and Kafka, and rewrite the tables and the chart of docs/performance.md
    Report(report::Options),
    /// Measure a master that waits for its slave, and a slave that catches up, for FerroMQ and Java
    Replicate(replicate::Options),
    /// Measure a topic with 16,384 queues, 50,000 topics with 4 queues each, and a name server with 300 masters
    Scale(scale::Options),
    /// Measure CPU time, latency and disk writes with the official clients at a fixed rate. Needs root
    Steady(steady::Options),
    /// Run one node of the floor server of `steady` and `capacity`
    #[structopt(setting = structopt::clap::AppSettings::Hidden)]
    Floor(steady::floor::Options),
    /// Kill a broker with waiting timed messages, and again during their delivery; check for lost, early and
    /// repeated ones
    TimerCrash(timer_crash::Options),
    /// Run moderate rates, durable replicas and mqproxy, for the profile of `cargo xtask dist`
    #[structopt(setting = structopt::clap::AppSettings::Hidden)]
    Train,
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().collect();
    // `cargo xtask bench` without a command runs the comparison.
    let plain = arguments.get(1).is_none_or(|first| first.starts_with("--") && first != "--help");
    let command = if plain {
        let mut with_command = vec![arguments[0].clone(), "compare".to_owned()];
        with_command.extend_from_slice(&arguments[1..]);
        Command::from_iter(with_command)
    } else {
        Command::from_iter(arguments)
    };
    let result = match command {
        Command::Capacity(options) => capacity::run(&options),
        Command::Compare(options) => compare::run(&options),
        Command::Load(options) => load::run(&options),
        Command::Recovery(options) => recovery::run(&options),
        Command::Regressions(options) => regressions::run(&options),
        Command::Report(options) => report::run(&options),
        Command::Replicate(options) => replicate::run(&options),
        Command::Scale(options) => scale::run(&options),
        Command::Steady(options) => steady::run(&options),
        Command::Floor(options) => steady::floor::run(&options),
        Command::TimerCrash(options) => timer_crash::run(&options),
        Command::Train => test_support::block_on(train::run()),
    };
    result.inspect_err(|error| eprintln!("Error: {error}")).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}
