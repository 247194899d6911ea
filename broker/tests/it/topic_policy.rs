//! Topic attributes that affect the store: compaction, and a retention time of the topic.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::common::{LIMIT, Stored, TestBroker, TestClient, batch, message, number, pull, records};
use config::BrokerSetup;
use remoting::{Command, RequestCode, ResponseCode};
use store::record::RecordView;
use test_cluster::{Cluster, requests};
use test_support::eventually;

const HOUR: i64 = 3_600_000;

/// Sends an UPDATE_AND_CREATE_TOPIC with attributes and one queue.
async fn set_topic(peer: &TestClient, name: &str, attributes: &str) -> Command {
    let command = requests::create_topic(name, 1).field("attributes", attributes);
    peer.call(command).await
}

pub(super) async fn must_set_topic(peer: &TestClient, name: &str, attributes: &str) {
    let answer = set_topic(peer, name, attributes).await;
    assert_eq!(answer.code, 0, "{:?}", answer.remark);
}

/// Returns all messages from offset 0 on, as a consumer reads them.
async fn read(peer: &TestClient, topic: &str) -> Vec<Stored> {
    let mut found: Vec<Stored> = Vec::new();
    let mut offset = 0;
    loop {
        let answer = peer.call(pull("CG", topic, 0, offset, "*")).await;
        if answer.code != 0 {
            assert_eq!(answer.code, ResponseCode::PULL_NOT_FOUND.0, "{:?}", answer.remark);
            return found;
        }
        let page = records(&answer.body);
        let next = number(&answer, "nextBeginOffset");
        assert!(page.windows(2).all(|pair| pair[0].queue_offset < pair[1].queue_offset));
        assert!(page.first().is_some_and(|first| first.queue_offset >= offset));
        assert_eq!(page.last().unwrap().queue_offset + 1, next);
        found.extend(page);
        offset = next;
    }
}

