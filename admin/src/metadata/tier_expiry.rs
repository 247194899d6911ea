//! Counts the messages that a change of a topic's retention time deletes from tiered storage.

use std::time::Duration;

use config::{BrokerConfig, Config, MessageStoreConfig, TierConfig};
use futures_util::{StreamExt, TryStreamExt, stream};
use remoting::attributes::retention;

use super::Change;
use super::schema::{READ_QUEUES, WRITE_QUEUES};
use crate::configuration::Server;
use crate::messages::QueueRoute;
use crate::partial::MAX_CONCURRENT_REQUESTS;
use crate::{Admin, Error, time};

impl Admin {
    pub(super) async fn expired_in_tier(&self, changes: &[&Change]) -> Result<u64, Error> {
        let mut messages = 0;
        for (change, old) in changes.iter().filter_map(|change| Some((change, change.old.as_ref()?))) {
            let [before, after] = [old, &change.new].map(|it| retention(&it.attributes(), true));
            if before == after || before.is_some() && after > before {
                continue;
            }
            let default = match self.tier_retention(&change.broker.address).await {
                Ok(Some(default)) => default,
                Ok(None) => continue,
                // A user who may not read the configuration can still set a topic's first retention time.
                Err(error) if error.is_denied() && before.is_none() => continue,
                Err(error) => return Err(error),
            };
            let after = after.unwrap_or(default);
            if after < before.unwrap_or(default) {
                let cutoff = time::now().saturating_sub(time::millis(after)).max(0);
                let queues = i32::try_from(old.number(READ_QUEUES).max(old.number(WRITE_QUEUES))).unwrap_or(0);
                let counts = stream::iter(0..queues).map(|id| self.messages_before(change, id, cutoff));
                let counts: Vec<u64> = counts.buffer_unordered(MAX_CONCURRENT_REQUESTS).try_collect().await?;
                messages += counts.iter().sum::<u64>();
            }
        }
        Ok(messages)
    }

    /// Returns the retention time of topics without their own, if the broker has tiered storage.
    async fn tier_retention(&self, address: &str) -> Result<Option<Duration>, Error> {
        let (mut broker, mut store, mut tier) = <(BrokerConfig, MessageStoreConfig, TierConfig)>::default();
        for (key, value) in self.configuration(Server::Broker, address).await?.iter() {
            // Other versions have values that this one rejects. Those keys keep their defaults.
            let _ = (broker.set(key, value), store.set(key, value), tier.set(key, value));
        }
        let hours = u64::try_from(store.file_reserved_time.max(tier.retention_hours)).unwrap_or(0);
        Ok(tier.is_on(&broker).then(|| Duration::from_hours(hours)))
    }

    async fn messages_before(&self, change: &Change, id: i32, timestamp: i64) -> Result<u64, Error> {
        let (topic, broker) = (change.record.name.clone(), change.broker.clone());
        let queue = QueueRoute { topic, broker: broker.name, id, address: broker.address, is_master: true };
        let first = self.search_offset(&queue, 0).await?;
        Ok(u64::try_from(self.search_offset(&queue, timestamp).await? - first).unwrap_or(0))
    }
}
