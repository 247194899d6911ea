//! The latest events of a kind, for diagnostics.

use std::collections::VecDeque;
use std::time::Instant;

use parking_lot::Mutex;

const MAX_EVENTS: usize = 128;

/// The latest distinct events, newest first, each with its number and the time of its last occurrence.
pub(crate) struct Recent<T>(Mutex<VecDeque<(T, u64, Instant)>>);

impl<T: Clone + PartialEq> Recent<T> {
    pub(crate) const fn new() -> Recent<T> {
        Recent(Mutex::new(VecDeque::new()))
    }

    pub(crate) fn add(&self, event: T) {
        let mut events = self.0.lock();
        let known = events.iter().position(|(known, ..)| *known == event).and_then(|index| events.remove(index));
        events.truncate(MAX_EVENTS - 1);
        events.push_front((event, known.map_or(1, |(_, count, _)| count + 1), Instant::now()));
    }

    /// The events with their numbers and their ages (ms).
    pub(crate) fn list(&self) -> Vec<(T, u64, u64)> {
        let age = |last: &Instant| u64::try_from(last.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.0.lock().iter().map(|(event, count, last)| (event.clone(), *count, age(last))).collect()
    }
}
