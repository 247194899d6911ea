//! The results as tables in Markdown.

use std::collections::BTreeSet;

use super::loads::{Contender, Load, Variant};
use super::results::{Metric, Results};
use crate::summary::{Figure, rounded};

/// Returns one table with the medians of the main metrics, for the README.
pub(super) fn summary(results: &Results) -> String {
    let loads = results.loads();
    let servers = results.servers(&loads);
    let mut out = header("load", servers.iter().map(|server| server.label()).collect());
    for load in &loads {
        let rate = servers.iter().find_map(|server| figure(results, load, *server, Metric::Rate));
        let (title, metrics) = match rate.filter(|_| load.variant != Variant::HighestRate) {
            Some(rate) => {
                (format!("{}, {}/s", load.label, rounded(rate.median)), &[Metric::CpuUs, Metric::SendP99Ms][..])
            }
            None => (load.label.to_owned(), &[Metric::Rate][..]),
        };
        for metric in metrics {
            let cells = servers.iter().map(|server| Some(rounded(figure(results, load, *server, *metric)?.median)));
            out += &row(&format!("{title}: {}", metric.label()), cells);
        }
    }
    if !results.errors.is_empty() || results.runs.iter().any(|run| !run.outcome.warnings.is_empty()) {
        out += "\n! Some results are doubtful or missing; see details.md.\n";
    }
    out
}

/// Returns a table for each load, with medians, ranges, and ratios to FerroMQ. The warnings follow their table.
pub(super) fn details(results: &Results) -> String {
    let mut out = format!("`{}`\non {}.\n", results.command, results.hardware);
    for load in results.loads() {
        out += &format!("\n{}", load_table(results, &load));
        for run in results.runs_of(&load) {
            for warning in &run.outcome.warnings {
                out += &format!("\n! {}, round {}: {warning}\n", run.server.label(), run.round);
            }
        }
    }
    results.errors.iter().fold(out, |out, error| format!("{out}\n! {error}\n"))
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
        let cells =
            servers.iter().map(|server| of(server).map(|figure| rounded(figure.median) + &figure.range_suffix()));
        let ratios = compared.iter().map(|server| Some(format!("{:.2}", of(server)?.median / ours?)));
        out += &row(metric.label(), cells.chain(ratios));
    }
    out
}

fn figure(results: &Results, load: &Load, server: Contender, metric: Metric) -> Option<Figure> {
    results.figure(load, server, |outcome| outcome.metrics.get(&metric))
}

fn header(title: &str, columns: Vec<String>) -> String {
    format!("| {title} | {} |\n| --- |{}\n", columns.join(" | "), " ---: |".repeat(columns.len()))
}

fn row(label: &str, cells: impl Iterator<Item = Option<String>>) -> String {
    let cells: String = cells.map(|cell| cell.map_or_else(|| " |".to_owned(), |text| format!(" {text} |"))).collect();
    format!("| {label} |{cells}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_rounds_become_medians_ranges_and_ratios() {
        let results: Results = serde_json::from_str(&serde_json::to_string(&Results::example()).unwrap()).unwrap();
        let expected = [
            "| `SYNC_FLUSH`, 1,000/s: CPU µs per message | 1,000 | | 100 |",
            "| `SYNC_FLUSH`, 1,000/s: send p99, ms | 10 | | 1.0 |",
            "| three replicas, highest rate: messages/s | | 9,000 | |",
            "",
            "! Some results are doubtful or missing; see details.md.",
        ];
        assert_eq!(Vec::from_iter(summary(&results).lines().skip(2)), expected);
        let details = details(&results);
        assert!(details.contains("| CPU µs per message | 1,000 | 100 (90–130) | 10.00 |\n"), "{details}");
        assert!(details.ends_with("round 1: not level\n"), "{details}");
    }
}
