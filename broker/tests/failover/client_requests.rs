//! The limits and the cancellation of clients' requests, also when another server forwards them.

use std::time::Duration;

use grpc::proto::Code;
use test_cluster::requests::{self, set};
use test_cluster::{Cluster, sdk};
use test_support::eventually;

use crate::subscriptions::start_with_proxy;

#[tokio::test(flavor = "multi_thread")]
async fn no_built_in_template_creates_a_topic_when_that_is_disabled() {
    let cluster = Cluster::builder().key("autoCreateTopicEnable", false).start().await;
    for template in ["TBW102", test_cluster::CLUSTER_NAME, "bk1"] {
        assert_eq!(
            cluster.client(0).call(set(requests::message("T", 0, "", "m"), "defaultTopic", template)).await.code,
            17
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receive_that_is_cancelled_at_a_paused_broker_costs_no_attempt() {
    let mut cluster = start_with_proxy("NORMAL", "").await;
    let (consumer, receive) =
        (sdk::connect(cluster.proxy(0).grpc_addr(), "c").await, sdk::receive_request("bk1", "G", "T"));
    sdk::send(&consumer, sdk::message("T", "opens the connections")).await;
    cluster.wait("a message", async || sdk::receive(&consumer, &receive).await.1.pop()).await;
    sdk::send(&consumer, sdk::message("T", "m")).await;
    cluster.broker(0).freeze();
    assert!(tokio::time::timeout(Duration::from_millis(500), sdk::receive(&consumer, &receive)).await.is_err());
    // The pause outlasts the proxy's timeout for ordinary requests.
    tokio::time::sleep(Duration::from_secs(4)).await;
    cluster.broker(0).resume();
    let message = cluster.wait("the message", async || sdk::receive(&consumer, &receive).await.1.pop()).await;
    assert_eq!(message.system_properties.unwrap().delivery_attempt, Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_send_counts_for_the_address_of_its_client() {
    let cluster = Cluster::builder().masters(2).key("haAddresses", "127.0.0.1").start().await;
    cluster.create_topic(requests::create_topic("T", 1).field("attributes", "+message.type=NORMAL"), [1]).await;
    cluster.client(1).update_config("quotaAddressRequests", 1).await;
    for host in 2..5 {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, host], 0).into()).unwrap();
        let client =
            grpc_client::Client::over(socket.connect(cluster.addr(0)).await.unwrap()).await.unwrap().with_id("c");
        let send = async || sdk::code(&sdk::try_send(&client, sdk::message("T", "m")).await.status);
        assert_eq!(send().await, Code::Ok);
        eventually(async || send().await == Code::TooManyRequests).await;
    }
}
