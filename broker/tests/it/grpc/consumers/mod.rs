//! Consumers and client sessions, on a broker with short minimum times.

mod dead_letters;
mod large_messages;
mod lite;
mod receive;
mod sessions;

use std::time::Duration;

use ::grpc::proto::{self, Code};
use broker::Running;
use broker::lifecycle::start_with_proxy;
use config::{BrokerSetup, ProxyConfig, ProxySetup};
use grpc_client::Client;
use tempfile::TempDir;
use test_support::eventually;

use super::{code, connect, create_topic, receive, receive_request, resource};
use crate::common::{self, TestClient};

type Adjust = fn(&mut BrokerSetup, &mut ProxyConfig);

/// A broker, a remoting connection to it, and the client `c1`.
struct Fixture {
    running: Running,
    admin: TestClient,
    client: Client,
    adjust: Adjust,
    dir: TempDir,
}

impl Fixture {
    /// With the topic `T` of one queue.
    async fn start() -> Fixture {
        Fixture::with(|_, _| {}).await.and_topic("NORMAL").await
    }

    async fn with(adjust: Adjust) -> Fixture {
        Fixture::open(tempfile::tempdir().unwrap(), adjust).await
    }

    async fn and_topic(self, message_type: &str) -> Fixture {
        create_topic(&self.admin, "T", 1, message_type).await;
        self
    }

    async fn open(dir: TempDir, adjust: Adjust) -> Fixture {
        let mut proxy = ProxySetup::default();
        (proxy.proxy.grpc_server_port, proxy.proxy.remoting_listen_port) = (0, 0);
        proxy.proxy.grpc_client_consumer_min_long_polling_timeout_millis = 0;
        proxy.proxy.min_invisible_time_mills_for_recv = 100;
        let setup = common::setup(dir.path(), |setup| {
            (setup.store.timer_precision_ms, setup.broker.revive_interval) = (100, 50);
            adjust(setup, &mut proxy.proxy);
        });
        let running = start_with_proxy(setup, Some(proxy)).await.unwrap();
        let (admin, client) = (TestClient::connect(running.addr()).await, connect(running.addr(), "c1").await);
        Fixture { running, admin, client, adjust, dir }
    }

    async fn restart(self) -> Fixture {
        self.running.stop().await;
        Fixture::open(self.dir, self.adjust).await
    }

    async fn stop(self) {
        self.running.stop().await;
    }

    /// The client ids in the group `G`.
    fn members(&self) -> Vec<String> {
        self.running.parts().clients.consumers.client_ids("G").unwrap_or_default()
    }
}

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The receive of a simple consumer in `G` from `T`. Its messages stay invisible for longer than any test.
fn simple() -> proto::ReceiveMessageRequest {
    let invisible_duration = Duration::from_secs(3600).try_into().ok();
    proto::ReceiveMessageRequest { invisible_duration, ..receive_request("bk1", "G", "T") }
}

/// The receive of a push consumer.
fn push() -> proto::ReceiveMessageRequest {
    proto::ReceiveMessageRequest { auto_renew: true, invisible_duration: None, ..simple() }
}

fn polling(time: Duration, request: proto::ReceiveMessageRequest) -> proto::ReceiveMessageRequest {
    proto::ReceiveMessageRequest { long_polling_timeout: time.try_into().ok(), ..request }
}

/// Receives until there are `count` messages.
async fn take(client: &Client, request: &proto::ReceiveMessageRequest, count: usize) -> Vec<proto::Message> {
    let (request, mut messages) = (polling(millis(300), request.clone()), Vec::new());
    eventually(async || {
        let (code, received) = receive(client, &request).await;
        assert!(matches!(code, Code::Ok | Code::MessageNotFound), "{code:?}");
        messages.extend(received);
        messages.len() >= count
    })
    .await;
    assert_eq!(messages.len(), count);
    messages
}

async fn take_one(client: &Client, request: &proto::ReceiveMessageRequest) -> proto::Message {
    take(client, request, 1).await.remove(0)
}

/// The code of a receive that does not wait.
async fn probe(client: &Client, request: &proto::ReceiveMessageRequest) -> Code {
    receive(client, &polling(Duration::ZERO, request.clone())).await.0
}

fn fields(message: &proto::Message) -> &proto::SystemProperties {
    message.system_properties.as_ref().unwrap()
}

/// The first bytes of the body, and the delivery attempt.
fn attempt(message: &proto::Message) -> (&str, i32) {
    (std::str::from_utf8(&message.body[..message.body.len().min(8)]).unwrap(), fields(message).delivery_attempt())
}

fn with_handle(message: &proto::Message, handle: &str) -> proto::Message {
    let mut message = message.clone();
    message.system_properties.as_mut().unwrap().receipt_handle = Some(handle.to_owned());
    message
}

/// Replaces one word of the receipt handle.
fn with_handle_word(message: &proto::Message, index: usize, word: impl ToString) -> proto::Message {
    let mut words: Vec<_> = fields(message).receipt_handle().split(' ').map(str::to_owned).collect();
    words[index] = word.to_string();
    with_handle(message, &words.join(" "))
}

/// Changes the invisible time of a message of `G`, and returns it with its new handle.
async fn change(client: &Client, message: &proto::Message, time: Duration) -> Result<proto::Message, Code> {
    let request = proto::ChangeInvisibleDurationRequest {
        group: resource("G"),
        topic: message.topic.clone(),
        receipt_handle: fields(message).receipt_handle().to_owned(),
        invisible_duration: time.try_into().ok(),
        lite_topic: fields(message).lite_topic.clone(),
        ..Default::default()
    };
    let response: proto::ChangeInvisibleDurationResponse =
        client.unary("ChangeInvisibleDuration", &request).await.unwrap();
    match code(&response.status) {
        Code::Ok => Ok(with_handle(message, &response.receipt_handle)),
        code => Err(code),
    }
}

/// Moves a message to the dead letter topic of `G`.
async fn forward(client: &Client, message: &proto::Message) -> Code {
    test_cluster::sdk::forward_to_dead_letter_queue(client, "G", message).await
}

/// The heartbeat of a consumer in `G`.
async fn heartbeat(client: &Client) -> Code {
    let request = proto::HeartbeatRequest { group: resource("G"), client_type: proto::ClientType::PushConsumer.into() };
    code(&client.unary::<proto::HeartbeatResponse>("Heartbeat", &request).await.unwrap().status)
}

async fn terminate(client: &Client) -> Code {
    let request = proto::NotifyClientTerminationRequest { group: resource("G") };
    let response = client.unary::<proto::NotifyClientTerminationResponse>("NotifyClientTermination", &request);
    code(&response.await.unwrap().status)
}
