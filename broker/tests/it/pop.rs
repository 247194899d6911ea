//! Pop consumption: cases O-01 to O-07, retries, waiting pops, and what a crash leaves.

use std::time::{Duration, Instant};

use remoting::{Command, RequestCode};
pub(super) use test_cluster::requests::pop;
use test_cluster::responses::popped;
use test_cluster::{BROKER_NAME, requests};

use crate::common::{LIMIT, Stored, TestBroker, TestClient, number, set};

pub(super) const RW: i32 = 6;

/// Starts a broker whose timer ticks ten times a second.
pub(super) async fn fast() -> TestBroker {
    TestBroker::with(|setup| {
        setup.store.timer_precision_ms = 100;
        setup.broker.revive_interval = 50;
    })
    .await
}

/// The messages of an answer with their handles, as a Java client builds them.
pub(super) fn taken(answer: &Command) -> Vec<(Stored, String)> {
    popped(answer, BROKER_NAME)
}

fn about(code: RequestCode, group: &str, topic: &str, handle: &str) -> Command {
    let words: Vec<&str> = handle.split(' ').collect();
    let topic = match words[4] {
        "1" => format!("%RETRY%{group}_{topic}"),
        "2" => format!("%RETRY%{group}+{topic}"),
        _ => topic.to_owned(),
    };
    Command::request(code)
        .field("consumerGroup", group)
        .field("topic", topic)
        .field("queueId", words[6])
        .field("offset", words[7])
        .field("extraInfo", handle)
}

pub(super) fn ack(group: &str, topic: &str, handle: &str) -> Command {
    about(RequestCode::ACK_MESSAGE, group, topic, handle)
}

pub(super) fn change(group: &str, topic: &str, handle: &str, invisible_time: i64) -> Command {
    about(RequestCode::CHANGE_MESSAGE_INVISIBLETIME, group, topic, handle).field("invisibleTime", invisible_time)
}

pub(super) fn bodies(messages: &[(Stored, String)]) -> Vec<&str> {
    messages.iter().map(|(message, _)| message.body.as_str()).collect()
}

/// Pops with long polling until `count` messages have come.
pub(super) async fn pop_all(peer: &TestClient, request: &Command, count: usize) -> Vec<(Stored, String)> {
    let limit = Instant::now() + LIMIT;
    let mut all = Vec::new();
    while all.len() < count {
        assert!(Instant::now() < limit, "{:?}", bodies(&all));
        all.extend(taken(&peer.call(set(request.clone(), "pollTime", 5000)).await));
    }
    all
}

/// The offset of a group in queue 0.
async fn committed(peer: &TestClient, group: &str, topic: &str) -> i64 {
    let query = Command::request(RequestCode::QUERY_CONSUMER_OFFSET)
        .field("consumerGroup", group)
        .field("topic", topic)
        .field("queueId", 0);
    number(&peer.call(query).await, "offset")
}

