//! The regression guard: the cost per message of the hot paths, beside that at another revision.
//!
//! Instruction counts hardly depend on the machine's load, but leave out the kernel and cache misses. CPU time has
//! both, and needs many rounds on a quiet machine.

mod callgrind;
mod revision;

use std::num::NonZeroUsize;
use std::path::Path;
use std::process::Command;

use compat_tests::harness::binaries;
use structopt::StructOpt;

use self::callgrind::Callgrind;
use crate::figures::median;
use crate::grpc::server::Server;
use crate::servers::scratch;
use crate::suite::{get, load_at};
use crate::warm::Filler;

type Error = Box<dyn std::error::Error>;

/// Options of the comparison.
#[derive(StructOpt)]
pub struct Options {
    /// A git revision, which is built with --release, or the path of an mqbroker
    #[structopt(long, default_value = "HEAD")]
    against: String,
    /// Fail if a path needs this many percent more instructions
    #[structopt(long, default_value = "3")]
    tolerance: f64,
    /// Measure CPU time in this many alternating rounds, instead of instructions
    #[structopt(long, value_name = "rounds")]
    cpu_time: Option<NonZeroUsize>,
    /// Only the paths whose names contain this text
    #[structopt(long, default_value = "")]
    only: String,
}

/// A hot path, and its load.
struct HotPath {
    name: &'static str,
    topic: &'static str,
    /// `GROUP` stands for a new consumer group.
    load: &'static str,
}

const BACKLOG_TOPIC: &str = "Backlog";
const GROUPS: [&str; 2] = ["warm_up", "measured"];
const HOT_PATHS: [HotPath; 7] = [
    HotPath { name: "send 128 B", topic: "Sent", load: "send --keys" },
    HotPath { name: "send batches of 32", topic: "Sent", load: "send --batch 32 --window 4" },
    HotPath { name: "pull 32", topic: BACKLOG_TOPIC, load: "pull --again" },
    HotPath { name: "pull 1,024", topic: BACKLOG_TOPIC, load: "pull --again --max 1024" },
    HotPath { name: "pop 32 and ack", topic: BACKLOG_TOPIC, load: "pop --group pop_GROUP" },
    HotPath { name: "gRPC send", topic: "Sent", load: "grpc send" },
    HotPath { name: "gRPC receive and ack", topic: BACKLOG_TOPIC, load: "grpc receive --group GROUP" },
];

/// Prints the table.
///
/// # Errors
/// A build or a load fails, or a path has regressed.
pub fn run(options: &Options) -> Result<(), Error> {
    let paths: Vec<&HotPath> = HOT_PATHS.iter().filter(|path| path.name.contains(&options.only)).collect();
    if paths.is_empty() {
        return Err(format!("--only matches none of: {}", HOT_PATHS.map(|path| path.name).join("; ")).into());
    }
    let other = match Path::new(&options.against).canonicalize() {
        Ok(program) if program.is_file() => program,
        _ => revision::broker(&options.against)?,
    };
    let programs = [other, binaries::binary("mqbroker")];
    let (unit, rounds) = match options.cpu_time {
        Some(rounds) => (Unit::Nanoseconds, rounds.get()),
        None => (Unit::Instructions, 1),
    };
    let filler = (unit == Unit::Nanoseconds).then(|| Filler::new(&scratch())).transpose()?;
    let mut costs = vec![[Vec::new(), Vec::new()]; paths.len()];
    for round in 0..rounds {
        for side in [round % 2, 1 - round % 2] {
            eprintln!("round {} of {rounds}: {}", round + 1, programs[side].display());
            filler.as_ref().map(Filler::fill).transpose()?;
            let broker = Broker::start(&programs[side], unit, &paths)?;
            for (path, costs) in paths.iter().zip(&mut costs) {
                match broker.cost(path) {
                    Ok(cost) => costs[side].push(cost),
                    Err(error) if side == 0 => eprintln!("{} has no {}: {error}", options.against, path.name),
                    Err(error) => return Err(error),
                }
            }
        }
    }
    println!("| {unit:?} per message | {} | working tree | ratio |\n| --- | ---: | ---: | ---: |", options.against);
    let mut regressed = Vec::new();
    for (path, [before, now]) in paths.iter().zip(costs) {
        if before.is_empty() {
            println!("| {} | | {:.0} | |", path.name, median(now));
            continue;
        }
        let ratio = median(now.iter().zip(&before).map(|(now, before)| now / before).collect());
        println!("| {} | {:.0} | {:.0} | {ratio:.2} |", path.name, median(before), median(now));
        if unit == Unit::Instructions && ratio > 1.0 + options.tolerance / 100.0 {
            regressed.push(path.name);
        }
    }
    if regressed.is_empty() { Ok(()) } else { Err(format!("more instructions: {}", regressed.join("; ")).into()) }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    Instructions,
    Nanoseconds,
}

/// A running broker with topics and a backlog.
struct Broker {
    server: Server,
    callgrind: Option<Callgrind>,
}

impl Broker {
    fn start(program: &Path, unit: Unit, paths: &[&HotPath]) -> Result<Broker, Error> {
        let callgrind = (unit == Unit::Instructions).then(Callgrind::new).transpose()?;
        let command = callgrind.as_ref().map_or_else(|| Command::new(program), |callgrind| callgrind.command(program));
        let broker = Broker { server: Server::start_ferromq(command)?, callgrind };
        broker.server.create("Sent", [""; 0])?;
        broker.server.create(BACKLOG_TOPIC, GROUPS)?;
        if paths.iter().any(|path| path.topic == BACKLOG_TOPIC) {
            // Single sends, so that the records of a queue are not adjacent in the log.
            let requests = if unit == Unit::Instructions { 10_000 } else { 250_000 };
            broker.load(BACKLOG_TOPIC, &format!("--secs 600 send --requests {requests}"))?;
        }
        Ok(broker)
    }

    /// Returns the cost per message.
    fn cost(&self, path: &HotPath) -> Result<f64, Error> {
        let load =
            |secs: f64, group| self.load(path.topic, &format!("--secs {secs} {}", path.load.replace("GROUP", group)));
        // Under callgrind the first gRPC session alone takes a second.
        load(if self.callgrind.is_some() { 3.0 } else { 0.5 }, GROUPS[0])?;
        let Some(callgrind) = &self.callgrind else {
            return Ok(get(&load(1.5, GROUPS[1])?, "server_cpu_us_a_message") * 1e3);
        };
        let (figures, instructions) = callgrind.count(self.server.pid(), path.name, || load(3.0, GROUPS[1]))?;
        Ok(instructions as f64 / get(&figures, "messages"))
    }

    fn load(&self, topic: &str, arguments: &str) -> Result<serde_json::Value, Error> {
        let arguments: Vec<&str> = ["--topic", topic].into_iter().chain(arguments.split(' ')).collect();
        let figures = load_at(&self.server.address(), self.server.pid(), &arguments)?;
        if get(&figures, "messages") == 0.0 || get(&figures, "bad") > 0.0 {
            return Err(format!("{arguments:?}: {figures}").into());
        }
        Ok(figures)
    }
}
