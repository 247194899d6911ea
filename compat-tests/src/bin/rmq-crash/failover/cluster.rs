//! The machines in their network, under load.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use compat_tests::harness::until;

use super::fault::Fault;
use super::group;
use super::load::Load;
use super::machine::{Machine, brokers};
use super::network::Network;
use super::verify::{self, FailoverResults};

/// The number of machines.
pub const MACHINES: usize = 3;
/// The documented window of batched state, with a margin for a busy machine.
const BATCH_WINDOW: Duration = Duration::from_secs(1);
const SETTINGS: [(&str, &str); 8] = [
    // Nothing acknowledged may be lost with these.
    ("allAckInSyncStateSet", "true"),
    ("minInSyncReplicas", "2"),
    ("flushDiskType", "ASYNC_FLUSH"),
    // The broker keeps users, although it authenticates nobody.
    (
        "authenticationMetadataProvider",
        "org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider",
    ),
    ("transactionCheckInterval", "1000"),
    ("transactionTimeOut", "1000"),
    ("transactionCheckMax", "1000000"),
    ("shutdownWaitTimeSeconds", "1"),
];

/// A running group with its clients.
pub struct Cluster {
    load: Load,
    machines: Vec<Machine>,
    network: Network,
}

impl Cluster {
    /// Starts the servers and the clients.
    pub fn start(network: Network, seed: u64) -> Cluster {
        let mut machines: Vec<_> = (0..MACHINES).map(|number| Machine::new(number, MACHINES, &SETTINGS)).collect();
        machines.iter_mut().for_each(|machine| machine.start(&network));
        let master = wait_until_in_sync(&mut machines);
        Cluster { load: Load::start(&brokers(MACHINES)[master], seed), machines, network }
    }

    /// Returns a machine.
    pub fn machine(&self, machine: usize) -> &Machine {
        &self.machines[machine]
    }

    /// Elects the broker of a machine.
    pub fn elect(&self, machine: usize) {
        println!("  {} machine {machine}: elected", time_of_day());
        group::elect(&brokers(MACHINES)[machine], MACHINES);
    }

    /// Allows the loss of the batched state that is acknowledged from shortly before now on.
    pub fn open_loss_window(&self) {
        self.load.workload.checker().loss_windows.open(Instant::now() - BATCH_WINDOW);
    }

    /// Requires again that batched state is kept.
    pub fn close_loss_window(&self) {
        self.load.workload.checker().loss_windows.close(Instant::now());
    }

    /// Begins a fault of a machine.
    pub fn fail(&mut self, machine: usize, fault: Fault) {
        println!("  {} machine {machine}: {fault:?}", time_of_day());
        fault.begin(machine, &mut self.machines[machine], &self.network);
    }

    /// Ends a fault of a machine.
    pub fn repair(&mut self, machine: usize, fault: Fault) {
        println!("  {} machine {machine}: repaired", time_of_day());
        fault.end(machine, &mut self.machines[machine], &self.network);
    }

    /// Waits until a new message is acknowledged.
    pub fn wait_until_writable(&self) {
        self.load.wait_until_writable();
    }

    /// Waits until the group takes messages and all brokers are in sync. Returns the master's machine.
    pub fn wait_until_whole(&mut self) -> usize {
        self.wait_until_writable();
        wait_until_in_sync(&mut self.machines)
    }

    /// Stops everything, and compares what the brokers have with what the clients know.
    pub fn verify(mut self) -> FailoverResults {
        let master = self.wait_until_whole();
        let mut results = crate::block_on(verify::master(&brokers(MACHINES)[master], self.load));
        self.machines.iter_mut().for_each(Machine::stop_broker);
        for pair in self.machines.windows(2) {
            verify::logs(&mut results.messages, &pair[0].store(), &pair[1].store());
        }
        results
    }
}

/// Returns the master's machine when all brokers are in sync.
fn wait_until_in_sync(machines: &mut [Machine]) -> usize {
    let mut master = None;
    until("all brokers are in sync", || {
        if let Some(ended) = machines.iter_mut().find_map(Machine::ended) {
            panic!("a server has ended by itself: {ended}");
        }
        let group = group::group(MACHINES).filter(|group| group.in_sync.len() == MACHINES);
        master = group.and_then(|group| brokers(MACHINES).iter().position(|broker| *broker == group.master));
        master.is_some()
    });
    master.expect("until has seen it")
}

/// Returns the time in UTC, by which a step is found in the servers' logs.
fn time_of_day() -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let seconds = now.as_secs();
    format!("{:02}:{:02}:{:02}.{:03}", seconds / 3600 % 24, seconds / 60 % 60, seconds % 60, now.subsec_millis())
}
