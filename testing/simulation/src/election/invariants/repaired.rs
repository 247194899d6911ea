//! When everything works again, the group has a master, all logs become the same, all replicas are in sync, and all
//! producers get their answers.

use controller::groups::Group;
use store::epochs::Epochs;

use crate::election::BROKERS;
use crate::election::broker::Broker;
use crate::log::MemoryLog;

/// Returns what is not repaired yet.
pub(in crate::election) fn check(brokers: &[Broker], group: Option<&Group>) -> Result<(), String> {
    let Some(group) = group else { return Err("the group is unknown".to_owned()) };
    let is_master = |broker: &&Broker| broker.id() == group.master && broker.process.leads;
    let Some(master) = brokers.iter().find(is_master) else { return Err(format!("{group:?} has no master")) };
    if group.sync_state_set.len() < BROKERS {
        return Err(format!("only {:?} are in sync", group.sync_state_set));
    }
    for broker in brokers {
        let (log, expected) = (&broker.log, &master.log);
        let start = log.start().max(expected.start());
        let epochs = |log: &MemoryLog| {
            let mut epochs = Epochs::clone(&log.epochs);
            epochs.forget(start);
            epochs
        };
        if log.mark(log.end()) != expected.mark(expected.end()) || epochs(log) != epochs(expected) {
            return Err(format!("the log at {} is another one than that of the master", broker.address));
        }
        if broker.has_waiting_producers() {
            return Err(format!("producers wait for an answer of {}", broker.address));
        }
    }
    Ok(())
}
