//! Tests messages with an arbitrary delivery time: across restarts and kills, and in recorded stores.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use compat_tests::harness::{
    Broker, BrokerOptions, ClientVersion, Connection, Frame, Namesrv, Scenarios, Scratch, ServerKind, Servers, until,
};
use serde_json::Value;

use crate::scenarios_store::unpack_store;

const GET_BROKER_RUNTIME_INFO: i32 = 28;
const TOPIC: &str = "Timers";

/// Parts of a scenario that share a topic and a file of acknowledged messages.
struct Story {
    namesrv: Namesrv,
    scratch: Scratch,
}

impl Story {
    fn new() -> Story {
        Story { namesrv: Namesrv::start(), scratch: Scratch::new() }
    }

    fn part(&self) -> Scenarios {
        Scenarios::new(&self.namesrv.address())
            .option("topic", TOPIC)
            .option("file", self.scratch.join("acks").display())
    }

    fn broker(&self) -> Broker {
        // Small files give the timer log several files.
        let options = BrokerOptions::new("broker-a")
            .set("mappedFileSizeTimerLog", "20800")
            .set("mappedFileSizeCommitLog", "1048576");
        Broker::start(&options, &[&self.namesrv])
    }
}

/// Returns the number of messages in all queues of a topic.
pub(crate) fn count(broker: &Broker, topic: &str) -> i64 {
    broker.ends(topic).iter().sum()
}

/// Returns a number of GET_BROKER_RUNTIME_INFO.
pub(crate) fn runtime(broker: &Broker, key: &str) -> i64 {
    let answer = Connection::open(&broker.address()).call(&Frame::request(GET_BROKER_RUNTIME_INFO));
    let info: Value = serde_json::from_slice(&answer.body).expect("a table");
    info["table"][key].as_str().expect("a value").parse().expect("a number")
}

#[test]
fn clients_of_all_versions() {
    let servers = Servers::start(&BrokerOptions::new("broker-a"));
    for version in ClientVersion::newest_and(&[ClientVersion::V5_3_3, ClientVersion::V4_9_8]) {
        Scenarios::new(&servers.namesrv()).version(version).run("timer-deliver,timer-refused,timer-delete");
    }
    servers.stop();
}

#[test]
fn recalls() {
    let servers = Servers::start(&BrokerOptions::new("broker-a").set("recallMessageEnable", "true"));
    Scenarios::new(&servers.namesrv()).run("timer-recall");
    servers.stop();
    let servers = Servers::start(&BrokerOptions::new("broker-a"));
    Scenarios::new(&servers.namesrv()).run("timer-recall-forbidden");
    servers.stop();
}

#[test]
fn timed_messages_survive_a_restart() {
    let mut story = Story::new();
    let mut broker = story.broker();
    story.part().option("count", 600).option("after", 6000).option("spread", 4000).run("timer-produce");
    broker.stop();
    broker.start_again(&[&story.namesrv]);
    story.part().option("exact", true).run("timer-verify");
    broker.stop();
    story.namesrv.stop();
}

/// The broker is killed twice during the delivery. A Java broker repeats the messages of the last second,
/// FerroMQ repeats none.
#[test]
fn a_kill_loses_nothing_and_repeats_nothing() {
    let mut story = Story::new();
    let mut broker = story.broker();
    story.part().option("count", 3000).option("after", 6000).option("spread", 6000).run("timer-produce");
    for part in [500, 1800] {
        until("some delivered messages", || count(&broker, TOPIC) >= part);
        broker.kill();
        broker.start_again(&[&story.namesrv]);
    }
    let exact = ServerKind::chosen() != ServerKind::Java;
    story.part().option("exact", exact).run("timer-verify");
    broker.stop();
    story.namesrv.stop();
}

