//! Requests that look for messages of pop consumers and take none: peeks, notifications, the number of waiting pops.

use std::time::Duration;

use remoting::{Command, RequestCode};

use super::pop::{fast, pop, send, taken};
use crate::common::{TestClient, number, records, set};

fn look(code: RequestCode, group: &str, topic: &str, queue_id: i32) -> Command {
    Command::request(code).field("consumerGroup", group).field("topic", topic).field("queueId", queue_id)
}

pub(super) fn notification(queue_id: i32, poll_time: i64) -> Command {
    look(RequestCode::NOTIFICATION, "G", "T", queue_id).field("pollTime", poll_time).field("bornTime", 0)
}

async fn has_messages(peer: &TestClient, request: Command) -> bool {
    let answer = peer.call(request).await;
    assert_eq!((answer.code, answer.get("pollingFull")), (0, Some("false")), "{:?}", answer.remark);
    answer.get("hasMsg") == Some("true")
}

#[tokio::test(flavor = "multi_thread")]
async fn peeks_change_nothing() {
    let broker = fast().await;
    let peer = broker.connect().await;
    peer.create_topic("T", 2).await;
    let peek = |queue_id, most: i32| look(RequestCode::PEEK_MESSAGE, "G", "T", queue_id).field("maxMsgNums", most);
    let empty = peer.call(peek(-1, 32)).await;
    assert_eq!((empty.code, empty.remark.as_deref()), (19, Some("NO_MESSAGE_IN_QUEUE")));
    send(&peer, "T", 0, &["a", "b", "c"]).await;
    send(&peer, "T", 1, &["d"]).await;
    for _ in 0..2 {
        let all = peer.call(peek(-1, 1000)).await;
        assert_eq!((all.code, records(&all.body).len(), number(&all, "restNum")), (0, 4, 4));
        let one = peer.call(peek(0, 2)).await;
        let bodies: Vec<_> = records(&one.body).into_iter().map(|message| message.body).collect();
        assert_eq!((bodies, number(&one, "restNum")), (vec!["a".to_owned(), "b".to_owned()], 3));
    }
    assert_eq!(taken(&peer.call(pop("G", "T", 0)).await).len(), 3);
    assert_eq!(peer.call(peek(0, 32)).await.code, 19);
    for most in [0, -1, i32::MIN] {
        assert_eq!(peer.call(peek(1, most)).await.code, 19);
    }
    assert_eq!(peer.call(peek(2, 1)).await.code, 29);
    assert_eq!(peer.call(look(RequestCode::PEEK_MESSAGE, "G", "None", 0).field("maxMsgNums", 1)).await.code, 17);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn notifications_wait_for_messages() {
    let broker = fast().await;
    let peer = broker.connect().await;
    peer.create_topic("T", 2).await;
    assert!(!has_messages(&peer, notification(-1, 0)).await);
    assert!(!has_messages(&peer, notification(-1, 150)).await, "its time is over");

    let waiting = broker.connect().await;
    let opaque = waiting.write(notification(-1, 15_000)).await;
    // It waits, or finds the message at once.
    assert!(waiting.next(Duration::from_millis(100)).await.is_none());
    send(&peer, "T", 1, &["a"]).await;
    assert_eq!(waiting.response(opaque).await.get("hasMsg"), Some("true"));
    assert!(has_messages(&peer, notification(1, 0)).await && !has_messages(&peer, notification(0, 0)).await);
    let tagged = |tag: &str| notification(-1, 0).field("expType", "TAG").field("exp", tag);
    assert!(has_messages(&peer, tagged("A")).await && !has_messages(&peer, tagged("B")).await);

    let ordered = |id: &str| notification(1, 0).field("order", true).field("attemptId", id);
    peer.call(pop("G", "T", 1).field("order", true).field("attemptId", "a")).await;
    assert!(has_messages(&peer, ordered("a")).await && !has_messages(&peer, ordered("b")).await);
    assert_eq!(peer.call(notification(2, 0)).await.code, 29);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_pops_are_counted() {
    let broker = fast().await;
    let peer = broker.connect().await;
    peer.create_topic("T", 2).await;
    let waiting = broker.connect().await;
    for queue_id in [-1, -1, 1] {
        waiting.write(set(pop("G", "T", queue_id), "pollTime", 15_000)).await;
    }
    let limit = std::time::Instant::now() + crate::common::LIMIT;
    let info = |queue_id| look(RequestCode::POLLING_INFO, "G", "T", queue_id);
    while number(&peer.call(info(1)).await, "pollingNum") < 1 {
        assert!(std::time::Instant::now() < limit);
    }
    for (queue_id, expected) in [(-1, 2), (1, 1), (0, 0)] {
        assert_eq!(number(&peer.call(info(queue_id)).await, "pollingNum"), expected);
    }
    assert_eq!(peer.call(look(RequestCode::POLLING_INFO, "G", "None", 0)).await.code, 17);
    broker.stop().await;
}
