//! Tables whose changes go to a journal, across crashes, failovers and backups.

use std::path::Path;

use remoting::body::fastjson;
use remoting::{Command, RequestCode};
use serde_json::{Map, Value, json};
use test_cluster::requests::{delete_group, delete_topic};
use test_cluster::{Cluster, Fault, TestClient, read_metadata};

use crate::backup::{back_up, restore};

/// With their long names each table has more than 1 MiB.
const ROWS: usize = 3000;
const TABLES: [&str; 3] = ["topics.json", "subscriptionGroup.json", "consumerOffset.json"];

fn name(number: usize) -> String {
    format!("n{number:0110}")
}

fn write_large_tables(store: &Path) {
    let rows = |row: &dyn Fn(String) -> (String, Value)| Map::from_iter((0..ROWS).map(name).map(row));
    let topic =
        |name: String| (name.clone(), json!({"topicName": name, "readQueueNums": 1, "writeQueueNums": 1, "perm": 6}));
    let tables = [
        json!({"topicConfigTable": rows(&topic)}),
        json!({"subscriptionGroupTable": rows(&|name| (name.clone(), json!({"groupName": name})))}),
        json!({"offsetTable": rows(&|name| (format!("{name}@{name}"), json!({"0": 0})))}),
    ];
    std::fs::create_dir_all(store.join("config")).unwrap();
    for (file, table) in TABLES.iter().zip(tables) {
        std::fs::write(store.join("config").join(file), table.to_string()).unwrap();
    }
}

fn journal(store: &Path, table: &str) -> Option<String> {
    std::fs::read_to_string(store.join(format!("config/{table}.journal"))).ok()
}

/// Adds a topic and a group with an offset, and deletes the ones with this number.
async fn change(client: &TestClient, number: usize) {
    let new = format!("new{number}");
    client.create_topic(&new, 1).await;
    client.create_group(&new).await;
    client.send(&new, 0, "", "body").await;
    client.commit_offset(&new, &new, 0, 1).await;
    client.ok(delete_topic(&name(number))).await;
    client.ok(delete_group(&name(number))).await;
}

/// The broker has exactly the first `count` changes.
async fn assert_has_changes(client: &TestClient, count: usize) {
    let table = async |code, member: &str| {
        let mut response: Value = fastjson::from_slice(&client.ok(Command::request(code)).await.body).unwrap();
        response[member].take()
    };
    let topics = table(RequestCode::GET_ALL_TOPIC_CONFIG, "topicConfigTable").await;
    let groups = table(RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, "subscriptionGroupTable").await;
    let offsets = table(RequestCode::GET_ALL_CONSUMER_OFFSET, "offsetTable").await;
    for number in 0..ROWS {
        let (old, new, is_changed) = (name(number), format!("new{number}"), number < count);
        for (name, exists) in [(old, !is_changed), (new, is_changed)] {
            let rows = [&topics[&name], &groups[&name], &offsets[format!("{name}@{name}")]];
            assert_eq!(rows.map(|row| !row.is_null()), [exists; 3], "{name}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn changes_of_large_tables_survive_a_crash_and_a_backup_without_a_rewrite() {
    let builder = || Cluster::builder().key("flushConsumerOffsetInterval", 100);
    let mut cluster = builder().without_starting_brokers().await;
    let store = cluster.store(0);
    write_large_tables(&store);
    cluster.start_brokers().await;
    // The first saves of a process are whole ones.
    for number in 0..2 {
        change(&cluster.client(0), number).await;
    }
    let files = || TABLES.map(|table| read_metadata(&store.join("config").join(table)));
    let before = files();
    change(&cluster.client(0), 2).await;
    let is_journaled = |table: &&str| journal(&store, table).is_some_and(|it| it.contains("new2") && it.len() < 10_000);
    cluster.wait("the journals", async || TABLES.iter().all(is_journaled).then_some(())).await;
    assert!(files() == before);

    let backups = tempfile::tempdir().unwrap();
    back_up(&store, backups.path(), || {});
    let mut restored = builder().without_starting_brokers().await;
    restore(backups.path(), None, &restored.store(0));
    restored.start_brokers().await;
    assert_has_changes(&restored.client(0), 3).await;

    cluster.broker(0).kill();
    cluster.broker(0).start().await;
    assert_has_changes(&cluster.client(0), 3).await;
    for number in 3..6 {
        change(&cluster.client(0), number).await;
    }
    cluster.broker(0).stop().await;
    assert!(files().iter().all(|file| file.contains("new5")));
    assert_eq!(TABLES.map(|table| journal(&store, table)), [None, None, None]);
    assert!(!store.join("consumequeue/run store-ctl export first").exists());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn changes_of_large_tables_survive_a_failover_and_a_crash_of_all_replicas() {
    let mut cluster = Cluster::replica_group().without_starting_brokers().await;
    cluster.all().for_each(|broker| write_large_tables(&cluster.store(broker)));
    cluster.start_brokers().await;
    for number in 0..3 {
        change(&cluster.master_client().await, number).await;
    }
    cluster.fail_over(Fault::Kill).await;
    assert_has_changes(&cluster.master_client().await, 3).await;
    for number in 3..6 {
        change(&cluster.master_client().await, number).await;
    }
    cluster.all().for_each(|broker| cluster.broker(broker).kill());
    cluster.start_brokers().await;
    assert_has_changes(&cluster.master_client().await, 6).await;
}
