//! The queues of every topic, in a sharded map.
//!
//! A change of one broker's queues is one access to a known slot of the topic, so its cost does not depend on the number
//! of brokers. Only adding or removing a topic takes a shard's lock exclusively.
//!
//! A topic holds its encoded answers. A writer changes the queues and then drops the answers, and a reader takes the
//! answers before it reads the queues. So no answer outlives the queues from which it was encoded.

use std::collections::HashMap;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use remoting::body::route::QueueData;
use slab::Slab;

const SHARDS: usize = 64;

/// A registered topic.
pub(crate) struct Topic {
    pub(super) name: Arc<str>,
    /// The queues of each broker name. The slab is empty only while the topic is being removed.
    queues: RwLock<Slab<(Arc<str>, BrokerQueues)>>,
    /// The cached routes.
    answers: Mutex<Option<Arc<Answers>>>,
}

/// The position of one broker name's queues in their [`Topic`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot(usize);

/// The queues of a topic on one broker name. The fields are those of [`QueueData`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BrokerQueues {
    pub perm: i32,
    pub read_queue_nums: i32,
    pub write_queue_nums: i32,
    pub topic_sys_flag: i32,
}

impl From<&QueueData> for BrokerQueues {
    fn from(data: &QueueData) -> BrokerQueues {
        let QueueData { perm, read_queue_nums, write_queue_nums, topic_sys_flag, .. } = *data;
        BrokerQueues { perm, read_queue_nums, write_queue_nums, topic_sys_flag }
    }
}

impl BrokerQueues {
    pub(super) fn data(self, broker: &str) -> QueueData {
        let BrokerQueues { perm, read_queue_nums, write_queue_nums, topic_sys_flag } = self;
        QueueData { broker_name: broker.to_owned(), perm, read_queue_nums, write_queue_nums, topic_sys_flag }
    }
}

/// Everything outside the topic's entry that an answer depends on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct AnswerKey {
    /// Counts changes of brokers, mappings and order configuration.
    pub epoch: u64,
    /// `supportActingMaster`.
    pub acting_master: bool,
    /// `orderMessageEnable`.
    pub order: bool,
}

/// The answers to a route query, each encoded at the first query; `None` means no route.
pub(super) struct Answers {
    key: AnswerKey,
    dialect: OnceLock<Option<Bytes>>,
    standard: OnceLock<Option<Bytes>>,
    cached: Arc<Cached>,
}

/// The bytes of all cached answers, and their limit.
pub(super) struct Cached {
    bytes: AtomicU64,
    limit: u64,
}

impl Cached {
    pub(super) fn new(limit: u64) -> Cached {
        Cached { bytes: AtomicU64::new(0), limit }
    }
}

impl Answers {
    fn new(key: AnswerKey, cached: Arc<Cached>) -> Answers {
        Answers { key, dialect: OnceLock::new(), standard: OnceLock::new(), cached }
    }

    /// Returns the answer; `standard` selects quoted integer keys. It is kept if the limit has room for it.
    pub(super) fn get(&self, standard: bool, encode: impl FnOnce() -> Option<Bytes>) -> Option<Bytes> {
        let cell = if standard { &self.standard } else { &self.dialect };
        if let Some(answer) = cell.get() {
            return answer.clone();
        }
        let answer = encode();
        let (length, cached) = (length(&answer), &self.cached);
        if cached.bytes.load(Ordering::Relaxed) + length <= cached.limit && cell.set(answer.clone()).is_ok() {
            cached.bytes.fetch_add(length, Ordering::Relaxed);
        }
        answer
    }
}

impl Drop for Answers {
    fn drop(&mut self) {
        let kept = [&self.dialect, &self.standard].into_iter().filter_map(OnceLock::get);
        self.cached.bytes.fetch_sub(kept.map(length).sum(), Ordering::Relaxed);
    }
}

fn length(answer: &Option<Bytes>) -> u64 {
    answer.as_ref().map_or(0, |bytes| bytes.len() as u64)
}

impl Topic {
    /// Returns the queues of each broker name, ascending by name.
    pub(super) fn queues(&self) -> Vec<(Arc<str>, BrokerQueues)> {
        let mut all = Vec::from_iter(self.queues.read().iter().map(|(_, entry)| entry.clone()));
        all.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        all
    }

    /// Returns whether one of the topic's broker names meets a condition.
    pub(super) fn has_broker(&self, condition: impl Fn(&str) -> bool) -> bool {
        self.queues.read().iter().any(|(_, (broker, _))| condition(broker))
    }

    /// Returns the flags that the topic has on its first broker.
    pub(super) fn flags(&self) -> i32 {
        let all = self.queues.read();
        all.iter().min_by_key(|(_, (broker, _))| broker).map_or(0, |(_, (_, queues))| queues.topic_sys_flag)
    }

