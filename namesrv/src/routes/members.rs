//! The topics of each broker name, and the memory that they need. Only writers use this table: a broker that leaves is
//! removed from its topics.

use std::collections::HashMap;
use std::sync::Arc;

use remoting::body::topic::PERM_WRITE;
use remoting::body::topic_queue_mapping::TopicQueueMappingInfo;

use super::topics::{BrokerQueues, Removed, Slot, Topic, Topics};

/// Bytes that the tables need for a topic of a broker, or for a mapping, besides the names.
const ENTRY: u64 = 256;

/// The place of each topic's queues on one broker name, by the topic's name.
type BrokerTopics = HashMap<Arc<str>, (Arc<Topic>, Slot)>;

pub(super) struct Members {
    topics: HashMap<Arc<str>, BrokerTopics>,
    /// Bytes of all topics and mappings.
    bytes: u64,
    limit: u64,
}

impl Members {
    /// Creates an empty table with a limit in bytes.
    pub(super) fn new(limit: u64) -> Members {
        Members { topics: HashMap::new(), bytes: 0, limit }
    }

    /// Whether so many bytes more are within the limit.
    pub(super) fn has_room(&self, bytes: u64) -> bool {
        self.bytes.saturating_add(bytes) <= self.limit
    }

    /// Counts the bytes of a mapping that takes the place of `former` ones.
    pub(super) fn count_mapping(&mut self, bytes: u64, former: u64) {
        self.bytes = self.bytes.saturating_add(bytes).saturating_sub(former);
    }

    pub(super) fn has(&self, broker: &str, topic: &str) -> bool {
        self.topics.get(broker).is_some_and(|of_broker| of_broker.contains_key(topic))
    }

    /// Whether the broker does not have this topic, and there is no room for it.
    pub(super) fn lacks_room(&self, broker: &str, topic: &str) -> bool {
        !self.has_room(topic_bytes(broker, topic)) && !self.has(broker, topic)
    }

    /// Sets the queues of a topic on one broker name. Returns true if the broker did not have the topic.
    pub(super) fn put(&mut self, topics: &Topics, broker: &Arc<str>, topic: &str, queues: BrokerQueues) -> bool {
        let of_broker = self.topics.entry(broker.clone()).or_default();
        if let Some((known, slot)) = of_broker.get(topic) {
            if known.queues_in(*slot) != queues {
                known.set_queues(*slot, queues);
            }
            return false;
        }
        let (entry, slot) = topics.add_queues(topic, broker, queues);
        of_broker.insert(entry.name.clone(), (entry, slot));
        self.bytes += topic_bytes(broker, topic);
        true
    }

    /// Removes write permission from every topic of a broker name; returns the number of topics.
    pub(super) fn wipe_write(&self, broker: &str) -> usize {
        self.set_perm(broker, |perm| perm & !PERM_WRITE)
    }

    /// Changes the permission of every topic of a broker name; returns the number of topics.
    pub(super) fn set_perm(&self, broker: &str, perm: impl Fn(i32) -> i32) -> usize {
        let Some(of_broker) = self.topics.get(broker) else { return 0 };
        for (topic, slot) in of_broker.values() {
            let queues = topic.queues_in(*slot);
            if perm(queues.perm) != queues.perm {
                topic.set_queues(*slot, BrokerQueues { perm: perm(queues.perm), ..queues });
            }
        }
        of_broker.len()
    }

    /// Removes a topic of a broker name. Returns `None` if the broker did not have it.
    pub(super) fn remove(&mut self, topics: &Topics, broker: &str, topic: &str) -> Option<Removed> {
        let (entry, slot) = self.topics.get_mut(broker)?.remove(topic)?;
        Some(self.release(topics, broker, &entry, slot))
    }

    /// Removes a broker name. Returns the topics that no other broker name has.
    pub(super) fn remove_broker(&mut self, topics: &Topics, broker: &str) -> Vec<Arc<str>> {
        let all = self.topics.remove(broker).into_iter().flat_map(HashMap::into_values);
        all.filter(|(topic, slot)| self.release(topics, broker, topic, *slot) == Removed::Topic)
            .map(|(topic, _)| topic.name.clone())
            .collect()
    }

    /// Removes a topic from all broker names at once.
    pub(super) fn remove_topic(&mut self, topics: &Topics, topic: &str) -> Option<Removed> {
        for (broker, _) in topics.remove(topic)?.queues() {
            self.topics.get_mut(&broker).and_then(|of_broker| of_broker.remove(topic));
            self.bytes -= topic_bytes(&broker, topic);
        }
        Some(Removed::Topic)
    }

    pub(super) fn of(&self, broker: &str) -> impl Iterator<Item = &Arc<str>> {
        self.topics.get(broker).into_iter().flat_map(HashMap::keys)
    }

    fn release(&mut self, topics: &Topics, broker: &str, topic: &Topic, slot: Slot) -> Removed {
        self.bytes -= topic_bytes(broker, &topic.name);
        topics.remove_queues(topic, slot, |other, new_slot| {
            if let Some((_, slot)) = self.topics.get_mut(other).and_then(|of_other| of_other.get_mut(&topic.name)) {
                *slot = new_slot;
            }
        })
    }
}

/// Bytes that count for a topic of a broker.
fn topic_bytes(broker: &str, topic: &str) -> u64 {
    ENTRY + (broker.len() + topic.len()) as u64
}

/// Bytes that count for a broker's part of the mapping of a static topic.
pub(super) fn mapping_bytes(info: &TopicQueueMappingInfo) -> u64 {
    let texts = [&info.bname, &info.scope, &info.topic].into_iter().flatten().map(String::len).sum::<usize>();
    ENTRY + (texts + info.curr_id_map.len() * 16) as u64
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// The topics grow and shrink in turn, so their slots move.
    #[test]
    fn each_broker_keeps_its_own_queues_while_others_come_and_go() {
        let (topics, mut members) = (Topics::default(), Members::new(u64::MAX));
        let mut model = BTreeMap::new();
        let mut random = fastrand::Rng::with_seed(1);
        for step in 0..4000 {
            let broker = Arc::<str>::from(format!("b{}", random.u8(..40)));
            let topic = ["A", "B"][random.usize(..2)];
            let is_growing = step / 250 % 2 == 0;
            match random.u8(..100) {
                0 => {
                    members.remove_topic(&topics, topic);
                    model.retain(|(other, _), _| *other != topic);
                }
                number if is_growing || number < 8 => {
                    let queues =
                        BrokerQueues { perm: 6, read_queue_nums: step, write_queue_nums: 1, topic_sys_flag: 0 };
                    let is_new = members.put(&topics, &broker, topic, queues);
                    assert_eq!(is_new, model.insert((topic, broker), queues).is_none());
                }
                1..50 => {
                    let removed = members.remove(&topics, &broker, topic);
                    assert_eq!(removed.is_some(), model.remove(&(topic, broker)).is_some());
                }
                _ => {
                    members.remove_broker(&topics, &broker);
                    model.retain(|(_, other), _| *other != broker);
                }
            }
            let of_topic = model.iter().filter(|((other, _), _)| *other == topic);
            let expected = Vec::from_iter(of_topic.map(|((_, broker), queues)| (broker.clone(), *queues)));
            assert_eq!(topics.find(topic).map(|topic| topic.queues()), Some(expected).filter(|all| !all.is_empty()));
            assert_eq!(members.bytes, model.keys().map(|(topic, broker)| topic_bytes(broker, topic)).sum::<u64>());
        }
    }
}
