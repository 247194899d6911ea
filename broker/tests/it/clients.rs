//! Members of groups: cases K-01, K-03, L-01, and related ones.

use crate::common::{TestClient, json, start_in};
use broker::stats::now_millis;
use remoting::RequestCode;
use serde_json::json;
use test_cluster::requests::request;
use test_support::until;

#[tokio::test(flavor = "multi_thread")]
async fn k_01_members_are_notified_of_changes_only() {
    let dir = tempfile::tempdir().unwrap();
    let running = start_in(dir.path()).await;
    let (a, b, admin) =
        (TestClient::new(running.addr()), TestClient::new(running.addr()), TestClient::new(running.addr()));
    let (group, told) = ("GN", vec!["GN".to_owned()]);
    assert_eq!(admin.members(group).await.unwrap_err(), "no consumer for this group, GN");

    a.heartbeat("cidA", group, &["T1"]).await;
    assert_eq!(a.take_notices(1).await, told, "A joined");
    assert_eq!(admin.members(group).await.unwrap(), ["cidA"]);

    b.heartbeat("cidB", group, &["T1"]).await;
    assert_eq!((a.take_notices(1).await, b.take_notices(1).await), (told.clone(), told.clone()), "B joined");
    assert_eq!(admin.members(group).await.unwrap(), ["cidA", "cidB"]);

    a.heartbeat("cidA", group, &["T1"]).await;
    a.heartbeat("cidA", group, &["T1", "T2"]).await;
    // A notification for the unchanged heartbeat would make two.
    assert_eq!((a.take_notices(1).await, b.take_notices(1).await), (told.clone(), told.clone()), "A's topics changed");

    let fields = [("clientID", "cidB"), ("consumerGroup", group)];
    assert_eq!(b.call(request(RequestCode::UNREGISTER_CLIENT, &fields)).await.code, 0);
    assert_eq!(a.take_notices(1).await, told, "B left");
    assert_eq!(admin.members(group).await.unwrap(), ["cidA"]);
    assert_eq!(b.take_notices(0).await, Vec::<String>::new());
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn k_01_a_closed_connection_leaves_its_groups() {
    let dir = tempfile::tempdir().unwrap();
    let running = start_in(dir.path()).await;
    let (a, b) = (TestClient::new(running.addr()), TestClient::new(running.addr()));
    a.heartbeat("cidA", "GN", &["T1"]).await;
    b.heartbeat("cidB", "GN", &["T1"]).await;
    a.take_notices(2).await;
    b.close();
    assert_eq!(a.take_notices(1).await, ["GN"]);
    assert_eq!(a.members("GN").await.unwrap(), ["cidA"]);
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn k_01_a_heartbeat_makes_the_group_and_its_retry_topic() {
    let dir = tempfile::tempdir().unwrap();
    let running = start_in(dir.path()).await;
    let peer = TestClient::new(running.addr());
    let answer = peer.heartbeat("cid", "GNEW", &["T1"]).await;
    assert_eq!((answer.get("IS_SUPPORT_HEART_BEAT_V2"), answer.get("IS_SUB_CHANGE")), (Some("true"), Some("true")));
    let group = peer.call(request(RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", "GNEW")])).await;
    assert_eq!(json(&group)["retryMaxTimes"], 16);
    let topic = peer.call(request(RequestCode::GET_TOPIC_CONFIG, &[("topic", "%RETRY%GNEW")])).await;
    assert_eq!((topic.code, &json(&topic)["readQueueNums"]), (0, &json!(1)));
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_of_the_second_version() {
    let dir = tempfile::tempdir().unwrap();
    let running = start_in(dir.path()).await;
    let peer = TestClient::new(running.addr());
    let beat = async |fingerprint: i32, without_sub: bool| {
        let subscriptions = if without_sub { "" } else { r#"{"topic":"T1","subString":"*","subVersion":1}"# };
        let body = format!(
            r#"{{"clientID":"c","heartbeatFingerprint":{fingerprint},"withoutSub":{without_sub},"consumerDataSet":[{{"groupName":"GV2","consumeType":"CONSUME_PASSIVELY","messageModel":"CLUSTERING","subscriptionDataSet":[{subscriptions}]}}],"producerDataSet":[{{"groupName":"PGV2"}}]}}"#
        );
        let answer = peer.call(request(RequestCode::HEART_BEAT, &[]).body(body)).await;
        answer.get("IS_SUB_CHANGE").unwrap().to_owned()
    };
    // A broker that does not know the subscriptions must not accept "unchanged".
    assert_eq!(beat(7, true).await, "true");
    assert_eq!(beat(7, false).await, "false");
    assert_eq!(beat(7, true).await, "false");
    assert!(running.parts().clients.consumers.subscription("GV2", "T1").is_some());
    assert_eq!(beat(8, true).await, "true");
    let producers = peer.call(request(RequestCode::GET_PRODUCER_CONNECTION_LIST, &[("producerGroup", "PGV2")])).await;
    assert_eq!(json(&producers)["connectionSet"][0]["clientId"], "c");
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn k_03_silent_members_go() {
    let dir = tempfile::tempdir().unwrap();
    let running = start_in(dir.path()).await;
    let (silent, admin) = (TestClient::new(running.addr()), TestClient::new(running.addr()));
    let joined = now_millis();
    silent.heartbeat("cid", "GEXP", &["T1"]).await;
    silent.heartbeat("cid", "GKEEP", &["T1"]).await;
    let clients = &running.parts().clients;
    let conn = clients.consumers.client("GEXP", "cid").unwrap().conn;

    clients.scan(joined + 119_000);
    assert_eq!(admin.members("GEXP").await.unwrap(), ["cid"]);

    // One group sends a heartbeat at 60 s, the other does not. Only the other one expires, and the connection
    // stays open.
    let data = remoting::body::heartbeat::ConsumerData { group_name: "GKEEP".into(), ..Default::default() };
    let client = clients.consumers.client("GKEEP", "cid").unwrap();
    clients
        .consumers
        .register(&client, &data, broker::clients::Subscriptions::Unchanged, true, now_millis() + 60_000)
        .unwrap();
    clients.scan(now_millis() + 121_000);
    assert!(admin.members("GEXP").await.is_err());
    assert_eq!(admin.members("GKEEP").await.unwrap(), ["cid"]);
    assert!(conn.is_open());

    clients.scan(now_millis() + 181_000);
    assert!(admin.members("GKEEP").await.is_err());
    until(|| !conn.is_open()).await;
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_heartbeat_claims_a_client_id_that_has_become_free() {
    let dir = tempfile::tempdir().unwrap();
    let running = start_in(dir.path()).await;
    let clients = &running.parts().clients;
    let peers = [TestClient::new(running.addr()), TestClient::new(running.addr())];
    peers[0].heartbeat("old", "G", &["T"]).await;
    peers[1].heartbeat("new", "G", &["T"]).await;
    let account = |name: &str| {
        let user = format!(r#"{{"username":"{name}","password":"secret"}}"#);
        auth::Snapshot::of_user(user.as_bytes(), b"").unwrap().account(name).cloned()
    };
    let client = |conn: &str, id: &str, user: &str| broker::clients::Client {
        id: id.into(),
        account: account(user),
        ..clients.consumers.client("G", conn).unwrap()
    };
    let owns_after_heartbeat = |client: &broker::clients::Client| {
        clients.producers.register(&format!("P-{}", client.id), client, now_millis()).unwrap();
        clients.producers.find(&client.id).unwrap().id() == client.conn.id()
    };
    let (old, same_user) = (client("old", "a", "ann"), client("new", "a", "ann"));
    assert_eq!([&old, &same_user, &old].map(owns_after_heartbeat), [true, true, false]);
    let (old, other_user) = (client("old", "b", "ann"), client("new", "b", "bob"));
    assert_eq!([&old, &other_user, &other_user].map(owns_after_heartbeat), [true, false, false]);
    peers[0].close();
    until(|| clients.producers.find("b").is_none()).await;
    assert!(owns_after_heartbeat(&other_user));
    // An id ends with its last group, even if the connection has other ids.
    clients.producers.unregister("P-b", &other_user.conn);
    assert!(clients.producers.find("b").is_none() && clients.producers.find("a").is_some());
    running.stop().await;
}

/// The last member leaves while another joins. The group always has members, so its expression must be kept.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_expression_lives_while_its_group_has_members() {
    let dir = tempfile::tempdir().unwrap();
    let running = start_in(dir.path()).await;
    let (a, b) = (TestClient::new(running.addr()), TestClient::new(running.addr()));
    a.heartbeat("cidA", "G", &["T"]).await;
    b.heartbeat("cidB", "G", &["T"]).await;
    let consumers = &running.parts().clients.consumers;
    let mut clients = ["cidA", "cidB"].map(|id| consumers.client("G", id).unwrap());
    let filtered = remoting::body::heartbeat::SubscriptionData {
        topic: "T".into(),
        sub_string: Some("a > 1".into()),
        expression_type: Some("SQL92".into()),
        sub_version: 1,
        ..Default::default()
    };
    let data = remoting::body::heartbeat::ConsumerData {
        group_name: "G".into(),
        subscription_data_set: vec![filtered],
        ..Default::default()
    };
    let join = |client: &broker::clients::Client| {
        consumers.register(client, &data, broker::clients::Subscriptions::Given, false, now_millis()).unwrap()
    };
    consumers.unregister("G", &clients[1].conn, false);
    join(&clients[0]);
    for round in 0..20_000 {
        let [leaves, joins] = &clients;
        let start = std::sync::Barrier::new(2);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                start.wait();
                consumers.unregister("G", &leaves.conn, false);
            });
            start.wait();
            join(joins);
        });
        let filter = running.parts().filters.get("T", "G").unwrap();
        assert!(!filter.is_dead(), "round {round}");
        clients.reverse();
    }
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn l_01_queue_locks() {
    let dir = tempfile::tempdir().unwrap();
    let running = start_in(dir.path()).await;
    let peer = TestClient::new(running.addr());
    peer.create_topic("T", 9).await;
    let body = |client: &str, queues: &[i32]| {
        let queues: Vec<_> =
            queues.iter().map(|id| json!({"topic": "T", "brokerName": "bk1", "queueId": id})).collect();
        json!({"consumerGroup": "GL", "clientId": client, "mqSet": queues}).to_string()
    };
    let lock = async |client: &str, queues: &[i32]| {
        let answer = peer.call(request(RequestCode::LOCK_BATCH_MQ, &[]).body(body(client, queues))).await;
        let held = json(&answer)["lockOKMQSet"].clone();
        held.as_array().unwrap().iter().map(|queue| queue["queueId"].as_i64().unwrap()).collect::<Vec<_>>()
    };
    let unlock = async |client: &str, queues: &[i32]| {
        peer.call(request(RequestCode::UNLOCK_BATCH_MQ, &[]).body(body(client, queues))).await.code
    };
    assert_eq!(lock("A", &[0, 1]).await, [0, 1]);
    assert_eq!(lock("B", &[1, 2]).await, [2]);
    assert_eq!(unlock("B", &[0]).await, 0);
    assert_eq!(lock("B", &[0]).await, [0i64; 0]);
    assert_eq!(unlock("A", &[0]).await, 0);
    assert_eq!(lock("B", &[0]).await, [0]);

    // C locked the queues once, some time ago, and has not renewed the locks.
    let took = |id: i32, ago: i64| {
        let queue = remoting::body::message_queue::MessageQueue::new("T", "bk1", id);
        let held = running.parts().clients.locks.lock("GL", "C", [queue].into(), now_millis() - ago).unwrap().held;
        assert_eq!(held.len(), 1);
    };
    took(6, 0);
    took(7, 61_000);
    took(8, 30_000);
    assert_eq!(lock("D", &[6, 7, 8]).await, [7]);
    // D has renewed its lock.
    assert_eq!(lock("C", &[7, 8]).await, [8]);
    running.stop().await;
}

/// Two clients with the same id are two members: each connection counts, and each can leave on its own.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_id_registered_twice() {
    let dir = tempfile::tempdir().unwrap();
    let running = start_in(dir.path()).await;
    let (a, b, admin) =
        (TestClient::new(running.addr()), TestClient::new(running.addr()), TestClient::new(running.addr()));
    a.heartbeat("cid", "GTWO", &["T1"]).await;
    assert_eq!(a.take_notices(1).await, ["GTWO"]);
    b.heartbeat("cid", "GTWO", &["T1"]).await;
    assert_eq!((a.take_notices(1).await, b.take_notices(1).await), (vec!["GTWO".to_owned()], vec!["GTWO".to_owned()]));
    assert_eq!(admin.members("GTWO").await.unwrap(), ["cid"]);
    // The newer connection stays a member.
    let fields = [("clientID", "cid"), ("consumerGroup", "GTWO")];
    assert_eq!(a.call(request(RequestCode::UNREGISTER_CLIENT, &fields)).await.code, 0);
    assert_eq!(b.take_notices(1).await, ["GTWO"]);
    assert_eq!(admin.members("GTWO").await.unwrap(), ["cid"]);
    assert!(running.parts().clients.consumers.client("GTWO", "cid").is_some_and(|client| client.conn.is_open()));
    // A connection that changes its client id stays one member.
    b.heartbeat("other", "GTWO", &["T1"]).await;
    assert_eq!(admin.members("GTWO").await.unwrap(), ["other"]);
    assert_eq!(b.take_notices(0).await, Vec::<String>::new());
    b.close();
    until(|| running.parts().clients.consumers.client_ids("GTWO").is_none()).await;
    running.stop().await;
}

/// A member that joins is notified before the answer to its heartbeat, because the client then starts to assign
/// queues.
#[tokio::test(flavor = "multi_thread")]
async fn k_01_the_notification_precedes_the_answer() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let dir = tempfile::tempdir().unwrap();
    let running = start_in(dir.path()).await;
    let mut socket = tokio::net::TcpStream::connect(running.addr()).await.unwrap();
    let header = br#"{"code":34,"language":"JAVA","version":513,"opaque":7,"flag":0,"serializeTypeCurrentRPC":"JSON"}"#;
    let body = br#"{"clientID":"c","consumerDataSet":[{"groupName":"GN","consumeType":"CONSUME_PASSIVELY","messageModel":"CLUSTERING","subscriptionDataSet":[]}],"producerDataSet":[]}"#;
    let mut frame = Vec::new();
    frame.extend_from_slice(&(4 + header.len() as u32 + body.len() as u32).to_be_bytes());
    frame.extend_from_slice(&(header.len() as u32).to_be_bytes());
    frame.extend_from_slice(header);
    frame.extend_from_slice(body);
    socket.write_all(&frame).await.unwrap();
    let mut headers = Vec::new();
    for _ in 0..2 {
        let mut frame = vec![0; socket.read_u32().await.unwrap() as usize];
        socket.read_exact(&mut frame).await.unwrap();
        let length = u32::from_be_bytes(frame[..4].try_into().unwrap()) & 0x00FF_FFFF;
        headers.push(serde_json::from_slice::<serde_json::Value>(&frame[4..4 + length as usize]).unwrap());
    }
    assert_eq!((&headers[0]["code"], &headers[0]["flag"]), (&json!(40), &json!(2)));
    assert_eq!(headers[0]["extFields"], json!({"consumerGroup": "GN"}));
    assert_eq!((&headers[1]["code"], &headers[1]["opaque"], &headers[1]["flag"]), (&json!(0), &json!(7), &json!(1)));
    running.stop().await;
}

/// Each group makes a retry topic; all of them are saved at once.
#[tokio::test(flavor = "multi_thread")]
async fn a_heartbeat_of_many_groups_is_one_write_of_the_topics() {
    let dir = tempfile::tempdir().unwrap();
    let running = start_in(dir.path()).await;
    let peer = TestClient::new(running.addr());
    let groups =
        |range: std::ops::Range<usize>| range.map(|at| json!({"groupName": format!("G{at}")})).collect::<Vec<_>>();
    let beat = async |client: &str, consumers, producers| {
        let body = json!({"clientID": client, "consumerDataSet": consumers, "producerDataSet": producers});
        peer.call(request(RequestCode::HEART_BEAT, &[]).body(body.to_string())).await.code
    };
    assert_eq!(beat("c", groups(0..3000), groups(0..3000)).await, 0);
    assert_eq!(peer.call(request(RequestCode::GET_TOPIC_CONFIG, &[("topic", "%RETRY%G2999")])).await.code, 0);
    // What a client may cost has limits.
    assert_eq!(beat("c", groups(0..0), groups(0..10_001)).await, 1);
    assert_eq!(beat(&"c".repeat(1025), groups(0..1), groups(0..0)).await, 1);
    assert_eq!(beat("c", groups(0..0), groups(10_000..20_000)).await, 0);
    assert_eq!(beat("c", groups(0..0), groups(20_000..30_000)).await, 0);
    assert_eq!(beat("c", groups(0..0), groups(30_000..40_000)).await, 1, "groups add up");
    running.stop().await;
}