pub(super) async fn send(peer: &TestClient, topic: &str, queue_id: i32, bodies: &[&str]) {
    for body in bodies {
        peer.send(topic, queue_id, "TAGS=A;", body).await;
    }
    // A pop returns what is dispatched so far; this request waits for the rest.
    peer.max_offset(topic, queue_id).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn o_01_messages_without_acknowledgement_come_again() {
    let broker = fast().await;
    let peer = broker.connect().await;
    peer.create_topic("TP", 1).await;
    send(&peer, "TP", 0, &["0", "1", "2", "3", "4", "5"]).await;
    let request = set(set(pop("GPOP", "TP", 0), "maxMsgNums", 4), "invisibleTime", 1000);
    let answer = peer.call(request.clone()).await;
    assert_eq!((answer.code, answer.remark.as_deref()), (0, Some("FOUND")));
    assert_eq!((answer.get("startOffsetInfo"), answer.get("msgOffsetInfo")), (Some("0 0 0"), Some("0 0 0,1,2,3")));
    assert_eq!(number(&answer, "restNum"), 2);
    let first = taken(&answer);
    assert_eq!(bodies(&first), ["0", "1", "2", "3"]);
    assert_eq!(peer.call(ack("GPOP", "TP", &first[0].1)).await.code, 0);
    let changed = peer.call(change("GPOP", "TP", &first[1].1, 500)).await;
    assert_eq!((changed.code, number(&changed, "invisibleTime")), (0, 500));
    let suspended = change("GPOP", "TP", &first[2].1, 500).field("suspend", "true");
    assert_eq!(peer.call(suspended).await.code, 0);

    peer.wait_for_offset("%RETRY%GPOP_TP", 0, 3).await;
    let answer = peer.call(set(request, "maxMsgNums", 8)).await;
    let mut offsets: Vec<&str> = answer.get("msgOffsetInfo").unwrap().split(';').collect();
    offsets.sort_unstable();
    assert_eq!(offsets, ["0 0 4,5", "1 0 0,1,2"]);
    let mut second = taken(&answer);
    second.sort_by_key(|(message, _)| message.body.clone());
    assert_eq!(bodies(&second), ["1", "2", "3", "4", "5"]);
    for ((message, handle), times) in second.iter().zip([1, 0, 1, 0, 0]) {
        assert_eq!((message.topic.as_str(), message.reconsume_times), ("TP", times), "{}", message.body);
        assert_eq!(message.property("TAGS"), Some("A"));
        let retried = ["1", "2", "3"].contains(&message.body.as_str());
        assert_eq!(message.property("POP_CK"), retried.then_some(handle.as_str()));
        assert_eq!(message.property("ORIGIN_GROUP"), retried.then_some("GPOP"));
        assert_eq!(message.property("1ST_POP_TIME").is_some(), retried);
        assert_eq!(peer.call(ack("GPOP", "TP", handle)).await.code, 0);
    }
    assert_eq!(peer.max_offset("%RETRY%GPOP", 0).await, 0);
    // Nothing comes again, also after the invisible time.
    let last = peer.call(set(set(pop("GPOP", "TP", 0), "pollTime", 4000), "invisibleTime", 1000)).await;
    assert_eq!((last.code, last.remark.as_deref()), (210, Some("NO_MESSAGE_IN_QUEUE")));
    assert_eq!(peer.max_offset("%RETRY%GPOP_TP", 0).await, 3);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn o_02_the_invisible_time_of_messages_that_exist_can_be_changed() {
    let broker = fast().await;
    let peer = broker.connect().await;
    peer.create_topic("TB", 1).await;
    send(&peer, "TB", 0, &["0", "1"]).await;
    let first = taken(&peer.call(pop("GB", "TB", 0)).await);
    let handle = &first[1].1;
    let before = peer.max_offset("rmq_sys_wheel_timer", 0).await;
    for offset in ["2", "3", "-1"] {
        let answer = peer.call(set(change("GB", "TB", handle, 3000), "offset", offset)).await;
        assert_eq!((answer.code, number(&answer, "popTime")), (208, 0));
    }
    assert_eq!(peer.max_offset("rmq_sys_wheel_timer", 0).await, before);
    let answer = peer.call(change("GB", "TB", handle, 3000)).await;
    assert_eq!((answer.code, number(&answer, "invisibleTime")), (0, 3000));
    assert!(number(&answer, "popTime") > 0);
    assert!(peer.max_offset("rmq_sys_wheel_timer", 0).await > before);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn o_04_invalid_pops() {
    let broker = fast().await;
    let peer = broker.connect().await;
    peer.create_topic("TV", 1).await;
    peer.ok(set(requests::create_topic("WriteOnly", 1), "perm", 2)).await;
    let valid = || pop("GV", "TV", 0);
    let cases = [
        (set(valid(), "maxMsgNums", 33), 29, "the broker[127.0.0.1] pop message's num is greater than 32"),
        (set(valid(), "queueId", 7), 29, "queueId[7] is illegal, topic:[TV] topicConfig.readQueueNums:[1]"),
        (set(valid(), "topic", "Unknown"), 17, "topic[Unknown] not exist, apply first please!"),
        (set(valid(), "topic", "WriteOnly"), 16, "the topic[WriteOnly] peeking message is forbidden"),
        (valid().field("exp", "a >").field("expType", "SQL92"), 23, "parse the consumer's subscription failed"),
        (valid().field("exp", "a = 1").field("expType", "OTHER"), 23, "parse the consumer's subscription failed"),
        (valid(), 210, "NO_MESSAGE_IN_QUEUE"),
    ];
    for (request, code, remark) in cases {
        let answer = peer.call(request).await;
        assert_eq!(answer.code, code);
        assert!(answer.remark.as_deref().unwrap().starts_with(remark), "{answer:?}");
    }
    let start = Instant::now();
    assert_eq!(peer.call(set(valid(), "pollTime", 700)).await.code, 210);
    assert!(start.elapsed() >= Duration::from_millis(600), "{:?}", start.elapsed());
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn o_06_messages_that_the_filter_drops_are_consumed() {
    let broker = fast().await;
    let peer = broker.connect().await;
    peer.create_topic("TPF", 1).await;
    send(&peer, "TPF", 0, &["0", "1", "2", "3", "4"]).await;
    let with = |exp: &str| pop("GPF", "TPF", -1).field("exp", exp);
    assert_eq!(peer.call(with("B")).await.code, 210);
    assert_eq!(committed(&peer, "GPF", "TPF").await, 5);
    assert_eq!(peer.call(with("A")).await.code, 210);
    for size in 0..4 {
        peer.send("TPF", 0, &format!("size={size};"), &format!("s{size}")).await;
    }
    let answer = peer.call(with("size > 1").field("expType", "SQL92")).await;
    assert_eq!(bodies(&taken(&answer)), ["s2", "s3"]);
    assert_eq!((answer.get("startOffsetInfo"), answer.get("msgOffsetInfo")), (Some("0 0 5"), Some("0 0 7,8")));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn o_07_a_new_group_begins_at_the_first_message_while_that_is_in_memory() {
    let broker = fast().await;
    let peer = broker.connect().await;
    peer.create_topic("TPI", 1).await;
    send(&peer, "TPI", 0, &["0", "1", "2", "3", "4"]).await;
    let found = taken(&peer.call(set(pop("GPI", "TPI", -1), "initMode", 1)).await);
    assert_eq!(bodies(&found), ["0", "1", "2", "3", "4"]);
    broker.stop().await;

    let broker = TestBroker::with(|setup| setup.broker.init_pop_offset_by_check_msg_in_mem = false).await;
    let peer = broker.connect().await;
    peer.create_topic("TPI", 1).await;
    send(&peer, "TPI", 0, &["0", "1", "2"]).await;
    let found = taken(&peer.call(set(pop("GPI", "TPI", -1), "initMode", 1)).await);
    assert_eq!(bodies(&found), ["2"]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_acknowledgements() {
    let broker = fast().await;
    let peer = broker.connect().await;
    peer.create_topic("TA", 1).await;
    send(&peer, "TA", 0, &["0", "1"]).await;
    let first = taken(&peer.call(pop("GA", "TA", 0)).await);
    let valid = || ack("GA", "TA", &first[0].1);
    let cases = [
        (set(valid(), "topic", "Unknown"), 17),
        (set(valid(), "queueId", 9), 13),
        (set(valid(), "queueId", -1), 13),
        (set(valid(), "offset", 3), 208),
        (set(valid(), "offset", -1), 208),
        (set(valid(), "offset", 2), 0),
        (set(valid(), "extraInfo", "x"), 1),
        (set(valid(), "extraInfo", "0 1 2"), 1),
        (set(valid(), "extraInfo", "0 x 2 0 0 b"), 1),
        // Forged ones have no effect.
        (set(valid(), "extraInfo", "0 9223372036854775807 9223372036854775807 0 0 b 0 0"), 0),
        (set(valid(), "extraInfo", "0 1 -9223372036854775808 77 0 b 0 0"), 0),
        (set(valid(), "extraInfo", "0 1 2 -5 9 b 0 0"), 0),
        (set(valid(), "consumerGroup", "Other"), 0),
    ];
    for (request, code) in cases {
        let answer = peer.call(request.clone()).await;
        assert_eq!(answer.code, code, "{request:?}: {answer:?}");
    }
    for queue in [77, -5] {
        let forged = format!("0 1 2 {queue} 0 b 0 0");
        assert_eq!(peer.call(set(change("GA", "TA", &first[0].1, 9), "extraInfo", forged)).await.code, 0);
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn several_messages_are_acknowledged_at_once() {
    let broker = fast().await;
    let peer = broker.connect().await;
    peer.create_topic("TM", 1).await;
    send(&peer, "TM", 0, &["0", "1", "2", "3"]).await;
    let answer = peer.call(set(pop("GM", "TM", 0), "invisibleTime", 800)).await;
    let (pop_time, revive) = (number(&answer, "popTime"), number(&answer, "reviveQid"));
    let batch = |bits: &str, retry: &str, topic: &str| {
        let body = format!(
            r#"{{"brokerName":"bk1","acks":[{{"b":"{bits}","c":"GM","it":800,"pt":{pop_time},"q":0,"r":"{retry}","rq":{revive},"so":0,"t":"{topic}"}}]}}"#
        );
        Command::request(RequestCode::BATCH_ACK_MESSAGE).body(body.into_bytes())
    };
    // Bits 0 and 2, and one far beyond the queue.
    for (bits, retry, topic, code) in
        [("BQAAAAAAAAAB", "0", "TM", 0), ("Dw==", "0", "Unknown", 0), ("Dw==", "7", "TM", 1), ("", "0", "TM", 1)]
    {
        assert_eq!(peer.call(batch(bits, retry, topic)).await.code, code, "{bits} {retry} {topic}");
    }
    for body in ["", r#"{"acks":[]}"#, "{}"] {
        let request = Command::request(RequestCode::BATCH_ACK_MESSAGE).body(body.as_bytes().to_vec());
        assert_eq!(peer.call(request).await.code, 208);
    }
    let again = pop_all(&peer, &pop("GM", "TM", 0), 2).await;
    assert_eq!(bodies(&again), ["1", "3"]);
    // They may be of two pops. The request names the topic, not the retry topic.
    let acks = again.iter().map(|(_, handle)| {
        let words: Vec<i64> = handle.split(' ').map(|word| word.parse().unwrap_or_default()).collect();
        let [start, time, invisible, revive, retry, _, queue, offset] = words[..] else { panic!("{handle}") };
        let bits = ["AQ==", "Ag=="][usize::try_from(offset - start).unwrap()];
        format!(r#"{{"b":"{bits}","c":"GM","it":{invisible},"pt":{time},"q":{queue},"r":"{retry}","rq":{revive},"so":{start},"t":"TM"}}"#)
    });
    let body = format!(r#"{{"brokerName":"bk1","acks":[{}]}}"#, acks.collect::<Vec<_>>().join(","));
    let in_flight =
        || broker.running().parts().popper.taken("GM", "%RETRY%GM_TM", 0).map_or(0, |taken| taken.in_flight);
    assert_eq!(in_flight(), 2);
    assert_eq!(peer.call(Command::request(RequestCode::BATCH_ACK_MESSAGE).body(body)).await.code, 0);
    assert_eq!(in_flight(), 0);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_pops_are_woken_one_by_one() {
    let broker = TestBroker::with(|setup| setup.broker.pop_polling_size = 1).await;
    let peer = broker.connect().await;
    peer.create_topic("TW", 2).await;
    let mut waiting = Vec::new();
    for queue in [-1, -1, 1] {
        let waiter = broker.connect().await;
        let opaque = waiter.write(set(set(pop("GW", "TW", queue), "pollTime", 10_000), "maxMsgNums", 1)).await;
        waiting.push((waiter, opaque));
        let expected = if queue == 1 { 1 } else { waiting.len() };
        let limit = Instant::now() + LIMIT;
        while broker.running().parts().popper.waiting("TW", "GW", queue) < expected {
            assert!(Instant::now() < limit);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
    // As in Java one more than `popPollingSize` waits.
    assert_eq!(peer.call(set(pop("GW", "TW", -1), "pollTime", 1000)).await.code, 209);
    for (at, queue, body) in [(0, 0, "a"), (1, 0, "b"), (2, 1, "c")] {
        peer.send("TW", queue, "", body).await;
        let (waiter, opaque) = &mut waiting[at];
        let answer = waiter.response(*opaque).await;
        assert_eq!(bodies(&taken(&answer)), [body]);
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_topics_of_the_second_kind_and_a_queue_for_each() {
    let broker = TestBroker::with(|setup| {
        setup.store.timer_precision_ms = 100;
        setup.broker.revive_interval = 50;
        setup.broker.enable_retry_topic_v2 = true;
        setup.broker.use_separate_retry_queue = true;
    })
    .await;
    let peer = broker.connect().await;
    peer.create_topic("T2", 3).await;
    send(&peer, "T2", 2, &["x"]).await;
    let request = set(pop("G2", "T2", -1), "invisibleTime", 100);
    assert_eq!(bodies(&taken(&peer.call(request.clone()).await)), ["x"]);
    let again = pop_all(&peer, &request, 1).await;
    assert_eq!(again[0].1.split(' ').skip(4).collect::<Vec<_>>(), ["2", "bk1", "2", "0"]);
    assert_eq!((again[0].0.topic.as_str(), again[0].0.reconsume_times), ("T2", 1));
    // From there it comes again into the same topic.
    let third = pop_all(&peer, &request, 1).await;
    assert_eq!(
        (third[0].0.reconsume_times, third[0].0.property("1ST_POP_TIME")),
        (2, again[0].0.property("1ST_POP_TIME"))
    );
    assert_eq!(peer.max_offset("%RETRY%G2+T2", 2).await, 2);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_of_a_topic_that_was_created_again_are_not_revived() {
    let broker = fast().await;
    let peer = broker.connect().await;
    peer.create_topic("TD", 1).await;
    send(&peer, "TD", 0, &["old"]).await;
    assert_eq!(bodies(&taken(&peer.call(set(pop("GD", "TD", 0), "invisibleTime", 500)).await)), ["old"]);
    let delete = Command::request(RequestCode::DELETE_TOPIC_IN_BROKER).field("topic", "TD");
    assert_eq!(peer.call(delete).await.code, 0);
    peer.create_topic("TD", 1).await;
    send(&peer, "TD", 0, &["new"]).await;
    // A check point of another topic, which is due later, is handled after the old one.
    peer.create_topic("TE", 1).await;
    send(&peer, "TE", 0, &["other"]).await;
    for _ in 0..8 {
        let _ = peer.call(set(pop("GD", "TE", 0), "invisibleTime", 600)).await;
    }
    peer.wait_for_offset("%RETRY%GD_TE", 0, 1).await;
    assert_eq!(peer.max_offset("%RETRY%GD_TD", 0).await, 0);
    assert_eq!(bodies(&taken(&peer.call(pop("GD", "TD", 0)).await)), ["new"]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn handles_are_valid_after_a_restart() {
    let mut broker = fast().await;
    let peer = broker.connect().await;
    peer.create_topic("TR", 1).await;
    send(&peer, "TR", 0, &["0", "1", "2"]).await;
    // The check point of a pop with less than 6 s is in the log at once.
    let first = taken(&peer.call(set(pop("GR", "TR", 0), "invisibleTime", 5900)).await);
    assert_eq!(peer.call(ack("GR", "TR", &first[0].1)).await.code, 0);
    let adjust = |setup: &mut config::BrokerSetup| {
        setup.store.timer_precision_ms = 100;
        setup.broker.revive_interval = 50;
    };
    broker.restart(adjust, |_| {}).await;
    let peer = broker.connect().await;
    assert_eq!(peer.call(ack("GR", "TR", &first[2].1)).await.code, 0);
    let again = pop_all(&peer, &pop("GR", "TR", 0), 1).await;
    assert_eq!(bodies(&again), ["1"]);
    assert_eq!(peer.call(ack("GR", "TR", &again[0].1)).await.code, 0);
    broker.restart(adjust, |_| {}).await;
    let peer = broker.connect().await;
    assert_eq!(peer.call(set(pop("GR", "TR", 0), "pollTime", 1000)).await.code, 210);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_that_are_acknowledged_soon_need_no_records() {
    let mut broker = fast().await;
    let peer = broker.connect().await;
    peer.create_topic("TS", 1).await;
    for round in 1..=5 {
        send(&peer, "TS", 0, &["0", "1", "2"]).await;
        let found = taken(&peer.call(pop("GS", "TS", 0)).await);
        assert_eq!(bodies(&found), ["0", "1", "2"]);
        for (_, handle) in &found {
            assert_eq!(peer.call(ack("GS", "TS", handle)).await.code, 0);
        }
        let limit = Instant::now() + LIMIT;
        while committed(&peer, "GS", "TS").await < round * 3 {
            assert!(Instant::now() < limit);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    // Only a settlement that finds a batch half acknowledged writes records.
    // If each pop and acknowledgement wrote one, there would be four for each batch.
    let records = peer.max_offset("rmq_sys_wheel_timer", 0).await;
    assert!(records < 5 * 4, "{records} records");

    // Handles are valid after a restart, and what is not acknowledged does not come before its time.
    send(&peer, "TS", 0, &["a", "b", "c"]).await;
    let found = taken(&peer.call(pop("GS", "TS", 0)).await);
    assert_eq!(peer.call(ack("GS", "TS", &found[1].1)).await.code, 0);
    broker.restart(|_| {}, |_| {}).await;
    let peer = broker.connect().await;
    assert_eq!(committed(&peer, "GS", "TS").await, 18);
    assert_eq!(peer.call(pop("GS", "TS", 0)).await.code, 210);
    assert_eq!(peer.call(change("GS", "TS", &found[0].1, 100)).await.code, 0);
    assert_eq!(peer.call(ack("GS", "TS", &found[2].1)).await.code, 0);
    assert_eq!(bodies(&pop_all(&peer, &pop("GS", "TS", 0), 1).await), ["a"]);
    broker.stop().await;
}
