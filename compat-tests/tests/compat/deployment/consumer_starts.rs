//! Measures how long new push consumers wait for their first messages.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

use compat_tests::harness::ServerKind;
use remoting::ResponseCode;
use test_cluster::requests::{create_topic, message};
use test_cluster::{Cluster, Relay};
use test_support::LoggedProcess;

use super::member::{Client, Cpus, Journal, Member, REQUESTS_FILE};
use super::servers::{self, FIRST_BROKERS};
use super::{POLL_INTERVAL, log_directory, on_each_implementation, report};

const TOPIC: &str = "Starts";
const CLIENTS: [Client; 2] = [Client::V4_9, Client::V5_5];
const FILTERS: [(&str, &str); 2] = [("TAG", "A || B"), ("SQL92", "digit < 4")];
const STARTS_PER_CLIENT: usize = 200;
const CONCURRENT_STARTS: usize = 8;
/// A pull can overtake a heartbeat that is on its way. The client repeats a rejected pull every 3 s, so more rejections
/// than these mean that it waits for its next periodic heartbeat.
const MAX_REJECTED_PULLS: usize = 2 * FIRST_BROKERS.len();
const REJECTIONS: [ResponseCode; 2] = [ResponseCode::SUBSCRIPTION_NOT_EXIST, ResponseCode::SUBSCRIPTION_NOT_LATEST];

struct ConsumerStart {
    client: Client,
    filter_type: &'static str,
    /// The time from the consumer's creation until it had a message of each master.
    wait: Duration,
    rejected_pulls: usize,
}

impl ConsumerStart {
    fn has_waited_for_heartbeat(&self) -> bool {
        self.rejected_pulls > MAX_REJECTED_PULLS
    }
}

#[test]
#[ignore = "slow"]
fn no_new_consumer_waits_for_a_heartbeat() {
    for client in CLIENTS {
        client.build();
    }
    let results = on_each_implementation(measure);
    let header = "client,filter,server,starts,median,90 %,99 %,longest,over 5 s,rejected pulls,waited for a heartbeat";
    let mut rows = vec![Vec::from_iter(header.split(',').map(str::to_owned))];
    for client in CLIENTS {
        for (filter_type, _) in FILTERS {
            for (kind, starts) in &results {
                let starts = starts.iter().filter(|start| start.client == client && start.filter_type == filter_type);
                let names = vec![client.name().to_owned(), filter_type.to_owned(), format!("{kind:?}")];
                rows.push([names, distribution(starts.collect())].concat());
            }
        }
    }
    println!("The time until a new consumer has a message of each master.\n\n{}", report::table(&rows));
    for (_, starts) in results.iter().filter(|(kind, _)| *kind == ServerKind::FerroMq) {
        // The newer client is not asked for its SQL92 expression, because that could block it.
        let served = starts.iter().filter(|start| start.client == Client::V4_9 || start.filter_type == "TAG");
        assert_eq!(served.filter(|start| start.has_waited_for_heartbeat()).count(), 0);
    }
}

fn distribution(mut starts: Vec<&ConsumerStart>) -> Vec<String> {
    starts.sort_by_key(|start| start.wait);
    let percentile = |percent: usize| starts[(starts.len() * percent).div_ceil(100) - 1].wait.as_secs_f64();
    let count = |condition: fn(&ConsumerStart) -> bool| starts.iter().filter(|it| condition(it)).count().to_string();
    let mut cells = vec![starts.len().to_string()];
    cells.extend([50, 90, 99, 100].map(|percent| format!("{:.1} s", percentile(percent))));
    cells.push(count(|start| start.wait > report::MAX_UNEXPLAINED_PAUSE));
    cells.push(count(|start| start.rejected_pulls > 0));
    cells.push(count(ConsumerStart::has_waited_for_heartbeat));
    cells
}

