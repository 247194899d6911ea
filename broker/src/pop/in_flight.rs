//! The popped messages of a queue that are neither acknowledged nor delivered again.
//!
//! They are counted by the second in which their invisible time ends. So the memory does not grow with their number, and
//! a wrong count, for example after a repeated acknowledgement, lasts for the invisible time at most. Messages that were
//! popped before the start of the broker do not count. Ordered messages are not here: the group's offset stays at them.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use config::BrokerConfig;

use super::record::visible_at;
use super::{Popper, Turn};

/// See the module documentation.
#[derive(Debug, Default)]
pub struct InFlight {
    /// Never 0.
    seconds: BTreeMap<i64, i64>,
    /// The time of the first pop (ms since the epoch).
    since: Option<i64>,
}

fn second(pop_time: i64, invisible_time: i64) -> i64 {
    visible_at(pop_time, invisible_time).div_euclid(1000)
}

impl InFlight {
    /// Adds messages of one pop. Those that were visible before `revived` (ms since the epoch) are delivered again.
    pub fn add(&mut self, pop_time: i64, invisible_time: i64, messages: usize, revived: i64) {
        while self.seconds.first_entry().is_some_and(|first| *first.key() < revived.div_euclid(1000)) {
            self.seconds.pop_first();
        }
        self.since.get_or_insert(pop_time);
        *self.seconds.entry(second(pop_time, invisible_time)).or_default() += messages as i64;
    }

    /// Removes acknowledged messages of one pop.
    pub fn remove(&mut self, pop_time: i64, invisible_time: i64, messages: usize) {
        if self.since.is_none_or(|since| pop_time < since) {
            return;
        }
        let second = second(pop_time, invisible_time);
        if let Some(count) = self.seconds.get_mut(&second) {
            *count -= messages as i64;
            if *count <= 0 {
                self.seconds.remove(&second);
            }
        }
    }

    /// The number of messages. For `revived` see [`InFlight::add`].
    pub fn count(&self, revived: i64) -> i64 {
        self.seconds.range(revived.div_euclid(1000)..).map(|(_, count)| count).sum()
    }
}

/// How far a group has popped a queue.
pub struct Taken {
    /// The offset of the next pop.
    pub next: i64,
    /// The number of messages in flight.
    pub in_flight: i64,
}

impl Popper {
    /// Notes that all messages that were visible before a time (ms since the epoch) are delivered again.
    pub fn set_revived(&self, time: i64) {
        self.revived.store(time, Ordering::Relaxed);
    }

    /// The time (ms since the epoch) before which all timed-out messages are in their retry topics.
    pub fn revived(&self) -> i64 {
        self.revived.load(Ordering::Relaxed)
    }

    /// Whether the group has so many messages of the queue in flight that it gets no more
    /// (`popInflightMessageThreshold`).
    pub(super) fn is_full(&self, config: &BrokerConfig, turn: &Turn) -> bool {
        config.enable_pop_message_threshold
            && turn.in_flight.count(self.revived()) > config.pop_inflight_message_threshold
    }

    /// How far a group has popped a queue; `None`: the committed offset says it all.
    pub fn taken(&self, group: &str, topic: &str, queue_id: i32) -> Option<Taken> {
        let (_, queue) = self.topics.find_queue(topic, group, queue_id)?;
        if queue.queue.is_deleted() {
            return None;
        }
        let turn = queue.turn();
        let in_flight = turn.in_flight.count(self.revived());
        if turn.ledger.is_empty() && in_flight == 0 {
            return None;
        }
        let next = turn.ledger.next().max(self.parts.offsets.query(group, topic, queue_id))?;
        Some(Taken { next, in_flight })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_leave_with_their_acknowledgement_or_their_time() {
        let mut queue = InFlight::default();
        queue.remove(10_000, 5_000, 1);
        queue.add(10_000, 5_000, 3, 0);
        queue.add(10_001, 60_000, 2, 0);
        assert_eq!(queue.count(0), 5);
        queue.remove(10_000, 5_000, 2);
        // Popped before the start, and with a time that no pop had.
        queue.remove(9_000, 6_000, 1);
        queue.remove(10_000, i64::MAX, 1);
        assert_eq!([queue.count(15_999), queue.count(16_000), queue.count(i64::MAX)], [3, 2, 0]);
        // More acknowledgements than messages take nothing from others.
        queue.remove(10_000, 5_000, 9);
        assert_eq!(queue.count(0), 2);
        queue.add(80_000, -1, 1, 71_000);
        assert_eq!((queue.count(0), queue.seconds.len()), (1, 1));
    }
}
