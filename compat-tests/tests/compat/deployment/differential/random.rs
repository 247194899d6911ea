//! Derives a plan from a seed.
//!
//! A plan has some *episodes*. In each, something is wrong with a member or a deployment is under way, and an operator or a
//! fault intervenes. The episode ends with healthy members that agree, and the groups must then have all their messages.

use std::time::Duration;

use fastrand::Rng;
use test_cluster::Fault;

use super::plan::Step::*;
use super::plan::{Layout, Listener, MemberSpec, Plan, Settings, Step, Subscription, Tag, Topic, wait};
use crate::deployment::member::{Client, Cpus};

const EPISODES: usize = 3;
const LAYOUTS: [Layout; 3] = [Layout::TwoMasters, Layout::MasterAndSlave, Layout::Controlled];
const CLIENTS: [(Client, Cpus); 4] =
    [(Client::V4_9, Cpus::All), (Client::V5_5, Cpus::All), (Client::V5_5, Cpus::One), (Client::Go, Cpus::All)];
const SUBSCRIPTIONS: [Subscription; 3] = [Subscription::OneTag, Subscription::BothTags, Subscription::BothTopics];
const BAD_LISTENERS: [Listener; 5] =
    [Listener::SLOW, Listener::Fails, Listener::FailsFirst, Listener::Hangs, Listener::HangsOnce];
/// With a small cache, a slow member lags in its pulls too.
const OPTIONS: [&[&str]; 6] = [
    &[],
    &["cache=16"],
    &["subclass=1"],
    &["subclass=1", "heartbeatMillis=30000"],
    &["vip=1"],
    &["vip=1", "cache=16", "threads=2"],
];

struct Planner {
    random: Rng,
    layout: Layout,
    /// A run has at most two kinds of process, because each JVM costs CPU time.
    clients: [(Client, Cpus); 2],
    subscription: Subscription,
    started: usize,
    running: Vec<usize>,
    is_shared: bool,
    steps: Vec<Step>,
}

pub(super) fn plan(seed: u64) -> Plan {
    let mut random = Rng::with_seed(seed);
    let layout = LAYOUTS[seed as usize % LAYOUTS.len()];
    let settings = Settings {
        layout,
        queues: if layout == Layout::TwoMasters { random.i32(1..=2) } else { random.i32(2..=4) },
        is_cold: random.bool(),
        retries: pick(&mut random, &[0, 2, 16]),
    };
    let mut planner = Planner {
        clients: [(); 2].map(|()| pick(&mut random, &CLIENTS)),
        subscription: pick(&mut random, &SUBSCRIPTIONS),
        random,
        layout,
        started: 0,
        running: Vec::new(),
        is_shared: false,
        steps: Vec::new(),
    };
    planner.begin();
    for _ in 0..EPISODES {
        planner.episode();
    }
    planner.steps.push(ExpectOnce(40));
    Plan { name: seed.to_string(), settings, steps: planner.steps }
}

fn pick<T: Copy>(random: &mut Rng, values: &[T]) -> T {
    values[random.usize(..values.len())]
}

impl Planner {
    /// The attribute is set before the first member starts, or just after it.
    fn begin(&mut self) {
        self.steps.push(Send(Topic::Orders, Tag::A, pick(&mut self.random, &[0, 100])));
        if self.random.bool() {
            self.change_mode();
        }
        if self.random.bool() {
            self.steps.push(StartTraffic);
        }
        let listener = pick(&mut self.random, &[Listener::HEALTHY, Listener::HEALTHY, Listener::Hangs]);
        let first = self.start(listener);
        for _ in 0..self.random.usize(1..=2) {
            self.start(Listener::HEALTHY);
        }
        if !self.is_shared {
            self.steps.push(wait(pick(&mut self.random, &[0, 1, 3, 12])));
            self.change_mode();
        }
        self.steps.extend([StartTraffic, ExpectProgress]);
        if listener != Listener::HEALTHY {
            self.heal(first);
        }
    }

