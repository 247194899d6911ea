//! Automatic renewal where it meets long logs, several connections, bad input and a store that rejects writes. Owners
//! that join and leave across restarts and crashes are in the consumption model.

use broker::pop::revive_log::REVIVE_GROUP;
use config::{BrokerSetup, FlushDiskType};
use remoting::{Command, RequestCode};
use serde_json::json;
use store::clock::now_millis;
use test_support::until;

use crate::common::{TestBroker, TestClient, set};
use crate::pop::{ack, bodies, pop, pop_all, send, taken};
use crate::pop_state::{fill, quick, start};

const REVIVE_TOPIC: &str = "rmq_sys_REVIVE_LOG_C1";

/// A pop of the topic T by the client `owner`. Without renewal its messages would come again at once.
pub(super) fn renewed(group: &str) -> Command {
    set(pop(group, "T", 0), "invisibleTime", 1).field("autoRenewClientId", "owner")
}

pub(super) async fn join(peer: &TestClient, group: &str) {
    let body = json!({"clientID": "owner", "consumerDataSet": [{"groupName": group, "messageModel": "BROADCASTING"}]});
    assert_eq!(peer.call(Command::request(RequestCode::HEART_BEAT).body(body.to_string())).await.code, 0);
}

pub(super) async fn unregister(peer: &TestClient, group: &str) {
    let request = Command::request(RequestCode::UNREGISTER_CLIENT).field("clientID", "owner");
    assert_eq!(peer.call(request.field("consumerGroup", group)).await.code, 0);
}

fn one_revive_queue(setup: &mut BrokerSetup) {
    quick(setup);
    setup.broker.revive_queue_num = 1;
}

/// Waits until the messages that are visible after `delay` (ms) are in their retry topics.
async fn await_revival(broker: &TestBroker, delay: i64) {
    let time = now_millis() + delay;
    until(|| broker.running().parts().popper.revived() > time).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_message_does_not_hold_back_the_revive_offset() {
    let (mut broker, peer) = start(1, one_revive_queue).await;
    fill(&peer, "T", 0, 303).await;
    join(&peer, "G").await;
    let held = taken(&peer.call(set(renewed("G"), "maxMsgNums", 3)).await);
    assert_eq!(peer.call(ack("G", "T", &held[0].1)).await.code, 0);
    for _ in 0..300 {
        let (_, handle) = taken(&peer.call(set(renewed("G"), "maxMsgNums", 1)).await).remove(0);
        assert_eq!(peer.call(ack("G", "T", &handle)).await.code, 0);
    }
    let parts = broker.running().parts().clone();
    until(|| parts.tables.offsets.query(REVIVE_GROUP, REVIVE_TOPIC, 0) > Some(250)).await;
    until(|| parts.popper.revival().all(|behind| behind.records == 0)).await;
    assert_eq!(peer.call(ack("G", "T", &held[2].1)).await.code, 0);

    broker.restart(one_revive_queue, |_| {}).await;
    // Another broker would read only the copy with the unacknowledged message.
    let parts = broker.running().parts();
    let end = parts.store.queue(REVIVE_TOPIC, 0).unwrap().max_offset();
    assert_eq!(parts.tables.offsets.query(REVIVE_GROUP, REVIVE_TOPIC, 0), Some(end - 2));
    await_revival(&broker, -2000).await;
    let peer = broker.connect().await;
    join(&peer, "G").await;
    unregister(&peer, "G").await;
    let again = pop_all(&peer, &pop("G", "T", 0), 1).await;
    assert_eq!(again.iter().map(|(message, _)| message.reconsume_times).collect::<Vec<_>>(), [1]);
    assert_eq!(parts.store.queue("%RETRY%G_T", 0).unwrap().max_offset(), 1);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_journal_keeps_an_old_ordered_batch() {
    let (mut broker, peer) = start(1, |_| {}).await;
    fill(&peer, "T", 0, 1200).await;
    for group in ["Slow", "Fast"] {
        join(&peer, group).await;
    }
    let slow = taken(&peer.call(set(renewed("Slow"), "maxMsgNums", 1).field("order", true)).await);
    for _ in 0..1200_usize.div_ceil(32) {
        let batch = taken(&peer.call(renewed("Fast").field("order", true)).await);
        broker.running().parts().popper.settle(0, true);
        for (_, handle) in &batch {
            assert_eq!(peer.call(ack("Fast", "T", handle)).await.code, 0);
        }
    }
    broker.restart(quick, |_| {}).await;
    let store = &broker.running().parts().store;
    let journal = store.queue(REVIVE_TOPIC, 999).unwrap();
    let last = store.record(journal.entry(journal.max_offset() - 1).unwrap().unit.phys as u64).unwrap();
    let last: serde_json::Value =
        serde_json::from_slice(store::record::RecordView::parse(&last).unwrap().body()).unwrap();
    assert!(last["from"].as_i64().unwrap() > 500, "{last}");
    let (peer, other) = (broker.connect().await, pop("Slow", "T", 0).field("order", true));
    assert_eq!(peer.call(other.clone()).await.code, 210);
    assert_eq!(peer.call(ack("Slow", "T", &slow[0].1)).await.code, 0);
    assert_eq!(taken(&peer.call(other).await)[0].0.queue_offset, 1);
    broker.stop().await;
}

/// A proxy unregisters a client that has moved to another proxy.
#[tokio::test(flavor = "multi_thread")]
async fn an_owner_stays_while_one_of_its_connections_is_a_member() {
    let (broker, peer) = start(1, |_| {}).await;
    send(&peer, "T", 0, &["x"]).await;
    let other = broker.connect().await;
    join(&peer, "G").await;
    join(&other, "G").await;
    assert_eq!(bodies(&taken(&peer.call(renewed("G")).await)), ["x"]);
    unregister(&peer, "G").await;
    await_revival(&broker, 1100).await;
    assert_eq!(peer.call(pop("G", "T", 0)).await.code, 210);
    broker.stop().await;
}

/// The store rejects writes with the same error as on a full disk.
#[tokio::test(flavor = "multi_thread")]
async fn the_messages_of_an_owner_that_has_left_wait_for_a_writable_store() {
    let (broker, peer) = start(1, |setup| setup.store.flush_disk_type = FlushDiskType::Sync).await;
    send(&peer, "T", 0, &["x"]).await;
    join(&peer, "G").await;
    let (_, handle) = taken(&peer.call(renewed("G")).await).remove(0);
    let store = &broker.running().parts().store;
    store.set_copied(true).unwrap();
    assert_ne!(peer.call(ack("G", "T", &handle)).await.code, 0);
    unregister(&peer, "G").await;
    await_revival(&broker, 1100).await;
    store.set_copied(false).unwrap();
    assert_eq!(bodies(&pop_all(&peer, &pop("G", "T", 0), 1).await), ["x"]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_fields_are_rejected() {
    let (broker, peer) = start(1, |_| {}).await;
    send(&peer, "T", 0, &["x"]).await;
    for (field, value) in [("autoRenewClientId", "a\u{2}b"), ("autoRenewLimit", "-1"), ("autoRenewId", "x")] {
        assert_eq!(peer.call(set(renewed("G"), field, value)).await.code, 29, "{value}");
    }
    let response = peer.call(renewed("G").field("autoRenewLimit", u64::MAX)).await;
    assert_eq!((response.get("autoRenew"), bodies(&taken(&response))), (Some("true"), vec!["x"]));
    broker.stop().await;
}
