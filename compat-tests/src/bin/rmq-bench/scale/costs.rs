//! The costs that must not grow with the store, each at a usual size and at a larger one.

use std::time::Duration;

use compat_tests::harness::{BrokerOptions, Frame};
use remoting::RequestCode;

use super::rig::{Rig, Rows, print_rows, request};
use super::{Error, Shape, topics_json};
use crate::frames::records;

type Load = fn(u64) -> Result<Rows, Error>;

pub(super) fn run() -> Result<(), Error> {
    let loads: [(&str, Load, [u64; 2]); 6] = [
        ("commit log files, `ulimit -n 4096`", log_files, [2000, 20_000]),
        ("queues in a topic", pops, [16, 16_000]),
        ("queues of 32 messages", idle, [16, 16_000]),
        ("queues, one of which is read cold", cold_reads, [64, 640]),
        ("topics", one_more_topic, [5000, 50_000]),
        ("offsets, 1 GiB", offsets, [80_000, 800_000]),
    ];
    println!("\n| load | figure | usual | large |\n| --- | --- | ---: | ---: |");
    for (name, load, [usual, large]) in loads {
        print_rows(&format!("{usual}; {large} {name}"), &[load(usual)?, load(large)?]);
    }
    Ok(())
}

/// Starts a broker with the topics `T00000` and so on.
fn start(options: BrokerOptions, topics: u64, queues: u64) -> Result<Rig, Error> {
    Rig::start(options, &[("topics.json", topics_json(&[&Shape { name: "T", topics, queues }]))])
}

fn options() -> BrokerOptions {
    BrokerOptions::new("scale").set("mappedFileSizeCommitLog", "1073741824")
}

fn send(rig: &mut Rig, queues: u64, messages: u64, bytes: usize) -> Result<(), Error> {
    rig.pipeline((0..messages).map(|number| Frame::message("T00000", number % queues, vec![b'x'; bytes])))
}

fn pop() -> Frame {
    let pop = request(RequestCode::POP_MESSAGE).field("consumerGroup", "G").field("topic", "T00000");
    let pop = pop.field("queueId", -1).field("maxMsgNums", 8).field("invisibleTime", 600_000);
    pop.field("pollTime", 0).field("bornTime", 0).field("initMode", 0)
}

fn log_files(files: u64) -> Result<Rows, Error> {
    let mut rig = start(options().set("mappedFileSizeCommitLog", "65536").ulimit("-n 4096"), 1, 1)?;
    send(&mut rig, 1, files, 33_000)?;
    rig.broker.stop();
    rig.start_again();
    rig.broker.kill();
    rig.start_again();
    let rows = vec![
        ("restart after `kill -9`, ms", rig.broker.start_time().as_secs_f64() * 1000.0),
        ("memory, MiB", rig.usage().anonymous / 1024.0),
    ];
    rig.end().map(|()| rows)
}

fn pops(queues: u64) -> Result<Rows, Error> {
    const POPS: u64 = 6000;
    let mut rig = start(options(), 1, queues)?;
    send(&mut rig, queues, 2 * 8 * POPS, 128)?;
    (0..POPS).try_for_each(|_| rig.call(&pop()).map(drop))?;
    let before = rig.cpu_micros();
    (0..POPS / 2).try_for_each(|_| rig.call(&pop()).map(drop))?;
    let rows = vec![("CPU of a pop of 8, µs", (rig.cpu_micros() - before) / (POPS / 2) as f64)];
    rig.end().map(|()| rows)
}

/// The measurement begins after the last checkpoint, and includes the first pass of the scrub.
fn idle(queues: u64) -> Result<Rows, Error> {
    const CPU_SAMPLE_PERIOD: Duration = Duration::from_secs(10);
    let mut rig = start(options().set("flushConsumeQueueThoroughInterval", "5000"), 1, queues)?;
    send(&mut rig, queues, 32 * queues, 128)?;
    rig.call(&pop())?;
    std::thread::sleep(CPU_SAMPLE_PERIOD);
    let percent = |_| {
        let before = rig.cpu_micros();
        std::thread::sleep(CPU_SAMPLE_PERIOD);
        (rig.cpu_micros() - before) / CPU_SAMPLE_PERIOD.as_micros() as f64 * 100.0
    };
    let rows = vec![("idle CPU in the worst 10 s, % of a core", (0..4).map(percent).fold(0.0, f64::max))];
    rig.end().map(|()| rows)
}

