//! Tests recorded stores of Java's.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use compat_tests::harness::{Broker, BrokerOptions, Namesrv, Scenarios, Scratch};
use serde_json::Value;

/// Returns every message of the topics, read by the Java client.
pub(crate) fn dump(namesrv: &Namesrv, topics: &BTreeSet<String>) -> Vec<String> {
    let scratch = Scratch::new();
    let file = scratch.join("dump");
    let list = topics.iter().cloned().collect::<Vec<_>>().join(",");
    Scenarios::new(&namesrv.address()).option("topics", list).option("file", file.display()).run("dump");
    std::fs::read_to_string(&file).expect("a dump").lines().map(str::to_owned).collect()
}

/// Unpacks a recorded store into the directory `store`. Also returns its manifest.
pub(crate) fn unpack_store(name: &str) -> (Scratch, Value) {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/stores");
    let archive = golden.join(format!("{name}.tar.gz"));
    let scratch = Scratch::new();
    test_support::unpack_store(&archive, scratch.path());
    let text = std::fs::read_to_string(golden.join(format!("{name}.json"))).expect("a manifest");
    (scratch, serde_json::from_str(&text).expect("a manifest"))
}

/// The settings of the recorded stores' broker.
pub(crate) const RECORDED: [(&str, &str); 7] = [
    ("mappedFileSizeCommitLog", "262144"),
    ("mappedFileSizeConsumeQueue", "2000"),
    ("maxHashSlotNum", "100"),
    ("maxIndexNum", "400"),
    ("mappedFileSizeTimerLog", "5200"),
    // The recorded messages are old, and none may be deleted, however full the disk is.
    ("fileReservedTime", "2000000"),
    ("cleanFileForciblyEnable", "false"),
];

/// Opens a recorded store. Compares the messages that the Java client reads with those that the Java broker
/// served after its restart.
fn recorded_store(name: &str) {
    let (scratch, manifest) = unpack_store(name);
    let mut namesrv = Namesrv::start();
    let options = BrokerOptions::new("broker-a").store(&scratch.join("store")).settings(&RECORDED);
    let mut broker = Broker::start(&options, &[&namesrv]);
    let count = compare_messages(&namesrv, &manifest, "Topic", false);
    assert!(count > 300, "{count} messages");
    broker.stop();
    namesrv.stop();
}

/// Compares the messages of the topics with a prefix, as the Java client reads them, with a manifest. Physical offsets
/// do not count in a store that `is_converted`. Returns the number of messages.
pub(crate) fn compare_messages(namesrv: &Namesrv, manifest: &Value, prefix: &str, is_converted: bool) -> usize {
    // For a batch queue the manifest lists the outer record, while a client receives the inner messages.
    let configs = manifest["topic_configs"].as_object().expect("topics");
    let batch: BTreeSet<&str> = configs
        .iter()
        .filter(|(_, config)| config["attributes"].to_string().contains("BatchCQ"))
        .map(|(topic, _)| topic.as_str())
        .collect();
    let mut expected: BTreeMap<(String, i64, i64), String> = BTreeMap::new();
    let mut topics = BTreeSet::new();
    for message in manifest["messages"].as_array().expect("messages") {
        let topic = message["topic"].as_str().expect("a topic");
        // The broker writes to system topics as soon as it runs, so they are not compared.
        if batch.contains(topic) || !topic.starts_with(prefix) {
            continue;
        }
        topics.insert(topic.to_owned());
        let number = |key: &str| message[key].as_i64().expect("a number");
        let word = |key: &str| message[key].as_str().unwrap_or("null").replace('\n', " ");
        let line = [
            number("size").to_string(),
            word("uniqKey"),
            number("bornTimestamp").to_string(),
            number("storeTimestamp").to_string(),
            number("reconsumeTimes").to_string(),
            word("tags"),
            word("keys"),
            word("bodySha256"),
        ];
        let phys = if is_converted { String::new() } else { number("physicalOffset").to_string() };
        expected.insert((topic.to_owned(), number("queueId"), number("queueOffset")), phys + "\t" + &line.join("\t"));
    }
    let mut found = BTreeMap::new();
    for line in dump(namesrv, &topics) {
        let fields: Vec<&str> = line.splitn(5, '\t').collect();
        let number = |at: usize| fields[at].parse::<i64>().expect("a number");
        let phys = if is_converted { "" } else { fields[3] };
        found.insert((fields[0].to_owned(), number(1), number(2)), format!("{phys}\t{}", fields[4]));
    }
    for (place, line) in &expected {
        assert_eq!(found.get(place), Some(line), "{place:?}");
    }
    assert_eq!(found.len(), expected.len(), "messages");
    expected.len()
}

#[test]
fn a_recorded_store_that_was_stopped_cleanly() {
    recorded_store("basic");
}

#[test]
fn a_recorded_store_that_was_killed() {
    recorded_store("unclean_sigkill");
}
