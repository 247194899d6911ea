//! Chooses one member of each producer group to be registered with all brokers of the cluster.
//!
//! Any broker may have a transaction of a producer that has died, and a heartbeat does not say whether a group has
//! transactions. A broker asks only producers whose user may send to the topic, so each user has its own receiver.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Another member replaces a receiver that has missed two heartbeats.
const MAX_RECEIVER_SILENCE: Duration = Duration::from_secs(70);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ProducerGroup {
    pub(super) user: Option<String>,
    pub(super) name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Receiver {
    connection_id: u64,
    last_heartbeat: Instant,
}

/// The clients that get the transaction checks of their groups from any broker.
#[derive(Default)]
pub(super) struct CheckReceivers(Mutex<HashMap<ProducerGroup, Receiver>>);

/// A client is the receiver of a group until it drops its latest lease, or falls silent.
pub(super) struct ReceiverLease {
    receivers: Arc<CheckReceivers>,
    pub(super) group: ProducerGroup,
    receiver: Receiver,
}

impl CheckReceivers {
    /// Returns a lease for a heartbeat, unless the group has another receiver.
    pub(super) fn acquire(self: &Arc<Self>, group: ProducerGroup, connection_id: u64) -> Option<ReceiverLease> {
        let mut receivers = self.0.lock();
        let is_other = |other: &Receiver| {
            other.connection_id != connection_id && other.last_heartbeat.elapsed() < MAX_RECEIVER_SILENCE
        };
        if receivers.get(&group).is_some_and(is_other) {
            return None;
        }
        let receiver = Receiver { connection_id, last_heartbeat: Instant::now() };
        receivers.insert(group.clone(), receiver);
        Some(ReceiverLease { receivers: self.clone(), group, receiver })
    }
}

impl ReceiverLease {
    /// Returns the approximate memory of the lease and its entry, in bytes.
    pub(super) fn size(&self) -> usize {
        2 * (size_of::<ReceiverLease>() + self.group.name.len() + self.group.user.as_ref().map_or(0, String::len))
    }
}

impl Drop for ReceiverLease {
    fn drop(&mut self) {
        let mut receivers = self.receivers.0.lock();
        if receivers.get(&self.group) == Some(&self.receiver) {
            receivers.remove(&self.group);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_group_has_one_receiver_for_each_user_until_it_leaves_or_falls_silent() {
        let receivers = Arc::<CheckReceivers>::default();
        let acquire = |user: &str, connection_id| {
            receivers.acquire(ProducerGroup { user: Some(user.to_owned()), name: "P".to_owned() }, connection_id)
        };
        let first = acquire("shop", 1).unwrap();
        assert!(acquire("shop", 2).is_none() && acquire("audit", 3).is_some());
        tokio::time::advance(MAX_RECEIVER_SILENCE / 2).await;
        let renewed = acquire("shop", 1).unwrap();
        drop(first);
        tokio::time::advance(MAX_RECEIVER_SILENCE / 2).await;
        assert!(acquire("shop", 2).is_none());
        tokio::time::advance(MAX_RECEIVER_SILENCE / 2).await;
        let successor = acquire("shop", 2).unwrap();
        drop(renewed);
        assert!(acquire("shop", 1).is_none());
        drop(successor);
        assert!(receivers.0.lock().is_empty());
    }
}
