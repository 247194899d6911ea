//! Limits the wait of a level's messages on the monotonic clock.
//!
//! A queue entry has its delivery time on the wall clock of the master that stored it. That time is too late after the clock
//! has gone back, or after a failover to a host that is behind. But a message that the queue had one delay ago is due.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// A level has at most so many deadlines, so a message can be late by this fraction of its delay.
const MAX_DEADLINES: u32 = 256;

#[derive(Clone, Default)]
pub(super) struct Deadlines {
    /// At each time, the messages before that queue offset are due.
    pending: VecDeque<(Instant, i64)>,
    due_before: i64,
}

impl Deadlines {
    /// Records that the queue had reached `max_offset` by `now`.
    pub(super) fn observe(&mut self, max_offset: i64, now: Instant, delay: Duration) {
        while let Some((_, offset)) = self.pending.pop_front_if(|(time, _)| *time <= now) {
            self.due_before = offset;
        }
        let Some(deadline) = now.checked_add(delay) else { return };
        if self.pending.back().is_none_or(|(last, _)| deadline - *last >= delay / MAX_DEADLINES) {
            self.pending.push_back((deadline, max_offset));
        }
    }

    /// Returns the queue offset before which all messages have waited for their delay.
    pub(super) fn due_before(&self) -> i64 {
        self.due_before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_message_is_early_and_memory_is_bounded() {
        let (mut deadlines, start) = (Deadlines::default(), Instant::now());
        for second in 0..20_000 {
            deadlines.observe(second, start + Duration::from_secs(second.unsigned_abs()), Duration::from_secs(7200));
            let late_messages = (second - 7200).max(0) - deadlines.due_before();
            assert!((0..30).contains(&late_messages), "{second}: {late_messages}");
            assert!(deadlines.pending.len() <= MAX_DEADLINES as usize);
        }
    }
}
