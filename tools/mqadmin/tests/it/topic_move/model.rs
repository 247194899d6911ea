//! During random moves and faults, each producer's messages for a key reach an ordered group in their order.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use test_cluster::requests::{message, pull};
use test_cluster::responses::{number, records};
use test_cluster::{Cluster, Fault, Mqadmin, TestClient, sdk};
use test_support::{by_level, eventually, model_seeds};

use super::{FIFO, start, writable};

const KEYS: u32 = 12;
const REMOTING_PRODUCERS: usize = 3;
/// A remoting producer keeps its route for up to this time.
const ROUTE_LIFETIME: Duration = Duration::from_secs(2);
const GRACE: &str = "3s";

/// A producer and a key.
type Sequence = (usize, u32);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Wait {
    On,
    /// The command releases the group at once.
    Off,
}

struct Model {
    cluster: Cluster,
    mqadmin: Mqadmin,
    rng: fastrand::Rng,
    masters: Vec<TestClient>,
    /// The writable queues that each remoting producer knows, with the end of their lifetime.
    routes: Vec<(Vec<(usize, i32)>, Instant)>,
    sent: BTreeMap<Sequence, u32>,
    /// The numbers in the order of their first delivery.
    received: BTreeMap<Sequence, Vec<u32>>,
}

fn replica_group(broker_name: &str) -> usize {
    usize::from(broker_name == "bk2")
}

impl Model {
    async fn find_masters(&mut self) {
        self.masters.clear();
        for group in self.cluster.groups() {
            self.masters.push(self.cluster.client(self.cluster.master_of(group).await));
        }
    }

