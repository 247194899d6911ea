//! Receives, acknowledgements and visibility changes as remoting requests, over any [`Connection`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::system_names;
use remoting::client::hold;
use remoting::header::{AckMessage, ChangeInvisibleTime, PopLiteMessage, PopMessage};
use remoting::server::Held;
use remoting::{Command, RequestCode, ResponseCode};
use store::record::RecordView;
use store::record::properties::name::INNER_MULTI_QUEUE_OFFSET;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::long_poll::PollId;
use super::{WRITE_TIMEOUT, malformed, number};
use crate::backend::{
    Connection, Delivery, Lease, Pending, ReceiptHandle, Receive, ReceiveId, ReceiveMode, Record, Redelivery, Renewal,
    TopicKind,
};
use crate::proto::Code;
use crate::{Caller, Error};

/// `initMode`: a new group starts at the end of the queues.
const START_AT_END: i32 = 1;
/// A broker may respond this long after the end of a long poll; Java's check for expired polls is periodic.
pub(super) const POLL_GRACE: Duration = Duration::from_secs(10);
/// How long the response to a pop that has timed out is awaited at most, so that its messages can be given back.
const MAX_LATE_RESPONSE: Duration = Duration::from_secs(300);
/// How long an empty result that has come early is held back at most. A broker ends long polls at a handover.
const MAX_PADDING: Duration = Duration::from_millis(200);
/// The header field of pops and heartbeats that lists confirmed receives.
const CONFIRMED: &str = "autoRenewConfirm";
/// The memory of a waiting receive, without its filter.
const RECEIVE_BYTES: usize = 1024;

/// Pops messages from the broker `broker`; none after the request's timeout. A handle is marked as renewed if the
/// broker confirms that it renews the message.
///
/// If the future is dropped, the request is cancelled. Messages that it has taken are visible again after `return_delay`.
///
/// # Errors
/// The broker rejects the request or does not respond, or the memory limit is reached.
pub async fn receive(
    connection: Arc<dyn Connection>,
    broker: &Arc<str>,
    caller: &Caller,
    request: &Receive<'_>,
    return_delay: Duration,
) -> Result<Vec<Delivery>, Error> {
    let end = Instant::now() + request.timeout;
    let held = hold(RECEIVE_BYTES + request.filter.expression.len()).ok_or_else(out_of_memory)?;
    let pop = Arc::new(Pop {
        connection,
        broker: broker.clone(),
        caller: caller.clone(),
        group: request.group.to_owned(),
        topic: request.topic.to_owned(),
        is_lite: matches!(request.mode, ReceiveMode::Lite { .. }),
        return_delay,
    });
    let (id, timeout) = (PollId::random(), request.timeout + POLL_GRACE);
    let late_timeout = timeout + request.invisible_time.min(MAX_LATE_RESPONSE);
    let call = Box::pin(pop.clone().run(id.add_to(command(request)), late_timeout, held));
    let finished = tokio::time::timeout(timeout, InFlight { pop, id, call: Some(call) }.finish()).await;
    let deliveries =
        finished.map_err(|_| Error::new(Code::ProxyTimeout, format!("broker {broker} does not respond")))??;
    if deliveries.is_empty() && Instant::now() < end {
        tokio::time::sleep_until(end.min(Instant::now() + MAX_PADDING)).await;
    }
    Ok(deliveries)
}

/// Acknowledges a message.
///
/// # Errors
/// The broker rejects the request or does not respond.
pub async fn acknowledge(connection: &dyn Connection, caller: &Caller, lease: Lease<'_>) -> Result<(), Error> {
    let Lease { group, topic, lite_topic, handle } = lease;
    let header = AckMessage {
        consumer_group: group.into(),
        topic: handle.real_topic(topic, group),
        queue_id: handle.queue_id,
        extra_info: extra_info(handle).into(),
        offset: handle.offset,
        lite_topic: lite_topic.map(Into::into),
        ..AckMessage::default()
    };
    let request = Command::request(RequestCode::ACK_MESSAGE).header(&header);
    check_lease(connection.call(caller, request, WRITE_TIMEOUT).await?).map(drop)
}

