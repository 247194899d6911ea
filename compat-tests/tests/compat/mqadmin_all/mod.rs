//! Compares our `mqadmin` with Java's (5.5.0) on every command, against FerroMQ's servers and against Java's.
//!
//! `golden/mqadmin/commands.txt` has the cases and explains their format. Each runs on both clusters:
//!
//! 1. both tools run from the same state, and must print the same and have the same effect;
//! 2. ours must have the right exit code, and on FerroMQ's servers print valid JSON with `--json`;
//! 3. what Java's tool prints must not depend on the cluster.
//!
//! `MQADMIN_ONLY=topicList,topicRoute` runs only the cases of these commands.

mod cases;
mod cluster;
mod effect;
mod mask;
mod mock;
mod tools;

use std::collections::BTreeSet;

use compat_tests::harness::mqadmin::Finished;
use compat_tests::harness::{Output, ServerKind, java_servers};
use compat_tests::mqadmin::counted;
use serde::de::IgnoredAny;

use cases::{Case, Table};
use cluster::{Cluster, Shared};
use effect::State;
use tools::{Tool, Tools};

/// Rates and heartbeat times can change between two runs, so a case that differs is repeated.
const MAX_ATTEMPTS_PER_CASE: usize = 3;

/// The number of commands of Java's `mqadmin`.
const JAVA_COMMANDS: usize = 96;

#[test]
fn the_cases_cover_as_many_commands_as_java_has_and_ours_lists_them() {
    let help = std::process::Command::new(test_support::binary("mqadmin")).output().unwrap().stdout;
    let help = String::from_utf8(help).unwrap();
    let ours: BTreeSet<_> = help.lines().filter_map(|line| line.strip_prefix("   ")?.split(' ').next()).collect();
    let table = Table::load();
    let covered: BTreeSet<_> = table.cases.iter().filter(|case| case.exit_code == 0).map(Case::name).collect();
    assert_eq!(covered.intersection(&ours).count(), JAVA_COMMANDS, "{:?}", covered.difference(&ours));
}

#[test]
#[ignore = "slow"]
fn every_command_behaves_like_javas() {
    let _permits = java_servers(2);
    let table = Table::load();
    let only = std::env::var("MQADMIN_ONLY").ok();
    let is_selected = |case: &&Case| only.as_ref().is_none_or(|only| only.split(',').any(|name| name == case.name()));
    let shared = Shared::new();
    let clusters = std::thread::scope(|scope| {
        let shared = &shared;
        let starts =
            [ServerKind::FerroMq, ServerKind::Java].map(|kind| scope.spawn(move || Cluster::start(kind, shared)));
        starts.map(|start| start.join().expect("a cluster"))
    });
    let mut tools = Tools::start(&clusters);

    let listed = tools.java_commands();
    let succeeding = table.cases.iter().filter(|case| case.exit_code == 0);
    let covered: BTreeSet<_> = succeeding.map(|case| case.name().to_owned()).collect();
    assert_eq!(listed.len(), JAVA_COMMANDS, "{listed:?}");
    assert_eq!(Vec::from_iter(listed.difference(&covered)), [""; 0], "commands without a case that succeeds");

    let mut failed = Vec::new();
    for case in table.cases.iter().filter(is_selected) {
        let clusters = if case.needs_cluster() { &clusters[..] } else { &clusters[..1] };
        let mut attempts = (0..MAX_ATTEMPTS_PER_CASE).map(|_| check(&table, case, clusters, &mut tools));
        if let Some(differences) = attempts.try_fold(Vec::new(), |_, found| (!found.is_empty()).then_some(found)) {
            println!("== {}\n{}", case.line, differences.join("\n"));
            failed.push(&case.line);
        }
    }
    // The logs of the servers would hide the differences.
    tools.stop();
    drop(clusters);
    assert!(failed.is_empty(), "{} cases differ: {failed:#?}", failed.len());
}

/// What a tool did in a case.
struct Run {
    finished: Finished,
    /// The changes of servers and files, and the output of the `then` commands.
    effect: String,
}

/// Runs a case and returns what is wrong.
fn check(table: &Table, case: &Case, clusters: &[Cluster], tools: &mut Tools) -> Vec<String> {
    let (mut wrong, mut of_servers) = (Vec::new(), Vec::new());
    let (mut outputs, mut effects) = (Vec::new(), Vec::new());
    for cluster in clusters {
        let [java, ours] = [Tool::Java, Tool::Ours].map(|tool| run(case, tool, cluster, tools));
        let on_cluster = |what: String| format!("-- on {:?} servers: {what}", cluster.kind);
        outputs.extend(output_difference(case, &java.finished, &ours.finished).map(on_cluster));
        let effect = mask::difference(case, &java.effect, &ours.effect);
        effects.extend(effect.map(|lines| on_cluster(format!("the effect differs\n{lines}"))));
        if case.changes && java.effect.is_empty() && case.effect_differs.is_none() {
            wrong.push(on_cluster("the case changes nothing".to_owned()));
        }
        wrong.extend(check_ours(case, &ours.finished).map(on_cluster));
        of_servers.push(comparable(table, case, cluster, &java.finished));
    }
    wrong.extend(check_json(case, &run(case, Tool::OursWithJson, &clusters[0], tools).finished));
    for (found, reason) in [(outputs, &case.output_differs), (effects, &case.effect_differs)] {
        match reason {
            None => wrong.extend(found),
            Some(reason) if found.is_empty() => wrong.push(format!("-- no difference, although: {reason}")),
            Some(_) => {}
        }
    }
    if let [ours, java] = &of_servers[..]
        && ours != java
    {
        wrong.push(format!("-- Java's tool prints something else on our servers\n{}", mask::listing(java, ours)));
    }
    wrong
}

