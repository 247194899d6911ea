//! The requests that one connection has in flight, for any protocol.

use std::time::{Duration, Instant};

/// More than any window, so that responses may come out of order.
const START_TIME_SLOTS: usize = 1 << 16;

/// Numbers the requests, limits those in flight, and measures their latency.
pub(crate) struct Window {
    size: usize,
    max_requests: u32,
    deadline: Instant,
    next_id: u32,
    in_flight: usize,
    start_times: Vec<Instant>,
}

impl Window {
    pub(crate) fn new(size: usize, max_requests: Option<u32>, deadline: Instant) -> Window {
        let (max_requests, start_times) = (max_requests.unwrap_or(u32::MAX), vec![deadline; START_TIME_SLOTS]);
        Window { size, max_requests, deadline, next_id: 0, in_flight: 0, start_times }
    }

    /// Calls `write` with the id of each request that may start now.
    pub(crate) fn fill(&mut self, mut write: impl FnMut(u32)) {
        let now = Instant::now();
        while now < self.deadline && self.next_id < self.max_requests && self.in_flight < self.size {
            write(self.next_id);
            self.start_times[self.next_id as usize % START_TIME_SLOTS] = now;
            self.next_id += 1;
            self.in_flight += 1;
        }
    }

    /// After [`Window::fill`], this means that the load is finished.
    pub(crate) fn is_empty(&self) -> bool {
        self.in_flight == 0
    }

    /// Registers the response to a request, and returns its latency.
    pub(crate) fn complete(&mut self, id: u32) -> Duration {
        self.in_flight -= 1;
        self.start_times[id as usize % START_TIME_SLOTS].elapsed()
    }
}
