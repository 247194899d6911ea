//! Writes the traces of topics with `trace.enabled=true`, because the 5.x SDKs write none.
//!
//! A call only adds its events to a buffer, so tracing cannot delay or fail it. A background task stores them on the
//! broker that has the message. Only the server that the client has called writes an event, so each is written once.

mod buffer;

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use remoting::trace::{DEFAULT_REGION, Event, Outcome, Step};
use store::clock::now_millis;
use store::record::RecordView;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

pub(super) use self::buffer::Buffer;
use self::buffer::{BufferFull, TraceMessage};
use super::Service;
use super::handle_notes::Attempt;
use crate::remote::{is_connect_error, is_unregistered};
use crate::{Caller, Error};

/// gRPC producers have no group, so their events have this one.
pub(super) const PRODUCER_GROUP: &str = "grpc";

const FLUSH_INTERVAL: Duration = Duration::from_millis(500);
/// A replica holds a request for a while during a failover.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);
/// For this time, the events of a broker that cannot be reached wait for it.
const MAX_OUTAGE: Duration = Duration::from_secs(30);
/// A server that stops waits this long for its last events.
const MAX_FINAL_FLUSH: Duration = Duration::from_secs(1);
/// The requests of one flush that wait for one broker at the same time.
const MAX_CONCURRENT_REQUESTS: usize = 16;

/// The message that an event is about, and the group that acts on it.
#[derive(Clone, Copy)]
pub(super) struct Subject<'a> {
    pub(super) broker: &'a str,
    pub(super) topic: &'a str,
    pub(super) group: &'a str,
    pub(super) message_id: &'a str,
    /// They are empty if the call does not name them.
    pub(super) keys: &'a str,
}

impl<'a> Subject<'a> {
    /// Returns the subject with the id and the keys of a record.
    pub(super) fn of_record(broker: &'a str, topic: &'a str, group: &'a str, record: &RecordView<'a>) -> Subject<'a> {
        let (message_id, keys) = (record.uniq_key().unwrap_or_default(), record.keys().unwrap_or_default());
        Subject { broker, topic, group, message_id, keys }
    }
}

impl Service {
    /// Adds an event to the buffer, or counts it as dropped.
    pub(super) fn trace(&self, caller: &Caller, subject: Subject<'_>, timestamp: i64, step: Step<'_>) {
        let Subject { broker, topic, group, message_id, keys } = subject;
        // No query could find an event without an id.
        if message_id.is_empty() {
            return;
        }
        let event = Event { timestamp, region: DEFAULT_REGION, group, topic, message_id, keys, step };
        if let Err(BufferFull) = self.traces.add(caller, broker, &event) {
            self.statistics.trace_events_dropped(1);
        }
    }

    /// Traces the result of a delivery.
    pub(super) fn trace_result(&self, caller: &Caller, subject: Subject<'_>, attempt: Attempt, outcome: Outcome) {
        let now = now_millis();
        let duration = crate::millis(now.saturating_sub(attempt.started_at));
        self.trace(caller, subject, now, Step::Consumed { attempt: attempt.id, duration, outcome });
    }

    /// Stores the buffered events until `stop` is cancelled. Each broker has its own task, so a slow one delays no other.
    pub(super) async fn store_traces(self: &Arc<Self>, stop: &CancellationToken) {
        let mut tasks = JoinSet::new();
        loop {
            let is_last = stop.run_until_cancelled(sleep(FLUSH_INTERVAL)).await.is_none();
            while tasks.try_join_next().is_some() {}
            for messages in self.traces.take_by_broker() {
                tasks.spawn(self.clone().store_on_one_broker(messages));
            }
            if is_last {
                let _ = timeout(MAX_FINAL_FLUSH, async { while tasks.join_next().await.is_some() {} }).await;
                return;
            }
        }
    }

    async fn store_on_one_broker(self: Arc<Self>, messages: Vec<TraceMessage>) {
        let (service, deadline) = (&*self, Instant::now() + MAX_OUTAGE);
        let store = |message: TraceMessage| async move {
            if let Err(error) = service.store_trace(&message, deadline).await {
                tracing::debug!(broker = &*message.broker, %error, "trace events were dropped");
                service.statistics.trace_events_dropped(message.events);
            }
        };
        futures_util::stream::iter(messages).for_each_concurrent(MAX_CONCURRENT_REQUESTS, store).await;
    }

    /// Repeats the request only if it was not sent, so that no event is stored twice.
    async fn store_trace(&self, message: &TraceMessage, deadline: Instant) -> Result<(), Error> {
        loop {
            let stored = async {
                let broker = self.backend.broker(&message.broker, &message.topic).await?;
                broker.call(&message.caller, message.request(), STORE_TIMEOUT).await
            };
            match stored.await {
                Err(error) if (is_connect_error(&error) || is_unregistered(&error)) && Instant::now() < deadline => {
                    sleep(FLUSH_INTERVAL).await;
                }
                response => return Error::check(response?).map(drop),
            }
        }
    }
}
