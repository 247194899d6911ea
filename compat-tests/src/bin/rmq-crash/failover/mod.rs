//! `cargo xtask crash failover`: three machines with a controller and a broker each. Machines are killed, frozen and
//! cut off under load. It measures how long the group takes no messages, and checks at the end what it kept.

mod cluster;
mod fault;
mod group;
mod load;
mod machine;
mod network;
mod verify;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use structopt::StructOpt;

use crate::random::Random;
use cluster::{Cluster, MACHINES};
use fault::Fault;
use network::Network;

/// The time in which the group should take messages again after a fault that closes connections.
const AIM_CLOSED: Duration = Duration::from_secs(3);
/// The same after other faults.
const AIM_SILENT: Duration = Duration::from_secs(17);
/// The interval at which Java's clients ask for the route.
const ROUTE_INTERVAL: Duration = Duration::from_secs(30);

/// Options of the run.
#[derive(StructOpt)]
pub struct Options {
    /// Number of rounds; eight rounds have each fault once
    #[structopt(long, default_value = "24")]
    rounds: u32,
    /// Only this fault, such as KillBroker
    #[structopt(long)]
    fault: Option<String>,
    /// Two or three machines fail in each round, and are repaired in any order
    #[structopt(long)]
    overlap: bool,
    /// Maximum pause between the steps of a round, in milliseconds
    #[structopt(long, default_value = "15000")]
    longest: u64,
}

/// The random choices of a run.
struct Choices {
    random: Random,
    faults: Vec<Fault>,
    /// The faults that come before any is repeated.
    unused: Vec<Fault>,
    longest_pause: u64,
}

/// The result of a round.
struct Outage {
    /// Its row in the table.
    cause: String,
    aim: Duration,
    /// The time until a new message was acknowledged.
    time: Duration,
}

/// Runs the rounds.
pub fn run(options: &Options, seed: u64) -> ExitCode {
    let is_chosen = |fault: &Fault| options.fault.as_ref().is_none_or(|one| *one == format!("{fault:?}"));
    let faults: Vec<Fault> = fault::ALL.into_iter().filter(is_chosen).collect();
    assert!(!faults.is_empty(), "--fault takes one of {:?}", fault::ALL);
    let network = match Network::create(MACHINES) {
        Ok(network) => network,
        Err(error) => {
            println!("skipped, because it needs root, network namespaces and nftables: {error}");
            return ExitCode::SUCCESS;
        }
    };
    println!("seed={seed}");
    let mut choices = Choices { random: Random::new(seed), faults, unused: Vec::new(), longest_pause: options.longest };
    let mut cluster = Cluster::start(network);
    let mut outages = Vec::new();
    for round in 1..=options.rounds {
        let play = if options.overlap { overlapping_faults } else { single_fault };
        let outage = play(&mut cluster, &mut choices);
        println!("round {round}: {}, messages again after {:.2?}", outage.cause, outage.time);
        outages.push(outage);
    }
    let counts = cluster.verify();
    print_table(outages);
    println!("{counts}");
    if counts.is_good() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// One machine fails. The group has to take messages before the repair.
fn single_fault(cluster: &mut Cluster, choices: &mut Choices) -> Outage {
    let master = cluster.wait_until_whole();
    let fault = choices.fault();
    // Five faults of six hit the master.
    let hit = if choices.below(4) > 0 { master } else { choices.below(MACHINES) };
    let since = Instant::now();
    cluster.fail(hit, fault);
    cluster.wait_until_writable();
    let time = since.elapsed();
    choices.pause();
    cluster.repair(hit, fault);
    let cause = format!("{fault:?} of {}", if hit == master { "the master" } else { "a slave" });
    Outage { cause, aim: if fault.closes_connections() { AIM_CLOSED } else { AIM_SILENT }, time }
}

/// Machines fail one after the other. The group has to take messages after the last repair.
fn overlapping_faults(cluster: &mut Cluster, choices: &mut Choices) -> Outage {
    cluster.wait_until_whole();
    let (mut healthy, mut failed) = ((0..MACHINES).collect(), Vec::new());
    let count = 2 + choices.below(MACHINES - 1);
    for _ in 0..count {
        let (hit, fault) = (choices.take(&mut healthy), choices.fault());
        choices.pause();
        cluster.fail(hit, fault);
        failed.push((hit, fault));
    }
    for _ in 0..count {
        let (hit, fault) = choices.take(&mut failed);
        choices.pause();
        cluster.repair(hit, fault);
    }
    let since = Instant::now();
    cluster.wait_until_writable();
    Outage { cause: format!("{count} machines, from the last repair"), aim: AIM_SILENT, time: since.elapsed() }
}

impl Choices {
    fn below(&mut self, limit: usize) -> usize {
        self.random.below(limit as u64) as usize
    }

    fn take<T>(&mut self, items: &mut Vec<T>) -> T {
        items.swap_remove(self.below(items.len()))
    }

    fn fault(&mut self) -> Fault {
        if self.unused.is_empty() {
            self.unused.clone_from(&self.faults);
        }
        let at = self.below(self.unused.len());
        self.unused.swap_remove(at)
    }

    /// Some pauses are long enough for the group to notice a fault, some end before.
    fn pause(&mut self) {
        std::thread::sleep(Duration::from_millis(self.random.below(self.longest_pause.max(1))));
    }
}

fn print_table(outages: Vec<Outage>) {
    let mut rows: BTreeMap<_, Vec<Duration>> = BTreeMap::new();
    for Outage { cause, aim, time } in outages {
        rows.entry((aim, cause)).or_default().push(time);
    }
    println!("| fault | rounds | median | longest | aim | above the aim | above {ROUTE_INTERVAL:?} |");
    println!("| --- | ---: | ---: | ---: | ---: | ---: | ---: |");
    for ((aim, cause), mut times) in rows {
        times.sort();
        let [late, very_late] = [aim, ROUTE_INTERVAL].map(|limit| times.iter().filter(|time| **time > limit).count());
        let (median, longest) = (times[times.len() / 2], times[times.len() - 1]);
        println!("| {cause} | {} | {median:.1?} | {longest:.1?} | {aim:?} | {late} | {very_late} |", times.len());
    }
}
