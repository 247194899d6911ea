//! Stores that release b167253 left with pops in flight, after a graceful shutdown and after a crash. The test sets the
//! clock of its process.
//!
//! The group Workers has popped job0 to job3 from Jobs for ten minutes, acknowledged job1 and renewed job2. It has an
//! ordered batch of Steps, of which job0 is acknowledged. Both topics have six messages.

mod common;

use broker::Running;
use common::client::until;
use common::{Peer, records};
use remoting::{Command, RequestCode};
use store::clock;

/// Shortly after both stores were recorded.
const RECORDED: i64 = 1_798_189_300_000;
const MINUTE: i64 = 60_000;

async fn pop(broker: &Running, topic: &str) -> Vec<String> {
    let request = Command::request(RequestCode::POP_MESSAGE)
        .field("consumerGroup", "Workers")
        .field("topic", topic)
        .field("queueId", -1)
        .field("maxMsgNums", 32)
        .field("invisibleTime", 60 * MINUTE)
        .field("pollTime", 0)
        .field("bornTime", 0)
        .field("initMode", 0)
        .field("order", topic == "Steps");
    let response = Peer::connect(broker.addr()).await.call(request).await;
    let mut bodies: Vec<_> = records(&response.body).into_iter().map(|message| message.body).collect();
    bodies.sort();
    bodies
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_in_flight_come_again_once() {
    for name in ["pop-clean", "pop-killed"] {
        let dir = tempfile::tempdir().unwrap();
        let archive = format!("{}/tests/data/released/b167253/{name}.tar.gz", env!("CARGO_MANIFEST_DIR"));
        assert!(
            std::process::Command::new("tar").args(["xzf", &archive]).current_dir(&dir).status().unwrap().success()
        );
        clock::manual::set(RECORDED);
        let setup = common::setup(&dir.path().join("store"), |setup| {
            setup.broker.broker_cluster_name = "Released".into();
            setup.broker.broker_name = "broker-a".into();
            setup.broker.revive_interval = 10;
            setup.store.mapped_file_size_commit_log = 16384;
            setup.store.mapped_file_size_consume_queue = 200;
            setup.store.mapped_file_size_timer_log = 4096;
            (setup.store.max_hash_slot_num, setup.store.max_index_num) = (50, 100);
            setup.store.file_reserved_time = 1_000_000;
        });
        let broker = broker::start(setup).await.unwrap();
        assert_eq!(pop(&broker, "Jobs").await, ["job4", "job5"], "{name}");
        assert!(pop(&broker, "Steps").await.is_empty(), "{name}");
        clock::manual::set(RECORDED + 12 * MINUTE);
        until(|| broker.parts().popper.revived() > RECORDED + 11 * MINUTE).await;
        assert_eq!(pop(&broker, "Jobs").await, ["job0", "job2", "job3"], "{name}");
        assert_eq!(pop(&broker, "Steps").await, ["job1", "job2", "job3", "job4", "job5"], "{name}");
        broker.stop().await;
    }
}
