//! The OTLP exporter against a real gRPC server.

use std::process::Command;

use compat_tests::harness::Scratch;
use compat_tests::harness::binaries::workspace;
use compat_tests::harness::sdk::venv;
use test_cluster::Cluster;
use test_support::{LoggedProcess, block_on, free_port};

const TOPIC_COUNT: usize = 20;
const SENDS_PER_TOPIC: u64 = 5;

/// Returns the sum of the deltas that the collector has received for each topic.
fn counted_messages(collector: &LoggedProcess) -> [u64; TOPIC_COUNT] {
    let mut counts = [0; TOPIC_COUNT];
    for line in collector.log().lines() {
        let point = line.strip_prefix("rocketmq_messages_in_total Counted").and_then(|rest| rest.split_once(' '));
        if let Some((topic, Ok(delta))) = point.map(|(topic, delta)| (topic, delta.parse::<u64>())) {
            counts[topic.parse::<usize>().unwrap()] += delta;
        }
    }
    counts
}

#[test]
#[ignore = "slow"]
fn deltas_arrive_once_at_a_collector_that_limits_the_age_of_its_connections() {
    let (scratch, port, venv) = (Scratch::new(), free_port(), venv());
    let mut command = Command::new(venv.join("bin/python"));
    command.arg(workspace().join("testing/python-clients/collector.py")).arg(port.to_string());
    command.env("PYTHONPATH", venv.join("site")).env("HOME", scratch.path());
    let mut collector = LoggedProcess::start("collector", command, &scratch.join("collector.log"));
    collector.wait_for_output("listening");
    // With two points in each request, an export outlasts several connections.
    let keys = format!(
        "metricsExporterType=OTLP_GRPC\nmetricsGrpcExporterTarget=http://127.0.0.1:{port}\nmetricsInDelta=true\n\
         metricGrpcExporterIntervalInMills=100\nmetricGrpcExporterTimeOutInMills=60000\nmetricsExportBatchMaxDataPoints=2"
    );
    block_on(async {
        let cluster = Cluster::builder().keys(&keys).start().await;
        let client = cluster.client(0);
        for round in 1..=SENDS_PER_TOPIC {
            for topic in 0..TOPIC_COUNT {
                client.send(&format!("Counted{topic}"), 0, "", "m").await;
            }
            let has_all = |counts: &[u64; TOPIC_COUNT]| counts.iter().all(|count| *count >= round);
            let counts = cluster.wait("all counts", async || Some(counted_messages(&collector)).filter(has_all)).await;
            assert_eq!(counts, [round; TOPIC_COUNT]);
        }
        assert!(!cluster.log(0).contains("the export of metrics failed"), "{}", cluster.log(0));
    });
}
