//! No unchanged application works worse than on Java. Each row of the [table](table) runs one application of the real Java client
//! in one deployment, with Apache's sample `broker.conf` and with an empty one. The results of Java's servers are recorded.
//!
//! `DEPLOYMENT_ROWS=slave,tag` runs or records only the rows whose names contain one of those texts.

mod site;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Command;

use compat_tests::harness::binaries::workspace;
use compat_tests::harness::namespaces::isolated;
use compat_tests::harness::{ServerKind, java_servers, maven};
use serde::{Deserialize, Serialize};
use test_support::{binary, block_on, by_level, skip};

use self::site::{BrokerFile, Site};
use self::table::{HARMS, Level, ROWS, Row};

/// What an application has observed.
#[derive(Debug, Deserialize, Serialize)]
struct Outcome {
    /// The number of successful sends and creations of topics.
    accepted: u32,
    delivered: u32,
    /// Each set of properties that a delivered message had.
    properties: BTreeSet<String>,
}

/// The outcomes by the name of a row and of a [`BrokerFile`].
type Outcomes = BTreeMap<String, Outcome>;

impl Outcome {
    /// Reads the verdict of a scenario, which is the report of `Tally.java` and a duration in brackets.
    fn parse(verdict: &str) -> Outcome {
        let mut words = verdict.rsplit_once(" (").expect("a duration").0.split(' ');
        let mut number = || words.next().and_then(|word| word.parse().ok()).expect("a number");
        Outcome { accepted: number(), delivered: number(), properties: words.map(str::to_owned).collect() }
    }

    fn is_worse_than(&self, java: &Outcome) -> bool {
        self.accepted < java.accepted || self.delivered < java.delivered || self.properties != java.properties
    }
}

fn case_name(row: &Row, file: BrokerFile) -> String {
    format!("{} ({file:?})", row.name)
}

fn recording() -> PathBuf {
    workspace().join("compat-tests/golden/ordinary-deployments.json")
}

fn recorded() -> Outcomes {
    serde_json::from_slice(&std::fs::read(recording()).unwrap()).unwrap()
}

/// Runs the rows up to a level in namespaces of their own, where the servers have their default ports.
fn run(kind: ServerKind, level: Level, judge: impl FnOnce(Outcomes)) {
    if !Command::new("unshare").args(["--net", "ip", "link"]).output().is_ok_and(|ended| ended.status.success()) {
        return skip("network namespaces need root and iproute2");
    }
    let filter = std::env::var("DEPLOYMENT_ROWS").unwrap_or_default();
    let is_chosen = |row: &&Row| row.level <= level && filter.split(',').any(|text| row.name.contains(text));
    let rows = Vec::from_iter(ROWS.iter().filter(is_chosen));
    assert!(!rows.is_empty(), "no row's name contains {filter:?}");
    let prepare = || {
        for row in &rows {
            maven::scenarios(row.client.version().number());
        }
        let permits = (kind == ServerKind::Java).then(|| (maven::reference(), java_servers(4)));
        (binary("mqbroker"), permits)
    };
    isolated(prepare, || {
        site::create_machines();
        let mut outcomes = Outcomes::new();
        for rows in rows.chunk_by(|one, other| one.deployment == other.deployment) {
            for file in BrokerFile::ALL {
                let verdicts = block_on(async { Site::start(kind, rows[0].deployment, file).await.run(rows).await });
                outcomes.extend(rows.iter().zip(verdicts).map(|(row, it)| (case_name(row, file), Outcome::parse(&it))));
            }
        }
        judge(outcomes);
    });
}

#[test]
fn no_application_works_worse_than_on_java() {
    run(ServerKind::FerroMq, by_level(Level::Default, Level::Full), |outcomes| {
        let java = recorded();
        let worse = outcomes.iter().filter(|(case, outcome)| outcome.is_worse_than(&java[*case]));
        let worse =
            Vec::from_iter(worse.map(|(case, own)| format!("{case}\n  FerroMQ: {own:?}\n  Java: {:?}", java[case])));
        assert!(worse.is_empty(), "{}", worse.join("\n"));
    });
}

#[test]
#[ignore = "overwrites the recording, and takes minutes"]
fn record_the_results_of_java() {
    run(ServerKind::Java, Level::Full, |outcomes| {
        let mut all = recorded();
        all.extend(outcomes);
        all.retain(|case, _| ROWS.iter().any(|row| BrokerFile::ALL.iter().any(|file| *case == case_name(row, *file))));
        std::fs::write(recording(), serde_json::to_string_pretty(&all).unwrap() + "\n").unwrap();
    });
}

#[test]
fn each_row_works_on_java() {
    let java = recorded();
    for case in ROWS.iter().flat_map(|row| BrokerFile::ALL.map(|file| case_name(row, file))) {
        assert!(java.get(&case).is_some_and(|outcome| outcome.delivered > 0), "record Java's result of {case}");
    }
}

#[test]
fn each_default_that_differs_from_java_names_the_rows_that_could_show_its_harm() {
    let manual = std::fs::read_to_string(workspace().join("docs/configuration.md")).unwrap();
    let (_, access) =
        manual.split_once("| default | upgrade step |\n| --- | --- |\n").expect("the defaults for access");
    let access = access.lines().map_while(|line| line.strip_prefix("| "));
    let defaults = Vec::from_iter(config::safe_defaults::TABLE.iter().map(|row| row.key).chain(access));
    for default in &defaults {
        let is_named = HARMS.iter().any(|(beginning, rows)| default.starts_with(beginning) && !rows.is_empty());
        assert!(is_named, "add the rows that could show the harm of this default to HARMS: {default}");
    }
    for (beginning, rows) in HARMS {
        assert!(defaults.iter().any(|default| default.starts_with(beginning)), "no default begins with {beginning:?}");
        for name in *rows {
            assert!(ROWS.iter().any(|row| row.name == *name), "the table has no row {name:?}");
        }
    }
}
