//! Connected consumer groups: members, subscriptions, and notices of changes.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use config::member_groups::MemberId;
use config::{BrokerConfig, Live};
use parking_lot::{Mutex, RwLock};
use remoting::body::diagnostics::SubscriptionSummary;
use remoting::body::heartbeat::{ConsumeFromWhere, ConsumeType, ConsumerData, MessageModel, SubscriptionData};
use remoting::server::{ConnHandle, Protocol};

use super::running_info::RunningInfos;
use super::subscriptions::{GroupSubscriptions, SubscriptionList, TopicChange};
use super::{BroadcastMember, Client, Member, RequestedStart};
use crate::access::filter::ConsumerFilters;
use crate::access::push::ids_changed;
use crate::base::limits::{self, LimitExceeded, MEMBERS, Reservation};

/// The members of a larger group get one notice for all changes of a second, because each change concerns all of them.
const MOST_AT_ONCE: usize = 100;

/// The connected consumers.
///
/// A member is a connection. Invariant: a group is in the table exactly while it has members. Notices are sent
/// after the lock of the table is released, in the order of the changes of one connection.
pub struct Consumers {
    config: Arc<Live<BrokerConfig>>,
    /// Filter expressions of the subscriptions. They stay for a while after the group has disconnected.
    filters: Arc<ConsumerFilters>,
    table: RwLock<Table>,
    /// Groups whose members get a notice in the next round: large ones, or all (`realTimeNotifyConsumerChange=false`).
    waiting: Mutex<HashMap<String, Vec<ConnHandle>>>,
    pub(super) running_infos: RunningInfos,
}

#[derive(Default)]
struct Table {
    groups: HashMap<String, Group>,
    /// The groups of a connection, each with the memory of the membership.
    by_conn: HashMap<u64, HashMap<String, Reservation>>,
    on_departure: Option<DepartureListener>,
}

type DepartureListener = Box<dyn Fn(&str, &str, Departure) + Send + Sync>;

/// Why a member has left its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Departure {
    /// On its request.
    Unregistered,
    /// Its connection has closed.
    Disconnected,
    /// It has sent no heartbeats.
    Expired,
}

#[derive(Default)]
struct Group {
    members: BTreeMap<u64, Member>,
    /// What else is known of each member, by connection.
    details: BTreeMap<u64, MemberDetails>,
    /// The members that broadcast, by connection.
    broadcasters: BTreeMap<u64, Arc<BroadcastMember>>,
    /// The number of members by client id.
    client_ids: HashMap<Arc<str>, usize>,
    subscriptions: GroupSubscriptions,
    consume_type: Option<ConsumeType>,
    message_model: Option<MessageModel>,
    from_where: Option<ConsumeFromWhere>,
    /// The group's `notifyConsumerIdsChangedEnable` at its last heartbeat.
    wants_notices: bool,
    /// The last time that the broker has left the start of a queue to a member.
    chose_start_at: Option<Instant>,
}

#[derive(Clone, Copy)]
struct MemberDetails {
    start: RequestedStart,
    /// The host of the replica that forwards the member's heartbeats.
    replica: Option<IpAddr>,
}

/// The subscriptions in a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subscriptions {
    /// All subscriptions of the group.
    Given,
    /// Left out, because they have not changed since the last heartbeat.
    Unchanged,
}

/// The data of a connected group that a pull needs.
#[derive(Clone, Debug)]
pub(crate) struct Found {
    /// The consume type of the group.
    pub(crate) consume_type: Option<ConsumeType>,
    /// The message model of the group.
    pub(crate) message_model: Option<MessageModel>,
    /// Its subscription to the topic.
    pub(crate) subscription: Option<Arc<SubscriptionData>>,
}

/// The data of a connected group for administrators.
#[derive(Clone)]
pub(crate) struct Membership {
    pub(crate) members: Vec<Member>,
    /// The subscriptions by topic.
    pub(crate) subscriptions: BTreeMap<String, Arc<SubscriptionData>>,
    pub(crate) consume_type: Option<ConsumeType>,
    pub(crate) message_model: Option<MessageModel>,
    /// The offset at which a new group starts.
    pub(crate) from_where: Option<ConsumeFromWhere>,
}

impl Consumers {
    /// An empty table.
    pub(crate) fn new(config: Arc<Live<BrokerConfig>>, filters: Arc<ConsumerFilters>) -> Consumers {
        Consumers {
            config,
            filters,
            table: RwLock::default(),
            waiting: Mutex::default(),
            running_infos: RunningInfos::default(),
        }
    }

