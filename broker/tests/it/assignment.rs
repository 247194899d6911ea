//! QUERY_ASSIGNMENT: the queues of a consumer over all brokers.

use remoting::RequestCode;
use serde_json::{Value, json};
use test_cluster::requests::request;
use test_support::until;

use crate::common::{TestClient, json, name_server, setup};

struct Consumer<'a> {
    peer: &'a TestClient,
    id: &'a str,
}

impl Consumer<'_> {
    /// The answer for a group `G` as `[[broker, queue, mode]]`, or null.
    async fn ask(&self, topic: &str, model: &str, strategy: &str) -> Value {
        let body = json!({
            "clientId": self.id, "consumerGroup": "G", "messageModel": model, "strategyName": strategy, "topic": topic,
        });
        let answer = self.peer.call(request(RequestCode::QUERY_ASSIGNMENT, &[]).body(body.to_string())).await;
        assert_eq!(answer.code, 0, "{:?}", answer.remark);
        let answer = json(&answer);
        let Some(list) = answer.get("messageQueueAssignments") else { return Value::Null };
        let row = |entry: &Value| {
            let queue = &entry["messageQueue"];
            assert_eq!(queue["topic"], topic);
            json!([queue["brokerName"], queue["queueId"], entry["mode"]])
        };
        list.as_array().unwrap().iter().map(row).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_of_all_brokers_are_divided() {
    let dir = tempfile::tempdir().unwrap();
    let names = name_server(dir.path()).await;
    let start = async |name: &str| {
        let adjust = |setup: &mut config::BrokerSetup| {
            setup.broker.broker_name = name.to_owned();
            setup.broker.namesrv_addr = Some(names.addr().to_string());
            setup.broker.load_balance_poll_name_server_interval = 0;
        };
        broker::start(setup(&dir.path().join(name), adjust)).await.unwrap()
    };
    let (first, second) = (start("b1").await, start("b2").await);
    let (peer, other) = (TestClient::new(first.addr()), TestClient::new(second.addr()));
    peer.create_topic("T", 2).await;
    other.create_topic("T", 1).await;

    let (one, two) = (Consumer { peer: &peer, id: "c1" }, Consumer { peer: &peer, id: "c2" });
    assert_eq!(one.ask("T", "CLUSTERING", "AVG").await, Value::Null, "the group has no members");
    peer.heartbeat("c1", "G", &["T"]).await;
    let all = json!([["b1", 0, "PULL"], ["b1", 1, "PULL"], ["b2", 0, "PULL"]]);
    assert_eq!(one.ask("T", "CLUSTERING", "AVG").await, all);
    assert_eq!(two.ask("T", "CLUSTERING", "AVG").await, json!([]), "the broker does not know this member");
    assert_eq!(two.ask("T", "BROADCASTING", "AVG").await, all);

    let second_client = TestClient::new(first.addr());
    second_client.heartbeat("c2", "G", &["T"]).await;
    assert_eq!(one.ask("T", "CLUSTERING", "AVG").await, json!([["b1", 0, "PULL"], ["b1", 1, "PULL"]]));
    assert_eq!(two.ask("T", "CLUSTERING", "AVG").await, json!([["b2", 0, "PULL"]]));
    assert_eq!(one.ask("T", "CLUSTERING", "AVG_BY_CIRCLE").await, json!([["b1", 0, "PULL"], ["b2", 0, "PULL"]]));
    for (topic, model, strategy) in [
        ("T", "CLUSTERING", "NOSUCH"),
        ("NoSuchTopic", "CLUSTERING", "AVG"),
        ("NoSuchTopic", "BROADCASTING", "AVG"),
        ("T", "LITE_SELECTIVE", "AVG"),
    ] {
        assert_eq!(one.ask(topic, model, strategy).await, Value::Null, "{topic} {model} {strategy}");
    }

    let pop = r#"{"consumerGroup":"G","mode":"POP","popShareQueueNum":0,"topic":"T"}"#;
    assert_eq!(peer.call(request(RequestCode::SET_MESSAGE_REQUEST_MODE, &[]).body(pop)).await.code, 0);
    assert_eq!(two.ask("T", "CLUSTERING", "AVG").await, json!([["b1", -1, "POP"], ["b2", -1, "POP"]]));
    assert_eq!(one.ask("%RETRY%G", "CLUSTERING", "AVG").await, json!([["b1", 0, "PULL"]]));

    for body in ["", "{}", "null", "7", r#"{"topic":"T","consumerGroup":"G","messageModel":"OTHER"}"#] {
        assert_eq!(peer.call(request(RequestCode::QUERY_ASSIGNMENT, &[]).body(body)).await.code, 1, "{body}");
    }

    // Without a name server the last route is used.
    names.stop().await;
    until(|| first.parts().link.why_unregistered().is_some()).await;
    assert_eq!(two.ask("T", "CLUSTERING", "AVG").await, json!([["b1", -1, "POP"], ["b2", -1, "POP"]]));
    second.stop().await;
    first.stop().await;
}
