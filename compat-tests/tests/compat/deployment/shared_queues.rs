//! Compares real push consumers on shared queues with the same consumers on the Java broker.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use compat_tests::harness::ServerKind;
use rustix::process::Signal;
use test_cluster::Cluster;
use test_cluster::requests::{create_group, create_topic, message};
use test_support::LoggedProcess;
use tokio::time::sleep;

use super::member::{Client, Cpus, Journal, Member};
use super::servers::{self, FIRST_BROKERS};
use super::{POLL_INTERVAL, log_directory, on_each_implementation, report};

const CLIENTS: [Client; 3] = [Client::V5_5, Client::V4_9, Client::V5_5];
const QUEUES: usize = 8;
/// The default of `consume.inflight`.
const MAX_IN_FLIGHT: usize = 32;
/// On Java, the messages of a stuck member would wait for much longer.
const OBSERVATION_TIME: Duration = Duration::from_secs(15);
const SHORT_PAUSE: Duration = Duration::from_secs(2);

/// Three application processes on two masters. Each case has a topic and a group of the same name.
struct Application {
    kind: ServerKind,
    cluster: Cluster,
    processes: Vec<Member>,
    journal: Journal,
    /// The time at which each body was sent.
    sent: BTreeMap<String, Instant>,
    /// The times at which each body was consumed.
    consumed: BTreeMap<String, Vec<Instant>>,
    /// The workers that have consumed a message.
    active_workers: BTreeSet<String>,
    /// The word and the worker of the other entries.
    milestones: BTreeSet<[String; 2]>,
}

struct Results {
    duplicates: usize,
    /// How many messages have waited for more than [`SHORT_PAUSE`], and how many were sent.
    delayed_by_freeze: (usize, usize),
    waiting_for_hang: (usize, usize),
    speedup: f64,
}

#[test]
#[ignore = "slow"]
fn a_stuck_member_delays_only_the_messages_that_it_holds() {
    for client in CLIENTS {
        client.build();
    }
    let results = on_each_implementation(async |kind| {
        let mut application = Application::start(kind, log_directory("shared-queues", kind)).await;
        Results {
            duplicates: application.rolling_restart().await,
            speedup: application.more_members_than_queues().await,
            delayed_by_freeze: application.freeze().await,
            waiting_for_hang: application.hang().await,
        }
    });
    let row = |title: &str, cell: &dyn Fn(&(ServerKind, Results)) -> String| {
        Vec::from_iter([title.to_owned()].into_iter().chain(results.iter().map(cell)))
    };
    let share = |(part, all): (usize, usize)| format!("{part} of {all}");
    let rows = [
        row("", &|(kind, _)| format!("{kind:?}")),
        row("duplicates in a rolling restart", &|(_, it)| it.duplicates.to_string()),
        row("a process freezes: messages that wait over 2 s", &|(_, it)| share(it.delayed_by_freeze)),
        row("the listeners of a process hang: messages that wait", &|(_, it)| share(it.waiting_for_hang)),
        row("throughput of eight members on two queues over that of two", &|(_, it)| format!("{:.1}", it.speedup)),
    ];
    println!("{}", report::table(&rows));
    for (_, results) in results.iter().filter(|(kind, _)| *kind == ServerKind::FerroMq) {
        assert_eq!(results.duplicates, 0);
        assert!(results.waiting_for_hang.0 <= QUEUES * MAX_IN_FLIGHT);
    }
}

