//! Prints the table of pauses and duplicates, and saves the evidence of long pauses.

use std::fmt::Write;
use std::ops::Range;
use std::time::{Duration, Instant};

use compat_tests::harness::ServerKind;
use test_cluster::workload::{Checker, Consumer, Impact, StartReport};

use super::member::{REQUESTS_FILE, unix_millis};
use super::plan::{Group, Plan, QUEUES_PER_BROKER};
use super::run::{FREEZE_TIME, Outcome};

pub(super) const START: &str = "start";
pub(super) const JOIN: &str = "join";
pub(super) const ROLLOUT: &str = "rolling restart";
pub(super) const LOST_CONNECTION: &str = "lost connection";
pub(super) const CRASH: &str = "member crash";
pub(super) const FREEZE: &str = "member freeze";
pub(super) const BROKER_RESTART: &str = "broker restart";
pub(super) const BROKER_HANG: &str = "broker hang";
pub(super) const ADD_BROKER: &str = "added broker";
pub(super) const MODE_CHANGE: &str = "mode change";

/// The rows of the table. Each has the pause that the fault itself or a timeout of the remoting clients explains.
const ROWS: [(&str, Duration); 10] = [
    (START, Duration::ZERO),
    (JOIN, Duration::ZERO),
    (ROLLOUT, Duration::ZERO),
    // The timeout of a pull.
    (LOST_CONNECTION, Duration::from_secs(30)),
    (CRASH, Duration::ZERO),
    (FREEZE, FREEZE_TIME),
    // The delay after a failed pull.
    (BROKER_RESTART, Duration::from_secs(3)),
    (BROKER_HANG, FREEZE_TIME),
    // The interval of route lookups.
    (ADD_BROKER, Duration::from_secs(30)),
    (MODE_CHANGE, Duration::ZERO),
];
/// A pause is *long* if it exceeds the explained one by more than this.
pub(super) const MAX_UNEXPLAINED_PAUSE: Duration = Duration::from_secs(5);
/// The evidence of a pause includes this time before it, in which its locks were last renewed.
const LOCK_INTERVAL: Duration = Duration::from_secs(20);

/// Judges the groups' starts, and prints the results of all implementations as one table.
pub(super) fn print(plan: &Plan, outcomes: &mut [(ServerKind, Outcome)]) {
    let header = ["event".to_owned(), "explained".to_owned(), "server".to_owned()];
    let mut rows = vec![Vec::from_iter(header.into_iter().chain(plan.groups.iter().map(|group| title(*group))))];
    let mut add_row = |event: &str, explained: &str, server: &str, cells: Vec<String>| {
        rows.push([[event, explained, server].map(str::to_owned).to_vec(), cells].concat());
    };
    add_row("asks for", "", "", plan.groups.iter().map(|group| format!("{:?}", group.position)).collect());
    for (event, explained) in ROWS {
        for (kind, Outcome { checker, .. }) in outcomes.iter() {
            if checker.events().iter().any(|it| it.name == event) {
                let cells = plan.groups.iter().map(|group| cell(&impacts(checker, event, *group), explained));
                add_row(event, &format!("{} s", explained.as_secs()), &format!("{kind:?}"), cells.collect());
            }
        }
    }
    for (kind, outcome) in outcomes.iter_mut() {
        let reports = Vec::from_iter(plan.groups.iter().map(|group| outcome.checker.check_start(group.id())));
        let cell = |report: &StartReport| format!("{} / {}", report.skipped.len(), report.replayed.len());
        add_row("skipped / replayed", "", &format!("{kind:?}"), reports.iter().map(cell).collect());
        save_pauses(plan, outcome);
        let violations = outcome.checker.violations.counts();
        println!("{kind:?} has the violations {violations:?}. Its logs are in {}", outcome.directory.display());
    }
    println!("\nSeed {}: the longest pause of any queue in seconds / the number of duplicates.", plan.seed);
    println!(
        "! marks a pause that exceeds the explained one by more than {MAX_UNEXPLAINED_PAUSE:?}.\n\n{}",
        table(&rows)
    );
}

/// Formats rows as a Markdown table. The first row is the header.
pub(super) fn table(rows: &[Vec<String>]) -> String {
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or_default();
    let widths = Vec::from_iter((0..rows[0].len()).map(width));
    let rule = Vec::from_iter(widths.iter().map(|width| "-".repeat(*width)));
    let mut text = String::new();
    for row in [&rows[0], &rule].into_iter().chain(&rows[1..]) {
        row.iter().zip(&widths).for_each(|(cell, width)| write!(text, "| {cell:width$} ").unwrap());
        text.push_str("|\n");
    }
    text
}

fn title(group: Group) -> String {
    let consumer = match group.consumer() {
        Consumer::JavaOrderly => "orderly",
        Consumer::JavaLitePull => "lite pull",
        _ => "push",
    };
    format!("{} {consumer}", group.client.name())
}

fn impacts<'c>(checker: &'c Checker, event: &str, group: Group) -> Vec<&'c Impact> {
    checker.events().iter().filter(|it| it.name == event).filter_map(|it| it.impacts.get(&group.id())).collect()
}

fn cell(impacts: &[&Impact], explained: Duration) -> String {
    let Some(pause) = impacts.iter().map(|impact| impact.longest_pause()).max() else { return "stalled".to_owned() };
    let duplicates: u64 = impacts.iter().map(|impact| impact.duplicates).sum();
    format!(
        "{:.1}{} / {duplicates}",
        pause.as_secs_f64(),
        if pause > explained + MAX_UNEXPLAINED_PAUSE { "!" } else { "" }
    )
}

/// Writes the longest pause of each queue in each event to `pauses.log`. A long one is followed by the group's requests
/// to that broker, which show who held the queue and its lock.
fn save_pauses(plan: &Plan, Outcome { checker, directory }: &Outcome) {
    let requests = std::fs::read_to_string(directory.join(REQUESTS_FILE)).unwrap();
    let mut text = String::new();
    for event in checker.events() {
        let (_, explained) = ROWS.into_iter().find(|(name, _)| *name == event.name).expect("a row for the event");
        for group in &plan.groups {
            for (queue, pause) in event.impacts.get(&group.id()).into_iter().flat_map(|impact| &impact.pauses) {
                let broker = format!("broker-{}", queue / QUEUES_PER_BROKER);
                let queue = format!("{broker} queue {}", queue % QUEUES_PER_BROKER);
                let length = pause.end - pause.start;
                let start = unix_millis(pause.start);
                writeln!(text, "{}, {}, {queue}: {length:.1?} from {start}", event.name, title(*group)).unwrap();
                if length > explained + MAX_UNEXPLAINED_PAUSE {
                    text += &excerpt(&requests, &broker, &group.name(), pause.start - LOCK_INTERVAL..pause.end);
                }
            }
        }
    }
    std::fs::write(directory.join("pauses.log"), text).unwrap();
}

/// Returns a group's requests to a broker in a period. Of a request that repeats, only the first line stays.
fn excerpt(requests: &str, broker: &str, group: &str, period: Range<Instant>) -> String {
    let period = unix_millis(period.start)..=unix_millis(period.end);
    let mut lines = Vec::from_iter(requests.lines().filter_map(|line| line.split_once(' ')));
    lines.retain(|(time, text)| {
        period.contains(&time.parse().unwrap()) && text.contains(broker) && text.contains(group)
    });
    lines.dedup_by_key(|(_, text)| *text);
    lines.into_iter().map(|(time, text)| format!("    {time} {text}\n")).collect()
}
