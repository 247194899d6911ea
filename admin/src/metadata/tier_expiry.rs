//! Counts the messages that a change of a topic's retention time deletes from tiered storage.

use std::collections::BTreeMap;
use std::time::Duration;

use config::{BrokerConfig, Config, MessageStoreConfig, TierConfig};
use futures_util::{StreamExt, TryStreamExt, stream};
use remoting::attributes::retention;

use super::schema::{READ_QUEUES, WRITE_QUEUES};
use super::{Change, Settings};
use crate::configuration::Server;
use crate::messages::QueueRoute;
use crate::partial::MAX_CONCURRENT_REQUESTS;
use crate::{Admin, Error, time};

/// The results of [`Admin::tier_retention`] by address, so that a plan asks each broker once.
pub(super) type TierRetentions = BTreeMap<String, Result<Option<Duration>, Error>>;

impl Admin {
    pub(super) async fn expired_in_tier(&self, changes: &[&Change], known: &mut TierRetentions) -> Result<u64, Error> {
        let mut messages = 0;
        for (change, old) in changes.iter().filter_map(|change| Some((change, change.old.as_ref()?))) {
            let [before, after] = [old, &change.new].map(|it| retention(&it.attributes(), true));
            if before == after || before.is_some() && after > before {
                continue;
            }
            let address = &change.broker.address;
            if !known.contains_key(address) {
                known.insert(address.clone(), self.tier_retention(address).await);
            }
            match (known[address].clone(), after) {
                (Ok(Some(default)), _) if after.unwrap_or(default) < before.unwrap_or(default) => {
                    messages += self.messages_older_than(change, old, after.unwrap_or(default)).await?;
                }
                (Ok(_), _) => {}
                // Without messages of that age the broker's configuration does not matter.
                (Err(_), Some(after)) if self.messages_older_than(change, old, after).await? == 0 => {}
                (Err(error), _) => return Err(error),
            }
        }
        Ok(messages)
    }

    async fn messages_older_than(&self, change: &Change, old: &Settings, age: Duration) -> Result<u64, Error> {
        let cutoff = time::now().saturating_sub(time::millis(age)).max(0);
        let queues = i32::try_from(old.number(READ_QUEUES).max(old.number(WRITE_QUEUES))).unwrap_or(0);
        let counts = stream::iter(0..queues).map(|id| self.messages_before(change, id, cutoff));
        let counts: Vec<u64> = counts.buffer_unordered(MAX_CONCURRENT_REQUESTS).try_collect().await?;
        Ok(counts.iter().sum())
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
