//! ReceiveMessage: a long-polling pop.

mod any_broker;
mod batch;
mod group_start;
mod lite_limit;
mod plan;
mod request;

use std::sync::Arc;
use std::time::Duration;

use config::ProxyConfig;
use config::member_groups::MemberId;
use remoting::body::topic::PERM_READ;
use remoting::trace::AttemptId;
use store::clock::now_millis;
use tokio::time::Instant;

use self::batch::{Batch, Recipient};
use self::plan::ReceivePlan;
use self::request::ValidRequest;
use super::handle_notes::{Attempt, ConsumerKind, HandleNotes};
use super::message::Streamed;
use super::sessions::{Origin, Receipt, Session};
use super::{Responses, Service, millis};
use crate::backend::{Broker, BrokerRoute, Delivery, Receive, ReceiveId, Renewal, TopicRoute, Traffic};
use crate::proto::Code;
use crate::remote::is_unregistered;
use crate::{Caller, Error, proto};

/// That of the SDKs, for a client whose settings are not known.
const DEFAULT_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Who receives, and from which topic.
#[derive(Clone, Copy)]
struct Consumer<'a> {
    caller: &'a Caller,
    session: &'a Arc<Session>,
    /// The client's member group, if its group broadcasts.
    group: &'a str,
    topic: &'a str,
    route: &'a TopicRoute,
}

impl<'a> Consumer<'a> {
    /// The other brokers on which the topic is readable.
    fn brokers_besides(self, broker: &'a str) -> impl Iterator<Item = &'a str> {
        self.route.brokers.iter().filter(move |other| is_readable(other) && *other.name != *broker).map(|it| &*it.name)
    }
}

/// When a receive has arrived, and how long it may wait from then on.
#[derive(Clone, Copy)]
struct PollingWindow {
    start: Instant,
    length: Duration,
}

/// What a receive asks its broker for.
struct LongPoll<'a> {
    request: &'a ValidRequest<'a>,
    plan: &'a ReceivePlan<'a>,
    renewal: Renewal,
    origin: Origin,
    window: PollingWindow,
}

impl Service {
    pub(crate) async fn receive_message(
        self: &Arc<Self>,
        caller: &Caller,
        request: proto::ReceiveMessageRequest,
    ) -> Result<Responses<Streamed<proto::ReceiveMessageResponse>>, Error> {
        let start = Instant::now();
        let request = ValidRequest::new(&self.config, caller, &request)?;
        let topic = request.topic;
        self.authorize_subscription(caller, request.group, topic, Some(Traffic::Receive { topic })).await?;
        let session = self.sessions.open(caller)?;
        let window = self.polling_window(caller, &session, &request, start)?;

        let route = self.backend.route(topic).await?;
        let mut broker = self.readable_broker(topic, &route, request.named_broker).await?;
        let group = self.consumer_group(request.group, Some(topic)).await?;
        let notes = HandleNotes { member: group.member(request.client_id), attempt: None };
        let own_group = notes.group(request.group);
        let consumer = Consumer { caller, session: &session, group: &own_group, topic, route: &route };
        let plan = ReceivePlan::new(consumer, &request, &group)?;
        if plan.is_lite() && self.exceeds_lite_limit(&session) {
            Box::pin(self.await_lite_limit(consumer, &request, window)).await?;
        }
        if plan.watches_other_brokers && !consumer.has_started_on(broker.name()) {
            broker = Box::pin(self.responsive_broker(consumer, broker)).await?;
        }
        let renewal = self.join_group(consumer, &request, &plan, notes.member, &broker).await?;
        if plan.has_other_brokers {
            self.sync_group_start(consumer, &broker, window.start + window.length).await?;
        }

        let origin = Origin::new(&own_group, (topic, request.named_broker, request.queue_id), request.attempt_id);
        let poll = LongPoll { request: &request, plan: &plan, renewal, origin, window };
        let (broker, deliveries) = self.long_poll(consumer, broker, &poll).await?;

        let notes = HandleNotes { attempt: self.traced_attempt(&request), ..notes };
        let mut batch = Batch::new(self.recipient(consumer, &request, &plan, &broker, notes), deliveries);
        if self.backend.local().is_none_or(|local| local.name() != broker.name()) {
            // Java's brokers know nothing of a revocation during the long poll.
            self.authorize_subscription(caller, request.group, topic, None).await?;
        }
        batch.select(request.filter, &group)?;
        if let Renewal::Automatic { id, .. } = renewal {
            batch.count_as_unacknowledged()?;
            let receipt = Receipt::new(id, broker.name().clone(), origin, caller.connection.clone(), start);
            batch.set_receipt(session, receipt);
        }
        Ok(Box::pin(batch))
    }

