//! The tables of the report, in Markdown.

use super::{Broker, Results};

/// The label of each load, and its name in the results.
pub(super) const LOADS: [(&str, &str); 14] = [
    ("send", "send 128 B"),
    ("send 1 KiB", "send 1 KiB"),
    ("send batches of 32", "send batch 32"),
    ("send batches of 256", "send batch 256"),
    ("synchronous send", "one in flight"),
    ("pull 32", "pull 32"),
    ("pull 1,024", "pull 1024"),
    ("ordered consumption", "orderly"),
    ("pull with an SQL92 filter", "filtered pull"),
    ("pop 32 and ack each", "pop 32 and ack"),
    ("transaction", "transaction"),
    ("send with `SYNC_FLUSH`", "send with SYNC_FLUSH"),
    ("send with TLS and ACLs", "send with TLS and ACLs"),
    ("send 1 KiB, all-ack", "all in sync"),
];

/// The label of each figure of which less is better, and its name in the results.
const COSTS: [(&str, &str); 12] = [
    ("startup, ms", "start ms"),
    ("crash recovery, ms", "recovery ms"),
    ("memory after startup, MiB", "memory after start MiB"),
    ("memory after the sends and pulls, MiB", "memory after load MiB"),
    ("memory per idle connection, KiB", "idle connection KiB"),
    ("send latency under full load, p99, µs", "send 128 B p99 us"),
    ("synchronous send latency, p50, µs", "one in flight p50 us"),
    ("synchronous send latency, p99, µs", "one in flight p99 us"),
    ("end-to-end latency, p50, µs", "end to end p50 us"),
    ("end-to-end latency, p99, µs", "end to end p99 us"),
    ("end-to-end latency of pops, p50, µs", "end to end with pops p50 us"),
    ("end-to-end latency of pops, p99, µs", "end to end with pops p99 us"),
];

pub(super) fn markdown(results: &Results) -> String {
    let [java, kafka, ours] = Broker::ALL.map(Broker::name);
    let mut out =
        format!("| load | messages/s: {java} | {kafka} | {ours} | CPU µs per message: Java | Kafka | {ours} |\n");
    out += &format!("| --- |{}\n", " ---: |".repeat(6));
    for (label, name) in LOADS {
        let throughput = cells(results.medians(&format!("{name} messages/s")), f64::max);
        out += &format!("| {label} |{throughput}{}\n", cells(results.medians(&format!("{name} cpu us")), f64::min));
    }
    out += &format!("\n| measurement | {java} | {kafka} | {ours} |\n| --- |{}\n", " ---: |".repeat(3));
    for (label, name) in COSTS {
        out += &format!("| {label} |{}\n", cells(results.medians(name), f64::min));
    }
    out
}

/// The best value is bold.
fn cells(values: [Option<f64>; 3], better: fn(f64, f64) -> f64) -> String {
    let best = values.into_iter().flatten().reduce(better);
    let cell = |value: Option<f64>| match value.map(rounded) {
        None => " |".to_owned(),
        Some(text) if value == best => format!(" **{text}** |"),
        Some(text) => format!(" {text} |"),
    };
    values.map(cell).concat()
}

/// Two significant digits below 100, and three from there on, with thousands separators.
pub(super) fn rounded(value: f64) -> String {
    // Rounding can reach the next power of ten, which has one decimal less.
    let value = if value < 100.0 { format!("{value:.1e}").parse().unwrap_or(value) } else { value };
    let magnitude = if value > 0.0 { value.log10().floor() as i32 } else { 1 };
    if magnitude < 2 {
        return format!("{value:.*}", (1 - magnitude) as usize);
    }
    let unit = 10f64.powi(magnitude - 2);
    let mut text = format!("{:.0}", (value / unit).round() * unit);
    for at in (1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(at, ',');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_rounded_and_the_best_is_bold_whoever_has_it() {
        let texts = [0.0, 0.0437, 1.84, 19.4, 824.4, 1607.0, 999_999.0, 12_949_000.0].map(rounded);
        assert_eq!(texts, ["0", "0.044", "1.8", "19", "824", "1,610", "1,000,000", "12,900,000"]);
        assert_eq!([0.997, 9.96, 99.7].map(rounded), ["1.0", "10", "100"]);
        assert_eq!(cells([Some(2.5), Some(0.4), Some(0.7)], f64::min), " 2.5 | **0.40** | 0.70 |");
        assert_eq!(cells([Some(200.0), None, Some(100.0)], f64::max), " **200** | | 100 |");
    }
}
