//! Feeds damaged inputs to every reader of external bytes, under a memory limit.
//!
//! `cargo xtask fuzz` starts it. Each target ([`targets`]) runs in one process ([`worker`]). The process
//! changes recorded inputs ([`mutate`]) and keeps those with a new effect ([`pool`]). It writes each input to a
//! file before reading it. If the process panics, hangs or exceeds the memory limit, the parent ([`supervise`])
//! finds the input in that file.

mod golden;
mod measure;
mod mutate;
mod pool;
mod supervise;
mod targets;
mod worker;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

const USAGE: &str = "\
cargo xtask fuzz [TARGET...] [--minutes N]   feeds damaged inputs to the targets whose names begin so, or to all (1 minute)
cargo xtask fuzz TARGET FILE...              reads inputs once and shows what they cost
targets:";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match run(&arguments) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(message) => {
            let names: Vec<&str> = targets::ALL.iter().map(|target| target.name).collect();
            eprintln!("{message}\n\n{USAGE} {}", names.join(" "));
            ExitCode::from(2)
        }
    }
}

/// Runs the command; returns false if an input failed.
fn run(arguments: &[String]) -> Result<bool, String> {
    if let [flag, name, millis, current] = arguments
        && flag == supervise::WORKER
    {
        let time = Duration::from_millis(millis.parse().map_err(|_| format!("{millis}: expected milliseconds"))?);
        worker::run(targets::find(name)?, time, current.as_ref());
        return Ok(true);
    }
    let (mut names, mut files, mut minutes) = (Vec::new(), Vec::new(), 1.0);
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        if argument == "--minutes" {
            let value = rest.next().and_then(|value| value.parse::<f64>().ok());
            minutes = value.filter(|value| (0.0..1e6).contains(value)).ok_or("--minutes: expected a number")?;
        } else if PathBuf::from(argument).is_file() {
            files.push(PathBuf::from(argument));
        } else {
            names.push(argument.as_str());
        }
    }
    if !files.is_empty() {
        let [name] = names[..] else { return Err("expected one target and its input files".to_owned()) };
        return worker::repeat(targets::find(name)?, &files).map(|()| true);
    }
    let chosen = targets::matching(&names)?;
    supervise::run(&chosen, Duration::from_secs_f64(minutes * 60.0))
}
