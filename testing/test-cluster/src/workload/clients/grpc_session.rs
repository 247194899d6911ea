//! A gRPC client that has queried its route and exchanged its settings, as the SDKs do.

use std::io;
use std::time::Duration;

use grpc::proto::settings::PubSub;
use grpc::proto::telemetry_command::Command;
use grpc::proto::{self, ClientType, Code, Resource};
use grpc_client::{Call, Client};
use prost::Message;
use tokio::time::{sleep, timeout};

use super::connection::REQUEST_TIMEOUT;
use super::{HEARTBEAT_INTERVAL, Workload};
use crate::workload::flows::Filter;

/// The shortest that the broker accepts.
pub(super) const POLLING_TIME: Duration = Duration::from_secs(5);
/// That of a simple consumer. Automatic renewal keeps messages invisible for longer.
pub(super) const INVISIBLE_TIME: Duration = Duration::from_secs(15);

pub(super) struct Session {
    client: Client,
    client_type: ClientType,
    queue: proto::MessageQueue,
    filter: proto::FilterExpression,
    pub(super) topic: Option<Resource>,
    pub(super) group: Option<Resource>,
}

impl Session {
    /// Returns the session and its telemetry stream. A consumer has a group and a filter.
    pub(super) async fn open(
        workload: &Workload,
        client_type: ClientType,
        topic: &str,
        subscription: Option<(&str, Filter)>,
    ) -> io::Result<(Session, Call)> {
        let broker = workload.broker().await?;
        let mut client = Client::connect(broker).await.map_err(io::Error::other)?.with_id(&workload.new_client_id());
        if let Some((name, password)) = workload.settings.user {
            client = client.with_credentials(name, password);
        }
        let (kind, expression) = subscription.map_or(Filter::All, |(_, filter)| filter).expression();
        let kind = if kind == "TAG" { proto::FilterType::Tag } else { proto::FilterType::Sql };
        let filter = proto::FilterExpression { r#type: kind.into(), expression: expression.to_owned() };
        let (topic, group) = (Some(resource(topic)), subscription.map(|(group, _)| resource(group)));
        let mut session = Session { client, client_type, queue: Default::default(), filter, topic, group };

        let address = proto::Address { host: broker.ip().to_string(), port: broker.port().into() };
        let endpoints = Some(proto::Endpoints { scheme: proto::AddressScheme::IPv4.into(), addresses: vec![address] });
        let request = proto::QueryRouteRequest { topic: session.topic.clone(), endpoints: endpoints.clone() };
        let mut route: proto::QueryRouteResponse = session.call("QueryRoute", &request).await?;
        require(route.status)?;
        session.queue = proto::MessageQueue { id: -1, ..route.message_queues.pop().unwrap_or_default() };

        let settings = proto::Settings {
            client_type: Some(client_type.into()),
            access_point: endpoints,
            pub_sub: Some(session.pub_sub()),
            ..Default::default()
        };
        let mut telemetry = session.client.open("Telemetry").await.map_err(io::Error::other)?;
        telemetry.send(&proto::TelemetryCommand { status: None, command: Some(Command::Settings(settings)) });
        timeout(REQUEST_TIMEOUT, telemetry.receiver.bytes()).await?.map_err(io::Error::other)?;
        session.heartbeat().await?;
        Ok((session, telemetry))
    }

    pub(super) async fn call<R: Message + Default>(&self, method: &str, request: &impl Message) -> io::Result<R> {
        timeout(REQUEST_TIMEOUT, self.client.unary(method, request)).await?.map_err(io::Error::other)
    }

    /// Sends a heartbeat periodically, beginning after one interval.
    pub(super) async fn keep_alive(&self) -> io::Result<()> {
        loop {
            sleep(HEARTBEAT_INTERVAL).await;
            self.heartbeat().await?;
        }
    }

    /// Begins a receive.
    pub(super) async fn receive(&self) -> io::Result<Call> {
        let auto_renew = self.client_type != ClientType::SimpleConsumer;
        let request = proto::ReceiveMessageRequest {
            group: self.group.clone(),
            message_queue: Some(self.queue.clone()),
            filter_expression: Some(self.filter.clone()),
            batch_size: 32,
            invisible_duration: INVISIBLE_TIME.try_into().ok().filter(|_| !auto_renew),
            auto_renew,
            long_polling_timeout: POLLING_TIME.try_into().ok(),
            attempt_id: Some(format!("{:032x}", fastrand::u128(..))),
        };
        self.client.with_timeout(REQUEST_TIMEOUT).start("ReceiveMessage", &request).await.map_err(io::Error::other)
    }

    async fn heartbeat(&self) -> io::Result<()> {
        let request = proto::HeartbeatRequest { group: self.group.clone(), client_type: self.client_type.into() };
        require(self.call::<proto::HeartbeatResponse>("Heartbeat", &request).await?.status)
    }

    fn pub_sub(&self) -> PubSub {
        let (topic, group) = (self.topic.clone(), self.group.clone());
        if group.is_none() {
            return PubSub::Publishing(proto::Publishing { topics: topic.into_iter().collect(), ..Default::default() });
        }
        let subscriptions = vec![proto::SubscriptionEntry { topic, expression: Some(self.filter.clone()) }];
        PubSub::Subscription(proto::Subscription { group, subscriptions, ..Default::default() })
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.client.disconnect();
    }
}

/// Turns a status other than OK into an error.
pub(super) fn require(status: Option<proto::Status>) -> io::Result<()> {
    let status = status.unwrap_or_default();
    if status.code() == Code::Ok {
        Ok(())
    } else {
        Err(io::Error::other(format!("{:?}: {}", status.code(), status.message)))
    }
}

pub(super) fn lite_topic(key: u64) -> String {
    format!("lite{key}")
}

fn resource(name: &str) -> Resource {
    Resource { name: name.to_owned(), ..Resource::default() }
}
