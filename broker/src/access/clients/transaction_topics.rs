//! Remembers to which topics each connection has sent half messages, and orders the producers for transaction checks.
//!
//! Applications sometimes share a producer group. One that is asked about the other's transaction may roll it back. So the
//! producers that send to the topic are asked first. They may be frozen or unable to decide, so each other member is asked
//! before any is asked again.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use parking_lot::RwLock;
use remoting::server::ConnHandle;

use crate::base::limits::{self, MEMBERS, Priority, Reservation};

/// Further topics of a connection are not remembered.
const MAX_TOPICS_PER_CONNECTION: usize = 32;
/// The memory for one connection with all its topics.
const CONNECTION_BYTES: usize = 128 + MAX_TOPICS_PER_CONNECTION * size_of::<u64>();

/// Says how likely a producer is to know the transactions of a topic. The most likely comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Familiarity {
    SendsToTopic,
    /// The producer may have just started.
    Unknown,
    SendsElsewhere,
}

/// One check of an open transaction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TransactionCheck<'a> {
    pub(crate) topic: &'a str,
    /// A number that is the same in all checks of the transaction.
    pub(crate) transaction: i64,
    pub(crate) earlier_checks: usize,
    pub(crate) max_checks: usize,
}

/// Holds the hashes of the topics by connection. A producer sends before its first heartbeat, so this is no part of a
/// membership.
#[derive(Default)]
pub(crate) struct TransactionTopics {
    by_connection: RwLock<HashMap<u64, (Vec<u64>, Reservation)>>,
    hasher: RandomState,
}

impl TransactionTopics {
    /// Notes a half message.
    pub(crate) fn record(&self, conn: &ConnHandle, topic: &str) {
        if self.familiarity(conn, topic) == Familiarity::SendsToTopic {
            return;
        }
        let mut table = self.by_connection.write();
        // A held request may be served after its connection has closed.
        if !table.contains_key(&conn.id())
            && conn.is_open()
            && let Ok(memory) = MEMBERS.try_reserve(CONNECTION_BYTES, Priority::Bulk)
        {
            table.insert(conn.id(), (Vec::new(), memory));
        }
        if let Some((topics, _)) = table.get_mut(&conn.id()) {
            topics.push(self.hasher.hash_one(topic));
        }
    }

    /// Returns the producer whose turn it is. Each transaction has its own order, so the checks of others cannot make it
    /// miss a producer.
    pub(super) fn choose<'c>(
        &self,
        producers: impl Iterator<Item = &'c ConnHandle>,
        check: &TransactionCheck<'_>,
    ) -> Option<&'c ConnHandle> {
        let shuffled = |conn: &ConnHandle| self.hasher.hash_one((check.transaction, conn.id()));
        let mut order: Vec<_> =
            producers.map(|conn| (self.familiarity(conn, check.topic), shuffled(conn), conn)).collect();
        order.sort_unstable_by_key(|&(familiarity, position, _)| (familiarity, position));
        // In a group with more members than checks, the likely producers must not use up all checks.
        if order.len() > check.max_checks {
            order[check.max_checks / 2..].sort_unstable_by_key(|&(_, position, _)| position);
        }
        Some(order[check.earlier_checks.checked_rem(order.len())?].2)
    }

    /// Returns what is known of a connection. One with very many topics counts as sending to each.
    fn familiarity(&self, conn: &ConnHandle, topic: &str) -> Familiarity {
        let hash = self.hasher.hash_one(topic);
        match self.by_connection.read().get(&conn.id()) {
            None => Familiarity::Unknown,
            Some((topics, _)) if topics.len() >= MAX_TOPICS_PER_CONNECTION || topics.contains(&hash) => {
                Familiarity::SendsToTopic
            }
            Some(_) => Familiarity::SendsElsewhere,
        }
    }

    pub(super) fn remove(&self, conn: &ConnHandle) {
        let mut table = self.by_connection.write();
        table.remove(&conn.id());
        limits::shrink_if_sparse(&mut table);
    }
}
