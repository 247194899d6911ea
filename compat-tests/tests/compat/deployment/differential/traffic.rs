//! Sends messages to whichever replica accepts them, and records them in the ledger.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use test_cluster::requests::message;
use test_cluster::{Cluster, TestClient};
use tokio::task::JoinSet;

use super::ledger::{Ledger, Payload, Queue};
use super::plan::{Tag, Topic};

const SEND_INTERVAL: Duration = Duration::from_millis(500);
const CONCURRENT_SENDS: usize = 8;

pub(super) struct Traffic {
    /// The clients of each master's replica group.
    replicas: Vec<Vec<TestClient>>,
    queues_per_master: i32,
    ledger: Arc<Mutex<Ledger>>,
    /// Each task sends to one queue.
    tasks: JoinSet<()>,
}

impl Traffic {
    pub(super) fn new(cluster: &Cluster, queues_per_master: i32, ledger: Arc<Mutex<Ledger>>) -> Traffic {
        let clients = |group| cluster.members(group).map(|broker| cluster.client(broker)).collect();
        Traffic { replicas: cluster.groups().map(clients).collect(), queues_per_master, ledger, tasks: JoinSet::new() }
    }

    /// Starts the steady sends to these topics, unless they have started.
    pub(super) fn start(&mut self, topics: &[Topic]) {
        if !self.tasks.is_empty() {
            return;
        }
        for queue in Vec::from_iter(topics.iter().flat_map(|topic| self.queues(*topic))) {
            let (replicas, ledger) = (self.replicas[queue.master].clone(), self.ledger.clone());
            self.tasks.spawn(async move {
                for tag in [Tag::A, Tag::B].into_iter().cycle() {
                    send(&replicas, &ledger, queue, tag, Payload::Harmless).await;
                    tokio::time::sleep(SEND_INTERVAL).await;
                }
            });
        }
    }

    pub(super) async fn stop(&mut self) {
        self.tasks.shutdown().await;
    }

    pub(super) async fn send(&self, topic: Topic, tag: Tag, payload: Payload, count: usize) {
        let queues = Vec::from_iter(self.queues(topic).into_iter().cycle().take(count));
        for batch in queues.chunks(CONCURRENT_SENDS) {
            join_all(batch.iter().map(|queue| send(&self.replicas[queue.master], &self.ledger, *queue, tag, payload)))
                .await;
        }
    }

    fn queues(&self, topic: Topic) -> Vec<Queue> {
        let of_master = |master| (0..self.queues_per_master).map(move |id| Queue { topic, master, id });
        (0..self.replicas.len()).flat_map(of_master).collect()
    }
}

/// A slave rejects the message, so at most one replica stores it, unless the master changes meanwhile.
async fn send(replicas: &[TestClient], ledger: &Mutex<Ledger>, queue: Queue, tag: Tag, payload: Payload) {
    let (number, body) = ledger.lock().unwrap().begin_send(queue, tag, payload);
    let request = message(&format!("{:?}", queue.topic), queue.id, &format!("UNIQ_KEY={body};TAGS={tag:?};"), &body);
    for replica in replicas {
        if replica.try_call(request.clone()).await.is_ok_and(|response| response.code == 0) {
            ledger.lock().unwrap().acknowledge(number);
            return;
        }
    }
}
