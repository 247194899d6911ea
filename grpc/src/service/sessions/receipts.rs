//! Finds out which receive responses have reached a client. Only their messages are renewed.
//!
//! The protocol has no confirmation, so later calls on the connection that carried a response stand in for one:
//!
//! - A push consumer has one receive open for each queue. Its next one shows that the response has arrived, unless it
//!   repeats the attempt id.
//! - With a full cache it sends none. Then two calls that are [`MIN_ACTIVITY`] apart count, such as heartbeats.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::backend::ReceiveId;

/// One call may have crossed the response. SDKs repeat a failed receive after a second.
const MIN_ACTIVITY: Duration = Duration::from_secs(3);
/// By then the messages of an unconfirmed response have come again.
const MAX_AGE: Duration = Duration::from_secs(300);
/// The messages of a client's further responses are not renewed.
const MAX_RECEIPTS: usize = 4096;

/// Where a receive comes from, and what it asks for. Names are hashed, so that a receipt needs no allocation.
#[derive(Clone, Copy, Debug)]
pub(in crate::service) struct Origin {
    connection: SocketAddr,
    group: u64,
    queue: u64,
    attempt: Option<u64>,
}

impl Origin {
    pub fn new(connection: SocketAddr, group: &str, queue: impl Hash, attempt_id: &str) -> Origin {
        let attempt = (!attempt_id.is_empty()).then(|| hash(attempt_id));
        Origin { connection, group: hash(group), queue: hash((group, queue)), attempt }
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// A response with messages that its broker has not been told to renew.
#[derive(Debug)]
pub(in crate::service) struct Receipt {
    pub id: ReceiveId,
    broker: Arc<str>,
    origin: Origin,
    created: Instant,
    progress: Progress,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Sent,
    /// The time of the first call on its connection since.
    Followed(Instant),
    Arrived,
}

impl Receipt {
    pub fn new(id: ReceiveId, broker: Arc<str>, origin: Origin, now: Instant) -> Receipt {
        Receipt { id, broker, origin, created: now, progress: Progress::Sent }
    }
}

/// The receipts of one client.
#[derive(Default)]
pub(super) struct Receipts(Vec<Receipt>);

impl Receipts {
    pub fn bytes(&self) -> usize {
        2 * size_of_val(&self.0[..])
    }

    pub fn add(&mut self, receipt: Receipt) {
        if self.0.len() < MAX_RECEIPTS {
            self.0.push(receipt);
        }
    }

    /// Notes a receive, and takes the arrived responses that it can report to its broker.
    pub fn on_receive(&mut self, origin: Origin, broker: &str, now: Instant) -> Vec<Receipt> {
        self.0.retain_mut(|receipt| {
            let earlier = receipt.origin;
            if (earlier.connection, earlier.queue) == (origin.connection, origin.queue) {
                receipt.progress = Progress::Arrived;
            }
            earlier.attempt.is_none() || earlier.attempt != origin.attempt
        });
        self.take_arrived(origin.connection, now, |it| *it.broker == *broker && it.origin.group == origin.group)
    }

    /// As [`Receipts::on_receive`], for a heartbeat.
    pub fn on_heartbeat(&mut self, connection: SocketAddr, broker: &str, now: Instant) -> Vec<Receipt> {
        self.take_arrived(connection, now, |receipt| *receipt.broker == *broker)
    }

    fn take_arrived(&mut self, active: SocketAddr, now: Instant, is_wanted: impl Fn(&Receipt) -> bool) -> Vec<Receipt> {
        self.0.retain(|receipt| now - receipt.created < MAX_AGE);
        for receipt in self.0.iter_mut().filter(|receipt| receipt.origin.connection == active) {
            receipt.progress = match receipt.progress {
                Progress::Sent => Progress::Followed(now),
                Progress::Followed(first) if now - first >= MIN_ACTIVITY => Progress::Arrived,
                unchanged => unchanged,
            };
        }
        self.0.extract_if(.., |receipt| receipt.progress == Progress::Arrived && is_wanted(receipt)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    enum Call {
        /// With queue and attempt id.
        Receive(i32, &'static str),
        Heartbeat,
    }

    #[test]
    fn only_later_calls_on_its_connection_confirm_a_response() {
        use Call::{Heartbeat, Receive};
        // The response went to port 1, for queue 0 and attempt "a". Calls have a second and a port.
        type Calls<'a> = &'a [(u64, u16, Call)];
        let cases: [(Calls<'_>, usize); 9] = [
            (&[(0, 1, Receive(0, "b")), (0, 1, Receive(0, "c"))], 1),
            (&[(0, 1, Receive(0, ""))], 1),
            (&[(0, 1, Receive(1, "b"))], 0),
            (&[(0, 1, Receive(1, "b")), (3, 1, Heartbeat)], 1),
            (&[(10, 1, Heartbeat), (20, 1, Heartbeat)], 1),
            (&[(40, 1, Heartbeat), (41, 1, Receive(0, "a")), (50, 1, Heartbeat), (60, 1, Receive(0, "b"))], 0),
            (&[(0, 1, Heartbeat), (1, 2, Receive(0, "b")), (10, 2, Heartbeat), (20, 2, Heartbeat)], 0),
            (&[(0, 1, Heartbeat), (2, 1, Heartbeat)], 0),
            (&[(300, 1, Receive(0, "b"))], 0),
        ];
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        for (calls, expected) in cases {
            let (mut receipts, start) = (Receipts::default(), Instant::now());
            receipts.add(Receipt::new(ReceiveId(7), "b0".into(), Origin::new(address(1), "G", 0, "a"), start));
            let confirmed = calls.iter().flat_map(|(second, port, call)| {
                let (now, from) = (start + Duration::from_secs(*second), address(*port));
                assert!(receipts.on_heartbeat(from, "b1", now).is_empty());
                match call {
                    Receive(queue, attempt) => receipts.on_receive(Origin::new(from, "G", queue, attempt), "b0", now),
                    Heartbeat => receipts.on_heartbeat(from, "b0", now),
                }
            });
            assert_eq!(confirmed.count(), expected, "{calls:?}");
        }
    }
}