    /// Sets the listener that gets group and client id when the last member with that id leaves. It is called under the table's lock.
    pub(crate) fn on_departure(&self, listener: impl Fn(&str, &str, Departure) + Send + Sync + 'static) {
        self.table.write().on_departure = Some(Box::new(listener));
    }

    /// Applies the heartbeat of a group member. If the member is new or the topics have changed, all members
    /// get a notice (only with `notify`, and not in broadcasting mode). Returns whether there was a change.
    ///
    /// # Errors
    /// A memory limit is exceeded, which never happens to a heartbeat that adds nothing. If only a filter expression
    /// exceeds it, the client is a member in spite of the error.
    pub fn register(
        &self,
        client: &Client,
        data: &ConsumerData,
        subscriptions: Subscriptions,
        notify: bool,
        now: i64,
    ) -> Result<bool, LimitExceeded> {
        let name = data.group_name.as_str();
        let admitted = self.table.read().admit(client, data)?;
        let register_filters = || match subscriptions {
            Subscriptions::Given => self.filters.register(name, &data.subscription_data_set),
            Subscriptions::Unchanged => Ok(()),
        };
        // Members pull at once after a notice, so the expressions must be stored before it.
        let mut filters = register_filters();
        let members = {
            let mut table = self.table.write();
            let Table { groups, by_conn, .. } = &mut *table;
            let id = client.conn.id();
            // The member and the subscriptions get their own reservations under this lock.
            drop(admitted);
            let memory = MEMBERS.reserve(limits::member_size(name, &client.id));
            by_conn.entry(id).or_default().insert(name.to_owned(), memory);
            let group = groups.entry(name.to_owned()).or_default();
            if group.members.is_empty() {
                // The last member may have left meanwhile, and its expressions with it.
                filters = register_filters();
            }
            group.consume_type = data.consume_type;
            group.message_model = data.message_model;
            group.from_where = data.consume_from_where;
            group.wants_notices = notify;
            let start = RequestedStart::of(data);
            let details = MemberDetails { start, replica: None };
            group.details.entry(id).or_insert(details).start = start;
            let joined = group.insert(Member { client: client.clone(), seen: now }).is_none();
            if joined {
                tracing::info!(group = name, client = &*client.id, peer = %client.conn.client(), "a consumer joined");
                if subscriptions == Subscriptions::Unchanged {
                    group.resume_subscriptions(client);
                }
            }
            let topics_changed = subscriptions == Subscriptions::Given
                && group.subscriptions.subscribe(id, &data.subscription_data_set, now) == TopicChange::Changed;
            if !joined && !topics_changed {
                return filters.map(|()| false);
            }
            (notify && !group.is_broadcast()).then(|| group.connections())
        };
        if let Some(members) = members {
            self.tell(name, members);
        }
        filters.map(|()| true)
    }

    /// Removes a client from a group on its request. Other connections with its id stay, because a silent one may belong to
    /// another process.
    pub fn unregister(&self, group: &str, conn: &ConnHandle, notify: bool) {
        let members = self.table.write().leave(group, conn.id(), Departure::Unregistered);
        self.forget_filters(group);
        if let Some(members) = members.filter(|_| notify) {
            self.tell(group, members);
        }
    }

    /// Removes a closed connection from all its groups, and notifies the other members.
    pub(crate) fn closed(&self, conn: &ConnHandle) {
        let changed: Vec<_> = {
            let mut table = self.table.write();
            let groups = table.by_conn.remove(&conn.id()).unwrap_or_default();
            groups.into_keys().map(|name| (table.leave(&name, conn.id(), Departure::Disconnected), name)).collect()
        };
        for (members, group) in changed {
            self.forget_filters(&group);
            if let Some(members) = members {
                self.tell(&group, members);
            }
        }
    }

