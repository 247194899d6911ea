//! AckMessage and ChangeInvisibleDuration: the calls that name a received message by its receipt handle.

use std::sync::Arc;
use std::time::Duration;

use config::ProxyConfig;
use futures_util::future::join_all;
use remoting::body::diagnostics::{CLOCK_ENTRY, CLOCK_SINCE_FIELD};
use remoting::trace::Outcome;
use remoting::{Command, RequestCode};

use super::handle_notes::{Attempt, ConsumerKind, HandleNotes};
use super::request::BROKER_TIMEOUT;
use super::trace::Subject;
use super::{Service, millis, validate};
use crate::backend::{Broker, Lease, ReceiptHandle, Redelivery};
use crate::proto::{AckMessageEntry, AckMessageResultEntry, Code, Status};
use crate::remote::is_unregistered;
use crate::{Caller, Error, proto};

const MAX_ENTRIES: usize = 10_000;
/// The acknowledgements of one call that wait for brokers at the same time.
const MAX_CONCURRENT_ACKS: usize = 32;

impl Service {
    pub(crate) async fn ack_message(
        self: &Arc<Self>,
        caller: &Caller,
        request: proto::AckMessageRequest,
    ) -> Result<proto::AckMessageResponse, Error> {
        caller.client_id()?;
        let (topic, group) = (validate::topic(&request.topic)?, validate::group(&request.group)?);
        if !(1..=MAX_ENTRIES).contains(&request.entries.len()) {
            return Err(Error::new(Code::BadRequest, format!("a request must have 1 to {MAX_ENTRIES} entries")));
        }
        self.authorize_subscription(caller, group, topic, None).await?;

        let mut entries = Vec::with_capacity(request.entries.len());
        let mut pending = request.entries.into_iter().map(|entry| self.ack_entry(caller, group, topic, entry));
        while pending.len() > 1 {
            entries.extend(join_all(pending.by_ref().take(MAX_CONCURRENT_ACKS)).await);
        }
        if let Some(only) = pending.next() {
            entries.push(only.await);
        }
        let codes = entries.iter().filter_map(|entry| entry.status.as_ref()).map(Status::code);
        let code =
            codes.reduce(|one, other| if one == other { one } else { Code::MultipleResults }).unwrap_or(Code::Ok);
        let status = Status { code: code.into(), message: code.as_str_name().to_owned() };
        Ok(proto::AckMessageResponse { status: Some(status), entries })
    }

    pub(crate) async fn change_invisible_duration(
        self: &Arc<Self>,
        caller: &Caller,
        request: proto::ChangeInvisibleDurationRequest,
    ) -> Result<proto::ChangeInvisibleDurationResponse, Error> {
        caller.client_id()?;
        let (topic, group) = (validate::topic(&request.topic)?, validate::group(&request.group)?);
        let invisible_time = check_invisible_time(&self.config, request.invisible_duration, 0)?;
        // Java requires only the group, but a forged handle would copy any message of the topic into its retry topic.
        self.authorize_subscription(caller, group, topic, None).await?;

        let (handle, notes) = (request.receipt_handle.parse()?, HandleNotes::of(&request.receipt_handle));
        let lease =
            Lease { group: &notes.group(group), topic, lite_topic: non_empty(&request.lite_topic), handle: &handle };
        let redelivery = if request.suspend() { Redelivery::Suspended } else { Redelivery::Retry };
        let changed = async {
            let broker = self.broker_of_lease(caller, lease).await?;
            let changed = broker.change_visibility(caller, lease, invisible_time, redelivery).await;
            changed.map_err(|error| self.lease_error(&handle, error))
        };
        let changed = match changed.await {
            // A push consumer only gives its message back, and the Go SDK repeats that after every error. The message
            // of an invalid handle is gone, or comes again by itself.
            Err(error) if error.code == Code::InvalidReceiptHandle && handle.is_auto_renewed => handle.clone(),
            changed => changed?,
        };
        let is_failure = |attempt: &Attempt| attempt.consumer == ConsumerKind::Push && redelivery == Redelivery::Retry;
        if let Some(attempt) = notes.attempt.filter(is_failure) {
            self.trace_result(caller, subject(lease, group, &request.message_id), attempt, Outcome::Failure);
        }
        let receipt_handle = format!("{}{notes}", ReceiptHandle { log_offset: handle.log_offset, ..changed });
        Ok(proto::ChangeInvisibleDurationResponse { status: Some(Status::ok()), receipt_handle })
    }

