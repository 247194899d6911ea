//! Another broker listens at the master's address before the replicas hear of an election.

use remoting::{Command, RequestCode};
use test_cluster::Cluster;
use test_cluster::requests::request;

const SHOP: (&str, &str) = ("shop", "secret");
const REJECTION: &str = "is not the master of";

/// Kills the master, and removes its store. The controller is frozen, so that it elects no successor.
fn lose_master(cluster: &mut Cluster, master: usize) {
    cluster.controller(0).freeze();
    cluster.broker(master).kill();
    cluster.broker(master).wipe();
}

async fn wait_for_log(cluster: &Cluster, broker: usize, from: usize, texts: &[&str]) {
    let is_logged = async || texts.iter().any(|text| cluster.log(broker)[from..].contains(text)).then_some(());
    cluster.wait(&format!("one of {texts:?} in the log"), is_logged).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_does_not_copy_the_users_of_an_empty_broker() {
    let builder = Cluster::builder().replicas(2).controllers(1).user(SHOP, &[("Topic:T", "Pub")]);
    let mut cluster = builder.start().await;
    let master = cluster.wait_until_all_in_sync().await;
    let replica = cluster.others(master)[0];
    let admin = cluster.client(master);
    admin.create_topic("T", 1).await;

    // The marker of this change waits in the socket of the frozen replica.
    cluster.broker(replica).freeze();
    let log_end = cluster.log_range(master).await.end;
    let create = request(RequestCode::AUTH_CREATE_USER, &[("username", "unconfirmed")]);
    admin.write(create.body(r#"{"password":"secret"}"#)).await;
    let has_sent_marker = async || {
        let status = cluster.client(master).ok(Command::request(RequestCode::GET_BROKER_HA_STATUS)).await;
        let sent = test_cluster::responses::json(&status)["haConnectionInfo"][0]["transferFromWhere"].as_u64()?;
        (sent > log_end).then_some(())
    };
    cluster.wait("the marker", has_sent_marker).await;
    lose_master(&mut cluster, master);
    cluster.broker(master).start().await;

    let logged = cluster.log(replica).len();
    cluster.broker(replica).resume();
    wait_for_log(&cluster, replica, logged, &["no connection to the master", "connection to the master is closed"])
        .await;
    cluster.controller(0).resume();
    cluster.wait("the election", async || (cluster.current_master().await? == replica).then_some(())).await;
    cluster.wait_until_all_in_sync().await;
    for broker in cluster.all() {
        cluster.client(broker).as_user(SHOP.0, SHOP.1).send("T", 0, "", "x").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_does_not_follow_the_master_of_another_group() {
    let mut cluster = Cluster::replica_group().start().await;
    let master = cluster.wait_until_all_in_sync().await;
    let replicas = cluster.others(master);
    let client = cluster.client(master);
    client.create_topic("T", 1).await;
    client.send("T", 0, "", "acknowledged").await;
    let mut other = Cluster::builder().controllers(1).without_starting_brokers().await;

    lose_master(&mut cluster, master);
    cluster.broker(master).set_key("brokerName", "other");
    cluster.broker(master).set_key("controllerAddr", other.controller(0).addr());
    cluster.broker(master).set_key("namesrvAddr", other.name_server_addr());
    cluster.broker(master).start().await;
    for &replica in &replicas {
        wait_for_log(&cluster, replica, 0, &[REJECTION]).await;
    }

    cluster.controller(0).resume();
    let successor = cluster.wait_until_in_sync(&replicas).await;
    assert_eq!(cluster.client(successor).bodies("T", 0).await, ["acknowledged"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slave_keeps_its_metadata_if_its_master_has_lost_its_store() {
    let mut cluster = Cluster::builder().replicas(2).start().await;
    cluster.client(0).create_topic("T", 1).await;
    cluster.client(0).send("T", 0, "", "acknowledged").await;
    let has_topic = async |cluster: &Cluster| {
        cluster.client(1).call(request(RequestCode::GET_TOPIC_CONFIG, &[("topic", "T")])).await.code == 0
    };
    cluster.client(1).wait_for_offset("T", 0, 1).await;
    cluster.wait("the topic", async || has_topic(&cluster).await.then_some(())).await;
    // A slave copies all tables when it starts, and otherwise only once a minute.
    cluster.broker(1).stop().await;
    cluster.broker(0).kill();
    cluster.broker(0).wipe();
    cluster.broker(0).start().await;
    cluster.broker(1).start().await;
    wait_for_log(&cluster, 1, 0, &["this slave keeps its own metadata"]).await;
    assert!(has_topic(&cluster).await);
}