/// Hides a message for a new time from now on, and returns the handle that replaces the old one.
///
/// # Errors
/// The broker rejects the request or does not respond.
pub async fn change_visibility(
    connection: &dyn Connection,
    caller: &Caller,
    lease: Lease<'_>,
    invisible_time: Duration,
    redelivery: Redelivery,
) -> Result<ReceiptHandle, Error> {
    let Lease { group, topic, lite_topic, handle } = lease;
    let header = ChangeInvisibleTime {
        consumer_group: group.into(),
        topic: handle.real_topic(topic, group),
        queue_id: handle.queue_id,
        extra_info: extra_info(handle).into(),
        offset: handle.offset,
        invisible_time: millis(invisible_time),
        lite_topic: lite_topic.map(Into::into),
        suspend: redelivery == Redelivery::Suspended,
        ..ChangeInvisibleTime::default()
    };
    let request = Command::request(RequestCode::CHANGE_MESSAGE_INVISIBLETIME).header(&header);
    let response = check_lease(connection.call(caller, request, WRITE_TIMEOUT).await?)?;
    Ok(ReceiptHandle {
        start: handle.offset,
        pop_time: number(&response, "popTime")?,
        invisible_time: number(&response, "invisibleTime")?,
        revive_queue: number(&response, "reviveQid")?,
        is_auto_renewed: false,
        ..handle.clone()
    })
}

/// SDKs repeat an acknowledgement until it succeeds or its handle is called invalid.
fn check_lease(response: Command) -> Result<Command, Error> {
    let is_invalid = matches!(ResponseCode(response.code), ResponseCode::NO_MESSAGE | ResponseCode::MESSAGE_ILLEGAL);
    Error::check(response)
        .map_err(|error| if is_invalid { Error { code: Code::InvalidReceiptHandle, ..error } } else { error })
}

/// The handle as a broker knows it, without the words that a proxy adds.
fn extra_info(handle: &ReceiptHandle) -> String {
    let ReceiptHandle { start, pop_time, invisible_time, revive_queue, broker, queue_id, offset, .. } = handle;
    format!("{start} {pop_time} {invisible_time} {revive_queue} {} {broker} {queue_id} {offset}", handle.kind as u8)
}

pub(super) fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

fn out_of_memory() -> Error {
    Error::new(Code::TooManyRequests, "the memory limit for clients is reached")
}

fn command(request: &Receive<'_>) -> Command {
    let max_messages = i32::try_from(request.max_messages).unwrap_or(i32::MAX);
    let (invisible_time, poll_time) = (millis(request.invisible_time), millis(request.timeout));
    let attempt_id = match request.mode {
        ReceiveMode::Concurrent => None,
        ReceiveMode::Ordered { attempt_id } | ReceiveMode::Lite { attempt_id } => Some(attempt_id),
    };
    let attempt_id = attempt_id.filter(|id| !id.is_empty()).map(Into::into);
    let command = match request.mode {
        ReceiveMode::Lite { .. } => Command::request(RequestCode::POP_LITE_MESSAGE).header(&PopLiteMessage {
            client_id: request.client_id.into(),
            consumer_group: request.group.into(),
            topic: request.topic.into(),
            max_msg_num: max_messages,
            invisible_time,
            poll_time,
            born_time: store::clock::now_millis(),
            attempt_id,
            ..PopLiteMessage::default()
        }),
        // Without `bornTime` the broker uses its own clock.
        mode => Command::request(RequestCode::POP_MESSAGE).header(&PopMessage {
            consumer_group: request.group.into(),
            topic: request.topic.into(),
            queue_id: -1,
            max_msg_nums: max_messages,
            invisible_time,
            poll_time,
            init_mode: START_AT_END,
            exp_type: Some(request.filter.kind.name().into()),
            exp: Some(request.filter.expression.into()),
            order: mode != ReceiveMode::Concurrent,
            attempt_id,
            ..PopMessage::default()
        }),
    };
    match request.renewal {
        Renewal::Manual => command,
        Renewal::Automatic { limit, id } => confirming(command, request.confirmed)
            .field("autoRenewClientId", request.client_id)
            .field("autoRenewLimit", millis(limit))
            .field("autoRenewId", id.0),
    }
}