    async fn ack_entry(
        &self,
        caller: &Caller,
        group: &str,
        topic: &str,
        entry: AckMessageEntry,
    ) -> AckMessageResultEntry {
        let result = async {
            let (handle, notes) = (entry.receipt_handle.parse()?, HandleNotes::of(&entry.receipt_handle));
            let lease =
                Lease { group: &notes.group(group), topic, lite_topic: non_empty(&entry.lite_topic), handle: &handle };
            let broker = self.broker_of_lease(caller, lease).await?;
            broker.acknowledge(caller, lease).await.map_err(|error| self.lease_error(&handle, error))?;
            if let Some(attempt) = notes.attempt {
                self.trace_result(caller, subject(lease, group, &entry.message_id), attempt, Outcome::Success);
            }
            Ok::<_, Error>(())
        };
        let status = Some(result.await.map_or_else(Status::from, |()| Status::ok()));
        AckMessageResultEntry { message_id: entry.message_id, receipt_handle: entry.receipt_handle, status }
    }

    /// The broker of a message that the caller has finished with.
    ///
    /// # Errors
    /// The handle has expired, or its broker is absent.
    pub(super) async fn broker_of_lease(&self, caller: &Caller, lease: Lease<'_>) -> Result<Arc<dyn Broker>, Error> {
        let handle = lease.handle;
        if !handle.is_auto_renewed {
            let end = handle.pop_time.saturating_add(handle.invisible_time);
            if end <= store::clock::now_millis()
                && Box::pin(self.broker_time(caller, lease)).await.is_none_or(|now| end <= now)
            {
                return Err(Error::new(Code::InvalidReceiptHandle, "receipt handle is expired"));
            }
        } else if let Some(session) = lease.lite_topic.and_then(|_| self.sessions.find(caller)) {
            session.remove_unacknowledged(handle);
        }
        self.backend.broker(&handle.broker, lease.topic).await.map_err(|error| self.lease_error(handle, error))
    }

    /// Returns the time on the clock that has issued a handle (ms since the epoch). Java's brokers do not report it.
    async fn broker_time(&self, caller: &Caller, lease: Lease<'_>) -> Option<i64> {
        let request = Command::request(RequestCode::GET_BROKER_TIME)
            .field("topic", lease.topic)
            .field(CLOCK_SINCE_FIELD, lease.handle.pop_time);
        let broker = self.backend.broker(&lease.handle.broker, lease.topic).await.ok()?;
        broker.call(caller, request, BROKER_TIMEOUT).await.ok()?.get(CLOCK_ENTRY)?.parse().ok()
    }

    /// Push consumers repeat a call with a handle until it succeeds or the handle is invalid. It is invalid if its topic
    /// or group does not exist. An absent broker may return, and would renew the message until `renewMaxTimeMillis`.
    pub(super) fn lease_error(&self, handle: &ReceiptHandle, error: Error) -> Error {
        let renewal_end = handle.pop_time.saturating_add(self.config.renew_max_time_millis);
        let code = match error.code {
            Code::TopicNotFound | Code::ConsumerGroupNotFound => Code::InvalidReceiptHandle,
            _ if is_unregistered(&error) && store::clock::now_millis() >= renewal_end => Code::InvalidReceiptHandle,
            code => code,
        };
        Error { code, ..error }
    }
}

/// Returns the subject of a trace event. `group` is the one that the client has named.
pub(super) fn subject<'a>(lease: Lease<'a>, group: &'a str, message_id: &'a str) -> Subject<'a> {
    Subject { broker: &lease.handle.broker, topic: lease.topic, group, message_id, keys: "" }
}

pub(super) fn non_empty(text: &Option<String>) -> Option<&str> {
    text.as_deref().filter(|text| !text.is_empty())
}

/// Checks an invisible time against a minimum (ms) and `maxInvisibleTimeMills`.
pub(super) fn check_invisible_time(
    config: &ProxyConfig,
    given: Option<prost_types::Duration>,
    min: i64,
) -> Result<Duration, Error> {
    let (time, max) = (validate::duration(given), config.max_invisible_time_mills);
    let reason = if time < millis(min) || given.is_some_and(|given| given.seconds < 0 || given.nanos < 0) {
        format!("the invisibleTime is too small. min is {min}")
    } else if max > 0 && time > millis(max) {
        format!("the invisibleTime is too large. max is {max}")
    } else {
        return Ok(time);
    };
    Err(Error::new(Code::IllegalInvisibleTime, reason))
}
