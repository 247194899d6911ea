//! Identities, namespaces and group creation times across failovers, stalls and recreation.

use std::time::Duration;

use grpc::proto::{self, Code};
use remoting::{Command, RequestCode};
use serde_json::json;
use test_cluster::Fault;

use super::site::{Layout, Site, two_masters};
use crate::requests::topic;
use crate::sdk::*;

in_every_layout!(a_tenant_keeps_its_user_and_its_group_start_across_a_failover_and_a_recreation);
async fn a_tenant_keeps_its_user_and_its_group_start_across_a_failover_and_a_recreation(layout: Layout) {
    const PERMISSIONS: &[(&str, &str)] = &[("Topic:one%*", "Pub,Sub"), ("Group:one%*", "Sub")];
    let builder = two_masters().replicas(2).controllers(1).authentication().key("initPopOffsetByCheckMsgInMem", false);
    let mut site = Site::start(layout, builder, json!({"enableResourceNamespace": true})).await;
    site.create_topic(topic("one%T", "NORMAL"), [1]).await;
    for group in site.groups() {
        site.client(site.master_of(group).await).create_user(("one", "secret"), PERMISSIONS).await;
    }
    let master = site.client(site.master_of(1).await);
    master.send("one%T", 0, "", "old").await;
    // Times count in milliseconds.
    tokio::time::sleep(Duration::from_millis(2)).await;
    master.create_group("one%G").await;
    master.send("one%T", 0, "", "before").await;
    master.send("one%T", 0, "", "before").await;

    let new = site.fail_over_group(1, Fault::Elect).await.new;
    let client = site.connect(site.master_of(0).await, "c1").await;
    let client = client.with_metadata("x-mq-namespace", "one").with_credentials("one", "secret");
    site.wait_for_route(&client, "T", 1).await;
    site.send_eventually(&client, message("T", "after")).await;
    let (request, mut bodies) = (receive_request("bk2", "G", "T"), Vec::new());
    let receive_more = async || {
        bodies.extend(receive(&client, &request).await.1.iter().map(body));
        bodies.contains(&"after".to_owned()).then_some(())
    };
    site.wait("the messages", receive_more).await;
    assert_eq!(bodies[..3], ["before", "before", "after"]);

    site.client(new).ok(Command::request(RequestCode::AUTH_DELETE_USER).field("username", "one")).await;
    assert_eq!(code(&try_send(&client, message("T", "m")).await.status), Code::Unauthorized);
    site.client(new).create_user(("one", "secret"), PERMISSIONS).await;
    site.send_eventually(&client, message("T", "again")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_timeout_of_one_client_does_not_fail_the_send_of_another() {
    let site = Site::start(Layout::Proxy, two_masters(), json!({"rocketmqMQClientNum": 1})).await;
    site.create_topic(topic("T", "NORMAL"), [0]).await;
    let (producer, consumer, mut site) = (site.connect(0, "p").await, site.connect(0, "c").await, site);
    site.send_eventually(&producer, message("T", "first")).await;
    let request = receive_request("bk1", "G", "T");
    let request = proto::ReceiveMessageRequest { long_polling_timeout: Some(Default::default()), ..request };
    // The proxy caches the group.
    receive(&site.connect(0, "other").await, &request).await;

    site.broker(0).freeze();
    let time_out = async {
        assert_ne!(receive(&consumer, &request).await.0, Code::Ok);
        site.broker(0).resume();
    };
    let (response, ()) = tokio::join!(try_send(&producer, message("T", "second")), time_out);
    assert_eq!(code(&response.status), Code::Ok);
}
