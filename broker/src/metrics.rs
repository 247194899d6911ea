//! Metrics for Prometheus (`metricsExporterType=PROM`), with Java's names, types and labels. `table.rs` lists them.
//!
//! The hot path only adds to the counters of [`Stats`](crate::stats::Stats) and of the server. All other values are
//! read from the broker's tables when Prometheus asks, so a deleted topic or group has no series.

mod client_version;
mod readers;
mod readiness;
mod scrape;
mod table;

use config::MetricsExporterType;

use crate::parts::Parts;

pub(crate) use scrape::Exporter;
pub use scrape::Source;

/// Whether metrics are exported.
pub fn is_on(parts: &Parts) -> bool {
    parts.config.load().metrics_exporter_type == MetricsExporterType::Prometheus
}
