//! `shadowOf`: a copy of a master that the master's cluster does not know.

use remoting::body::shadow::SHADOW_STATUS_ENTRY;
use remoting::{Command, RequestCode, ResponseCode};
use test_cluster::requests::{create_topic, delete_topic, message, pull, send_back};
use test_cluster::responses::json;
use test_cluster::{Builder, Cluster, Fault, Program, Server, sdk};

/// A shadow waits for `slaveTimeout` before it connects again.
async fn shorten_ack_timeout(source: &Cluster, broker: usize) {
    source.client(broker).update_config("slaveTimeout", 200).await;
}

/// Returns a cluster whose only broker is a shadow of `bk1` that has not started yet.
pub(crate) async fn prepare_shadow(source: &Cluster, builder: Builder) -> Cluster {
    let mut shadow = builder.key("shadowOf", source.name_server_addr()).without_starting_brokers().await;
    shadow.name_server().set_key("acceptShadows", true);
    shadow.name_server().restart().await;
    shadow
}

pub(crate) async fn await_status(shadow: &Cluster, part: &str) {
    let has_status = async || {
        let runtime = json(&shadow.client(0).ok(Command::request(RequestCode::GET_BROKER_RUNTIME_INFO)).await);
        runtime["table"][SHADOW_STATUS_ENTRY].as_str()?.contains(part).then_some(())
    };
    shadow.wait(part, has_status).await;
}

