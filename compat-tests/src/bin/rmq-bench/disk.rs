//! Sends more than the disk takes, and measures how long producers wait.

use std::path::PathBuf;

use compat_tests::harness::servers::ServerKind;
use structopt::StructOpt;

use crate::servers::{Servers, scratch};
use crate::suite::load;

/// Files of the log are deleted soon after they are full.
const SETTINGS: [(&str, &str); 3] = [
    ("fileReservedTime", "0"),
    ("deleteWhen", "00;01;02;03;04;05;06;07;08;09;10;11;12;13;14;15;16;17;18;19;20;21;22;23"),
    ("cleanResourceInterval", "2000"),
];

/// Options of the measurement.
#[derive(StructOpt)]
pub struct Options {
    /// Duration in seconds
    #[structopt(long, default_value = "300")]
    secs: u32,
    /// Bytes of a body
    #[structopt(long, default_value = "16384")]
    size: u32,
    /// Requests in flight on each of four connections
    #[structopt(long, default_value = "16")]
    window: u32,
    /// A directory on the disk to measure, for the store [default: in the target directory]
    #[structopt(long)]
    dir: Option<PathBuf>,
    /// Measure the Java broker instead of FerroMQ
    #[structopt(long)]
    java: bool,
}

/// Sends and prints the results.
///
/// # Errors
/// The broker does not start, or the load fails.
pub fn run(options: &Options) -> Result<(), Box<dyn std::error::Error>> {
    let kind = if options.java { ServerKind::Java } else { ServerKind::FerroMq };
    let servers = Servers::start_in(&options.dir.clone().unwrap_or_else(scratch), kind, &SETTINGS)?;
    let [secs, size, window] = [options.secs, options.size, options.window].map(|number| number.to_string());
    let arguments = ["--secs", &secs, "send", "--size", &size, "--window", &window];
    let figures = load(&servers, servers.broker_pid(), &arguments)?;
    servers.stop();
    let number = |name: &str| figures[name].as_f64().unwrap_or_default();
    println!("| figure | {kind:?} |\n| --- | ---: |");
    println!("| MB/s | {:.0} |", number("messages_a_second") * f64::from(options.size) / 1e6);
    println!("| longest time without an accepted message, ms | {:.0} |", number("longest_pause_ms"));
    println!(
        "| p50, p99, p99.9 of a send, ms | {} |",
        ["p50_us", "p99_us", "p999_us"].map(|name| format!("{:.0}", number(name) / 1e3)).join(", ")
    );
    println!("| refused sends, of {} | {} |", figures["messages"], figures["bad"]);
    Ok(())
}
