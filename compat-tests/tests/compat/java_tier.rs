//! A migration from a Java broker with tiered storage, and the rollback.

use std::process::Command;

use compat_tests::harness::binaries::{binary, workspace};
use compat_tests::harness::{Broker, BrokerOptions, Connection, Frame, Scratch, ServerKind, java_servers, until};
use remoting::RequestCode;
use store::record::RecordView;

/// With the number of queues and their first offsets.
const TOPICS: [(&str, usize, i64); 5] =
    [("TierA", 2, 0), ("TierB", 1, 0), ("TierLate", 1, 30), ("TierCold", 1, 0), ("New", 2, 0)];

fn call(broker: &Broker, request: &Frame) -> Frame {
    let mut response = None;
    until("a response", || response.insert(Connection::open(&broker.address()).call(request)).code != 2);
    response.unwrap()
}

fn request(code: RequestCode) -> Frame {
    Frame::request(code.0)
}

/// The bodies of all messages, which must have consecutive offsets.
fn bodies(broker: &Broker) -> Vec<Vec<u8>> {
    let mut bodies = Vec::new();
    for (topic, queue, mut offset) in
        TOPICS.iter().flat_map(|(topic, queues, first)| (0..*queues).map(move |id| (topic, id, *first)))
    {
        while offset < broker.ends(topic)[queue] {
            let response = call(broker, &test_cluster::requests::pull("G", topic, queue as i32, offset, "*").into());
            assert_eq!(response.code, 0, "{topic}:{queue} at {offset}: {response:?}");
            let mut records = &response.body[..];
            while let Ok(view) = RecordView::parse(records) {
                assert_eq!(view.queue_offset(), offset);
                bodies.push(view.body().to_vec());
                (records, offset) = (&records[view.size()..], offset + 1);
            }
        }
    }
    bodies
}

/// The number of messages of a pop that acknowledges none.
fn pop(broker: &Broker) -> usize {
    let pop =
        request(RequestCode::POP_MESSAGE).field("consumerGroup", "P").field("topic", "TierCold").field("queueId", -1);
    let pop = pop.field("maxMsgNums", 32).field("invisibleTime", 1000).field("pollTime", 1000).field("initMode", 0);
    let body = call(broker, &pop.field("bornTime", store::clock::now_millis())).body;
    let mut records = &body[..];
    std::iter::from_fn(|| RecordView::parse(records).ok().inspect(|view| records = &records[view.size()..])).count()
}

fn send(broker: &Broker, rounds: usize) {
    for round in 0..rounds {
        for (topic, queue) in [("TierA", 0), ("New", 0), ("New", 1)] {
            assert_eq!(call(broker, &Frame::message(topic, queue, format!("{round:>500}"))).code, 0);
        }
    }
}

fn log_offset(broker: &Broker, name: &str) -> u64 {
    let info: serde_json::Value =
        serde_json::from_slice(&call(broker, &request(RequestCode::GET_BROKER_RUNTIME_INFO)).body).unwrap();
    info["table"][name].as_str().unwrap().parse().unwrap()
}

/// Deletes the local files with all present messages.
fn evict(broker: &Broker) {
    let end = log_offset(broker, "commitLogMaxOffset");
    let keep =
        |hours| call(broker, &request(RequestCode::UPDATE_BROKER_CONFIG).body(format!("fileReservedTime={hours}")));
    (0..3).for_each(|_| drop(call(broker, &Frame::message("Filler", 0, vec![0; 40_000]))));
    keep(0);
    until("the eviction", || {
        call(broker, &request(RequestCode::DELETE_EXPIRED_COMMITLOG));
        log_offset(broker, "commitLogMinOffset") >= end
    });
    keep(175_200);
}

#[test]
#[ignore = "slow"]
fn both_brokers_serve_what_either_has_uploaded() {
    let (_permits, scratch) = (java_servers(1), Scratch::new());
    let archive = workspace().join("compat-tests/golden/stores/tiered_posix.tar.gz");
    test_support::unpack_store(&archive, scratch.path());
    let golden = std::fs::read_to_string(scratch.join("broker.conf")).unwrap();
    let kept = golden.lines().filter(|line| !line.contains("Port") && !line.contains("Addr") && !line.contains("Path"));
    let lines = format!(
        "{}\nstorePathRootDir={}\ntieredStoreFilePath={}\ntieredStoreGroupCommitTimeout=100\ndeleteCommitLogFilesInterval=0",
        kept.collect::<Vec<_>>().join("\n"),
        scratch.join("store").display(),
        scratch.join("tier").display()
    );
    std::fs::write(scratch.join("broker.conf"), &lines).unwrap();
    let export = || {
        let mut command = Command::new(binary("ferromq"));
        let output = command.args(["tier", "export", "-c"]).arg(scratch.join("broker.conf")).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };

    let options = BrokerOptions::new("broker-a").kind(ServerKind::FerroMq).lines(&lines).store(&scratch.join("store"));
    let mut broker = Broker::start(&options, &[]);
    assert_eq!(bodies(&broker).len(), 590);
    let mut deliveries = 0;
    until("each message and its retry", || {
        deliveries += pop(&broker);
        deliveries >= 2 * 20
    });
    send(&broker, 100);
    // Java's recovery must pass the place of the deleted message.
    let scheduled = Frame::message("Scheduled", 0, "late").field("properties", "TIMER_DELAY_SEC\u{1}15\u{2}");
    let deletion = request(RequestCode::DELETE_TOPIC_IN_BROKER).field("topic", "Deleted");
    for request in [scheduled, Frame::message("Deleted", 0, "gone"), deletion] {
        assert_eq!(call(&broker, &request).code, 0);
    }
    evict(&broker);
    let sent = bodies(&broker);
    assert_eq!(sent.len(), 890);
    assert!(export().starts_with("error"), "the broker is running");
    assert_eq!(broker.ends("Scheduled")[0], 0);
    broker.stop();
    let output = export();
    assert!(output.starts_with("exported 3") && output.contains("for scheduled messages"), "{output}");
    assert!(export().starts_with("exported 0 "));

    broker.start_again_as(ServerKind::Java, &[]);
    assert!(bodies(&broker) == sent);
    until("the scheduled message", || broker.ends("Scheduled")[0] == 1);
    // Java would delete a queue's tier at its next upload if the local log did not continue it.
    send(&broker, 1);
    let units = scratch.join("tier/212d6b50_DefaultCluster/broker-a/New/1/CONSUME_QUEUE");
    let uploaded =
        || std::fs::read_dir(&units).unwrap().map(|file| file.unwrap().metadata().unwrap().len()).sum::<u64>();
    until("Java's upload", || uploaded() == 101 * 20);
    let sent = bodies(&broker);
    assert_eq!(sent.len(), 893);
    broker.stop();

    broker.start_again_as(ServerKind::FerroMq, &[]);
    evict(&broker);
    assert!(bodies(&broker) == sent);
    assert_eq!(broker.ends("Scheduled")[0], 1);
    broker.stop();
}
