//! After random purges and faults, no read finds a purged message, and each read finds all others.

use test_cluster::requests::{create_topic, pop};
use test_cluster::responses::number;
use test_cluster::{Cluster, Fault, Half};
use test_support::{by_level, eventually, model_seeds};

use super::{assert_no_loss_is_reported, find_by_key, is_found_by_id, mark_time, pull_all};

const TOPICS: [&str; 2] = ["orders", "other"];
const RETRIES: &str = "%RETRY%billing";
const QUEUES: i32 = 2;
const STEPS: usize = 120;

struct Message {
    replica_group: usize,
    /// A retry of this topic is stored in [`RETRIES`].
    topic: &'static str,
    stored_in: &'static str,
    queue: i32,
    queue_offset: i64,
    log_offset: i64,
    body: String,
    is_purged: bool,
}

struct Model {
    cluster: Cluster,
    rng: fastrand::Rng,
    messages: Vec<Message>,
    /// Each time has the number of messages before it.
    times: Vec<(u128, usize)>,
    checks: usize,
}

impl Model {
    async fn send(&mut self) {
        let replica_group = self.rng.usize(..2);
        let topic = TOPICS[usize::from(self.rng.u8(..4) == 0)];
        let (stored_in, queue) = if self.rng.u8(..4) == 0 { (RETRIES, 0) } else { (topic, self.rng.i32(0..QUEUES)) };
        let body = format!("m{}", self.messages.len());
        let origin = if stored_in == RETRIES { format!("RETRY_TOPIC={topic};") } else { String::new() };
        let client = self.cluster.client(self.cluster.master_of(replica_group).await);
        let sent = client.send(stored_in, queue, &format!("KEYS={body};{origin}"), &body).await;
        let (queue_offset, log_offset) = (number(&sent, "queueOffset"), Half::of_response(&sent).log_offset);
        let earlier = self.of_queue(replica_group, stored_in, queue).count();
        assert_eq!(queue_offset, earlier as i64, "offsets keep counting");
        self.messages.push(Message {
            replica_group,
            topic,
            stored_in,
            queue,
            queue_offset,
            log_offset,
            body,
            is_purged: false,
        });
    }

    fn of_queue(&self, replica_group: usize, topic: &str, queue: i32) -> impl Iterator<Item = &Message> {
        self.messages
            .iter()
            .filter(move |it| (it.replica_group, it.stored_in, it.queue) == (replica_group, topic, queue))
    }

    async fn purge(&mut self) {
        let time = self.rng.choice(&self.times).copied().filter(|_| self.rng.bool());
        let option = time.map(|(time, _)| format!("--before {time}")).unwrap_or_default();
        let covered = time.map_or(self.messages.len(), |(_, count)| count);
        println!("purge {option}, which covers {covered} messages");
        // A name server may still list a former master.
        let mqadmin = self.cluster.mqadmin();
        eventually(async || mqadmin.run(&format!("purge -t orders --force {option}")).await.code == 0).await;
        self.messages[..covered].iter_mut().filter(|it| it.topic == "orders").for_each(|it| it.is_purged = true);
    }

    async fn fault(&mut self) {
        let group = self.rng.usize(..2);
        let master = self.cluster.master_of(group).await;
        let replica = self.cluster.members(group).find(|member| *member != master).unwrap();
        let kind = self.rng.u8(..4);
        println!("fault {kind} in replica group {group}");
        match kind {
            0 | 1 => {
                let failover =
                    self.cluster.fail_over_group(group, [Fault::Kill, Fault::Elect][usize::from(kind)]).await;
                self.cluster.recover(failover.old).await;
            }
            _ => {
                self.cluster.broker(replica).stop().await;
                self.cluster.wait_until_group_in_sync(group).await;
                self.send().await;
                self.purge().await;
                if kind == 3 {
                    self.cluster.broker(master).kill();
                    self.cluster.broker(master).start().await;
                }
                self.cluster.recover(replica).await;
                self.cluster.elect(replica).await;
                self.cluster.wait_until_group_in_sync(group).await;
            }
        }
    }

    async fn check(&mut self) {
        self.checks += 1;
        for group in 0..2 {
            let client = self.cluster.client(self.cluster.master_of(group).await);
            let queues = TOPICS.into_iter().flat_map(|topic| (0..QUEUES).map(move |queue| (topic, queue)));
            for (topic, queue) in queues.chain([(RETRIES, 0)]) {
                let kept = || self.of_queue(group, topic, queue).filter(|it| !it.is_purged);
                let expected = Vec::from_iter(kept().map(|it| it.body.clone()));
                assert_eq!(pull_all(&client, "billing", topic, queue).await, expected, "pull {topic} {queue}");
                if topic == RETRIES {
                    continue;
                }
                let end = self.of_queue(group, topic, queue).count() as i64;
                assert_eq!(client.min_offset(topic, queue).await, kept().next().map_or(end, |it| it.queue_offset));
                let popped = client.pop(pop(&format!("popper{}", self.checks), topic, queue)).await;
                assert_eq!(Vec::from_iter(popped.into_iter().map(|it| it.0.body)), expected, "pop {topic} {queue}");
            }
            for message in self.messages.iter().filter(|it| it.replica_group == group) {
                let found = find_by_key(&client, message.stored_in, &message.body).await;
                assert_eq!(found.is_empty(), message.is_purged, "the key {}", message.body);
                assert_eq!(is_found_by_id(&client, message.log_offset).await, !message.is_purged, "{}", message.body);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn random_purges_and_faults_hide_exactly_the_purged_messages() {
    for seed in model_seeds(by_level(0..1, 0..4)) {
        println!("seed {seed}");
        let cluster = Cluster::replica_group().masters(2).start().await;
        for (topic, queues) in [("orders", QUEUES), ("other", QUEUES), (RETRIES, 1)] {
            cluster.create_topic(create_topic(topic, queues), cluster.groups()).await;
        }
        let rng = fastrand::Rng::with_seed(seed);
        let mut model = Model { cluster, rng, messages: Vec::new(), times: Vec::new(), checks: 0 };
        for step in 1..=STEPS {
            match model.rng.u8(..100) {
                _ if step % 30 == 0 => model.fault().await,
                ..6 => model.purge().await,
                6..20 => {
                    model.times.push((mark_time().await, model.messages.len()));
                    continue;
                }
                _ => {
                    model.send().await;
                    continue;
                }
            }
            model.check().await;
        }
        assert!(model.messages.iter().any(|it| it.is_purged) && model.messages.iter().any(|it| !it.is_purged));
        assert_no_loss_is_reported(&model.cluster).await;
    }
}
