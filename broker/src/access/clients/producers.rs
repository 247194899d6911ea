//! Connected producer groups, for administrators, transaction checks and replies.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use config::{BrokerConfig, Live};
use grpc::backend::MissingStream;
use parking_lot::RwLock;
use remoting::server::ConnHandle;

use super::missing_streams::MissingStreams;
use super::transaction_topics::TransactionTopics;
use super::{Client, Member, TransactionCheck};
use crate::base::limits::{self, LimitExceeded, MEMBERS, Reservation};

/// The connected producers. A member is a connection; a group is in the table exactly while it has members.
pub struct Producers {
    config: Arc<Live<BrokerConfig>>,
    table: RwLock<Table>,
    pub(crate) transaction_topics: TransactionTopics,
    pub(crate) missing_streams: MissingStreams,
}

#[derive(Default)]
struct Table {
    groups: HashMap<String, BTreeMap<u64, Member>>,
    by_conn: HashMap<u64, Connection>,
    /// By the client id.
    by_client: HashMap<Arc<str>, Client>,
}

#[derive(Default)]
struct Connection {
    /// Its groups, each with the memory of the membership.
    groups: HashMap<String, Reservation>,
    /// The number of its memberships by client id. A proxy has several ids on one connection.
    client_ids: HashMap<Arc<str>, usize>,
}

/// When a connection gets the replies for its client id. It never takes them from another user's open connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Claim {
    /// Unless another open connection has the id.
    IfFree,
    /// Also from another connection of its user: the client has reconnected.
    FromSameUser,
}

impl Producers {
    /// An empty table.
    pub(crate) fn new(config: Arc<Live<BrokerConfig>>) -> Producers {
        Producers {
            config,
            table: RwLock::default(),
            transaction_topics: TransactionTopics::default(),
            missing_streams: MissingStreams::default(),
        }
    }

    /// Applies the heartbeat of a group member.
    ///
    /// # Errors
    /// A new member exceeds the memory limit.
    pub fn register(&self, group: &str, client: &Client, now: i64) -> Result<(), LimitExceeded> {
        let id = client.conn.id();
        let mut table = self.table.write();
        if let Some(member) = table.groups.get_mut(group).and_then(|members| members.get_mut(&id)) {
            member.seen = now;
            member.client.account.clone_from(&client.account);
            let client = member.client.clone();
            table.claim_client_id(&client, Claim::IfFree);
            return Ok(());
        }
        let config = self.config.load();
        if !config.enable_register_producer && config.reject_transaction_message {
            return Ok(());
        }
        let bytes = limits::member_size(group, &client.id);
        let memory = MEMBERS.try_reserve(bytes, limits::member_priority(table.groups_joined(id), bytes))?;
        tracing::info!(group, client = &*client.id, peer = %client.conn.client(), "a producer joined");
        let member = Member { client: client.clone(), seen: now };
        table.groups.entry(group.to_owned()).or_default().insert(id, member);
        let connection = table.by_conn.entry(id).or_default();
        connection.groups.insert(group.to_owned(), memory);
        *connection.client_ids.entry(client.id.clone()).or_default() += 1;
        table.claim_client_id(client, Claim::FromSameUser);
        Ok(())
    }

    /// Removes a client from a group on its request.
    pub fn unregister(&self, group: &str, conn: &ConnHandle) {
        self.table.write().leave(group, conn.id());
    }

    /// Removes a closed connection from all its groups.
    pub(crate) fn closed(&self, conn: &ConnHandle) {
        self.transaction_topics.remove(conn);
        self.missing_streams.remove(conn);
        let mut table = self.table.write();
        let Some(connection) = table.by_conn.get_mut(&conn.id()) else { return };
        for group in std::mem::take(&mut connection.groups).into_keys() {
            table.leave(&group, conn.id());
        }
    }

    /// Removes all members without a heartbeat for `timeout` (ms), and returns their connections.
    pub(crate) fn expire(&self, now: i64, timeout: i64) -> Vec<ConnHandle> {
        let mut table = self.table.write();
        let silent: Vec<_> = table
            .groups
            .iter()
            .flat_map(|(name, members)| members.values().map(move |member| (name, member)))
            .filter(|(_, member)| member.is_expired(now, timeout))
            .map(|(name, member)| (name.clone(), member.client.conn.clone()))
            .collect();
        for (group, conn) in &silent {
            tracing::warn!(group, peer = %conn.client(), "a producer sends no heartbeats any more");
            table.leave(group, conn.id());
        }
        silent.into_iter().map(|(_, conn)| conn).collect()
    }

