//! Every master has all messages that were acknowledged before, at the same offsets. Only a message that is on no
//! disk any more is excused.

use super::known_log::KnownLog;
use crate::log::MemoryLog;

#[derive(Default)]
pub(in crate::election) struct Acknowledged(pub(super) KnownLog);

impl Acknowledged {
    /// A message that ends at `end` is acknowledged.
    pub(in crate::election) fn add(&mut self, log: &MemoryLog, end: u64) {
        // Deleted messages are known.
        assert!(
            end < log.start() || self.0.extend(log, end),
            "the message before {end} is acknowledged in another log than those before"
        );
    }

    /// Checks the log of a master.
    pub(super) fn check(&self, log: &MemoryLog) {
        assert!(self.0.is_in(log), "a master lacks acknowledged messages before {}", self.0.end());
    }
}
