//! Changes and lists for administration tools.

use std::collections::BTreeSet;

use remoting::body::broker_member::BrokerMemberGroup;
use remoting::body::route::QueueData;
use remoting::body::topic::{FLAG_UNIT, FLAG_UNIT_SUB, PERM_READ, PERM_WRITE};
use remoting::body::topic_list::TopicList;
use remoting::body::topic_move::FLAG_MOVED;

use super::topics::{BrokerQueues, Topic};
use super::{Listener, Refused, Routes};

impl Routes {
    /// Removes write permission from all topics of a broker until it registers a higher version; returns the
    /// number of topics.
    pub(crate) fn wipe_write_perm(&self, broker: &str) -> usize {
        let members = self.writer.lock();
        members.wipe_write(broker)
    }

    /// Gives all topics of a broker read and write permission; returns the number of topics.
    pub(crate) fn add_write_perm(&self, broker: &str) -> usize {
        let members = self.writer.lock();
        members.set_perm(broker, |_| PERM_READ | PERM_WRITE)
    }

    /// Removes a topic until the next registration of a broker that has it.
    pub(crate) fn delete_topic(&self, topic: &str) {
        let mut members = self.writer.lock();
        if members.remove_topic(&self.topics, topic).is_some() {
            self.remove_mapping(&mut members, topic);
            self.live.forget_all(None);
        }
    }

    /// Removes the queues of a topic on the brokers of a cluster.
    pub(crate) fn delete_topic_in_cluster(&self, topic: &str, cluster: &str) {
        let mut members = self.writer.lock();
        let brokers = self.brokers.load();
        for broker in brokers.clusters.get(cluster).into_iter().flatten() {
            self.remove_queue(&mut members, broker, topic);
        }
        self.live.forget_all(None);
    }

    /// Adds queues of a topic on behalf of brokers. It stops at the first unknown broker, as Java does: a new
    /// topic is then not added at all, a known one keeps the queues that were added before.
    ///
    /// # Errors
    /// There is no room for more topics.
    pub(crate) fn register_topic(&self, topic: &str, queues: Vec<QueueData>) -> Result<(), Refused> {
        if queues.is_empty() {
            return Ok(());
        }
        let mut members = self.writer.lock();
        let brokers = self.brokers.load();
        let known = |queue: &QueueData| brokers.by_name.contains_key(&queue.broker_name);
        if self.topics.find(topic).is_none() && !queues.iter().all(known) {
            return Ok(());
        }
        for queue in queues {
            if !known(&queue) {
                tracing::warn!(topic, broker = queue.broker_name, "topic not registered: the broker is unknown");
                break;
            }
            let broker = queue.broker_name.as_str();
            if queue.topic_sys_flag & FLAG_MOVED != 0 && (queue.read_queue_nums, queue.write_queue_nums) == (0, 0) {
                // The broker has deleted its part of the topic.
                self.remove_queue(&mut members, broker, topic);
                continue;
            }
            if members.lacks_room(broker, topic) {
                tracing::warn!(topic, broker, "topic not registered: the name server has no room for more topics");
                return Err(Refused::Topics(1));
            }
            members.put(&self.topics, &broker.into(), topic, BrokerQueues::from(&queue));
        }
        self.live.forget_all(None);
        Ok(())
    }

    /// Makes the name server parse every broker's next registration, because the rules for registrations have
    /// changed.
    pub(crate) fn forget_seen(&self) {
        self.live.forget_all(None);
    }

    /// All topics.
    pub(crate) fn all_topics(&self) -> TopicList {
        self.list(|_| true)
    }

    /// The topics of the brokers of a cluster.
    pub(crate) fn topics_of_cluster(&self, cluster: &str) -> TopicList {
        let brokers = self.brokers.load();
        let empty = BTreeSet::new();
        let names = brokers.clusters.get(cluster).unwrap_or(&empty);
        self.list(|topic| topic.has_broker(|broker| names.contains(broker)))
    }

    /// Returns the names of clusters and brokers, because a broker has a topic with each of these names, and
    /// the address of one broker.
    pub(crate) fn system_topics(&self, listener: Listener<'_>) -> TopicList {
        let brokers = self.brokers.load();
        let names: BTreeSet<&String> =
            brokers.clusters.iter().flat_map(|(cluster, names)| std::iter::once(cluster).chain(names)).collect();
        let broker_addr = brokers.by_name.values().find_map(|broker| {
            Some(brokers.member_address(broker, broker.addrs.values().next()?, listener).to_owned())
        });
        TopicList { broker_addr, topic_list: names.into_iter().cloned().collect() }
    }

    /// Topics of a unit.
    pub(crate) fn unit_topics(&self) -> TopicList {
        self.list(|topic| topic.flags() & FLAG_UNIT != 0)
    }

    /// Topics that consumers of a unit read.
    pub(crate) fn unit_sub_topics(&self) -> TopicList {
        self.list(|topic| topic.flags() & FLAG_UNIT_SUB != 0)
    }

    /// Topics of no unit that consumers of a unit read.
    pub(crate) fn unit_sub_ununit_topics(&self) -> TopicList {
        self.list(|topic| topic.flags() & (FLAG_UNIT | FLAG_UNIT_SUB) == FLAG_UNIT_SUB)
    }

    /// Returns the members of a broker name; the list is empty if the name is unknown.
    pub fn member_group(&self, cluster: Option<&str>, name: Option<&str>, listener: Listener<'_>) -> BrokerMemberGroup {
        let brokers = self.brokers.load();
        let data = name.and_then(|name| Some(brokers.broker_data(name, brokers.by_name.get(name)?, listener)));
        BrokerMemberGroup {
            broker_addrs: data.map(|data| data.broker_addrs).unwrap_or_default(),
            broker_name: name.map(str::to_owned),
            cluster: cluster.map(str::to_owned),
        }
    }

    /// Lists the wanted topics that have a route.
    fn list(&self, is_wanted: impl Fn(&Topic) -> bool) -> TopicList {
        let brokers = self.brokers.load();
        let has_route = |topic: &Topic| topic.has_broker(|broker| brokers.by_name.contains_key(broker));
        TopicList { broker_addr: None, topic_list: self.topics.names(|topic| has_route(topic) && is_wanted(topic)) }
    }
}
