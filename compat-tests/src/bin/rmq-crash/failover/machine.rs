//! A machine with a name server, which has a controller in it, and a broker.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use compat_tests::harness::process::Process;
use compat_tests::harness::{Scratch, binaries};
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::process::Signal;
use test_support::LoopDevice;
use test_support::injection::{CLOCK_OFFSET_VARIABLE, DISK_DELAY_VARIABLE};

use super::network::{Network, address};

/// The number of machines.
pub(crate) const MACHINE_COUNT: usize = 3;
/// The address of the load balancer, which runs beside the clients.
pub(crate) const GROUP_ADDRESS: &str = "10.77.0.1:10911";
pub(crate) const METRICS_PORT: u16 = 5557;
/// The group's name.
pub(crate) const BROKER_NAME: &str = "broker-a";
const NAMESRV: u16 = 9876;
const CONTROLLER: u16 = 9878;
const BROKER: u16 = 10911;
const STOP_LIMIT: Duration = Duration::from_secs(60);
const DISK_BYTES: u64 = 8 << 30;
const FILLER_FILE: &str = "filler";
const SYNC_CALLS: &str = "fsync,fdatasync,msync,syncfs";

/// The servers of one machine.
pub(crate) struct Machine {
    number: usize,
    /// The `strace` processes that delay the syncs of the servers.
    tracers: Vec<Process>,
    namesrv: Option<Process>,
    broker: Option<Process>,
    /// The broker of a second replica group suffers only the faults of the whole machine.
    second_broker: Option<Process>,
    /// The disk of the broker's store, if the machine can lose power.
    disk: Option<LoopDevice>,
    /// After a panic the processes print their logs, so it is dropped last.
    home: Scratch,
}

/// The addresses of a port on all machines.
fn everywhere(machines: usize, port: u16) -> Vec<String> {
    (0..machines).map(|machine| format!("{}:{port}", address(machine))).collect()
}

/// The name servers' addresses.
pub(crate) fn namesrvs(machines: usize) -> Vec<String> {
    everywhere(machines, NAMESRV)
}

/// The controllers' addresses.
pub(crate) fn controllers(machines: usize) -> Vec<String> {
    everywhere(machines, CONTROLLER)
}

/// The brokers' addresses.
pub(crate) fn brokers(machines: usize) -> Vec<String> {
    everywhere(machines, BROKER)
}

impl Machine {
    /// A machine whose servers do not run yet. The lines in `shared` go to all servers, and `settings` to the brokers.
    ///
    /// # Panics
    /// The configuration cannot be written.
    pub(crate) fn new(number: usize, machines: usize, shared: &str, settings: &str) -> Machine {
        let home = Scratch::new();
        let (own, at) = (address(number), home.path().display());
        let peers: Vec<_> =
            controllers(machines).iter().enumerate().map(|(member, peer)| format!("n{member}-{peer}")).collect();
        let namesrv = format!(
            "listenPort={NAMESRV}\nkvConfigPath={at}/kvConfig.json\nconfigStorePath={at}/namesrv.properties\n\
             enableControllerInNamesrv=true\ncontrollerDLegerGroup=group\ncontrollerDLegerPeers={}\n\
             controllerDLegerSelfId=n{number}\ncontrollerStorePath={at}/controller\n{shared}",
            peers.join(";")
        );
        let broker = format!(
            "brokerClusterName=DefaultCluster\nbrokerName={BROKER_NAME}\nbrokerIP1={own}\nbrokerIP2={own}\n\
             listenPort={BROKER}\nnamesrvAddr={}\nenableControllerMode=true\ncontrollerAddr={}\n\
             storePathRootDir={at}/store\nstorePathCommitLog={at}/store/commitlog\nmappedFileSizeCommitLog=16777216\n\
             {shared}{settings}",
            namesrvs(machines).join(";"),
            controllers(machines).join(";"),
        );
        std::fs::write(home.join("namesrv.conf"), namesrv).expect("a configuration file");
        std::fs::write(home.join("broker.conf"), broker).expect("a configuration file");
        Machine { number, tracers: Vec::new(), namesrv: None, broker: None, second_broker: None, disk: None, home }
    }

    /// Gives the broker a disk that can lose power.
    ///
    /// # Panics
    /// The disk cannot be mounted.
    pub(crate) fn mount_disk(&mut self) {
        self.disk = Some(LoopDevice::mount_with_size("ext4", &self.store(), DISK_BYTES).expect("a loop device"));
    }

    /// Kills the broker, and keeps only those pages of its store that have reached the disk.
    ///
    /// # Panics
    /// The machine has no such disk.
    pub(crate) fn lose_power(&mut self) {
        self.kill_broker();
        let disk = self.disk.as_mut().expect("a loop device");
        disk.lose_power();
        disk.reboot();
    }

    /// Takes all free space of the broker's disk.
    ///
    /// # Panics
    /// The machine has no such disk.
    pub(crate) fn fill_disk(&self) {
        assert!(self.disk.is_some(), "only a loop device may be filled");
        let space = statvfs(self.store()).expect("the free space");
        let filler = File::create(self.store().join(FILLER_FILE)).expect("a file");
        fallocate(filler, FallocateFlags::empty(), 0, space.f_bavail * space.f_frsize).expect("the allocation");
    }

    /// Undoes [`Machine::fill_disk`].
    pub(crate) fn free_disk(&self) {
        std::fs::remove_file(self.store().join(FILLER_FILE)).expect("a full disk");
    }

