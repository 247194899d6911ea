//! Sends to each queue of the running brokers, whatever the routes say.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use test_cluster::requests::message;
use test_cluster::workload::{Checker, SendId, SendOutcome};
use test_cluster::{Cluster, TestClient};
use tokio::task::JoinHandle;

use super::plan::{QUEUES, QUEUES_PER_BROKER, topic};

/// A pause can be measured too short by this time.
const SEND_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Producer {
    checker: Arc<Mutex<Checker>>,
    /// The brokers that have the topic.
    brokers: Vec<TestClient>,
    /// The last send of each queue. The next one does not overtake it.
    sends: [Option<JoinHandle<()>>; QUEUES as usize],
}

impl Producer {
    pub(super) fn new(checker: Arc<Mutex<Checker>>) -> Producer {
        Producer { checker, brokers: Vec::new(), sends: Default::default() }
    }

    /// Adds the queues of the next broker.
    pub(super) fn add_broker(&mut self, cluster: &Cluster) {
        self.brokers.push(cluster.client(self.brokers.len()));
    }

    /// Sends until the task is aborted.
    pub(super) async fn run(producer: Arc<Mutex<Producer>>) {
        loop {
            producer.lock().unwrap().send_to_each_queue();
            tokio::time::sleep(SEND_INTERVAL).await;
        }
    }

    /// Begins one send for each queue that exists and has responded to its last send.
    pub(super) fn send_to_each_queue(&mut self) {
        let mut checker = self.checker.lock().unwrap();
        for (queue, last_send) in self.sends.iter_mut().enumerate() {
            let id = checker.begin(0, Instant::now());
            match self.brokers.get(queue / QUEUES_PER_BROKER as usize) {
                Some(broker) if last_send.as_ref().is_none_or(JoinHandle::is_finished) => {
                    *last_send = Some(tokio::spawn(send(broker.clone(), id, self.checker.clone())));
                }
                _ => checker.sent(id, SendOutcome::Void),
            }
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.sends.iter().flatten().all(JoinHandle::is_finished)
    }
}

async fn send(broker: TestClient, id: SendId, checker: Arc<Mutex<Checker>>) {
    let properties = format!("UNIQ_KEY={};TAGS={};", id.unique_key(), id.tag());
    let request = message(&topic(), (id.number % QUEUES_PER_BROKER) as i32, &properties, &id.body(0));
    match broker.try_call(request).await {
        Ok(response) if response.code == 0 => checker.lock().unwrap().stored(id, Instant::now()),
        _ => checker.lock().unwrap().sent(id, SendOutcome::Unknown),
    }
}