    /// Fails if the deadline of the call leaves too little time for a long poll.
    fn polling_window(
        &self,
        caller: &Caller,
        session: &Session,
        request: &ValidRequest<'_>,
        start: Instant,
    ) -> Result<PollingWindow, Error> {
        let remaining = caller.deadline.map(|deadline| deadline - start);
        let request_timeout = || session.profile().request_timeout.unwrap_or(DEFAULT_REQUEST_TIMEOUT);
        match polling_time(&self.config, request.long_polling_timeout, remaining, request_timeout) {
            Some(length) => Ok(PollingWindow { start, length }),
            None => Err(deadline_too_near(caller.client_version())),
        }
    }

    /// The named broker if the topic is readable there, or else any on which it is.
    async fn readable_broker(&self, topic: &str, route: &TopicRoute, name: &str) -> Result<Arc<dyn Broker>, Error> {
        let readable = || route.brokers.iter().filter(|broker| is_readable(broker));
        let any = || readable().nth(fastrand::usize(..readable().count().max(1)));
        let broker = readable().find(|broker| *broker.name == *name).or_else(any);
        let mut result = self.backend.broker(&broker.ok_or_else(no_readable_queue)?.name, topic).await;
        // The cached route can still list a broker that has just left the name servers.
        for other in readable() {
            if !result.as_ref().is_err_and(is_unregistered) {
                break;
            }
            result = self.backend.broker(&other.name, topic).await;
        }
        result
    }

    /// Makes the client a member of its group on `broker`, and returns who renews its messages. A client that has
    /// terminated does not join again, so nothing is renewed for it.
    async fn join_group(
        &self,
        consumer: Consumer<'_>,
        request: &ValidRequest<'_>,
        plan: &ReceivePlan<'_>,
        member: Option<MemberId>,
        broker: &Arc<dyn Broker>,
    ) -> Result<Renewal, Error> {
        let Consumer { caller, session, .. } = consumer;
        if session.is_terminated() {
            return Ok(Renewal::Manual);
        }
        self.register_consumer(caller, session, request.group, member, plan.client_type, broker).await?;
        if !request.is_renewed {
            return Ok(Renewal::Manual);
        }
        Ok(Renewal::Automatic { limit: millis(self.config.renew_max_time_millis), id: ReceiveId(fastrand::u64(..)) })
    }

    /// Waits for at least one message, and returns the messages with their broker. The request also confirms earlier
    /// receives, whose receipts return to the session if it fails.
    async fn long_poll(
        &self,
        consumer: Consumer<'_>,
        broker: Arc<dyn Broker>,
        poll: &LongPoll<'_>,
    ) -> Result<(Arc<dyn Broker>, Vec<Delivery>), Error> {
        let LongPoll { request, plan, renewal, origin, window } = *poll;
        let receipts = consumer.session.receipts_for_receive(origin, broker.name(), window.start);
        let confirmed: Vec<_> = receipts.iter().map(|receipt| receipt.id).collect();
        let receive = Receive {
            group: consumer.group,
            topic: request.topic,
            client_id: request.client_id,
            max_messages: plan.max_messages,
            invisible_time: request.invisible_time,
            renewal,
            confirmed: &confirmed,
            timeout: window.length.saturating_sub(window.start.elapsed()),
            filter: request.filter,
            mode: plan.mode,
        };
        let received = match plan.watches_other_brokers {
            true => Box::pin(self.receive_from_any_broker(consumer, broker, &receive)).await,
            false => broker.receive(consumer.caller, &receive).await.map(|deliveries| (broker, deliveries)),
        };
        let (broker, deliveries) =
            received.inspect_err(|_| receipts.into_iter().for_each(|it| consumer.session.add_receipt(it)))?;
        if deliveries.is_empty() {
            return Err(Error::new(Code::MessageNotFound, "no new message"));
        }
        Ok((broker, deliveries))
    }

