//! Writes the series of one metric.
//!
//! Each series goes straight through the exporter's text formatter. Its `PrometheusRecorder` is not used: that holds all
//! series in memory, and accepts single observations but no counted buckets.

use std::fmt;

use metrics::{Key, Label};
use metrics_exporter_prometheus::LabelSet;
use metrics_exporter_prometheus::formatting::{write_help_line, write_metric_line, write_type_line};
use remoting::Histogram;

use super::{Kind, Metric, labels};

/// Text is passed on as soon as there are this many bytes.
pub(super) const CHUNK_BYTES: usize = 16 * 1024;
/// The label with the upper bound of a histogram's bucket.
const BOUND_LABEL: &str = "le";

/// The series of a metric. A reader adds them.
pub struct Series<'a> {
    name: &'static str,
    label_names: &'static [&'static str],
    /// The server's labels, without those whose name the metric uses itself.
    common: Vec<Label>,
    /// Text that is not yet written to `out`.
    buffer: &'a mut String,
    out: &'a mut dyn fmt::Write,
    /// The first error; later series are dropped.
    result: fmt::Result,
}

impl<'a> Series<'a> {
    /// Writes the `HELP` and `TYPE` lines of a metric.
    pub(super) fn begin<S>(
        metric: &Metric<S>,
        common: &[Label],
        buffer: &'a mut String,
        out: &'a mut dyn fmt::Write,
    ) -> Series<'a> {
        write_help_line(buffer, metric.name, None, None, metric.meaning);
        write_type_line(buffer, metric.name, None, None, metric.kind.name());
        let is_used =
            |name: &str| metric.labels.contains(&name) || (metric.kind == Kind::Histogram && name == BOUND_LABEL);
        let common = common.iter().filter(|label| !is_used(label.key())).cloned().collect();
        Series { name: metric.name, label_names: metric.labels, common, buffer, out, result: Ok(()) }
    }

    pub(super) fn end(self) -> fmt::Result {
        self.result
    }

    /// Adds a series. `values` are those of the metric's labels, in their order. A difference of two positions that
    /// were read one after the other may be negative and is exported as 0.
    pub fn add(&mut self, values: &[&str], value: impl TryInto<u64>) {
        self.write(values, |lines| lines.sample(None, value.try_into().unwrap_or(0)));
    }

    /// Adds a series of a gauge that may be negative.
    pub fn add_signed(&mut self, values: &[&str], value: i64) {
        self.write(values, |lines| lines.sample(None, value));
    }

    /// Adds a histogram in its exported unit.
    pub fn add_histogram(&mut self, values: &[&str], histogram: &Histogram) {
        self.add_histogram_in(values, histogram, histogram.buckets().unit);
    }

    /// Adds a histogram. `unit` is the exported unit in units of the recorded values.
    pub fn add_histogram_in(&mut self, values: &[&str], histogram: &Histogram, unit: u64) {
        let exported = |value: u64| value as f64 / unit as f64;
        let bounds = histogram.buckets().bounds.iter().copied().map(exported).chain([f64::INFINITY]);
        self.write(values, |lines| {
            let mut total = 0;
            for (bound, count) in bounds.zip(histogram.counts()) {
                total += count;
                lines.bucket(bound, total);
            }
            lines.sample(Some("sum"), exported(histogram.sum()));
            lines.sample(Some("count"), total);
        });
    }

    fn write(&mut self, values: &[&str], write: impl FnOnce(&mut Lines<'_>)) {
        debug_assert_eq!(self.label_names.len(), values.len(), "{}", self.name);
        if self.result.is_err() {
            return;
        }
        let own = self.label_names.iter().zip(values).map(|(name, value)| labels::label(*name, value));
        let key = Key::from_parts(self.name, self.common.iter().cloned().chain(own).collect::<Vec<_>>());
        let labels = LabelSet::from_key_and_global(&key, &Default::default());
        write(&mut Lines { name: self.name, labels, buffer: self.buffer });
        if self.buffer.len() >= CHUNK_BYTES {
            self.result = self.out.write_str(self.buffer);
            self.buffer.clear();
        }
    }
}

/// Writes the lines of one series.
struct Lines<'a> {
    name: &'static str,
    labels: LabelSet,
    buffer: &'a mut String,
}

impl Lines<'_> {
    fn sample(&mut self, suffix: Option<&'static str>, value: impl fmt::Display) {
        write_metric_line(self.buffer, self.name, suffix, &self.labels, None::<(_, &str)>, value, None);
    }

    fn bucket(&mut self, bound: f64, count: u64) {
        let bound = Some((BOUND_LABEL, Bound(bound)));
        write_metric_line(self.buffer, self.name, Some("bucket"), &self.labels, bound, count, None);
    }
}

/// The upper bound of a bucket, spelled as by Prometheus' Go client. The spelling is part of a series' identity.
struct Bound(f64);

impl fmt::Display for Bound {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            f64::INFINITY => out.write_str("+Inf"),
            bound if bound < 1e6 => bound.fmt(out),
            bound => {
                let text = format!("{bound:e}");
                let (mantissa, exponent) = text.split_once('e').ok_or(fmt::Error)?;
                write!(out, "{mantissa}e+{exponent:0>2}")
            }
        }
    }
}
