//! Where a group starts in a queue whose messages are all in the tier.

use std::fs;

use remoting::ResponseCode;
use test_cluster::Cluster;
use test_cluster::requests::{pop, query_offset, set, without};
use test_cluster::responses::records;

use super::{send, tiered};

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_does_not_decide_where_a_group_starts() {
    let (tier, builder) = tiered(Cluster::builder());
    let mut cluster = builder.start().await;
    let client = cluster.client(0);
    client.create_topic("T", 2).await;
    send(&client, "T", 0..20).await;
    client.create_group("Begun").await;
    client.commit_offset("Begun", "T", 1, 0).await;
    cluster.evict_log(0).await;
    cluster.broker(0).stop().await;
    fs::rename(tier.path().join("ferromq"), tier.path().join("away")).unwrap();
    cluster.broker(0).start().await;

    let client = cluster.client(0);
    let from_end = || client.call(set(pop("New", "T", 0), "initMode", 1));
    let query = client.call(without(query_offset("Begun", "T", 0), "setZeroIfNotFound")).await;
    assert_eq!([query.code, from_end().await.code], [ResponseCode::SYSTEM_BUSY.0; 2]);
    fs::rename(tier.path().join("away"), tier.path().join("ferromq")).unwrap();
    let popped = cluster.wait("the tier", async || Some(from_end().await).filter(|it| it.code == 0)).await;
    assert_eq!(records(&popped.body)[0].body, "19");
}
