//! A purge holds for messages that only the tier has, and reaches a shadow and a restored backup.

use std::time::Duration;

use remoting::RequestCode;
use store::clock::now_millis;
use test_cluster::requests::{create_topic, pull, request};
use test_cluster::responses::{number, records};
use test_cluster::{Cluster, Half, TestClient};

use super::{bodies, send, tiered};
use crate::backup::{back_up, restore};
use crate::shadow::{compare, prepare_shadow};

async fn assert_begins_at(client: &TestClient, first: usize, end: usize) {
    assert_eq!(client.min_offset("T", 0).await, first as i64);
    let early = client.call(pull("G", "T", 0, 0, "*")).await;
    assert_eq!((records(&early.body).len(), number(&early, "minOffset")), (0, first as i64));
    assert_eq!(client.bodies("T", 0).await, bodies(first..end));
    let query = request(RequestCode::QUERY_MESSAGE, &[("topic", "T"), ("maxNum", "8"), ("beginTimestamp", "0")]);
    for (key, count) in [(first - 1, 0), (first, 1)] {
        let found = client.call(query.clone().field("key", format!("key{key}")).field("endTimestamp", i64::MAX)).await;
        assert_eq!(records(&found.body).len(), count, "key{key}");
    }
}

async fn time_between_messages() -> i64 {
    tokio::time::sleep(Duration::from_millis(3)).await;
    let time = now_millis();
    tokio::time::sleep(Duration::from_millis(3)).await;
    time
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_covers_the_tier_before_and_after_its_messages_leave_the_disk() {
    let (_tier, builder) = tiered(Cluster::builder());
    let mut cluster = builder.start().await;
    cluster.create_topic(create_topic("T", 1), [0]).await;
    let client = cluster.client(0);
    let first = Half::of_response(&client.send("T", 0, "KEYS=key0;", "0").await).log_offset;
    let mut times = Vec::new();
    for numbers in [1..4, 4..8, 8..12] {
        send(&client, "T", numbers).await;
        times.push(time_between_messages().await);
    }
    cluster.mqadmin().ok(&format!("purge -t T --before {}", times[0])).await;
    cluster.evict_log(0).await;
    cluster.broker(0).restart().await;
    cluster.master_of(0).await;
    assert_begins_at(&cluster.client(0), 4, 12).await;
    assert_ne!(
        cluster.client(0).call(request(RequestCode::VIEW_MESSAGE_BY_ID, &[]).field("offset", first)).await.code,
        0
    );

    cluster.mqadmin().ok(&format!("purge -t T --force --before {}", times[1])).await;
    assert_begins_at(&cluster.client(0), 8, 12).await;
    cluster.broker(0).kill();
    cluster.broker(0).start().await;
    assert_begins_at(&cluster.client(0), 8, 12).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shadow_and_a_later_backup_have_a_purge() {
    let mut source = Cluster::builder().start().await;
    source.create_topic(create_topic("T", 1), [0]).await;
    send(&source.client(0), "T", 0..4).await;
    let mut shadow = prepare_shadow(&source, Cluster::builder()).await;
    shadow.broker(0).start().await;
    compare(&source, &shadow).await;
    source.mqadmin().ok("purge -t T").await;
    send(&source.client(0), "T", 4..6).await;
    compare(&source, &shadow).await;
    shadow.wait("the purge", async || (shadow.client(0).min_offset("T", 0).await == 4).then_some(())).await;
    assert_begins_at(&shadow.client(0), 4, 6).await;

    let backups = tempfile::tempdir().unwrap();
    back_up(&source.store(0), backups.path(), || {});
    source.broker(0).kill();
    source.broker(0).wipe();
    restore(backups.path(), None, &source.store(0));
    source.broker(0).start().await;
    assert_begins_at(&source.client(0), 4, 6).await;
}
