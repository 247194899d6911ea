//! In a large cluster a page does not wait for the audit, and does not call the cluster healthy before the audit ends.

use remoting::RequestCode;
use serde_json::json;
use test_cluster::Cluster;
use test_cluster::requests::{create_group, create_topic, set, with_json};

use super::absent_brokers::{page_with, start_console};
use super::block_on;

const TOPICS: usize = 10_001;
const PENDING_NOTICE: &str = "The console is still checking the cluster";
/// Only the audit finds this problem.
const PROBLEM: &str = "Producers send to queues of orders that no consumer reads.";

#[test]
#[ignore = "slow"]
fn pages_say_that_the_problems_are_unknown_until_the_audit_ends() {
    let mut cluster = block_on(async {
        let mut cluster = Cluster::builder().masters(2).start().await;
        cluster.client(0).ok(create_group("billing", r#","retryMaxTimes":5"#)).await;
        cluster.client(1).ok(create_group("billing", r#","retryMaxTimes":9"#)).await;
        let topic =
            |number| json!({"topicName": format!("T{number}"), "readQueueNums": 1, "writeQueueNums": 1, "perm": 6});
        let topics = json!({"topicConfigList": Vec::from_iter((0..TOPICS).map(topic))});
        cluster.client(0).ok(with_json(RequestCode::UPDATE_AND_CREATE_TOPIC_LIST, &topics)).await;
        cluster.create_topic(set(create_topic("orders", 1), "writeQueueNums", 2), [0]).await;
        cluster.broker(1).stop().await;
        cluster
    });
    for path in ["/problems", "/brokers", "/brokers/differences", "/groups"] {
        let (_console, client) = start_console(&cluster);
        let text = client.get(path).assert(200, PENDING_NOTICE).text();
        assert!(!text.contains("No problems") && !text.contains("No differences"), "{path}: {text}");
    }

    let (_console, mut client) = start_console(&cluster);
    let overview = client.get("/");
    overview.assert(200, PENDING_NOTICE).assert(200, "10,002 topics");
    assert!(!overview.text().contains("No problems"));
    assert!(!page_with(&client, "/", PROBLEM).text().contains(PENDING_NOTICE));

    // An action starts a new audit, and the known problems stay meanwhile.
    let form = client.get("/topic/produce?name=orders");
    client.submit(&form, "/topic/produce", &[("body", "hello")]).assert(200, "Sent");
    client.get("/").assert(200, "of orders");
    page_with(&client, "/", "The last full check of this large cluster was").assert(200, "of orders");

    // The last audit has not compared a new master.
    block_on(cluster.broker(1).start());
    let brokers = page_with(&client, "/brokers", "bk2").text();
    assert!(!brokers.contains("The masters agree"), "{brokers}");
    page_with(&client, "/brokers/differences", "retryMaxTimes");
}
