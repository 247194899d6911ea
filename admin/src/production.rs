//! Reads what the production checklist needs beside a snapshot; [`missed_items`](crate::diagnosis::missed_items)
//! judges it.

use std::collections::BTreeMap;

use futures_util::future::join_all;

use crate::configuration::Server;
use crate::snapshot::{Gap, Missing, Snapshot};
use crate::{Admin, Entries};

/// The configurations of a cluster's brokers.
#[derive(Clone, Debug, Default)]
pub struct BrokerSettings {
    /// The brokers whose configuration could not be read.
    pub gaps: Vec<Gap>,
    pub(crate) by_address: BTreeMap<String, Entries<String>>,
}

impl Admin {
    /// Returns the configuration of each broker that has responded to `snapshot`. This needs `Get` on the cluster.
    pub async fn broker_settings(&self, snapshot: &Snapshot) -> BrokerSettings {
        let brokers: Vec<_> = snapshot.brokers.iter().filter(|broker| broker.unreachable.is_none()).collect();
        let results = join_all(brokers.iter().map(|broker| self.configuration(Server::Broker, &broker.address))).await;
        let mut settings = BrokerSettings::default();
        for (broker, result) in brokers.into_iter().zip(results) {
            let address = broker.address.clone();
            match result {
                Ok(keys) => drop(settings.by_address.insert(address, keys)),
                Err(error) => {
                    let (what, denied) = (Missing::BrokerStatus, error.is_denied());
                    settings.gaps.push(Gap { address, what, denied, error: error.to_string() });
                }
            }
        }
        settings
    }
}