fn run(case: &Case, tool: Tool, cluster: &Cluster, tools: &mut Tools) -> Run {
    let name = cluster.unique_name();
    let expand = |line: &str| cluster.expand(&line.replace("{run}", &name));
    for line in &case.before {
        match line.strip_prefix("!replicas ") {
            Some(broker_name) => cluster.add_replica_group(&expand(broker_name)),
            None => drop(tools.run(Tool::Ours, cluster, &expand(line), None)),
        }
    }
    tools.reset_directory();
    let is_observed = tool != Tool::OursWithJson;
    let before = (case.changes && is_observed).then(|| State::of(cluster));
    let added = if tool == Tool::Java { "" } else { &case.added_options };
    let mut finished = tools.run(tool, cluster, &expand(&format!("{} {added}", case.line)), case.max_lines);
    let mut effect = tools.written_files() + &cluster.shared.mock.take_requests();
    effect.extend(before.map(|before| before.changes(cluster)));
    for line in case.then.iter().filter(|_| is_observed) {
        let Finished { stdout, stderr, .. } = tools.run(Tool::Ours, cluster, &expand(line), None);
        effect += &(stdout + &stderr);
    }
    for text in [&mut finished.stdout, &mut finished.stderr, &mut effect] {
        *text = text.replace(&name, "{run}");
    }
    Run { finished, effect }
}

fn output_difference(case: &Case, java: &Finished, ours: &Finished) -> Option<String> {
    let mut expected = java.stdout.as_str();
    if case.exit_code != 0 {
        // Java reports some failures at the end of stdout.
        if java.stderr.is_empty() && expected.len() <= ours.stdout.len() {
            return Some(format!("Java's tool does not fail\n{expected}"));
        }
        expected = expected.get(..ours.stdout.len()).unwrap_or(expected);
    } else if !java.stderr.is_empty() && case.max_lines.is_none() {
        return Some(format!("Java's tool fails\n{expected}{}", java.stderr));
    }
    mask::difference(case, expected, &ours.stdout).map(|lines| format!("stdout differs\n{lines}"))
}

fn check_ours(case: &Case, ours: &Finished) -> Option<String> {
    let errors = ours.stderr.lines().filter(|line| !line.starts_with("mqadmin: warning: "));
    let is_reported = errors.map(|line| line.starts_with("mqadmin: ")).eq((case.exit_code != 0).then_some(true));
    if !has_exit_code(case, ours) || !is_reported {
        return Some(format!("expected exit code {} and one line for a failure: {ours:?}", case.exit_code));
    }
    let printed = format!("{}{}", ours.stdout, ours.stderr);
    let missing = case.prints.iter().find(|pattern| !pattern.is_match(printed.as_bytes()));
    missing.map(|pattern| format!("ours does not print {pattern}\n{printed}"))
}

fn check_json(case: &Case, ours: &Finished) -> Option<String> {
    let is_json = |text: &str| serde_json::from_str::<IgnoredAny>(text).is_ok();
    let is_valid = is_json(&ours.stdout) || (ours.stdout.lines().all(is_json) && tools::is_stream(case.name()));
    (!is_valid || !has_exit_code(case, ours)).then(|| format!("with --json: {ours:?}"))
}

/// A command that runs until it is killed has no exit code.
fn has_exit_code(case: &Case, ours: &Finished) -> bool {
    ours.code == Some(case.exit_code) || (case.max_lines.is_some() && ours.code.is_none())
}

/// Returns the lines of Java's output that must not depend on the cluster.
fn comparable(table: &Table, case: &Case, cluster: &Cluster, java: &Finished) -> Vec<String> {
    let plain = |text: &str| -> String {
        let text = cluster.abbreviate(text);
        let lines = text.lines().filter(|line| !line.starts_with("\tat ") && !line.starts_with("\t... "));
        lines.map(|line| mask::collapse(table.varying.iter().chain(&case.masks), line) + "\n").collect()
    };
    if case.servers.not {
        return Vec::new();
    }
    let output = Output { command: String::new(), stdout: plain(&java.stdout), stderr: plain(&java.stderr) };
    let mut mode = case.servers;
    // The order of brokers depends on the hashes of their ports.
    mode.sorted |= case.is_unordered || output.stdout.contains("{master}");
    let mut lines = counted(mode, &output);
    // Java's controller lists this object among its keys.
    lines.retain(|line| line != "jraftConfig");
    lines
}
