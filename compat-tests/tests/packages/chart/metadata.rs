//! The Job that applies a metadata file.

use serde_json::{Value, json};

use super::api;
use super::cluster::{Cluster, put_secret};
use super::release::{BROKER, BROKERS, SECRET, USERS, replicated};
use crate::host::isolated;
use crate::json::items;

const FILE: &str = "\
topics:
  orders:
    readQueueNums: 3
    writeQueueNums: 3
    attributes:
      message.type: FIFO
groups:
  billing:
    consumeMessageOrderly: true
";

/// Starts an installation while a broker cannot start, and lets it start once the Job waits for it.
fn install_with_late_broker(cluster: &mut Cluster, values: &Value, late: &str) {
    cluster.kubelet.held.insert(late.to_owned());
    let helm = cluster.start_helm(&[], values);
    cluster.until("the Job", |cluster| {
        assert_eq!(cluster.kubelet.job_logs, [""; 0], "the Job has not waited");
        let mut jobs = cluster.kubelet.pods.values().filter(|pod| pod.status.is_job());
        jobs.any(|job| job.container.output().contains(&format!("waiting until {late} is ready")))
    });
    cluster.release(late);
    let finished = cluster.await_helm(helm);
    assert_eq!(finished.code, Some(0), "{finished:?}\n{:?}", cluster.kubelet.job_logs);
    assert_eq!(cluster.kubelet.job_logs.len(), 1, "{:?}", cluster.kubelet.job_logs);
    cluster.await_rollout();
}

/// Returns the number of writable queues of a topic on each master.
fn queues(cluster: &Cluster, topic: &str) -> Vec<Value> {
    let route = cluster.pod(BROKER).container.sh(&format!("sh mqadmin topicRoute -t {topic} --json"));
    let route: Value = serde_json::from_str(&route).unwrap();
    items(&route["queueDatas"]).map(|queues| queues["writeQueueNums"].clone()).collect()
}

#[test]
#[ignore = "cargo xtask packages"]
fn the_job_waits_for_all_brokers_and_applies_a_file_from_each_source() {
    isolated(|| {
        let mut cluster = Cluster::start();
        put_secret(SECRET, &USERS);
        let values = |metadata: Value| json!({"auth": {"existingSecret": SECRET}, "broker": {"names": ["broker-a", "broker-b"]}, "metadata": metadata});
        install_with_late_broker(&mut cluster, &values(json!({"inline": FILE})), "mq-ferromq-broker-b-0");
        assert_eq!(queues(&cluster, "orders"), [3, 3]);
        let group = cluster.pod(BROKER).container.sh("sh mqadmin getConsumerConfig -g billing");
        let ordered = group.lines().filter(|line| line.contains("consumeMessageOrderly") && line.contains("true"));
        assert_eq!(ordered.count(), 2, "{group}");

        let file = FILE.replace("orders", "payments");
        api::create("configmaps", &json!({"metadata": {"name": "topics"}, "data": {"metadata.yaml": file}}));
        cluster.deploy(&values(json!({"existingConfigMap": "topics"})));
        assert_eq!(queues(&cluster, "payments"), [3, 3]);

        put_secret("topics", &[("mq.yaml", &FILE.replace("orders", "refunds"))]);
        let from_secret = values(json!({"existingSecret": "topics", "key": "mq.yaml"}));
        cluster.deploy(&from_secret);
        assert_eq!(queues(&cluster, "refunds"), [3, 3]);

        put_secret("topics", &[("mq.yaml", &FILE.replace("readQueueNums", "readQueues"))]);
        let finished = cluster.helm(&[], &from_secret);
        assert!(finished.code == Some(1) && finished.stderr.contains("mq-ferromq-metadata"), "{finished:?}");
        let log = cluster.kubelet.job_logs.last().unwrap();
        assert!(log.contains("mq.yaml:3: unknown setting"), "{log}");
    });
}

#[test]
#[ignore = "cargo xtask packages"]
fn the_job_waits_for_every_replica() {
    isolated(|| {
        let (mut cluster, mut values) = (Cluster::start(), replicated(json!({})));
        values["metadata"] = json!({"inline": FILE});
        install_with_late_broker(&mut cluster, &values, BROKERS[2]);
        assert_eq!(queues(&cluster, "orders"), [3]);
    });
}
