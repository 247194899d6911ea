//! The results as tables in Markdown.

use std::collections::BTreeSet;

use super::loads::{Contender, Load, Variant};
use super::results::{Metric, Results};
use crate::markdown::{header, row};
use crate::summary::{Figure, rounded};

const HEADLINE_LOADS: [&str; 5] = ["defaults", "async", "sync", "secure", "grpc"];
const HEADLINE_SERVERS: [Contender; 2] = [Contender::Java, Contender::FerroMq];
const HEADLINE_METRICS: [Metric; 2] = [Metric::CpuUs, Metric::SendP99Ms];
const SUMMARY_METRICS: [Metric; 3] = [Metric::CpuUs, Metric::SendP99Ms, Metric::DeliveryP99Ms];

/// Returns the README's table of medians, or `None` if no headline load has results of both brokers.
pub(super) fn headline(results: &Results) -> Option<String> {
    let mut loads = results.loads();
    loads.retain(|load| HEADLINE_LOADS.contains(&load.name));
    loads.retain(|load| HEADLINE_SERVERS.iter().all(|server| results.servers(&[*load]).contains(server)));
    let median = |figure: Figure| rounded(figure.median);
    (!loads.is_empty()).then(|| overview(results, &loads, &HEADLINE_SERVERS, &HEADLINE_METRICS, median))
}

/// Returns the method, the medians and ranges of the main metrics, and the warnings.
pub(super) fn summary(results: &Results) -> String {
    summary_of(results, &results.loads(), &SUMMARY_METRICS)
}

/// Returns the same for other loads and metrics.
pub(crate) fn summary_of(results: &Results, loads: &[Load], metrics: &[Metric]) -> String {
    let table = overview(results, loads, &results.servers(loads), metrics, median_and_range);
    format!("{}\n{table}{}", method(results), warnings(results))
}

/// Returns the method, a table for each load with medians, ranges and ratios to FerroMQ, and the warnings.
pub(crate) fn details(results: &Results, loads: &[Load]) -> String {
    let tables = Vec::from_iter(loads.iter().map(|load| load_table(results, load)));
    format!("{}\n{}{}", method(results), tables.join("\n"), warnings(results))
}

fn method(results: &Results) -> String {
    format!("`{}`\non {}.\n", results.command.replace('\n', "`,\n`"), results.hardware)
}

fn warnings(results: &Results) -> String {
    let of_runs = results.runs.iter().flat_map(|run| {
        let title = format!("round {}, {}, {}", run.round, run.load, run.server.name());
        run.outcome.warnings.iter().map(move |warning| format!("{title}: {warning}"))
    });
    of_runs.chain(results.errors.iter().cloned()).fold(String::new(), |out, line| format!("{out}\n! {line}\n"))
}

fn overview(
    results: &Results,
    loads: &[Load],
    servers: &[Contender],
    metrics: &[Metric],
    cell: fn(Figure) -> String,
) -> String {
    let mut out = header("load", servers.iter().map(|server| server.label()).collect());
    for load in loads {
        let rate = servers.iter().find_map(|server| figure(results, load, *server, Metric::Rate));
        let title = match rate.filter(|_| !metrics.contains(&Metric::Rate)) {
            Some(rate) => format!("{}, {}/s", load.label, rounded(rate.median)),
            None => load.label.to_owned(),
        };
        let metrics: &[Metric] = match load.variant {
            Variant::Maintenance => &[Metric::SendP99Ms, Metric::WorstWindowMs],
            _ => metrics,
        };
        let is_measured = |metric: &&Metric| results.runs_of(load).any(|run| run.outcome.metrics.contains_key(metric));
        for metric in metrics.iter().filter(is_measured) {
            let cells = servers.iter().map(|server| figure(results, load, *server, *metric).map(cell));
            out += &row(&format!("{title}: {}", metric.label()), cells);
        }
    }
    out
}

fn median_and_range(figure: Figure) -> String {
    rounded(figure.median) + &figure.range_suffix()
}

fn load_table(results: &Results, load: &Load) -> String {
    let servers = results.servers(&[*load]);
    let mut compared = vec![Contender::Java, Contender::Baseline, Contender::Floor];
    compared.retain(|server| servers.contains(server) && servers.contains(&Contender::FerroMq));
    let ratio_titles = compared.iter().map(|server| format!("{} / FerroMQ", server.label()));
    let mut out = header(load.label, servers.iter().map(|server| server.label()).chain(ratio_titles).collect());
    for metric in BTreeSet::from_iter(results.runs_of(load).flat_map(|run| run.outcome.metrics.keys())) {
        let of = |server: &Contender| figure(results, load, *server, *metric);
        let ours = of(&Contender::FerroMq).map(|figure| figure.median).filter(|median| *median > 0.0);
        let cells = servers.iter().map(|server| of(server).map(median_and_range));
        let ratios = compared.iter().map(|server| Some(format!("{:.2}", of(server)?.median / ours?)));
        out += &row(metric.label(), cells.chain(ratios));
    }
    out
}

fn figure(results: &Results, load: &Load, server: Contender, metric: Metric) -> Option<Figure> {
    results.figure(load, server, |outcome| outcome.metrics.get(&metric))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_rounds_become_medians_ranges_and_ratios() {
        let results: Results = serde_json::from_str(&serde_json::to_string(&Results::example()).unwrap()).unwrap();
        let expected = [
            "| `SYNC_FLUSH`, 1,000/s: CPU µs per message | 1,000 | | 100 (90–130) |",
            "| `SYNC_FLUSH`, 1,000/s: send p99, ms | 10 | | 1.0 (0.90–1.3) |",
            "| `SYNC_FLUSH`, 1,000/s: end-to-end p99, ms | 20 | | 2.0 (1.8–2.6) |",
            "| three replicas, 9,000/s: CPU µs per message | | 50 | |",
            "| three replicas, 9,000/s: send p99, ms | | 0.50 | |",
            "| three replicas, 9,000/s: end-to-end p99, ms | | 1.0 | |",
            "",
            "! round 1, replicas, kafka: not level",
        ];
        assert_eq!(Vec::from_iter(summary(&results).lines().skip(5)), expected);
        let details = details(&results, &results.loads());
        assert!(details.contains("| CPU µs per message | 1,000 | 100 (90–130) | 10.00 |\n"), "{details}");
        assert!(details.ends_with("kafka: not level\n"), "{details}");
        assert!(headline(&results).unwrap().ends_with("| `SYNC_FLUSH`, 1,000/s: send p99, ms | 10 | 1.0 |\n"));
    }

    #[test]
    fn a_repeated_load_loses_its_earlier_results() {
        let mut results = Results { command: "D".to_owned(), runs: Vec::new(), ..Results::example() };
        results.inherit(Results::example(), &["sync"]);
        let summary = summary(&results);
        assert!(summary.starts_with("`C`,\n`D`\non H.\n") && summary.contains("9,000"), "{summary}");
        assert_eq!(headline(&results), None);
    }
}
