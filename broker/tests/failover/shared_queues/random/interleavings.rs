//! Moves the members of a shared group request by request, in a random order. Afterwards each message must be consumed.

use std::collections::BTreeSet;

use remoting::RequestCode;
use test_cluster::requests;
use test_cluster::{Builder, Cluster, Fault, TestClient};
use test_support::{by_level, eventually};

use super::seeds;
use crate::shared_queues::member::{FIRST, GROUP, Member, Queue, RETRIES, TOPIC, concurrent};
use crate::shared_queues::{ORDINARY, SHARED, alter, start};

const QUEUES: [Queue; 3] = [FIRST, (TOPIC, 1), RETRIES];
const MEMBERS: usize = 3;
const STEPS: usize = 600;

struct Run {
    random: fastrand::Rng,
    cluster: Cluster,
    master: usize,
    members: Vec<Member>,
    is_shared: bool,
    unconsumed: BTreeSet<String>,
    trace: Vec<String>,
}

#[tokio::test(flavor = "multi_thread")]
async fn no_message_is_lost_on_one_broker() {
    for seed in seeds(0..by_level(2, 20)) {
        Run::execute(seed, Cluster::builder()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_message_is_lost_in_a_replica_group() {
    for seed in seeds(0..by_level(1, 6)) {
        Run::execute(seed, Cluster::replica_group()).await;
    }
}

impl Run {
    async fn execute(seed: u64, builder: Builder) {
        println!("MODEL_SEEDS={seed}");
        let cluster = start(builder).await;
        let mut run = Run {
            random: fastrand::Rng::with_seed(seed),
            master: cluster.master().await,
            cluster,
            members: Vec::new(),
            is_shared: true,
            unconsumed: BTreeSet::new(),
            trace: Vec::new(),
        };
        for _ in 0..MEMBERS {
            let member = run.new_member().await;
            run.members.push(member);
        }
        for step in 0..STEPS {
            run.step(step).await;
        }
        run.drain().await;
    }

    /// A member may use any replica, as with an outdated route.
    fn connect(&mut self) -> TestClient {
        TestClient::new(self.cluster.addr(self.random.usize(self.cluster.all())))
    }

    async fn new_member(&mut self) -> Member {
        let mut member = Member::new(&format!("member-{}", self.random.u32(..)), self.connect(), concurrent());
        _ = member.heartbeat().await;
        member
    }

    async fn step(&mut self, step: usize) {
        let (index, queue) = (self.random.usize(..MEMBERS), QUEUES[self.random.usize(..QUEUES.len())]);
        let master = self.cluster.client(self.master);
        let member = &mut self.members[index];
        // A request may fail, because clients survive that.
        let action = match self.random.u32(..1000) {
            ..200 => {
                let body = format!("m{step}");
                master.send(TOPIC, queue.1, "", &body).await;
                self.unconsumed.insert(body);
                "send"
            }
            200..520 => {
                _ = member.try_pull(queue).await;
                "pull"
            }
            520..740 => {
                member.consume(queue, self.random.usize(..3));
                "consume one"
            }
            740..820 => {
                member.consume_all(queue);
                "consume all"
            }
            820..890 => {
                _ = member.commit(queue).await;
                "commit"
            }
            890..920 => {
                if let Ok(pull) = member.next_pull(queue).await {
                    _ = member.call(pull).await;
                }
                "lose a response"
            }
            920..945 => {
                member.caches.remove(&queue);
                "drop the cache"
            }
            945..960 => {
                _ = member.heartbeat().await;
                "heartbeat"
            }
            960..970 => {
                let client = self.connect();
                self.members[index].reconnect(client);
                "reconnect"
            }
            970..980 => {
                let new = self.new_member().await;
                self.retire(index, new);
                "replace the member"
            }
            980..990 => {
                self.is_shared = !self.is_shared;
                alter(&master, if self.is_shared { SHARED } else { ORDINARY }).await;
                if self.is_shared { "share" } else { "stop sharing" }
            }
            990..994 => {
                let fields = [("group", GROUP), ("topic", TOPIC), ("timestamp", "0"), ("isForce", "true")];
                master.ok(requests::request(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, &fields)).await;
                "reset"
            }
            _ => self.disturb_master().await,
        };
        let cache =
            self.members[index].caches.get(&queue).map(|it| (it.commit, it.next, Vec::from_iter(it.messages.keys())));
        self.trace.push(format!("{step}: {action}, member {index}, {queue:?}: {cache:?}"));
    }

    fn retire(&mut self, index: usize, new: Member) {
        let old = std::mem::replace(&mut self.members[index], new);
        old.consumed.iter().for_each(|body| _ = self.unconsumed.remove(body));
    }

    async fn disturb_master(&mut self) -> &'static str {
        let is_crash = self.random.bool();
        if self.cluster.all().len() > 1 {
            let failover = self.cluster.fail_over(if is_crash { Fault::Kill } else { Fault::Elect }).await;
            self.cluster.recover(failover.old).await;
            self.master = failover.new;
        } else if is_crash {
            self.cluster.broker(0).kill();
            self.cluster.broker(0).start().await;
        } else {
            self.cluster.broker(0).restart().await;
        }
        for index in 0..MEMBERS {
            let client = self.connect();
            self.members[index].reconnect(client);
        }
        if is_crash { "crash" } else { "graceful restart or handover" }
    }

    /// All members die with their caches, so a message that was acknowledged too early is lost.
    async fn drain(mut self) {
        for member in self.members.drain(..) {
            member.consumed.iter().for_each(|body| _ = self.unconsumed.remove(body));
        }
        let mut last = Member::join("last", TestClient::new(self.cluster.addr(self.master))).await;
        let report = Report(&mut self);
        eventually(async || {
            for queue in QUEUES {
                while !last.pull(queue).await.is_empty() {
                    last.consume_all(queue);
                }
            }
            last.consumed.drain(..).for_each(|body| _ = report.0.unconsumed.remove(&body));
            report.0.unconsumed.is_empty()
        })
        .await;
    }
}

/// Prints the steps of a run that has lost messages.
struct Report<'a>(&'a mut Run);

impl Drop for Report<'_> {
    fn drop(&mut self) {
        if !self.0.unconsumed.is_empty() {
            println!("{}\nlost: {:?}", self.0.trace.join("\n"), self.0.unconsumed);
        }
    }
}
