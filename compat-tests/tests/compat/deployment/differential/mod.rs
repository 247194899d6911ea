//! Takes an ordinary group and a group with shared queues through the same events, and compares what they get.
//!
//! | variable | meaning |
//! |---|---|
//! | `DIFFERENTIAL_RUNS=0..50,77,added-tag` | seeds, ranges of seeds and names of [`cases`]; `cases` stands for all of those |
//! | `DIFFERENTIAL_JOBS=8` | the number of runs at a time; two for each core by default |

mod application;
mod cases;
mod ledger;
mod plan;
mod random;
mod run;
mod traffic;

use std::sync::Mutex;

use compat_tests::harness::{ServerKind, java_servers};
use test_support::block_on;

use self::ledger::Side;
use self::plan::Plan;
use self::run::{Outcome, Run};
use super::member::Client;
use super::{PERMITS_OF_MANY_CLIENTS, log_directory, report};

const DEFAULT_RUNS: &str = "cases,0..6";
const JOBS_PER_CORE: usize = 2;

#[test]
#[ignore = "slow"]
fn shared_queues_are_never_worse() {
    let _permits = java_servers(PERMITS_OF_MANY_CLIENTS);
    for client in [Client::V4_9, Client::V5_5, Client::Go] {
        client.build();
    }
    let runs = std::env::var("DIFFERENTIAL_RUNS").unwrap_or_else(|_| DEFAULT_RUNS.to_owned());
    let plans = Vec::from_iter(runs.split(',').flat_map(select));
    let outcomes = execute_all(&plans);
    println!("\nEach cell has the ordinary group's figure, and then the shared group's.\n\n{}", table(&outcomes));
    let failed = outcomes.iter().filter(|(_, outcome)| outcome.as_ref().is_none_or(|it| !it.violations.is_empty()));
    let failed = Vec::from_iter(failed.map(|(plan, _)| plan.name.as_str()));
    assert!(failed.is_empty(), "repeat the failed runs with DIFFERENTIAL_RUNS={}", failed.join(","));
}

fn select(word: &str) -> Vec<Plan> {
    let seed = |text: &str| text.parse::<u64>().ok();
    if let Some((first, end)) = word.split_once("..") {
        let (first, end) = seed(first).zip(seed(end)).expect("a range of seeds");
        return (first..end).map(random::plan).collect();
    }
    if let Some(seed) = seed(word) {
        return vec![random::plan(seed)];
    }
    let plans = Vec::from_iter(cases::all().into_iter().filter(|plan| word == "cases" || plan.name == word));
    assert!(!plans.is_empty(), "no case has the name {word}");
    plans
}

/// Executes several plans at a time, because a run mostly waits. A run that panics has no outcome.
fn execute_all(plans: &[Plan]) -> Vec<(&Plan, Option<Outcome>)> {
    let jobs = match std::env::var("DIFFERENTIAL_JOBS") {
        Ok(jobs) => jobs.parse().expect("a number of jobs"),
        Err(_) => JOBS_PER_CORE * std::thread::available_parallelism().map_or(1, usize::from),
    };
    let waiting = Mutex::new(plans.iter().enumerate());
    let take_next = || waiting.lock().unwrap().next();
    let work = || Vec::from_iter(std::iter::from_fn(take_next).map(|(index, plan)| (index, execute(plan))));
    let mut outcomes: Vec<_> = std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..jobs).map(|_| scope.spawn(work)));
        threads.into_iter().flat_map(|thread| thread.join().expect("a finished job")).collect()
    });
    outcomes.sort_by_key(|(index, _)| *index);
    outcomes.into_iter().map(|(index, outcome)| (&plans[index], outcome)).collect()
}

fn execute(plan: &Plan) -> Option<Outcome> {
    let directory = log_directory(&format!("differential-{}", plan.name), ServerKind::FerroMq);
    let outcome = std::panic::catch_unwind(|| block_on(Run::execute(plan, &directory))).ok();
    let violations = outcome.iter().flat_map(|it| &it.violations).map(|text| format!("\n    {text}"));
    let summary = row(plan, outcome.as_ref()).join(" | ");
    println!("{summary}{}", String::from_iter(violations));
    outcome
}

fn table(outcomes: &[(&Plan, Option<Outcome>)]) -> String {
    let header = ["run", "sent", "lost", "duplicates", "dead letters", "longest pause in s", "violations"];
    let mut rows = vec![header.map(str::to_owned).to_vec()];
    rows.extend(outcomes.iter().map(|(plan, outcome)| row(plan, outcome.as_ref())));
    report::table(&rows)
}

fn row(plan: &Plan, outcome: Option<&Outcome>) -> Vec<String> {
    let Some(Outcome { ledger, violations }) = outcome else {
        return [plan.name.as_str(), "", "", "", "", "", "a panic"].map(str::to_owned).to_vec();
    };
    let [ordinary, shared] = Side::BOTH.map(|side| ledger.figures(side));
    vec![
        plan.name.clone(),
        ledger.sent().to_string(),
        format!("{} / {}", ordinary.lost, shared.lost),
        format!("{} / {}", ordinary.duplicates, shared.duplicates),
        format!("{} / {}", ordinary.dead_letters, shared.dead_letters),
        format!("{:.1} / {:.1}", ordinary.longest_pause.as_secs_f64(), shared.longest_pause.as_secs_f64()),
        violations.len().to_string(),
    ]
}