fn small(setup: &mut BrokerSetup) {
    // A file has forty messages.
    setup.store.compaction_cq_mapped_file_size = 1886;
    setup.store.compaction_mapped_file_size = 1;
    setup.store.compaction_schedule_internal = 50;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_each_key_the_last_message_is_kept() {
    let mut broker = TestBroker::with(small).await;
    let peer = broker.connect().await;
    must_set_topic(&peer, "C", "+cleanup.policy=COMPACTION").await;
    let refused = peer.call(message("C", 0, "TAGS=a", "no keys")).await;
    assert_eq!(
        (refused.code, refused.remark.as_deref()),
        (ResponseCode::MESSAGE_ILLEGAL.0, Some("Required message key is missing"))
    );
    // The queue has no messages yet.
    let answer = peer.call(pull("CG", "C", 0, 0, "*")).await;
    assert_eq!(answer.code, ResponseCode::PULL_NOT_FOUND.0);

    let mut last = BTreeMap::new();
    for number in 0..300 {
        let (key, body) = (format!("k{}", number % 9), format!("value {number}"));
        peer.send("C", 0, &format!("KEYS={key};TAGS=t{number};"), &body).await;
        last.insert(key, body);
    }
    // A message without a body deletes its key. It can only arrive in a batch.
    let sent = peer.call(batch("C", 0, "", &[("KEYS=k3;", "")])).await;
    assert_eq!(sent.code, 0, "{:?}", sent.remark);
    last.remove("k3");
    for number in 0..50 {
        peer.send("C", 0, "KEYS=more;", &format!("more {number}")).await;
    }
    last.insert("more".to_owned(), "more 49".to_owned());

    let limit = Instant::now() + LIMIT;
    let kept = loop {
        let kept = read(&peer, "C").await;
        if kept.len() <= last.len() + 41 && kept.iter().all(|message| message.property("KEYS") != Some("k3")) {
            break kept;
        }
        assert!(Instant::now() < limit, "{} messages are left", kept.len());
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    let of_key = |messages: &[Stored]| -> BTreeMap<String, String> {
        messages.iter().map(|message| (message.property("KEYS").unwrap().to_owned(), message.body.clone())).collect()
    };
    assert_eq!(of_key(&kept), last);
    assert!(kept[0].queue_offset > 200, "{:?}", kept[0]);
    // The consume queue is complete; tags are ignored.
    assert_eq!(peer.max_offset("C", 0).await, 351);
    let answer = peer.call(pull("CG", "C", 0, 0, "nothing-has-this-tag")).await;
    assert_eq!((answer.code, number(&answer, "minOffset")), (0, kept[0].queue_offset));
    let beyond = peer.call(pull("CG", "C", 0, 999, "*")).await;
    assert_eq!((beyond.code, number(&beyond, "nextBeginOffset")), (ResponseCode::PULL_OFFSET_MOVED.0, 351));

    broker.restart(small, |_| {}).await;
    let peer = broker.connect().await;
    assert_eq!(of_key(&read(&peer, "C").await), last);
    assert_eq!(number(&peer.send("C", 0, "KEYS=k3;", "again").await, "queueOffset"), 351);
    assert_eq!(read(&peer, "C").await.last().unwrap().body, "again");
    // As in Java the attribute cannot be changed.
    assert_ne!(set_topic(&peer, "C", "+cleanup.policy=DELETE").await.code, 0);
    // Each message of a batch needs a key of its own, otherwise it is not kept.
    let sent = peer.call(batch("C", 0, "", &[("KEYS=b1;", "1"), ("TAGS=x;", "2"), ("KEYS=b2;", "3")])).await;
    assert_eq!(sent.code, 0, "{:?}", sent.remark);
    let bodies: Vec<_> = read(&peer, "C").await.into_iter().map(|message| message.body).collect();
    assert_eq!(bodies[bodies.len() - 2..], ["1", "3"]);

    let delete = Command::request(RequestCode::DELETE_TOPIC_IN_BROKER).field("topic", "C");
    assert_eq!(peer.call(delete).await.code, 0);
    must_set_topic(&peer, "C", "").await;
    assert!(read(&peer, "C").await.is_empty());
    peer.send("C", 0, "", "no keys").await;
    assert_eq!(read(&peer, "C").await.len(), 1);
    broker.stop().await;
}

/// A consumer that waits at the end of a compacted queue gets the next message at once.
#[tokio::test(flavor = "multi_thread")]
async fn a_parked_pull_is_answered() {
    let broker = TestBroker::with(small).await;
    let peer = broker.connect().await;
    must_set_topic(&peer, "C", "+cleanup.policy=COMPACTION").await;
    peer.send("C", 0, "KEYS=k;", "first").await;
    let waiting = broker.connect().await;
    let command = pull("CG", "C", 0, 1, "*");
    let command = crate::common::set(crate::common::set(command, "sysFlag", 6), "suspendTimeoutMillis", 15_000);
    let opaque = waiting.write(command).await;
    assert!(waiting.next(Duration::from_millis(200)).await.is_none());
    peer.send("C", 0, "KEYS=k;", "second").await;
    let answer = waiting.response(opaque).await;
    assert_eq!((answer.code, records(&answer.body)[0].body.as_str()), (0, "second"));
    broker.stop().await;
}

/// Starts a broker whose records [`age`] can change without making them corrupt.
/// It has its own process, because the recorded stores of other tests make this one distrust its clock.
async fn broker_without_hidden_checksum() -> Cluster {
    Cluster::builder().key("enabledAppendPropCRC", false).key("cleanResourceInterval", 1000).start().await
}

/// Makes the first messages of each queue older by the given milliseconds.
fn age(root: &Path, millis: i64, messages: i64) {
    for entry in fs::read_dir(root.join("commitlog")).unwrap() {
        let path = entry.unwrap().path();
        let bytes = fs::read(&path).unwrap();
        let file = fs::File::options().write(true).open(&path).unwrap();
        let mut at = 0;
        while let Ok(record) = RecordView::parse(&bytes[at..]) {
            if record.queue_offset() < messages {
                let old = record.store_timestamp() - millis;
                // The store timestamp follows the fixed fields and an IPv4 born host.
                file.write_all_at(&old.to_be_bytes(), at as u64 + 56).unwrap();
            }
            at += record.size();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_has_its_own_retention_time() {
    let mut cluster = broker_without_hidden_checksum().await;
    let peer = cluster.client(0);
    must_set_topic(&peer, "Short", "+retention.hours=5").await;
    must_set_topic(&peer, "Other", "").await;
    let mut ids = Vec::new();
    for number in 0..10 {
        let sent = peer.send("Short", 0, "KEYS=k;", &format!("{number}")).await;
        ids.push(sent.get("msgId").unwrap().to_owned());
        peer.send("Other", 0, "KEYS=k;", &format!("{number}")).await;
    }
    assert_eq!((peer.min_offset("Short", 0).await, read(&peer, "Short").await.len()), (0, 10));
    for (value, remark) in [
        ("0", "value is not in range(1, 878400)"),
        ("x", "For input string: \"x\""),
        ("-3", "value is not in range(1, 878400)"),
    ] {
        let answer = set_topic(&peer, "Short", &format!("+retention.hours={value}")).await;
        assert_eq!((answer.code, answer.remark.as_deref()), (ResponseCode::SYSTEM_ERROR.0, Some(remark)));
    }

    cluster.broker(0).stop().await;
    age(&cluster.store(0), 6 * HOUR, 7);
    cluster.broker(0).start().await;
    let peer = cluster.client(0);
    assert_eq!([peer.min_offset("Short", 0).await, peer.min_offset("Other", 0).await], [7, 0]);
    let answer = peer.call(pull("CG", "Short", 0, 2, "*")).await;
    assert_eq!(
        (answer.code, number(&answer, "nextBeginOffset"), number(&answer, "minOffset")),
        (ResponseCode::PULL_OFFSET_MOVED.0, 7, 7)
    );
    let bodies = |messages: Vec<Stored>| messages.into_iter().map(|message| message.body).collect::<Vec<_>>();
    let answer = peer.call(pull("CG", "Short", 0, 7, "*")).await;
    assert_eq!(bodies(records(&answer.body)), ["7", "8", "9"]);
    assert_eq!(read(&peer, "Other").await.len(), 10);
    // The log still has the messages.
    let view = Command::request(RequestCode::QUERY_MESSAGE)
        .field("topic", "Short")
        .field("key", "k")
        .field("maxNum", 64)
        .field("beginTimestamp", 0)
        .field("endTimestamp", i64::MAX);
    assert_eq!(records(&peer.call(view).await.body).len(), 10);

    // A longer or no retention time makes the existing messages visible; a shorter one hides them.
    must_set_topic(&peer, "Short", "+retention.hours=7").await;
    assert_eq!(peer.min_offset("Short", 0).await, 0);
    must_set_topic(&peer, "Short", "+retention.hours=6").await;
    assert_eq!(peer.min_offset("Short", 0).await, 7);
    must_set_topic(&peer, "Short", "-retention.hours").await;
    assert_eq!((peer.min_offset("Short", 0).await, read(&peer, "Short").await.len()), (0, 10));
}

/// The cleaner applies the retention time without a restart.
#[tokio::test(flavor = "multi_thread")]
async fn the_cleaner_moves_the_lowest_offset() {
    let mut cluster = broker_without_hidden_checksum().await;
    let peer = cluster.client(0);
    must_set_topic(&peer, "Short", "+retention.hours=1").await;
    for number in 0..5 {
        peer.send("Short", 0, "", &format!("{number}")).await;
    }
    // The messages are three seconds younger than an hour.
    cluster.broker(0).stop().await;
    age(&cluster.store(0), HOUR - 3000, 5);
    cluster.broker(0).start().await;
    let peer = cluster.client(0);
    eventually(async || peer.min_offset("Short", 0).await == 5).await;
    assert_eq!(number(&peer.send("Short", 0, "", "new").await, "queueOffset"), 5);
    let answer = peer.call(pull("CG", "Short", 0, 5, "*")).await;
    assert_eq!(records(&answer.body).len(), 1);
}
