//! Lite topics under a memory limit of 1 GiB: each gets two messages, which a wildcard group consumes after a crash.
//!
//! Java keeps their queues in RocksDB, has a heap of 2 GiB, and only gets the messages.

use std::time::Duration;

use compat_tests::harness::{Broker, BrokerOptions, Connection, Frame, ServerKind};
use remoting::RequestCode;
use serde_json::json;
use store::record::RecordView;

use super::Error;
use super::rig::{Rig, Rows, print_rows, request};
use crate::frames::records;

pub(super) const PARENT: &str = "Sessions";
pub(super) const GROUP: &str = "Agents";
/// Longer than the interval at which offsets are saved.
const SAVE_TIME: Duration = Duration::from_secs(7);

pub(super) fn run(kind: ServerKind, topics: usize) -> Result<(), Error> {
    let sizes = if kind == ServerKind::Java { vec![topics / 10] } else { vec![topics / 10, topics] };
    let names: Vec<_> = sizes.iter().map(usize::to_string).collect();
    let columns = sizes.into_iter().map(|topics| measure(kind, topics)).collect::<Result<Vec<_>, _>>()?;
    println!("\n| load | figure | {} |\n| --- | --- |{}", names.join(" | "), " ---: |".repeat(names.len()));
    print_rows("lite topics", &columns);
    Ok(())
}

fn measure(kind: ServerKind, topics: usize) -> Result<Rows, Error> {
    let mut options = BrokerOptions::new("scale").kind(kind).ulimit("-d 1048576");
    options = options.settings(&[
        ("enableLmq", "true"),
        ("enableMultiDispatch", "true"),
        ("mappedFileSizeCommitLog", "1073741824"),
    ]);
    if kind == ServerKind::Java {
        options = options.jvm(&["-Xms2g", "-Xmx2g", "-Drmq.logback.configurationFile=/dev/null"]);
        options = options.settings(&[("rocksdbCQDoubleWriteEnable", "true"), ("combineCQUseRocksdbForLmq", "true")]);
    }
    let mut rig = Rig::start(options, &[])?;
    create_parent_and_group(&rig.broker)?;
    subscribe(&mut rig)?;

    let (each, mut rows) = (|total: f64| total / topics as f64, Vec::new());
    let (memory, written) = (rig.usage().anonymous, rig.counter("io", "wchar"));
    for name in ["CPU of the first message, µs", "CPU of the second, µs"] {
        let before = rig.usage().cpu;
        rig.pipeline((0..topics).map(send))?;
        rows.push((name, each((rig.usage().cpu - before) * 1e6)));
    }
    rows.push(("bytes written for a message, beside the log", each(rig.counter("io", "wchar") - written) / 2.0));
    rows.push(("bytes of memory for each, with a backlog", each((rig.usage().anonymous - memory) * 1024.0)));
    rig.broker.kill();
    rig.start_again();
    rows.push(("restart after `kill -9`, s", rig.broker.start_time().as_secs_f64()));
    if kind != ServerKind::Java {
        let before = rig.usage().cpu;
        consume(&mut rig, 2 * topics)?;
        rows.push(("CPU to pop and acknowledge a message, µs", each((rig.usage().cpu - before) * 1e6) / 2.0));
        std::thread::sleep(SAVE_TIME);
        rows.push(("bytes of memory for each, consumed", each((rig.usage().anonymous - memory) * 1024.0)));
        rig.broker.kill();
        rig.start_again();
        rows.push(("restart with their offsets, s", rig.broker.start_time().as_secs_f64()));
        subscribe(&mut rig)?;
        if !rig.connection.call(&pop(3000)).body.is_empty() {
            return Err("an acknowledged message has returned".into());
        }
    }
    rig.broker.stop();
    let disk = ["consumequeue", "consumequeue_rocksdb", "config"].map(|dir| rig.disk_bytes(dir));
    rows.push(("bytes of disk for each: queue and offset", each(disk.iter().sum())));
    std::fs::remove_dir_all(rig.broker.store()).map(|()| rows).map_err(Error::from)
}

/// The group subscribes to all lite topics.
pub(super) fn create_parent_and_group(broker: &Broker) -> Result<(), Error> {
    broker.create_topic(PARENT, 1, "+message.type=LITE");
    let group = json!({"groupName": GROUP, "attributes": {"+lite.bind.topic": PARENT, "+lite.sub.wildcard": "true"}});
    let request = request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP).body(group.to_string());
    match Connection::open(&broker.address()).call(&request) {
        response if response.code == 0 => Ok(()),
        response => Err(format!("the group: {:?}", response.remark).into()),
    }
}

/// The names have 16 characters, and no order.
fn send(number: usize) -> Frame {
    let name = (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    Frame::message(PARENT, 0, [b'x'; 128]).field("properties", format!("__LITE_TOPIC\u{1}{name:016x}\u{2}"))
}

fn subscribe(rig: &mut Rig) -> Result<(), Error> {
    let entry = json!({"action": "COMPLETE_ADD", "clientId": "c", "group": GROUP, "topic": PARENT, "liteTopicSet": []});
    rig.call(&request(RequestCode::LITE_SUBSCRIPTION_CTL).body(json!({"subscriptionSet": [entry]}).to_string()))
        .map(drop)
}

fn pop(poll_millis: u32) -> Frame {
    let pop = request(RequestCode::POP_LITE_MESSAGE).field("clientId", "c").field("consumerGroup", GROUP);
    let pop = pop.field("topic", PARENT).field("maxMsgNum", 32).field("invisibleTime", 600_000);
    pop.field("pollTime", poll_millis).field("bornTime", store::clock::now_millis())
}

fn consume(rig: &mut Rig, mut left: usize) -> Result<(), Error> {
    /// A subscription must be repeated.
    const POPS_PER_SUBSCRIPTION: usize = 1000;
    for round in 0.. {
        if left == 0 {
            break;
        } else if round % POPS_PER_SUBSCRIPTION == 0 {
            subscribe(rig)?;
        }
        let response = rig.call(&pop(30_000))?;
        let (pop_time, mut acks) = (&response.fields["popTime"], Vec::new());
        records(&response.body, |record| acks.extend(ack(record, pop_time)));
        left = left.checked_sub(acks.len()).ok_or("more messages than were sent")?;
        rig.pipeline(acks.into_iter())?;
    }
    Ok(())
}

fn ack(record: &[u8], pop_time: &str) -> Option<Frame> {
    let properties = RecordView::parse(record).ok()?.properties();
    let (name, offset) = (properties.get("__LITE_TOPIC")?, properties.get("INNER_MULTI_QUEUE_OFFSET")?);
    let ack = request(RequestCode::ACK_MESSAGE).field("consumerGroup", GROUP).field("topic", PARENT);
    let ack = ack.field("liteTopic", name).field("queueId", 0).field("offset", offset);
    Some(ack.field("extraInfo", format!("0 {pop_time} 600000 999 0 scale 0 {offset}")))
}
