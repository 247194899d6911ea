//! A group in one process, by a seed: members lose their power, messages are late, doubled or lost in one direction,
//! and the clock jumps to the next event.
//!
//! `RAFT_SEED=17` repeats one run of every test, `RAFT_RUNS=1000` takes the seeds below 1000.

mod members;
mod slow_disks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use remoting::RequestCode;
use remoting::client::Client;
use tokio::time::{Instant, sleep, timeout};

use super::database::Database;
use super::disk::Disk;
use super::links::{Called, Transport};
use super::{Machine, Member, Node, Options, StartError, Times};

/// A group without a leader for so long is stuck.
const STUCK: Duration = Duration::from_secs(60);

/// Repeats a query until it has a result. It returns `None` if the group is stuck.
async fn poll<T>(query: impl AsyncFn() -> Option<T>) -> Option<T> {
    let result = async {
        loop {
            if let Some(result) = query().await {
                return result;
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(STUCK, result).await.ok()
}

/// Keeps all commands in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Journal(Vec<u32>);

impl Machine for Journal {
    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        self.0.extend(command.try_into().map(u32::from_be_bytes));
        command.to_vec()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.iter().flat_map(|command| command.to_be_bytes()).collect()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), String> {
        let commands = snapshot.as_chunks::<4>().0;
        self.0 = commands.iter().map(|command| u32::from_be_bytes(*command)).collect();
        Ok(())
    }
}

/// The network between the members.
struct Network {
    nodes: Mutex<BTreeMap<String, Node<Journal>>>,
    rng: Mutex<Rng>,
    /// Pairs of sender and receiver whose messages are lost.
    cuts: Mutex<BTreeSet<(String, String)>>,
    /// How many of 256 messages are late, and how many are doubled.
    odd: u8,
    /// Added to the time of each message.
    latency: Mutex<Duration>,
}

impl Network {
    /// Brings a message to its receiver, mostly soon, sometimes late or never.
    async fn carry(&self, from: &str, to: &str) -> Result<(), String> {
        let cut = self.cuts.lock().contains(&(from.to_owned(), to.to_owned()));
        let delay = {
            let mut rng = self.rng.lock();
            if rng.u8(..) < self.odd { rng.u64(..2_000) } else { rng.u64(..5) }
        };
        let latency = *self.latency.lock();
        sleep(latency + Duration::from_millis(if cut { 3_000 } else { delay })).await;
        if cut { Err("lost".to_owned()) } else { Ok(()) }
    }
}

/// The way of one member into the network.
struct Port {
    network: Arc<Network>,
    own: String,
}

impl Transport for Port {
    fn call(&self, addr: &str, code: RequestCode, body: Vec<u8>, _: Duration) -> Called {
        let (network, own, addr) = (self.network.clone(), self.own.clone(), addr.to_owned());
        Box::pin(async move {
            network.carry(&own, &addr).await?;
            let node = network.nodes.lock().get(&addr).cloned().ok_or("refused")?;
            if network.rng.lock().u8(..) < network.odd {
                let (network, own, addr, node, body) =
                    (network.clone(), own.clone(), addr.clone(), node.clone(), body.clone());
                tokio::spawn(async move {
                    if network.carry(&own, &addr).await.is_ok() {
                        node.receive(code, &body).await;
                    }
                });
            }
            let answer = node.receive(code, &body).await;
            network.carry(&addr, &own).await?;
            Ok(answer.into())
        })
    }
}

/// The members and what they have acknowledged.
struct Group {
    network: Arc<Network>,
    members: Vec<Member>,
    disks: BTreeMap<String, Disk>,
    rng: Rng,
    next: u32,
    acknowledged: Vec<u32>,
}

fn member(index: usize) -> Member {
    Member { id: format!("n{index}"), addr: format!("host{index}") }
}

impl Group {
    async fn start(seed: u64, size: usize) -> Group {
        Group::start_in(seed, size, 5).await
    }

    /// Starts a group in a network with so many odd messages. All members take part when this returns.
    async fn start_in(seed: u64, size: usize, odd: u8) -> Group {
        let mut rng = Rng::with_seed(seed);
        let (nodes, cuts, latency) = Default::default();
        let network = Network { nodes, rng: Mutex::new(rng.fork()), cuts, odd, latency };
        let members: Vec<Member> = (0..size).map(member).collect();
        let (disks, next, acknowledged) = (BTreeMap::new(), 0, Vec::new());
        let mut group = Group { network: Arc::new(network), members: members.clone(), disks, rng, next, acknowledged };
        for member in &members {
            group.power_on(member).await.unwrap();
        }
        group.heal().await;
        group
    }

    /// Starts a member with what is on its disk.
    async fn power_on(&mut self, member: &Member) -> Result<(), StartError> {
        let disk = self.disks.entry(member.id.clone()).or_default().clone();
        let options = Options {
            dir: "memory".into(),
            group: "g".to_owned(),
            self_id: member.id.clone(),
            members: self.members.clone(),
            client: Client::new(None),
            times: Times::default(),
        };
        let port = Port { network: self.network.clone(), own: member.addr.clone() };
        let database = Database::on(disk, "g", &member.id);
        let node = Node::start_with(options, Journal::default(), Arc::new(port), database).await?;
        self.network.nodes.lock().insert(member.addr.clone(), node);
        Ok(())
    }

    /// Ends a member at once. Its disk keeps what was synced.
    async fn power_off(&mut self, member: &Member) {
        let node = self.network.nodes.lock().remove(&member.addr);
        if let Some((node, disk)) = node.zip(self.disks.get_mut(&member.id)) {
            *disk = disk.cut_power(&mut self.rng);
            node.stop().await;
        }
    }

    fn nodes(&self) -> Vec<Node<Journal>> {
        self.network.nodes.lock().values().cloned().collect()
    }

    fn node(&self, member: &Member) -> Node<Journal> {
        self.network.nodes.lock()[&member.addr].clone()
    }

    /// Returns a member that is the leader for certain.
    async fn leader(&self) -> Node<Journal> {
        let found = poll(async || {
            for node in self.nodes() {
                if node.is_leader() && node.confirm_leader().await.is_ok() {
                    return Some(node);
                }
            }
            None
        });
        found.await.unwrap_or_else(|| {
            let describe =
                |node: &Node<Journal>| format!("{:?} {}", node.status(), *node.0.raft.metrics().borrow_watched());
            panic!("no leader: {:#?}", Vec::from_iter(self.nodes().iter().map(describe)))
        })
    }

    /// Has one command acknowledged, and checks that the leader knows all earlier ones.
    async fn write(&mut self) {
        let begin = Instant::now();
        loop {
            self.next += 1;
            let leader = self.leader().await;
            for acknowledged in self.acknowledged.iter().rev().take(50) {
                assert!(leader.read(|journal| journal.0.contains(acknowledged)), "{acknowledged} is lost");
            }
            if leader.submit(self.next.to_be_bytes().to_vec()).await.is_ok() {
                return self.acknowledged.push(self.next);
            }
            assert!(begin.elapsed() < STUCK, "no command is acknowledged");
        }
    }

    /// Ends all faults, and checks that all members have the same state with all acknowledged commands.
    async fn heal(&mut self) {
        self.network.cuts.lock().clear();
        for member in self.members.clone() {
            if !self.network.nodes.lock().contains_key(&member.addr) {
                self.power_on(&member).await.unwrap();
            }
        }
        self.write().await;
        let equal = poll(async || {
            let journals: Vec<Journal> = self.nodes().iter().map(|node| node.read(Journal::clone)).collect();
            let is_equal = journals.iter().all(|journal| *journal == journals[0] && journal.0.contains(&self.next));
            is_equal.then(|| journals[0].clone())
        });
        let journal = equal.await.expect("the members differ");
        let applied: BTreeSet<u32> = journal.0.iter().copied().collect();
        let lost: Vec<_> = self.acknowledged.iter().filter(|command| !applied.contains(command)).collect();
        assert!(lost.is_empty(), "lost: {lost:?}");
    }

    async fn stop(&mut self) {
        for member in self.members.clone() {
            self.power_off(&member).await;
        }
    }
}

/// Runs a test with each seed, in a runtime whose clock jumps.
fn run<F: Future<Output = ()>>(runs: u64, test: impl Fn(u64) -> F) {
    let number = |name| std::env::var(name).ok().and_then(|value| value.parse::<u64>().ok());
    let seeds = number("RAFT_SEED").map_or(0..number("RAFT_RUNS").unwrap_or(runs), |seed| seed..seed + 1);
    for seed in seeds {
        eprintln!("RAFT_SEED={seed}");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        runtime.block_on(test(seed));
    }
}

#[test]
fn a_new_leader_follows_each_that_dies() {
    run(2, async |seed| {
        let mut group = Group::start(seed, 3 + 2 * (seed as usize % 2)).await;
        let mut slowest = Duration::ZERO;
        for _ in 0..25 {
            group.write().await;
            let leader = group.leader().await.member().clone();
            group.power_off(&leader).await;
            let begin = Instant::now();
            group.write().await;
            slowest = slowest.max(begin.elapsed());
            sleep(Duration::from_millis(group.rng.u64(..3_000))).await;
            group.power_on(&leader).await.unwrap();
        }
        eprintln!("slowest: {slowest:?}");
        assert!(slowest < Duration::from_secs(10));
        group.heal().await;
        group.stop().await;
    });
}

/// The clock is simulated, so the times are exact. A lost leader does not even refuse connections.
///
/// The vote can split if the round trip exceeds the difference between the members' election timeouts.
#[test]
fn failover_time_grows_with_the_round_trip_only() {
    const SPLIT_VOTE_TIME: Duration = Duration::from_secs(3);
    let term = |node: Node<Journal>| node.0.raft.metrics().borrow_watched().current_term;
    for (round_trip_ms, max_failover_ms, max_split_votes) in [(0, 2_000, 0), (500, 5_500, 2)] {
        run(2, async |seed| {
            let mut group = Group::start_in(seed, 3 + 2 * (seed as usize % 2), 0).await;
            *group.network.latency.lock() = Duration::from_millis(round_trip_ms / 2);
            for _ in 0..3 {
                let leader = group.leader().await.member().clone();
                sleep(Duration::from_millis(group.rng.u64(5_000..6_000))).await;
                group.write().await;
                assert_eq!(*group.leader().await.member(), leader, "the leader is stable");
                let next_term = term(group.node(&leader)) + 1;
                let cuts = group.members.iter().map(|member| (member.addr.clone(), leader.addr.clone()));
                group.network.cuts.lock().extend(cuts);
                group.power_off(&leader).await;
                let begin = Instant::now();
                group.write().await;
                let (elapsed, split_votes) = (begin.elapsed(), term(group.leader().await) - next_term);
                let extra = SPLIT_VOTE_TIME * split_votes.min(max_split_votes) as u32;
                assert!(elapsed < Duration::from_millis(max_failover_ms) + extra, "{elapsed:?}, {split_votes}");
                group.heal().await;
            }
            group.stop().await;
        });
    }
}

#[test]
fn nothing_is_lost_when_messages_are_lost_in_one_direction() {
    run(4, async |seed| {
        let mut group = Group::start(seed, 3).await;
        for round in 0..8 {
            for _ in 0..group.rng.u32(1..4) {
                let (from, to) = (group.rng.usize(..3), group.rng.usize(..3));
                group.network.cuts.lock().insert((member(from).addr, member(to).addr));
            }
            for _ in 0..group.rng.u32(..30) {
                group.next += 1;
                let (index, command) = (group.rng.usize(..3), group.next);
                let Some(node) = group.network.nodes.lock().get(&member(index).addr).cloned() else { continue };
                if let Ok(Ok(_)) = timeout(Duration::from_secs(1), node.submit(command.to_be_bytes().to_vec())).await {
                    group.acknowledged.push(command);
                }
                sleep(Duration::from_millis(group.rng.u64(..300))).await;
            }
            if round % 3 == 1 {
                let victim = member(group.rng.usize(..3));
                group.power_off(&victim).await;
            }
            group.heal().await;
        }
        group.stop().await;
    });
}

#[test]
fn a_member_that_was_cut_off_leaves_the_leader_alone() {
    run(4, async |seed| {
        let mut group = Group::start_in(seed, 3, 0).await;
        group.write().await;
        let leader = group.leader().await.member().clone();
        let other = group.members.iter().find(|member| **member != leader).cloned().unwrap();
        for member in &group.members {
            group.network.cuts.lock().insert((member.addr.clone(), other.addr.clone()));
        }
        sleep(Duration::from_secs(20)).await;
        assert!(!group.node(&other).is_leader());
        let reached = group.node(&leader).reached();
        assert!(reached.len() == 2 && reached.iter().all(|(id, is)| *is == (*id != other.id)), "{reached:?}");
        group.heal().await;
        assert_eq!(*group.leader().await.member(), leader);
        group.stop().await;
    });
}

#[test]
fn a_member_that_has_just_started_lets_the_others_go_first() {
    run(4, async |seed| {
        let mut group = Group::start_in(seed, 3, 0).await;
        sleep(Duration::from_secs(10)).await;
        let leader = group.leader().await.member().clone();
        // The first one in the list would be the first candidate.
        let new = group.members.iter().find(|member| **member != leader).cloned().unwrap();
        group.power_off(&new).await;
        group.heal().await;
        group.power_off(&leader).await;
        assert_ne!(*group.leader().await.member(), new);
        group.stop().await;
    });
}

#[test]
fn a_single_member_answers_at_once() {
    run(1, async |seed| {
        let begin = Instant::now();
        let mut group = Group::start(seed, 1).await;
        let known = group.node(&member(0)).read(|journal| journal.0.len());
        for command in 0..90u32 {
            let node = group.node(&member(0));
            node.submit(command.to_be_bytes().to_vec()).await.unwrap();
            if command % 30 == 29 {
                group.power_off(&member(0)).await;
                group.power_on(&member(0)).await.unwrap();
                let node = group.node(&member(0));
                node.confirm_leader().await.unwrap();
                assert_eq!(node.read(|journal| journal.0.len()), known + command as usize + 1);
            }
        }
        // The engine waits for one timer tick after each write. No call waits for a heartbeat or an election.
        assert!(begin.elapsed() < Times::default().heartbeat, "{:?}", begin.elapsed());
        group.stop().await;
    });
}

#[test]
fn an_idle_member_leads_only_while_it_has_a_majority() {
    run(2, async |seed| {
        for size in [1, 3] {
            let mut group = Group::start_in(seed, size, 0).await;
            let leader = group.leader().await;
            sleep(Duration::from_secs(20)).await;
            assert!(leader.is_leader(), "{size} members");
            for other in group.members.clone().iter().filter(|member| *member != leader.member()) {
                group.power_off(other).await;
            }
            sleep(Duration::from_secs(3)).await;
            assert_eq!(leader.is_leader(), size == 1, "{size} members");
            group.stop().await;
        }
    });
}

#[test]
fn a_group_that_shrinks_to_one_member_keeps_its_leader() {
    run(2, async |seed| {
        let mut group = Group::start_in(seed, 3, 0).await;
        let leader = group.leader().await;
        for other in group.members.clone().iter().filter(|member| *member != leader.member()) {
            leader.remove_member(&other.id).await.unwrap();
            group.power_off(other).await;
        }
        sleep(Duration::from_secs(20)).await;
        assert!(leader.is_leader());
        group.write().await;
        group.stop().await;
    });
}

#[test]
fn a_full_disk_ends_the_member() {
    run(1, async |seed| {
        let mut group = Group::start(seed, 3).await;
        group.write().await;
        let leader = group.leader().await;
        group.disks[&leader.member().id].cut_power(&mut Rng::new());
        assert!(leader.submit(vec![0; 4]).await.is_err());
        let failed = timeout(STUCK, leader.stopped()).await.unwrap().unwrap_err().to_string();
        assert!(failed.starts_with("the controller cannot go on: "), "{failed}");
        group.network.nodes.lock().remove(&leader.member().addr);
        group.write().await;
        group.stop().await;
    });
}
