//! Planned changes of the master, as clients see them that keep the address of the old one.

use std::net::Ipv4Addr;
use std::time::Duration;

use remoting::wire::FLAG_ONEWAY;
use remoting::{Command, RequestCode, ResponseCode};
use test_cluster::{BROKER_NAME, CLUSTER_NAME, Cluster, TestClient, requests, sdk};
use tokio_util::sync::CancellationToken;

use crate::common::{self, message, number, pull, records, set};

/// Sends numbered messages to a queue of `T` until `stop`, and returns their bodies.
async fn produce(client: TestClient, queue_id: i32, stop: CancellationToken) -> Vec<String> {
    let mut sent = Vec::new();
    while !stop.is_cancelled() {
        sent.push(format!("{queue_id}-{}", sent.len()));
        client.send("T", queue_id, "", sent.last().unwrap()).await;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    sent
}

/// Sends to the only queue of `G`.
pub(crate) async fn send_grpc(client: &grpc_client::Client, body: &str) {
    sdk::send(client, sdk::message("G", body)).await;
}

/// As [`produce`] over gRPC.
async fn produce_grpc(client: grpc_client::Client, stop: CancellationToken) -> Vec<String> {
    let mut sent = Vec::new();
    while !stop.is_cancelled() {
        let body = format!("grpc-{}", sent.len());
        send_grpc(&client, &body).await;
        sent.push(body);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    sent
}

/// Pops and acknowledges queue 0 of `T` with long polls until the message `end`, and returns the bodies before it.
async fn consume(client: TestClient) -> Vec<String> {
    let mut received = Vec::new();
    loop {
        for (message, handle) in client.pop(set(requests::pop("CG", "T", 0), "pollTime", 600_000)).await {
            client.ack("CG", "T", &handle).await;
            if message.body == "end" {
                return received;
            }
            received.push(message.body);
        }
    }
}

async fn wait_until_forwarding(cluster: &Cluster, old: usize) -> usize {
    let other = async || cluster.current_master().await.filter(|master| *master != old);
    cluster.wait("another master", other).await
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_of_the_first_master_notice_no_handover() {
    let mut cluster = Cluster::replica_group().key("shutdownWaitTimeSeconds", 600).start().await;
    let first = cluster.master().await;
    let admin = cluster.client(first);
    admin.create_topic("T", 2).await;
    admin.ok(requests::create_topic("G", 1).field("attributes", "+message.type=NORMAL")).await;
    let stop = CancellationToken::new();
    let grpc =
        grpc_client::Client::connect(cluster.addr(first)).await.unwrap().with_id("c").with_timeout(common::LIMIT);
    let producers = [
        tokio::spawn(produce(cluster.client(first), 0, stop.clone())),
        tokio::spawn(produce(cluster.client(first), 1, stop.clone())),
        tokio::spawn(produce_grpc(grpc, stop.clone())),
    ];
    let consumer = tokio::spawn(consume(cluster.client(first)));
    let progress = async |cluster: &Cluster| {
        let master = cluster.master_client().await;
        for (topic, queue_id) in [("T", 0), ("T", 1), ("G", 0)] {
            let before = master.max_offset(topic, queue_id).await;
            let has_grown = async || master.max_offset(topic, queue_id).await > before + 2;
            let has_failed = || producers.iter().any(|producer| producer.is_finished());
            cluster.wait("more messages", async || (has_failed() || has_grown().await).then_some(())).await;
        }
    };

    // Away from the first master, between two others, and back.
    for next in cluster.others(first).into_iter().chain([first]) {
        progress(&cluster).await;
        cluster.elect(next).await;
    }
    progress(&cluster).await;
    cluster.broker(first).terminate();
    let last = wait_until_forwarding(&cluster, first).await;
    progress(&cluster).await;

    stop.cancel();
    let master = cluster.client(last);
    let mut sent = Vec::new();
    for (producer, (topic, queue_id)) in producers.into_iter().zip([("T", 0), ("T", 1), ("G", 0)]) {
        sent.push(producer.await.unwrap());
        assert_eq!(master.bodies(topic, queue_id).await, *sent.last().unwrap());
    }
    admin.send("T", 0, "", "end").await;
    assert_eq!(consumer.await.unwrap(), sent[0]);

    // The stopping broker is neither listed nor electable, and a second signal ends it.
    let query = Command::request(RequestCode::GET_BROKER_MEMBER_GROUP);
    let query = query.field("clusterName", CLUSTER_NAME).field("brokerName", BROKER_NAME);
    let name_server = cluster.name_server_client();
    let is_listed = async || {
        let members = name_server.ok(query.clone()).await.body;
        String::from_utf8_lossy(&members).contains(&cluster.addr(first).to_string())
    };
    cluster.wait("the unregistration", async || (!is_listed().await).then_some(())).await;
    assert_eq!(cluster.request_election(first).await.code, ResponseCode::CONTROLLER_ELECT_MASTER_FAILED.0);
    admin.send("T", 1, "", "still forwarded").await;
    cluster.broker(first).terminate();
    assert!(cluster.broker(first).wait_for_exit().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_new_master_knows_what_the_old_one_confirms() {
    let mut cluster = Cluster::replica_group().key("shutdownWaitTimeSeconds", 600).start().await;
    let old = cluster.master().await;
    let [new, third] = cluster.others(old)[..] else { unreachable!() };
    let (at_old, at_new) = (cluster.client(old), cluster.client(new));
    at_old.create_topic("T", 1).await;
    at_old.create_group("ORDER").await;
    for body in ["a", "b", "c"] {
        at_old.send("T", 0, "", body).await;
    }
    let half = at_old.ok(set(message("T", 0, "TRAN_MSG=true;PGROUP=PG", "half"), "sysFlag", 4)).await;
    let popped = at_old.pop(requests::pop("POP", "T", 0)).await;
    let member = TestClient::new(cluster.addr(old));
    member.heartbeat("old-route", "PUSH", &["T"]).await;
    at_old.commit_offset("PUSH", "T", 0, 1).await;
    cluster.elect(new).await;
    assert_eq!(at_new.offset("PUSH", "T", 0).await, Some(1));

    // The new master knows the members of the old one, each once, and its notices reach them.
    assert_eq!(member.members("PUSH").await.unwrap(), ["old-route"]);
    member.take_notices(1).await;
    let [joining, moved] = [(); 2].map(|()| TestClient::new(cluster.addr(new)));
    joining.heartbeat("new-route", "PUSH", &["T"]).await;
    member.take_notices(1).await;
    moved.heartbeat("old-route", "PUSH", &["T"]).await;
    for peer in [&member, &joining] {
        assert_eq!(peer.members("PUSH").await.unwrap(), ["new-route", "old-route"]);
    }
    member.close();
    moved.close();
    cluster
        .wait("the member to leave", async || (joining.members("PUSH").await.unwrap().len() == 1).then_some(()))
        .await;
    joining.close();

    at_old.create_topic("U", 3).await;
    at_new.send("U", 2, "", "in the new topic").await;
    for (_, handle) in &popped {
        at_old.ack("POP", "T", handle).await;
    }
    assert_eq!((popped.len(), at_new.pop(requests::pop("POP", "T", 0)).await.len()), (3, 0));
    let committing = set(set(pull("PUSH", "T", 0, 2, "*"), "sysFlag", 4 | 1), "commitOffset", 2);
    assert_eq!(records(&at_old.ok(committing).await.body)[0].body, "c");
    assert_eq!(at_new.offset("PUSH", "T", 0).await, Some(2));

    // A replica serves a long poll, which the commit of a transaction ends.
    let peer = TestClient::connect(cluster.addr(old)).await;
    let waiting = set(set(pull("PUSH", "T", 0, 3, "*"), "sysFlag", 4 | 2), "suspendTimeoutMillis", 600_000);
    let waiting = peer.write(waiting).await;
    let id = half.get("msgId").unwrap();
    let end = Command::request(RequestCode::END_TRANSACTION)
        .field("producerGroup", "PG")
        .field("tranStateTableOffset", number(&half, "queueOffset"))
        .field("commitLogOffset", i64::from_str_radix(&id[id.len() - 16..], 16).unwrap())
        .field("commitOrRollback", 8)
        .field("msgId", "id");
    peer.write(Command { flag: FLAG_ONEWAY, ..end }).await;
    assert_eq!(records(&peer.response(waiting).await.body)[0].body, "half");

    // One-way requests keep their order, also if the client disconnects at once.
    for offset in 0..=100 {
        peer.write(Command { flag: FLAG_ONEWAY, ..requests::commit_offset("ORDER", "T", 0, offset) }).await;
    }
    assert_eq!(number(&peer.call(requests::query_offset("ORDER", "T", 0)).await, "offset"), 100);
    peer.write(Command { flag: FLAG_ONEWAY, ..requests::commit_offset("ORDER", "T", 0, 3) }).await;
    drop(peer);
    cluster.wait("the last commit", async || (at_new.offset("ORDER", "T", 0).await == Some(3)).then_some(())).await;

    let forwarded = Command { remark: Some("passed on by a slave".into()), ..message("T", 0, "", "circle") };
    assert_eq!(at_old.call(forwarded).await.code, ResponseCode::SYSTEM_BUSY.0);
    let rollback = at_old.call(Command::request(RequestCode::POP_ROLLBACK)).await;
    assert_eq!(rollback.code, ResponseCode::SLAVE_NOT_AVAILABLE.0);

    // A replica that was the master a moment ago forwards after a signal, until its last client has left.
    cluster.broker(old).terminate();
    cluster.wait_until_in_sync(&[new, third]).await;
    at_old.send("T", 0, "", "after the signal").await;
    drop(at_old);
    assert!(cluster.broker(old).wait_for_exit().await.success());

    // A stopping master takes batched state along, and does not stay without clients.
    cluster.broker(old).set_key("shutdownWaitTimeSeconds", 2);
    cluster.broker(old).start().await;
    cluster.wait_until_all_in_sync().await;
    at_new.commit_offset("PUSH", "T", 0, 4).await;
    drop(at_new);
    cluster.broker(new).stop().await;
    assert_eq!(cluster.master_client().await.offset("PUSH", "T", 0).await, Some(4));

    // At the end of the period, long polls get an empty response rather than a closed connection.
    cluster.broker(new).start().await;
    if cluster.wait_until_all_in_sync().await != old {
        cluster.elect(old).await;
    }
    let mut peer = TestClient::connect(cluster.addr(old)).await;
    let pull = set(set(pull("PUSH", "U", 0, 0, "*"), "sysFlag", 4 | 2 | 1), "suspendTimeoutMillis", 600_000);
    let pop = set(requests::pop("POP", "U", 0), "pollTime", 600_000);
    peer.heartbeat("last", "PUSH", &["U"]).await;
    cluster.broker(old).terminate();
    let is_master = async |peer: &TestClient| peer.call(Command::request(RequestCode::POP_ROLLBACK)).await.code == 0;
    cluster.wait("the handover", async || (!is_master(&mut peer).await).then_some(())).await;
    let (pull, pop) = (peer.write(pull).await, peer.write(pop).await);
    assert_eq!(peer.response(pull).await.code, ResponseCode::PULL_NOT_FOUND.0);
    assert_eq!(peer.response(pop).await.code, ResponseCode::POLLING_TIMEOUT.0);
    assert!(cluster.broker(old).wait_for_exit().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarding_grants_nothing_and_a_master_resumes_after_a_failed_election() {
    let mut cluster = Cluster::replica_group().authentication().start().await;
    let master = cluster.master().await;
    let [replica, candidate] = cluster.others(master)[..] else { unreachable!() };
    let admin = cluster.client(master);
    admin.create_topic("T", 1).await;
    admin.create_group("CG").await;
    let user = r#"{"username":"alice","password":"secret-1"}"#;
    admin.ok(Command::request(RequestCode::AUTH_CREATE_USER).field("username", "alice").body(user)).await;
    let acl = r#"{"policies":[{"policyType":"Custom","entries":[
        {"resource":"Topic:T","actions":["Pub"],"sourceIps":["127.0.0.1"],"decision":"Allow"}]}]}"#;
    admin.ok(Command::request(RequestCode::AUTH_CREATE_ACL).field("subject", "User:alice").body(acl)).await;

    let allowed = TestClient::connect(cluster.addr(replica)).await;
    let send = requests::signed(("alice", "secret-1"), message("T", 0, "", "allowed"));
    cluster.wait("the policy", async || (allowed.call(send.clone()).await.code == 0).then_some(())).await;
    let elsewhere = TestClient::connect_from(Ipv4Addr::new(127, 0, 0, 2), cluster.addr(replica)).await;
    assert_eq!(elsewhere.call(send).await.code, ResponseCode::NO_PERMISSION.0);
    for request in
        [message("T", 0, "", "unsigned"), requests::signed(("alice", "secret-1"), requests::create_topic("U", 1))]
    {
        assert_eq!(allowed.call(request).await.code, ResponseCode::NO_PERMISSION.0);
    }

    // The frozen candidate never gets the master's last state.
    cluster.broker(candidate).freeze();
    admin.commit_offset("CG", "T", 0, 1).await;
    assert_eq!(cluster.request_election(candidate).await.code, ResponseCode::CONTROLLER_ELECT_MASTER_FAILED.0);
    cluster.broker(candidate).kill();
    let is_holding = async || {
        admin.call(Command::request(RequestCode::POP_ROLLBACK)).await.code == ResponseCode::SLAVE_NOT_AVAILABLE.0
    };
    cluster.wait("the master to resume", async || (!is_holding().await).then_some(())).await;
    assert_eq!(cluster.wait_until_all_in_sync().await, master);
    admin.send("T", 0, "", "resumed").await;
    assert_eq!(admin.bodies("T", 0).await, ["allowed", "resumed"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_graceful_shutdown_sends_go_away_and_serves_older_clients() {
    /// The version of 5.3.1.
    const OLD_VERSION: i32 = 475;
    let dir = tempfile::tempdir().unwrap();
    let graceful = |netty: &mut config::NettyServerConfig| {
        (netty.enable_shutdown_gracefully, netty.shutdown_wait_time_seconds) = (true, 600);
    };
    let broker = broker::start(common::setup(dir.path(), |setup| graceful(&mut setup.netty_server))).await.unwrap();
    let name_server = common::name_server_with(dir.path(), |setup| graceful(&mut setup.netty_server)).await;
    let servers =
        [(broker.addr(), RequestCode::GET_BROKER_CONFIG), (name_server.addr(), RequestCode::GET_NAMESRV_CONFIG)];
    let hurry = CancellationToken::new();
    let (broker, name_server) = (tokio::spawn(broker.stop_or_hurry(hurry.clone())), tokio::spawn(name_server.stop()));

    for (addr, code) in servers {
        let peer = TestClient::connect(addr).await;
        let go_away = async { while peer.call(Command::request(code)).await.code != ResponseCode::GO_AWAY.0 {} };
        tokio::time::timeout(common::LIMIT, go_away).await.unwrap();
        let old =
            TestClient::connect(addr).await.call(Command { version: OLD_VERSION, ..Command::request(code) }).await;
        assert_eq!(old.code, 0);
    }
    hurry.cancel();
    broker.await.unwrap();
    name_server.abort();
}
