//! The order in which the throttled requests of a group get their tokens.
//!
//! A long poll can be shorter than the wait for its turn. So a request that ends without its turn leaves its ticket to the
//! next request for the same queue. The line does not wait for a queue that has no request at the moment.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::base::limits;

/// A queue keeps its ticket for this time without a request.
const TICKET_LIFETIME: Duration = Duration::from_secs(60);

/// Names the queue that a request reads. All pops that read a whole topic have one name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct QueueName {
    topic: Box<str>,
    queue_id: i32,
}

/// The request with the lowest ticket is the first one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Ticket(u64);

/// The throttled requests of one group.
#[derive(Default)]
pub(super) struct Line(Mutex<Tickets>);

#[derive(Default)]
struct Tickets {
    last: Ticket,
    waiting: BTreeMap<Ticket, Arc<Notify>>,
    /// The tickets that requests have left to their queues, each with the time at which its request has ended.
    kept: HashMap<QueueName, (Ticket, Instant)>,
}

/// The place of a request in its line. The request leaves the line when this is dropped.
pub(super) struct Place<'a> {
    line: &'a Line,
    ticket: Ticket,
    became_first: Arc<Notify>,
    /// This queue gets the ticket. It is `None` once the request has had its turn.
    heir: Option<QueueName>,
}

impl QueueName {
    pub(crate) fn new(topic: &str, queue_id: i32) -> QueueName {
        QueueName { topic: topic.into(), queue_id }
    }
}

impl Line {
    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().waiting.is_empty()
    }

    /// Adds a request at the place that its queue has kept, or else at the end.
    pub(super) fn join(&self, queue: QueueName) -> Place<'_> {
        let mut tickets = self.0.lock();
        tickets.last.0 += 1;
        let ticket = tickets.kept.remove(&queue).map_or(tickets.last, |(kept, _)| kept);
        let became_first = Arc::new(Notify::new());
        tickets.waiting.insert(ticket, became_first.clone());
        Place { line: self, ticket, became_first, heir: Some(queue) }
    }

    /// Drops the tickets of queues that have had no request for a long time.
    pub(super) fn clean(&self) {
        let kept = &mut self.0.lock().kept;
        kept.retain(|_, (_, since)| since.elapsed() < TICKET_LIFETIME);
        limits::shrink_if_sparse(kept);
    }
}

impl Place<'_> {
    /// Returns when the request is the first one. A request with a kept ticket can still get ahead of it afterwards.
    pub(super) async fn wait_until_first(&self) {
        while !self.is_first() {
            self.became_first.notified().await;
        }
    }

    /// Leaves the line after the request's turn.
    pub(super) fn finish(mut self) {
        self.heir = None;
    }

    fn is_first(&self) -> bool {
        self.line.0.lock().waiting.keys().next() == Some(&self.ticket)
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut tickets = self.line.0.lock();
        tickets.waiting.remove(&self.ticket);
        if let Some(queue) = self.heir.take() {
            let now = Instant::now();
            let kept = tickets.kept.entry(queue).or_insert((self.ticket, now));
            *kept = (kept.0.min(self.ticket), now);
        }
        if let Some(first) = tickets.waiting.values().next() {
            first.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_keeps_its_place_until_it_has_had_its_turn() {
        let line = Line::default();
        let join = |queue_id| line.join(QueueName::new("T", queue_id));
        let (timed_out, other) = (join(0), join(1));
        drop(timed_out);
        assert!(other.is_first(), "while queue 0 has no request");
        let repeated = join(0);
        assert!(repeated.is_first() && !other.is_first());
        repeated.finish();
        assert!(!join(0).is_first() && other.is_first());
    }
}
