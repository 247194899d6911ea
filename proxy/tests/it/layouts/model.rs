//! One seeded sequence of calls and faults for every layout. It checks loss, order, duplicates, early and late
//! redeliveries, and permissions. `LAYOUT_SEED` selects the sequence.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use grpc::proto::{self, Code};
use grpc_client::Client;
use remoting::{Command, RequestCode};
use serde_json::json;
use test_cluster::Cluster;
use test_cluster::requests::{create_group, create_topic};
use test_support::by_level;

use super::site::{Layout, Site, broker_name};
use crate::requests::wipe_write_permission;
use crate::sdk::*;

const INVISIBLE_TIME: Duration = Duration::from_secs(2);
/// Far more than the second that the manual promises, because the machine may be busy.
const MAX_LATENESS: Duration = Duration::from_secs(45);
const KEY_COUNT: usize = 6;

/// Each has a topic and a group of its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Normal,
    Fifo,
    Delay,
    Transaction,
}

const KINDS: [Kind; 4] = [Kind::Normal, Kind::Fifo, Kind::Delay, Kind::Transaction];

#[derive(Clone, Copy, Debug)]
enum Fault {
    RestartBroker,
    /// Calls go on while the second broker is down.
    Outage,
    RestartNameServer,
    RestartProxy,
    Drain,
    AddBroker,
    RevokeUser,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// It must be delivered from this time on.
    Due(Instant),
    /// A call about it has failed, so it may or may not be delivered.
    Unknown,
    /// It must not be delivered.
    Done,
}

struct Model {
    site: Site,
    random: fastrand::Rng,
    /// The brokers that have the topics and are up.
    brokers: Vec<usize>,
    user: usize,
    /// By the number that is the body.
    messages: Vec<(Kind, State)>,
    /// The highest consumed number of each message group.
    consumed: BTreeMap<String, usize>,
    dead_letters: Vec<usize>,
}

