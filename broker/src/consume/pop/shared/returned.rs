//! The messages of a shared queue that the group's position has passed, and that no member holds.
//!
//! A returned message is a reference into its queue. It stays in the checkpoint of its first read until a member acknowledges
//! it, so returning it and delivering it again write nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::timing::{MAX_ISOLATION_TIME, MIN_HANG_TIME, MIN_SUSPECT_INTERVAL, RELEASE_DELAY};
use crate::base::limits::Reservation;
use crate::consume::pop::MEMORY;
use crate::consume::pop::clock::CheckpointId;
use crate::consume::pop::renewal::Renewal;

/// A message is a suspect after so many of its members have crashed.
const SUSPECT_CRASHES: u32 = 2;
/// The memory of a returned or held message.
pub(super) const MESSAGE_BYTES: usize = 128;

/// The part of a queue's state that only shared queues use.
#[derive(Debug, Default)]
pub(in crate::consume::pop) struct Sharing {
    /// It is `None` before the first use, and after the release of its lease.
    pub(super) returned: Option<Box<ReturnedMessages>>,
    /// No member of the group shares the queue, so its messages go to the retry topic until one pulls again.
    pub(super) is_handed_over: bool,
}

/// A message in a checkpoint. The order is that of the offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MessageRef {
    pub(super) offset: i64,
    pub(super) checkpoint: CheckpointId,
    pub(super) revive_queue: i32,
}

/// What has happened to a message so far. A restart of the broker forgets it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DeliveryHistory {
    /// So many connections have closed while they held the message, without unregistering.
    pub(super) crashes: u32,
    /// A crash has not counted against the message, because its member also held a later suspect.
    was_spared: bool,
    /// The audience with this version has found that its member does not want the message.
    pub(super) declined_by: Option<u64>,
}

/// See the module documentation. Dropping it releases its lease.
#[derive(Debug)]
pub(super) struct ReturnedMessages {
    pub(super) lease: Arc<Renewal>,
    pub(super) messages: BTreeMap<MessageRef, DeliveryHistory>,
    /// Since this time some messages are below the offsets of the members that want them.
    pub(super) blocked_since: Option<Instant>,
    /// The position at the first filtered read under this lease, and the largest variety of an audience since then.
    pub(super) first_read: Option<(i64, usize)>,
    memory: Reservation,
}

impl Sharing {
    /// Returns the messages unless the queue has lost this lease.
    pub(super) fn under(&mut self, lease: &Arc<Renewal>) -> Option<&mut ReturnedMessages> {
        self.returned.as_deref_mut().filter(|returned| Arc::ptr_eq(&returned.lease, lease))
    }
}

impl DeliveryHistory {
    /// Whether the message may be one that kills its consumer.
    pub(super) fn is_suspect(self) -> bool {
        self.crashes >= SUSPECT_CRASHES
    }

    pub(super) fn is_next_crash_a_failure(self) -> bool {
        self.crashes > SUSPECT_CRASHES
    }

    /// Counts a crash of the member that held the message. If the member has lived until it got a later suspect, the crash is no
    /// failure of this one, which may have been consumed behind a blocked commit.
    pub(super) fn note_crash(&mut self, has_later_suspect: bool) {
        if has_later_suspect && self.is_next_crash_a_failure() {
            self.was_spared = true;
        } else {
            self.crashes += 1;
        }
    }

    /// Returns for how long a member gets no other suspect than this one. An earlier message that it holds may block the commit.
    /// A spared message gets the whole time, because it may kill slowly.
    pub(super) fn isolation_time(self, holds_messages: bool) -> Duration {
        match (self.is_next_crash_a_failure(), holds_messages && !self.was_spared) {
            (true, false) => MAX_ISOLATION_TIME,
            (false, true) => MIN_SUSPECT_INTERVAL,
            _ => MIN_HANG_TIME,
        }
    }

    /// Returns how many crashes count as failed deliveries. The first one of a suspect does not.
    pub(super) fn failed_deliveries(self) -> u32 {
        self.crashes.saturating_sub(SUSPECT_CRASHES + 1)
    }
}

impl ReturnedMessages {
    pub(super) fn new(lease: Arc<Renewal>) -> ReturnedMessages {
        let memory = MEMORY.reserve(size_of::<ReturnedMessages>() + size_of::<Renewal>());
        ReturnedMessages { lease, messages: BTreeMap::new(), blocked_since: None, first_read: None, memory }
    }

    pub(super) fn add(&mut self, messages: impl IntoIterator<Item = (MessageRef, DeliveryHistory)>) {
        self.messages.extend(messages);
        self.account();
    }

    pub(super) fn remove(&mut self, messages: impl IntoIterator<Item = MessageRef>) {
        for message in messages {
            self.messages.remove(&message);
        }
        self.account();
    }

    fn account(&mut self) {
        self.memory.resize(size_of::<ReturnedMessages>() + size_of::<Renewal>() + self.messages.len() * MESSAGE_BYTES);
    }
}

impl Drop for ReturnedMessages {
    fn drop(&mut self) {
        self.lease.release(RELEASE_DELAY);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spared_suspect_gets_the_time_of_a_slow_killer() {
        let mut history = DeliveryHistory::default();
        (0..=SUSPECT_CRASHES).for_each(|_| history.note_crash(true));
        assert_eq!(history.isolation_time(true), MIN_HANG_TIME);
        history.note_crash(true);
        assert_eq!((history.failed_deliveries(), history.isolation_time(true)), (0, MAX_ISOLATION_TIME));
        history.note_crash(false);
        assert_eq!(history.failed_deliveries(), 1);
    }
}
