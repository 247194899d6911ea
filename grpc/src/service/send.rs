//! SendMessage.
//!
//! All messages of a request are validated before any is stored. If they can share a queue they are stored atomically,
//! as a batch. Otherwise they are stored one by one, up to the first failure.

mod message;
mod selector;
mod trace;
mod wire;

use std::sync::Arc;
use std::time::{Duration, Instant};

use auth::{Action, Need, ResourceKind};
use bytes::{BufMut, Bytes};
use config::system_names::{DLQ_PREFIX, RETRY_PREFIX};
use remoting::attributes::TOPIC_LIMIT_REMARK;
use remoting::body::topic_move::MOVED_REMARK;
use remoting::fields::Text;
use remoting::header::SendRequest;
use remoting::sharding::NoQueue;
use smallvec::SmallVec;

use super::sdk_limits::SdkLimits;
use super::transaction::TransactionId;
use super::{Service, validate};
use crate::backend::{Access, Sent, ShardedRoute, TopicRoute, TopicType, Traffic};
use crate::proto::Code;
use crate::remote::{is_connect_error, is_unregistered};
use crate::{Caller, Error};
use message::Outgoing;
pub(super) use selector::QueueSelector;
use wire::{SendResponse, SendResult, Status, WireMessage, text};

/// The user property that names additional light queues. The sender needs the permission for each.
const LIGHT_QUEUES: &str = store::record::properties::name::INNER_MULTI_DISPATCH;
/// What the body of a batch has for each message besides its body and properties.
const BATCH_ENTRY_OVERHEAD: usize = 22;
/// A broker counts as failed if a send takes this long.
const SLOW_SEND: Duration = Duration::from_secs(1);
/// A send waits so long for the route after a topic's move. SDKs wait 3 s for a response.
const MOVE_TIMEOUT: Duration = Duration::from_secs(2);
const MOVE_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Service {
    pub(crate) async fn send_message(
        self: &Arc<Self>,
        caller: &Caller,
        mut request: wire::SendRequest,
    ) -> Result<SendResponse, Error> {
        caller.client_id()?;
        request.messages.iter_mut().for_each(WireMessage::normalize);
        let first = request.messages.first().ok_or_else(|| Error::new(Code::MessageCorrupted, "no message to send"))?;
        let topic = validate::topic_name(first.topic.as_ref().map_or(Ok(""), |topic| text(&topic.name))?)?;
        let count_rejection = |error: &Error| self.backend.count_rejected_send(topic, error);
        let mut messages = SmallVec::<Outgoing<'_>, 1>::new();
        let mut needs = SmallVec::<Need<'_>, 1>::from([publishing(topic)]);
        for message in &request.messages {
            if message.topic != first.topic {
                let error = Error::new(Code::MessageCorrupted, "topic in message is not same");
                count_rejection(&error);
                return Err(error);
            }
            messages.push(Outgoing::new(&self.config, caller, topic, message).inspect_err(count_rejection)?);
            if let Some(queues) = message.user_property(LIGHT_QUEUES) {
                needs.extend(store::lmq::queues(queues).map(publishing));
            }
        }
        let traffic = Traffic::Send { topic, bytes: messages.iter().map(Outgoing::size).sum() };
        self.backend
            .authorize(caller, Access { needs: &needs, traffic: Some(traffic) })
            .await
            .inspect_err(count_rejection)?;

        let explain = |error| self.explain_missing(topic, error);
        let (sharded, unsharded);
        let target = if messages.iter().any(|message| message.sharding_key.is_some()) {
            sharded = self.backend.sharded_route(topic).await.inspect_err(count_rejection).map_err(explain)?;
            Target { topic, route: &sharded.route, sharded: Some(&sharded) }
        } else {
            unsharded = self.backend.route(topic).await.inspect_err(count_rejection).map_err(explain)?;
            Target { topic, route: &unsharded, sharded: None }
        };
        if !topic.starts_with(RETRY_PREFIX) && !topic.starts_with(DLQ_PREFIX) {
            messages
                .iter()
                .try_for_each(|message| self.check_message_type(target.route, message.kind))
                .inspect_err(count_rejection)?;
        }
        let mut entries = Vec::with_capacity(messages.len());
        let mut status = Status::OK;
        for batch in messages.chunks(if self.is_batch(topic, &messages) { messages.len() } else { 1 }) {
            let mut result = self.store(caller, target, batch).await;
            for _ in 1..target.route.brokers.len() {
                let can_move = |error: &Error| batch[0].sharding_key.is_none() && was_never_sent(error);
                if !result.as_ref().is_err_and(can_move) || !SdkLimits::of(caller).signs_retries_twice {
                    break;
                }
                // The selector now avoids the broker that is down.
                result = Box::pin(self.store(caller, target, batch)).await;
            }
            let route_after_move;
            if result.as_ref().is_err_and(|error| error.message.contains(MOVED_REMARK)) {
                route_after_move = Box::pin(self.await_move(target, &batch[0])).await;
                if let Some(sharded) = &route_after_move {
                    let target = Target { topic, route: &sharded.route, sharded: Some(sharded) };
                    result = Box::pin(self.store(caller, target, batch)).await;
                }
            }
            match result {
                Ok((broker, sent)) => {
                    if self.backend.is_traced(topic) {
                        self.trace_send(caller, target, broker, batch, &sent);
                    }
                    entries.extend((0..).zip(batch).map(|(index, message)| stored(message, broker, &sent, index)));
                }
                Err(error) if entries.is_empty() => return Err(error),
                Err(error) => {
                    entries.extend(messages[entries.len()..].iter().map(|message| failed(message, &error)));
                    status = Error::new(Code::MultipleResults, Code::MultipleResults.as_str_name()).into();
                    break;
                }
            }
        }
        Ok(SendResponse { status: Some(status), entries })
    }

    /// Waits for a route in which a key has left the broker that has rejected it as moved.
    async fn await_move(&self, old: Target<'_>, message: &Outgoing<'_>) -> Option<Arc<ShardedRoute>> {
        let key = message.sharding_key?;
        let (source, _) = old.sharded?.queue(key).ok()?;
        let next_route = async {
            loop {
                match self.backend.sharded_route(old.topic).await {
                    Ok(route) if route.queue(key).is_ok_and(|(broker, _)| broker != source) => return route,
                    _ => tokio::time::sleep(MOVE_POLL_INTERVAL).await,
                }
            }
        };
        tokio::time::timeout(MOVE_TIMEOUT, next_route).await.ok()
    }

    /// Checks that a topic accepts messages of a type.
    pub(super) fn check_message_type(&self, route: &TopicRoute, actual: TopicType) -> Result<(), Error> {
        if !self.config.enable_topic_message_type_check {
            return Ok(());
        }
        route.topic_type.accept(actual).map_err(|reason| Error::new(Code::MessagePropertyConflictWithType, reason))
    }

    /// Whether a broker can store all messages with one request.
    fn is_batch(&self, topic: &str, messages: &[Outgoing<'_>]) -> bool {
        let [first, _, ..] = messages else { return false };
        let is_alike =
            |other: &Outgoing<'_>| other.sharding_key == first.sharding_key && other.sys_flag == first.sys_flag;
        !topic.starts_with(RETRY_PREFIX)
            && messages.iter().all(|message| message.is_batchable && is_alike(message))
            && i32::try_from(batch_size(messages)).is_ok_and(|size| size <= self.config.max_message_size)
    }

    /// Stores one message or a batch, and returns the name of its broker.
    async fn store<'a>(
        self: &Arc<Self>,
        caller: &Caller,
        Target { topic, route, sharded }: Target<'a>,
        messages: &[Outgoing<'_>],
    ) -> Result<(&'a str, Sent), Error> {
        let first = &messages[0];
        let has_choice = route.brokers.len() > 1;
        let count_rejection = |error: &Error| self.backend.count_rejected_send(topic, error);
        let (name, queue_id) = match first.sharding_key.zip(sharded) {
            Some((key, sharded)) => sharded.queue(key).inspect_err(count_rejection)?,
            None => {
                let local = (has_choice && !self.relays(caller, topic)).then(|| self.direct_broker()).flatten();
                let queue = self.queue_selector.next(topic, route, local.as_ref().map(|broker| &**broker.name()));
                let queue = queue
                    .ok_or_else(|| Error::new(Code::Forbidden, "no writable queue"))
                    .inspect_err(count_rejection)?;
                (&*route.brokers[queue.broker].name, queue.id)
            }
        };

        let batch = (messages.len() > 1).then(|| encode_batch(messages));
        let header = SendRequest {
            // Brokers send transaction checks to this group.
            producer_group: topic.into(),
            topic: topic.into(),
            // Not `TBW102`: a send must not recreate a topic that was deleted after its route was cached.
            default_topic: topic.into(),
            default_topic_queue_nums: 1,
            queue_id,
            sys_flag: first.sys_flag,
            born_timestamp: first.born_timestamp,
            flag: 0,
            properties: Some(Text::plain(if batch.is_some() { "WAIT\u{1}true\u{2}" } else { &first.properties })),
            reconsume_times: if topic.starts_with(RETRY_PREFIX) { first.delivery_attempt } else { 0 },
            unit_mode: false,
            max_reconsume_times: None,
            batch: batch.is_some(),
            broker_name: Some(name.into()),
            logical_queue: None,
        };
        let _attempt =
            has_choice.then(|| Attempt { selector: &self.queue_selector, broker: name, started: Instant::now() });
        let sent = async {
            let broker = self.backend.broker(name, topic).await?;
            if first.kind == TopicType::Transaction {
                // Boxed, so that the futures of other sends stay small.
                Box::pin(self.register_producer(caller, topic, &broker)).await?;
            }
            broker.send(caller, &header, batch.as_ref().unwrap_or(first.body)).await
        };
        let sent = sent.await;
        match &sent {
            Err(error) if error.message.starts_with(TOPIC_LIMIT_REMARK) => {
                self.queue_selector.avoid_for_topic(name, topic)
            }
            Err(error) if error.is_server_failure() => self.queue_selector.avoid(name),
            _ => {}
        }
        sent.map(|sent| (name, sent)).map_err(|error| match first.sharding_key {
            Some(_) if was_never_sent(&error) => {
                let reason = NoQueue::BrokerUnavailable(name.into());
                Error::new(Code::InternalServerError, format!("{reason} ({error})"))
            }
            _ => error,
        })
    }
}

/// Whether a send has failed before it reached its broker, so that a repetition cannot store a duplicate.
fn was_never_sent(error: &Error) -> bool {
    is_unregistered(error) || is_connect_error(error)
}

/// Where the messages of a request go.
#[derive(Clone, Copy)]
struct Target<'a> {
    topic: &'a str,
    route: &'a TopicRoute,
    /// `None` if no message has a message group or a lite topic.
    sharded: Option<&'a ShardedRoute>,
}

