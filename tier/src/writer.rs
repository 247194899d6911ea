//! Who has written a commit, and whether that master still runs.
//!
//! A copy of a store has the same records and the same marker, so only the original can tell them apart. Before a store
//! replaces another writer, it puts an object into `challenges/`. A running writer deletes it. No clocks are compared.

use std::fmt;
use std::time::{Duration, Instant};

use bytes::Bytes;
use config::{BrokerConfig, MessageStoreConfig};
use serde::{Deserialize, Serialize};

use crate::bucket::Bucket;
use crate::error::Result;

const DIRECTORY: &str = "challenges";
/// A writer has two of its poll intervals for its response, and this time for the requests.
const RESPONSE_TIME: Duration = Duration::from_secs(5);
const RESPONSE_POLL_INTERVAL: Duration = Duration::from_millis(500);
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A replica deletes local files only up to the last commit that it has read.
pub(crate) const MAX_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The store that has written a commit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Writer {
    /// `brokerIP1`.
    host: String,
    store: String,
    /// The boot id differs on a cloned machine that has the same address.
    boot_id: Option<String>,
    /// The sorted entries of `controllerAddr`.
    controllers: Vec<String>,
    /// The time of the commit (ms since the epoch).
    time: i64,
    /// How often the writer looks for challenges.
    poll_millis: u64,
}

impl Writer {
    pub(crate) fn new(broker: &BrokerConfig, store: &MessageStoreConfig) -> Writer {
        let root = std::path::absolute(store.root_dir()).unwrap_or_else(|_| store.root_dir());
        let controllers = config::setup::addresses(Some(&broker.controller_addr));
        let mut controllers: Vec<_> = controllers.map(str::to_owned).collect();
        controllers.sort_unstable();
        Writer {
            host: broker.broker_ip1.clone(),
            store: root.display().to_string(),
            boot_id: platform::boot_id(),
            controllers,
            ..Writer::default()
        }
    }

    /// Returns the writer of a commit that is written now.
    pub(crate) fn stamped(&self, poll_interval: Duration) -> Writer {
        Writer { time: store::clock::now_millis(), poll_millis: poll_interval.as_millis() as u64, ..self.clone() }
    }

    pub(crate) fn poll_interval(&self) -> Duration {
        Duration::from_millis(self.poll_millis).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)
    }

    /// Whether both have the same address and directory.
    pub(crate) fn has_place_of(&self, other: &Writer) -> bool {
        (&self.host, &self.store) == (&other.host, &other.store)
    }

    /// Whether the lock of one store keeps both from running at once.
    pub(crate) fn shares_store_with(&self, other: &Writer) -> bool {
        self.has_place_of(other) && self.boot_id == other.boot_id
    }

    /// Whether the same controllers choose between both.
    pub(crate) fn shares_controllers_with(&self, other: &Writer) -> bool {
        let is_loopback = |addr: &String| ["127.", "localhost", "[::1]"].iter().any(|it| addr.starts_with(it));
        let is_shared =
            |addr| other.controllers.contains(addr) && (!is_loopback(addr) || self.boot_id == other.boot_id);
        self.controllers.iter().any(is_shared) || self.controllers.is_empty() && other.controllers.is_empty()
    }
}

impl fmt::Display for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (store {}) at {}", self.host, self.store, time_text(self.time))
    }
}

pub(crate) fn time_text(millis: i64) -> String {
    let time = chrono::DateTime::from_timestamp_millis(millis).unwrap_or_default();
    time.format("%Y-%m-%d %H:%M:%S UTC").to_string()
}

/// What a challenge has shown of a writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Liveness {
    Unknown,
    Running,
    Stopped,
}

/// The question whether the writer of a tier is running.
pub(crate) struct Challenge {
    id: String,
    deadline: Instant,
}

impl Challenge {
    pub(crate) async fn begin(bucket: &Bucket, writer: &Writer) -> Result<Challenge> {
        let id = format!("{:016x}", fastrand::u64(..));
        bucket.put(&format!("{DIRECTORY}/{id}"), vec![Bytes::from_static(b"\n")]).await?;
        Ok(Challenge { id, deadline: Instant::now() + 2 * writer.poll_interval() + RESPONSE_TIME })
    }

    /// Waits a moment, and looks for the response. The next writer deletes a challenge that has got none.
    pub(crate) async fn poll(&self, bucket: &Bucket) -> Result<Liveness> {
        tokio::time::sleep(RESPONSE_POLL_INTERVAL).await;
        let is_overdue = Instant::now() >= self.deadline;
        Ok(match bucket.list(DIRECTORY).await?.contains(&self.id) {
            false => Liveness::Running,
            true if is_overdue => Liveness::Stopped,
            true => Liveness::Unknown,
        })
    }
}

/// Shows all challengers that the writer is running.
pub(crate) async fn respond(bucket: &Bucket) -> Result<()> {
    for id in bucket.list(DIRECTORY).await? {
        bucket.delete(&format!("{DIRECTORY}/{id}")).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cloned_machine_shares_neither_the_store_nor_controllers_on_loopback() {
        let writer = |boot_id: &str, controllers: &str| {
            let broker = BrokerConfig { controller_addr: controllers.into(), ..BrokerConfig::default() };
            Writer { boot_id: Some(boot_id.into()), ..Writer::new(&broker, &MessageStoreConfig::default()) }
        };
        assert!(writer("a", "").shares_store_with(&writer("a", "")));
        assert!(!writer("a", "").shares_store_with(&writer("b", "")));
        for (own, other, is_shared) in
            [("c1:1;c2:1", "c2:1; c3:1", true), ("c1:1", "c2:1", false), ("localhost:1", "localhost:1", false)]
        {
            assert_eq!(writer("a", own).shares_controllers_with(&writer("b", other)), is_shared, "{own}");
        }
    }
}
