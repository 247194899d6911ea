//! Real Java consumers and transactional producers go through the starts, rollouts and faults of an ordinary deployment.
//!
//! | variable | meaning |
//! |---|---|
//! | `DEPLOYMENT_SEED=17` | chooses the start positions and the order of the events; 0 by default |
//! | `DEPLOYMENT_EVENTS=Rollout,Rollout` | replaces the seed's events with these variants of [`plan::Event`] |
//! | `DEPLOYMENT_SERVERS=FerroMq` | runs only `FerroMq` or only `Java` |

mod consumer_starts;
mod differential;
mod member;
mod one_cpu;
mod ordinary;
mod outage;
mod plan;
mod poison;
mod producer;
mod report;
mod run;
mod servers;
mod shared_queues;
mod transactions;

use std::path::PathBuf;
use std::time::Duration;

use compat_tests::harness::{ServerKind, java_servers};
use test_support::{block_on, target};

use self::plan::Plan;
use self::run::{Outcome, Run};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A name server, three brokers and a proxy.
const JAVA_SERVERS: usize = 5;
/// A test with a dozen client JVMs takes the permits of this many Java servers, so that it does not starve other tests.
const PERMITS_OF_MANY_CLIENTS: usize = 2;

/// Runs a test against each implementation. The runs mostly wait for the clients' timers, so they run at the same time.
fn on_each_implementation<T: Send>(test: impl AsyncFn(ServerKind) -> T + Sync) -> Vec<(ServerKind, T)> {
    let mut kinds = vec![ServerKind::FerroMq, ServerKind::Java];
    if let Ok(name) = std::env::var("DEPLOYMENT_SERVERS") {
        kinds.retain(|kind| format!("{kind:?}") == name);
        assert!(!kinds.is_empty(), "DEPLOYMENT_SERVERS must be FerroMq or Java");
    }
    let _permits = kinds.contains(&ServerKind::Java).then(|| java_servers(JAVA_SERVERS));
    std::thread::scope(|scope| {
        let test = &test;
        let threads = Vec::from_iter(kinds.iter().map(|&kind| scope.spawn(move || (kind, block_on(test(kind))))));
        threads.into_iter().map(|thread| thread.join().expect("a finished run")).collect()
    })
}

/// Returns an empty directory for the logs of a run, which stays until the next run with that name.
fn log_directory(name: &str, kind: ServerKind) -> PathBuf {
    let directory = target().join(format!("deployment/{name}-{kind:?}"));
    _ = std::fs::remove_dir_all(&directory);
    std::fs::create_dir_all(&directory).unwrap();
    directory
}

/// Java's column is a comparison, so its violations are printed and do not fail the test.
#[test]
#[ignore = "slow"]
fn no_group_skips_a_message() {
    let plan = Plan::from_environment();
    println!("{plan:?}");
    let outcomes = on_each_implementation(async |kind| {
        Run::execute(kind, &plan, log_directory(&format!("seed-{}", plan.seed), kind)).await
    });
    judge(&plan, outcomes);
}

/// All remoting groups get and lose the attribute, so the orderly and lite pull consumers must ignore it.
#[test]
#[ignore = "slow"]
fn no_group_skips_a_message_while_its_mode_changes() {
    let _permits = java_servers(PERMITS_OF_MANY_CLIENTS);
    let plan = Plan::from_environment().with_mode_changes();
    println!("{plan:?}");
    let kind = ServerKind::FerroMq;
    let outcome = block_on(Run::execute(kind, &plan, log_directory(&format!("shared-{}", plan.seed), kind)));
    judge(&plan, vec![(kind, outcome)]);
}

fn judge(plan: &Plan, mut outcomes: Vec<(ServerKind, Outcome)>) {
    report::print(plan, &mut outcomes);
    for (_, outcome) in outcomes.iter().filter(|(kind, _)| *kind == ServerKind::FerroMq) {
        let violations = outcome.checker.violations.counts();
        assert_eq!(violations, [], "seed {}; the logs are in {}", plan.seed, outcome.directory.display());
    }
}
