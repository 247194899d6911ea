//! A new master knows its consumers at once.

use grpc::proto;
use remoting::{Command, RequestCode, ResponseCode};
use serde_json::json;
use test_cluster::requests::{self, pull, request, set};
use test_cluster::responses::json;
use test_cluster::{Cluster, Fault, TestClient};

use crate::common::{LIMIT, lite};

async fn with_lite_topics(proxies: usize, groups: &[&str]) -> Cluster {
    let cluster = Cluster::replica_group().key("enableLmq", true).key("enableMultiDispatch", true).proxies(proxies);
    let cluster = cluster.start().await;
    cluster.create_topic(lite::create_parent(-1), [0]).await;
    for group in groups {
        cluster.master_client().await.ok(lite::create_group(group, &[("lite.sub.model", "Exclusive")])).await;
    }
    cluster
}

/// Waits until the master has exactly these subscriptions of a client.
async fn wait_for_subscriptions(cluster: &Cluster, (group, client): (&str, &str), names: &[&str]) {
    let fields = [("parentTopic", lite::PARENT), ("group", group), ("clientId", client), ("maxCount", "100")];
    let expected = json!(names.iter().map(|name| lite::queue(name)).collect::<Vec<_>>());
    let master = cluster.master_client().await;
    let has_them = async || {
        let response = master.ok(request(RequestCode::GET_LITE_CLIENT_INFO, &fields)).await;
        (json(&response)["liteTopicSet"] == expected).then_some(())
    };
    cluster.wait(&format!("the subscriptions {names:?} of {client}"), has_them).await;
}

async fn wait_for_members(cluster: &Cluster, master: &TestClient, expected: &[&str]) {
    let has_all = async || {
        let response = master.call(request(RequestCode::GET_CONSUMER_CONNECTION_LIST, &[("consumerGroup", "G")])).await;
        let connections = json(&Some(response).filter(|response| response.code == 0)?)["connectionSet"].take();
        let mut members: Vec<_> = connections.as_array()?.iter().filter_map(|it| it["clientId"].as_str()).collect();
        members.sort_unstable();
        members.dedup();
        (members == expected).then_some(())
    };
    cluster.wait("the members", has_all).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lite_subscriptions_survive_failovers_without_seeking_again() {
    let groups = ["G0", "G1", "G2"];
    let mut cluster = with_lite_topics(0, &groups).await;
    let mut clients: Vec<_> =
        cluster.all().map(|broker| (broker, cluster.client(broker), (groups[broker], "c"))).collect();
    for (_, client, consumer) in &clients {
        client
            .ok(lite::subscription("PARTIAL_ADD", *consumer, &["a", "b"], json!({"type": "POLICY", "value": 1})))
            .await;
        client.ok(lite::subscription("PARTIAL_REMOVE", *consumer, &["b"], json!(null))).await;
    }
    for fault in [Fault::Elect, Fault::Elect, Fault::Kill] {
        let old = cluster.fail_over(fault).await.old;
        clients.retain(|(broker, ..)| fault == Fault::Elect || *broker != old);
        let (master, body) = (cluster.master_client().await, format!("after {old} {fault:?}"));
        for lite_topic in ["b", "a"] {
            master.send_request(lite::send(lite_topic, &body)).await;
        }
        for (_, client, consumer) in &clients {
            let received = lite::received(&client.call(lite::waiting_pop(*consumer)).await);
            let found: Vec<_> = received.iter().map(|message| (&*message.lite_topic, &*message.body)).collect();
            assert_eq!(found, [("a", &*body)], "{consumer:?}");
            client.ok(lite::ack(consumer.0, &received[0])).await;
        }
        // The acknowledgements reach the replicas with this change.
        master.create_group(&format!("After{old}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_evicted_client_does_not_get_its_lite_topic_back() {
    let mut cluster = with_lite_topics(0, &["G"]).await;
    let master = cluster.master().await;
    let clients = [master, cluster.others(master)[0], master].map(|broker| cluster.client(broker));
    for (client, id) in clients.iter().zip(["first", "second", "last"]) {
        client.ok(lite::subscribe(("G", id), &["a"])).await;
    }
    for evicted in &clients[..2] {
        evicted.next_request_of(RequestCode::NOTIFY_UNSUBSCRIBE_LITE).await;
    }
    let restore = Command { code: RequestCode::RESTORE_LITE_SUBSCRIPTION.0, ..lite::subscribe(("G", "late"), &["a"]) };
    cluster.client(master).ok(restore).await;
    for _ in 0..2 {
        cluster.fail_over(Fault::Elect).await;
        wait_for_subscriptions(&cluster, ("G", "last"), &["a"]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_master_knows_idle_grpc_consumers_of_brokers_and_proxies() {
    let mut cluster = with_lite_topics(1, &["G"]).await;
    let master = cluster.master().await;
    let [first, second] = cluster.others(master)[..] else { unreachable!() };
    let servers = [("a", cluster.addr(first)), ("b", cluster.addr(second)), ("c", cluster.proxy(0).grpc_addr())];
    let resource = |name: &str| Some(proto::Resource { name: name.into(), ..Default::default() });
    let mut clients = Vec::new();
    for (id, addr) in servers {
        let client = grpc_client::Client::connect(addr).await.unwrap().with_id(id).with_timeout(LIMIT);
        let request = proto::SyncLiteSubscriptionRequest {
            action: proto::LiteSubscriptionAction::PartialAdd.into(),
            topic: resource(lite::PARENT),
            group: resource("G"),
            lite_topic_set: vec![id.to_owned()],
            ..Default::default()
        };
        let subscribes = async || {
            let response: proto::SyncLiteSubscriptionResponse =
                client.unary("SyncLiteSubscription", &request).await.ok()?;
            (response.status?.code() == proto::Code::Ok).then_some(())
        };
        cluster.wait("the subscription", subscribes).await;
        clients.push(client);
    }
    for fault in [Fault::Kill, Fault::Elect] {
        cluster.fail_over(fault).await;
        wait_for_members(&cluster, &cluster.master_client().await, &["a", "b", "c"]).await;
        for (id, _) in servers {
            wait_for_subscriptions(&cluster, ("G", id), &[id]).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_behind_a_proxy_go_on_after_a_crash() {
    let user = ("app", "app-secret");
    let builder = Cluster::replica_group().proxies(1).user(user, &[("Topic:T", "Sub"), ("Group:G", "Sub")]);
    let mut cluster = builder.start().await;
    cluster.create_topic(requests::create_topic("T", 1), [0]).await;
    let master = cluster.master_client().await;
    master.create_group("G").await;
    let [polling, idle] = [(); 2].map(|()| cluster.proxy(0).client().signed(user));
    polling.heartbeat("polling", "G", &["T"]).await;
    idle.heartbeat("idle", "G", &["T"]).await;
    // Without its own subscription it needs the heartbeat.
    let long_poll = set(set(pull("G", "T", 0, 0, "*"), "sysFlag", 2), "suspendTimeoutMillis", 600_000);
    let opaque = polling.write(long_poll.clone()).await;
    // The response follows the poll on the same connection to the broker.
    polling.max_offset("T", 0).await;

    cluster.fail_over(Fault::Kill).await;
    assert_eq!(polling.response(opaque).await.code, ResponseCode::PULL_NOT_FOUND.0);
    let master = cluster.master_client().await;
    wait_for_members(&cluster, &master, &["idle", "polling"]).await;
    master.send("T", 0, "", "after").await;
    polling.ok(long_poll).await;
}