    /// Returns the cached answers for a key, in place of those for another key.
    pub(super) fn answers(&self, key: AnswerKey, cached: &Arc<Cached>) -> Arc<Answers> {
        let mut answers = self.answers.lock();
        answers.take_if(|answers| answers.key != key);
        answers.get_or_insert_with(|| Arc::new(Answers::new(key, cached.clone()))).clone()
    }

    pub(super) fn queues_in(&self, slot: Slot) -> BrokerQueues {
        self.queues.read()[slot.0].1
    }

    pub(super) fn set_queues(&self, slot: Slot, queues: BrokerQueues) {
        self.change(|all| all[slot.0].1 = queues);
    }

    fn change<T>(&self, change: impl FnOnce(&mut Slab<(Arc<str>, BrokerQueues)>) -> T) -> T {
        let result = change(&mut self.queues.write());
        *self.answers.lock() = None;
        result
    }
}

/// What [`Topics::remove_queues`] has removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Removed {
    /// Other brokers still have the topic.
    Queues,
    Topic,
}

/// All topics.
pub struct Topics {
    shards: Vec<RwLock<HashMap<Arc<str>, Arc<Topic>>>>,
    hasher: RandomState,
}

impl Default for Topics {
    fn default() -> Self {
        Topics { shards: (0..SHARDS).map(|_| RwLock::default()).collect(), hasher: RandomState::new() }
    }
}

impl Topics {
    fn shard(&self, topic: &str) -> &RwLock<HashMap<Arc<str>, Arc<Topic>>> {
        &self.shards[self.hasher.hash_one(topic) as usize % SHARDS]
    }

    /// The topic's entry.
    pub(crate) fn find(&self, topic: &str) -> Option<Arc<Topic>> {
        self.shard(topic).read().get(topic).cloned()
    }

    /// Adds the queues of a broker name that does not have the topic yet. Writers are serialized by the caller.
    pub(super) fn add_queues(&self, topic: &str, broker: &Arc<str>, queues: BrokerQueues) -> (Arc<Topic>, Slot) {
        if let Some(entry) = self.find(topic) {
            let slot = Slot(entry.change(|all| all.insert((broker.clone(), queues))));
            return (entry, slot);
        }
        let mut all = Slab::with_capacity(1);
        let slot = Slot(all.insert((broker.clone(), queues)));
        let entry = Arc::new(Topic { name: topic.into(), queues: RwLock::new(all), answers: Mutex::default() });
        self.shard(topic).write().insert(entry.name.clone(), entry.clone());
        (entry, slot)
    }

    /// Removes the queues of one broker name, and the topic if no queues remain. It calls `moved` for each broker name that
    /// gets another slot.
    pub(super) fn remove_queues(&self, topic: &Topic, slot: Slot, mut moved: impl FnMut(&str, Slot)) -> Removed {
        let remaining = topic.change(|all| {
            all.remove(slot.0);
            // The memory limit counts only the entries.
            if all.len() < all.capacity() / 4 {
                all.compact(|(broker, _), _, to| {
                    moved(broker, Slot(to));
                    true
                });
            }
            all.len()
        });
        if remaining > 0 {
            return Removed::Queues;
        }
        self.remove(&topic.name);
        Removed::Topic
    }

    /// Removes a topic.
    pub(crate) fn remove(&self, topic: &str) -> Option<Arc<Topic>> {
        self.shard(topic).write().remove(topic)
    }

    /// The names of the topics for which `condition` holds, sorted.
    pub(crate) fn names(&self, condition: impl Fn(&Topic) -> bool) -> Vec<String> {
        let mut names = Vec::new();
        for shard in &self.shards {
            let shard = shard.read();
            names.extend(shard.iter().filter(|(_, topic)| condition(topic)).map(|(name, _)| name.to_string()));
        }
        names.sort_unstable();
        names
    }

    /// Returns the number of topics.
    pub(crate) fn len(&self) -> usize {
        self.shards.iter().map(|shard| shard.read().len()).sum()
    }

    /// Whether there are no topics.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_kept_while_there_is_room() {
        let cached = Arc::new(Cached::new(5));
        let answers = || Answers::new(AnswerKey { epoch: 0, acting_master: false, order: false }, Arc::clone(&cached));
        let (one, other) = (answers(), answers());
        let text = |text: &'static str| Some(Bytes::from_static(text.as_bytes()));
        assert_eq!(one.get(true, || text("1234")), text("1234"));
        assert_eq!(one.get(true, || text("new")), text("1234"));
        assert_eq!(other.get(false, || text("12")), text("12"));
        assert_eq!(other.get(false, || text("new")), text("new"), "no room");
        drop(one);
        assert_eq!(other.get(false, || text("12345")), text("12345"));
        assert_eq!(other.get(false, || text("new")), text("12345"));
        drop(other);
        assert_eq!(cached.bytes.load(Ordering::Relaxed), 0);
    }
}
