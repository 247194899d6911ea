//! Namespaces isolate tenants if `enableResourceNamespace` is set.

use grpc::proto::{self, Code};
use grpc_client::Client;
use serde_json::json;
use test_cluster::Cluster;

use super::site::{Layout, Site, two_masters};
use crate::requests::{start_at_zero, topic};
use crate::sdk::*;

fn tenant(client: &Client, namespace: &str) -> Client {
    client.with_metadata("x-mq-namespace", namespace).with_id(namespace).with_credentials(namespace, "secret")
}

fn in_namespace(namespace: &str, message: proto::Message) -> proto::Message {
    proto::Message {
        topic: Some(proto::Resource { resource_namespace: namespace.into(), name: "T".into() }),
        ..message
    }
}

in_every_layout!(tenants_have_their_own_topics_groups_and_dead_letters);
async fn tenants_have_their_own_topics_groups_and_dead_letters(layout: Layout) {
    let site = Site::start(layout, two_masters().authentication(), json!({"enableResourceNamespace": true})).await;
    for namespace in ["one", "two"] {
        let [full_topic, group] = ["T", "G"].map(|name| format!("{namespace}%{name}"));
        site.create_topic(topic(&full_topic, "NORMAL"), [1]).await;
        start_at_zero(&site.client(1), &group, &full_topic).await;
        let [topics, groups] = ["Topic", "Group"].map(|kind| format!("{kind}:{namespace}%*"));
        for broker in site.all() {
            site.client(broker).create_user((namespace, "secret"), &[(&topics, "Pub,Sub"), (&groups, "Sub")]).await;
        }
    }
    let anonymous = site.connect(0, "c1").await;
    for namespace in ["one", "two"] {
        let client = tenant(&anonymous, namespace);
        site.wait_for_route(&client, "T", 1).await;
        assert_eq!(query_route(&client, "T").await.message_queues[0].topic, resource("T"));
        send(&client, message("T", namespace)).await;
        // The Rust SDK sends no header.
        send(&anonymous.with_credentials(namespace, "secret"), in_namespace(namespace, message("T", namespace))).await;
    }
    for namespace in ["one", "two"] {
        let client = tenant(&anonymous, namespace);
        let _telemetry = register_push_consumer(&client, "G", "T").await;
        let (_, messages) = receive(&client, &receive_request("bk2", "G", "T")).await;
        assert_eq!(messages.iter().map(body).collect::<Vec<_>>(), [namespace; 2]);
        assert_eq!(messages[0].topic, in_namespace(namespace, message("T", "")).topic);
        assert_eq!(ack(&client, "G", &messages[0]).await, Code::Ok);
        assert_eq!(forward_to_dead_letter_queue(&client, "G", &messages[1]).await, Code::Ok);
        assert_eq!(site.client(1).bodies(&format!("%DLQ%{namespace}%G"), 0).await, [namespace]);
    }
    let one = anonymous.with_credentials("one", "secret");
    for (client, namespace, expected) in [
        (&one, "two", Code::Unauthorized),
        (&one, "one%x", Code::BadRequest),
        (&tenant(&anonymous, "one"), "two", Code::BadRequest),
    ] {
        assert_eq!(code(&try_send(client, in_namespace(namespace, message("T", "m"))).await.status), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_works_in_broker_conf_and_without_it_a_namespace_gets_one_warning() {
    for (is_enabled, stored_in, warnings) in [(true, "one%T", 0), (false, "T", 1)] {
        let cluster = Cluster::builder().key("enableResourceNamespace", is_enabled).start().await;
        for name in ["T", "one%T"] {
            cluster.create_topic(topic(name, "NORMAL"), [0]).await;
        }
        let client = connect(cluster.addr(0), "c1").await;
        for _ in 0..2 {
            send(&client, in_namespace("one", message("T", "m"))).await;
        }
        assert_eq!(cluster.client(0).bodies(stored_in, 0).await, ["m"; 2]);
        assert_eq!(cluster.log(0).matches("the namespace of a gRPC client is ignored").count(), warnings);
    }
}
