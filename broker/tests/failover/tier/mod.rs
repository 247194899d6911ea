//! Tiered storage with real processes. The tier is a directory, and in `s3.rs` and `providers.rs` a bucket.

mod latency;
mod new_groups;
mod outages;
mod ownership;
mod providers;
mod purges;
mod reads;
mod remedies;
mod replicas;
mod s3;
mod unreadable;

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

fn succeed(cluster: &mut Cluster, arguments: &str, expected: &str) {
    let (status, output) = run_tier(cluster, 0, arguments);
    assert!(status == Some(0) && output.contains(expected), "{arguments}: {status:?} {output}");
}

/// Whether `--check` passes for the first broker, and its output.
fn run_check(cluster: &mut Cluster) -> (bool, String) {
    let mut command = std::process::Command::new(test_support::binary("mqbroker"));
    let Output { status, stdout, stderr } =
        command.args(["--check", "-c"]).arg(cluster.broker(0).config_file()).output().unwrap();
    (status.success(), String::from_utf8([stdout, stderr].concat()).unwrap())
}

/// Asserts that both startup and `--check` fail with a text.
async fn rejects_startup(cluster: &mut Cluster, text: &str) {
    cluster.broker(0).spawn();
    assert!(!cluster.broker(0).wait_for_exit().await.success() && cluster.log(0).contains(text));
    let (is_valid, output) = run_check(cluster);
    assert!(!is_valid && output.contains(text), "{output}");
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