    /// How many groups a connection is a member of.
    pub(crate) fn groups_joined(&self, conn: &ConnHandle) -> usize {
        self.table.read().groups_joined(conn.id())
    }

    /// The time of the last heartbeat of a connection in any group.
    pub(crate) fn last_seen(&self, conn: &ConnHandle) -> Option<i64> {
        let table = self.table.read();
        let groups = &table.by_conn.get(&conn.id())?.groups;
        groups.keys().filter_map(|name| table.groups.get(name)?.get(&conn.id()).map(|member| member.seen)).max()
    }

    /// The connection of the producer with a client id (request-reply).
    pub fn find(&self, client_id: &str) -> Option<ConnHandle> {
        self.table.read().by_client.get(client_id).map(|client| client.conn.clone())
    }

    /// Returns the suitable member of a group that gets a transaction check.
    pub(crate) fn for_transaction_check(
        &self,
        group: &str,
        check: &TransactionCheck<'_>,
        is_suitable: impl Fn(&Client) -> bool,
    ) -> Option<ConnHandle> {
        let can_be_asked = |client: &Client| !self.missing_streams.contains(&client.conn) && is_suitable(client);
        self.transaction_topics.choose(self.table.read().candidates(group, can_be_asked), check).cloned()
    }

    /// Whether a group has a member whose connection can carry a transaction check.
    pub(crate) fn takes_transaction_checks(&self, group: &str) -> bool {
        self.table.read().candidates(group, |client| !self.missing_streams.contains(&client.conn)).next().is_some()
    }

    /// Whether a suitable gRPC producer of a topic is alive, and will be able to get transaction checks soon.
    pub(crate) fn expects_stream(&self, topic: &str, is_suitable: impl Fn(&Client) -> bool) -> bool {
        let table = self.table.read();
        // The group of a gRPC producer has the name of its topic.
        let is_member = |client: &Client| table.groups.get(topic).is_some_and(|it| it.contains_key(&client.conn.id()));
        self.missing_streams.expects(|client, missing| {
            (missing == MissingStream::UnknownTopics || is_member(client)) && is_suitable(client)
        })
    }

    /// The members of a group; `None` if no member is connected.
    pub(crate) fn members(&self, group: &str) -> Option<Vec<Member>> {
        Some(self.table.read().groups.get(group)?.values().cloned().collect())
    }

    /// All groups with their members.
    pub(crate) fn all(&self) -> BTreeMap<String, Vec<Member>> {
        let table = self.table.read();
        table.groups.iter().map(|(name, members)| (name.clone(), members.values().cloned().collect())).collect()
    }
}

impl Table {
    /// Returns the open connections of a group's suitable members.
    fn candidates(&self, group: &str, is_suitable: impl Fn(&Client) -> bool) -> impl Iterator<Item = &ConnHandle> {
        let clients = self.groups.get(group).into_iter().flat_map(BTreeMap::values).map(|member| &member.client);
        clients.filter(move |client| client.conn.is_open() && is_suitable(client)).map(|client| &client.conn)
    }

    fn groups_joined(&self, conn: u64) -> usize {
        self.by_conn.get(&conn).map_or(0, |connection| connection.groups.len())
    }

    fn claim_client_id(&mut self, client: &Client, claim: Claim) {
        let yields = |owner: &Client| {
            owner.conn.id() == client.conn.id()
                || !owner.conn.is_open()
                || claim == Claim::FromSameUser && owner.user() == client.user()
        };
        if self.by_client.get(&client.id).is_none_or(yields) {
            self.by_client.insert(client.id.clone(), client.clone());
        }
    }

    fn leave(&mut self, name: &str, conn: u64) {
        let Some(members) = self.groups.get_mut(name) else { return };
        let Some(left) = members.remove(&conn) else { return };
        if members.is_empty() {
            self.groups.remove(name);
        }
        tracing::info!(group = name, client = &*left.client.id, peer = %left.client.conn.client(), "a producer left");
        let Some(connection) = self.by_conn.get_mut(&conn) else { return };
        connection.groups.remove(name);
        match connection.client_ids.get_mut(&left.client.id) {
            Some(memberships) if *memberships > 1 => *memberships -= 1,
            _ => {
                connection.client_ids.remove(&left.client.id);
                if self.by_client.get(&left.client.id).is_some_and(|owner| owner.conn.id() == conn) {
                    self.by_client.remove(&left.client.id);
                }
            }
        }
        limits::shrink_if_sparse(&mut connection.groups);
        limits::shrink_if_sparse(&mut connection.client_ids);
        if connection.client_ids.is_empty() {
            self.by_conn.remove(&conn);
        }
    }
}
