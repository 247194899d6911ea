//! The list of brokers, name servers and controllers.

mod controllers;
mod details;
mod differences;
mod drain;
mod forget;

use std::collections::HashMap;

use admin::diagnosis::{Finding, Subject, Thresholds};
use admin::snapshot::{BrokerState, NameServer, Snapshot};
use admin::{Admin, Error};
use futures_util::future::join_all;
use maud::{Html, html};
use remoting::body::epochs::EpochRange;

use super::findings;
use crate::request::Request;
use crate::response::{Failure, Response};
use crate::routes::Route;
use crate::ui::{self, Column, Icon, Page, Table, Tone, Url, format};

pub(crate) const ROUTES: &[Route] = &[
    Route::page("/brokers", |request| Box::pin(brokers(request))),
    Route::page("/broker", |request| Box::pin(details::broker(request))),
    Route::page("/brokers/differences", |request| Box::pin(differences::page(request))),
    Route::action("/broker/forget", |request| Box::pin(forget::apply(request))),
];

async fn brokers(request: &Request) -> Result<Response, Failure> {
    type Row<'a> = &'a BrokerState;
    let sample = request.sample().await?;
    let snapshot = &*sample.snapshot;
    let mut asked = Vec::new();
    for broker in &snapshot.brokers {
        asked.push(async move { (&broker.address, epoch(&epochs(request.admin(), broker).await)) });
    }
    let epochs: HashMap<_, _> = join_all(asked).await.into_iter().collect();
    let name = |broker: &Row| {
        html! {
            @if broker.address.is_empty() { span.name { (broker.name) } }
            @else { (ui::link(Url::broker(&broker.address), &broker.name)) }
            p.summary { (description(broker)) }
        }
    };
    let rates = |broker: &Row| {
        let rates = broker.runtime.as_ref().and_then(|runtime| runtime.in_rate.zip(runtime.out_rate));
        ui::or_unknown(rates.map(|(input, output)| format!("{} · {}", format::rate(input), format::rate(output))))
    };
    let disk = |broker: &Row| {
        let meter = |usage| ui::meter(disk_tone(usage).max(Tone::Info), usage);
        let bar = |usage| html! { div.inline { (format::percent(usage)) (meter(usage)) } };
        ui::or_unknown(broker.disk_usage().map(bar))
    };
    let table = Table::new(&snapshot.brokers)
        .column(Column::text("Broker", name).sort_by_text(|broker| &broker.name))
        .column(Column::text("Role", |broker: &Row| html! { (role(broker)) (drain::badge(&sample, broker)) }))
        .column(Column::number("Epoch", |broker: &Row| epochs[&broker.address].clone()).optional())
        .column(Column::number("In-sync replicas", |broker: &Row| in_sync(snapshot, broker)))
        .column(Column::number("Replication lag", |broker: &Row| replication_lag(snapshot, broker)))
        .column(Column::number("In · out", rates).optional())
        .column(Column::number("Disk", disk).sort_by(|broker| broker.disk_usage().map(f64::to_bits)))
        .sorted_by("Broker")
        .empty(ui::empty(
            Icon::BROKERS,
            "No brokers are known",
            "Brokers appear when they register with a name server.",
        ))
        .render(request);
    let name_servers = Table::new(&snapshot.name_servers)
        .prefix("name-server-")
        .column(Column::text("Address", |server: &&NameServer| server.address.clone()))
        .column(Column::text("State", |server: &&NameServer| match server.error {
            None => ui::badge(Tone::Good, "Responding"),
            Some(_) => ui::badge(Tone::Critical, "Unreachable"),
        }))
        .render(request);
    let of_brokers = findings::fold(sample.findings.iter().filter(|finding| has_broker_page(finding)));
    let body = html! {
        (findings::audit_notice(&sample))
        @for finding in &sample.findings {
            @if !has_broker_page(finding) && !matches!(finding.subject, Subject::Group { .. }) {
                (findings::explain(request, finding, html! {}))
            }
        }
        @if !of_brokers.is_empty() { (ui::card("Problems", findings::links(&of_brokers))) }
        (table)
        @if !snapshot.knows_all_brokers {
            p.muted { "No controller confirms this list, so it lacks a replica group that stopped before the console started." }
        }
        (differences::summary(&sample))
        (ui::card("Name servers", name_servers))
        (controllers::card(request, snapshot))
    };
    Ok(Page::new("Brokers", body).live().into())
}

