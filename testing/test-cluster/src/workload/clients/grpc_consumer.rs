//! gRPC consumers: simple, push, FIFO and lite.

use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

use grpc::proto::receive_message_response::Content;
use grpc::proto::{self, ClientType, Code, SystemProperties};
use tokio::time::{sleep, timeout};

use super::connection::REQUEST_TIMEOUT;
use super::grpc_session::{INVISIBLE_TIME, Session, lite_topic, require};
use crate::workload::checker::Delivery;
use crate::workload::{Consumer, GroupId, SendId, Workload};

const MAX_ATTEMPTS: i32 = 3;
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// One in so many receives is followed by a pause that is longer than a simple consumer's invisible time.
const SLOW_PERIOD: u64 = 200;
const SLOW_PAUSE: Duration = Duration::from_secs(20);

struct Member<'a> {
    workload: &'a Workload,
    session: Session,
    group: GroupId,
    consumer: Consumer,
}

pub(super) async fn run(workload: &Workload, group: GroupId) -> io::Result<()> {
    let flow = &workload.flows[group.flow];
    let settings = &flow.groups[group.index];
    let client_type = match settings.consumer {
        Consumer::Simple => ClientType::SimpleConsumer,
        Consumer::LitePush => ClientType::LitePushConsumer,
        _ => ClientType::PushConsumer,
    };
    let subscription = Some((&*flow.group_name(group.index), settings.filter));
    let (session, _telemetry) = Session::open(workload, client_type, &flow.topic(0), subscription).await?;
    let member = Member { workload, session, group, consumer: settings.consumer };
    tokio::try_join!(member.session.keep_alive(), member.consume()).map(drop)
}

impl Member<'_> {
    async fn consume(&self) -> io::Result<()> {
        loop {
            if self.consumer == Consumer::LitePush {
                self.subscribe().await?;
            }
            let deadline = Instant::now() + INVISIBLE_TIME;
            let messages = self.receive().await?;
            if self.workload.random(0..SLOW_PERIOD) == 0 {
                sleep(SLOW_PAUSE).await;
                if self.consumer == Consumer::Simple {
                    continue;
                }
            }
            let (failed, done): (Vec<_>, Vec<_>) = messages.into_iter().partition(|(id, properties)| {
                self.consumer == Consumer::Push && properties.delivery_attempt() <= id.failures()
            });
            let acks_per_call = if matches!(self.consumer, Consumer::Fifo | Consumer::LitePush) { 1 } else { 32 };
            for messages in done.chunks(acks_per_call) {
                self.ack(messages).await?;
                messages.iter().for_each(|(id, _)| self.workload.confirm_before(deadline, self.group, *id));
            }
            for (id, properties) in failed {
                self.workload.checker().returned(self.group, id);
                self.give_back(properties).await?;
                self.workload.confirm_before(deadline, self.group, id);
            }
            sleep(self.workload.settings.poll_interval).await;
        }
    }

    async fn receive(&self) -> io::Result<Vec<(SendId, SystemProperties)>> {
        let requested_at = Instant::now();
        let responses = self.session.receive().await?.collect::<proto::ReceiveMessageResponse>();
        let responses = timeout(REQUEST_TIMEOUT, responses).await?.map_err(io::Error::other)?;
        let delivery =
            Delivery { requested_at, received_at: Instant::now(), position: None, invisible_time: INVISIBLE_TIME };
        let mut messages = Vec::new();
        for content in responses.into_iter().filter_map(|response| response.content) {
            match content {
                Content::Message(message) => {
                    let id = self.workload.checker().delivered(self.group, &message.body, delivery);
                    messages.extend(id.zip(message.system_properties));
                }
                Content::Status(status) if status.code() != Code::MessageNotFound => require(Some(status))?,
                Content::Status(_) | Content::DeliveryTimestamp(_) => {}
            }
        }
        Ok(messages)
    }

    async fn ack(&self, messages: &[(SendId, SystemProperties)]) -> io::Result<()> {
        messages.iter().for_each(|(id, _)| self.workload.checker().consumed(self.group, *id));
        let entries = messages.iter().map(|(_, properties)| proto::AckMessageEntry {
            message_id: properties.message_id.clone(),
            receipt_handle: properties.receipt_handle().to_owned(),
            lite_topic: properties.lite_topic.clone(),
        });
        let (group, topic) = (self.session.group.clone(), self.session.topic.clone());
        let request = proto::AckMessageRequest { group, topic, entries: entries.collect() };
        require(self.session.call::<proto::AckMessageResponse>("AckMessage", &request).await?.status)
    }

    /// Asks for a retry, or after the last attempt for the dead-letter queue.
    async fn give_back(&self, properties: SystemProperties) -> io::Result<()> {
        let (group, topic) = (self.session.group.clone(), self.session.topic.clone());
        let (delivery_attempt, receipt_handle) =
            (properties.delivery_attempt(), properties.receipt_handle().to_owned());
        let message_id = properties.message_id;
        if delivery_attempt < MAX_ATTEMPTS {
            let invisible_duration = RETRY_DELAY.try_into().ok();
            let request = proto::ChangeInvisibleDurationRequest {
                group,
                topic,
                receipt_handle,
                invisible_duration,
                message_id,
                ..Default::default()
            };
            let response: proto::ChangeInvisibleDurationResponse =
                self.session.call("ChangeInvisibleDuration", &request).await?;
            return require(response.status);
        }
        let request = proto::ForwardMessageToDeadLetterQueueRequest {
            group,
            topic,
            receipt_handle,
            message_id,
            delivery_attempt,
            max_delivery_attempts: MAX_ATTEMPTS,
            lite_topic: None,
        };
        let response: proto::ForwardMessageToDeadLetterQueueResponse =
            self.session.call("ForwardMessageToDeadLetterQueue", &request).await?;
        require(response.status)
    }

    /// Subscribes to exactly the lite topics that have messages to consume.
    async fn subscribe(&self) -> io::Result<()> {
        let flow = &self.workload.flows[self.group.flow];
        let keys: BTreeSet<u64> =
            self.workload.checker().open(self.group.flow).map(|number| flow.key(number)).collect();
        let request = proto::SyncLiteSubscriptionRequest {
            action: proto::LiteSubscriptionAction::CompleteAdd.into(),
            topic: self.session.topic.clone(),
            group: self.session.group.clone(),
            lite_topic_set: keys.into_iter().map(lite_topic).collect(),
            ..Default::default()
        };
        require(
            self.session.call::<proto::SyncLiteSubscriptionResponse>("SyncLiteSubscription", &request).await?.status,
        )
    }
}