    /// Removes all members without a heartbeat for `timeout` (ms), notifies the others, and returns the
    /// connections of the removed ones.
    pub(crate) fn expire(&self, now: i64, timeout: i64) -> Vec<ConnHandle> {
        let mut lost = Vec::new();
        let changed: Vec<_> = {
            let mut table = self.table.write();
            let silent: Vec<_> = table
                .groups
                .iter()
                .flat_map(|(name, group)| group.members.values().map(move |member| (name, member)))
                .filter(|(_, member)| member.is_expired(now, timeout))
                .map(|(name, member)| (name.clone(), member.client.conn.clone()))
                .collect();
            let mut changed = HashMap::new();
            for (name, conn) in silent {
                tracing::warn!(group = name, peer = %conn.client(), "a consumer sends no heartbeats any more");
                changed.insert(name.clone(), table.leave(&name, conn.id(), Departure::Expired));
                lost.push(conn);
            }
            changed.into_iter().collect()
        };
        for (group, members) in changed {
            self.forget_filters(&group);
            if let Some(members) = members {
                self.tell(&group, members);
            }
        }
        lost
    }

    /// How many groups a connection is a member of.
    pub(crate) fn groups_joined(&self, conn: &ConnHandle) -> usize {
        self.table.read().by_conn.get(&conn.id()).map_or(0, HashMap::len)
    }

    /// The time of the last heartbeat of a connection in any group.
    pub(crate) fn last_seen(&self, conn: &ConnHandle) -> Option<i64> {
        let table = self.table.read();
        let groups = table.by_conn.get(&conn.id())?;
        groups.keys().filter_map(|name| table.groups.get(name)?.members.get(&conn.id()).map(|member| member.seen)).max()
    }

    /// The group and its subscription to a topic; `None` if no member is connected.
    pub(crate) fn find(&self, group: &str, topic: &str) -> Option<Found> {
        self.find_for_pull(group, topic, None).map(|(found, _)| found)
    }

    /// As [`Consumers::find`], with the subscription of the member on `conn`, and that member if it broadcasts.
    pub(crate) fn find_for_pull(
        &self,
        group: &str,
        topic: &str,
        conn: Option<u64>,
    ) -> Option<(Found, Option<Arc<BroadcastMember>>)> {
        let table = self.table.read();
        let group = table.groups.get(group)?;
        let found = Found {
            consume_type: group.consume_type,
            message_model: group.message_model,
            subscription: group.subscriptions.get(topic, conn).cloned(),
        };
        Some((found, conn.filter(|_| group.is_broadcasting()).and_then(|conn| group.broadcasters.get(&conn).cloned())))
    }

    /// Returns where the member on a connection wants to start in a queue without an offset.
    pub(crate) fn requested_start(&self, group: &str, conn: &ConnHandle) -> RequestedStart {
        let table = self.table.read();
        let details = table.groups.get(group).and_then(|group| group.details.get(&conn.id()));
        details.map_or(RequestedStart::Unknown, |details| details.start)
    }

    /// Records that a member chooses the start of a queue, so that it has no offset of it for a while.
    pub(crate) fn note_chosen_start(&self, group: &str) {
        if let Some(group) = self.table.write().groups.get_mut(group) {
            group.chose_start_at = Some(Instant::now());
        }
    }

    /// Returns the time of the last [`Consumers::note_chosen_start`].
    pub(super) fn chose_start_at(&self, group: &str) -> Option<Instant> {
        self.table.read().groups.get(group)?.chose_start_at
    }

    /// Returns the distinct subscriptions of a group's members.
    pub(crate) fn subscription_lists(&self, group: &str) -> Vec<SubscriptionList> {
        self.table.read().groups.get(group).map(|group| group.subscriptions.lists()).unwrap_or_default()
    }

    /// Returns the subscriptions of a group's members to a topic.
    pub(crate) fn subscriptions_to(&self, group: &str, topic: &str) -> SubscriptionList {
        self.table.read().groups.get(group).map(|group| group.subscriptions.to_topic(topic)).unwrap_or_default()
    }

    /// Returns the subscriptions of the member on a connection.
    pub(crate) fn subscriptions_on(&self, group: &str, conn: &ConnHandle) -> Option<SubscriptionList> {
        self.table.read().groups.get(group)?.subscriptions.list_of(conn.id())
    }

    /// Returns a number that changes with the filters of the member on a connection, and with those of its group.
    pub(crate) fn filter_version(&self, group: &str, conn: &ConnHandle) -> u64 {
        self.table.read().groups.get(group).map_or(0, |group| group.subscriptions.version(conn.id()))
    }

    /// The subscription of a connected group to a topic.
    pub fn subscription(&self, group: &str, topic: &str) -> Option<Arc<SubscriptionData>> {
        self.table.read().groups.get(group)?.subscriptions.get(topic, None).cloned()
    }

    /// The number of topics to which a connected group subscribes.
    pub(crate) fn subscription_count(&self, group: &str) -> usize {
        self.table.read().groups.get(group).map_or(0, |group| group.subscriptions.iter().len())
    }