/// Adds the receives whose responses have arrived to a pop or a heartbeat.
pub(crate) fn confirming(request: Command, ids: &[ReceiveId]) -> Command {
    if ids.is_empty() {
        return request;
    }
    request.field(CONFIRMED, ids.iter().map(|id| id.0.to_string()).collect::<Vec<_>>().join(","))
}

/// Reads the field of [`confirming`].
pub(super) fn confirmed(request: &Command) -> impl Iterator<Item = ReceiveId> {
    request.get(CONFIRMED).unwrap_or_default().split(',').filter_map(|id| id.parse().ok().map(ReceiveId))
}

/// A receive, with all that it needs to outlive its caller.
struct Pop {
    connection: Arc<dyn Connection>,
    broker: Arc<str>,
    caller: Caller,
    group: String,
    topic: String,
    is_lite: bool,
    return_delay: Duration,
}

/// A response body that counts against the memory limit.
struct CountedBody {
    bytes: Bytes,
    _held: Held,
}

impl AsRef<[u8]> for CountedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Pop {
    async fn run(self: Arc<Self>, request: Command, timeout: Duration, _held: Held) -> Result<Vec<Delivery>, Error> {
        let response = self.connection.call(&self.caller, request, timeout).await?;
        if matches!(ResponseCode(response.code), ResponseCode::POLLING_TIMEOUT | ResponseCode::PULL_NOT_FOUND) {
            return Ok(Vec::new());
        }
        let mut response = Error::check(response)?;
        let Some(held) = hold(response.body.len()) else {
            Box::pin(self.give_back(decode(&response, &self.broker, self.is_lite)?)).await;
            return Err(out_of_memory());
        };
        response.body = Bytes::from_owner(CountedBody { bytes: response.body, _held: held });
        decode(&response, &self.broker, self.is_lite)
    }

    async fn give_back(&self, deliveries: Vec<Delivery>) {
        let leases =
            deliveries.into_iter().map(|delivery| (lite_topic(&delivery).filter(|_| self.is_lite), delivery.handle));
        for (lite_topic, handle) in leases.collect::<Vec<_>>() {
            let lease =
                Lease { group: &self.group, topic: &self.topic, lite_topic: lite_topic.as_deref(), handle: &handle };
            let changed =
                change_visibility(&*self.connection, &self.caller, lease, self.return_delay, Redelivery::Suspended);
            if let Err(error) = changed.await {
                tracing::warn!(group = self.group, %error, "an undelivered message stays hidden for its invisible time");
            }
        }
    }
}

/// Cancels a receive whose caller has gone, and gives back what it has taken.
struct InFlight {
    pop: Arc<Pop>,
    id: PollId,
    call: Option<Pending<'static, Vec<Delivery>>>,
}

impl InFlight {
    async fn finish(mut self) -> Result<Vec<Delivery>, Error> {
        let Some(call) = &mut self.call else { return Ok(Vec::new()) };
        let result = call.await;
        self.call = None;
        result
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        if let Some(call) = self.call.take()
            && let Ok(runtime) = Handle::try_current()
        {
            let (pop, id) = (self.pop.clone(), self.id);
            runtime.spawn(async move {
                let give_back = async { pop.give_back(call.await.unwrap_or_default()).await };
                tokio::join!(biased; give_back, id.cancel(&*pop.connection, &pop.caller, &pop.group));
            });
        }
    }
}

