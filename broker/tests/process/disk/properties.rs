//! A checksum protects the properties of a message, and by default no client sees it.

use std::os::unix::fs::FileExt;

use remoting::RequestCode;
use store::record::sys_flag::TRANSACTION_COMMIT;
use test_cluster::requests::{self, message};
use test_cluster::responses::records;
use test_cluster::{Builder, Cluster, Half, TestClient};

/// The record of a committed message has its checksum in another place.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Plain,
    Committed,
}

/// Sends a message to the first queue of `T`.
async fn send(client: &TestClient, kind: Kind, properties: &str) {
    match kind {
        Kind::Plain => drop(client.ok(message("T", 0, properties, "payment")).await),
        Kind::Committed => {
            let half = requests::half_message("T", "payment");
            let properties =
                format!("{}{}", requests::separated(&format!("{properties};")), half.get("properties").unwrap());
            let half = Half::of_response(&client.ok(requests::set(half, "properties", properties)).await);
            client.ok(half.end(TRANSACTION_COMMIT)).await;
        }
    }
}

/// Returns the amounts that a consumer gets after one of them was changed on the disk.
async fn amounts_after_corruption(builder: Builder, kind: Kind) -> Vec<String> {
    let mut cluster = builder.start().await;
    let client = cluster.client(0);
    client.create_topic("T", 1).await;
    for (offset, amount) in (1..).zip(["1", "1000", "3"]) {
        send(&client, kind, &format!("amount={amount}")).await;
        client.wait_for_offset("T", 0, offset).await;
    }
    cluster.broker(0).stop().await;
    let path = cluster.store(0).join("commitlog/00000000000000000000");
    let at = std::fs::read(&path).unwrap().windows(11).rposition(|bytes| bytes == b"amount\x011000").unwrap();
    std::fs::File::options().write(true).open(path).unwrap().write_all_at(b"9", at as u64 + 7).unwrap();
    cluster.broker(0).start().await;

    let (client, mut amounts) = (cluster.client(0), Vec::<String>::new());
    let mut offset = 0;
    let has_last = async || {
        let response = client.call(requests::pull("G", "T", 0, offset, "*")).await;
        offset = response.get("nextBeginOffset").map_or(offset, |next| next.parse().unwrap());
        amounts.extend(records(&response.body).iter().map(|record| record.property("amount").unwrap().to_owned()));
        (offset == 3).then_some(())
    };
    cluster.wait("the last message", has_last).await;
    amounts
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_property_is_not_delivered_unless_the_checksum_is_turned_off() {
    assert_eq!(amounts_after_corruption(Cluster::builder(), Kind::Plain).await, ["1", "3"]);
    assert_eq!(amounts_after_corruption(Cluster::builder(), Kind::Committed).await, ["1", "3"]);
    let visible = Cluster::builder().key("enabledAppendPropCRC", true);
    assert_eq!(amounts_after_corruption(visible, Kind::Plain).await, ["1", "3"]);
    let without = Cluster::builder().key("enabledAppendPropCRC", false);
    assert_eq!(amounts_after_corruption(without, Kind::Plain).await, ["1", "9000", "3"]);
}

/// The decoder of the test client fails at a hidden checksum in either place.
#[tokio::test(flavor = "multi_thread")]
async fn no_response_has_a_checksum_that_java_would_not_send() {
    let cluster = Cluster::builder().start().await;
    let client = cluster.client(0);
    client.create_topic("T", 1).await;
    client.create_group("G").await;
    client.commit_offset("G", "T", 0, 0).await;
    send(&client, Kind::Plain, "KEYS=k").await;
    send(&client, Kind::Plain, "KEYS=k;code=a\0b").await;
    send(&client, Kind::Committed, "KEYS=k").await;
    client.wait_for_offset("T", 0, 3).await;
    let pulled = client.messages("T", 0).await;
    assert!(pulled.iter().all(|message| message.property("__CRC32#").is_none()), "{pulled:?}");

    let ends =
        [("beginTimestamp", "0"), ("endTimestamp", "9999999999999"), ("maxNum", "32"), ("topic", "T"), ("key", "k")];
    let query = requests::request(RequestCode::QUERY_MESSAGE, &ends);
    cluster
        .wait("the index", async || (records(&client.call(query.clone()).await.body).len() == 3).then_some(()))
        .await;
    let queue = [("consumerGroup", "G"), ("topic", "T"), ("queueId", "0"), ("maxMsgNums", "32")];
    assert_eq!(records(&client.ok(requests::request(RequestCode::PEEK_MESSAGE, &queue)).await.body), pulled);
    assert_eq!(records(&client.ok(requests::pop("G", "T", 0)).await.body), pulled);
    for message in pulled {
        let view =
            requests::request(RequestCode::VIEW_MESSAGE_BY_ID, &[("topic", "T")]).field("offset", message.phys_offset);
        assert_eq!(records(&client.ok(view).await.body), [message]);
    }

    // A large response is sent from the mapped file.
    let bodies = Vec::from_iter(["a", "b", "c"].map(|letter| letter.repeat(40_000)));
    for body in &bodies {
        client.send("Large", 0, "", body).await;
    }
    assert_eq!(client.bodies("Large", 0).await, bodies);
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_keeps_intact_records_whatever_the_keys_for_checksums_say() {
    let mut cluster = Cluster::builder().start().await;
    cluster.client(0).create_topic("T", 1).await;
    let mut sent = Vec::new();
    for keys in [
        "forceVerifyPropCRC=true",
        "forceVerifyPropCRC=false\nenabledAppendPropCRC=false",
        "forceVerifyPropCRC=true\nenabledAppendPropCRC=false",
        "forceVerifyPropCRC=true\nenabledAppendPropCRC=true",
    ] {
        cluster.broker(0).set_keys(keys);
        cluster.broker(0).restart().await;
        // A producer can send the CRC property of a message that it has received.
        cluster.client(0).ok(requests::batch("T", 0, "", &[("__CRC32#=0123456789;", keys), ("", keys)])).await;
        sent.extend([keys; 2]);
        cluster.broker(0).kill();
        cluster.broker(0).start().await;
        assert_eq!(cluster.client(0).bodies("T", 0).await, sent);
    }
}

/// Returns how often a text is in the record of a message that a consumer has forwarded with all its properties, and
/// in the record of its retry.
async fn counts_in_copies(builder: Builder, text: &str) -> [usize; 2] {
    let cluster = builder.key("messageDelayLevel", "0s").start().await;
    let client = cluster.client(0);
    client.create_topic("T", 1).await;
    client.create_group("G").await;
    client.send("T", 0, "amount=1", "original").await;
    let received = client.ok(requests::pull("G", "T", 0, 0, "*")).await.body;
    let properties = store::record::RecordView::parse(&received).unwrap().property_bytes();
    let forwarded = requests::set(message("T", 0, "", "copy"), "properties", std::str::from_utf8(properties).unwrap());
    let log_offset = Half::of_response(&client.ok(forwarded).await).log_offset;
    client.ok(requests::send_back("G", log_offset)).await;
    client.wait_for_offset("%RETRY%G", 0, 1).await;
    let count = async |topic, offset| {
        let record = client.ok(requests::pull("G", topic, 0, offset, "*")).await.body;
        String::from_utf8_lossy(&record).matches(text).count()
    };
    [count("T", 1).await, count("%RETRY%G", 0).await]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_message_has_only_its_own_checksum() {
    assert_eq!(counts_in_copies(Cluster::builder().key("enabledAppendPropCRC", true), "__CRC32#").await, [1, 1]);
}