    /// Starts a delivery attempt, if the topic is traced.
    fn traced_attempt(&self, request: &ValidRequest<'_>) -> Option<Attempt> {
        self.backend.is_traced(request.topic).then(|| {
            let consumer = if request.is_push { ConsumerKind::Push } else { ConsumerKind::Simple };
            Attempt { id: AttemptId(fastrand::u64(..)), started_at: now_millis(), consumer }
        })
    }

    /// Copies what the response stream needs after the call has returned.
    fn recipient(
        self: &Arc<Self>,
        consumer: Consumer<'_>,
        request: &ValidRequest<'_>,
        plan: &ReceivePlan<'_>,
        broker: &Arc<dyn Broker>,
        notes: HandleNotes,
    ) -> Recipient {
        Recipient {
            service: self.clone(),
            caller: consumer.caller.clone(),
            broker: broker.clone(),
            group: request.group.to_owned(),
            topic: request.topic.to_owned(),
            notes,
            lite_session: plan.is_lite().then(|| consumer.session.clone()),
        }
    }
}

pub(super) fn is_readable(broker: &BrokerRoute) -> bool {
    broker.permission & PERM_READ != 0 && broker.read_queues > 0
}

pub(super) fn no_readable_queue() -> Error {
    Error::new(Code::Forbidden, "no readable queue")
}

/// How long a receive waits for messages; `None` if less than the minimum remains until the call's deadline.
fn polling_time(
    config: &ProxyConfig,
    requested: Option<Duration>,
    remaining: Option<Duration>,
    request_timeout: impl FnOnce() -> Duration,
) -> Option<Duration> {
    let min = millis(config.grpc_client_consumer_min_long_polling_timeout_millis);
    let max = millis(config.grpc_client_consumer_max_long_polling_timeout_millis);
    let remaining = remaining.unwrap_or(Duration::MAX);
    let time = requested.unwrap_or_else(|| remaining.saturating_sub(request_timeout() / 2)).max(min).min(max);
    let latest = remaining.saturating_sub(millis(config.long_polling_reserve_time_in_millis));
    (remaining >= time.min(min)).then_some(time.min(latest))
}

fn deadline_too_near(client_version: &str) -> Error {
    // Older SDKs do not know the specific code.
    let is_old = matches!(client_version.split('-').next(), Some("" | "5.0.0" | "5.0.1" | "5.0.2"));
    let code = if is_old { Code::BadRequest } else { Code::IllegalPollingTime };
    Error::new(code, "The deadline time remaining is not enough for polling, please check network condition")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_polling_time_is_within_the_limits_and_ends_before_the_deadline() {
        let cases = [
            (Some(10_000), Some(13_000), Some(10_000)),
            (Some(0), Some(13_000), Some(5000)),
            (Some(u64::MAX), None, Some(20_000)),
            (None, None, Some(20_000)),
            (None, Some(13_000), Some(11_500)),
            (Some(10_000), Some(7000), Some(6900)),
            (Some(1000), Some(4999), None),
            (None, Some(0), None),
        ];
        let time = |millis: Option<u64>| millis.map(Duration::from_millis);
        for (requested, remaining, expected) in cases {
            let actual =
                polling_time(&ProxyConfig::default(), time(requested), time(remaining), || DEFAULT_REQUEST_TIMEOUT);
            assert_eq!(actual, time(expected), "{requested:?} {remaining:?}");
        }
    }
}