    /// Whether the subscriptions of the member on a connection are known.
    pub(crate) fn has_subscriptions(&self, group: &str, conn: &ConnHandle) -> bool {
        self.table.read().groups.get(group).is_some_and(|group| group.subscriptions.contains(conn.id()))
    }

    /// All data of a connected group.
    pub(crate) fn membership(&self, group: &str) -> Option<Membership> {
        let table = self.table.read();
        let group = table.groups.get(group)?;
        Some(Membership {
            members: group.members.values().cloned().collect(),
            subscriptions: group.subscriptions.iter().map(|(data, _)| (data.topic.clone(), data.clone())).collect(),
            consume_type: group.consume_type,
            message_model: group.message_model,
            from_where: group.from_where,
        })
    }

    /// Returns the members of a group for lists and counts, each with the subscriptions of its own latest heartbeat.
    ///
    /// A client can reach this broker directly and through replicas, with one connection on each path. A gRPC client has one
    /// more for each server that gets its calls. Only the further connections on one path are clients with a duplicate id.
    pub(crate) fn distinct_members(&self, group: &str) -> Vec<(Member, Option<SubscriptionSummary>)> {
        let table = self.table.read();
        let Some(group) = table.groups.get(group) else { return Vec::new() };
        let mut by_client = BTreeMap::<&str, BTreeMap<_, Vec<u64>>>::new();
        for (conn, Member { client, .. }) in &group.members {
            let replica = group.details.get(conn).and_then(|details| details.replica);
            let grpc_server = (client.conn.protocol() == Protocol::Grpc).then_some(*conn);
            by_client.entry(&client.id).or_default().entry((replica, grpc_server)).or_default().push(*conn);
        }
        let busiest_paths = by_client.into_values().filter_map(|paths| paths.into_values().rev().max_by_key(Vec::len));
        let listed: BTreeSet<u64> = busiest_paths.flatten().collect();
        let members = group.members.iter().filter(|(conn, _)| listed.contains(conn));
        members.map(|(conn, member)| (member.clone(), group.subscriptions.summary(*conn))).collect()
    }

    /// Records that the member's connection comes from a replica, which forwards the requests of a client.
    pub(crate) fn mark_forwarded(&self, group: &str, conn: &ConnHandle) {
        let mut table = self.table.write();
        if let Some(details) = table.groups.get_mut(group).and_then(|group| group.details.get_mut(&conn.id())) {
            details.replica = Some(conn.peer().ip());
        }
    }

    /// The client ids of the members; `None` if no member is connected.
    pub fn client_ids(&self, group: &str) -> Option<Vec<String>> {
        let table = self.table.read();
        Some(table.groups.get(group)?.members.values().map(|member| member.client.id.to_string()).collect())
    }

    /// The ids of the members among which queues are divided; `None` if there are none. gRPC clients take no part in a
    /// rebalance, so their queues would have no consumer. Each id occurs once, although a client that has reconnected, or
    /// that also uses a replica, has two connections. Otherwise the queues of the second entry would have no consumer either.
    pub(crate) fn rebalancing_ids(&self, group: &str) -> Option<Vec<String>> {
        let table = self.table.read();
        let clients = table.groups.get(group)?.members.values().map(|member| &member.client);
        let clients = clients.filter(|client| client.conn.protocol() == Protocol::Remoting);
        let mut listed = HashSet::new();
        let ids = clients.filter(|client| listed.insert(&client.id)).map(|client| client.id.to_string());
        Some(ids.collect::<Vec<_>>()).filter(|ids| !ids.is_empty())
    }

    /// Returns the groups in which the connected clients of a broadcast group consume. That is a member group for each
    /// gRPC client, and the group itself for all remoting clients.
    pub(crate) fn consuming_groups(&self, parent: &str) -> BTreeSet<String> {
        let table = self.table.read();
        let clients = table.groups.get(parent).into_iter().flat_map(|group| group.members.values());
        let group_of = |Member { client, .. }: &Member| match client.conn.protocol() {
            Protocol::Remoting => parent.to_owned(),
            _ => MemberId::of_client(&client.id).group_in(parent),
        };
        clients.map(group_of).collect()
    }

