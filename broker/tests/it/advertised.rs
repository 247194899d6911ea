//! The address that clients are given, when it changes while the broker runs.

use std::net::SocketAddr;

use remoting::RequestCode;
use remoting::body::fastjson;
use remoting::body::route::TopicRouteData;
use remoting::body::topic::DataVersion;
use store::record::MessageId;
use test_cluster::requests::request;
use test_support::eventually;

use crate::common::controller::TestController;
use crate::common::{TestBroker, TestClient, name_server, pull, records, reserve_port};

/// The addresses in the route of the broker's own topic.
async fn routed(namesrv: &TestClient) -> Vec<String> {
    let response = namesrv.call(request(RequestCode::GET_ROUTEINFO_BY_TOPIC, &[("topic", "bk1")])).await;
    let route: TopicRouteData = fastjson::from_slice(&response.body).unwrap_or_default();
    route.broker_datas.into_iter().flat_map(|broker| broker.broker_addrs.into_values()).collect()
}

/// Whether the name server counts a broker at the address as alive.
async fn is_alive(namesrv: &TestClient, addr: &str) -> bool {
    let fields = [("clusterName", "C1"), ("brokerName", "bk1"), ("brokerId", "0"), ("brokerAddr", addr)];
    let version = fastjson::to_vec(&DataVersion::new()).unwrap();
    !namesrv.call(request(RequestCode::QUERY_DATA_VERSION, &fields).body(version)).await.body.is_empty()
}

async fn update(broker: &TestClient, body: &str) -> i32 {
    broker.call(request(RequestCode::UPDATE_BROKER_CONFIG, &[]).body(body.to_owned())).await.code
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_address_is_registered_at_once_and_the_port_stays() {
    let dir = tempfile::tempdir().unwrap();
    let server = name_server(dir.path()).await;
    let broker = TestBroker::with(|setup| setup.broker.namesrv_addr = Some(server.addr().to_string())).await;
    let (namesrv, admin) = (TestClient::new(server.addr()), TestClient::new(broker.running().addr()));
    let listening = broker.running().addr();
    let (_reserved, mapped) = reserve_port();
    let mut previous = listening.to_string();
    for (body, expected) in [
        ("brokerIP1=localhost".to_owned(), format!("localhost:{}", listening.port())),
        (format!("listenPort={mapped}"), format!("localhost:{mapped}")),
        ("brokerIP1=127.0.0.1\nlistenPort=0".to_owned(), listening.to_string()),
        (format!("brokerIP1=localhost\nlistenPort={mapped}\nbrokerPermission=6"), format!("localhost:{mapped}")),
    ] {
        assert_eq!(update(&admin, &body).await, 0);
        assert_eq!(routed(&namesrv).await, [&*expected]);
        assert!(is_alive(&namesrv, &expected).await && !is_alive(&namesrv, &previous).await, "{body}");
        previous = expected;
    }
    let hosts = ["brokerIP1=", "brokerIP1=two words", "brokerIP1=127.0.0.1:28999", "brokerIP2=localhost:1"];
    for body in hosts.into_iter().chain(["listenPort=65536", "listenPort=-1"]) {
        assert_eq!(update(&admin, body).await, 1, "{body}");
    }
    assert_eq!(routed(&namesrv).await, [&*previous]);
    let topics = admin.call(request(RequestCode::QUERY_TOPICS_BY_CONSUMER, &[("group", "G")])).await;
    assert!(String::from_utf8_lossy(&topics.body).contains(&previous), "{topics:?}");

    // As in Java, message ids keep the address of the startup.
    let sent = broker.connect().await.send("T", 0, "", "body").await;
    assert_eq!(sent.get("msgId"), Some(MessageId { host: listening, phys_offset: 0 }.text(&mut [0; 56])));
    broker.stop().await;
    assert!(routed(&namesrv).await.is_empty() && !is_alive(&namesrv, &previous).await);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_controller_mode_a_changed_address_causes_no_failover() {
    let dir = tempfile::tempdir().unwrap();
    let (server, controller) = (name_server(dir.path()).await, TestController::start().await);
    let broker = TestBroker::with(|setup| {
        setup.broker.namesrv_addr = Some(server.addr().to_string());
        setup.broker.enable_controller_mode = true;
        setup.broker.controller_addr = controller.addr();
    })
    .await;
    let (namesrv, admin) = (TestClient::new(server.addr()), TestClient::new(broker.running().addr()));
    let listening = broker.running().addr().to_string();
    eventually(async || routed(&namesrv).await == [&*listening]).await;
    let (_reserved, mapped) = reserve_port();
    assert_eq!(update(&admin, &format!("listenPort={mapped}")).await, 0);
    assert_eq!(routed(&namesrv).await, [format!("127.0.0.1:{mapped}")]);
    let info = TestClient::new(controller.addr().parse().unwrap());
    let info = info.call(request(RequestCode::CONTROLLER_GET_REPLICA_INFO, &[("brokerName", "bk1")])).await;
    assert_eq!((info.get("masterAddress"), info.get("masterEpoch")), (Some(&*listening), Some("1")));
    broker.connect().await.send("T", 0, "", "body").await;
    broker.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_and_ids_get_a_store_host_that_is_resolved_late() {
    let broker = TestBroker::start().await;
    let peer = broker.connect().await;
    peer.send("T", 0, "", "before").await;
    let host: SocketAddr = "[2001:db8::7]:10911".parse().unwrap();
    broker.running().parts().store.correct_store_host(host);
    let sent = peer.send("T", 0, "", "after").await;
    let stored = records(&peer.call(pull("G", "T", 0, 0, "*")).await.body);
    assert_eq!((stored[0].store_host, stored[1].store_host), (broker.running().addr(), host));
    let id = MessageId { host, phys_offset: stored[1].phys_offset as u64 };
    assert_eq!(sent.get("msgId"), Some(id.text(&mut [0; 56])));
    broker.stop().await;
}
