//! `top`: a live view of groups, topics and brokers.

mod screen;
mod table;
mod terminal;

use std::io::{IsTerminal, stdin, stdout};
use std::time::Duration;

use admin::diagnosis::{Finding, Thresholds, diagnose};
use admin::snapshot::{Scope, Snapshot};
use serde::Serialize;

use self::table::{Table, View};
use super::{Sampler, interval};
use crate::{Command, Context, Failure, Opt};

pub(super) const TOP: Command =
    Command::query("top", "Shows groups, topics and brokers with their rates, live", |context| Box::pin(top(context)))
        .options(&[
            Opt::added("view", "groups, topics or brokers; default: groups"),
            Opt::added("interval", "the time between two updates; default: 2s"),
            Opt::added("count", "prints so many updates as plain text and exits; default without a terminal: 1"),
        ])
        .details("Keys: 1, 2, 3 or Tab select the view, the arrows a row, s and r the order; q quits.")
        .stream();

/// A snapshot with its findings.
#[derive(Serialize)]
struct Update<'a> {
    #[serde(flatten)]
    snapshot: &'a Snapshot,
    findings: Vec<Finding>,
}

impl Update<'_> {
    fn new(snapshot: &Snapshot) -> Update<'_> {
        Update { snapshot, findings: diagnose(snapshot, &Thresholds::default()) }
    }
}

async fn top(context: &Context) -> Result<(), Failure> {
    let view = context.read("view", "groups, topics or brokers", View::from_name)?.unwrap_or(View::Groups);
    let (interval, count) = (interval(context, Duration::from_secs(2))?, context.parse::<u64>("count")?);
    let mut sampler = Sampler::new(context, Scope::Cluster)?;
    if count.is_none() && !context.is_json() && stdout().is_terminal() && stdin().is_terminal() {
        return terminal::run(sampler, view, interval).await;
    }
    let mut snapshot = sampler.sample().await;
    for round in 0..count.unwrap_or(1) {
        tokio::time::sleep(interval).await;
        snapshot = sampler.sample().await;
        let update = Update::new(&snapshot);
        context.emit_item(&update, |out| {
            let table = Table::new(view, &update);
            out!(out, "{}", if round > 0 { "\n" } else { "" });
            outln!(out, "{}", table::status_line(&update));
            for line in table.lines(&table.rows) {
                outln!(out, "{line}");
            }
        })?;
    }
    let errors = snapshot.name_servers.iter().filter_map(|server| server.error.as_deref());
    let mut errors = snapshot.gaps.iter().map(|gap| gap.error.as_str()).chain(errors);
    match snapshot.complete {
        true => Ok(()),
        false => {
            Err(Failure::new(format!("some values are unknown: {}", errors.next().unwrap_or("a master is missing"))))
        }
    }
}
