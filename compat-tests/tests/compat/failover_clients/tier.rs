//! Unmodified clients read a backlog of ten times the local disk from SeaweedFS, after crashes during its upload.

use std::collections::BTreeSet;
use std::time::Duration;

use compat_tests::harness::sdk::{Client, Kind, Sdk};
use compat_tests::harness::{Admin, Frame, Scenarios, Scratch, ServerKind, until, until_some};
use test_cluster::requests;
use test_support::{S3Server, SmallDisk, block_on};

use super::deployment::{Deployment, MACHINES};

const DISK_MEBIBYTES: u32 = 32;
const BACKLOG_BYTES: usize = 10 * ((DISK_MEBIBYTES as usize) << 20);
const FILLER_BYTES: usize = 256 << 10;
const MESSAGE_COUNT: usize = 300;
const ROUNDS: usize = 3;

/// Sends numbered messages. The broker rejects them while its disk is full.
fn fill(deployment: &Deployment, numbers: std::ops::Range<usize>) {
    let mut master = deployment.connect_to_master(0);
    for number in numbers {
        let message = Frame::message("Backlog", 0, [number.to_be_bytes().to_vec(), vec![b'x'; FILLER_BYTES]].concat());
        // The other codes of success tell of slow replicas.
        until("room on the disk", || matches!(master.call(&message).code, 0 | 10..=12));
    }
}

fn read_backlog(deployment: &Deployment, count: usize) -> Vec<usize> {
    let (mut master, mut numbers) = (deployment.connect_to_master(0), Vec::new());
    while numbers.len() < count {
        let pull = Frame::from(requests::pull("push", "Backlog", 0, numbers.len() as i64, "*")).field("maxMsgNums", 1);
        let record =
            until_some("a message of the backlog", || Some(master.call(&pull).body).filter(|it| !it.is_empty()));
        let body = store::record::RecordView::parse(&record).unwrap().body();
        numbers.push(usize::from_be_bytes(*body.first_chunk().unwrap()));
    }
    numbers
}

#[test]
#[ignore = "slow"]
fn a_backlog_of_ten_disks_survives_crashes_and_failovers() {
    let Some(disks) = (0..MACHINES).map(|_| SmallDisk::mount(DISK_MEBIBYTES)).collect::<Option<Vec<_>>>() else {
        return;
    };
    let (s3, scratch) = (S3Server::start(), Scratch::new());
    let mut deployment = Deployment::start_with(ServerKind::FerroMq, 1, |machine, broker| {
        broker.set_ulimit("-d 262144");
        broker.set_keys(&s3.broker_keys());
        broker.set_key("storePathCommitLog", disks[machine].path().display());
        broker.set_keys(
            "mappedFileSizeCommitLog=2097152\ntieredStoreGroupCommitTimeout=100\ncleanFileForciblyEnable=true",
        );
        broker.set_keys("cleanResourceInterval=1000\ndeleteCommitLogFilesInterval=0\ndeleteFileBatchMax=100");
    });
    deployment.create_topic("Backlog", &["push"]);
    deployment.create_topic("Remoting", &["push", "pop"]);
    deployment.create_topic("Grpc", &["grpc"]);
    let java = Scenarios::new(&deployment.namesrv()).option("topic", "Remoting").option("count", MESSAGE_COUNT);
    let java = java.option("file", scratch.join("acks").display());
    java.run("produce");
    let start = |deployment: &Deployment, kind| {
        Client::start(Sdk::Java, kind, "Grpc", &[("endpoint", &deployment.endpoint), ("group", "grpc")]).unwrap()
    };
    let sent: BTreeSet<_> = (0..MESSAGE_COUNT).map(|number| number.to_string()).collect();
    let producer = start(&deployment, Kind::Producer);
    sent.iter().for_each(|body| _ = producer.send(body, &[]));
    drop(producer);

    let per_round = BACKLOG_BYTES.div_ceil(ROUNDS * FILLER_BYTES);
    for round in 0..ROUNDS {
        fill(&deployment, round * per_round..(round + 1) * per_round);
        // It is uploading the last messages.
        let master = deployment.master(0);
        deployment.kill_machine();
        until("the failover", || deployment.master(0) != master);
        block_on(deployment.cluster.recover(master));
    }

    assert!(read_backlog(&deployment, ROUNDS * per_round).into_iter().eq(0..ROUNDS * per_round));
    java.run("verify");
    for group in ["push", "pop"] {
        java.clone().option("group", group).run("consume");
    }
    let (consumer, mut received) = (start(&deployment, Kind::Simple), BTreeSet::new());
    until("all messages over gRPC", || {
        received.extend(consumer.receive(Duration::from_secs(600)).iter().map(|message| message.body().to_owned()));
        received == sent
    });
    let query = ["queryMsgByKey", "-t", "Remoting", "-k", "p-7"];
    let output = Admin::new(&deployment.namesrv()).run(&[&query]).remove(0);
    assert_eq!(output.rows().iter().filter(|row| !row[0].starts_with('#')).count(), 1, "{}", output.stdout);
}