fn has_broker_page(finding: &Finding) -> bool {
    matches!(&finding.subject, Subject::Broker { address, .. } if !address.is_empty())
}

/// Returns a broker's address, cluster and release.
fn description(broker: &BrokerState) -> String {
    let release = broker.runtime.as_ref().and_then(|runtime| runtime.release());
    let release = release.map(|release| format!(" · {release}")).unwrap_or_default();
    let address = if broker.address.is_empty() { "address unknown" } else { &broker.address };
    format!("{address} · {}{release}", broker.cluster)
}

/// A broker's epochs, which are none outside controller mode; `None` if they are unknown.
async fn epochs(admin: &Admin, broker: &BrokerState) -> Option<Vec<EpochRange>> {
    // Without its statistics the broker is unreachable, or denies this request, too.
    broker.runtime.as_ref()?;
    match admin.epochs(&broker.address).await {
        Ok(epochs) => Some(epochs.epoch_list),
        Err(error @ Error::Rejected { .. }) if !error.is_denied() => Some(Vec::new()),
        Err(_) => None,
    }
}

fn epoch(epochs: &Option<Vec<EpochRange>>) -> Html {
    ui::or_unknown(epochs.as_ref().map(|epochs| epochs.last().map_or_else(ui::none, |last| html! { (last.epoch) })))
}

fn role(broker: &BrokerState) -> Html {
    match broker {
        _ if broker.missing_since.is_some() => ui::badge(Tone::Critical, "Not registered"),
        _ if broker.unreachable.is_some() => ui::badge(Tone::Critical, "Unreachable"),
        _ if broker.is_master() => ui::badge(Tone::Good, "Master"),
        _ => ui::badge(Tone::Neutral, format!("Slave {}", broker.id)),
    }
}

/// The replicas of a master's group that are in sync, counting the master.
fn in_sync(snapshot: &Snapshot, broker: &BrokerState) -> Html {
    if broker.unreachable.is_none() && !broker.is_master() {
        return ui::none();
    }
    let members = snapshot.brokers.iter().filter(|other| other.name == broker.name).count();
    ui::or_unknown(broker.replication.as_ref().map(|status| {
        let slaves = &status.ha_connection_info;
        let (in_sync, all) = (1 + slaves.iter().filter(|slave| slave.in_sync).count(), members.max(1 + slaves.len()));
        html! { span.warning.toned[in_sync < all] { (in_sync) " of " (all) } }
    }))
}

/// How far a slave is behind its master; for a master, how far its slowest slave is.
fn replication_lag(snapshot: &Snapshot, broker: &BrokerState) -> Html {
    let end = |broker: &BrokerState| broker.runtime.as_ref()?.commit_log_max_offset;
    let group = || snapshot.brokers.iter().filter(|other| other.name == broker.name);
    let master_end = group().find(|other| other.is_master()).and_then(end);
    let is_measured =
        |other: &&BrokerState| !other.is_master() && (broker.is_master() || other.address == broker.address);
    let lags = group().filter(is_measured).map(|slave| Some(master_end?.saturating_sub(end(slave)?)));
    let lags: Option<Vec<_>> = lags.collect();
    ui::or_unknown(lags.map(|lags| lags.into_iter().max().map_or_else(ui::none, |lag| html! { (format::bytes(lag)) })))
}

fn disk_tone(usage: f64) -> Tone {
    if usage >= Thresholds::default().max_disk_usage { Tone::Critical } else { Tone::Neutral }
}

/// The fullest disk of some brokers, and when the first one will be full.
pub(super) fn disk_tile<'a>(brokers: impl Iterator<Item = &'a BrokerState> + Clone) -> Html {
    let usage = brokers.clone().filter_map(BrokerState::disk_usage).reduce(f64::max);
    let is_known = brokers.clone().all(|broker| broker.disk_usage().is_some());
    let forecast = match brokers.filter_map(|broker| broker.time_until_disk_full).min() {
        Some(time) => format!("full in {}", format::duration(time)),
        None if usage.is_some() && is_known => "no growth measured".to_owned(),
        None => String::new(),
    };
    let value = usage.map(|usage| format!("{}{}", if is_known { "" } else { "≥ " }, format::percent(usage)));
    ui::stat_with(usage.map_or(Tone::Neutral, disk_tone), "Disk used", ui::or_unknown(value), forecast)
}
