//! Authentication and authorization.

use grpc::proto::Code;
use remoting::{Command, RequestCode, ResponseCode};
use serde_json::json;
use store::record::MessageId;
use test_cluster::{Cluster, TestClient};
use test_support::eventually;

use crate::requests::{pull_request, send_request, start_at_zero, topic};
use crate::sdk::*;

const WRITER: (&str, &str) = ("writer", "secret");
const READER: (&str, &str) = ("reader", "secret");

/// A protected broker with the topics `T` and `Other`, and users who may only write and only read `T`.
async fn cluster() -> Cluster {
    let builder = Cluster::builder().user(WRITER, &[("Topic:T", "Pub")]);
    let cluster = builder.user(READER, &[("Topic:T", "Sub"), ("Group:G", "Sub")]).start().await;
    cluster.create_topic(topic("T", "NORMAL"), [0]).await;
    cluster.create_topic(topic("Other", "NORMAL"), [0]).await;
    start_at_zero(&cluster.client(0), "G", "T").await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_users_have_their_own_permissions_until_they_are_deleted() {
    let cluster = cluster().await;
    let mut proxy = cluster.start_proxy(json!({})).await;
    let anonymous = connect(proxy.grpc_addr(), "c1").await;
    let [writer, reader] = [WRITER, READER].map(|(user, password)| anonymous.with_credentials(user, password));
    send(&writer, message("T", "m")).await;
    let (wrong, unknown) = (anonymous.with_credentials("writer", "x"), anonymous.with_credentials("nobody", "secret"));
    for (client, topic) in [(&anonymous, "T"), (&wrong, "T"), (&unknown, "T"), (&reader, "T"), (&writer, "Other")] {
        assert_eq!(code(&try_send(client, message(topic, "m")).await.status), Code::Unauthorized);
    }
    for (client, group, topic) in [(&writer, "G", "T"), (&reader, "H", "T"), (&reader, "G", "Other")] {
        assert_eq!(receive(client, &receive_request("bk1", group, topic)).await.0, Code::Unauthorized);
    }
    let (_, messages) = receive(&reader, &receive_request("bk1", "G", "T")).await;
    assert_eq!((messages.len(), ack(&reader, "G", &messages[0]).await), (1, Code::Ok));

    cluster.client(0).ok(Command::request(RequestCode::AUTH_DELETE_USER).field("username", "writer")).await;
    eventually(async || code(&query_route(&writer, "T").await.status) == Code::Unauthorized).await;
    proxy.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn remoting_users_have_their_own_permissions_whether_or_not_the_proxy_signs() {
    let cluster = cluster().await;
    let mut offsets = Vec::new();
    for topic in ["T", "Other"] {
        let sent = cluster.client(0).ok(send_request(topic, "m")).await;
        offsets.push(MessageId::parse(sent.get("msgId").unwrap()).unwrap().phys_offset);
    }
    let send_back = |offset| {
        let request =
            Command::request(RequestCode::CONSUMER_SEND_MSG_BACK).field("group", "G").field("originTopic", "T");
        request.field("offset", offset).field("delayLevel", 0)
    };
    // The credentials alone give nothing away: the broker then checks the signatures of clients.
    let credentials_only =
        json!({"enableAclRpcHookForClusterMode": false, "authenticationEnabled": false, "authorizationEnabled": false});
    for keys in [json!({}), credentials_only] {
        let mut proxy = cluster.start_proxy(keys).await;
        let anonymous = TestClient::new(proxy.addr());
        let [writer, reader, wrong] =
            [WRITER, READER, ("writer", "x")].map(|user| TestClient::new(proxy.addr()).signed(user));
        let (allowed, denied) = (ResponseCode::SUCCESS, ResponseCode::NO_PERMISSION);
        for (peer, request, expected) in [
            (&writer, send_request("T", "m"), allowed),
            (&writer, send_request("Other", "m"), denied),
            (&wrong, send_request("T", "m"), denied),
            (&anonymous, send_request("T", "m"), denied),
            (&anonymous, send_request("T", "m").field("AccessKey", "inner"), denied),
            (&reader, pull_request("G", "T"), allowed),
            (&reader, pull_request("G", "Other"), denied),
            (&reader, send_back(offsets[0]), allowed),
            (&reader, send_back(offsets[1]), denied),
        ] {
            let response = peer.call(request.clone()).await;
            assert_eq!(response.code, expected.0, "{request:?}: {:?}", response.remark);
        }
        let client = connect(proxy.grpc_addr(), "c1").await;
        let rejection = code(&try_send(&client, message("T", "m")).await.status);
        assert!(matches!(rejection, Code::Unauthorized | Code::Forbidden), "{rejection:?}");
        proxy.stop().await;
    }
    cluster.stop().await;
}
