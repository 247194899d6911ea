//! The gRPC service on a broker's own port, and the fixture of its tests.
#![allow(dead_code)]

mod access;
mod cluster;
mod consumers;
mod pull;
mod routes;
mod send;
mod tools;
mod transactions;

use std::net::SocketAddr;
use std::time::Duration;

use ::grpc::proto::{self, Code};
use grpc_client::{Call, Client};
use remoting::Command;
use test_cluster::requests;

use crate::common::{LIMIT, TestBroker, TestClient};

/// Connects a client with an id, which identifies itself as the Java SDK.
pub async fn connect(addr: SocketAddr, client_id: &str) -> Client {
    let client = Client::connect(addr).await.unwrap().with_id(client_id).with_timeout(LIMIT);
    client.with_metadata("x-mq-language", "JAVA").with_metadata("x-mq-client-version", "5.0.7")
}

/// Starts a broker without a name server that has the `NORMAL` topic `T` with one queue, and connects the client `c1`.
pub async fn broker_with_topic() -> (TestBroker, Client) {
    let broker = TestBroker::start().await;
    create_topic(&broker.connect().await, "T", 1, "NORMAL").await;
    let client = connect(broker.running().addr(), "c1").await;
    (broker, client)
}

/// The request that creates a topic with a `message.type`.
pub fn topic_request(name: &str, queues: i32, message_type: &str) -> Command {
    requests::create_topic(name, queues).field("attributes", format!("+message.type={message_type}"))
}

/// Creates a topic with a `message.type`.
pub async fn create_topic(admin: &TestClient, name: &str, queues: i32, message_type: &str) {
    let response = admin.call(topic_request(name, queues, message_type)).await;
    assert_eq!(response.code, 0, "{:?}", response.remark);
}

/// A topic or a group.
pub fn resource(name: &str) -> Option<proto::Resource> {
    Some(proto::Resource { name: name.to_owned(), ..Default::default() })
}

/// The code of a response's status.
pub fn code(status: &Option<proto::Status>) -> Code {
    status.as_ref().expect("a status").code()
}

/// The endpoints that a client sends when it has dialled `addr`.
pub fn endpoints(addr: SocketAddr) -> Option<proto::Endpoints> {
    let address = proto::Address { host: addr.ip().to_string(), port: addr.port().into() };
    // 1 is IPv4.
    Some(proto::Endpoints { scheme: 1, addresses: vec![address] })
}

/// Queries a route, as a client that has dialled `addr`.
pub async fn query_route(client: &Client, addr: SocketAddr, topic: &str) -> proto::QueryRouteResponse {
    let request = proto::QueryRouteRequest { topic: resource(topic), endpoints: endpoints(addr) };
    client.unary("QueryRoute", &request).await.unwrap()
}

/// A normal message whose id is made of its body.
pub fn message(topic: &str, body: &str) -> proto::Message {
    let properties = proto::SystemProperties {
        message_id: format!("id-{}", body.chars().take(32).collect::<String>()),
        message_type: proto::MessageType::Normal.into(),
        ..Default::default()
    };
    proto::Message {
        topic: resource(topic),
        system_properties: Some(properties),
        body: body.as_bytes().to_vec().into(),
        ..Default::default()
    }
}

/// Sends one message, whatever the result.
pub async fn try_send(client: &Client, message: proto::Message) -> proto::SendMessageResponse {
    client.unary("SendMessage", &proto::SendMessageRequest { messages: vec![message] }).await.unwrap()
}

/// Sends one message that the broker must accept.
pub async fn send(client: &Client, message: proto::Message) -> proto::SendResultEntry {
    let mut response = try_send(client, message).await;
    assert_eq!(code(&response.status), Code::Ok, "{response:?}");
    response.entries.remove(0)
}

/// The receive of a simple consumer: up to 32 messages, invisible for a minute, with a long poll of 20 seconds.
pub fn receive_request(broker: &str, group: &str, topic: &str) -> proto::ReceiveMessageRequest {
    let broker = Some(proto::Broker { name: broker.to_owned(), ..Default::default() });
    proto::ReceiveMessageRequest {
        group: resource(group),
        message_queue: Some(proto::MessageQueue { topic: resource(topic), id: -1, broker, ..Default::default() }),
        filter_expression: all_tags(),
        batch_size: 32,
        invisible_duration: Duration::from_secs(60).try_into().ok(),
        long_polling_timeout: Duration::from_secs(20).try_into().ok(),
        ..Default::default()
    }
}

/// The filter `*`.
pub fn all_tags() -> Option<proto::FilterExpression> {
    Some(proto::FilterExpression { r#type: proto::FilterType::Tag.into(), expression: "*".to_owned() })
}

/// Returns the status and the messages of a receive.
pub async fn receive(client: &Client, request: &proto::ReceiveMessageRequest) -> (Code, Vec<proto::Message>) {
    use proto::receive_message_response::Content;
    let responses: Vec<proto::ReceiveMessageResponse> = client.collect("ReceiveMessage", request).await.unwrap();
    let (mut status, mut messages) = (None, Vec::new());
    for content in responses.into_iter().filter_map(|response| response.content) {
        match content {
            Content::Status(received) => status = Some(received),
            Content::Message(message) => messages.push(message),
            Content::DeliveryTimestamp(_) => {}
        }
    }
    (code(&status), messages)
}

/// Acknowledges a received message.
pub async fn ack(client: &Client, group: &str, message: &proto::Message) -> Code {
    let properties = message.system_properties.clone().unwrap();
    let entry = proto::AckMessageEntry {
        message_id: properties.message_id,
        receipt_handle: properties.receipt_handle.unwrap(),
        lite_topic: properties.lite_topic,
    };
    let request =
        proto::AckMessageRequest { group: resource(group), topic: message.topic.clone(), entries: vec![entry] };
    code(&client.unary::<proto::AckMessageResponse>("AckMessage", &request).await.unwrap().status)
}

/// The settings of a producer.
pub fn producer_settings(topic: &str) -> proto::Settings {
    let publishing = proto::Publishing { topics: resource(topic).into_iter().collect(), ..Default::default() };
    proto::Settings {
        client_type: Some(proto::ClientType::Producer.into()),
        pub_sub: Some(proto::settings::PubSub::Publishing(publishing)),
        ..Default::default()
    }
}

/// The settings of a consumer that subscribes to all messages of a topic.
pub fn consumer_settings(client_type: proto::ClientType, group: &str, topic: &str) -> proto::Settings {
    let subscriptions = vec![proto::SubscriptionEntry { topic: resource(topic), expression: all_tags() }];
    let subscription = proto::Subscription { group: resource(group), subscriptions, ..Default::default() };
    proto::Settings {
        client_type: Some(client_type.into()),
        pub_sub: Some(proto::settings::PubSub::Subscription(subscription)),
        ..Default::default()
    }
}

/// Opens a telemetry stream and sends the settings. The server's settings are the next message.
pub async fn telemetry(client: &Client, settings: proto::Settings) -> Call {
    let mut call = client.open("Telemetry").await.unwrap();
    let command = Some(proto::telemetry_command::Command::Settings(settings));
    call.send(&proto::TelemetryCommand { command, ..Default::default() });
    call
}

/// As [`telemetry`], and waits for the server's settings.
pub async fn register(client: &Client, settings: proto::Settings) -> Call {
    let mut call = telemetry(client, settings).await;
    let response = call.message::<proto::TelemetryCommand>().await.unwrap().expect("the server's settings");
    assert_eq!(code(&response.status), Code::Ok, "{response:?}");
    call
}