    /// The topics of a group's members, each with the time since which it has been subscribed to (ms since the epoch).
    pub(crate) fn subscription_times(&self, group: &str) -> HashMap<String, i64> {
        let table = self.table.read();
        let subscriptions = table.groups.get(group).into_iter().flat_map(|group| group.subscriptions.iter());
        subscriptions.map(|(data, since)| (data.topic.clone(), since)).collect()
    }

    /// Returns when the first member of a connected group has subscribed to a topic (ms since the epoch). That can be before its
    /// first heartbeat.
    pub(crate) fn subscribed_at(&self, group: &str, topic: &str) -> Option<i64> {
        self.table.read().groups.get(group)?.subscriptions.started_at(topic)
    }

    /// Whether the members of a group subscribe to different topics, or with different filters.
    pub(crate) fn members_differ(&self, group: &str) -> bool {
        self.table.read().groups.get(group).is_some_and(|group| group.subscriptions.members_differ())
    }

    /// Whether a client is a member of a group. It takes constant time.
    pub fn has_member(&self, group: &str, client_id: &str) -> bool {
        self.table.read().groups.get(group).is_some_and(|group| group.client_ids.contains_key(client_id))
    }

    /// Returns the client id of the member on a connection.
    pub(crate) fn client_id_on(&self, group: &str, conn: &ConnHandle) -> Option<Arc<str>> {
        Some(self.table.read().groups.get(group)?.members.get(&conn.id())?.client.id.clone())
    }

    /// The member with a client id.
    pub fn client(&self, group: &str, client_id: &str) -> Option<Client> {
        let table = self.table.read();
        let mut members = table.groups.get(group)?.members.values();
        members.find(|member| &*member.client.id == client_id).map(|member| member.client.clone())
    }

    /// The connected groups that subscribe to a topic, sorted.
    pub(crate) fn groups_of(&self, topic: &str) -> Vec<String> {
        let table = self.table.read();
        let subscribed = table.groups.iter().filter(|(_, group)| group.subscriptions.get(topic, None).is_some());
        let mut groups: Vec<_> = subscribed.map(|(name, _)| name.clone()).collect();
        groups.sort();
        groups
    }

    /// The names of all connected groups.
    pub fn names(&self) -> Vec<String> {
        self.table.read().groups.keys().cloned().collect()
    }

    /// Asks the members of a group to rebalance, unless the group has disabled such notices.
    pub(crate) fn request_rebalance(&self, group: &str) {
        let members = self.table.read().groups.get(group).filter(|it| it.wants_notices).map(Group::connections);
        if let Some(members) = members {
            self.tell(group, members);
        }
    }

    /// Sends the delayed notices.
    pub(crate) fn tell_waiting(&self) {
        for (group, members) in std::mem::take(&mut *self.waiting.lock()) {
            ids_changed::push(&group, &members);
        }
    }

    /// Marks the expressions of a group without members as unused. No member can join meanwhile, because that
    /// needs the lock of the table.
    fn forget_filters(&self, group: &str) {
        let table = self.table.read();
        if !table.groups.contains_key(group) {
            self.filters.unregister(group);
        }
    }

    fn tell(&self, group: &str, members: Vec<ConnHandle>) {
        let config = self.config.load();
        if !config.notify_consumer_ids_changed_enable {
            return;
        }
        if config.real_time_notify_consumer_change && members.len() <= MOST_AT_ONCE {
            ids_changed::push(group, &members);
        } else {
            self.waiting.lock().insert(group.to_owned(), members);
        }
    }
}

impl Table {
    /// Reserves the memory that a heartbeat adds, if any.
    fn admit(&self, client: &Client, data: &ConsumerData) -> Result<Option<Reservation>, LimitExceeded> {
        let (name, conn) = (&data.group_name, client.conn.id());
        let member = match self.groups.get(name).and_then(|group| group.members.get(&conn)) {
            Some(known) => client.id.len().saturating_sub(known.client.id.len()),
            None => limits::member_size(name, &client.id),
        };
        let bytes = member + self.subscription_growth(Some(conn), data);
        let joined = self.by_conn.get(&conn).map_or(0, HashMap::len);
        (bytes > 0).then(|| MEMBERS.try_reserve(bytes, limits::member_priority(joined, bytes))).transpose()
    }

    /// The bytes that new and replaced subscriptions add to their group.
    fn subscription_growth(&self, conn: Option<u64>, data: &ConsumerData) -> usize {
        let known = self.groups.get(&data.group_name).map(|group| &group.subscriptions);
        known.unwrap_or(&GroupSubscriptions::default()).growth(conn, &data.subscription_data_set)
    }

