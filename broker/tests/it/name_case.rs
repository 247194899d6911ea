//! Names that differ only in case, on a case-insensitive file system. A symbolic link makes the store assume one.

use std::os::unix::fs::symlink;
use std::path::PathBuf;

use remoting::{Command, RequestCode, ResponseCode};

use crate::common::{TestBroker, lite, message, pull};

fn create_topic(name: &str) -> Command {
    crate::common::set(lite::create_parent(60), "topic", name)
}

fn ignore_case(root: PathBuf) {
    symlink("consumequeue", root.join("CONSUMEQUEUE")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_spelling_is_rejected_until_the_first_is_deleted() {
    let mut broker = TestBroker::with(lite::enable).await;
    let peer = broker.connect().await;
    peer.send("Both", 0, "", "x").await;
    peer.send("both", 0, "", "x").await;
    peer.send("Orders", 0, "", "x").await;
    peer.create_group("Billing").await;
    peer.send("%DLQ%Deleted", 0, "", "x").await;
    broker.restart(lite::enable, ignore_case).await;

    let peer = broker.connect().await;
    let requests = [
        message("orders", 0, "", "x"),
        message("ORDERS", 0, "DELAY=1;", "x"),
        create_topic("orderS"),
        lite::create_group("billing", &[]),
        lite::create_group("deleted", &[]),
    ];
    for request in requests {
        let response = peer.call(request).await;
        assert!(response.code != 0 && response.remark.as_ref().unwrap().contains("only in case"), "{response:?}");
    }
    let response = peer.call(pull("BILLING", "Orders", 0, 0, "*")).await;
    assert_eq!(response.code, ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST.0);

    peer.ok(lite::create_parent(60)).await;
    peer.ok(lite::send("Session", "x")).await;
    assert_eq!(peer.call(lite::send("session", "x")).await.code, ResponseCode::MESSAGE_ILLEGAL.0);
    // Queues that have their own directories stay usable.
    peer.send("both", 0, "", "x").await;
    peer.wait_for_offset("both", 0, 2).await;

    peer.ok(Command::request(RequestCode::DELETE_TOPIC_IN_BROKER).field("topic", "Orders")).await;
    peer.send("orders", 0, "", "x").await;
    peer.wait_for_offset("orders", 0, 1).await;
    broker.stop().await;
}
