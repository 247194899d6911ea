//! The confirm offset of a master never goes back, and never lies behind the end of its log.

use crate::election::BROKERS;
use crate::election::broker::Broker;

/// The epoch of each broker, and its last confirm offset.
#[derive(Default)]
pub(in crate::election) struct ConfirmOffsets([(Option<i32>, u64); BROKERS]);

impl ConfirmOffsets {
    pub(in crate::election) fn check(&mut self, place: usize, broker: &Broker) {
        let process = &broker.process;
        let offset = process.replicas.confirm_offset();
        let (epoch, before) = std::mem::replace(&mut self.0[place], (process.epoch, offset));
        let goes_on = epoch == process.epoch && process.leads;
        assert!(
            !goes_on || before <= offset,
            "the confirm offset of broker {place} goes back from {before} to {offset}"
        );
        assert!(offset <= broker.log.end(), "broker {place} has confirmed {offset}, its log ends before");
    }
}
