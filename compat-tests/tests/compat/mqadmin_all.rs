//! Runs all commands of Java's mqadmin (5.5.0) against our servers, and compares the output with that against
//! Java's.
//!
//! `golden/mqadmin/commands.txt` lists the commands and how they are compared; the recorded outputs are in the
//! same directory. `COMPAT_SERVER=java` runs the commands against the Java servers, and `MQADMIN_RECORD=1` then
//! records the outputs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use compat_tests::harness::java::Java;
use compat_tests::harness::process::Process;
use compat_tests::harness::{
    BrokerOptions, Connection, Frame, Output, Scratch, ServerKind, Servers, admin, maven, ports, until,
};
use compat_tests::mqadmin::{Run, Table, counted, directory};

const UPDATE_CONSUMER_OFFSET: i32 = 15;
const UPDATE_AND_CREATE_TOPIC: i32 = 17;
const HEART_BEAT: i32 = 34;
const GET_ROUTEINFO_BY_TOPIC: i32 = 105;
const TOPIC: &str = "WireTopic";
const MESSAGES: i32 = 8;
/// Time limit for all commands on a loaded machine.
const LIMIT: Duration = Duration::from_secs(600);

const TOPICS: &str = r#"[
    {"topicName": "CliList1", "readQueueNums": 1, "writeQueueNums": 1, "perm": 6},
    {"topicName": "CliList2", "readQueueNums": 2, "writeQueueNums": 2, "perm": 6}
]"#;
const GROUPS: &str = r#"[{"groupName": "CliGList1"}, {"groupName": "CliGList2", "retryMaxTimes": 3}]"#;

/// Creates the topics, messages and offsets that the commands need.
fn prepare(servers: &Servers) {
    let mut connection = Connection::open(&servers.broker());
    let mut call = |request: &Frame| {
        let answer = connection.call(request);
        assert_eq!(answer.code, 0, "{answer:?}");
    };
    for (topic, queues, perm) in [(TOPIC, 4, 6), ("WireRO", 1, 4), ("WireOrder", 4, 6)] {
        let create = Frame::request(UPDATE_AND_CREATE_TOPIC)
            .field("topic", topic)
            .field("defaultTopic", "TBW102")
            .field("readQueueNums", queues)
            .field("writeQueueNums", queues)
            .field("perm", perm)
            .field("topicFilterType", "SINGLE_TAG")
            .field("topicSysFlag", 0)
            .field("order", false);
        call(&create);
    }
    for number in 0..MESSAGES {
        let tag = if number % 2 == 0 { "TagA" } else { "TagB" };
        let key = format!("7F00000152214E0E2F2A93D6C709{number:04X}");
        let properties = format!(
            "KEYS\u{1}SK{number} SK\u{2}UNIQ_KEY\u{1}{key}\u{2}WAIT\u{1}true\u{2}TAGS\u{1}{tag}\u{2}a\u{1}{number}\u{2}"
        );
        let send = Frame::message(TOPIC, number % 4, format!("sync {number}"))
            .field("producerGroup", "PG_cli")
            .field("bornTimestamp", 1_795_971_526_409_i64)
            .field("properties", properties);
        call(&send);
    }
    // A consumer of each group registers and unregisters, which creates the retry topic.
    for group in ["CG_cli", "CG_alive"] {
        let heartbeat = format!(
            r#"{{"clientID":"127.0.0.1@cli","consumerDataSet":[{{"groupName":"{group}","consumeType":"CONSUME_PASSIVELY","messageModel":"CLUSTERING",
        "consumeFromWhere":"CONSUME_FROM_FIRST_OFFSET","subscriptionDataSet":[{{"classFilterMode":false,"topic":"{TOPIC}","subString":"*",
        "tagsSet":[],"codeSet":[],"subVersion":1,"expressionType":"TAG"}}],"unitMode":false}}],"producerDataSet":[]}}"#
        );
        call(&Frame::request(HEART_BEAT).body(heartbeat));
    }
    for queue in 0..4 {
        let commit = Frame::request(UPDATE_CONSUMER_OFFSET)
            .field("consumerGroup", "CG_cli")
            .field("topic", TOPIC)
            .field("queueId", queue)
            .field("commitOffset", 1);
        call(&commit);
    }
    // A consumer that does not find a topic tries again only after 20 s.
    let mut namesrv = Connection::open(&servers.namesrv());
    for topic in [TOPIC, "WireOrder", "%RETRY%CG_alive"] {
        let query = Frame::request(GET_ROUTEINFO_BY_TOPIC).field("topic", topic);
        until(topic, || namesrv.call(&query).code == 0);
    }
}

