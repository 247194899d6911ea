//! A simple consumer waits on one broker at a time, so the service watches the topic's other brokers for it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep};

use super::{Consumer, is_readable};
use crate::Error;
use crate::backend::{Broker, Delivery, MasterStatus, Receive};
use crate::remote::notification::{self, Availability};
use crate::service::Service;

/// A receive that gets messages sooner costs the other brokers nothing.
const WATCH_DELAY: Duration = Duration::from_millis(100);
/// The pause after a broker has had no message after all, or has failed.
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// Messages, with their broker.
type Received = (Arc<dyn Broker>, Vec<Delivery>);

impl Service {
    /// `named`, or another broker if `named` does not respond. A client's first receive from a broker needs several
    /// requests before the other brokers are watched.
    pub(super) async fn responsive_broker(
        &self,
        consumer: Consumer<'_>,
        named: Arc<dyn Broker>,
    ) -> Result<Arc<dyn Broker>, Error> {
        let Consumer { topic, route, .. } = consumer;
        let (first, rest): (Vec<_>, Vec<_>) =
            route.brokers.iter().filter(|broker| is_readable(broker)).partition(|broker| broker.name == *named.name());
        for broker in first.into_iter().chain(rest) {
            // A slave may serve the receives of a broker that has no master.
            if !broker.addresses.contains_key(&0) || self.backend.master_status(topic, broker).await == MasterStatus::Up
            {
                return self.backend.broker(&broker.name, topic).await;
            }
        }
        Ok(named)
    }

    /// Receives from `named`, unless another broker has messages first. Only errors of `named` are reported.
    pub(super) async fn receive_from_any_broker(
        &self,
        consumer: Consumer<'_>,
        named: Arc<dyn Broker>,
        request: &Receive<'_>,
    ) -> Result<Received, Error> {
        let deadline = Instant::now() + request.timeout;
        let from_others = async {
            sleep(WATCH_DELAY).await;
            let others = consumer.brokers_besides(named.name());
            let mut others: FuturesUnordered<_> =
                others.map(|it| self.watch(consumer, it, request, deadline)).collect();
            others.next().await
        };
        // The receives that lose are cancelled, which gives their messages back.
        tokio::select! {
            biased;
            deliveries = named.receive(consumer.caller, request) => Ok((named.clone(), deliveries?)),
            Some(received) = from_others => Ok(received),
        }
    }

    /// Returns only when it has messages.
    async fn watch(&self, consumer: Consumer<'_>, name: &str, request: &Receive<'_>, deadline: Instant) -> Received {
        while let Some(timeout) = deadline.checked_duration_since(Instant::now()) {
            match self.receive_when_notified(consumer, name, Receive { timeout, ..*request }, deadline).await {
                Ok(Some(received)) => return received,
                Ok(None) => {}
                Err(error) => {
                    tracing::debug!(broker = name, %error, "a simple consumer cannot watch a broker");
                    if !error.is_transient() {
                        break;
                    }
                }
            }
            sleep(RETRY_DELAY).await;
        }
        std::future::pending().await
    }

    async fn receive_when_notified(
        &self,
        consumer: Consumer<'_>,
        name: &str,
        request: Receive<'_>,
        deadline: Instant,
    ) -> Result<Option<Received>, Error> {
        let broker = self.backend.broker(name, consumer.topic).await?;
        if notification::watch(broker.clone(), consumer.caller, &request).await? == Availability::Nothing {
            return Ok(None);
        }
        self.sync_group_start(consumer, &broker, deadline).await?;
        let deliveries = broker.receive(consumer.caller, &Receive { timeout: Duration::ZERO, ..request }).await?;
        Ok((!deliveries.is_empty()).then_some((broker, deliveries)))
    }
}