async fn measure(kind: ServerKind) -> Vec<ConsumerStart> {
    let builder = servers::builder(kind).masters(FIRST_BROKERS.len()).key("enablePropertyFilter", true);
    let cluster = builder.start().await;
    cluster.create_topic(create_topic(TOPIC, 1), FIRST_BROKERS).await;
    for broker in FIRST_BROKERS {
        cluster.client(broker).ok(message(TOPIC, 0, "TAGS=A;digit=1;", &broker.to_string())).await;
    }
    let mut starts = Vec::new();
    for client in CLIENTS {
        starts.extend(
            start_consumers(&cluster, client, &log_directory(&format!("starts-{}", client.name()), kind)).await,
        );
    }
    starts
}

/// Starts each consumer in a new group and with connections of its own.
async fn start_consumers(cluster: &Cluster, client: Client, directory: &Path) -> Vec<ConsumerStart> {
    let mut journal = Journal::create(directory);
    let relay = Relay::new("app", &directory.join(REQUESTS_FILE));
    let name_server = relay.relay_cluster(cluster.name_server_addr(), &FIRST_BROKERS.map(|it| cluster.addr(it)));
    let mut member = Member::spawn("app", client, Cpus::All, name_server, TOPIC, directory);
    let filter = |number: usize| FILTERS[number % FILTERS.len()];
    let mut unstarted = 0..STARTS_PER_CLIENT;
    let mut start_next = |member: &mut Member| {
        if let Some(number) = unstarted.next() {
            let (filter_type, expression) = filter(number);
            member.command(&["start", &group(client, number), "JavaPush", "first", filter_type, expression, "*"]);
        }
    };
    let mut running = BTreeMap::<String, Progress>::new();
    let mut waits = BTreeMap::new();
    let mut last_entry_at = Instant::now();
    while waits.len() < STARTS_PER_CLIENT {
        let Some(entry) = journal.next_entry() else {
            member.assert_running();
            assert!(last_entry_at.elapsed() < LoggedProcess::TIMEOUT, "{:?} get no message", running.keys());
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        };
        last_entry_at = entry.time;
        match (entry.word.as_str(), running.get_mut(&entry.group)) {
            ("READY", _) => (0..CONCURRENT_STARTS).for_each(|_| start_next(&mut member)),
            ("STARTING", _) => _ = running.insert(entry.group.clone(), Progress::new(entry.time)),
            ("STARTED", Some(progress)) => progress.is_started = true,
            ("CONSUMED", Some(progress)) if !progress.bodies.contains(&entry.text) => {
                progress.bodies.insert(entry.text);
                progress.wait = entry.time.saturating_duration_since(progress.created_at);
            }
            _ => {}
        }
        if let Some(wait) = running.get(&entry.group).and_then(Progress::result) {
            running.remove(&entry.group);
            member.command(&["stop", &entry.group]);
            waits.insert(entry.group, wait);
            start_next(&mut member);
        }
    }
    let requests = std::fs::read_to_string(directory.join(REQUESTS_FILE)).unwrap();
    let is_rejection = |line: &&str| REJECTIONS.iter().any(|code| line.ends_with(&format!("-> code {}", code.0)));
    let rejections = Vec::from_iter(requests.lines().filter(is_rejection));
    let result = |number| {
        let group = group(client, number);
        let is_own = |line: &&&str| line.contains(&group) && line.contains(&format!("topic={TOPIC} "));
        let rejected_pulls = rejections.iter().filter(is_own).count();
        ConsumerStart { client, filter_type: filter(number).0, wait: waits[&group], rejected_pulls }
    };
    (0..STARTS_PER_CLIENT).map(result).collect()
}

fn group(client: Client, number: usize) -> String {
    format!("{client:?}_{number:03}")
}

/// A consumer that is being measured.
struct Progress {
    created_at: Instant,
    /// Whether its `start` has returned, which can be after its first message.
    is_started: bool,
    /// Each master has one message.
    bodies: BTreeSet<String>,
    wait: Duration,
}

impl Progress {
    fn new(created_at: Instant) -> Progress {
        Progress { created_at, is_started: false, bodies: BTreeSet::new(), wait: Duration::ZERO }
    }

    fn result(&self) -> Option<Duration> {
        (self.is_started && self.bodies.len() == FIRST_BROKERS.len()).then_some(self.wait)
    }
}
