//! New consumers of the newest client in a container with one CPU, where that client has one callback thread.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use compat_tests::harness::ServerKind;
use remoting::RequestCode;
use test_cluster::requests::{create_group, create_topic, message};
use test_cluster::{Cluster, Relay};
use test_support::eventually;

use super::member::{Client, Cpus, Journal, Member, REQUESTS_FILE};
use super::servers::{self, FIRST_BROKERS};
use super::{POLL_INTERVAL, log_directory};

const TOPIC: &str = "T";
/// A blocked client stands still for 5 s for each queue, which is far longer than [`STALL_TIMEOUT`].
const QUEUES_PER_BROKER: i32 = 32;
/// A consumer may wait for its next heartbeat, which it sends every 30 s.
const STALL_TIMEOUT: Duration = Duration::from_secs(100);

/// One process behind a relay, and two masters that have one old message each.
struct Application {
    member: Member,
    journal: Journal,
    directory: PathBuf,
    _relay: Relay,
    cluster: Cluster,
}

impl Application {
    async fn start(name: &str, client: Client, queues_per_broker: i32) -> Application {
        client.build();
        let builder = servers::builder(ServerKind::FerroMq).masters(FIRST_BROKERS.len());
        let cluster = builder.keys("enablePropertyFilter=true\naccessMessageInMemoryMaxRatio=0").start().await;
        cluster.create_topic(create_topic(TOPIC, queues_per_broker), FIRST_BROKERS).await;
        let directory = log_directory(&format!("one-cpu-{name}-{}", client.name()), ServerKind::FerroMq);
        let journal = Journal::create(&directory);
        let relay = Relay::new("app", &directory.join(REQUESTS_FILE));
        let name_server = relay.relay_cluster(cluster.name_server_addr(), &FIRST_BROKERS.map(|it| cluster.addr(it)));
        let member = Member::spawn("app", client, Cpus::One, name_server, TOPIC, &directory);
        let application = Application { member, journal, directory, _relay: relay, cluster };
        application.send("old").await;
        application
    }

    async fn send(&self, name: &str) {
        for broker in FIRST_BROKERS {
            self.cluster.client(broker).ok(message(TOPIC, 0, "digit=1;", &format!("{name}-{broker}"))).await;
        }
    }

    async fn share(&self, group: &str) {
        for broker in FIRST_BROKERS {
            self.cluster.client(broker).ok(create_group(group, r#","attributes":{"+consume.mode":"SHARED"}"#)).await;
        }
    }

    /// Waits until a group has consumed a message of each master. It sends new ones meanwhile if `name` is not `old`.
    async fn consume(&mut self, group: &str, name: &str) {
        let start = Instant::now();
        let mut bodies = BTreeSet::new();
        while bodies.len() < FIRST_BROKERS.len() {
            assert!(start.elapsed() < STALL_TIMEOUT, "{group} has only {bodies:?}; see {}", self.directory.display());
            self.member.assert_running();
            if name != "old" {
                self.send(name).await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            while let Some(entry) = self.journal.next_entry() {
                if entry.word == "CONSUMED" && entry.group == group && entry.text.starts_with(name) {
                    bodies.insert(entry.text);
                }
            }
        }
        println!("{} {group} had a message of each master after {:.1?}.", self.member.name, start.elapsed());
    }

    /// Waits for two rounds of new messages, because the first one may go to pulls that have waited since before a change.
    async fn consume_twice(&mut self, group: &str) {
        self.consume(group, "first").await;
        self.consume(group, "second").await;
    }

    /// Returns whether a broker has sent request 307.
    fn was_asked(&self) -> bool {
        let requests = std::fs::read_to_string(self.directory.join(REQUESTS_FILE)).unwrap();
        requests.contains(&RequestCode::GET_CONSUMER_RUNNING_INFO.to_string())
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_sql92_consumer_that_omits_a_heartbeat_is_asked_only_if_that_cannot_block_it() {
    for (client, is_asked) in [(Client::V5_5, false), (Client::V4_9, true)] {
        let mut application = Application::start("sql92", client, QUEUES_PER_BROKER).await;
        application.member.command(&["start", "G", "JavaPushWithoutHeartbeat", "first", "SQL92", "digit < 4", "*"]);
        application.consume("G", "old").await;
        assert_eq!(application.was_asked(), is_asked, "{client:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn new_shared_groups_read_two_masters() {
    let mut application = Application::start("shared", Client::V5_5, QUEUES_PER_BROKER).await;
    let cases = [
        ("First", "JavaPush", "first", "old"),
        ("Last", "JavaPush", "last", "new"),
        ("Time", "JavaPush", "1000", "old"),
        ("Orderly", "JavaOrderly", "first", "old"),
    ];
    for (group, consumer, position, messages) in cases {
        application.share(group).await;
        application.member.command(&["start", group, consumer, position, "TAG", "*", "*"]);
        application.consume(group, messages).await;
    }
    assert!(application.was_asked());
}

/// The consumer has no offsets of its empty queues until its first long polls have ended.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_group_can_be_shared_just_after_its_start() {
    let mut application = Application::start("late", Client::V5_5, QUEUES_PER_BROKER).await;
    application.member.command(&["start", "G", "JavaPush", "first", "TAG", "*", "*"]);
    application.consume("G", "old").await;
    application.share("G").await;
    // The member keeps its ordinary queues until the broker may ask it.
    application.consume("G", "early").await;
    eventually(async || application.was_asked()).await;
    application.consume_twice("G").await;
}

/// The restarted broker does not know that the consumer has no offset of an empty queue, so its first request blocks it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_blocked_consumer_recovers() {
    let mut application = Application::start("blocked", Client::V5_5, 2).await;
    application.member.command(&["start", "G", "JavaPush", "first", "TAG", "*", "*"]);
    application.consume("G", "old").await;
    application.share("G").await;
    application.cluster.broker(0).stop().await;
    servers::start_brokers(&mut application.cluster, &[0]).await;
    application.consume_twice("G").await;
}
