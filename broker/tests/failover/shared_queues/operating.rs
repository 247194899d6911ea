//! What the tools say about shared queues.

use std::process::Command;

use serde_json::Value;
use test_cluster::{CLUSTER_NAME, Cluster, TestClient};
use test_support::eventually;

use super::member::{FIRST, GROUP, Member, concurrent};
use super::{ORDINARY, alter, send, start};

/// Returns the findings of `doctor` with a cause, as JSON text.
async fn findings(cluster: &Cluster, options: &str, cause: &str) -> Vec<String> {
    let output = cluster.mqadmin().run(&format!("doctor --json {options}")).await;
    let report: Value = serde_json::from_str(&output.stdout).unwrap();
    report["findings"].as_array().unwrap().iter().filter(|it| it["cause"] == cause).map(Value::to_string).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn lag_locate_and_drain_count_held_messages() {
    let cluster = start(Cluster::builder()).await;
    let master = cluster.client(0);
    let held = master.send("T", 0, "", "held").await;
    send(&master, 1..8).await;
    let mut a = Member::join("a", TestClient::new(cluster.addr(0))).await;
    let mut b = Member::join("b", TestClient::new(cluster.addr(0))).await;
    a.pull(FIRST).await;
    b.pull(FIRST).await;
    b.consume_all(FIRST);
    b.commit(FIRST).await.unwrap();
    let mqadmin = cluster.mqadmin();
    let progress = mqadmin.ok("consumerProgress -g G").await.stdout;
    assert!(progress.contains("Consume Diff Total: 4") && progress.contains("Inflight Total: 4"), "{progress}");
    let location = mqadmin.ok(&format!("locate -t T {}", held.get("msgId").unwrap())).await.stdout;
    assert!(location.contains("in flight"), "{location}");
    mqadmin.exits(3, "drain -b bk1 --status").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_recommends_shared_queues_unless_the_listener_is_orderly() {
    let cluster = start(Cluster::builder()).await;
    alter(&cluster.client(0), ORDINARY).await;
    send(&cluster.client(0), 0..8).await;
    cluster.client(0).commit_offset("G", "T", 0, 0).await;
    for is_orderly in [false, true] {
        let mut report = concurrent();
        report["PROP_CONSUMEORDERLY"] = is_orderly.to_string().into();
        let mut members = ["a", "b", "c"].map(|id| Member::new(id, TestClient::new(cluster.addr(0)), report.clone()));
        for member in &mut members {
            member.heartbeat().await.unwrap();
        }
        let mut found = Vec::new();
        eventually(async || {
            found = findings(&cluster, "--quick --max-lag 1s", "more-members-than-queues").await;
            !found.is_empty()
        })
        .await;
        assert_eq!(found[0].contains("+consume.mode=SHARED"), !is_orderly, "{found:?}");
        for member in &mut members {
            member.unregister().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_a_member_that_holds_messages_without_progress() {
    let cluster = start(Cluster::builder().masters(2)).await;
    let mut connections = Vec::new();
    for broker in cluster.all() {
        send(&cluster.client(broker), 0..4).await;
        connections.push(Member::join("hanging", TestClient::new(cluster.addr(broker))).await);
    }
    eventually(async || {
        for connection in &mut connections {
            connection.pull(FIRST).await;
        }
        let found = findings(&cluster, "--quick --max-lag 1s", "stuck-queue").await.concat();
        found.matches("the member hanging holds 4 messages of a queue of T").count() == 2
    })
    .await;
    for connection in &mut connections {
        connection.consume_all(FIRST);
        connection.commit(FIRST).await.unwrap();
    }
    assert_eq!(findings(&cluster, "--quick --max-lag 1s", "stuck-queue").await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_only_warns_of_different_subscriptions_while_the_queues_are_shared() {
    let cluster = start(Cluster::builder()).await;
    let mut members = Vec::new();
    for tags in ["x", "xy"] {
        let member = Member::new(tags, TestClient::new(cluster.addr(0)), concurrent());
        members.push(member.subscribed_to(&[("T", tags)]).start().await);
    }
    members[0].pull(FIRST).await;
    let found = findings(&cluster, "--quick", "subscription-mismatch").await.concat();
    assert!(found.contains(r#""warning""#) && found.contains("Shared queues allow that"), "{found}");
    alter(&cluster.client(0), ORDINARY).await;
    let found = findings(&cluster, "--quick", "subscription-mismatch").await.concat();
    assert!(found.contains(r#""critical""#), "{found}");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_the_members_that_do_not_share() {
    let cluster = start(Cluster::builder().masters(2)).await;
    let _sharing = Member::join("sharing", TestClient::new(cluster.addr(0))).await;
    assert_eq!(findings(&cluster, "--quick", "members-not-sharing").await, [""; 0]);
    let mut report = concurrent();
    report["PROP_CONSUMEORDERLY"] = "true".into();
    let mut connections = Vec::new();
    for broker in cluster.all() {
        connections.push(Member::new("orderly", TestClient::new(cluster.addr(broker)), report.clone()).start().await);
    }
    let found = findings(&cluster, "--quick", "members-not-sharing").await.concat();
    assert!(found.contains("the member orderly gets ordinary queues") && found.contains("with 1 member."), "{found}");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_masters_that_disagree_about_the_mode() {
    let cluster = start(Cluster::builder().masters(2)).await;
    assert_eq!(findings(&cluster, "--quick", "brokers-disagree").await, [""; 0]);
    alter(&cluster.client(1), ORDINARY).await;
    let found = findings(&cluster, "--quick", "brokers-disagree").await;
    assert!(found[0].contains("critical") && found[0].contains("repeat each other's messages"), "{found:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_names_the_step_before_a_rollback() {
    let mut cluster = start(Cluster::builder()).await;
    cluster.broker(0).stop().await;
    let output = Command::new(test_support::binary("store-ctl")).arg("export").arg(cluster.store(0)).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("alterSubGroup -c CLUSTER -g G --attributes=-consume.mode"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_the_recipe_work_on_two_masters() {
    let cluster = start(Cluster::builder().masters(2)).await;
    let mut members = Vec::new();
    for broker in cluster.all() {
        alter(&cluster.client(broker), ORDINARY).await;
        for id in ["a", "b"] {
            members.push(Member::join(id, TestClient::new(cluster.addr(broker))).await);
        }
    }
    let page = include_str!("../../../../docs/develop/shared-queues.md");
    let commands = Vec::from_iter(page.lines().filter_map(|line| line.strip_prefix("mqadmin ")));
    assert_eq!(commands.len(), 3);
    for (command, listed) in commands.into_iter().zip([1, 1, 2]) {
        cluster.mqadmin().ok(&command.replace("billing", GROUP).replace("DefaultCluster", CLUSTER_NAME)).await;
        for member in &mut members {
            assert_eq!(member.members().await.len(), listed, "{command}");
        }
    }
}
