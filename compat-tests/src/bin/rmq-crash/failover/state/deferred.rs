//! Delayed and timed messages, and transactions. Each arrives at most once, whatever the fault.

use std::time::Instant;

use remoting::{Command, RequestCode};
use serde_json::json;
use store::record::{MessageId, RecordView};

use super::link::{Link, PRODUCER_GROUP, number_in, send};
use super::{Client, DRAIN_TIMEOUT, LossWindows, STEP_INTERVAL, StateCounts};
use crate::failover::verify::read;

pub const TOPIC: &str = "Deferred";
const TRANSACTION_PREPARED: i32 = 4;
const TRANSACTION_COMMIT: i32 = 8;
const TRANSACTION_ROLLBACK: i32 = 12;
/// Real clients also look up the route periodically; only the master sends transaction checks.
const STEPS_PER_CONNECTION: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Delayed,
    Timed,
    Committed,
    RolledBack,
    /// The producer commits it when the broker checks the transaction.
    Checked,
}

const KINDS: [(Kind, &str); 5] = [
    (Kind::Delayed, "delayed"),
    (Kind::Timed, "timed"),
    (Kind::Committed, "committed"),
    (Kind::RolledBack, "rolledBack"),
    (Kind::Checked, "checked"),
];

#[derive(Default)]
pub struct Producer {
    /// By number, whether the send was acknowledged. The producer rolls a transaction back if it was not.
    acked: Vec<bool>,
}

fn kind_of(number: usize) -> Kind {
    KINDS[number % KINDS.len()].0
}

impl Producer {
    fn must_arrive(&self, number: usize) -> bool {
        self.acked[number] && kind_of(number) != Kind::RolledBack
    }

    fn end_request(&self, number: usize, queue_offset: &str, log_offset: &str) -> Command {
        Command::request(RequestCode::END_TRANSACTION)
            .field("producerGroup", PRODUCER_GROUP)
            .field("tranStateTableOffset", queue_offset)
            .field("commitLogOffset", log_offset)
            .field("commitOrRollback", if self.must_arrive(number) { TRANSACTION_COMMIT } else { TRANSACTION_ROLLBACK })
            .field("msgId", number)
    }

    fn respond_to_checks(&self, link: &mut Link) {
        let heartbeat = json!({"clientID": "producer", "producerDataSet": [{"groupName": PRODUCER_GROUP}]});
        link.call(Command::request(RequestCode::HEART_BEAT).body(heartbeat.to_string()));
        for check in link.take_requests().iter().filter(|check| check.code == RequestCode::CHECK_TRANSACTION_STATE.0) {
            let number = number_in(RecordView::parse(&check.body).expect("a half message").body());
            let [queue_offset, log_offset] =
                ["tranStateTableOffset", "commitLogOffset"].map(|name| check.get(name).expect("a position"));
            let end = self.end_request(number, queue_offset, log_offset).field("fromTransactionCheck", true);
            if link.call(end).is_none() {
                return;
            }
        }
    }

    /// Returns by number how often each message is in the topic.
    fn arrivals(&self, link: &mut Link) -> Vec<usize> {
        let mut arrivals = vec![0; self.acked.len()];
        read(link.connection(), TOPIC, 0).iter().for_each(|(_, body)| arrivals[number_in(body.as_bytes())] += 1);
        arrivals
    }
}

impl Client for Producer {
    fn step(&mut self, link: &mut Link) {
        let (number, kind) = (self.acked.len(), kind_of(self.acked.len()));
        let response = link.call(match kind {
            Kind::Delayed => send(TOPIC, number, 0, &[("DELAY", "1")]),
            Kind::Timed => send(TOPIC, number, 0, &[("TIMER_DELAY_SEC", "2")]),
            _ => send(TOPIC, number, TRANSACTION_PREPARED, &[("TRAN_MSG", "true"), ("PGROUP", PRODUCER_GROUP)]),
        });
        self.acked.push(response.is_some());
        if let Some(response) = response.filter(|_| matches!(kind, Kind::Committed | Kind::RolledBack)) {
            let id = response.get("msgId").and_then(MessageId::parse).expect("a message id");
            let queue_offset = response.get("queueOffset").expect("an offset");
            let end = self.end_request(number, queue_offset, &id.phys_offset.to_string());
            link.call(end.field("fromTransactionCheck", false));
        }
        self.respond_to_checks(link);
        if number % STEPS_PER_CONNECTION == 0 {
            link.disconnect();
        }
    }

    fn drain(&mut self, link: &mut Link) {
        let start = Instant::now();
        link.disconnect();
        while start.elapsed() < DRAIN_TIMEOUT {
            self.respond_to_checks(link);
            if self.arrivals(link).into_iter().enumerate().all(|(number, count)| count > 0 || !self.must_arrive(number))
            {
                return;
            }
            std::thread::sleep(10 * STEP_INTERVAL);
        }
    }

    fn verify(&self, link: &mut Link, _: &LossWindows, counts: &mut StateCounts) {
        for (number, count) in self.arrivals(link).into_iter().enumerate() {
            let (kind, name) = KINDS[number % KINDS.len()];
            let expected = match kind {
                _ if self.must_arrive(number) => 1..=1,
                Kind::Delayed | Kind::Timed => 0..=1,
                _ => 0..=0,
            };
            if !expected.contains(&count) {
                counts
                    .violation(name, format!("{kind:?} message {number} has arrived {count} times, not {expected:?}"));
            }
        }
        for (kind, name) in KINDS {
            let acked = self.acked.iter().enumerate().filter(|(number, acked)| **acked && kind_of(*number) == kind);
            counts.acked.push((name, acked.count()));
        }
    }
}
