//! Finds the messages that were delivered or rolled after the last checkpoint, so that none is delivered twice
//! after a crash.

use std::collections::HashMap;
use std::net::SocketAddr;

use store::Store;
use store::record::RecordView;
use store::timer::{Since, TimerRecord};

use super::postponement::Postponement;
use super::property;
use crate::base::names;
use crate::produce::forward::{TIME_MARGIN, file_before};

/// Identifies a timed message, both in the timer's topic and where it was delivered.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Identity {
    topic: Vec<u8>,
    queue_id: i32,
    unique_key: Option<Vec<u8>>,
    due: Vec<u8>,
    born_timestamp: i64,
    born_host: SocketAddr,
    body_crc: u32,
    /// The number of rolls.
    rolls: i32,
    /// Whether it rolled or was delivered.
    roll: bool,
}

impl Identity {
    /// The identity of a waiting message; `None` if its properties are missing.
    pub(super) fn of_waiting(view: &RecordView<'_>, roll: bool) -> Option<Identity> {
        let properties = view.properties();
        let topic = properties.get_bytes(property::REAL_TOPIC)?;
        let queue_id = properties.get(property::REAL_QUEUE)?.parse().ok()?;
        Identity::new(view, topic, queue_id, rolls(view), roll)
    }

    /// The identity of a delivered or rolled message; `None` for other messages.
    pub(super) fn of_delivered(view: &RecordView<'_>) -> Option<Identity> {
        view.properties().get_bytes(property::DEQUEUE_MS)?;
        if view.topic() == names::TIMER_TOPIC {
            let waiting = Identity::of_waiting(view, true)?;
            return Some(Identity { rolls: waiting.rolls - 1, ..waiting });
        }
        Identity::new(view, view.topic_bytes(), view.queue_id(), rolls(view), false)
    }

    fn new(view: &RecordView<'_>, topic: &[u8], queue_id: i32, rolls: i32, roll: bool) -> Option<Identity> {
        let properties = view.properties();
        Some(Identity {
            topic: topic.to_vec(),
            queue_id,
            unique_key: view.uniq_key().map(|key| key.as_bytes().to_vec()),
            due: properties.get_bytes(property::OUT_MS)?.to_vec(),
            born_timestamp: view.born_timestamp(),
            born_host: view.born_host(),
            body_crc: view.body_crc(),
            rolls,
            roll,
        })
    }
}

/// The number of rolls of a message.
pub(super) fn rolls(view: &RecordView<'_>) -> i32 {
    view.properties().get(property::ROLL_TIMES).and_then(|times| times.parse().ok()).unwrap_or(0)
}

/// Delivered and rolled messages, with the number of their copies.
#[derive(Debug, Default)]
pub(super) struct DeliveredMessages {
    times: HashMap<Identity, usize>,
    /// Maps the log offset of a postponed message to the attempt of its newest postponement.
    attempts: HashMap<i64, u32>,
    is_kept: bool,
}

impl DeliveredMessages {
    /// The offset in the log at which the search begins.
    pub(super) fn start(store: &Store, since: Since) -> Option<u64> {
        let of_time = since.time.map(|time| file_before(store, time));
        since.offset.into_iter().chain(of_time).min()
    }

    /// Searches the log from the offset of [`DeliveredMessages::start`] to `to`. It may find messages before the
    /// checkpoint too: a waiting message with the same unique key and time as a delivered one is the same
    /// message.
    pub(super) fn scan(store: &Store, since: Since, from: u64, to: u64) -> DeliveredMessages {
        let counts = |phys: u64, view: &RecordView<'_>| {
            since.offset.is_some_and(|offset| phys >= offset)
                || since.time.is_some_and(|time| view.store_timestamp() >= time - TIME_MARGIN)
        };
        let mut found = DeliveredMessages::default();
        store.scan(from..to, |phys, view| {
            if counts(phys, view)
                && let Some(identity) = Identity::of_delivered(view)
            {
                *found.times.entry(identity).or_default() += 1;
            } else if let Some(postponement) = Postponement::parse(view) {
                found.note_attempt(&postponement.messages, postponement.attempt);
            }
        });
        tracing::info!(
            from,
            to,
            found = found.times.len(),
            "searched the log for timed messages that were already delivered"
        );
        found
    }

    /// Notes that all earlier attempts at some messages are over.
    pub(super) fn note_attempt(&mut self, messages: &[TimerRecord], attempt: u32) {
        for message in messages {
            self.attempts.entry(message.phys).and_modify(|newest| *newest = attempt.max(*newest)).or_insert(attempt);
        }
    }

    /// Whether an attempt at a message is over. That of its own slot has the number 0.
    pub(super) fn has_left(&self, message: &TimerRecord, attempt: u32) -> bool {
        self.attempts.get(&message.phys).is_some_and(|newest| *newest > attempt)
    }

    /// Makes the deliveries outlast [`DeliveredMessages::release`], because an unreadable message may be among them.
    pub(super) fn keep(&mut self) {
        self.is_kept = true;
    }

    /// Frees the memory once the timer has caught up.
    pub(super) fn release(&mut self) {
        self.attempts = HashMap::new();
        if !self.is_kept {
            self.times = HashMap::new();
        }
    }

    /// Whether this delivery or roll happened before. Each found copy counts once.
    pub(super) fn take(&mut self, view: &RecordView<'_>, roll: bool) -> bool {
        if self.times.is_empty() {
            return false;
        }
        let Some(identity) = Identity::of_waiting(view, roll) else { return false };
        let Some(times) = self.times.get_mut(&identity) else { return false };
        *times -= 1;
        if *times == 0 {
            self.times.remove(&identity);
        }
        true
    }
}