fn cold_reads(queues: u64) -> Result<Rows, Error> {
    const MESSAGE_COUNT: u64 = 640_000;
    // Startup reads the last file.
    let mut rig = start(options().set("mappedFileSizeCommitLog", "16777216"), 1, queues)?;
    send(&mut rig, queues, MESSAGE_COUNT, 1024)?;
    let mut rows = Vec::new();
    for (name, read) in [("bytes read for each one delivered", 1), ("the same for all queues", queues)] {
        rig.broker.stop();
        rig.evict_log()?;
        rig.start_again();
        let (before, mut delivered) = (rig.counter("io", "read_bytes"), 0);
        let mut offsets = vec![0; read as usize];
        while offsets[0] < MESSAGE_COUNT / queues {
            for (queue, offset) in
                offsets.iter_mut().enumerate().filter(|(_, offset)| **offset < MESSAGE_COUNT / queues)
            {
                let pull = request(RequestCode::PULL_MESSAGE).field("consumerGroup", "G").field("topic", "T00000");
                let pull = pull.field("queueId", queue).field("queueOffset", *offset).field("maxMsgNums", 32);
                let pull = pull.field("sysFlag", 4).field("commitOffset", 0).field("suspendTimeoutMillis", 0);
                let body = rig.call(&pull.field("subscription", "*").field("subVersion", 1))?.body;
                *offset += records(&body, |_| ());
                delivered += body.len();
            }
        }
        rows.push((name, (rig.counter("io", "read_bytes") - before) / delivered as f64));
    }
    rig.end().map(|()| rows)
}

fn one_more_topic(topics: u64) -> Result<Rows, Error> {
    const ADDED_TOPICS: u32 = 200;
    let mut rig = start(options(), topics, 1)?;
    rig.broker.create_topic("First", 1, "");
    let before = (rig.cpu_micros(), rig.counter("io", "wchar"));
    (0..ADDED_TOPICS).for_each(|number| rig.broker.create_topic(&format!("New{number}"), 1, ""));
    let mut rows = vec![
        ("CPU of one more, µs", (rig.cpu_micros() - before.0) / f64::from(ADDED_TOPICS)),
        ("bytes written for it", (rig.counter("io", "wchar") - before.1) / f64::from(ADDED_TOPICS)),
    ];
    let before = rig.cpu_micros();
    for number in 0..ADDED_TOPICS {
        rig.call(&request(RequestCode::DELETE_TOPIC_IN_BROKER).field("topic", format!("New{number}")))?;
    }
    rows.push(("CPU of its deletion, µs", (rig.cpu_micros() - before) / f64::from(ADDED_TOPICS)));
    rig.end().map(|()| rows)
}

fn offsets(count: u64) -> Result<Rows, Error> {
    const TOPICS: u64 = 50;
    const QUEUES_PER_TOPIC: u64 = 16;
    const DURATION: Duration = Duration::from_secs(10);
    let mut rig = start(options().ulimit("-d 1048576"), TOPICS, QUEUES_PER_TOPIC)?;
    let commit = |number: u64, offset: u32| {
        let commit = request(RequestCode::UPDATE_CONSUMER_OFFSET).field("queueId", number % QUEUES_PER_TOPIC);
        let commit =
            commit.field("topic", format!("T{:05}", number / QUEUES_PER_TOPIC % TOPICS)).field("commitOffset", offset);
        commit.field("consumerGroup", format!("G{}", number / QUEUES_PER_TOPIC / TOPICS))
    };
    let group = |number| format!(r#"{{"groupName":"G{number}"}}"#);
    let groups = (0..count / QUEUES_PER_TOPIC / TOPICS).map(group);
    rig.pipeline(groups.map(|group| request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP).body(group)))?;
    rig.pipeline((0..count).map(|number| commit(number, 0)))?;
    let commit_slowly = |rig: &mut Rig, first: u32| {
        (first..first + 5 * DURATION.as_secs() as u32).try_for_each(|offset| {
            std::thread::sleep(Duration::from_millis(200));
            rig.call(&commit(u64::from(offset) * 997 % count, offset)).map(drop)
        })
    };
    commit_slowly(&mut rig, 1)?;
    let before = rig.counter("io", "wchar");
    commit_slowly(&mut rig, 1000)?;
    let rows = vec![
        (
            "KiB written a second with 5 commits",
            (rig.counter("io", "wchar") - before) / 1024.0 / DURATION.as_secs_f64(),
        ),
        ("memory, MiB", rig.usage().anonymous / 1024.0),
    ];
    rig.end().map(|()| rows)
}
