//! The protocol-neutral pop API, as a service in the broker's process calls it.

use std::time::Duration;

use broker::authorization::Principal;
use broker::pop::{AutoRenew, InitialPosition, PopMode, PopRequest, Received, Redelivery};
use config::FlushDiskType;
use remoting::{Command, RequestCode};
use store::record::RecordView;
use test_support::until;

use crate::common::LIMIT;
use crate::pop::send;
use crate::pop_state::{fill, start};

fn request(max_messages: usize, invisible_time: Duration) -> PopRequest<'static> {
    PopRequest {
        group: "G",
        topic: "T",
        queue_id: None,
        max_messages,
        invisible_time: invisible_time.into(),
        timeout: LIMIT,
        initial_position: InitialPosition::Earliest,
        expression_type: None,
        expression: None,
        mode: PopMode::Concurrent,
        client: "127.0.0.1:1".parse().unwrap(),
    }
}

fn bodies(received: &Received) -> Vec<String> {
    received
        .messages()
        .map(|message| RecordView::parse(message.record).unwrap())
        .map(|record| String::from_utf8_lossy(record.body()).into())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_pop_takes_no_message() {
    let (broker, peer) = start(1, |_| {}).await;
    let (popper, request) = (&broker.running().parts().popper, request(1, 10 * LIMIT));
    tokio::select! {
        _ = popper.receive(Principal::unchecked(), &request, None) => panic!("there is no message"),
        () = until(|| popper.waiting("T", "G", -1) == 1) => {}
    }
    let (received, ()) =
        tokio::join!(popper.receive(Principal::unchecked(), &request, None), send(&peer, "T", 0, &["x"]));
    assert_eq!(bodies(&received.unwrap().into_sent()), ["x"]);
    let short = PopRequest { timeout: Duration::from_millis(100), ..request };
    assert_eq!(popper.receive(Principal::unchecked(), &short, None).await.unwrap().messages().count(), 0);
    broker.stop().await;
}

/// The future is dropped while it waits for the flush or has its result in the channel, or its result is dropped.
#[tokio::test(flavor = "multi_thread")]
async fn messages_that_were_not_sent_come_again_without_counting() {
    let (broker, peer) = start(1, |setup| setup.store.flush_disk_type = FlushDiskType::Sync).await;
    let parts = broker.running().parts();
    let owner = AutoRenew { client_id: "c", limit: AutoRenew::DEFAULT_LIMIT, id: None };
    let ordered = PopMode::Ordered { attempt_id: "" };
    let cases = [
        ("A", PopMode::Concurrent, None),
        ("B", PopMode::Concurrent, Some(owner)),
        ("C", ordered, None),
        ("D", ordered, Some(owner)),
    ];
    for (topic, mode, owner) in cases {
        peer.create_topic(topic, 1).await;
        let request = PopRequest { topic, mode, ..request(2, 10 * LIMIT) };
        let receive = || Box::pin(parts.popper.receive(Principal::unchecked(), &request, owner));
        let mut waiting = receive();
        tokio::select! {
            _ = &mut waiting => panic!("there is no message"),
            () = until(|| parts.popper.waiting(topic, "G", -1) == 1) => {}
        }
        send(&peer, topic, 0, &["x"]).await;
        until(|| parts.popper.taken("G", topic, 0).is_some_and(|taken| taken.in_flight == 1)).await;
        drop(waiting);
        assert_eq!(bodies(&receive().await.unwrap()), ["x"], "{topic}");
        let retry_topic = format!("%RETRY%G_{topic}");
        until(|| mode == ordered || parts.store.queue(&retry_topic, 0).is_some_and(|it| it.max_offset() == 2)).await;
        // One poll, which for a concurrent pop usually ends before its checkpoint is flushed.
        let _ = tokio::time::timeout(Duration::ZERO, receive()).await;
        let received = receive().await.unwrap().into_sent();
        let message = received.messages().next().unwrap();
        assert_eq!(
            (RecordView::parse(message.record).unwrap().reconsume_times(), message.redeliveries),
            (0, 0),
            "{topic}"
        );
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_right_after_the_pop_lose_no_message() {
    let (broker, peer) = start(1, |_| {}).await;
    let (popper, short) = (&broker.running().parts().popper, Duration::from_millis(500));
    fill(&peer, "T", 0, 300).await;
    let (mut fresh, mut retried) = (0, 0);
    while fresh < 300 || retried < 300 {
        let invisible_time = if fresh < 300 { short } else { LIMIT };
        let received =
            popper.receive(Principal::unchecked(), &request(6, invisible_time), None).await.unwrap().into_sent();
        assert!(received.messages().next().is_some(), "only {retried} of 300 came again");
        for message in received.messages() {
            let mut handle = message.handle;
            if handle.topic == "%RETRY%G_T" {
                retried += 1;
                popper.acknowledge(&handle).await.unwrap();
                continue;
            }
            fresh += 1;
            for _ in 0..if handle.offset == handle.checkpoint.start { 2 } else { 0 } {
                let old = handle.checkpoint;
                handle = popper.change_visibility(handle, short.into(), Redelivery::Retry).await.unwrap();
                assert!(handle.checkpoint.pop_time > old.pop_time);
            }
        }
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ordered_messages_count_their_deliveries() {
    let (broker, peer) = start(1, |_| {}).await;
    let popper = &broker.running().parts().popper;
    send(&peer, "T", 0, &["a", "b"]).await;
    let ordered = PopRequest { mode: PopMode::Ordered { attempt_id: "" }, ..request(1, LIMIT) };
    for (body, redeliveries) in [("a", 0), ("a", 1), ("b", 0)] {
        let received = popper.receive(Principal::unchecked(), &ordered, None).await.unwrap().into_sent();
        let message = received.messages().next().unwrap();
        assert_eq!((bodies(&received), message.redeliveries), (vec![body.to_owned()], redeliveries));
        match redeliveries {
            0 => _ = popper.change_visibility(message.handle, Duration::ZERO.into(), Redelivery::Retry).await.unwrap(),
            _ => popper.acknowledge(&message.handle).await.unwrap(),
        }
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handle_of_a_deleted_topic_changes_no_message_of_the_next_one() {
    let (broker, peer) = start(1, |_| {}).await;
    let popper = &broker.running().parts().popper;
    send(&peer, "T", 0, &["old"]).await;
    let received = popper.receive(Principal::unchecked(), &request(1, LIMIT), None).await.unwrap().into_sent();
    assert_eq!(peer.call(Command::request(RequestCode::DELETE_TOPIC_IN_BROKER).field("topic", "T")).await.code, 0);
    peer.create_topic("T", 1).await;
    fill(&peer, "T", 0, 1).await;
    let handle = received.messages().next().unwrap().handle;
    let pop_time = handle.checkpoint.pop_time;
    let changed = popper.change_visibility(handle, LIMIT.into(), Redelivery::Retry).await.unwrap();
    assert_eq!(changed.checkpoint.pop_time, pop_time, "a new checkpoint would deliver the new message twice");
    broker.stop().await;
}