/// The cases.
impl Application {
    async fn rolling_restart(&mut self) -> usize {
        const LISTENER_DURATION: Duration = Duration::from_millis(800);
        self.start_case("Restart", LISTENER_DURATION).await;
        for process in 0..CLIENTS.len() {
            let restart = format!("Restart-new-{process}");
            self.processes[process].command(&["stop", &format!("Restart-{process}")]);
            while !self.milestones.contains(&["STOPPED".to_owned(), format!("Restart-{process}")]) {
                self.send_for("Restart", Duration::from_secs(1), 1).await;
            }
            self.start_worker(process, &restart, "Restart", LISTENER_DURATION);
            self.send_until_active("Restart", &[restart]).await;
        }
        self.wait("all messages", |it| it.waiting("Restart") == 0).await;
        // A message that was not acknowledged returns within this time.
        self.send_for("Restart", Duration::from_secs(8), 1).await;
        (0..CLIENTS.len()).for_each(|at| self.processes[at].command(&["stop", &format!("Restart-new-{at}")]));
        self.consumed.iter().filter(|(body, _)| body.starts_with("Restart")).map(|(_, times)| times.len() - 1).sum()
    }

    async fn more_members_than_queues(&mut self) -> f64 {
        const LISTENER_DURATION: Duration = Duration::from_millis(400);
        const MEASUREMENT_DURATION: Duration = Duration::from_secs(10);
        self.create("Slow", FIRST_BROKERS.len()).await;
        for number in 0..4000 {
            self.send("Slow", number % FIRST_BROKERS.len()).await;
        }
        let mut counts = Vec::new();
        for workers in [0..2, 2..8] {
            for worker in workers {
                let id = format!("Slow-{worker}");
                self.start_worker(worker % CLIENTS.len(), &id, "Slow", LISTENER_DURATION);
                self.wait("a start", |it| it.milestones.contains(&["STARTED".to_owned(), id.clone()])).await;
            }
            // The rebalances end meanwhile.
            sleep(SHORT_PAUSE).await;
            self.read_journal();
            let before = self.waiting("Slow");
            sleep(MEASUREMENT_DURATION).await;
            self.read_journal();
            counts.push((before - self.waiting("Slow")) as f64);
        }
        (0..8).for_each(|worker| self.processes[worker % CLIENTS.len()].command(&["stop", &format!("Slow-{worker}")]));
        counts[1] / counts[0]
    }

    async fn freeze(&mut self) -> (usize, usize) {
        self.start_case("Freeze", Duration::ZERO).await;
        self.wait("the first messages", |it| it.waiting("Freeze") == 0).await;
        let frozen_at = Instant::now();
        self.processes[0].process.signal(Signal::STOP);
        self.send_for("Freeze", OBSERVATION_TIME, 4).await;
        sleep(SHORT_PAUSE).await;
        self.processes[0].process.signal(Signal::CONT);
        self.wait("the delayed messages", |it| it.waiting("Freeze") == 0).await;
        let waits =
            self.sent.iter().filter(|(_, sent)| **sent > frozen_at).map(|(body, at)| self.consumed[body][0] - *at);
        (waits.clone().filter(|wait| *wait > SHORT_PAUSE).count(), waits.count())
    }

    async fn hang(&mut self) -> (usize, usize) {
        const MESSAGES: usize = 4000;
        self.start_case("Hang", Duration::ZERO).await;
        self.wait("the first messages", |it| it.waiting("Hang") == 0).await;
        self.processes[0].command(&["hang"]);
        self.wait("the hang", |it| it.milestones.contains(&["HANGING".to_owned(), "-".to_owned()])).await;
        for number in 0..MESSAGES {
            self.send("Hang", number % QUEUES).await;
        }
        if self.kind == ServerKind::FerroMq {
            self.wait("the messages that nobody holds", |it| it.waiting("Hang") <= QUEUES * MAX_IN_FLIGHT).await;
        }
        sleep(OBSERVATION_TIME).await;
        self.read_journal();
        (self.waiting("Hang"), MESSAGES)
    }
}

impl Application {
    async fn start(kind: ServerKind, directory: PathBuf) -> Application {
        let cluster = servers::builder(kind).masters(FIRST_BROKERS.len()).start().await;
        cluster.create_topic(create_topic("WarmUp", 1), FIRST_BROKERS).await;
        let journal = Journal::create(&directory);
        let spawn = |(number, client)| {
            Member::spawn(&format!("app{number}"), client, Cpus::All, cluster.name_server_addr(), "WarmUp", &directory)
        };
        let processes = CLIENTS.into_iter().enumerate().map(spawn).collect();
        let (sent, consumed, active_workers, milestones) = Default::default();
        Application { kind, cluster, processes, journal, sent, consumed, active_workers, milestones }
    }

