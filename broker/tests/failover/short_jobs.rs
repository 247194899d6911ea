//! What a group leaves behind after a short life.

use remoting::RequestCode;
use serde_json::json;
use test_cluster::responses::json;
use test_cluster::{Cluster, Fault, requests};
use test_support::eventually;

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_without_a_heartbeat_gives_the_retry_topic_a_route() {
    let cluster = Cluster::builder().user(("app", "secret"), &[("Topic:T", "Sub"), ("Group:G", "Sub")]).start().await;
    cluster.create_topic(requests::create_topic("T", 1), [0]).await;
    let job = cluster.client(0).as_user("app", "secret");
    job.call(requests::pull("G", "T", 0, 0, "*")).await;
    job.commit_offset("G", "T", 0, 0).await;
    eventually(async || cluster.name_server_client().route("%RETRY%G").await.is_some()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_group_loses_its_request_modes_on_all_replicas() {
    let mut cluster = Cluster::replica_group().start().await;
    cluster.create_topic(requests::create_topic("T", 1), [0]).await;
    let master = cluster.master_client().await;
    for group in ["Deleted", "Kept"] {
        master.create_group(group).await;
        let mode = json!({"topic": "T", "consumerGroup": group, "mode": "POP", "popShareQueueNum": 0});
        master.ok(requests::with_json(RequestCode::SET_MESSAGE_REQUEST_MODE, &mode)).await;
    }
    master.ok(requests::delete_group("Deleted")).await;
    master.create_group("Deleted").await;
    let failover = cluster.fail_over(Fault::Kill).await;
    let request = requests::request(RequestCode::GET_ALL_MESSAGE_REQUEST_MODE, &[]);
    let modes = json(&cluster.client(failover.new).ok(request).await);
    assert_eq!(Vec::from_iter(modes["messageRequestModeMap"]["T"].as_object().unwrap().keys()), ["Kept"]);
}