    fn episode(&mut self) {
        let member = pick(&mut self.random, &self.running);
        match self.random.usize(..6) {
            0 | 1 => self.deploy(),
            2 | 3 => {
                self.steps.push(Listen(member, pick(&mut self.random, &BAD_LISTENERS)));
                self.intervene();
                self.heal(member);
            }
            4 => {
                self.steps.push(Suspend(member));
                self.intervene();
                self.steps.push(Resume(member));
            }
            _ if self.layout == Layout::TwoMasters => self.intervene(),
            _ if self.layout == Layout::MasterAndSlave && self.random.bool() => self.share_during_backlog(),
            _ => self.lose_replica(),
        }
        self.steps.push(ExpectAll);
        if !self.is_shared {
            self.change_mode();
        }
    }

    /// Starts a member with another subscription, and then completes the deployment or rolls it back.
    fn deploy(&mut self) {
        let (old_subscription, old_members) = (self.subscription, self.running.clone());
        let others = Vec::from_iter(SUBSCRIPTIONS.into_iter().filter(|it| *it != old_subscription));
        self.subscription = pick(&mut self.random, &others);
        let listener = pick(&mut self.random, &[Listener::HEALTHY, Listener::SLOW, Listener::Hangs]);
        let first = self.start(listener);
        self.intervene();
        if self.random.usize(..3) == 0 {
            self.subscription = old_subscription;
            self.stop(first);
            self.steps.push(wait(5));
            return;
        }
        self.heal(first);
        self.start(Listener::HEALTHY);
        for member in old_members {
            self.stop(member);
        }
    }

    /// The members lag, so the master sends them to its slave if the messages are cold.
    fn share_during_backlog(&mut self) {
        self.change_mode();
        self.for_all(|member| Listen(member, Listener::SLOW));
        self.steps.extend([Send(Topic::Orders, Tag::A, 300), wait(2)]);
        self.change_mode();
        self.steps.extend([wait(2), UpdateSlave, ExpectProgress]);
        self.for_all(|member| Listen(member, Listener::HEALTHY));
    }

    /// A master may store nothing without its replica, so the groups get a backlog first.
    fn lose_replica(&mut self) {
        self.for_all(Suspend);
        self.steps.extend([wait(2), Send(Topic::Orders, Tag::A, 200), StopReplica]);
        self.for_all(Resume);
        self.steps.extend([ExpectProgress, ExpectAll, StartReplica]);
    }

    fn intervene(&mut self) {
        self.steps.extend([wait(3), Send(Topic::Orders, pick(&mut self.random, &[Tag::A, Tag::B]), 100)]);
        for _ in 0..self.random.usize(1..=2) {
            let step = match self.random.usize(..10) {
                0 | 1 => self.next_mode(),
                2 => Reset(Duration::from_secs(self.random.u64(2..20))),
                3 => Skip,
                4 => RecreateTopic,
                5 => pick(&mut self.random, &[RecreateGroup, RecreateGroupWithoutOffsets]),
                6 => Crash(pick(&mut self.random, &self.running)),
                _ if self.layout == Layout::Controlled => {
                    FailOver(pick(&mut self.random, &[Fault::Stop, Fault::Elect, Fault::Kill]))
                }
                _ => pick(&mut self.random, &[Restart, KillMaster]),
            };
            self.steps.extend([step, ExpectProgress]);
        }
    }

    /// The member's listener recovers, or another member replaces it.
    fn heal(&mut self, member: usize) {
        if self.random.bool() {
            self.steps.push(Listen(member, Listener::HEALTHY));
        } else {
            self.stop(member);
            self.start(Listener::HEALTHY);
        }
    }

    fn start(&mut self, listener: Listener) -> usize {
        let (client, cpus) = pick(&mut self.random, &self.clients);
        let options = pick(&mut self.random, &OPTIONS);
        let subscription = self.subscription;
        self.steps.push(Start(MemberSpec { cpus, subscription, listener, options, ..MemberSpec::of(client) }));
        let member = self.started;
        self.started += 1;
        self.running.push(member);
        member
    }

    fn stop(&mut self, member: usize) {
        self.running.retain(|it| *it != member);
        self.steps.push(Stop(member));
    }

    fn for_all(&mut self, step: impl Fn(usize) -> Step) {
        self.steps.extend(self.running.iter().copied().map(step));
    }

    fn change_mode(&mut self) {
        let step = self.next_mode();
        self.steps.push(step);
    }

    fn next_mode(&mut self) -> Step {
        self.is_shared = !self.is_shared;
        if self.is_shared { Share } else { StopSharing }
    }
}
