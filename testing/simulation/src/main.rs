//! Simulations of replication and elections, without sockets and clocks. They join the parts of the broker and the
//! controller that make decisions, over a bad network. A seed determines each run.
//!
//! `cargo xtask simulate` starts them.

mod election;
mod log;
mod pipe;
mod random;
mod seeds;
mod slaves;

use std::process::ExitCode;

use structopt::StructOpt;

use seeds::Simulation;

const SIMULATIONS: &[Simulation] = &[
    Simulation { name: "slaves", seeds: 1000, run: slaves::run },
    Simulation { name: "election", seeds: 2000, run: election::run },
];

/// Simulates brokers that copy a log, and checks that nothing is lost.
#[derive(StructOpt)]
#[structopt(name = "cargo xtask simulate")]
struct Options {
    /// `slaves`: a master with two slaves. `election`: three brokers with a controller. Both if it is missing.
    simulation: Option<String>,
    /// The number of seeds.
    #[structopt(long)]
    seeds: Option<u64>,
    /// The first seed.
    #[structopt(long, default_value = "1")]
    from: u64,
    /// Runs only this seed and tells what happens.
    #[structopt(long)]
    seed: Option<u64>,
}

fn main() -> ExitCode {
    let options = Options::from_args();
    let is_chosen = |simulation: &&Simulation| options.simulation.as_deref().is_none_or(|name| name == simulation.name);
    let chosen: Vec<&Simulation> = SIMULATIONS.iter().filter(is_chosen).collect();
    if chosen.is_empty() {
        eprintln!("there is no such simulation: expected slaves or election");
        return ExitCode::from(2);
    }
    let run = |simulation: &&Simulation| {
        let seeds = match options.seed {
            Some(seed) => seed..seed.saturating_add(1),
            None => options.from..options.from.saturating_add(options.seeds.unwrap_or(simulation.seeds)),
        };
        seeds::run(simulation, seeds)
    };
    // All of them run, even after a failure.
    let failed = chosen.iter().filter(|simulation| !run(simulation)).count();
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
