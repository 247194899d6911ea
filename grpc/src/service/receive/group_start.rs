//! A group skips no message that was stored after its creation. A broker may have created it later than the others, so
//! it is told the earliest time before the group's first receive.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use futures_util::future::join_all;
use remoting::header::{GROUP_CREATED_AT, HAS_OFFSETS};
use remoting::{Command, RequestCode};
use tokio::time::Instant;

use super::Consumer;
use crate::Error;
use crate::backend::Broker;
use crate::service::Service;
use crate::service::request::BROKER_TIMEOUT;

impl Service {
    /// Does nothing after its first success for a client. Brokers that are not in the route are left out.
    ///
    /// # Errors
    /// A broker does not respond until `deadline`, the end of the long poll, so that a receive might skip messages.
    pub(super) async fn sync_group_start(
        &self,
        consumer: Consumer<'_>,
        broker: &Arc<dyn Broker>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let key = BuildHasherDefault::<DefaultHasher>::new().hash_one((consumer.group, consumer.topic, broker.name()));
        if !consumer.session.has_started(key) {
            match Box::pin(self.send_creation_time(consumer, broker, deadline)).await {
                Ok(()) => consumer.session.set_started(key),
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
        let timeout = || deadline.saturating_duration_since(Instant::now()).max(BROKER_TIMEOUT);
        // Java's brokers reject the request.
        if broker.call(caller, request.clone(), timeout()).await?.get(HAS_OFFSETS) != Some("false") {
            return Ok(());
        }
        let ask = async |name| self.backend.broker(name, topic).await?.call(caller, request.clone(), timeout()).await;
        let mut times = Vec::new();
        for response in join_all(consumer.brokers_besides(broker.name()).map(ask)).await {
            match response {
                Ok(response) => times.extend(response.get(GROUP_CREATED_AT).and_then(|time| time.parse::<i64>().ok())),
                Err(error) if error.is_transient() => return Err(error),
                Err(_) => {}
            }
        }
        if let Some(earliest) = times.into_iter().min() {
            Error::check(broker.call(caller, request.field(GROUP_CREATED_AT, earliest), timeout()).await?)?;
        }
        Ok(())
    }
}
