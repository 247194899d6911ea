//! Registers a remoting producer with the brokers that list it, and with those that may have to call it.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use grpc::remote::brokers_that_list;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::producer_groups::{ProducerGroup, RequiredBrokers, SessionId};
use super::session::Session;
use super::{Failure, Gateway, TIMEOUT};

/// A slow broker delays a client's first request message by at most this.
const MAX_REGISTRATION_WAIT: Duration = Duration::from_millis(500);

impl Gateway {
    /// Applies the producer groups of a heartbeat. Returns the brokers that must get the heartbeat for them.
    pub(super) async fn join_producer_groups(
        self: &Arc<Self>,
        session: &Session,
        client_id: &str,
        groups: HashSet<ProducerGroup>,
    ) -> Result<BTreeSet<String>, Failure> {
        let has_groups = !groups.is_empty();
        self.leave_producer_groups(session, |group| !groups.contains(group));
        let required = self.producer_groups.lock().join(session.id(), groups);
        if session.closed.is_cancelled() {
            self.leave_producer_groups(session, |_| true);
        }
        let mut brokers = match required {
            RequiredBrokers::Named(brokers) if !session.awaits_replies.initialized() => brokers,
            _ => BTreeSet::from_iter(self.cluster_brokers().await?),
        };
        for topic in session.sent_topics() {
            brokers.extend(brokers_that_list(client_id, self.brokers_of(&topic).await));
        }
        if brokers.is_empty() && has_groups {
            // A broker must verify the user that the client has named.
            brokers.extend(brokers_that_list(client_id, self.cluster_brokers().await?));
        }
        Ok(brokers)
    }

    /// Removes a client from those of its groups that meet a condition. A successor is registered at once.
    pub(super) fn leave_producer_groups(self: &Arc<Self>, session: &Session, is_left: impl Fn(&ProducerGroup) -> bool) {
        let successors = self.producer_groups.lock().leave(session.id(), is_left);
        for successor in self.find_sessions(successors) {
            let gateway = self.clone();
            // After a failure, the successor's next heartbeat registers it.
            tokio::spawn(async move { _ = gateway.register_everywhere(&successor).await });
        }
    }

    /// Lets a broker that has sent a transaction check to a client reach all other members of that client's groups.
    pub(super) fn note_transaction_check(&self, session: SessionId, broker: &str) {
        let members = self.producer_groups.lock().note_check(session, broker);
        for member in self.find_sessions(members) {
            let broker = broker.to_owned();
            tokio::spawn(async move { member.register_with([broker]).await });
        }
    }

    /// Registers a client with all brokers before its first request message, because any of them may get the reply.
    pub(super) async fn prepare_for_replies(&self, session: &Session) -> Result<(), Failure> {
        session.awaits_replies.get_or_try_init(|| self.register_everywhere(session)).await.copied()
    }

    async fn register_everywhere(&self, session: &Session) -> Result<(), Failure> {
        session.register_with(self.cluster_brokers().await?).await;
        Ok(())
    }

    fn find_sessions(&self, ids: BTreeSet<SessionId>) -> Vec<Arc<Session>> {
        let sessions = self.sessions.read();
        ids.iter().filter_map(|id| sessions.get(id).cloned()).collect()
    }
}

impl Session {
    /// Opens the client's own connections to brokers. Each begins with the client's last heartbeat.
    async fn register_with(&self, brokers: impl IntoIterator<Item = String>) {
        let mut connections = JoinSet::new();
        for broker in brokers {
            let Ok(link) = self.link(&broker).await else { continue };
            connections.spawn(async move { link.connect(TIMEOUT).await });
        }
        _ = timeout(MAX_REGISTRATION_WAIT, async { while connections.join_next().await.is_some() {} }).await;
        connections.detach_all();
    }
}
