//! Every master has all messages that consumers have read before, from any broker. So all consumers read one log.

use super::known_log::KnownLog;
use crate::log::MemoryLog;

#[derive(Default)]
pub(in crate::election) struct Consumed(pub(super) KnownLog);

impl Consumed {
    /// Consumers read a log up to `end`.
    pub(in crate::election) fn read(&mut self, log: &MemoryLog, end: u64) {
        assert!(end < log.start() || self.0.extend(log, end), "consumers read another log before {end} than earlier");
    }

    /// Checks the log of a master.
    pub(super) fn check(&self, log: &MemoryLog) {
        assert!(self.0.is_in(log), "a master lacks messages before {} that were read", self.0.end());
    }
}
