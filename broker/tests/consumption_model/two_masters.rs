//! Compares the starts of pulling groups on two masters with a model. The topic begins on one master, and later gets
//! more queues and the second master. No message is recent, so the broker has no reason to begin at offset 0.
//!
//! A group that asks for the first message must read all. A group that asks for the end must read all that was sent after
//! its first commit, and nothing that was sent before its first request.

use std::collections::{BTreeMap, BTreeSet};

use broker::Running;
use remoting::{RequestCode, ResponseCode};
use serde_json::Value;
use tempfile::TempDir;
use test_cluster::requests::{self, without};
use test_support::{by_level, eventually};

use crate::common::{self, TestClient, number, records};
use crate::driver::temp_dir;
use crate::generate::Generator;

const STEPS: usize = 60;
const GROUPS: [(&str, &str); 4] = [("First", FIRST), ("LateFirst", FIRST), ("Last", LAST), ("LateLast", LAST)];
const FIRST: &str = "CONSUME_FROM_FIRST_OFFSET";
const LAST: &str = "CONSUME_FROM_LAST_OFFSET";

struct Master {
    dir: TempDir,
    running: Running,
    /// The number of queues of the topic, which is 0 before its creation.
    queues: i32,
}

/// A message's body is its number.
struct Run {
    name_server: namesrv::Running,
    masters: Vec<Master>,
    now: i64,
    sent: usize,
    /// For each group that has begun: the number of messages before that, and the messages that it has read.
    groups: BTreeMap<&'static str, (usize, BTreeSet<usize>)>,
}

#[test]
fn groups_start_where_they_ask_on_two_masters() {
    let _clock = crate::runner::CLOCK.lock();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    for seed in crate::seeds(0..by_level(3, 30)) {
        println!("MODEL_SEEDS={seed}");
        runtime.block_on(run(Generator::new(seed)));
    }
}

async fn run(mut g: Generator) {
    let dir = temp_dir();
    let name_server = common::name_server(dir.path()).await;
    let mut run = Run { name_server, masters: Vec::new(), now: 1_700_000_000_000, sent: 0, groups: BTreeMap::new() };
    store::clock::manual::set(run.now);
    for index in 0..2 {
        let dir = temp_dir();
        run.masters.push(Master { running: run.start(index, &dir).await, dir, queues: 0 });
    }
    run.add_queue(0).await;
    for step in 0..STEPS {
        run.now += 3_600_000;
        store::clock::manual::set(run.now);
        let index = g.below(2);
        let group = g.choose(&GROUPS);
        let queue = g.below(6).checked_rem(run.masters[index].queues as usize).map(|queue| queue as i32);
        match (g.below(12), queue) {
            (0, _) => run.add_queue(index).await,
            (1, _) => run.restart(index).await,
            (2..=7, Some(queue)) => run.send(index, queue).await,
            (_, Some(queue)) if step > STEPS / 2 || !group.0.starts_with("Late") => {
                run.consume(group, index, queue).await
            }
            _ => {}
        }
    }
    run.finish().await;
}

impl Run {
    async fn start(&self, index: usize, dir: &TempDir) -> Running {
        let setup = common::setup(dir.path(), |setup| {
            setup.broker.broker_name = format!("bk{index}");
            setup.broker.namesrv_addr = Some(self.name_server.addr().to_string());
            (setup.store.access_message_in_memory_max_ratio, setup.store.access_message_in_memory_hot_ratio) = (0, 0);
            setup.store.timer_wheel_enable = false;
        });
        broker::start(setup).await.unwrap()
    }

    async fn restart(&mut self, index: usize) {
        println!("master {index} restarts");
        let Master { dir, running, queues } = self.masters.remove(index);
        running.stop().await;
        self.masters.insert(index, Master { running: self.start(index, &dir).await, dir, queues });
    }

    fn client(&self, index: usize) -> TestClient {
        TestClient::new(self.masters[index].running.addr())
    }

    async fn add_queue(&mut self, index: usize) {
        println!("master {index} gets a queue");
        self.masters[index].queues += 1;
        self.client(index).create_topic("T", self.masters[index].queues).await;
        let brokers = self.masters.iter().filter(|master| master.queues > 0).count();
        let client = TestClient::new(self.name_server.addr());
        eventually(async || client.route("T").await.is_some_and(|route| route.broker_datas.len() == brokers)).await;
    }

    async fn send(&mut self, index: usize, queue: i32) {
        println!("#{} goes to {index}:{queue}", self.sent);
        self.client(index).send("T", queue, "", &self.sent.to_string()).await;
        self.sent += 1;
    }

    /// A new member takes a queue as Java's push consumer does, reads it to its end, and commits.
    async fn consume(&mut self, (group, from_where): (&'static str, &str), index: usize, queue: i32) {
        let client = self.client(index);
        let mut heartbeat: Value = serde_json::from_slice(&requests::heartbeat("member", group, &["T"]).body).unwrap();
        heartbeat["consumerDataSet"][0]["consumeType"] = "CONSUME_PASSIVELY".into();
        heartbeat["consumerDataSet"][0]["consumeFromWhere"] = from_where.into();
        client.ok(requests::with_json(RequestCode::HEART_BEAT, &heartbeat)).await;
        let response = client.call(without(requests::query_offset(group, "T", queue), "setZeroIfNotFound")).await;
        let end = client.max_offset("T", queue).await;
        let mut offset = match ResponseCode(response.code) {
            ResponseCode::SUCCESS => number(&response, "offset"),
            ResponseCode::QUERY_NOT_FOUND if from_where == FIRST => 0,
            ResponseCode::QUERY_NOT_FOUND => end,
            code => panic!("{code:?}: {:?}", response.remark),
        };
        println!("{group} reads {index}:{queue} from {offset} to {end}");
        let (_, read) = self.groups.entry(group).or_insert((self.sent, BTreeSet::new()));
        while offset < end {
            let response = client.ok(requests::pull(group, "T", queue, offset, "*")).await;
            for message in records(&response.body) {
                assert!(read.insert(message.body.parse().unwrap()), "{group} reads #{} twice", message.body);
            }
            offset = number(&response, "nextBeginOffset");
        }
        client.commit_offset(group, "T", queue, offset).await;
    }

    async fn finish(mut self) {
        for group @ (name, from_where) in GROUPS {
            self.now += 3_600_000;
            store::clock::manual::set(self.now);
            for index in 0..self.masters.len() {
                for queue in 0..self.masters[index].queues {
                    self.consume(group, index, queue).await;
                }
            }
            let (before, read) = &self.groups[name];
            let first = if from_where == FIRST { 0 } else { *before };
            assert_eq!(*read, (first..self.sent).collect(), "{name}");
        }
        for master in self.masters {
            master.running.stop().await;
        }
        self.name_server.stop().await;
    }
}
