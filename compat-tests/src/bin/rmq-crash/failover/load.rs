//! Producers that follow the master, and record the answers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use compat_tests::harness::until;
use remoting::{Command, RequestCode};

use super::group::route;
use crate::connection::Connection;

/// The topic of all messages. The producer `n` has the queue `n`.
pub const TOPIC: &str = "Failover";
/// Between two messages of a producer.
const PACE: Duration = Duration::from_millis(5);
/// As the clients' `sendMsgTimeout`.
pub const SEND_LIMIT: Duration = Duration::from_secs(3);
/// Between two questions for the route.
pub const ROUTE_PACE: Duration = Duration::from_millis(100);
/// Codes after which a message is in the log of the master, and perhaps nowhere else: FLUSH_DISK_TIMEOUT,
/// SLAVE_NOT_AVAILABLE and FLUSH_SLAVE_TIMEOUT.
const PERHAPS: [i32; 3] = [10, 11, 12];
/// The remark of a slave that has passed a message on and got no answer.
const PASSED_ON: &str = "the master may have stored the message";

/// What a producer knows of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It was acknowledged with this queue offset.
    Acked(i64),
    /// It was refused.
    Refused,
    /// There was no answer, or one that leaves it open.
    Unknown,
}

/// The producers.
pub struct Load {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<Vec<Outcome>>>,
}

struct Shared {
    machines: usize,
    begun: Instant,
    stop: AtomicBool,
    /// When the last send began that was acknowledged, in milliseconds since `begun`.
    accepted: AtomicU64,
}

impl Load {
    /// Starts producers. Each prefers another name server.
    pub fn start(machines: usize, producers: usize) -> Load {
        let shared = Arc::new(Shared {
            machines,
            begun: Instant::now(),
            stop: AtomicBool::new(false),
            accepted: AtomicU64::new(0),
        });
        let threads = (0..producers).map(|producer| {
            let shared = shared.clone();
            std::thread::spawn(move || shared.produce(producer))
        });
        Load { threads: threads.collect(), shared }
    }

    /// Waits until a message is acknowledged whose send begins after this call.
    ///
    /// # Panics
    /// The group takes no message for minutes.
    pub fn wait_until_writable(&self) {
        let now = self.shared.begun.elapsed().as_millis() as u64;
        until("the group takes messages", || self.shared.accepted.load(Ordering::Relaxed) > now);
    }

    /// Stops the producers. Returns the outcome of each message, by producer.
    ///
    /// # Panics
    /// A producer panicked.
    pub fn stop(self) -> Vec<Vec<Outcome>> {
        self.shared.stop.store(true, Ordering::Relaxed);
        self.threads.into_iter().map(|thread| thread.join().expect("a producer ends")).collect()
    }
}

impl Shared {
    fn produce(&self, producer: usize) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        let mut master = None;
        while !self.stop.load(Ordering::Relaxed) {
            let Some(connection) = &mut master else {
                let found = route(TOPIC, self.machines, producer);
                master = found.and_then(|address| Connection::open_within(&address, SEND_LIMIT).ok());
                if master.is_none() {
                    std::thread::sleep(ROUTE_PACE);
                }
                continue;
            };
            let begun = self.begun.elapsed().as_millis() as u64;
            let outcome = match connection.call(send(producer, outcomes.len())) {
                Ok(answer) => match (answer.code, answer.get("queueOffset").and_then(|offset| offset.parse().ok())) {
                    (0, Some(offset)) => Outcome::Acked(offset),
                    (code, _) if PERHAPS.contains(&code) => Outcome::Unknown,
                    _ if answer.remark.is_some_and(|remark| remark.starts_with(PASSED_ON)) => Outcome::Unknown,
                    _ => Outcome::Refused,
                },
                Err(_) => Outcome::Unknown,
            };
            if let Outcome::Acked(_) = outcome {
                self.accepted.fetch_max(begun, Ordering::Relaxed);
                std::thread::sleep(PACE);
            } else {
                master = None;
                std::thread::sleep(ROUTE_PACE);
            }
            outcomes.push(outcome);
        }
        outcomes
    }
}

/// The body of a producer's message.
pub fn body(producer: usize, number: usize) -> String {
    format!("{producer}-{number}")
}

fn send(producer: usize, number: usize) -> Command {
    let body = body(producer, number);
    let fields = [
        ("a", "failover_producers".to_owned()),
        ("b", TOPIC.to_owned()),
        ("c", "TBW102".to_owned()),
        ("d", "8".to_owned()),
        ("e", producer.to_string()),
        ("f", "0".to_owned()),
        ("g", "1700000000000".to_owned()),
        ("h", "0".to_owned()),
        ("i", format!("UNIQ_KEY\u{1}{body}\u{2}WAIT\u{1}true\u{2}")),
        ("j", "0".to_owned()),
        ("k", "false".to_owned()),
        ("l", "16".to_owned()),
        ("m", "false".to_owned()),
    ];
    let request = Command::request(RequestCode::SEND_MESSAGE_V2);
    fields.iter().fold(request, |request, (name, value)| request.field(name, value)).body(body.into_bytes())
}
