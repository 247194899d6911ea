//! The query of the `ScaledObject` in `docs/kubernetes.md`, evaluated by Prometheus against two masters with replicas.

use std::fs;

use remoting::RequestCode;
use serde_json::{Value, json};
use test_cluster::requests::{self, set, without};
use test_cluster::responses::records;
use test_cluster::{CLUSTER_NAME, Cluster, Fault, TestClient};
use tokio::task::block_in_place;

use super::prometheus::Prometheus;
use super::{eventually, read};

const TOPIC: &str = "orders";
/// The manual's group pulls. The test gives its declaration and its query to the other two as well.
const PULLING: &str = "billing";
const POPPING: &str = "popping";
const SHARING: &str = "sharing";
const GROUPS: [&str; 3] = [PULLING, POPPING, SHARING];
const INSTANCES: [&str; 4] = ["a0", "a1", "b0", "b1"];

/// Returns the text of the manual between two marks.
fn manual_between(start: &str, end: &str) -> String {
    let page = read("../docs/kubernetes.md");
    let (_, section) = page.split_once("## Autoscaling").expect("the section");
    section.split_once(start).and_then(|(_, rest)| rest.split_once(end)).expect(start).0.to_owned()
}

struct Autoscaler {
    prometheus: Prometheus,
    query: String,
}

impl Autoscaler {
    fn start(cluster: &Cluster) -> Autoscaler {
        let object: Value = serde_saphyr::from_str(&manual_between("```yaml\n", "```")).unwrap();
        let query = object["spec"]["triggers"][0]["metadata"]["query"].as_str().expect("a query").to_owned();
        let ports = cluster.all().map(|broker| cluster.metrics_port(broker));
        Autoscaler { prometheus: block_in_place(|| Prometheus::start(INSTANCES.into_iter().zip(ports))), query }
    }

    fn expect(&self, step: &str, lags: [u32; 3]) {
        self.expect_from(&self.query, step, lags);
    }

    /// Waits until a query returns one value for each of [`GROUPS`], from scrapes that follow this call.
    fn expect_from(&self, query: &str, step: &str, lags: [u32; 3]) {
        let values = |query: &str| Vec::from_iter(self.prometheus.query(query).iter().map(|sample| sample.value));
        block_in_place(|| {
            let now = store::clock::now_millis() as f64 / 1000.0;
            eventually(|| {
                let is_current = values("min(timestamp(up))").first().is_some_and(|scraped_at| *scraped_at > now);
                let found = GROUPS.map(|group| values(&query.replace(PULLING, group)));
                let is_expected = is_current && found == lags.map(|lag| vec![f64::from(lag)]);
                is_expected
                    .then_some(())
                    .ok_or_else(|| format!("{step}: expected {lags:?}, got {found:?}; up: {:?}", values("up")))
            });
        });
    }
}

/// A concurrent push consumer that subscribes to the tag `paid` on one master.
struct Member {
    group: &'static str,
    client: TestClient,
}

