//! A group skips no message that was stored after its creation. A broker may have created it later than the others, so
//! it is told the earliest time before the group's first receive.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use remoting::header::{GROUP_CREATED_AT, HAS_OFFSETS};
use remoting::{Command, RequestCode};

use super::Consumer;
use crate::Error;
use crate::backend::Broker;
use crate::service::Service;

/// How long each broker may take.
const BROKER_TIMEOUT: Duration = Duration::from_secs(1);

impl Service {
    /// Does nothing after its first success for a client. Brokers that are not in the route are left out.
    ///
    /// # Errors
    /// A broker does not respond, so that a receive might skip messages.
    pub(super) async fn sync_group_start(&self, consumer: Consumer<'_>, broker: &Arc<dyn Broker>) -> Result<(), Error> {
        let key = BuildHasherDefault::<DefaultHasher>::new().hash_one((consumer.group, consumer.topic, broker.name()));
        if !consumer.session.has_started(key) {
            match Box::pin(self.send_creation_time(consumer, broker)).await {
                Ok(()) => consumer.session.set_started(key),
                Err(error) if error.is_transient() => return Err(error),
                // The receive reports it.
                Err(_) => {}
            }
        }
        Ok(())
    }

    async fn send_creation_time(&self, consumer: Consumer<'_>, broker: &Arc<dyn Broker>) -> Result<(), Error> {
        let Consumer { caller, group, topic, .. } = consumer;
        let request = Command::request(RequestCode::SYNC_GROUP_CREATION_TIME);
        let request = request.field("consumerGroup", group).field("topic", topic);
        // Java's brokers reject the request.
        if broker.call(caller, request.clone(), BROKER_TIMEOUT).await?.get(HAS_OFFSETS) != Some("false") {
            return Ok(());
        }
        let ask =
            async |name| self.backend.broker(name, topic).await?.call(caller, request.clone(), BROKER_TIMEOUT).await;
        let mut times = Vec::new();
        for response in join_all(consumer.brokers_besides(broker.name()).map(ask)).await {
            match response {
                Ok(response) => times.extend(response.get(GROUP_CREATED_AT).and_then(|time| time.parse::<i64>().ok())),
                Err(error) if error.is_transient() => return Err(error),
                Err(_) => {}
            }
        }
        if let Some(earliest) = times.into_iter().min() {
            Error::check(broker.call(caller, request.field(GROUP_CREATED_AT, earliest), BROKER_TIMEOUT).await?)?;
        }
        Ok(())
    }
}
