//! Delivers a message alone when it nears the retry limit of its group.
//!
//! If a message kills its consumer, all messages of its response fail, and return together. They would all become dead
//! letters. So a message that has used half of its retries gets a response of its own. The rule changes neither the order of
//! messages nor their invisible time.

use std::sync::atomic::{AtomicI32, Ordering};

use remoting::body::subscription_group::SubscriptionGroupConfig;
use store::record::RecordView;
use store::{ReadResult, RecordSlice};

use super::Event;

/// The `retryMaxTimes` of a group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetryLimit(i32);

/// What [`RetryLimit::isolate`] has left of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Isolation {
    /// The messages may share a response with others.
    NotNeeded,
    /// One message is left, and the response may have no other.
    Alone,
    /// The first message needs a response of its own, but this response has others. The caller must not deliver the read.
    Postponed,
}

impl RetryLimit {
    pub(crate) fn of(group: &SubscriptionGroupConfig) -> RetryLimit {
        RetryLimit(group.retry_max_times)
    }

    /// Ends a read before or after its first message that nears the limit. The response has `taken` messages so far.
    /// `earlier_deliveries` gets the queue offset and the record of a message.
    pub(crate) fn isolate(
        self,
        read: &mut ReadResult,
        taken: usize,
        earlier_deliveries: impl Fn(i64, &RecordSlice) -> i32,
    ) -> Isolation {
        let mut messages = read.offsets.iter().zip(&read.records);
        let (kept, isolation) = match messages.position(|(at, record)| self.is_near(earlier_deliveries(*at, record))) {
            None => return Isolation::NotNeeded,
            Some(0) if taken > 0 => return Isolation::Postponed,
            Some(0) => (1, Isolation::Alone),
            Some(index) => (index, Isolation::NotNeeded),
        };
        if let Some(next) = read.offsets.get(kept) {
            read.next_offset = *next;
            read.offsets.truncate(kept);
            read.records.truncate(kept);
            read.bytes = read.records.iter().map(|record| record.len()).sum();
        }
        isolation
    }

    /// A first delivery is never alone, because that would slow down every message of a group without retries. A message
    /// beyond the limit becomes a dead letter before it reaches a gRPC consumer.
    fn is_near(self, earlier_deliveries: i32) -> bool {
        ((self.0 - self.0 / 2).max(1)..=self.0).contains(&earlier_deliveries)
    }
}

/// Returns how often the message in a retry topic was delivered before.
pub(super) fn reconsume_times(record: &RecordSlice) -> i32 {
    RecordView::parse(record).map_or(0, |view| view.reconsume_times())
}

/// Remembers the queue of a postponed message, so that the next pop begins there. Otherwise a steady flow of other messages
/// could postpone it forever.
#[derive(Debug)]
pub(super) struct PostponedQueue(AtomicI32);

impl PostponedQueue {
    const NONE: i32 = -1;
    const RETRY: i32 = -2;

    pub(super) fn set(&self, queue: Event) {
        let value = match queue {
            Event::Queue(id) => id,
            Event::Retry => Self::RETRY,
        };
        self.0.store(value, Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn take(&self) -> Option<Event> {
        // Most pops only read the value, so they do not compete for its cache line.
        if self.0.load(Ordering::Relaxed) == Self::NONE {
            return None;
        }
        match self.0.swap(Self::NONE, Ordering::Relaxed) {
            Self::NONE => None,
            Self::RETRY => Some(Event::Retry),
            id => Some(Event::Queue(id)),
        }
    }
}

impl Default for PostponedQueue {
    fn default() -> PostponedQueue {
        PostponedQueue(AtomicI32::new(Self::NONE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_second_half_of_the_retries_is_near_the_limit() {
        let near = |limit| Vec::from_iter((0..20).filter(|earlier| RetryLimit(limit).is_near(*earlier)));
        assert_eq!([1, 3, 4, 16].map(near), [vec![1], vec![2, 3], vec![2, 3, 4], Vec::from_iter(8..=16)]);
        assert!([i32::MIN, -1, 0, i32::MAX].map(near).iter().all(Vec::is_empty));
    }
}