    /// Sends the next message of a random sequence. As an application does, it repeats a send that has failed.
    async fn send(&mut self) {
        let (producer, key) = (self.rng.usize(..=REMOTING_PRODUCERS), self.rng.u32(..KEYS));
        let count = self.sent.entry((producer, key)).or_default();
        let body = format!("{producer} {key} {count}");
        *count += 1;
        let deadline = Instant::now() + Duration::from_secs(60);
        while !self.try_send(producer, key, &body).await {
            assert!(Instant::now() < deadline, "the send of {body} keeps failing");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn try_send(&mut self, producer: usize, key: u32, body: &str) -> bool {
        if producer == REMOTING_PRODUCERS {
            // Each server has its own idea of the route.
            let servers = [self.masters[0].addr(), self.masters[1].addr(), self.cluster.proxy(0).grpc_addr()];
            let client = sdk::connect(servers[self.rng.usize(..3)], "producer").await;
            let response = sdk::try_send(&client, sdk::fifo_message("orders", &key.to_string(), body)).await;
            return sdk::code(&response.status).as_str_name() == "OK";
        }
        if Instant::now() >= self.routes[producer].1 {
            let brokers = writable(&self.cluster.name_server_client()).await;
            let queues = brokers.iter().flat_map(|(name, count)| (0..*count).map(|id| (replica_group(name), id)));
            self.routes[producer] = (queues.collect(), Instant::now() + ROUTE_LIFETIME.mul_f64(self.rng.f64()));
        }
        let queues = &self.routes[producer].0;
        let Some(&(group, queue)) = queues.get(key as usize % queues.len().max(1)) else { return false };
        self.masters[group].call(message("orders", queue, &format!("__SHARDINGKEY={key};"), body)).await.code == 0
    }

    /// Consumes some random queues of the route, on the brokers in random order.
    async fn consume(&mut self) {
        let mut brokers = self.cluster.name_server_client().route("orders").await.unwrap_or_default().queue_datas;
        self.rng.shuffle(&mut brokers);
        for broker in brokers {
            let client = &self.masters[replica_group(&broker.broker_name)];
            let queues = Vec::from_iter((0..broker.read_queue_nums).filter(|_| self.rng.bool()));
            let consume_queue = async |queue| {
                let offset = client.offset("billing", "orders", queue).await.unwrap_or(0);
                let response = client.call(pull("billing", "orders", queue, offset, "*")).await;
                if response.code == 0 {
                    client.commit_offset("billing", "orders", queue, number(&response, "nextBeginOffset")).await;
                }
                records(&response.body)
            };
            for record in futures_util::future::join_all(queues.into_iter().map(consume_queue)).await.concat() {
                let fields = Vec::from_iter(record.body.split(' ').map(|field| field.parse::<u32>().unwrap()));
                let numbers = self.received.entry((fields[0] as usize, fields[1])).or_default();
                numbers.extend(Some(fields[2]).filter(|number| !numbers.contains(number)));
            }
        }
    }

    async fn send_many(&mut self) {
        for _ in 0..self.rng.usize(30..60) {
            self.send().await;
        }
    }

    async fn fault(&mut self) {
        let group = self.rng.usize(..2);
        let kind = self.rng.usize(..3);
        println!("fault {kind} in replica group {group}");
        let stopped = match [Fault::Kill, Fault::Elect].get(kind) {
            Some(fault) => self.cluster.fail_over_group(group, *fault).await.old,
            None => {
                let master = self.cluster.master_of(group).await;
                let replica = self.cluster.members(group).find(|member| *member != master).unwrap();
                self.cluster.broker(replica).stop().await;
                self.cluster.wait_until_group_in_sync(group).await;
                replica
            }
        };
        self.find_masters().await;
        self.send_many().await;
        self.cluster.recover(stopped).await;
    }

    async fn move_topic(&mut self, [source, target]: [&str; 2], queues: i32, wait: Wait) {
        println!("the topic moves to {target}, with {queues} queues");
        self.send_many().await;
        let release = if wait == Wait::Off { "--ignore-group billing" } else { "" };
        let line = format!("drain -b {source} -t orders --to {target} --queues {queues} --grace {GRACE} {release}");
        let mqadmin = self.mqadmin.clone();
        let command = eventually(async || matches!(mqadmin.run(&line).await.code, 0 | 3));
        tokio::join!(command, self.send_many());
        self.send_many().await;
        self.consume().await;
        if wait == Wait::On {
            self.fault().await;
        }
        let deadline = Instant::now() + Duration::from_secs(120);
        while self.mqadmin.run(&format!("drain -b {source} -t orders --status")).await.code != 0 {
            assert!(Instant::now() < deadline, "the source is not drained");
            self.send_many().await;
            self.consume().await;
        }
        if self.rng.bool() {
            println!("{source} deletes the topic");
            self.mqadmin.ok(&format!("deleteTopic -b {source} -t orders")).await;
        }
    }

    /// Returns the sequences that have arrived in another order.
    async fn finish(mut self) -> Vec<(Sequence, Vec<u32>)> {
        self.send_many().await;
        let deadline = Instant::now() + Duration::from_secs(60);
        while self.received.values().map(Vec::len).sum::<usize>() < self.sent.values().sum::<u32>() as usize {
            assert!(Instant::now() < deadline, "messages are lost: {:?} of {:?}", self.received, self.sent);
            self.consume().await;
        }
        self.received.into_iter().filter(|(_, numbers)| !numbers.is_sorted()).collect()
    }
}

async fn run(seed: u64, wait: Wait) -> Vec<(Sequence, Vec<u32>)> {
    println!("seed {seed}");
    let builder = if wait == Wait::On { Cluster::replica_group() } else { Cluster::builder() };
    let (cluster, mqadmin) = start(builder.proxies(1), FIFO).await;
    let mut model = Model {
        cluster,
        mqadmin,
        rng: fastrand::Rng::with_seed(seed),
        masters: Vec::new(),
        routes: vec![(Vec::new(), Instant::now()); REMOTING_PRODUCERS],
        sent: BTreeMap::new(),
        received: BTreeMap::new(),
    };
    model.find_masters().await;
    model.move_topic(["bk1", "bk2"], 16, wait).await;
    if wait == Wait::On {
        let queues = model.rng.i32(1..10);
        model.move_topic(["bk2", "bk1"], queues, wait).await;
    }
    model.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn random_moves_and_faults_keep_the_order_of_each_key() {
    for seed in model_seeds(by_level(0..1, 0..4)) {
        assert_eq!(run(seed, Wait::On).await, []);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_wait_keys_overtake_themselves() {
    assert_ne!(run(0, Wait::Off).await, []);
}
