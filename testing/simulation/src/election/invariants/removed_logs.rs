//! A log is removed as a whole only if the master has deleted everything that is in it.

use broker::replication::divergence::Removal;

use crate::election::broker::Broker;

/// A slave has to remove a part of its log, because of its master's log.
pub(in crate::election) fn check(slave: &Broker, removal: Removal, master_start: u64) {
    let end = slave.log.end();
    assert!(
        removal != Removal::All || slave.log.is_empty() || end <= master_start,
        "the broker at {} removes its whole log, which ends at {end}: the master's begins at {master_start}",
        slave.address
    );
}