pub(crate) async fn compare(source: &Cluster, shadow: &Cluster) {
    shadow.wait("the route", async || shadow.name_server_client().route("T").await).await;
    source.mqadmin().ok(&format!("compare --all -b bk1 --with {}", shadow.name_server_addr())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn it_copies_the_whole_log_serves_trial_groups_and_changes_nothing() {
    let user = Cluster::builder().user(("app", "secret"), &[("Topic:T", "Sub"), ("Group:trial", "Sub")]);
    let mut source = user.replicas(2).start().await;
    source.create_topic(create_topic("T", 1), [0]).await;
    let master = source.client(0);
    for _ in 0..3 {
        master.send("T", 0, "", &"x".repeat(600_000)).await;
    }
    master.create_group("G").await;
    master.commit_offset("G", "T", 0, 1).await;
    let mut shadow = prepare_shadow(&source, Cluster::builder().authentication()).await;
    // Startup cannot recognize the source's name server under another name.
    let both = format!("{};localhost:{}", shadow.name_server_addr(), source.name_server_addr().port());
    shadow.broker(0).set_key("namesrvAddr", both);
    let brokers = Command::request(RequestCode::GET_BROKER_CLUSTER_INFO);
    let registered = source.name_server_client().ok(brokers.clone()).await.body;
    shadow.broker(0).start().await;
    compare(&source, &shadow).await;

    let (admin, app) = (shadow.client(0), shadow.client(0).as_user("app", "secret"));
    app.heartbeat("client", "trial", &["T"]).await;
    app.ok(pull("trial", "T", 0, 0, "*")).await;
    assert_eq!(app.call(pull("trial", "T", 0, 3, "*")).await.code, ResponseCode::PULL_NOT_FOUND.0);
    app.commit_offset("trial", "T", 0, 2).await;
    admin.commit_offset("G", "T", 0, 3).await;
    for write in [message("T", 0, "", "write"), send_back("G", 0), delete_topic("T"), create_topic("T", 2)] {
        assert_ne!(admin.call(write).await.code, 0);
    }
    compare(&source, &shadow).await;
    assert_eq!((master.offset("G", "T", 0).await, master.max_offset("T", 0).await), (Some(1), 3));
    shadow.broker(0).stop().await;
    assert_eq!(source.name_server_client().ok(brokers).await.body, registered);

    source.broker(1).kill();
    shorten_ack_timeout(&source, 0).await;
    shadow.broker(0).start().await;
    for _ in 0..2 {
        assert_eq!(master.call(message("T", 0, "", "alone")).await.code, ResponseCode::FLUSH_SLAVE_TIMEOUT.0);
        compare(&source, &shadow).await;
    }
    assert_eq!(shadow.client(0).offset("trial", "T", 0).await, Some(2));
    let status = json(&master.ok(Command::request(RequestCode::GET_BROKER_HA_STATUS)).await);
    assert_eq!(status["haConnectionInfo"], serde_json::json!([]));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn it_follows_elections_and_has_no_unconfirmed_message() {
    let mut source = Cluster::builder().replicas(2).controllers(1).start().await;
    source.create_topic(create_topic("T", 1), [0]).await;
    let mut shadow = prepare_shadow(&source, Cluster::builder()).await;
    shadow.broker(0).start().await;
    source.master_client().await.send("T", 0, "", "first").await;
    compare(&source, &shadow).await;
    let failover = source.fail_over(Fault::Elect).await;
    source.wait_until_all_in_sync().await;
    source.client(failover.new).send("T", 0, "", "second").await;
    compare(&source, &shadow).await;
    assert_eq!(source.in_sync().await.len(), 2);

    source.broker(failover.old).freeze();
    shorten_ack_timeout(&source, failover.new).await;
    assert_ne!(source.client(failover.new).call(message("T", 0, "", "unconfirmed")).await.code, 0);
    source.broker(failover.new).kill();
    source.broker(failover.old).kill();
    assert_eq!(shadow.client(0).bodies("T", 0).await, ["first", "second"]);
    shadow.broker(0).kill();
    source.start_brokers().await;
    shadow.broker(0).start().await;
    source.master_client().await.send("T", 0, "", "third").await;
    compare(&source, &shadow).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn it_forwards_nothing_follows_a_recreated_topic_and_outlives_a_wiped_source() {
    let mut source = Cluster::builder().masters(2).start().await;
    let mut shadow = prepare_shadow(&source, Cluster::builder()).await;
    shadow.broker(0).start().await;
    for body in ["deleted", "kept"] {
        source.delete_topic("T").await;
        source.create_topic(create_topic("T", 1), [0, 1]).await;
        source.client(0).send("T", 0, "", body).await;
        compare(&source, &shadow).await;
    }
    source.client(0).create_group("G").await;
    let client = sdk::connect(shadow.addr(0), "client").await;
    assert_ne!(sdk::code(&sdk::try_send(&client, sdk::message("T", "write")).await.status), grpc::proto::Code::Ok);
    assert!(sdk::receive(&client, &sdk::receive_request("bk1", "G", "T")).await.1.is_empty());
    assert_eq!(source.client(0).bodies("T", 0).await, ["kept"]);
    assert_eq!(source.client(1).max_offset("T", 0).await, 0);

    source.broker(0).kill();
    source.broker(0).wipe();
    source.broker(0).start().await;
    await_status(&shadow, "the source has lost messages").await;
    assert_eq!(shadow.client(0).bodies("T", 0).await, ["kept"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn it_copies_nothing_with_other_delay_levels_or_without_the_protection_of_its_source() {
    let source = Cluster::builder().authentication().start().await;
    let credentials = serde_json::json!({"accessKey": test_cluster::INNER.0, "secretKey": test_cluster::INNER.1});
    for (key, value) in [("messageDelayLevel", "1s 2s"), ("bindAddress", "0.0.0.0")] {
        let builder = Cluster::builder().key("innerClientAuthenticationCredentials", &credentials).key(key, value);
        let mut shadow = prepare_shadow(&source, builder).await;
        shadow.broker(0).start().await;
        assert!(shadow.mqadmin().wait_for_finding("shadow").await.contains("warning"));
        await_status(&shadow, key).await;
    }
}

/// Starts another name server, and makes the stopped brokers of `source` register with it and with `more`.
pub(crate) async fn add_name_server(source: &mut Cluster, more: &str) -> Server {
    let mut second = Server::on_loopback(Program::NameServer, source.name_server().home().with_file_name("second"));
    second.start().await;
    let all = format!("{};{}{more}", source.name_server_addr(), second.addr());
    source.all().for_each(|broker| source.broker(broker).set_key("namesrvAddr", &all));
    second
}

#[tokio::test(flavor = "multi_thread")]
async fn it_follows_an_election_while_its_only_configured_name_server_is_down() {
    let mut source = Cluster::replica_group().without_starting_brokers().await;
    let _second = add_name_server(&mut source, "").await;
    source.start_brokers().await;
    source.create_topic(create_topic("T", 1), [0]).await;
    source.master_client().await.send("T", 0, "", "first").await;
    let mut shadow = prepare_shadow(&source, Cluster::builder()).await;
    shadow.broker(0).start().await;
    compare(&source, &shadow).await;
    shadow.broker(0).kill();
    let old = source.master().await;
    source.name_server().kill();
    source.broker(old).kill();
    shadow.broker(0).start().await;
    let is_sent = async || {
        let response = source.client(source.others(old)[0]).call(message("T", 0, "", "second")).await;
        (response.code == 0).then_some(())
    };
    source.wait("a new master", is_sent).await;
    shadow.wait("the copy", async || (shadow.client(0).max_offset("T", 0).await > 1).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn it_connects_to_the_routed_host_if_the_replication_address_is_unreachable() {
    let source = Cluster::builder().key("brokerIP2", "container.invalid").start().await;
    source.create_topic(create_topic("T", 1), [0]).await;
    source.client(0).send("T", 0, "", "first").await;
    let mut shadow = prepare_shadow(&source, Cluster::builder()).await;
    shadow.broker(0).start().await;
    compare(&source, &shadow).await;
    assert_eq!(shadow.client(0).bodies("T", 0).await, ["first"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_does_not_send_unchanged_offsets_again() {
    let source = Cluster::builder().start().await;
    let (client, request) = (source.client(0), Command::request(RequestCode::GET_ALL_CONSUMER_OFFSET));
    client.create_topic("T", 1).await;
    client.create_group("G").await;
    let repeated = request.clone().field("knownChecksum", crc32fast::hash(&client.ok(request).await.body));
    assert!(client.ok(repeated.clone()).await.body.is_empty());
    client.commit_offset("G", "T", 0, 0).await;
    assert_eq!(json(&client.ok(repeated).await)["offsetTable"].as_object().unwrap().len(), 1);
}
