//! Header fields that Java declares as required although its broker accepts requests without them. Other
//! clients omit them.

use crate::common::{TestBroker, TestClient, message, number, pull, records, set, without};
use remoting::{Command, RequestCode};

/// Sends a request without some fields and returns the code of the answer.
async fn code(peer: &TestClient, mut command: Command, fields: &[&str]) -> i32 {
    for field in fields {
        assert!(command.get(field).is_some(), "{field}");
        command = without(command, field);
    }
    peer.call(command).await.code
}

fn topic(name: &str) -> Command {
    Command::request(RequestCode::UPDATE_AND_CREATE_TOPIC)
        .field("topic", name)
        .field("defaultTopic", "TBW102")
        .field("readQueueNums", 1)
        .field("writeQueueNums", 1)
        .field("perm", 6)
        .field("topicFilterType", "SINGLE_TAG")
}

#[tokio::test(flavor = "multi_thread")]
async fn fields_that_javas_broker_does_not_require() {
    let broker = TestBroker::start().await;
    let peer = broker.connect().await;
    assert_eq!(code(&peer, topic("T"), &["defaultTopic"]).await, 0);
    assert_ne!(code(&peer, topic("U"), &["perm"]).await, 0);

    let of_producers = ["producerGroup", "defaultTopic", "defaultTopicQueueNums"];
    assert_eq!(code(&peer, message("T", 0, "", "m"), &of_producers).await, 0);
    // A new topic needs a default topic, which the producer names.
    assert_ne!(code(&peer, message("NEW", 0, "", "m"), &of_producers).await, 0);
    assert_eq!(code(&peer, message("NEW", 0, "", "m"), &["defaultTopicQueueNums"]).await, 0);
    assert_ne!(code(&peer, message("T", 0, "", "m"), &["bornTimestamp"]).await, 0);

    let client = Command::request(RequestCode::UNREGISTER_CLIENT).field("clientID", "c").field("producerGroup", "P");
    assert_eq!(code(&peer, client, &["clientID"]).await, 0);
    let span = Command::request(RequestCode::QUERY_CONSUME_TIME_SPAN).field("topic", "T").field("group", "G");
    assert_eq!(code(&peer, span, &["group"]).await, 0);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_without_unused_fields() {
    let broker = TestBroker::start().await;
    let peer = broker.connect().await;
    peer.create_topic("T", 1).await;
    peer.send("T", 0, "", "m").await;
    let optional = ["commitOffset", "subVersion", "suspendTimeoutMillis"];
    let bare = optional.into_iter().fold(pull("G", "T", 0, 0, "*"), without);
    let answer = peer.call(bare.clone()).await;
    assert_eq!((answer.code, records(&answer.body).len()), (0, 1), "{:?}", answer.remark);

    // The flag "commit" without an offset must commit nothing, and not 0 in particular.
    let offset = Command::request(RequestCode::QUERY_CONSUMER_OFFSET)
        .field("consumerGroup", "G")
        .field("topic", "T")
        .field("queueId", 0);
    let committed = set(set(pull("G", "T", 0, 0, "*"), "sysFlag", 4 | 1), "commitOffset", 1);
    assert_eq!(peer.call(committed).await.code, 0);
    assert_eq!(peer.call(set(bare, "sysFlag", 4 | 1)).await.code, 0);
    assert_eq!(number(&peer.call(offset).await, "offset"), 1);
    assert_ne!(code(&peer, pull("G", "T", 0, 0, "*"), &["queueOffset"]).await, 0);
    broker.stop().await;
}