/// Runs lines in one Java process.
fn run(servers: &Servers, lines: &[String]) -> Vec<Output> {
    let scratch = Scratch::new();
    std::fs::write(scratch.join("topics.json"), TOPICS).expect("a file");
    std::fs::write(scratch.join("groups.json"), GROUPS).expect("a file");
    let script = scratch.join("commands");
    std::fs::write(&script, lines.join("\n")).expect("a script");
    let closed = format!("127.0.0.1:{}", ports::broker_port());
    let jvm = ["-Xmx256m".to_owned(), format!("-Duser.home={}", scratch.path().display())];
    let java = Java::short(&maven::scenarios("5.5.0"), "compat.Mqadmin", &jvm)
        .arguments([script])
        .arguments([&servers.namesrv(), &servers.broker(), &closed, TOPIC, &MESSAGES.to_string()])
        .directory(scratch.path());
    let mut process = Process::start_java("mqadmin", java, &scratch.join("mqadmin.log"));
    let status = process.wait(LIMIT);
    let log = process.log();
    assert_eq!(status.code(), Some(0), "the exit code\n{log}");
    let outputs = admin::parse(&log);
    assert_eq!(outputs.len(), lines.len(), "outputs\n{log}");
    outputs
}

fn name(run: &Run) -> &str {
    run.command().unwrap_or("files")
}

fn record(runs: &[Run], outputs: &[Output]) {
    let mut files: BTreeMap<&str, String> = BTreeMap::new();
    for (run, output) in runs.iter().zip(outputs) {
        let Output { command, stdout, stderr } = output;
        let block = format!("$ mqadmin {command}\n[stdout]\n{stdout}[stderr]\n{stderr}[end]\n\n");
        files.entry(name(run)).or_default().push_str(&block);
    }
    for (name, text) in files {
        std::fs::write(directory().join(format!("{name}.txt")), text.trim_end().to_owned() + "\n").expect("a file");
    }
}

/// Returns the recorded outputs of a command, in order.
fn recorded(name: &str) -> Vec<Output> {
    let path = directory().join(format!("{name}.txt"));
    admin::parse(&std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display())))
}

#[test]
fn all_commands() {
    let table = Table::load();
    let servers = Servers::start(&BrokerOptions::new("broker-a").set("traceTopicEnable", "true"));
    prepare(&servers);
    let lines: Vec<String> = table.runs.iter().map(Run::line).chain(["!help".to_owned()]).collect();
    let mut outputs = run(&servers, &lines);
    servers.stop();
    let help = outputs.pop().expect("the list of commands");
    if std::env::var_os("MQADMIN_RECORD").is_some() {
        assert_eq!(ServerKind::chosen(), ServerKind::Java, "outputs are recorded only from Java's servers");
        return record(&table.runs, &outputs);
    }
    every_command_is_in_the_table(&table, &help);
    let mut golden: BTreeMap<&str, std::vec::IntoIter<Output>> = BTreeMap::new();
    let mut different = Vec::new();
    for (run, output) in table.runs.iter().zip(&outputs) {
        let expected = golden.entry(name(run)).or_insert_with(|| recorded(name(run)).into_iter()).next();
        let expected = expected.filter(|expected| expected.command == output.command);
        let expected = expected.unwrap_or_else(|| panic!("{} is not recorded", output.command));
        let (expected, found) = (counted(run.mode, &expected), counted(run.mode, output));
        if expected != found {
            let (expected, found) = (expected.join("\n  "), found.join("\n  "));
            different.push(format!("== {}\n- Java\n  {expected}\n- ours\n  {found}", output.command));
        }
    }
    assert!(different.is_empty(), "{} commands\n{}", different.len(), different.join("\n"));
}

fn every_command_is_in_the_table(table: &Table, help: &Output) {
    // `   updateTopic             Update or create topic.`
    let listed: BTreeSet<&str> = help
        .stdout
        .lines()
        .filter_map(|line| line.strip_prefix("   "))
        .filter_map(|line| line.split_whitespace().next())
        .collect();
    let known: BTreeSet<&str> = table.claims.keys().map(String::as_str).collect();
    assert_eq!(listed, known, "the commands of mqadmin and those of the table\n{}", help.stdout);
    for (name, claim) in &table.claims {
        let compared = table.runs.iter().any(|run| run.command() == Some(name) && !run.mode.not);
        let elsewhere = ["works on local files", "compared by the test"];
        let elsewhere = elsewhere.iter().any(|reason| claim.remark.starts_with(reason));
        assert!(compared || elsewhere || claim.status != "same", "{name} is never run");
    }
}

#[test]
fn the_page_is_that_of_the_table() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/mqadmin.md");
    let marker = "<!-- The rest is generated from compat-tests/golden/mqadmin/commands.txt -->\n";
    let page = std::fs::read_to_string(&path).expect("the page");
    let (usage, section) = page.split_once(marker).expect("the marker");
    let generated = Table::load().support_section();
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, [usage, marker, &generated].concat()).expect("the page");
    } else {
        assert_eq!(section, generated, "docs/mqadmin.md is outdated: run this test with UPDATE_DOCS=1");
    }
}