/// Fifty thousand messages: the broker is killed while all wait, and again during the delivery. `rmq-bench`
/// checks them.
#[test]
#[ignore = "slow"]
fn a_kill_with_many_waiting_loses_none_and_none_is_early() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rmq-bench"));
    command.args(["timer-crash", "--pending", "50000", "--ahead", "12", "--spread", "10"]);
    if ServerKind::chosen() == ServerKind::Java {
        command.arg("--java");
    }
    let output = command.output().expect("rmq-bench runs");
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    println!("{text}");
    assert!(output.status.success() && text.contains("\"lost\":0"), "{text}");
}

fn now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970");
    i64::try_from(since.as_millis()).expect("a number")
}

/// Opens a recorded store with waiting timed messages. Messages that are due must be delivered with their
/// bodies; the others are counted.
fn recorded_store(name: &str, topic: &str, settings: &[(&str, &str)]) {
    let (scratch, manifest) = unpack_store(name);
    let messages = manifest["messages"].as_array().expect("messages");
    let word = |message: &Value, key: &str| message[key].as_str().unwrap_or_default().to_owned();
    let of_topic = |name: &'static str| messages.iter().filter(move |message| message["topic"] == *name);
    let known: Vec<String> =
        messages.iter().filter(|message| message["topic"] == *topic).map(|message| word(message, "uniqKey")).collect();
    let recalled: Vec<&str> = of_topic("rmq_sys_wheel_timer")
        .filter_map(|message| message["properties"]["TIMER_DEL_UNIQKEY"].as_str())
        .collect();
    // Key, delivery time and body of the waiting messages.
    let mut pending: BTreeMap<String, (i64, String)> = BTreeMap::new();
    for message in of_topic("rmq_sys_wheel_timer") {
        let key = word(message, "uniqKey");
        if !known.contains(&key) && !recalled.contains(&key.as_str()) {
            let due = message["properties"]["TIMER_OUT_MS"].as_str().and_then(|due| due.parse().ok()).expect("a time");
            pending.insert(key, (due, word(message, "bodySha256")));
        }
    }
    assert!(pending.len() >= 2, "{pending:?}");

    let mut namesrv = Namesrv::start();
    let options = BrokerOptions::new("broker-a")
        .store(&scratch.join("store"))
        .settings(settings)
        .set("fileReservedTime", "2000000");
    let mut broker = Broker::start(&options, &[&namesrv]);
    // Messages within a minute of their delivery time may be in either state.
    let overdue: Vec<_> = pending.iter().filter(|(_, (due, _))| due + 60_000 < now()).collect();
    let waiting = pending.values().filter(|(due, _)| due - 60_000 > now()).count();
    let expected = (known.len() + overdue.len()) as i64;
    until("the delivery of overdue messages", || count(&broker, topic) >= expected);
    if overdue.len() + waiting == pending.len() {
        until("the number of waiting messages", || {
            runtime(&broker, "timerOffsetBehind") == 0 && runtime(&broker, "timerCongestNum") == waiting as i64
        });
        assert_eq!(count(&broker, topic), expected);
    }
    let dump = scratch.join("dump");
    Scenarios::new(&namesrv.address()).option("topics", topic).option("file", dump.display()).run("dump");
    let found = std::fs::read_to_string(&dump).expect("a dump");
    for (key, (_, body)) in overdue {
        let times = found.lines().filter(|line| line.contains(key.as_str()) && line.contains(body.as_str())).count();
        assert_eq!(times, 1, "{key}");
    }
    broker.stop();
    namesrv.stop();
}

#[test]
fn a_recorded_store_with_timers() {
    let small = [
        ("mappedFileSizeCommitLog", "262144"),
        ("mappedFileSizeConsumeQueue", "2000"),
        ("maxHashSlotNum", "100"),
        ("maxIndexNum", "400"),
        ("mappedFileSizeTimerLog", "5200"),
    ];
    recorded_store("retry_delay_timer", "TopicTimer", &small);
}

#[test]
fn a_recorded_store_of_default_sizes() {
    let default = [
        ("mappedFileSizeCommitLog", "1073741824"),
        ("mappedFileSizeConsumeQueue", "6000000"),
        ("maxHashSlotNum", "5000000"),
        ("maxIndexNum", "20000000"),
    ];
    recorded_store("default_size", "TopicDefTimer", &default);
}
