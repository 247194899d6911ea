//! `cargo xtask crash`: kills a real broker with SIGKILL at random moments, under load and during its start,
//! and restarts it. Then it searches every message by queue offset, by physical offset and by key.
//!
//! The answers of the broker define the expected state. *Acknowledged* messages must exist exactly once at the
//! acknowledged position. *Failed* messages must not exist. Messages without an answer, *unknown*, may exist
//! once or not at all.
//!
//! `cargo xtask crash failover` does the same with a group that elects its master.

mod failover;
mod load;
mod odd;
mod tally;
mod verify;

use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use compat_tests::harness::{Broker, BrokerOptions, ServerKind};
use fastrand::Rng;
use structopt::StructOpt;
use test_cluster::workload::{Workload, WorkloadSettings};

use crate::tally::Tally;
use crate::verify::Verifier;

#[derive(StructOpt)]
#[structopt(name = "rmq-crash", about = "Kills a broker under load and checks what it kept")]
struct Options {
    /// Total number of kills
    #[structopt(long, default_value = "30")]
    rounds: u32,
    /// ASYNC_FLUSH, SYNC_FLUSH, or both: half of the rounds each
    #[structopt(long, default_value = "both")]
    flush: String,
    /// Producers, each with its own connection
    #[structopt(long, default_value = "6")]
    producers: u32,
    /// Maximum time under load before a kill, in milliseconds
    #[structopt(long, default_value = "700")]
    longest: u64,
    /// Seed that repeats the random choices of a run
    #[structopt(long, global = true)]
    seed: Option<u64>,
    #[structopt(subcommand)]
    other: Option<Other>,
}

#[derive(StructOpt)]
enum Other {
    /// Kills, freezes and cuts off machines of a group that elects its master
    Failover(failover::Options),
}

fn main() -> ExitCode {
    let options = Options::from_args();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let seed = options.seed.unwrap_or(now.as_nanos() as u64);
    if let Some(Other::Failover(options)) = &options.other {
        return failover::run(options, seed);
    }
    println!("seed={seed}");
    let mut random = Rng::with_seed(seed);
    let mut total = Tally::of(verify::COUNTS);
    let modes: Vec<(&str, u32)> = match options.flush.as_str() {
        "both" => vec![("ASYNC_FLUSH", options.rounds.div_ceil(2)), ("SYNC_FLUSH", options.rounds / 2)],
        one => vec![(one, options.rounds)],
    };
    for (mode, rounds) in modes.into_iter().filter(|(_, rounds)| *rounds > 0) {
        let counts = run(mode, rounds, &options, &mut random);
        println!("{mode}: rounds={rounds} {counts}");
        total.add(&counts);
    }
    println!("rounds={} seed={seed} {total}", options.rounds);
    if total.is_good() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs all rounds with one broker and one store.
fn run(mode: &str, rounds: u32, options: &Options, random: &mut Rng) -> Tally {
    // Small files make kills hit the change to a new file of all three kinds.
    // `flushConsumeQueueThoroughInterval` makes the checkpoint move often.
    let settings = BrokerOptions::new("broker-crash").kind(ServerKind::FerroMq).settings(&[
        ("flushDiskType", mode),
        ("mappedFileSizeCommitLog", "1048576"),
        ("mappedFileSizeConsumeQueue", "20000"),
        ("maxHashSlotNum", "10000"),
        ("maxIndexNum", "40000"),
        ("flushConsumeQueueThoroughInterval", "300"),
        // Files must not be deleted when the disk is full, because that would look like a loss.
        ("cleanFileForciblyEnable", "false"),
    ]);
    let mut broker = Broker::start(&settings, &[]);
    let workload = Workload::new(load::FLOWS, WorkloadSettings::new(broker.address().parse().ok()));
    let mut verifier = Verifier::default();
    for round in 1..=rounds {
        let pause = Duration::from_millis(random.u64(50..options.longest.max(60)));
        std::thread::scope(|scope| {
            for random in (0..options.producers).map(|_| random.fork()) {
                scope.spawn(|| block_on(load::produce(workload, random)));
            }
            std::thread::sleep(pause);
            broker.kill();
        });
        // In some rounds the broker is also killed during or right after recovery.
        let starts = random.u64(..3);
        (0..starts).for_each(|_| broker.start_and_kill(Duration::from_micros(random.u64(..30_000))));
        let begin = Instant::now();
        broker.start_again(&[]);
        let back = begin.elapsed();
        block_on(verifier.read_on(workload));
        let tally = verifier.tally(workload);
        println!(
            "{mode} round {round}: killed after {pause:?}, and {starts} more times while it started, back after {back:?}; {tally}"
        );
        // A message that is missing now fails the run, even if a later recovery brings it back.
        if tally.problems > 0 {
            return tally;
        }
    }
    block_on(verifier.all_again(workload));
    broker.stop();
    verifier.files(broker.store());
    verifier.tally(workload)
}

/// Runs a client in the calling thread.
fn block_on<T>(client: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(client)
}
