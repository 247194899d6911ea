//! The commands that change and check a running cluster, against real brokers.

mod alter;
mod audit;
mod bench;
mod bug_report;
mod compare;
mod controllers;
mod doctor;
mod drain;
mod file;
mod links;
mod listeners;
mod mistakes;
mod old_versions;
mod omitted;
mod plain_acl;
mod produce;
mod production;
mod prune;
mod purge;
mod revocation;
mod skip;
mod stream_jobs;
mod targets;
mod teams;
mod time_zones;
mod topic_bytes;
mod topic_move;
mod trace_rights;

use remoting::RequestCode;
use serde_json::Value;
use test_cluster::requests::{create_topic, request};
use test_cluster::responses::json;
use test_cluster::{Builder, Cluster, Mqadmin};

/// Two masters with the topic `orders`, in which the group `billing` is at offset 0.
async fn start(builder: Builder, queues: i32) -> (Cluster, Mqadmin) {
    let cluster = builder.masters(2).start().await;
    cluster.create_topic(create_topic("orders", queues), cluster.groups()).await;
    for group in cluster.groups() {
        let master = cluster.client(cluster.master_of(group).await);
        master.create_group("billing").await;
        for queue in 0..queues {
            master.commit_offset("billing", "orders", queue, 0).await;
        }
    }
    let mqadmin = cluster.mqadmin();
    (cluster, mqadmin)
}

/// Sends `count` messages to each of some queues.
async fn fill(cluster: &Cluster, broker: usize, topic: &str, queues: i32, count: usize) {
    let client = cluster.client(broker);
    for queue in (0..queues).flat_map(|queue| std::iter::repeat_n(queue, count)) {
        client.send(topic, queue, "", "m").await;
    }
}

async fn topic_config(cluster: &Cluster, broker: usize, topic: &str) -> Value {
    json(&cluster.client(broker).ok(request(RequestCode::GET_TOPIC_CONFIG, &[("topic", topic)])).await)
}

async fn group_config(cluster: &Cluster, broker: usize, group: &str) -> Value {
    let groups = cluster.client(broker).ok(request(RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, &[])).await;
    json(&groups)["subscriptionGroupTable"][group].take()
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} are not all in:\n{text}");
}
