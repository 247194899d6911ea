//! `cargo xtask soak`: runs a broker for a long time under a memory limit, with clients of every kind and with faults.
//!
//! [`flows`] lists the load, and [`schedule`] the faults that [`run`] injects. [`test_cluster::workload`] has the
//! clients and judges the messages; [`growth`] judges the servers' resources.

mod broker;
mod flows;
mod growth;
mod java;
mod memory_limit;
mod replica_group;
mod report;
mod run;
mod schedule;

use std::io;
use std::num::{NonZeroU32, NonZeroU64};
use std::process::ExitCode;

use compat_tests::harness::disk;
use structopt::StructOpt;

#[derive(StructOpt)]
#[structopt(name = "rmq-soak", about = "Runs a broker with many kinds of clients and faults, and checks the results")]
struct Options {
    /// Length of the run; growth is judged from 30 minutes on
    #[structopt(long, default_value = "60")]
    minutes: NonZeroU32,
    /// Messages that are sent per second
    #[structopt(long, default_value = "200")]
    rate: NonZeroU32,
    /// Memory limit of each broker in MiB
    #[structopt(long, default_value = "256")]
    memory: NonZeroU64,
    /// Mean seconds between two faults
    #[structopt(long, default_value = "60")]
    fault_interval: NonZeroU64,
    /// Seed that repeats the faults of a run
    #[structopt(long)]
    seed: Option<u64>,
    /// A further line for the broker's configuration, such as flushDiskType=SYNC_FLUSH
    #[structopt(long, number_of_values = 1)]
    set: Vec<String>,
    /// Runs three brokers behind HAProxy, with a least-privilege user; the faults hit the master
    #[structopt(long)]
    replica_group: bool,
    /// Leaves out the official Java clients, which need a JDK and Maven
    #[structopt(long)]
    no_java: bool,
}

fn main() -> ExitCode {
    soak(&Options::from_args()).unwrap_or_else(|error| {
        eprintln!("rmq-soak: {error}");
        ExitCode::from(2)
    })
}

fn soak(options: &Options) -> io::Result<ExitCode> {
    disk::enter_namespace()?;
    let mut home = tempfile::Builder::new().prefix("ferromq-soak-").tempdir()?;
    println!("directory: {} (kept if the run fails)", home.path().display());
    home.disable_cleanup(true);
    let violations = run::run(options, home.path())?;
    home.disable_cleanup(violations > 0);
    Ok(if violations == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
