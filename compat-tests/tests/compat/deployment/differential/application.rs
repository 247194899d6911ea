//! The processes of both groups' members. Java members of one kind share a JVM, which saves CPU time.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use rustix::process::Signal;

use super::ledger::{Ledger, Side};
use super::plan::{Listener, MemberSpec, Subscription};
use crate::deployment::member::{Client, Journal, Member};

/// Short intervals make a run short. The timeout is the groups' `consumeTimeoutMinute`.
const OPTIONS: [&str; 5] =
    ["heartbeatMillis=3000", "routeMillis=3000", "rebalanceMillis=4000", "shutdownMillis=500", "timeoutMinutes=1"];

/// One member of one group.
struct Worker {
    id: String,
    side: Side,
    member: usize,
    spec: MemberSpec,
    /// The key of its process.
    host: String,
}

pub(super) struct Application {
    name_server: SocketAddr,
    directory: PathBuf,
    retries: usize,
    journal: Journal,
    processes: BTreeMap<String, Member>,
    spawned_processes: usize,
    workers: Vec<Worker>,
    started_members: usize,
    /// The workers that have not finished their start or their shutdown.
    changing: BTreeSet<String>,
}

impl Application {
    pub(super) fn new(name_server: SocketAddr, directory: &Path, retries: usize) -> Application {
        Application {
            name_server,
            directory: directory.to_owned(),
            retries,
            journal: Journal::create(directory),
            processes: BTreeMap::new(),
            spawned_processes: 0,
            workers: Vec::new(),
            started_members: 0,
            changing: BTreeSet::new(),
        }
    }

    /// Begins to start a member of each group, and returns its number.
    pub(super) fn start(&mut self, spec: MemberSpec) -> usize {
        let member = self.started_members;
        self.started_members += 1;
        for side in Side::BOTH {
            // The ids of both groups have the same order, which decides the allocation of ordinary queues.
            let id = format!("{}-{member:02}", side.group());
            let is_isolated = spec.is_isolated || spec.client == Client::Go;
            let host = if is_isolated { id.clone() } else { format!("{:?}-{:?}", spec.client, spec.cpus) };
            self.workers.push(Worker { id, side, member, spec, host });
            self.launch(self.workers.len() - 1);
        }
        member
    }

    fn launch(&mut self, index: usize) {
        let Worker { id, side, spec, host, .. } = &self.workers[index];
        let process = self.processes.entry(host.clone()).or_insert_with(|| {
            self.spawned_processes += 1;
            let name = format!("app{:02}", self.spawned_processes);
            Member::spawn(&name, spec.client, spec.cpus, self.name_server, "Orders", &self.directory)
        });
        let subscription = match spec.subscription {
            Subscription::OneTag => "Orders:A",
            Subscription::BothTags => "Orders:A||B",
            Subscription::BothTopics => "Orders:A||B,Payments:*",
        };
        let (listener, retries) = (word(spec.listener), format!("retries={}", self.retries));
        let words = ["worker", id, side.group(), subscription, &listener, &retries];
        process.command(&[&words[..], &OPTIONS, spec.options].concat());
        self.changing.insert(id.clone());
    }

    /// Begins the shutdown of a member.
    pub(super) fn stop(&mut self, member: usize) {
        self.command(member, "stop", &[]);
        self.changing.extend(self.workers.extract_if(.., |it| it.member == member).map(|it| it.id));
    }

    pub(super) fn listen(&mut self, member: usize, listener: Listener) {
        for worker in self.workers.iter_mut().filter(|it| it.member == member) {
            worker.spec.listener = listener;
        }
        self.command(member, "listener", &[&word(listener)]);
    }

    pub(super) fn command(&mut self, member: usize, name: &str, arguments: &[&str]) {
        for Worker { id, host, .. } in self.workers.iter().filter(|it| it.member == member) {
            self.processes.get_mut(host).expect("a running process").command(&[&[name, id], arguments].concat());
        }
    }

    /// Kills the processes of a member, and returns all members that they had.
    pub(super) fn kill(&mut self, member: usize) -> BTreeSet<usize> {
        for worker in self.workers.iter().filter(|it| it.member == member) {
            self.processes.remove(&worker.host);
        }
        self.dead_workers().map(|index| self.workers[index].member).collect()
    }

    /// Begins to start the workers whose processes have ended.
    pub(super) fn revive(&mut self) {
        for index in Vec::from_iter(self.dead_workers()) {
            self.launch(index);
        }
    }

    pub(super) fn has_dead_member(&self, side: Side) -> bool {
        self.dead_workers().any(|index| self.workers[index].side == side)
    }

    fn dead_workers(&self) -> impl Iterator<Item = usize> {
        (0..self.workers.len()).filter(|index| !self.processes.contains_key(&self.workers[*index].host))
    }

    /// Whether all starts and shutdowns have finished.
    pub(super) fn is_steady(&self) -> bool {
        self.changing.is_empty()
    }

    /// Passes the listeners' entries to the ledger. It panics if a process has ended without a cause.
    pub(super) fn read_journal(&mut self, ledger: &mut Ledger) {
        let ended = self.processes.iter_mut().filter_map(|(host, it)| it.process.ended().map(|_| host.clone()));
        let ended = Vec::from_iter(ended);
        while let Some(entry) = self.journal.next_entry() {
            let Some((group, member)) = entry.group.split_once('-').filter(|_| entry.word != "READY") else { continue };
            if entry.word != "STARTED" && entry.word != "STOPPED" {
                let side = if group == Side::Shared.group() { Side::Shared } else { Side::Ordinary };
                ledger.deliver(side, member.parse().unwrap(), &entry.word, &entry.text, entry.time);
            }
            if ["STARTED", "STOPPED", "DYING"].contains(&entry.word.as_str()) {
                self.changing.remove(&entry.group);
            }
            if entry.word == "DYING" {
                self.processes.retain(|_, process| process.name != entry.member);
            }
        }
        for host in ended {
            let is_needed = self.workers.iter().any(|it| it.host == host);
            if let Some(mut process) = self.processes.remove(&host).filter(|_| is_needed) {
                process.assert_running();
            }
        }
    }

    /// Begins to end all processes. A JVM writes its class archive then.
    pub(super) fn exit(&mut self) {
        self.workers.clear();
        for process in self.processes.values() {
            process.process.signal(Signal::TERM);
        }
    }

    pub(super) fn has_exited(&self) -> bool {
        self.processes.is_empty()
    }
}

fn word(listener: Listener) -> String {
    match listener {
        Listener::Takes(time) => time.as_millis().to_string(),
        Listener::Fails => "fail".to_owned(),
        Listener::FailsFirst => "fail-first".to_owned(),
        Listener::Hangs => "hang".to_owned(),
        Listener::HangsOnce => "hang-once".to_owned(),
    }
}