impl Member {
    async fn join(cluster: &Cluster, master: usize, group: &'static str) -> Member {
        let client = TestClient::connect(cluster.addr(master)).await;
        let heartbeat = requests::heartbeat("member", group, &[TOPIC, &format!("%RETRY%{group}")]);
        let mut body: Value = serde_json::from_slice(&heartbeat.body).unwrap();
        let subscriptions = &mut body["consumerDataSet"][0]["subscriptionDataSet"];
        subscriptions[0]["subString"] = "paid".into();
        subscriptions[0]["codeSet"] = json!([store::record::java_hash("paid")]);
        let properties = json!({"PROP_CONSUME_TYPE": "CONSUME_PASSIVELY", "PROP_CONSUMEORDERLY": "false", "messageModel": "CLUSTERING"});
        let report = json!({"properties": properties, "subscriptionSet": subscriptions});
        tokio::spawn(client.respond_to_all(RequestCode::GET_CONSUMER_RUNNING_INFO, report.to_string()));
        client.ok(requests::with_json(RequestCode::HEART_BEAT, &body)).await;
        client.ok(requests::request(RequestCode::GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", group)])).await;
        Member { group, client }
    }

    /// Pulls `count` messages from the group's offset on. Returns the offset of the next pull.
    async fn pull(&self, count: usize) -> i64 {
        let query = without(requests::query_offset(self.group, TOPIC, 0), "setZeroIfNotFound");
        let mut offset = test_cluster::responses::number(&self.client.ok(query).await, "offset");
        let mut pulled = 0;
        test_support::eventually(async || {
            let pull = without(requests::pull(self.group, TOPIC, 0, offset, ""), "subscription");
            let response = self.client.call(set(set(pull, "sysFlag", 0), "subVersion", 100)).await;
            pulled += records(&response.body).len();
            offset = test_cluster::responses::number(&response, "nextBeginOffset");
            pulled >= count
        })
        .await;
        assert_eq!(pulled, count, "{}", self.group);
        offset
    }

    async fn pop(&self, invisible_millis: i64) -> Vec<String> {
        let pop = set(requests::pop(self.group, TOPIC, -1), "invisibleTime", invisible_millis);
        let name = self.broker_name().await;
        let popped = self.client.pop(pop.field("expType", "TAG").field("exp", "paid").field("bname", name)).await;
        popped.into_iter().map(|(_, handle)| handle).collect()
    }

    async fn broker_name(&self) -> String {
        let config = self.client.ok(requests::request(RequestCode::GET_BROKER_CONFIG, &[])).await;
        let text = String::from_utf8_lossy(&config.body);
        text.lines().find_map(|line| line.strip_prefix("brokerName=")).unwrap().to_owned()
    }

    async fn leave(self) {
        let fields = [("clientID", "member"), ("consumerGroup", self.group)];
        self.client.ok(requests::request(RequestCode::UNREGISTER_CLIENT, &fields)).await;
        self.client.close();
    }
}

async fn masters(cluster: &Cluster) -> [usize; 2] {
    [cluster.master_of(0).await, cluster.master_of(1).await]
}

/// Sends `count` messages to each master.
async fn send(cluster: &Cluster, tag: &str, count: usize) {
    for master in masters(cluster).await {
        let properties = format!("TAGS={tag};");
        let batch = requests::batch(TOPIC, 0, "", &vec![(properties.as_str(), "x"); count]);
        cluster.client(master).send_request(batch).await;
    }
}

async fn declare_groups(cluster: &Cluster) {
    let declaration = format!("subscriptionDataSet{}", manual_between("`subscriptionDataSet", "`"));
    let file = format!(
        "groups:\n  {PULLING}:\n    {declaration}\n  {POPPING}:\n    {declaration}\n  {SHARING}:\n    {declaration}\n    \
         attributes: {{consume.mode: SHARED}}\n"
    );
    let mqadmin = cluster.mqadmin();
    fs::write(mqadmin.file("groups.yaml"), file).unwrap();
    mqadmin.ok(&format!("apply -c {CLUSTER_NAME} -f groups.yaml")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_query_of_the_manual_scales_pull_pop_and_shared_groups_from_zero() {
    let builder = Cluster::builder().masters(2).replicas(2).controllers(1);
    let mut cluster = builder.key("metricsExporterType", "PROM").start().await;
    cluster.create_topic(requests::create_topic(TOPIC, 1), cluster.groups()).await;
    declare_groups(&cluster).await;
    let autoscaler = Autoscaler::start(&cluster);
    autoscaler.expect("no messages", [0; 3]);
    send(&cluster, "paid", 3).await;
    autoscaler.expect("before the first consumer", [6; 3]);

    for master in masters(&cluster).await {
        for group in [PULLING, SHARING] {
            let member = Member::join(&cluster, master, group).await;
            member.pull(3).await;
            member.leave().await;
        }
        let member = Member::join(&cluster, master, POPPING).await;
        assert_eq!(member.pop(100).await.len(), 3);
        member.leave().await;
        let client = cluster.client(master);
        test_support::eventually(async || client.max_offset(&format!("%RETRY%{POPPING}_{TOPIC}"), 0).await == 3).await;
    }
    autoscaler.expect("the consumers have left their messages unfinished", [6; 3]);
    // Only shared queues keep the messages of a member that has left in flight.
    let in_flight = autoscaler.query.replace("lag_messages", "inflight_messages");
    autoscaler.expect_from(&in_flight, "in flight", [0, 0, 6]);

    for master in masters(&cluster).await {
        for group in [PULLING, SHARING] {
            let member = Member::join(&cluster, master, group).await;
            member.client.commit_offset(group, TOPIC, 0, member.pull(3).await).await;
            member.leave().await;
        }
        let member = Member::join(&cluster, master, POPPING).await;
        for handle in member.pop(600_000).await {
            member.client.ack(POPPING, TOPIC, &handle).await;
        }
        member.leave().await;
    }
    autoscaler.expect("all messages are consumed", [0; 3]);
    send(&cluster, "other", 50).await;
    autoscaler.expect("no message matches the last filter", [0; 3]);
    send(&cluster, "paid", 1).await;
    autoscaler.expect("one message on each master matches", [2; 3]);

    let failover = cluster.fail_over_group(0, Fault::Kill).await;
    autoscaler.expect("after a failover", [2; 3]);
    cluster.recover(failover.old).await;
    let failover = cluster.fail_over_group(1, Fault::Stop).await;
    cluster.recover(failover.old).await;
    send(&cluster, "paid", 1).await;
    autoscaler.expect("after a restart and another failover", [4; 3]);
}
