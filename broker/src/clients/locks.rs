//! Queue locks for ordered consumption: LOCK_BATCH_MQ and UNLOCK_BATCH_MQ.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use remoting::body::message_queue::MessageQueue;

use crate::limits::{self, LimitExceeded, Priority, QUEUE_LOCKS, Reservation};

/// Bytes of a lock without its names.
const LOCK_BYTES: usize = 320;

/// The lifetime of a lock that is not renewed (ms).
pub const LOCK_LIFE: i64 = 60_000;

/// The locked queues by group. After `LOCK_LIFE` without a renewal another client can take the lock.
///
/// Clients name the broker of a queue in different ways, so only topic and id identify it here.
pub struct QueueLocks {
    table: Mutex<Table>,
    /// The number of locks from which on there are no new ones until some expire.
    most: usize,
}

#[derive(Default)]
struct Table {
    groups: HashMap<String, HashMap<MessageQueue, Holder>>,
    /// The number of locks.
    len: usize,
}

struct Holder {
    client: Arc<str>,
    /// The time of the last renewal (ms since the epoch).
    at: i64,
    _memory: Reservation,
}

impl Holder {
    fn is_expired(&self, now: i64) -> bool {
        now - self.at > LOCK_LIFE
    }
}

impl QueueLocks {
    /// An empty table with a limit.
    pub fn new(most: usize) -> QueueLocks {
        QueueLocks { table: Mutex::default(), most }
    }

    /// Locks free queues and renews the client's own locks. Returns the queues that the client holds now.
    pub fn lock(&self, group: &str, client: &str, queues: BTreeSet<MessageQueue>, now: i64) -> BTreeSet<MessageQueue> {
        self.try_lock(group, client, queues, now).0
    }

    /// As [`QueueLocks::lock`]; also returns the memory limit if it kept a queue from being locked.
    pub(crate) fn try_lock(
        &self,
        group: &str,
        client: &str,
        queues: BTreeSet<MessageQueue>,
        now: i64,
    ) -> (BTreeSet<MessageQueue>, Option<LimitExceeded>) {
        let mut table = self.table.lock();
        let Table { groups, len } = &mut *table;
        let holders = groups.entry(group.to_owned()).or_default();
        let client: Arc<str> = client.into();
        let (mut held, mut exceeded) = (BTreeSet::new(), None);
        let requested = queues.len();
        for queue in queues {
            match holders.get_mut(&key(&queue)) {
                Some(holder) if holder.client != client && !holder.is_expired(now) => {
                    tracing::debug!(group, %client, ?queue, %holder.client, "the queue is locked by another client");
                    continue;
                }
                Some(holder) if holder.client == client => holder.at = now,
                None if *len >= self.most => {
                    tracing::warn!(group, %client, ?queue, locks = *len, "the queue was not locked: there are too many locks");
                    continue;
                }
                _ => {
                    let key = key(&queue);
                    // An expired lock gives its memory to the new one.
                    let expired = holders.remove(&key).is_some();
                    *len -= usize::from(expired);
                    let bytes = LOCK_BYTES + group.len() + client.len() + queue.topic.as_ref().map_or(0, String::len);
                    let priority = if expired { Priority::Normal } else { Priority::of_size(bytes * requested) };
                    match QUEUE_LOCKS.try_reserve(bytes, priority) {
                        Ok(memory) => holders.insert(key, Holder { client: client.clone(), at: now, _memory: memory }),
                        Err(error) => {
                            exceeded = Some(error);
                            continue;
                        }
                    };
                    *len += 1;
                }
            }
            held.insert(queue);
        }
        if holders.is_empty() {
            groups.remove(group);
        }
        (held, exceeded)
    }

    /// Releases the client's locks on these queues.
    pub fn unlock(&self, group: &str, client: &str, queues: &BTreeSet<MessageQueue>) {
        let mut table = self.table.lock();
        let Table { groups, len } = &mut *table;
        let Some(holders) = groups.get_mut(group) else { return };
        for key in queues.iter().map(key) {
            if holders.get(&key).is_some_and(|holder| &*holder.client == client) {
                holders.remove(&key);
                *len -= 1;
            }
        }
        limits::shrink_if_sparse(holders);
        if holders.is_empty() {
            groups.remove(group);
        }
    }