/// Notices a broker that hangs, although the client cancels the call before it fails.
struct Attempt<'a> {
    selector: &'a QueueSelector,
    broker: &'a str,
    started: Instant,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if self.started.elapsed() >= SLOW_SEND {
            self.selector.avoid(self.broker);
        }
    }
}

fn publishing(topic: &str) -> Need<'_> {
    Need { kind: ResourceKind::Topic, name: Some(topic), actions: &[Action::Pub] }
}

fn batch_size(messages: &[Outgoing<'_>]) -> usize {
    messages.iter().map(|message| BATCH_ENTRY_OVERHEAD + message.size()).sum()
}

/// The layout that [`store::record::batch`] reads.
fn encode_batch(messages: &[Outgoing<'_>]) -> Bytes {
    let mut body = Vec::with_capacity(batch_size(messages));
    for message in messages {
        body.put_u32((BATCH_ENTRY_OVERHEAD + message.size()) as u32);
        // Magic, CRC and flag.
        body.put_bytes(0, 12);
        body.put_u32(message.body.len() as u32);
        body.put_slice(message.body);
        body.put_u16(message.properties.len() as u16);
        body.put_slice(message.properties.as_bytes());
    }
    body.into()
}

/// The result for the message at `index` of a stored batch.
fn stored(message: &Outgoing<'_>, broker: &str, sent: &Sent, index: i64) -> SendResult {
    let Sent { queue_offset, log_offset, .. } = *sent;
    SendResult {
        status: Some(Status::OK),
        message_id: message.id.clone(),
        transaction_id: match message.kind {
            TopicType::Transaction => TransactionId { broker, queue_offset, log_offset }.to_string().into(),
            _ => message.id.clone(),
        },
        offset: queue_offset.saturating_add(index),
        recall_handle: sent.recall_handle.clone().unwrap_or_default(),
    }
}

fn failed(message: &Outgoing<'_>, error: &Error) -> SendResult {
    SendResult { status: Some(error.clone().into()), message_id: message.id.clone(), ..Default::default() }
}
