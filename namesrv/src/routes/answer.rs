//! The route of a topic: built from the tables, encoded and cached.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use config::system_names::SYNC_MEMBER_PREFIX;
use remoting::body::fastjson;
use remoting::body::route::{BrokerData, TopicRouteData};
use remoting::body::topic::PERM_WRITE;
use remoting::body::topic_move::{FLAG_AWAITS_MOVE, FLAG_MOVED};

use super::brokers::{Instance, MASTER_ID};
use super::topics::{AnswerKey, BrokerQueues, Topic};
use super::{Listener, Routes};
use crate::kv::ORDER_TOPIC_CONFIG;

/// The configuration values that change a route.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RouteRules {
    /// `supportActingMaster`: the slave with the minimum id replaces a missing master in the route.
    pub acting_master: bool,
    /// `orderMessageEnable`: the route contains the topic's order configuration.
    pub order: bool,
}

/// What a route has as id 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MasterAddress {
    /// `replicaGroupAddress` if the group has one, even while there is no master.
    OfGroup,
    Real,
}

impl Routes {
    /// Returns the encoded route of a topic; `None` if there is none.
    ///
    /// `standard` selects quoted integer keys instead of fastjson's dialect.
    pub fn encoded_route(&self, topic: &str, rules: RouteRules, standard: bool) -> Option<Bytes> {
        let entry = self.topics.find(topic)?;
        let key = AnswerKey {
            epoch: self.epoch.load(Ordering::SeqCst),
            acting_master: rules.acting_master,
            order: rules.order,
        };
        entry.answers(key, &self.cached).get(standard, || self.encode(&entry, topic, rules, standard))
    }

    /// Returns the route of a topic for the clients of a listener; `None` if there is none.
    pub(crate) fn route(
        &self,
        topic: &str,
        rules: RouteRules,
        master: MasterAddress,
        listener: Listener<'_>,
    ) -> Option<TopicRouteData> {
        self.build(&*self.topics.find(topic)?, topic, rules, master, listener)
    }

    /// Returns whether the topic's route lacks the master of a group that elects one. Such a group has an epoch.
    pub(crate) fn lacks_elected_master(&self, topic: &str, listener: Listener<'_>) -> bool {
        let brokers = self.brokers.load();
        let masterless = brokers.masterless();
        let awaits_election = |name: &str| {
            let Some(group) = masterless.get(name).and_then(|name| brokers.by_name.get(name)) else { return false };
            let mut members =
                group.addrs.values().filter_map(|addr| self.live.find(&Instance::new(&group.cluster, addr)));
            brokers.group_address(group, listener).is_none() && members.any(|member| member.version.state_version > 0)
        };
        !masterless.is_empty() && self.topics.find(topic).is_some_and(|topic| topic.has_broker(awaits_election))
    }

    fn encode(&self, entry: &Topic, topic: &str, rules: RouteRules, standard: bool) -> Option<Bytes> {
        let route = self.build(entry, topic, rules, MasterAddress::OfGroup, None)?;
        let encoded = if standard { fastjson::to_vec_standard(&route) } else { fastjson::to_vec(&route) };
        encoded.inspect_err(|error| tracing::error!(topic, %error, "a route cannot be encoded")).ok().map(Bytes::from)
    }

    fn build(
        &self,
        entry: &Topic,
        topic: &str,
        rules: RouteRules,
        master: MasterAddress,
        listener: Listener<'_>,
    ) -> Option<TopicRouteData> {
        let shows_groups = master == MasterAddress::OfGroup && !topic.starts_with(SYNC_MEMBER_PREFIX);
        // The queues are read first, because a returning master is published before they become writable.
        let mut all_queues = entry.queues();
        complete_move(&mut all_queues);
        let brokers = self.brokers.load();
        let mut route = TopicRouteData::default();
        for (name, queues) in all_queues {
            let Some(broker) = brokers.by_name.get(&*name) else { continue };
            for addr in broker.addrs.values() {
                if let Some(filters) = brokers.filters.get(&Instance::new(&broker.cluster, addr)) {
                    route.filter_server_table.insert(addr.clone(), filters.clone());
                }
            }
            let mut data = brokers.broker_data(&name, broker, listener);
            if let Some(address) = brokers.group_address(broker, listener).filter(|_| shows_groups) {
                data.broker_addrs.insert(MASTER_ID, address.to_owned());
            }
            route.queue_datas.push(queues.data(&name));
            route.broker_datas.push(data);
        }
        if route.broker_datas.is_empty() {
            return None;
        }
        route.topic_queue_mapping_by_broker = self.mappings.read().get(topic).map(|mapping| (**mapping).clone());
        if rules.order {
            route.order_topic_conf = self.kv.get(ORDER_TOPIC_CONFIG, topic);
        }
        if rules.acting_master && !topic.starts_with(SYNC_MEMBER_PREFIX) {
            promote_slaves(&mut route);
        }
        Some(route)
    }
}

/// Makes the target of a [topic's move](remoting::body::topic_move) writable with the registration in which its source
/// gives the write permission up.
fn complete_move(all_queues: &mut [(Arc<str>, BrokerQueues)]) {
    let has_moved = all_queues.iter().any(|(_, queues)| queues.topic_sys_flag & FLAG_MOVED != 0);
    for (_, queues) in all_queues {
        if has_moved && queues.topic_sys_flag & FLAG_AWAITS_MOVE != 0 {
            queues.perm |= PERM_WRITE;
        }
        queues.topic_sys_flag &= !(FLAG_MOVED | FLAG_AWAITS_MOVE);
    }
}

/// Shows the slave with the minimum id as master if the master is missing, slaves may act as master, and the
/// queues accept no messages.
fn promote_slaves(route: &mut TopicRouteData) {
    let lacks_master = |broker: &BrokerData| {
        broker.enable_acting_master && !broker.broker_addrs.is_empty() && !broker.broker_addrs.contains_key(&MASTER_ID)
    };
    for broker in route.broker_datas.iter_mut().filter(|broker| lacks_master(broker)) {
        let queue = route.queue_datas.iter().find(|queue| Some(&queue.broker_name) == broker.broker_name.as_ref());
        if queue.is_some_and(|queue| queue.perm & PERM_WRITE == 0)
            && let Some((_, addr)) = broker.broker_addrs.pop_first()
        {
            broker.broker_addrs.insert(MASTER_ID, addr);
        }
    }
}