    /// Delays each sync of the running servers. `strace` does that, so it works with the programs of every release.
    pub(crate) fn delay_syncs(&mut self, delay: Duration) {
        for server in [&self.namesrv, &self.broker, &self.second_broker].into_iter().flatten() {
            let pid = server.pid().to_string();
            let mut command = Command::new("strace");
            command.args(["-f", "-o", "/dev/null", "-p", &pid, "-e", &format!("trace={SYNC_CALLS}"), "-e"]);
            command.arg(format!("inject={SYNC_CALLS}:delay_exit={}", delay.as_micros()));
            let mut tracer = Process::start("strace", command, &self.home.join(&format!("strace-{pid}.log")));
            tracer.wait_for_output("attached");
            self.tracers.push(tracer);
        }
    }

    /// Lets the syncs take their usual time again.
    pub(crate) fn end_sync_delay(&mut self) {
        self.tracers.clear();
    }

    /// Adds a broker of a second replica group, without a group address and without metrics.
    pub(crate) fn add_second_broker(&self) {
        let first = std::fs::read_to_string(self.home.join("broker.conf")).expect("a configuration file");
        let lines = first.lines().filter(|line| !line.starts_with("replicaGroup") && !line.starts_with("metrics"));
        let second = Vec::from_iter(lines).join("\n").replace(BROKER_NAME, "broker-b").replace("/store", "/second");
        let second = second.replace(&format!("listenPort={BROKER}"), "listenPort=11911");
        std::fs::write(self.home.join("second.conf"), second).expect("a configuration file");
    }

    /// Sets [`DISK_DELAY_VARIABLE`] or [`CLOCK_OFFSET_VARIABLE`].
    pub(crate) fn inject(&self, variable: &str, millis: u64) {
        std::fs::write(self.home.join(variable), millis.to_string()).expect("a file");
    }

    /// Starts the servers that do not run.
    pub(crate) fn start(&mut self, network: &Network) {
        let start = |server: &str, file: &str| {
            let mut command = network.command(self.number, &binaries::binary(server));
            command.arg("-c").arg(self.home.join(file)).current_dir(self.home.path());
            command.env("ROCKETMQ_HOME", self.home.path());
            command.envs(
                [DISK_DELAY_VARIABLE, CLOCK_OFFSET_VARIABLE].map(|variable| (variable, self.home.join(variable))),
            );
            Process::start(server, command, &self.home.join(file).with_extension("log"))
        };
        self.namesrv.get_or_insert_with(|| start("mqnamesrv", "namesrv.conf"));
        self.broker.get_or_insert_with(|| start("mqbroker", "broker.conf"));
        if self.home.join("second.conf").exists() {
            self.second_broker.get_or_insert_with(|| start("mqbroker", "second.conf"));
        }
    }

    /// Kills the broker.
    pub(crate) fn kill_broker(&mut self) {
        self.broker.take().iter_mut().for_each(Process::kill);
    }

    /// Kills all servers.
    pub(crate) fn kill(&mut self) {
        self.namesrv.take().iter_mut().for_each(Process::kill);
        self.second_broker.take().iter_mut().for_each(Process::kill);
        self.kill_broker();
    }

    /// Stops the broker cleanly.
    pub(crate) fn stop_broker(&mut self) {
        self.broker.take().iter_mut().for_each(|broker| _ = broker.terminate(STOP_LIMIT));
    }

    /// Sends a signal to the broker: `STOP` freezes it, `CONT` lets it go on.
    pub(crate) fn signal_broker(&self, signal: Signal) {
        self.broker.iter().for_each(|broker| broker.signal(signal));
    }

    /// Sends a signal to the name server, in which the controller runs.
    pub(crate) fn signal_controller(&self, signal: Signal) {
        if let Some(namesrv) = &self.namesrv {
            namesrv.signal(signal);
        }
    }

    /// Empties the store of a stopped broker. The directory stays, because it may be a mount point.
    ///
    /// # Panics
    /// A file cannot be removed.
    pub(crate) fn wipe(&self) {
        for entry in std::fs::read_dir(self.store()).expect("a store") {
            let path = entry.expect("an entry of the store").path();
            let removed = if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) };
            removed.expect("a removable entry");
        }
    }

    /// Removes a directory from the store of a stopped broker.
    ///
    /// # Panics
    /// It is missing.
    pub(crate) fn remove(&self, directory: &str) {
        std::fs::remove_dir_all(self.store().join(directory)).expect("a directory of the store");
    }

    /// Zeroes the last bytes of a stopped broker's commit log, as a power loss before their sync would. The checkpoint is
    /// emptied, because the broker takes the bytes that it covers for corrupt instead of lost.
    ///
    /// # Panics
    /// The log cannot be changed.
    pub(crate) fn lose_tail(&self, bytes: usize) {
        std::fs::write(self.store().join("checkpoint"), []).expect("a checkpoint");
        let files = std::fs::read_dir(self.store().join("commitlog")).expect("a commit log");
        let mut paths: Vec<_> = files.map(|file| file.expect("a file").path()).collect();
        paths.sort();
        let last_byte = |path: &PathBuf| std::fs::read(path).expect("a log file").iter().rposition(|byte| *byte != 0);
        let (path, last) = paths.iter().rev().find_map(|path| Some((path, last_byte(path)?))).expect("a record");
        let start = (last + 1).saturating_sub(bytes);
        let file = File::options().write(true).open(path).expect("a log file");
        file.write_all_at(&vec![0; last + 1 - start], start as u64).expect("a write");
    }

    /// The first server that has ended by itself, with its output.
    pub(crate) fn ended(&mut self) -> Option<String> {
        let servers = [&mut self.namesrv, &mut self.broker, &mut self.second_broker].into_iter().flatten();
        servers.filter_map(|server| server.ended().map(|status| format!("{status}\n{}", server.log()))).next()
    }

    /// The broker's store.
    pub(crate) fn store(&self) -> PathBuf {
        self.home.join("store")
    }
}
