//! A group skips no message that was stored after its creation. A broker may have created it later than the others, so
//! it is told the earliest time before the group's first receive.
//!
//! A broker that does not respond in time is left out. Its outage must not stop the group on the other brokers.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use remoting::header::{GROUP_CREATED_AT, HAS_OFFSETS};
use remoting::{Command, RequestCode};
use tokio::time::{Instant, sleep, timeout};

use super::Consumer;
use crate::Error;
use crate::backend::Broker;
use crate::service::Service;
use crate::service::request::BROKER_TIMEOUT;

/// How long the first receive waits for the other brokers. SDKs wait 3 s longer than their long poll.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after another broker has failed, for example during a failover.
const RETRY_DELAY: Duration = Duration::from_millis(200);

impl Consumer<'_> {
    /// Whether the client has received from the topic on this broker before.
    pub(super) fn has_started_on(self, broker: &str) -> bool {
        self.session.has_started(self.start_key(broker))
    }

    fn start_key(self, broker: &str) -> u64 {
        BuildHasherDefault::<DefaultHasher>::new().hash_one((self.group, self.topic, broker))
    }
}

impl Service {
    /// Does nothing after its first success for a client. Brokers that are not in the route are left out.
    ///
    /// # Errors
    /// `broker` itself does not respond until `deadline`, the end of the long poll.
    pub(super) async fn sync_group_start(
        &self,
        consumer: Consumer<'_>,
        broker: &Arc<dyn Broker>,
        deadline: Instant,
    ) -> Result<(), Error> {
        if !consumer.has_started_on(broker.name()) {
            match Box::pin(self.send_creation_time(consumer, broker, deadline)).await {
                Ok(()) => consumer.session.set_started(consumer.start_key(broker.name())),
                Err(error) if error.is_transient() => return Err(error),
                // The receive reports it.
                Err(_) => {}
            }
        }
        Ok(())
    }

    async fn send_creation_time(
        &self,
        consumer: Consumer<'_>,
        broker: &Arc<dyn Broker>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let Consumer { caller, group, topic, .. } = consumer;
        let request = Command::request(RequestCode::SYNC_GROUP_CREATION_TIME);
        let request = request.field("consumerGroup", group).field("topic", topic);
        let remaining = || deadline.saturating_duration_since(Instant::now()).max(BROKER_TIMEOUT);
        // Java's brokers reject the request.
        if broker.call(caller, request.clone(), remaining()).await?.get(HAS_OFFSETS) != Some("false") {
            return Ok(());
        }
        let ask = |name| timeout(QUERY_TIMEOUT, self.creation_time(consumer, name, &request));
        let times = join_all(consumer.brokers_besides(broker.name()).map(ask)).await;
        if let Some(earliest) = times.into_iter().flatten().flatten().min() {
            Error::check(broker.call(caller, request.field(GROUP_CREATED_AT, earliest), remaining()).await?)?;
        }
        Ok(())
    }

    /// Asks a broker until it responds; `None` if it does not know the group.
    async fn creation_time(&self, consumer: Consumer<'_>, broker: &str, request: &Command) -> Option<i64> {
        loop {
            let ask = async {
                let broker = self.backend.broker(broker, consumer.topic).await?;
                broker.call(consumer.caller, request.clone(), BROKER_TIMEOUT).await
            };
            match ask.await {
                Err(error) if error.is_transient() => sleep(RETRY_DELAY).await,
                response => return response.ok()?.get(GROUP_CREATED_AT)?.parse().ok(),
            }
        }
    }
}