in_every_layout!(calls_and_faults: proxy Proxy, #[ignore = "slow"] direct Direct, #[ignore = "slow"] first_broker FirstBroker,
    #[ignore = "slow"] nginx Nginx, #[ignore = "slow"] haproxy HaProxy);
async fn calls_and_faults(layout: Layout) {
    let seed = std::env::var("LAYOUT_SEED").map_or_else(|_| fastrand::u64(..), |seed| seed.parse().unwrap());
    println!("LAYOUT_SEED={seed}");
    let site = Site::start(layout, Cluster::builder().masters(3).authentication(), json!({})).await;
    let (random, (messages, consumed, dead_letters)) = (fastrand::Rng::with_seed(seed), Default::default());
    let mut model = Model { site, random, brokers: Vec::new(), user: 0, messages, consumed, dead_letters };
    model.create_user().await;
    model.add_brokers(&[0, 1]).await;
    use Fault::*;
    let mut faults = [RestartBroker, Outage, RestartNameServer, RestartProxy, Drain, AddBroker, RevokeUser];
    model.random.shuffle(&mut faults);
    for fault in faults {
        model.calls().await;
        println!("{fault:?}");
        model.inject(fault).await;
    }
    model.calls().await;
    model.consume_all().await;
    model.check_dead_letters().await;
    let sent = model.messages.iter().filter(|(_, state)| *state == State::Done).count();
    assert!(sent * 2 > model.messages.len(), "only {sent} of {} messages were consumed", model.messages.len());
}

impl Model {
    fn user(&self) -> String {
        format!("user{}", self.user)
    }

    async fn create_user(&self) {
        let resources = KINDS.map(|kind| [(format!("Topic:{kind:?}"), "Pub,Sub"), (format!("Group:{kind:?}"), "Sub")]);
        let permissions: Vec<_> = resources.as_flattened().iter().map(|(name, actions)| (&**name, *actions)).collect();
        for broker in self.site.all() {
            self.site.client(broker).create_user((&self.user(), "secret"), &permissions).await;
        }
    }

    async fn add_brokers(&mut self, brokers: &[usize]) {
        for (name, broker) in KINDS.iter().flat_map(|kind| brokers.iter().map(move |it| (format!("{kind:?}"), *it))) {
            let settings = format!(r#","retryMaxTimes":1000,"consumeMessageOrderly":{}"#, name == "Fifo");
            self.site.client(broker).ok(create_group(&name, &settings)).await;
            let attributes = format!("+message.type={}", name.to_uppercase());
            self.site.create_topic(create_topic(&name, 2).field("attributes", attributes), [broker]).await;
        }
        self.brokers.extend(brokers);
        self.wait_for_routes().await;
    }

    /// Waits until each server that a client may call knows all brokers.
    async fn wait_for_routes(&self) {
        for (kind, broker) in KINDS.iter().flat_map(|kind| self.brokers.iter().map(move |broker| (kind, *broker))) {
            self.site.wait_for_route(&self.client(broker).await, &format!("{kind:?}"), 2 * self.brokers.len()).await;
        }
    }

    async fn client(&self, broker: usize) -> Client {
        self.site.connect(broker, &self.user()).await.with_credentials(&self.user(), "secret")
    }

    async fn inject(&mut self, fault: Fault) {
        match fault {
            Fault::RestartBroker => self.site.broker(0).restart().await,
            Fault::Outage => {
                self.site.broker(1).stop().await;
                self.brokers.retain(|broker| *broker != 1);
                self.calls().await;
                self.site.broker(1).start().await;
                self.brokers.push(1);
            }
            Fault::RestartNameServer => {
                self.site.name_server().restart().await;
                self.calls().await;
                for kind in KINDS {
                    self.site.wait_for_registration(&format!("{kind:?}"), self.brokers.len()).await;
                }
            }
            Fault::RestartProxy => {
                if let Some(proxy) = &mut self.site.proxy {
                    proxy.stop().await;
                    proxy.start().await;
                }
            }
            Fault::Drain => {
                self.site.name_server_client().ok(wipe_write_permission("bk2")).await;
                self.site.wait_for_route(&self.client(0).await, "Fifo", 2 * (self.brokers.len() - 1)).await;
                self.calls().await;
                let undo = Command::request(RequestCode::ADD_WRITE_PERM_OF_BROKER).field("brokerName", "bk2");
                self.site.name_server_client().ok(undo).await;
            }
            Fault::AddBroker => {
                // This moves keys, so an operator lets their consumers finish first.
                self.consume_all().await;
                self.add_brokers(&[2]).await;
            }
            Fault::RevokeUser => self.revoke_user().await,
        }
        self.wait_for_routes().await;
    }

    async fn revoke_user(&mut self) {
        for broker in self.site.all() {
            self.site
                .client(broker)
                .ok(Command::request(RequestCode::AUTH_DELETE_USER).field("username", self.user()))
                .await;
        }
        for &broker in &self.brokers {
            let client = self.client(broker).await;
            assert_eq!(code(&try_send(&client, message("Normal", "denied")).await.status), Code::Unauthorized);
            assert_eq!(receive(&client, &receive_request_of(Kind::Normal, broker)).await.0, Code::Unauthorized);
        }
        self.user += 1;
        self.create_user().await;
    }

    async fn calls(&mut self) {
        for _ in 0..by_level(30, 80) {
            let (kind, broker) = (self.random.choice(KINDS).unwrap(), *self.random.choice(&self.brokers).unwrap());
            let client = self.client(broker).await;
            match self.random.u8(..10) {
                0..6 => self.send(&client, kind).await,
                6..9 => self.receive(&client, kind, broker, Some(6)).await,
                _ => self.cancel(&client, kind, broker).await,
            }
        }
    }

    async fn send(&mut self, client: &Client, kind: Kind) {
        let (topic, number, now) = (format!("{kind:?}"), self.messages.len().to_string(), Instant::now());
        let message = match kind {
            Kind::Normal => message(&topic, &number),
            Kind::Fifo => fifo_message(&topic, &self.random.usize(..KEY_COUNT).to_string(), &number),
            Kind::Delay => message_with(&topic, &number, |it| {
                it.message_type = proto::MessageType::Delay.into();
                it.delivery_timestamp = Some((SystemTime::now() + Duration::from_millis(300)).into());
            }),
            Kind::Transaction => {
                message_with(&topic, &number, |it| it.message_type = proto::MessageType::Transaction.into())
            }
        };
        let mut response = try_send(client, message).await;
        let mut state = outcome(code(&response.status), State::Due(now));
        if let Some(entry) = response.entries.pop().filter(|_| kind == Kind::Transaction) {
            let (resolution, result) = match self.random.bool() {
                true => (proto::TransactionResolution::Commit, state),
                false => (proto::TransactionResolution::Rollback, State::Done),
            };
            let request = proto::EndTransactionRequest {
                topic: resource(&topic),
                message_id: number,
                transaction_id: entry.transaction_id,
                resolution: resolution.into(),
                ..Default::default()
            };
            let response: proto::EndTransactionResponse = client.unary("EndTransaction", &request).await.unwrap();
            state = outcome(code(&response.status), result);
        }
        self.messages.push((kind, state));
    }

    /// One in `rarity` messages each is left alone, postponed, or moved to the dead letters. The others are acknowledged.
    async fn receive(&mut self, client: &Client, kind: Kind, broker: usize, rarity: Option<u8>) {
        let (group, requested) = (format!("{kind:?}"), Instant::now());
        let (status, messages) = receive(client, &receive_request_of(kind, broker)).await;
        outcome(status, State::Done);
        let mut is_blocked = false;
        for message in messages {
            let number: usize = body(&message).parse().unwrap();
            let properties = message.system_properties.clone().unwrap();
            match self.messages[number] {
                (sent, _) if sent != kind => panic!("{number} is of another topic"),
                (_, State::Done) => panic!("{kind:?} {number} was consumed or rolled back"),
                (_, State::Due(time)) => assert!(time <= Instant::now(), "{kind:?} {number} is early"),
                (_, State::Unknown) => {}
            }
            let was_certain = self.messages[number].1 != State::Unknown;
            // An ordered consumer stops at the first message that it does not finish.
            let action = if is_blocked { 0 } else { rarity.map_or(u8::MAX, |rarity| self.random.u8(..rarity)) };
            let state = match action {
                0 => State::Due(requested + if kind == Kind::Fifo { Duration::ZERO } else { INVISIBLE_TIME }),
                1 => {
                    let due = Instant::now() + INVISIBLE_TIME / 2;
                    outcome(postpone(client, &group, &message, INVISIBLE_TIME / 2).await, State::Due(due))
                }
                2 => {
                    let state = outcome(forward_to_dead_letter_queue(client, &group, &message).await, State::Done);
                    self.dead_letters.extend((state == State::Done).then_some(number));
                    state
                }
                _ => outcome(ack(client, &group, &message).await, State::Done),
            };
            // A late call may have crossed the redelivery.
            let state = if action > 0 && requested.elapsed() > INVISIBLE_TIME { State::Unknown } else { state };
            self.messages[number].1 =
                if was_certain || state == State::Done && kind == Kind::Fifo { state } else { State::Unknown };
            is_blocked = kind == Kind::Fifo && state != State::Done;
            if let Some(key) = properties.message_group.filter(|_| state == State::Done && was_certain) {
                let highest = self.consumed.insert(key.clone(), number);
                assert!(highest < Some(number), "{key}: {number} follows {highest:?}");
            }
        }
    }

    /// A response may be on its way already. Then its messages return after their invisible time.
    async fn cancel(&mut self, client: &Client, kind: Kind, broker: usize) {
        let request = receive_request_of(kind, broker);
        let request =
            proto::ReceiveMessageRequest { long_polling_timeout: Duration::from_secs(20).try_into().ok(), ..request };
        let call = client.start("ReceiveMessage", &request).await.unwrap();
        tokio::time::sleep(Duration::from_millis(self.random.u64(..150))).await;
        call.cancel();
    }

    async fn consume_all(&mut self) {
        let start = Instant::now();
        while let Some(number) = self.messages.iter().position(|(_, state)| matches!(state, State::Due(_))) {
            let (kind, _) = self.messages[number];
            assert!(start.elapsed() < INVISIBLE_TIME + MAX_LATENESS, "{kind:?} {number} is lost or late");
            for broker in self.brokers.clone() {
                self.receive(&self.client(broker).await, kind, broker, None).await;
            }
        }
    }

    async fn check_dead_letters(&self) {
        let mut stored = Vec::new();
        for (topic, &broker) in
            KINDS.iter().flat_map(|kind| self.brokers.iter().map(move |it| (format!("%DLQ%{kind:?}"), it)))
        {
            if self.site.client(broker).max_offset(&topic, 0).await > 0 {
                stored.extend(self.site.client(broker).bodies(&topic, 0).await);
            }
        }
        assert!(self.dead_letters.iter().all(|number| stored.contains(&number.to_string())), "{stored:?}");
    }
}

fn receive_request_of(kind: Kind, broker: usize) -> proto::ReceiveMessageRequest {
    let name = format!("{kind:?}");
    proto::ReceiveMessageRequest {
        invisible_duration: INVISIBLE_TIME.try_into().ok(),
        long_polling_timeout: Duration::from_millis(20).try_into().ok(),
        ..receive_request(&broker_name(broker), &name, &name)
    }
}

async fn postpone(client: &Client, group: &str, message: &proto::Message, time: Duration) -> Code {
    let properties = message.system_properties.clone().unwrap();
    let request = proto::ChangeInvisibleDurationRequest {
        group: resource(group),
        topic: message.topic.clone(),
        receipt_handle: properties.receipt_handle.unwrap(),
        invisible_duration: time.try_into().ok(),
        message_id: properties.message_id,
        ..Default::default()
    };
    let response: proto::ChangeInvisibleDurationResponse =
        client.unary("ChangeInvisibleDuration", &request).await.unwrap();
    code(&response.status)
}

/// The state after a call. No fault may cause an error that blames the client.
#[track_caller]
fn outcome(code: Code, after_success: State) -> State {
    match code {
        Code::Ok | Code::MessageNotFound => after_success,
        // A restarted name server knows no topic at first, and a handle expires with its invisible time.
        Code::InternalServerError | Code::ProxyTimeout | Code::TopicNotFound | Code::InvalidReceiptHandle => {
            State::Unknown
        }
        _ => panic!("{code:?}"),
    }
}
