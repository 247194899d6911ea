//! What users of pop consumption have complained about: messages that come again though somebody works on them, that do
//! not come at all, or that come changed.

use std::time::Instant;

use config::BrokerRole;
use remoting::{Command, RequestCode};
use store::record::RecordView;
use test_support::until;

use crate::common::{LIMIT, TestBroker, message, number, set};
use crate::pop::{ack, bodies, change, fast, pop, pop_all, send, taken};

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_consumer_keeps_its_messages() {
    let broker = fast().await;
    let peer = broker.connect().await;
    peer.create_topic("T", 1).await;
    send(&peer, "T", 0, &["done", "in work", "forgotten"]).await;
    let first = taken(&peer.call(set(pop("G", "T", 0), "invisibleTime", 1000)).await);
    assert_eq!(peer.call(ack("G", "T", &first[0].1)).await.code, 0);
    let changed = peer.call(change("G", "T", &first[1].1, 1000)).await;
    let (time, revive) = (number(&changed, "popTime"), number(&changed, "reviveQid"));
    // The client extends the time once more, with the new handle.
    let newer = format!("1 {time} 1000 {revive} 0 bk1 0 1");
    let changed = peer.call(change("G", "T", &newer, 60_000)).await;
    assert_eq!(changed.code, 0);
    // The messages of one pop are due together.
    assert_eq!(bodies(&pop_all(&peer, &pop("G", "T", 0), 1).await), ["forgotten"]);
    let newest = format!("1 {} 60000 {} 0 bk1 0 1", number(&changed, "popTime"), number(&changed, "reviveQid"));
    assert_eq!(peer.call(ack("G", "T", &newest)).await.code, 0);
    assert_eq!(peer.max_offset("%RETRY%G_T", 0).await, 1);
    broker.stop().await;
}

/// The names have the separator of the retry topic, which then belongs to other groups and topics as well.
#[tokio::test(flavor = "multi_thread")]
async fn a_retried_message_is_whole_and_wakes_a_waiting_pop() {
    let broker = fast().await;
    let peer = broker.connect().await;
    for topic in ["b_T", "T"] {
        peer.create_topic(topic, 1).await;
        assert_eq!(peer.call(pop(if topic == "T" { "a_b" } else { "a" }, topic, 0)).await.code, 210);
    }
    assert_eq!(peer.call(set(message("T", 0, "TAGS=A;KEYS=k;own=1;", "x"), "flag", 7)).await.code, 0);
    assert_eq!(taken(&peer.call(set(pop("a_b", "T", 0), "invisibleTime", 100)).await).len(), 1);
    // An answer at the end of the wait would be too late.
    let answer = peer.call(set(pop("a_b", "T", 0), "pollTime", 600_000)).await;
    let again = &taken(&answer)[0].0;
    assert_eq!((again.topic.as_str(), again.body.as_str(), again.reconsume_times), ("T", "x", 1));
    assert_eq!(["TAGS", "KEYS", "own"].map(|name| again.property(name)), [Some("A"), Some("k"), Some("1")]);
    assert_eq!(RecordView::parse(&answer.body).unwrap().flag(), 7);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledgements_without_check_point_do_not_stop_the_revival() {
    const MESSAGES: usize = 24;
    let broker = fast().await;
    let peer = broker.connect().await;
    peer.create_topic("T", 1).await;
    let all: Vec<String> = (10..10 + MESSAGES).map(|number| number.to_string()).collect();
    send(&peer, "T", 0, &all.iter().map(String::as_str).collect::<Vec<_>>()).await;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis();
    for queue in 0..8 {
        for offset in 0..3 {
            let forged = format!("0 {} 300 {queue} 0 bk1 0 {offset}", now - 7);
            assert_eq!(peer.call(ack("G", "T", &forged)).await.code, 0);
        }
    }
    // Many check points with the same time.
    let one = set(set(pop("G", "T", 0), "maxMsgNums", 1), "invisibleTime", 500);
    let limit = Instant::now() + LIMIT;
    let mut first = Vec::new();
    while first.len() < MESSAGES {
        assert!(Instant::now() < limit);
        first.extend(taken(&peer.call(one.clone()).await));
    }
    let mut again = pop_all(&peer, &pop("G", "T", 0), MESSAGES).await;
    again.sort_by_key(|(message, _)| message.body.clone());
    assert_eq!(bodies(&again), all);
    let popper = broker.running().parts().popper.clone();
    until(|| popper.revival().all(|behind| behind.records == 0)).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_is_free_after_a_failed_pop() {
    let broker = TestBroker::with(|setup| {
        setup.store.broker_role = BrokerRole::SyncMaster;
        setup.broker.enable_slave_acting_master = true;
    })
    .await;
    let peer = broker.connect().await;
    peer.create_topic("T", 1).await;
    send(&peer, "T", 0, &["a", "b"]).await;
    for (replicas, expected) in [(2, &[][..]), (1, &["a", "b"])] {
        let change = format!("inSyncReplicas={replicas}");
        let change = Command::request(RequestCode::UPDATE_BROKER_CONFIG).body(change.into_bytes());
        assert_eq!(peer.call(change).await.code, 0);
        // With too few replicas the log does not take the check point.
        assert_eq!(bodies(&taken(&peer.call(pop("G", "T", 0)).await)), expected);
    }
    broker.stop().await;
}
