//! Concurrent clients that create every kind of state, and note what the broker has acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use remoting::{Command, RequestCode};
use store::record::MessageId;
use store::record::sys_flag::{TRANSACTION_COMMIT, TRANSACTION_ROLLBACK};
use test_cluster::{Cluster, Half, TestClient, requests};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::common::{lite, message, number, set};

/// The longest pause of a client between two rounds, in ms.
const MAX_PAUSE: u64 = 60;
/// The rounds that a client may be ahead of the slowest, so that a slow disk does not make the test larger.
const MAX_LEAD: usize = 30;

#[derive(Clone, Copy, Debug)]
enum Kind {
    Plain,
    Recreated,
    Compacted,
    Lite,
    Delayed,
    Transaction,
    Pop,
    User,
}

const KINDS: [Kind; 8] = [
    Kind::Plain,
    Kind::Recreated,
    Kind::Compacted,
    Kind::Lite,
    Kind::Delayed,
    Kind::Transaction,
    Kind::Pop,
    Kind::User,
];

/// What the broker has acknowledged. `consumed` and `acked` are noted before their requests instead.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    rounds: [usize; KINDS.len()],
    pub plain: Vec<(MessageId, String)>,
    pub consumed: i64,
    /// Of the topic that is deleted and created again.
    pub generation: usize,
    pub compacted: BTreeMap<String, usize>,
    pub lite: BTreeMap<String, Vec<String>>,
    /// Delayed, scheduled and committed messages.
    pub due: BTreeSet<String>,
    pub open: BTreeMap<String, Half>,
    pub popped: BTreeSet<String>,
    pub acked: BTreeSet<String>,
    pub users: Vec<String>,
}

pub struct Load {
    facts: Arc<Mutex<Facts>>,
    stop: CancellationToken,
    clients: JoinSet<()>,
}

impl Facts {
    /// The rounds that the slowest client has finished.
    pub fn rounds(&self) -> usize {
        self.rounds.into_iter().min().unwrap()
    }
}

impl Load {
    pub async fn start(cluster: &Cluster, seed: u64) -> Load {
        let admin = cluster.client(0);
        for topic in ["plain", "due", "popped"] {
            admin.create_topic(topic, 1).await;
        }
        admin.ok(requests::create_topic("compacted", 1).field("attributes", "+cleanup.policy=COMPACTION")).await;
        admin.ok(lite::create_parent(60)).await;
        admin.create_group("G").await;
        let mut load = Load { facts: Arc::default(), stop: CancellationToken::new(), clients: JoinSet::new() };
        for kind in KINDS {
            let (client, facts, stop) = (cluster.client(0), load.facts.clone(), load.stop.clone());
            let mut random = fastrand::Rng::with_seed(seed + kind as u64);
            load.clients.spawn(async move {
                for round in (1..).take_while(|_| !stop.is_cancelled()) {
                    run_round(kind, round, &client, &facts, &mut random).await;
                    facts.lock().rounds[kind as usize] = round;
                    loop {
                        tokio::time::sleep(Duration::from_millis(random.u64(..MAX_PAUSE))).await;
                        if round < facts.lock().rounds() + MAX_LEAD || stop.is_cancelled() {
                            break;
                        }
                    }
                }
            });
        }
        load
    }

    pub fn facts(&self) -> Facts {
        self.facts.lock().clone()
    }

    pub async fn stop(self) -> Facts {
        self.stop.cancel();
        self.clients.join_all().await;
        self.facts.lock().clone()
    }
}

/// The offset that the group commits in a generation of the recreated topic.
pub fn offset_of(generation: usize) -> i64 {
    generation as i64 % 3 + 1
}

