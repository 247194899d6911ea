//! What must hold at any time, one rule a file.

pub(super) mod acknowledged;
pub(super) mod confirm_offset;
pub(super) mod consumed;
pub(super) mod copies;
pub(super) mod epochs;
mod known_log;
pub(super) mod one_master;
pub(super) mod removed_logs;
pub(super) mod repaired;

use super::broker::{Broker, Rules};
use crate::log::MemoryLog;

/// The rules that need to know what was before.
pub(super) struct Invariants {
    rules: Rules,
    pub(super) acknowledged: acknowledged::Acknowledged,
    pub(super) confirm_offset: confirm_offset::ConfirmOffsets,
    pub(super) consumed: consumed::Consumed,
    pub(super) one_master: one_master::OneMaster,
}

impl Invariants {
    pub(super) fn new(rules: Rules) -> Invariants {
        let (acknowledged, confirm_offset, consumed, one_master) = Default::default();
        Invariants { rules, acknowledged, confirm_offset, consumed, one_master }
    }

    /// Consumers read a log up to `end`. Without all-ack a power loss can take what they have read.
    pub(super) fn reads(&mut self, log: &MemoryLog, end: u64) {
        if self.rules.all_ack || !self.rules.loses_data {
            self.consumed.read(log, end);
        }
    }

    /// A disk has lost data. Messages that no other disk has are gone, whichever master is elected.
    pub(super) fn forget_lost(&mut self, brokers: &[Broker]) {
        if self.rules.loses_data {
            self.acknowledged.0.keep_surviving(brokers.iter().map(|broker| &broker.log));
            self.consumed.0.keep_surviving(brokers.iter().map(|broker| &broker.log));
        }
    }

    /// A broker deletes its log before an offset. Consumers could read it, so it cannot change any more.
    pub(super) fn deletes(&mut self, log: &MemoryLog, before: u64) {
        if self.rules.all_ack {
            self.acknowledged.add(log, before);
        }
        self.reads(log, before);
    }

    /// Checks the log of a new master.
    pub(super) fn check_master(&self, log: &MemoryLog) {
        self.acknowledged.check(log);
        self.consumed.check(log);
    }
}