    /// Whether no queue of the group is locked.
    pub fn is_free(&self, group: &str, now: i64) -> bool {
        let table = self.table.lock();
        table.groups.get(group).is_none_or(|holders| holders.values().all(|holder| holder.is_expired(now)))
    }

    /// Removes expired locks, so that the table does not grow with deleted queues and groups.
    pub fn sweep(&self, now: i64) {
        let mut table = self.table.lock();
        for holders in table.groups.values_mut() {
            holders.retain(|_, holder| {
                // The clock may have been set back since.
                holder.at = holder.at.min(now);
                !holder.is_expired(now)
            });
            limits::shrink_if_sparse(holders);
        }
        table.groups.retain(|_, holders| !holders.is_empty());
        table.len = table.groups.values().map(HashMap::len).sum();
    }
}

fn key(queue: &MessageQueue) -> MessageQueue {
    MessageQueue { broker_name: None, ..queue.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOST: usize = 1000;

    fn queues(ids: &[i32]) -> BTreeSet<MessageQueue> {
        ids.iter().map(|id| MessageQueue::new("T", "bk1", *id)).collect()
    }

    /// Case L-01.
    #[test]
    fn l_01_only_the_owner_unlocks_and_a_dead_one_loses_it() {
        let locks = QueueLocks::new(MOST);
        assert_eq!(locks.lock("GL", "A", queues(&[0, 1]), 0), queues(&[0, 1]));
        assert_eq!(locks.lock("GL", "B", queues(&[1, 2]), 0), queues(&[2]));
        locks.unlock("GL", "B", &queues(&[0]));
        assert_eq!(locks.lock("GL", "B", queues(&[0]), 0), queues(&[]));
        locks.unlock("GL", "A", &queues(&[0]));
        assert_eq!(locks.lock("GL", "B", queues(&[0]), 0), queues(&[0]));

        assert_eq!(locks.lock("GL", "C", queues(&[7]), 0), queues(&[7]));
        assert_eq!(locks.lock("GL", "D", queues(&[7]), 0), queues(&[]));
        assert_eq!(locks.lock("GL", "D", queues(&[7]), 60_001), queues(&[7]));
    }

    #[test]
    fn a_renewed_lock_lives_on() {
        let locks = QueueLocks::new(MOST);
        for now in [0, 40_000, 80_000] {
            assert_eq!(locks.lock("G", "A", queues(&[0]), now), queues(&[0]));
        }
        assert_eq!(locks.lock("G", "B", queues(&[0]), 90_000), queues(&[]));
        assert!(!locks.is_free("G", 90_000));
        locks.sweep(140_001);
        assert!(locks.is_free("G", 140_001));
    }

    #[test]
    fn a_lock_expires_although_the_clock_was_set_back() {
        let locks = QueueLocks::new(MOST);
        assert_eq!(locks.lock("G", "A", queues(&[0]), 3_600_000), queues(&[0]));
        locks.sweep(0);
        assert!(!locks.is_free("G", 60_000) && locks.is_free("G", 60_001));
    }

    #[test]
    fn clients_cannot_create_any_number_of_locks() {
        let locks = QueueLocks::new(MOST);
        let all = |group: &str, now| locks.lock(group, "A", queues(&Vec::from_iter(0..MOST as i32 + 9)), now).len();
        assert_eq!((all("G", 0), all("other", 0), all("G", 0)), (MOST, 0, MOST));
        locks.unlock("G", "A", &queues(&[1, 2]));
        assert_eq!(all("other", 0), 2);
        locks.sweep(LOCK_LIFE + 1);
        assert_eq!(all("other", LOCK_LIFE + 1), MOST);
    }

    #[test]
    fn a_queue_has_one_lock_however_its_broker_is_called() {
        let locks = QueueLocks::new(MOST);
        let named = |broker: &str| BTreeSet::from([MessageQueue::new("T", broker, 0)]);
        assert_eq!(locks.lock("G", "A", named("bk1"), 0), named("bk1"));
        assert_eq!(locks.lock("G", "A", named("__syslo__global__"), 0), named("__syslo__global__"));
        assert_eq!(locks.lock("G", "B", named("x"), 0), BTreeSet::new());
    }
}
