//! Tiered storage with real processes. The tier is a directory, and in `s3.rs` a bucket of SeaweedFS.

mod new_groups;
mod outages;
mod reads;
mod remedies;
mod replicas;
mod s3;

use std::ops::Range;
use std::process::Output;

use remoting::{Command, RequestCode};
use tempfile::TempDir;
use test_cluster::requests::message;
use test_cluster::{Builder, Cluster, TestClient};

use crate::common::tier::directory_keys;

/// The directory must outlive the cluster.
fn tiered(builder: Builder) -> (TempDir, Builder) {
    let dir = tempfile::tempdir().unwrap();
    let builder = builder.keys(&directory_keys(dir.path())).key("deleteCommitLogFilesInterval", 0);
    (dir, builder.key("deleteConsumeQueueFilesInterval", 0).key("cleanResourceInterval", 1000))
}

fn bodies(numbers: Range<usize>) -> Vec<String> {
    numbers.map(|number| number.to_string()).collect()
}

/// Sends to queue 0, with the tags `even` and `odd`.
async fn send(client: &TestClient, topic: &str, numbers: Range<usize>) {
    for number in numbers {
        let properties = format!("TAGS={};KEYS=key{number};", ["even", "odd"][number % 2]);
        client.ok(message(topic, 0, &properties, &number.to_string())).await;
    }
}

fn queue_request(code: RequestCode, topic: &str) -> Command {
    Command::request(code).field("topic", topic).field("queueId", 0)
}

/// Runs `ferromq tier` with a broker's configuration.
fn run_tier(cluster: &mut Cluster, broker: usize, arguments: &str) -> (Option<i32>, String) {
    let mut command = std::process::Command::new(test_support::binary("ferromq"));
    command.arg("tier").args(arguments.split(' ')).arg("-c").arg(cluster.broker(broker).config_file());
    let Output { status, stdout, stderr } = command.output().unwrap();
    (status.code(), String::from_utf8([stdout, stderr].concat()).unwrap())
}

async fn await_problem(cluster: &Cluster, broker: usize, text: &str) {
    let problem = async || cluster.runtime_entry(broker, "tierProblem").await.filter(|problem| problem.contains(text));
    cluster.wait(text, problem).await;
}

async fn await_upload(cluster: &Cluster, broker: usize) {
    cluster
        .wait("the upload", async || cluster.runtime_entry(broker, "tierUploadLagBytes").await.filter(|it| it == "0"))
        .await;
}