    /// Removes a member. Returns the remaining connections for a notice. `None`: it was no member, or the group
    /// is in broadcasting mode and does not share queues.
    fn leave(&mut self, name: &str, conn: u64, departure: Departure) -> Option<Vec<ConnHandle>> {
        if let Some(groups) = self.by_conn.get_mut(&conn) {
            groups.remove(name);
            limits::shrink_if_sparse(groups);
            if groups.is_empty() {
                self.by_conn.remove(&conn);
            }
        }
        let group = self.groups.get_mut(name)?;
        let left = group.remove(conn)?;
        if let Some(listener) = self.on_departure.as_ref().filter(|_| !group.client_ids.contains_key(&left.client.id)) {
            listener(name, &left.client.id, departure);
        }
        tracing::info!(group = name, client = &*left.client.id, peer = %left.client.conn.client(), "a consumer left");
        let told = (!group.is_broadcast()).then(|| group.connections());
        if group.members.is_empty() {
            self.groups.remove(name);
        }
        told
    }
}

impl Group {
    fn is_broadcasting(&self) -> bool {
        self.message_model == Some(MessageModel::Broadcasting) && self.consume_type == Some(ConsumeType::Passively)
    }

    /// Returns the member that had the same connection.
    fn insert(&mut self, member: Member) -> Option<Member> {
        let (conn, id) = (member.client.conn.id(), &member.client.id);
        if self.is_broadcasting() && self.broadcasters.get(&conn).is_none_or(|known| known.id != *id) {
            self.broadcasters.insert(conn, Arc::new(BroadcastMember::new(id.clone())));
        }
        *self.client_ids.entry(member.client.id.clone()).or_default() += 1;
        let replaced = self.members.insert(conn, member);
        replaced.inspect(|replaced| self.release_client_id(&replaced.client.id))
    }

    /// A client that has reconnected keeps the subscriptions of its former connection, if that is still a member.
    fn resume_subscriptions(&mut self, client: &Client) {
        let own = self.members.iter().filter(|(_, it)| it.client.id == client.id && it.client.user() == client.user());
        if let Some(former) = own.map(|(conn, _)| *conn).rfind(|conn| self.subscriptions.contains(*conn)) {
            self.subscriptions.inherit(client.conn.id(), former);
        }
    }

    fn remove(&mut self, conn: u64) -> Option<Member> {
        self.details.remove(&conn);
        self.broadcasters.remove(&conn);
        self.subscriptions.remove(conn);
        self.members.remove(&conn).inspect(|removed| self.release_client_id(&removed.client.id))
    }

    fn release_client_id(&mut self, id: &str) {
        match self.client_ids.get_mut(id) {
            Some(count @ 2..) => *count -= 1,
            _ => {
                self.client_ids.remove(id);
                limits::shrink_if_sparse(&mut self.client_ids);
            }
        }
    }

    fn is_broadcast(&self) -> bool {
        self.message_model == Some(MessageModel::Broadcasting)
    }

    /// The connections of the members that rebalance.
    fn connections(&self) -> Vec<ConnHandle> {
        let connections = self.members.values().map(|member| &member.client.conn);
        connections.filter(|conn| conn.protocol() == Protocol::Remoting).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(name: &str, topics: usize, text: usize) -> ConsumerData {
        let data = |at| SubscriptionData {
            topic: format!("T{at}"),
            sub_string: Some("x".repeat(text)),
            ..SubscriptionData::default()
        };
        let subscription_data_set = (0..topics).map(data).collect();
        ConsumerData { group_name: name.to_owned(), subscription_data_set, ..ConsumerData::default() }
    }

    #[test]
    fn only_what_a_heartbeat_adds_needs_memory() {
        let (mut table, known) = (Table::default(), group("A", 1, 5000));
        table.groups.entry("A".to_owned()).or_default().subscriptions.subscribe(1, &known.subscription_data_set, 0);
        let newer = |text| {
            let mut data = group("A", 1, text);
            data.subscription_data_set[0].sub_version = 1;
            data
        };
        assert_eq!([known, newer(10), newer(5007)].map(|data| table.subscription_growth(Some(1), &data)), [0, 0, 7]);
        // The long subscription is not replaced by the same version, so it does not make room for a second one.
        assert_eq!(
            table.subscription_growth(Some(1), &group("A", 2, 10)),
            table.subscription_growth(Some(1), &group("B", 1, 10))
        );
    }
}
