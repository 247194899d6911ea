//! The web console against running servers.

mod absent_brokers;
mod attributes;
pub(crate) mod browser;
mod changes;
mod consumer_kinds;
mod dead_letters;
mod embedded;
mod findings;
mod http;
mod large_cluster;
pub(crate) mod old_servers;
mod pages;
mod permissions;
mod plan_model;
mod resets;
mod search;
mod security;

use std::process::Command;
use std::sync::LazyLock;

use admin::{Admin, Credentials, Settings};
use compat_tests::harness::process::Process;
use compat_tests::harness::{BrokerOptions, Scratch, ServerKind, binaries, servers, until};
use remoting::{Command as Request, RequestCode};
use tokio::runtime::Runtime;

/// A running `mqconsole`.
pub(crate) struct Console {
    /// Such as `http://127.0.0.1:8180`.
    pub(crate) url: String,
    pub(crate) process: Process,
    _home: Scratch,
}

impl Console {
    /// Starts one on a free port, with the lines `conf` in its configuration file.
    pub(crate) fn start(namesrv: &str, conf: &str) -> Console {
        let home = Scratch::new();
        let mut process = Process::start("mqconsole", mqconsole(&home, namesrv, conf), &home.join("log"));
        process.wait_until_ready(Process::TIMEOUT, |process| printed_url(&process.log()).is_some());
        Console { url: printed_url(&process.log()).unwrap(), process, _home: home }
    }
}

/// For tests that need FerroMQ's own requests or keys, whatever `COMPAT_SERVER` says.
fn ferromq_broker() -> BrokerOptions {
    BrokerOptions::new("broker-a").kind(ServerKind::FerroMq)
}

fn mqconsole(home: &Scratch, namesrv: &str, conf: &str) -> Command {
    std::fs::write(home.join("console.conf"), conf).unwrap();
    let mut command = Command::new(binaries::binary("mqconsole"));
    command.args(["-n", namesrv, "--port", "0", "-c"]).arg(home.join("console.conf"));
    command
}

/// The console's URL in a server's output, without the last slash.
fn printed_url(output: &str) -> Option<String> {
    let lines = output.lines().filter(|line| line.contains("web console"));
    let mut words = lines.flat_map(str::split_whitespace).filter(|word| word.starts_with("http"));
    words.find_map(|word| word.strip_suffix('/').map(str::to_owned))
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    static RUNTIME: LazyLock<Runtime> =
        LazyLock::new(|| tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap());
    RUNTIME.block_on(future)
}

/// A client that signs as the super user of protected brokers.
fn super_user(namesrv: &str) -> Admin {
    let credentials = Some(Credentials::new(servers::ADMIN.0, servers::ADMIN.1));
    Admin::new(Settings { credentials, timeout: std::time::Duration::from_secs(60), ..Settings::new(namesrv) })
}

/// Creates a topic with one queue and `messages` messages, and a group that has consumed the first of them.
fn create_backlog(admin: &Admin, broker: &str, topic: &str, group: &str, messages: usize) {
    block_on(async {
        let create = Request::request(RequestCode::UPDATE_AND_CREATE_TOPIC).field("topic", topic);
        let queues = [("defaultTopic", "TBW102"), ("readQueueNums", "1"), ("writeQueueNums", "1"), ("perm", "6")];
        let create = queues.into_iter().fold(create, |request, (name, value)| request.field(name, value));
        admin.call(broker, create.field("topicFilterType", "SINGLE_TAG").field("order", "false")).await.unwrap();
        let settings = format!(r#"{{"groupName":"{group}"}}"#).into_bytes();
        let create = Request::request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP).body(settings);
        admin.call(broker, create).await.unwrap();
    });
    until("the topic's route", || block_on(admin.route(topic)).is_ok());
    for _ in 0..messages {
        block_on(admin.send(topic, &admin::producer::NewMessage::new("body"))).unwrap();
    }
    until("the messages", || {
        block_on(admin.call(broker, queue_request(RequestCode::GET_MAX_OFFSET, topic, group)))
            .is_ok_and(|response| offset_of(&response) == Some(messages as i64))
    });
    let commit = queue_request(RequestCode::UPDATE_CONSUMER_OFFSET, topic, group).field("commitOffset", "1");
    block_on(admin.call(broker, commit)).unwrap();
}

/// A group's offset in the queue of [`create_backlog`].
fn consumer_offset(admin: &Admin, broker: &str, topic: &str, group: &str) -> Option<i64> {
    let request = queue_request(RequestCode::QUERY_CONSUMER_OFFSET, topic, group).field("setZeroIfNotFound", "false");
    offset_of(&block_on(admin.call(broker, request)).ok()?)
}

fn queue_request(code: RequestCode, topic: &str, group: &str) -> Request {
    Request::request(code).field("topic", topic).field("queueId", "0").field("consumerGroup", group)
}

fn offset_of(response: &Request) -> Option<i64> {
    response.fields.iter().find(|(name, _)| name == "offset")?.1.parse().ok()
}
