//! Corrupt data on a broker's disk.

use remoting::body::diagnostics::{CORRUPTION_ENTRY, CorruptionReport};

use super::cluster::about;
use super::units::counted;
use super::{Cause, Finding, Severity};
use crate::snapshot::BrokerState;

fn report_of(broker: &BrokerState) -> Option<CorruptionReport> {
    serde_json::from_str(broker.runtime_entry(CORRUPTION_ENTRY)?).ok()
}

/// Whether consumers of a broker may be waiting for a repair. They do not wait for missing files.
pub(super) fn may_await_repair(broker: &BrokerState) -> bool {
    report_of(broker).is_some_and(|report| report.unrepaired > report.missing_files)
}

pub(super) fn corrupt_data(broker: &BrokerState) -> Option<Finding> {
    let report = report_of(broker)?;
    let (severity, summary, advice) = match report.unrepaired {
        0 => (
            Severity::Warning,
            format!("It has repaired corrupt data in {}.", counted(report.repaired, "place")),
            "Check the disk, and replace it if it reports errors. If the repair had to wait for another broker, consumers \
             may have skipped the messages: move their groups back with mqadmin resetOffsetByTime. This notice ends when \
             the broker restarts.",
        ),
        unrepaired if unrepaired == report.missing_files => (
            Severity::Critical,
            format!("Its commit log lacks files in {}, so consumers may miss messages.", counted(unrepaired, "place")),
            "Stop the broker, and copy the files back from another broker of the replica group or from a restored \
             backup. If they are lost, send the messages again. If you have removed the oldest files on purpose, run \
             mqadmin deleteExpiredCommitLog. See docs/troubleshooting.md.",
        ),
        unrepaired => (
            Severity::Critical,
            format!("It has corrupt data in {}, so messages cannot be delivered.", counted(unrepaired, "place")),
            "Start a broker of the replica group that has an intact copy: the repair is automatic. Without one, send \
             the messages again. Then replace the disk.",
        ),
    };
    Some(about(broker, Cause::CorruptData, severity, summary).evidence(report.findings).advice(advice))
}