async fn run_round(kind: Kind, round: usize, client: &TestClient, facts: &Mutex<Facts>, random: &mut fastrand::Rng) {
    let body = format!("{kind:?} {round}");
    match kind {
        Kind::Plain => {
            let body = body + &"x".repeat(random.usize(..3000));
            let response = client.send("plain", 0, "", &body).await;
            facts.lock().plain.push((id_of(&response), body));
            let consumed = number(&response, "queueOffset");
            facts.lock().consumed = consumed;
            client.commit_offset("G", "plain", 0, consumed).await;
        }
        // A deletion also saves the consumer offsets.
        Kind::Recreated if round % 4 == 1 => {
            client.ok(requests::delete_topic("recreated")).await;
            facts.lock().generation = round;
            client.create_topic("recreated", 1).await;
            for _ in 0..offset_of(round) {
                client.send("recreated", 0, "", &round.to_string()).await;
            }
            client.commit_offset("G", "recreated", 0, offset_of(round)).await;
            client.create_topic("other", 1).await;
            client.ok(requests::delete_topic("other")).await;
        }
        Kind::Compacted => {
            let key = format!("k{}", random.usize(..12));
            client.send("compacted", 0, &format!("KEYS={key}"), &round.to_string()).await;
            facts.lock().compacted.insert(key, round);
        }
        Kind::Lite => {
            let name = format!("l{}", random.usize(..5));
            client.ok(lite::send(&name, &body)).await;
            facts.lock().lite.entry(name).or_default().push(body);
        }
        Kind::Delayed => {
            let (soon, late) = match random.bool() {
                true => ("DELAY=1".to_owned(), "DELAY=2"),
                false => (format!("TIMER_DELAY_MS={}", random.u32(1..1500)), "TIMER_DELAY_SEC=3600"),
            };
            client.send("due", 0, late, "never within the test").await;
            client.send("due", 0, &format!("{soon};UNIQ_KEY=D{round}"), &body).await;
            facts.lock().due.insert(body);
        }
        Kind::Transaction => {
            let outcome = random.choice([Some(TRANSACTION_COMMIT), Some(TRANSACTION_ROLLBACK), None]).unwrap();
            let body = if outcome == Some(TRANSACTION_ROLLBACK) { format!("never {body}") } else { body };
            let request = message("due", 0, &format!("TRAN_MSG=true;PGROUP=PG;UNIQ_KEY=T{round}"), &body);
            let response =
                client.ok(set(set(request, "bornTimestamp", store::clock::now_millis()), "sysFlag", 4)).await;
            let half = Half::of_response(&response);
            match outcome {
                Some(outcome) => _ = client.ok(half.end(outcome)).await,
                None => _ = facts.lock().open.insert(body.clone(), half),
            }
            facts.lock().due.extend((outcome == Some(TRANSACTION_COMMIT)).then_some(body));
        }
        Kind::Pop => {
            client.send("popped", 0, "", &body).await;
            facts.lock().popped.insert(body);
            for (found, handle) in client.pop(set(requests::pop("G", "popped", -1), "invisibleTime", 1000)).await {
                // The others are never acknowledged.
                if found.body.ends_with(['1', '2', '4', '5', '7', '8', '9']) {
                    facts.lock().acked.insert(found.body);
                    client.call(requests::ack("G", "popped", &handle)).await;
                }
            }
        }
        Kind::User if round % 10 == 1 => {
            let name = format!("user{round}");
            let user = format!(r#"{{"username":"{name}","password":"secret"}}"#);
            client
                .ok(Command::request(RequestCode::AUTH_CREATE_USER).field("username", &name).body(user.into_bytes()))
                .await;
            let acl = r#"{"policies":[{"policyType":"Custom","entries":[{"resource":"Topic:plain","actions":["Pub"],"decision":"Allow"}]}]}"#;
            let request = Command::request(RequestCode::AUTH_CREATE_ACL).field("subject", format!("User:{name}"));
            client.ok(request.body(acl.as_bytes().to_vec())).await;
            facts.lock().users.push(name);
        }
        Kind::Recreated | Kind::User => {}
    }
}

fn id_of(response: &Command) -> MessageId {
    MessageId::parse(response.get("msgId").unwrap()).unwrap()
}
