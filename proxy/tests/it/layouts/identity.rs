//! A client is its id and its user, on any connection and through any proxy or forwarding broker.

use std::net::Ipv4Addr;
use std::time::Duration;

use grpc::proto::{self, Code};
use grpc_client::Client;
use remoting::{Command, Origin, RequestCode, ResponseCode};
use serde_json::json;
use test_cluster::{Builder, TestClient};

use super::site::{Layout, Site, two_masters};
use crate::requests::{send_request, start_at_zero, topic};
use crate::sdk::*;

const PERMISSIONS: &[(&str, &str)] = &[("Topic:T", "Pub,Sub"), ("Group:G", "Sub")];
const USERS: [&str; 4] = ["u0", "u1", "u2", "u3"];

/// The topic `T` is only on the second broker, and the client is connected to the first.
async fn start(layout: Layout, builder: Builder) -> (Site, Client) {
    // Only the broker can notice a revocation.
    let site = Site::start(layout, builder.authentication(), json!({"userCacheRefreshSeconds": 3600})).await;
    site.create_topic(topic("T", "NORMAL"), [1]).await;
    start_at_zero(&site.client(1), "G", "T").await;
    for (broker, user) in site.all().flat_map(|broker| USERS.map(|user| (broker, user))) {
        site.client(broker).create_user((user, "secret"), PERMISSIONS).await;
    }
    let client = site.connect(0, "c1").await;
    site.wait_for_route(&client.with_credentials("u0", "secret"), "T", 1).await;
    (site, client)
}

