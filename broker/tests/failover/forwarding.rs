//! A replica never answers from older state, and keeps the order of a connection.

use std::net::Ipv4Addr;
use std::time::Duration;

use remoting::{Command, Language, RequestCode, ResponseCode};
use store::record::sys_flag;
use test_cluster::requests::{self, message, request};
use test_cluster::responses::number;
use test_cluster::{Cluster, Fault, Half, TestClient};
use test_support::eventually;
use tokio_util::sync::CancellationToken;

use crate::common::LIMIT;
use crate::handover::send_grpc;

#[tokio::test(flavor = "multi_thread")]
async fn a_user_commits_a_transaction_at_a_replica_that_lacks_the_half_message() {
    let (owner, stranger) = (("owner", "owner-secret"), ("stranger", "stranger-secret"));
    let builder = Cluster::replica_group().user(owner, &[("Topic:T", "Pub")]).user(stranger, &[("Topic:U", "Pub")]);
    let cluster = builder.start().await;
    let master = cluster.master().await;
    let (admin, replica) = (cluster.client(master), cluster.others(master)[0]);
    admin.create_topic("T", 1).await;
    let [at_replica, others @ ..] = [(replica, owner), (replica, stranger), (master, stranger)]
        .map(|(broker, user)| cluster.client(broker).signed(user));
    for number in 0..10 {
        let half = at_replica.ok(requests::half_message("T", &number.to_string())).await;
        let commit = Half::of_response(&half).end(sys_flag::TRANSACTION_COMMIT);
        for other in others.iter().filter(|_| number % 2 == 0) {
            assert_eq!(other.call(commit.clone()).await.code, ResponseCode::NO_PERMISSION.0);
        }
        at_replica.ok(commit).await;
    }
    admin.wait_for_offset("T", 0, 10).await;

    // The master sees only the replica's address, so the replica checks what it can.
    let acl = r#"{"policies":[{"policyType":"Custom","entries":[
        {"resource":"Topic:T","actions":["Pub"],"sourceIps":["127.0.0.1"],"decision":"Allow"}]}]}"#;
    admin.ok(Command::request(RequestCode::AUTH_UPDATE_ACL).field("subject", "User:owner").body(acl)).await;
    let half = Half::of_response(&at_replica.ok(requests::half_message("T", "last")).await);
    let is_readable = async || cluster.runtime_entry(replica, "dispatchBehindBytes").await.filter(|bytes| bytes == "0");
    cluster.wait("the replica's dispatch", is_readable).await;
    let elsewhere = TestClient::connect_from(Ipv4Addr::new(127, 0, 0, 2), cluster.addr(replica)).await.signed(owner);
    assert_eq!(elsewhere.call(half.end(sys_flag::TRANSACTION_COMMIT)).await.code, ResponseCode::NO_PERMISSION.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_commits_a_transaction_before_the_replicas_confirm_the_half_message() {
    let (owner, stranger) = (("owner", "owner-secret"), ("stranger", "stranger-secret"));
    let builder = Cluster::replica_group().user(owner, &[("Topic:T", "Pub")]).user(stranger, &[("Topic:U", "Pub")]);
    let builder = builder.key("allAckInSyncStateSet", false).key("inSyncReplicas", 1);
    let mut cluster = builder.key("haMaxTimeSlaveNotCatchup", 600_000).start().await;
    let master = cluster.master().await;
    let (admin, replica) = (cluster.client(master), cluster.others(master)[0]);
    let [owner, stranger] = [owner, stranger].map(|user| cluster.client(master).signed(user));
    admin.create_topic("T", 1).await;
    cluster.broker(replica).freeze();
    owner.ok(message("T", 0, "", "before")).await;
    let commit = Half::of_response(&owner.ok(requests::half_message("T", "x")).await).end(sys_flag::TRANSACTION_COMMIT);
    assert_eq!(stranger.call(commit.clone()).await.code, ResponseCode::NO_PERMISSION.0);
    let opaque = owner.write(commit).await;
    // The broker has authorized the commit when it responds to the next request.
    owner.ok(message("T", 0, "", "after")).await;
    cluster.broker(replica).resume();
    assert_ne!(owner.response(opaque).await.code, ResponseCode::NO_PERMISSION.0);
    admin.wait_for_offset("T", 0, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_come_from_the_master_or_from_a_replica_in_sync() {
    let mut cluster = Cluster::replica_group().start().await;
    let master = cluster.master().await;
    let [in_sync, wiped] = cluster.others(master)[..] else { unreachable!() };
    cluster.client(master).create_topic("T", 1).await;
    // A learner is never in sync.
    cluster.broker(wiped).kill();
    cluster.broker(wiped).wipe();
    cluster.broker(wiped).set_key("asyncLearner", true);
    cluster.broker(wiped).start().await;
    let queue = [("topic", "T"), ("queueId", "0"), ("timestamp", "9000000000000")];
    let queries =
        [RequestCode::GET_MAX_OFFSET, RequestCode::SEARCH_OFFSET_BY_TIMESTAMP].map(|code| request(code, &queue));
    let at_wiped = cluster.client(wiped);
    cluster.wait("its role", async || (at_wiped.call(queries[0].clone()).await.code == 0).then_some(())).await;
    for count in 1..=20 {
        cluster.client(master).send("T", 0, "", "x").await;
        for query in &queries {
            assert_eq!(number(&at_wiped.ok(query.clone()).await, "offset"), count);
        }
    }

    let is_readable = async || cluster.runtime_entry(in_sync, "dispatchBehindBytes").await.filter(|bytes| bytes == "0");
    cluster.wait("the replica's dispatch", is_readable).await;
    cluster.stop_controllers().await;
    cluster.broker(master).kill();
    let at_in_sync = cluster.client(in_sync);
    let (served, rejected) = tokio::join!(at_in_sync.ok(queries[0].clone()), at_wiped.call(queries[0].clone()));
    assert_eq!((number(&served, "offset"), rejected.code), (20, ResponseCode::SYSTEM_BUSY.0));
    // Consumers of 4.9 get no response, which is in order with the next one.
    let old_query = at_wiped.write(Command { version: 401, ..requests::query_offset("G", "T", 0) }).await;
    let next = at_wiped.write(queries[0].clone()).await;
    assert_eq!(at_wiped.next(LIMIT).await.map(|response| response.opaque), Some(next), "not {old_query}");
    // Producers of 4.9 retry after this code only.
    let old_send = Command { version: 401, ..message("T", 0, "", "x") };
    assert_eq!(at_in_sync.call(old_send).await.code, ResponseCode::SERVICE_NOT_AVAILABLE.0);
}

/// Writes sends without waiting for their responses. Returns the numbers of those that have succeeded.
async fn pipeline(client: TestClient, queue_id: i32, stop: CancellationToken) -> Vec<usize> {
    let mut opaques = Vec::new();
    while !stop.is_cancelled() {
        opaques.push(client.write(message("T", queue_id, "", &opaques.len().to_string())).await);
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    let mut acknowledged = Vec::new();
    for (number, opaque) in opaques.into_iter().enumerate() {
        acknowledged.extend((client.response(opaque).await.code == 0).then_some(number));
    }
    acknowledged
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_sends_keep_their_order_across_elections() {
    let mut cluster = Cluster::replica_group().start().await;
    cluster.master_client().await.create_topic("T", 3).await;
    let stop = CancellationToken::new();
    let start = |broker| tokio::spawn(pipeline(cluster.client(broker), broker as i32, stop.clone()));
    let producers: Vec<_> = cluster.all().map(start).collect();
    for _ in 0..test_support::by_level(4, 20) {
        cluster.fail_over(Fault::Elect).await;
    }
    stop.cancel();
    for (queue_id, producer) in (0..).zip(producers) {
        let (acknowledged, master) = (producer.await.unwrap(), cluster.master_client().await);
        master.send("T", queue_id, "", &usize::MAX.to_string()).await;
        let stored: Vec<usize> = master.bodies("T", queue_id).await.iter().map(|body| body.parse().unwrap()).collect();
        assert_eq!(stored.windows(2).find(|pair| pair[0] >= pair[1]), None, "queue {queue_id}");
        assert!(!acknowledged.is_empty() && acknowledged.iter().all(|number| stored.binary_search(number).is_ok()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_holds_grpc_sends_while_its_master_is_dead() {
    let mut cluster = Cluster::replica_group().start().await;
    let master = cluster.master().await;
    cluster.create_topic(requests::create_topic("G", 1).field("attributes", "+message.type=NORMAL"), [0]).await;
    let replica = cluster.others(master)[0];
    let client = grpc_client::Client::connect(cluster.addr(replica)).await.unwrap().with_id("c").with_timeout(LIMIT);
    send_grpc(&client, "before").await;
    cluster.controller(0).freeze();
    cluster.broker(master).kill();
    let elect_late = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        cluster.controller(0).resume();
    };
    let send = async {
        // The replica notices the end of its connection.
        tokio::time::sleep(Duration::from_millis(50)).await;
        send_grpc(&client, "held").await;
    };
    tokio::join!(send, elect_late);
    let master = cluster.master_client().await;
    master.wait_for_offset("G", 0, 2).await;
    assert_eq!(master.bodies("G", 0).await, ["before", "held"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_were_forwarded_to_a_frozen_master_end_at_the_election() {
    let mut cluster = Cluster::replica_group().start().await;
    let master = cluster.master().await;
    cluster.client(master).create_topic("T", 1).await;
    let mut polls = Vec::new();
    for replica in cluster.others(master) {
        let client = cluster.client(replica);
        polls.push((client.write(requests::set(requests::pop("G", "T", 0), "pollTime", 600_000)).await, client));
    }
    cluster.fail_over(Fault::Freeze).await;
    for (opaque, client) in polls {
        assert_eq!(client.response(opaque).await.code, ResponseCode::POLLING_TIMEOUT.0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_counts_a_consumer_once_if_it_also_uses_a_replica() {
    let cluster = Cluster::replica_group().start().await;
    let (master, mqadmin) = (cluster.master().await, cluster.mqadmin());
    let [direct, forwarded, duplicate] = [master, cluster.others(master)[0], master].map(|it| cluster.client(it));
    direct.create_topic("T", 1).await;
    direct.create_group("G").await;
    direct.heartbeat("same", "G", &["T"]).await;
    forwarded.heartbeat("same", "G", &["T"]).await;
    // The replica forwards the heartbeats of a client in their order, so the second group shows that the first has arrived.
    forwarded.heartbeat("same", "Later", &["T"]).await;
    let connections = |group| request(RequestCode::GET_CONSUMER_CONNECTION_LIST, &[("consumerGroup", group)]);
    let is_forwarded = async || {
        forwarded.call(request(RequestCode::GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", "G")])).await;
        (direct.call(connections("Later")).await.code == 0).then_some(())
    };
    cluster.wait("the forwarded heartbeat", is_forwarded).await;
    assert_eq!(String::from_utf8_lossy(&direct.ok(connections("G")).await.body).matches("\"same\"").count(), 1);
    let report = async || mqadmin.run("doctor --quick -g G").await.stdout;
    let text = report().await;
    assert!(!text.contains("share the client id"), "{text}");
    duplicate.heartbeat("same", "G", &["T"]).await;
    let text = report().await;
    assert!(text.contains("2 members share the client id same"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_go_client_gets_no_response_to_a_rejected_send_back_on_any_path() {
    let mut cluster = Cluster::replica_group().replicas(2).proxies(1).start().await;
    let master = cluster.master().await;
    cluster.create_topic(requests::create_topic("T", 1), [0]).await;
    let log_offset = Half::of_response(&cluster.client(master).send("T", 0, "", "failed").await).log_offset;
    let send_back = |language, log_offset| Command { language, ..requests::send_back("G", log_offset) };
    let paths = [cluster.client(master), cluster.client(1 - master), cluster.proxy(0).client()];
    for (at, client) in paths.iter().enumerate() {
        client.ok(send_back(Language::GO, log_offset)).await;
        client.write(send_back(Language::GO, log_offset + 1)).await;
        // The server of the client logs the reason, so the rejection has reached it.
        let mut log = || if at == 2 { cluster.proxy(0).log() } else { cluster.log([master, 1 - master][at]) };
        eventually(async || log().contains("a send-back of a Go client is rejected")).await;
        let response = client.call(send_back(Language::JAVA, log_offset + 1)).await;
        assert_eq!(response.code, ResponseCode::SYSTEM_ERROR.0);
        assert!(client.next(Duration::from_millis(100)).await.is_none());
    }
}
