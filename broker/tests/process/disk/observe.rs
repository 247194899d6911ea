//! What consumers and operators see.

use remoting::ResponseCode;
use test_cluster::requests::{pull, set};
use test_cluster::responses::{Stored, number, records};
use test_cluster::{BROKER_NAME, Builder, Cluster, TestClient};
use test_support::http_get;

pub(crate) fn monitored(builder: Builder) -> Builder {
    builder.key("metricsExporterType", "PROM")
}

/// Pulls a whole queue as Java's consumer does: it follows `nextBeginOffset`, and retries while the broker is busy.
pub(crate) async fn consume(cluster: &Cluster, client: &TestClient, topic: &str, queue_id: i32) -> Vec<Stored> {
    let (mut messages, mut offset) = (Vec::new(), 0);
    let pull_available = async || loop {
        let response = client.call(set(pull("G", topic, queue_id, offset, "*"), "bname", BROKER_NAME)).await;
        match ResponseCode(response.code) {
            ResponseCode::SUCCESS => messages.extend(records(&response.body)),
            // A slave redirects to its master at the end of a queue.
            ResponseCode::PULL_RETRY_IMMEDIATELY if number(&response, "nextBeginOffset") == offset => {
                return (offset == number(&response, "maxOffset")).then_some(());
            }
            ResponseCode::PULL_RETRY_IMMEDIATELY | ResponseCode::PULL_OFFSET_MOVED => {}
            ResponseCode::PULL_NOT_FOUND => return Some(()),
            ResponseCode::SYSTEM_BUSY => return None,
            code => panic!("pull of {topic} at {offset}: {code:?} {:?}", response.remark),
        }
        offset = number(&response, "nextBeginOffset");
    };
    cluster.wait("the end of the queue", pull_available).await;
    assert!(messages.iter().all(|message| message.topic == topic));
    messages
}

pub(crate) async fn bodies(cluster: &Cluster, broker: usize, topic: &str, queue_id: i32) -> Vec<String> {
    consume(cluster, &cluster.client(broker), topic, queue_id).await.into_iter().map(|message| message.body).collect()
}

/// Describes briefly how two long lists of bodies differ.
pub(crate) fn difference(found: &[String], expected: &[String]) -> Option<String> {
    (found != expected).then(|| {
        let missing = expected.iter().filter(|body| !found.contains(body));
        let missing: Vec<_> = missing.map(|body| body.trim_end_matches('x')).take(20).collect();
        format!("{} of {} messages; missing: {missing:?}", found.len(), expected.len())
    })
}

/// The sum of the series of a metric whose labels contain `label`.
pub(crate) async fn metric(cluster: &Cluster, broker: usize, name: &str, label: &str) -> u64 {
    let values = async || {
        let (_, text) = http_get(cluster.metrics_port(broker), "/metrics").await;
        let series = text.lines().filter(|line| line.starts_with(name) && line.contains(label));
        let values: Vec<f64> = series.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect();
        (!values.is_empty()).then_some(values)
    };
    let values = cluster.wait(name, values).await;
    values.iter().sum::<f64>() as u64
}

/// The number of findings in a kind of file; in all with "". A place in the commit log can count twice: a reader that saw
/// the corrupt bytes just before their repair reports them again, so that it waits and does not skip the message.
pub(crate) async fn findings(cluster: &Cluster, broker: usize, file: &str) -> u64 {
    metric(cluster, broker, "rocketmq_storage_corruptions_total", file).await
}

pub(crate) async fn unrepaired(cluster: &Cluster, broker: usize) -> u64 {
    metric(cluster, broker, "rocketmq_storage_unrepaired_corruptions", "").await
}

/// A unique body of about 300 bytes.
pub(crate) fn body(prefix: &str, number: usize) -> String {
    format!("{prefix}-{number:05}-{}", "x".repeat(300))
}