    async fn create(&self, name: &str, queues: usize) {
        let queues_per_broker = i32::try_from(queues / FIRST_BROKERS.len()).unwrap();
        self.cluster.create_topic(create_topic(name, queues_per_broker), FIRST_BROKERS).await;
        // A client looks up the route of a new retry topic only every 30 s.
        self.cluster.create_topic(create_topic(&format!("%RETRY%{name}"), 1), FIRST_BROKERS).await;
        let mode = if self.kind == ServerKind::FerroMq { r#","attributes":{"+consume.mode":"SHARED"}"# } else { "" };
        for broker in FIRST_BROKERS {
            self.cluster.client(broker).ok(create_group(name, mode)).await;
        }
    }

    /// Starts a worker in each process, and waits until all of them consume.
    async fn start_case(&mut self, name: &str, listener: Duration) {
        self.create(name, QUEUES).await;
        let workers = Vec::from_iter((0..CLIENTS.len()).map(|process| format!("{name}-{process}")));
        for (process, id) in workers.iter().enumerate() {
            self.start_worker(process, id, name, listener);
            self.wait("a start", |it| it.milestones.contains(&["STARTED".to_owned(), id.clone()])).await;
        }
        self.send_until_active(name, &workers).await;
    }

    fn start_worker(&mut self, process: usize, id: &str, name: &str, listener: Duration) {
        self.processes[process].command(&["worker", id, name, name, &listener.as_millis().to_string()]);
    }

    async fn send(&mut self, topic: &str, queue: usize) {
        let body = format!("{topic}-{}", self.sent.len());
        let broker = self.cluster.client(queue % FIRST_BROKERS.len());
        let request = message(topic, i32::try_from(queue / FIRST_BROKERS.len()).unwrap(), "", &body);
        self.sent.insert(body, Instant::now());
        // A busy Java broker rejects some sends.
        while broker.call(request.clone()).await.code != 0 {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Sends `rate` messages per second to each queue.
    async fn send_for(&mut self, topic: &str, duration: Duration, rate: u32) {
        let start = Instant::now();
        while start.elapsed() < duration {
            for queue in 0..QUEUES {
                self.send(topic, queue).await;
                sleep(Duration::from_secs(1) / rate / QUEUES as u32).await;
            }
            self.read_journal();
        }
    }

    async fn send_until_active(&mut self, topic: &str, workers: &[String]) {
        let start = Instant::now();
        while !workers.iter().all(|worker| self.active_workers.contains(worker)) {
            assert!(start.elapsed() < LoggedProcess::TIMEOUT, "{:?}: one of {workers:?} gets nothing", self.kind);
            self.send_for(topic, Duration::from_secs(1), 1).await;
        }
    }

    /// Returns the number of a topic's messages that nobody has consumed.
    fn waiting(&self, topic: &str) -> usize {
        self.sent.keys().filter(|body| body.starts_with(topic) && !self.consumed.contains_key(*body)).count()
    }

    async fn wait(&mut self, what: &str, condition: impl Fn(&Application) -> bool) {
        let start = Instant::now();
        while !condition(self) {
            assert!(start.elapsed() < LoggedProcess::TIMEOUT, "{:?}: timeout waiting for {what}", self.kind);
            sleep(POLL_INTERVAL).await;
            self.read_journal();
        }
    }

    fn read_journal(&mut self) {
        while let Some(entry) = self.journal.next_entry() {
            if entry.word == "CONSUMED" {
                self.consumed.entry(entry.text).or_default().push(entry.time);
                self.active_workers.insert(entry.group);
            } else {
                self.milestones.insert([entry.word, entry.group]);
            }
        }
    }
}
