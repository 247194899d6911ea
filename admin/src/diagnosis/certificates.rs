//! Finds servers whose certificate or CA expires soon.

use remoting::body::diagnostics::CERTIFICATE_EXPIRY_ENTRY;
use remoting::tls::EXPIRY_WARNING_PERIOD;

use super::{Cause, Finding, Severity, Subject};
use crate::snapshot::BrokerState;
use crate::time;

pub(super) fn of_broker(broker: &BrokerState, now: i64) -> Option<Finding> {
    let subject = Subject::Broker { name: broker.name.clone(), address: broker.address.clone() };
    expiry(subject, "Its certificate", broker.runtime_entry(CERTIFICATE_EXPIRY_ENTRY)?, now)
}

/// `entry` is the value of [`CERTIFICATE_EXPIRY_ENTRY`]. `certificate` begins the sentence of the finding.
pub(super) fn expiry(subject: Subject, certificate: &str, entry: &str, now: i64) -> Option<Finding> {
    let (seconds, file) = entry.split_once(' ')?;
    let end = seconds.parse::<i64>().ok()?.saturating_mul(1000);
    let (severity, verb) = if end <= now { (Severity::Critical, "expired") } else { (Severity::Warning, "expires") };
    let summary = format!("{certificate} {file} {verb} at {}.", time::with_seconds(end));
    (time::between(now, end) < EXPIRY_WARNING_PERIOD).then(|| {
        Finding::new(Cause::CertificateExpiry, severity, subject, summary).advice(
            "Replace the file, because new connections fail after that time. The server needs no restart; see \
             docs/security.md#certificates-and-rotation.",
        )
    })
}

#[test]
fn the_warning_begins_30_days_before_the_expiry() {
    const DAY_MILLIS: i64 = 86_400_000;
    let severity = |day| Some(expiry(Subject::Cluster, "", "8640000 ca.crt", day * DAY_MILLIS)?.severity);
    assert_eq!([69, 71, 101].map(severity), [None, Some(Severity::Warning), Some(Severity::Critical)]);
    assert_eq!(expiry(Subject::Cluster, "", "", 0), None);
}
