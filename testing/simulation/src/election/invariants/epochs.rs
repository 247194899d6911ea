//! Logs that have the same epoch are the same up to its end, as far as both have it.

use crate::election::broker::Broker;
use crate::log::MemoryLog;

pub(in crate::election) fn check(brokers: &[Broker]) {
    for (at, one) in brokers.iter().enumerate() {
        for other in &brokers[at + 1..] {
            let Some(end) = common_end(&one.log, &other.log) else { continue };
            let marks = (one.log.mark(end), other.log.mark(end));
            assert!(marks.0.is_some() && marks.0 == marks.1, "the logs with the last common epoch differ before {end}");
        }
    }
}

/// Returns the end of the newest epoch that begins in both logs.
fn common_end(one: &MemoryLog, other: &MemoryLog) -> Option<u64> {
    let end_in = |log: &MemoryLog, start| Some(log.epochs.at(start)?.1.unwrap_or(log.end()).min(log.end()));
    let shared = |epoch: &&store::epochs::Epoch| other.epochs.list().contains(epoch);
    let epoch = one.epochs.list().iter().rev().find(shared)?;
    let end = end_in(one, epoch.start)?.min(end_in(other, epoch.start)?);
    // After a loss of power the log may end before its last epoch. Deleted messages are not compared.
    (end > epoch.start && end >= one.start().max(other.start())).then_some(end)
}