/// The lite topic of a message.
pub(super) fn lite_topic(delivery: &Delivery) -> Option<String> {
    RecordView::parse(&delivery.record).ok()?.properties().get("__LITE_TOPIC").map(str::to_owned)
}

/// Splits a successful response into its messages.
fn decode(response: &Command, broker: &Arc<str>, is_lite: bool) -> Result<Vec<Delivery>, Error> {
    let batch = ReceiptHandle {
        start: 0,
        pop_time: number(response, "popTime")?,
        invisible_time: number(response, "invisibleTime")?,
        revive_queue: number(response, "reviveQid")?,
        kind: TopicKind::Normal,
        broker: broker.clone(),
        queue_id: 0,
        offset: 0,
        log_offset: -1,
        is_auto_renewed: response.get("autoRenew") == Some("true"),
    };
    let [starts, counts] = ["startOffsetInfo", "orderCountInfo"].map(|name| response.get(name).unwrap_or_default());
    let (mut rest, mut deliveries) = (response.body.clone(), Vec::new());
    while !rest.is_empty() {
        let record = RecordView::parse(&rest).map_err(malformed)?;
        let mut handle = match record.properties().get("POP_CK") {
            _ if is_lite => {
                let offset = record.properties().get(INNER_MULTI_QUEUE_OFFSET).and_then(|offset| offset.parse().ok());
                ReceiptHandle {
                    offset: offset.ok_or_else(|| malformed("a lite message has no offset"))?,
                    ..batch.clone()
                }
            }
            // The broker has rewritten the topic of a retry, and put its handle into the message.
            Some(handle) => {
                ReceiptHandle { is_auto_renewed: batch.is_auto_renewed, ..handle.parse().map_err(malformed)? }
            }
            None => {
                let (kind, queue_id, offset) = (kind_of(record.topic()), record.queue_id(), record.queue_offset());
                let start = item(starts, kind, |queue| queue.parse() == Ok(queue_id)).unwrap_or(offset);
                ReceiptHandle { start, kind, queue_id, offset, ..batch.clone() }
            }
        };
        handle.log_offset = record.phys_offset();
        let redeliveries = if is_lite { 0 } else { order_count(counts, &handle) };
        let size = record.size();
        deliveries.push(Delivery { record: Record::Received(rest.split_to(size)), handle, redeliveries });
    }
    if is_lite && counts.split(';').count() == deliveries.len() {
        for (delivery, item) in deliveries.iter_mut().zip(counts.split(';')) {
            delivery.redeliveries = item.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0);
        }
    }
    Ok(deliveries)
}

fn kind_of(topic: &str) -> TopicKind {
    match topic.strip_prefix(system_names::RETRY_PREFIX) {
        None => TopicKind::Normal,
        Some(rest) if rest.contains('+') => TopicKind::RetryV2,
        Some(_) => TopicKind::RetryV1,
    }
}

/// The count of a message (`qoQUEUE%OFFSET`), or else that of its queue.
fn order_count(counts: &str, handle: &ReceiptHandle) -> i32 {
    let is_message = |key: &str| {
        let position = key.strip_prefix("qo").and_then(|position| position.split_once('%'));
        position
            .is_some_and(|(queue, offset)| queue.parse() == Ok(handle.queue_id) && offset.parse() == Ok(handle.offset))
    };
    let count = item(counts, handle.kind, is_message)
        .or_else(|| item(counts, handle.kind, |queue| queue.parse() == Ok(handle.queue_id)));
    count.and_then(|count| i32::try_from(count).ok()).unwrap_or(0)
}

/// Finds a value in a list of the form `KIND KEY VALUE;KIND KEY VALUE`.
fn item(list: &str, kind: TopicKind, is_key: impl Fn(&str) -> bool) -> Option<i64> {
    list.split(';').find_map(|item| {
        let mut words = item.split(' ');
        let is_match = words.next()?.parse() == Ok(kind as u8) && is_key(words.next()?);
        words.next().filter(|_| is_match)?.parse().ok()
    })
}
