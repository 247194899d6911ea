//! Remoting clients.

use remoting::{Command, RequestCode, ResponseCode};
use serde_json::json;
use store::record::RecordView;
use test_cluster::{Cluster, TestClient};
use test_support::eventually;

use crate::requests::{pull_request, queue_request, send_request, topic};

#[tokio::test(flavor = "multi_thread")]
async fn requests_reach_the_broker_that_they_name_or_the_only_one() {
    let cluster = Cluster::builder().masters(2).start().await;
    cluster.create_topic(topic("Both", "NORMAL"), [0, 1]).await;
    cluster.create_topic(topic("One", "NORMAL"), [1]).await;
    let mut proxy = cluster.start_proxy(json!({"remotingAccessAddr": "proxy.example", "regionId": "north"})).await;
    let peer = proxy.client();
    let route = peer.route("Both").await.unwrap();
    let addresses: Vec<_> = route.broker_datas.iter().map(|broker| broker.broker_addrs[&0].clone()).collect();
    assert_eq!(addresses, vec![format!("proxy.example:{}", proxy.addr().port()); 2]);

    let (pulled, sent) = tokio::join!(
        peer.ok(pull_request("G", "Both").field("bname", "bk2")),
        peer.ok(send_request("Both", "m").field("n", "bk2"))
    );
    assert_eq!((RecordView::parse(&pulled.body).unwrap().body(), sent.get("MSG_REGION")), (&b"m"[..], Some("north")));
    assert_eq!((cluster.client(0).max_offset("Both", 0).await, cluster.client(1).max_offset("Both", 0).await), (0, 1));
    let offset = |code| queue_request(code, "G", "Both").field("bname", "bk2");
    peer.ok(offset(RequestCode::UPDATE_CONSUMER_OFFSET).field("commitOffset", 1)).await;
    assert_eq!(cluster.client(1).ok(offset(RequestCode::QUERY_CONSUMER_OFFSET)).await.get("offset"), Some("1"));
    let is_granted = async |peer: &TestClient, client_id: &str| {
        let queues = r#"[{"brokerName":"bk2","queueId":0,"topic":"Both"}]"#;
        let body = format!(r#"{{"clientId":"{client_id}","consumerGroup":"G","mqSet":{queues}}}"#);
        String::from_utf8_lossy(&peer.ok(Command::request(RequestCode::LOCK_BATCH_MQ).body(body)).await.body)
            .contains("Both")
    };
    assert!(is_granted(&peer, "c1").await && !is_granted(&cluster.client(1), "c2").await);

    peer.ok(send_request("One", "m")).await;
    assert_eq!(peer.max_offset("One", 0).await, 1);
    for (request, code) in [
        (send_request("Both", "m"), ResponseCode::VERSION_NOT_SUPPORTED),
        (send_request("Both", "m").field("n", "b9"), ResponseCode::SYSTEM_ERROR),
        (send_request("One", "m").field("i", "DELAY\u{1}3\u{2}"), ResponseCode::MESSAGE_ILLEGAL),
        (Command::request(RequestCode::GET_ROUTEINFO_BY_TOPIC).field("topic", "None"), ResponseCode::TOPIC_NOT_EXIST),
        (
            Command::request(RequestCode::GET_BROKER_CONFIG).field("bname", "bk1"),
            ResponseCode::REQUEST_CODE_NOT_SUPPORTED,
        ),
        (Command::request(RequestCode::HEART_BEAT).body("{"), ResponseCode::SYSTEM_ERROR),
    ] {
        assert_eq!(peer.call(request.clone()).await.code, code.0, "{request:?}");
    }
    proxy.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_on_two_proxies_see_each_other_come_and_go() {
    let cluster = Cluster::builder().masters(2).start().await;
    cluster.create_topic(topic("T", "NORMAL"), [1]).await;
    let proxies = [cluster.start_proxy(json!({})).await, cluster.start_proxy(json!({})).await];
    let [one, other] = proxies.each_ref().map(|proxy| proxy.client());
    one.heartbeat("c1", "G", &["T"]).await;
    other.heartbeat("c2", "G", &["T"]).await;
    one.take_notices(1).await;
    assert_eq!(one.members("G").await.unwrap_or_default(), ["c1", "c2"]);
    assert_eq!(cluster.client(0).members("G").await.unwrap_or_default(), [""; 0]);

    let info =
        Command::request(RequestCode::GET_CONSUMER_RUNNING_INFO).field("consumerGroup", "G").field("clientId", "c2");
    let respond = async {
        let request = other.next_request_of(RequestCode::GET_CONSUMER_RUNNING_INFO).await;
        let response = Command { code: 0, remark: Some("from the client".to_owned()), ..request.clone() };
        other.respond(&request, response).await;
    };
    let admin = cluster.client(1);
    assert_eq!(tokio::join!(admin.ok(info), respond).0.remark.as_deref(), Some("from the client"));
    // A waiting pull does not keep its client in the group.
    tokio::select! {
        biased;
        _ = other.call(pull_request("G", "T")) => panic!("there is no message"),
        _ = other.max_offset("T", 0) => {}
    }
    drop(other);
    eventually(async || one.members("G").await.unwrap_or_default() == ["c1"]).await;
    one.ok(Command::request(RequestCode::UNREGISTER_CLIENT).field("clientID", "c1").field("consumerGroup", "G")).await;
    assert_eq!(cluster.client(1).members("G").await.unwrap_or_default(), [""; 0]);
    for mut proxy in proxies {
        proxy.stop().await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_check_reaches_a_producer_that_has_only_sent_a_heartbeat() {
    let builder = Cluster::builder().masters(2).key("transactionCheckMax", 1000);
    let cluster = builder.key("transactionCheckInterval", 100).key("transactionTimeOut", 100).start().await;
    cluster.create_topic(topic("Tx", "TRANSACTION"), [0, 1]).await;
    let mut proxy = cluster.start_proxy(json!({})).await;
    let properties = "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}P\u{2}UNIQ_KEY\u{1}AB\u{2}";
    let half = send_request("Tx", "half").field("n", "bk2").field("f", 4).field("i", properties);
    let half = half.field("g", store::clock::now_millis());
    proxy.client().ok(half).await;

    let producer = proxy.client();
    producer
        .ok(Command::request(RequestCode::HEART_BEAT).body(r#"{"clientID":"p","producerDataSet":[{"groupName":"P"}]}"#))
        .await;
    let check = producer.next_request_of(RequestCode::CHECK_TRANSACTION_STATE).await;
    assert_eq!(check.get("bname"), Some("bk2"));
    // As from a 4.9 client, without broker and topic.
    let mut commit =
        Command::request(RequestCode::END_TRANSACTION).field("producerGroup", "P").field("commitOrRollback", 8);
    for name in ["tranStateTableOffset", "commitLogOffset", "msgId"] {
        commit = commit.field(name, check.get(name).unwrap());
    }
    producer.ok(commit.field("fromTransactionCheck", true)).await;
    eventually(async || cluster.client(1).max_offset("Tx", 0).await > 0).await;
    proxy.stop().await;
    cluster.stop().await;
}
