//! The cluster builder mixes FerroMQ with other implementations, and replaces one process at a time.

use compat_tests::harness::{ServerKind, java_servers};
use test_cluster::Implementation::{self, FerroMq, Java};
use test_cluster::{Cluster, Program, mutual_tls_keys, requests};
use test_support::block_on;

const MASTER: usize = 0;
const SLAVE: usize = 1;

/// Sends one more message, which the master acknowledges only after the slave has it, and reads all of them.
async fn send_and_check<'a>(cluster: &Cluster, sent: &mut Vec<&'a str>, body: &'a str) {
    assert_eq!(cluster.wait_until_all_in_sync().await, MASTER);
    cluster.client(MASTER).send("T", 0, "", body).await;
    sent.push(body);
    assert_eq!(cluster.client(MASTER).bodies("T", 0).await, *sent);
    cluster.client(SLAVE).wait_for_offset("T", 0, sent.len() as i64).await;
}

async fn replace_each_server(other: Implementation) {
    // RocketMQ 4.4 spells the file sizes differently.
    let sizes = "mapedFileSizeCommitLog=1048576\nmapedFileSizeConsumeQueue=6000";
    let builder = Cluster::builder().replicas(2).key("registerNameServerPeriod", 10_000).keys(sizes);
    let mut cluster = builder
        .implementation(other)
        .implementation_of(Program::Broker, SLAVE, FerroMq)
        .without_starting_brokers()
        .await;
    // The slave learns of its master only from a later registration.
    cluster.broker(SLAVE).start().await;
    cluster.broker(MASTER).start().await;
    cluster.create_topic(requests::create_topic("T", 1), [0]).await;
    let mut sent = Vec::new();
    send_and_check(&cluster, &mut sent, "our slave").await;
    cluster.name_server().restart_as(FerroMq).await;
    send_and_check(&cluster, &mut sent, "our name server").await;
    cluster.broker(SLAVE).restart_as(other).await;
    send_and_check(&cluster, &mut sent, "their slave").await;
    cluster.broker(MASTER).restart_as(FerroMq).await;
    send_and_check(&cluster, &mut sent, "our master").await;
    cluster.name_server().restart_as(other).await;
    send_and_check(&cluster, &mut sent, "their name server").await;
}

#[test]
#[ignore = "slow"]
fn java_4_4_0_mixes_with_ferromq() {
    let _permits = java_servers(2);
    block_on(replace_each_server(Java("4.4.0")));
}

#[test]
#[ignore = "slow"]
fn java_4_7_1_mixes_with_ferromq() {
    let _permits = java_servers(2);
    block_on(replace_each_server(Java("4.7.1")));
}

#[test]
#[ignore = "slow"]
fn java_4_9_7_mixes_with_ferromq() {
    let _permits = java_servers(2);
    block_on(replace_each_server(Java("4.9.7")));
}

#[test]
#[ignore = "slow"]
fn java_5_1_4_mixes_with_ferromq() {
    let _permits = java_servers(2);
    block_on(replace_each_server(Java("5.1.4")));
}

#[test]
#[ignore = "slow"]
fn the_last_release_mixes_with_ferromq() {
    block_on(replace_each_server(ServerKind::Release.into()));
}

#[test]
#[ignore = "slow"]
fn the_last_release_replicates_with_tls_in_both_directions() {
    // The body needs many TLS records.
    let body = "x".repeat(200_000);
    for released in [MASTER, SLAVE] {
        block_on(async {
            // With these keys, both brokers reject replication without TLS.
            let builder = Cluster::builder().replicas(2).keys(&mutual_tls_keys()).key("peerCertificateRequired", true);
            let builder = builder.implementation_of(Program::Broker, released, ServerKind::Release.into());
            let mut cluster = builder.without_starting_brokers().await;
            cluster.name_server().set_keys(&mutual_tls_keys());
            cluster.name_server().restart().await;
            cluster.broker(MASTER).start().await;
            cluster.broker(SLAVE).start().await;
            cluster.create_topic(requests::create_topic("T", 1), [0]).await;
            let mut sent = Vec::new();
            send_and_check(&cluster, &mut sent, &body).await;
            for broker in [SLAVE, MASTER] {
                cluster.broker(broker).kill();
                cluster.broker(broker).start().await;
                send_and_check(&cluster, &mut sent, &body).await;
            }
        });
    }
}
