//! Plain messages across each kind of failover.

use test_cluster::{Cluster, Fault};

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_messages_survive_each_fault() {
    let mut cluster = Cluster::replica_group().authentication().start().await;
    cluster.master_client().await.create_topic("T", 1).await;
    let mut sent = Vec::new();
    for fault in Fault::ALL {
        sent.push(format!("before {fault:?}"));
        cluster.master_client().await.send("T", 0, "", sent.last().unwrap()).await;
        let failover = cluster.fail_over(fault).await;
        cluster.recover(failover.old).await;
        assert_eq!(cluster.client(failover.new).bodies("T", 0).await, sent);
    }
}
