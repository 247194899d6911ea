//! Clients that change everything but plain messages, and check at the end what the group kept.
//!
//! No client overwrites a value that a failover may have lost, so one check at the end finds every loss.

mod deferred;
mod link;
mod pops;
mod tables;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use self::link::Link;
use super::verify::problem;

/// The topics that the clients need, with one queue each.
pub const TOPICS: [&str; 2] = [deferred::TOPIC, pops::TOPIC];
/// Between two steps of a client.
const STEP_INTERVAL: Duration = Duration::from_millis(20);
/// How long a healthy group has for the messages that are still due at the end.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
/// The documented window of batched state, with a margin for a busy machine.
const BATCH_WINDOW: Duration = Duration::from_secs(1);

trait Client: Send {
    /// Makes a change, and records the response.
    fn step(&mut self, link: &mut Link);

    /// Waits for what is still due.
    fn drain(&mut self, _: &mut Link) {}

    /// Compares the master's state with the recorded responses.
    fn verify(&self, link: &mut Link, windows: &LossWindows, counts: &mut StateCounts);
}

/// The periods in which batched state may be lost. A planned handover has none.
#[derive(Default)]
pub struct LossWindows(Vec<Range<Instant>>);

impl LossWindows {
    /// Adds a period in which the master was down, or could not reach its replicas.
    pub fn add(&mut self, outage: Range<Instant>) {
        self.0.push(outage.start - BATCH_WINDOW..outage.end);
    }

    fn overlap(&self, period: &Range<Instant>) -> bool {
        self.0.iter().any(|window| window.start <= period.end && period.start <= window.end)
    }
}

/// The results.
#[derive(Default)]
pub struct StateCounts {
    /// Acknowledged changes by kind.
    acked: Vec<(&'static str, usize)>,
    /// Batched changes that were lost within a window.
    lost_in_window: u64,
    /// By kind.
    violations: BTreeMap<&'static str, u64>,
}

impl StateCounts {
    /// Whether there is no violation, and each kind was checked.
    pub fn is_good(&self) -> bool {
        self.violations.is_empty() && self.acked.iter().all(|(_, count)| *count > 0)
    }

    fn violation(&mut self, kind: &'static str, what: String) {
        problem(self.violations.entry(kind).or_default(), || what);
    }
}

impl fmt::Display for StateCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.acked.iter().try_for_each(|(kind, count)| write!(f, "{kind}={count} "))?;
        write!(f, "lostInWindow={} violations={:?}", self.lost_in_window, self.violations)
    }
}

/// The running clients.
pub struct StateLoad {
    machines: usize,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Box<dyn Client>>>,
}

impl StateLoad {
    /// Starts a thread for each client.
    pub fn start(machines: usize) -> StateLoad {
        let stop = Arc::new(AtomicBool::new(false));
        let clients: [Box<dyn Client>; 3] =
            [Box::<tables::Admin>::default(), Box::<deferred::Producer>::default(), Box::<pops::Consumer>::default()];
        let threads = clients.into_iter().enumerate().map(|(number, mut client)| {
            let stop = stop.clone();
            std::thread::spawn(move || {
                let mut link = Link::new(machines, number);
                while !stop.load(Ordering::Relaxed) {
                    client.step(&mut link);
                    std::thread::sleep(STEP_INTERVAL);
                }
                client.drain(&mut link);
                client
            })
        });
        StateLoad { machines, threads: threads.collect(), stop }
    }

    /// Stops the clients, and checks the master.
    ///
    /// # Panics
    /// A client panicked, or the master does not respond.
    pub fn verify(self, master: &str, windows: &LossWindows) -> StateCounts {
        self.stop.store(true, Ordering::Relaxed);
        let mut counts = StateCounts::default();
        for thread in self.threads {
            let client = thread.join().expect("a client ends");
            client.verify(&mut Link::to(master, self.machines), windows, &mut counts);
        }
        counts
    }
}
