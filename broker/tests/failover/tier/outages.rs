//! A broker that starts while its tier cannot be read.

use std::fs;
use std::os::unix::fs::FileExt;

use remoting::{RequestCode, ResponseCode};
use test_cluster::Cluster;
use test_cluster::requests::{ack, message, pop, pull};

use super::{bodies, queue_request, send, tiered};
use crate::common::lite;

#[tokio::test(flavor = "multi_thread")]
async fn lost_queues_reject_requests_until_they_have_their_offsets() {
    let (tier, builder) = tiered(Cluster::builder().key("enableLmq", true).key("enableMultiDispatch", true));
    let mut cluster = builder.start().await;
    let client = cluster.client(0);
    let deferrals = ["DELAY=1;", "TIMER_DELAY_MS=500;"];
    send(&client, "T", 0..5).await;
    client.ok(lite::create_parent(600)).await;
    client.ok(lite::send("old", "0")).await;
    client.create_topic("Expired", 1).await;
    client.create_group("G").await;
    let positions = [("T", 3), ("Expired", 7), (&lite::queue("old"), 1)];
    for (topic, offset) in positions {
        client.commit_offset("G", topic, 0, offset).await;
    }
    for deferral in deferrals {
        client.ok(message("Due", 0, deferral, "old")).await;
    }
    client.wait_for_offset("Due", 0, 2).await;
    cluster.evict_log(0).await;
    client.ok(lite::send("local", "0")).await;
    cluster.broker(0).stop().await;
    fs::remove_dir_all(cluster.store(0).join("consumequeue")).unwrap();
    fs::rename(tier.path().join("ferromq"), tier.path().join("away")).unwrap();
    // The second startup finds the queue files as the first one has left them.
    cluster.broker(0).start().await;
    cluster.broker(0).stop().await;
    cluster.broker(0).start().await;

    let client = cluster.client(0);
    let deferred = deferrals.map(|deferral| message("Filler", 0, deferral, "early"));
    for request in [message("T", 0, "", "early"), lite::send("old", "early")].into_iter().chain(deferred) {
        let response = client.call(request).await;
        assert_eq!(response.code, ResponseCode::SERVICE_NOT_AVAILABLE.0, "{response:?}");
    }
    let end = || queue_request(RequestCode::GET_MAX_OFFSET, "T");
    for request in [pull("G", "T", 0, 3, "*"), pop("G", "T", 0), ack("G", "T", "3 1 1 0 0 bk1 0 3"), end()] {
        let response = client.call(request).await;
        assert_eq!(response.code, ResponseCode::SYSTEM_BUSY.0, "{response:?}");
    }
    client.ok(lite::send("local", "1")).await;
    client.ok(pull("G", &lite::queue("local"), 0, 1, "*")).await;

    fs::rename(tier.path().join("away"), tier.path().join("ferromq")).unwrap();
    let retry = async || (client.call(message("New", 0, "", "0")).await.code == 0).then_some(());
    cluster.wait("the restore", retry).await;
    send(&client, "T", 5..6).await;
    assert_eq!(client.bodies("T", 0).await, bodies(0..6));
    for (topic, offset) in positions {
        assert_eq!(client.offset("G", topic, 0).await, Some(offset), "{topic}");
    }
    assert_eq!(client.max_offset("Expired", 0).await, 7, "the group would skip the next messages");
    for deferral in deferrals {
        client.ok(message("Due", 0, deferral, "new")).await;
    }
    client.wait_for_offset("Due", 0, 4).await;
    assert_eq!(client.bodies("Due", 0).await, ["old", "old", "new", "new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_receipt_handle_acknowledges_no_message_of_unknown_age() {
    let (tier, builder) = tiered(Cluster::builder().key("enableLmq", true).key("enableMultiDispatch", true));
    let mut cluster = builder.start().await;
    let client = cluster.client(0);
    send(&client, "T", 0..1).await;
    client.create_group("G").await;
    client.commit_offset("G", "T", 0, 0).await;
    client.ok(lite::create_parent(600)).await;
    client.ok(lite::create_group("Lite", &[])).await;
    client.ok(lite::send("a", "0")).await;
    client.commit_offset("Lite", &lite::queue("a"), 0, 0).await;
    cluster.evict_log(0).await;
    cluster.broker(0).stop().await;
    fs::remove_dir_all(tier.path().join("ferromq")).unwrap();
    cluster.broker(0).start().await;

    // This ordered pop is older than both messages, so it has taken others that a crash has lost.
    let handle = "0 1 60000 999 0 bk1 0 0";
    let client = cluster.client(0);
    client.ack("G", "T", handle).await;
    client.ok(ack("Lite", lite::PARENT, handle).field("liteTopic", "a")).await;
    assert_eq!([client.offset("G", "T", 0).await, client.offset("Lite", &lite::queue("a"), 0).await], [Some(0); 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_evicted_queue_that_has_lost_its_last_entries_reuses_no_offset() {
    let (tier, builder) = tiered(Cluster::builder());
    let mut cluster = builder.start().await;
    send(&cluster.client(0), "T", 0..5).await;
    cluster.evict_log(0).await;
    cluster.broker(0).stop().await;
    let file = fs::File::options().write(true).open(cluster.store(0).join("consumequeue/T/0/00000000000000000000"));
    file.unwrap().write_all_at(&[0; 3 * 20], 2 * 20).unwrap();
    fs::rename(tier.path().join("ferromq"), tier.path().join("away")).unwrap();
    cluster.broker(0).start().await;

    let client = cluster.client(0);
    assert_eq!(client.call(message("T", 0, "", "early")).await.code, ResponseCode::SERVICE_NOT_AVAILABLE.0);
    fs::rename(tier.path().join("away"), tier.path().join("ferromq")).unwrap();
    let retry = async || (client.call(queue_request(RequestCode::GET_MAX_OFFSET, "T")).await.code == 0).then_some(());
    cluster.wait("the restore", retry).await;
    send(&client, "T", 5..6).await;
    assert_eq!(client.bodies("T", 0).await, bodies(0..6));
    cluster.broker(0).restart().await;
    assert_eq!(cluster.client(0).bodies("T", 0).await, bodies(0..6));
}