in_every_layout!(a_deleted_user_gets_no_message_and_sends_none);
async fn a_deleted_user_gets_no_message_and_sends_none(layout: Layout) {
    let (site, client) = start(layout, two_masters()).await;
    let (client, request) = (client.with_credentials("u0", "secret"), receive_request("bk2", "G", "T"));
    let revoke = async {
        site.wait_for_pops(1, 1).await;
        site.client(1).ok(Command::request(RequestCode::AUTH_DELETE_USER).field("username", "u0")).await;
        site.client(1).send("T", 0, "", "secret").await;
    };
    let ((status, messages), ()) = tokio::join!(receive(&client, &request), revoke);
    assert_eq!((status, messages.len()), (Code::Unauthorized, 0));
    assert_eq!(code(&try_send(&client, message("T", "m")).await.status), Code::Unauthorized);
    assert!(site.log(1).contains(r#"user="u0""#), "{}", site.log(1));

    let other = site.connect(0, "c2").await.with_credentials("u1", "secret");
    assert_eq!(receive(&other, &request).await.1.iter().map(body).collect::<Vec<_>>(), ["secret"]);
}

in_every_layout!(a_least_privilege_user_finishes_retries_of_another_broker);
async fn a_least_privilege_user_finishes_retries_of_another_broker(layout: Layout) {
    let (site, client) = start(layout, two_masters()).await;
    let (client, request) = (client.with_credentials("u0", "secret"), receive_request("bk2", "G", "T"));
    let brief = proto::ReceiveMessageRequest {
        invisible_duration: Duration::from_millis(100).try_into().ok(),
        ..request.clone()
    };
    for body in ["acknowledged", "dead"] {
        site.client(1).send("T", 0, "", body).await;
        receive(&client, &brief).await;
        let retry = receive(&client, &request).await.1.remove(0);
        let finished = match body {
            "dead" => forward_to_dead_letter_queue(&client, "G", &retry).await,
            _ => ack(&client, "G", &retry).await,
        };
        assert_eq!(finished, Code::Ok, "{body}");
    }
}

in_every_layout!(each_user_has_its_own_quota);
async fn each_user_has_its_own_quota(layout: Layout) {
    // A large message uses a user's quota up for minutes.
    let (site, client) = start(layout, two_masters().key("quotaUserBytes", 1000)).await;
    let large = proto::Message { body: vec![0; 500_000].into(), ..message("T", "large") };
    for user in USERS {
        let client = client.with_credentials(user, "secret");
        send(&client, large.clone()).await;
        assert_eq!(code(&try_send(&client, large.clone()).await.status), Code::TooManyRequests);
    }
    assert_eq!(site.client(1).max_offset("T", 0).await, 4);
}

in_every_layout!(a_quota_delays_its_rejection_until_the_retry_passes);
async fn a_quota_delays_its_rejection_until_the_retry_passes(layout: Layout) {
    let (site, client) = start(layout, two_masters().key("quotaTopicBytes", 50_000)).await;
    let (client, message) = (client.with_credentials("u0", "secret"), message("T", "m"));
    let message = proto::Message { body: vec![0; 10_000].into(), ..message };
    let is_rejected = async || code(&try_send(&client, message.clone()).await.status) == Code::TooManyRequests;
    for _ in 0..3 {
        site.wait("a rejection", async || is_rejected().await.then_some(())).await;
        send(&client, message.clone()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_super_user_can_name_another_sender() {
    let (site, _) = start(Layout::Proxy, two_masters()).await;
    site.client(1).create_user(("reader", "secret"), &[("Topic:T", "Sub")]).await;
    let as_user = |user| {
        let mut request = send_request("T", "m");
        Origin::new(Some(user), Ipv4Addr::new(192, 0, 2, 1).into()).write_to(&mut request);
        request
    };
    let (admin, reader) = (site.client(1), TestClient::new(site.addr(1)).signed(("reader", "secret")));
    let via_proxy = TestClient::new(site.proxy.as_ref().unwrap().addr()).signed(("u0", "secret"));
    let (allowed, denied) = (ResponseCode::SUCCESS, ResponseCode::NO_PERMISSION);
    for (client, user, expected) in [
        (&admin, "u0", allowed),
        (&admin, "reader", denied),
        (&admin, "nobody", denied),
        (&reader, "u0", denied),
        (&via_proxy, "nobody", allowed),
    ] {
        assert_eq!(client.call(as_user(user)).await.code, expected.0, "{user}");
    }
    assert!(site.log(1).contains("address=192.0.2.1"), "{}", site.log(1));

    site.client(1).ok(Command::request(RequestCode::AUTH_DELETE_USER).field("username", "u0")).await;
    assert_eq!(via_proxy.call(send_request("T", "m")).await.code, denied.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_proxy_audits_what_it_denies() {
    let (site, client) = start(Layout::Proxy, two_masters()).await;
    let response = try_send(&client.with_credentials("u1", "secret"), message("Other", "m")).await;
    assert_eq!(code(&response.status), Code::Unauthorized);
    let is_audit = |line: &str| [r#"user="u1""#, "address=127.0.0.1", "Topic:Other"].iter().all(|it| line.contains(it));
    site.wait("the audit line", async || site.proxy.as_ref()?.log().lines().any(is_audit).then_some(())).await;
}

in_every_layout!(a_message_is_renewed_although_each_call_has_its_own_connection with load balancers);
async fn a_message_is_renewed_although_each_call_has_its_own_connection(layout: Layout) {
    const INVISIBLE_TIME: Duration = Duration::from_secs(3);
    let site =
        Site::start(layout, two_masters(), json!({"defaultInvisibleTimeMills": INVISIBLE_TIME.as_secs() * 1000})).await;
    site.create_topic(topic("T", "NORMAL"), [1]).await;
    start_at_zero(&site.client(1), "G", "T").await;
    let client = site.connect(1, "c1").await;
    site.wait_for_route(&client, "T", 1).await;
    let _telemetry = register_push_consumer(&client, "G", "T").await;
    site.client(1).send("T", 0, "", "slow").await;
    let request = |attempt: &str| proto::ReceiveMessageRequest {
        auto_renew: true,
        attempt_id: Some(attempt.to_owned()),
        long_polling_timeout: (INVISIBLE_TIME + Duration::from_secs(2)).try_into().ok(),
        ..receive_request("bk2", "G", "T")
    };
    let (_, messages) = receive(&site.connect(1, "c1").await, &request("first")).await;
    assert_eq!(receive(&site.connect(1, "c1").await, &request("second")).await.0, Code::MessageNotFound);
    assert_eq!(ack(&site.connect(1, "c1").await, "G", &messages[0]).await, Code::Ok);
}

in_every_layout!(a_response_is_not_renewed_if_the_client_has_lost_its_connection_since with load balancers);
async fn a_response_is_not_renewed_if_the_client_has_lost_its_connection_since(layout: Layout) {
    let site = Site::start(layout, two_masters(), json!({"defaultInvisibleTimeMills": 2000})).await;
    site.create_topic(topic("T", "NORMAL"), [1]).await;
    start_at_zero(&site.client(1), "G", "T").await;
    let client = site.connect(1, "c1").await;
    site.wait_for_route(&client, "T", 1).await;
    let _telemetry = register_push_consumer(&client, "G", "T").await;
    site.client(1).send("T", 0, "", "lost").await;
    let request = proto::ReceiveMessageRequest { auto_renew: true, ..receive_request("bk2", "G", "T") };
    assert_eq!(receive(&client, &request).await.0, Code::Ok);
    client.disconnect();
    // As long as the SDKs wait after a failed receive.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let client = site.connect(1, "c1").await;
    let _telemetry = register_push_consumer(&client, "G", "T").await;
    assert_eq!(receive(&client, &request).await.1.iter().map(body).collect::<Vec<_>>(), ["lost"]);
}
