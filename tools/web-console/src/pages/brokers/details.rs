//! One broker: its problems, store, replication and configuration.

use admin::configuration::Server;
use admin::diagnosis::{Cause, Subject};
use admin::history::Series;
use admin::snapshot::BrokerState;
use maud::{Html, html};
use remoting::body::diagnostics::KeyReport;
use remoting::body::epochs::EpochRange;
use remoting::body::ha::HaConnectionInfo;

use super::{description, disk_tile, drain, epoch, epochs, forget, in_sync, replication_lag, role};
use crate::pages::findings;
use crate::request::Request;
use crate::response::{Failure, Response};
use crate::ui::{self, Column, Icon, Page, Table, Tabs, Tone, Url, chart, format};

const TABS: &[(&str, &str)] = &[("keys", "Configuration"), ("replication", "Replication"), ("store", "Store")];

pub(super) async fn broker(request: &Request) -> Result<Response, Failure> {
    let (asked, sample) = (request.required("address")?, request.sample().await?);
    let snapshot = &*sample.snapshot;
    let broker =
        snapshot.broker(asked).ok_or_else(|| Failure::not_found(format!("No broker is registered at {asked}.")))?;
    let (address, epochs) = (broker.address.as_str(), epochs(request.admin(), broker).await);
    let tabs = Tabs::new(request, Url::broker(address), TABS);
    let tab = match tabs.selected {
        _ if broker.unreachable.is_some() => {
            html! { div.card { (ui::empty(Icon::WARNING, "Unknown", "The broker does not respond.")) } }
        }
        "replication" => replication(request, broker, epochs.as_deref().unwrap_or_default()),
        "store" => store(broker),
        _ => keys(request, address).await.unwrap_or_else(|error| ui::unavailable("Configuration", error)),
    };
    let forget = forget::offer(request, broker).await;
    let runtime = broker.runtime.as_ref();
    let rate = |rate: Option<f64>| ui::or_unknown(rate.map(format::rate));
    let [input, output] = [Series::BrokerInput(address), Series::BrokerOutput(address)].map(|it| sample.series(it));
    let disk =
        sample.series(Series::BrokerDisk(address)).into_iter().map(|(time, used)| (time, used.map(|it| it * 100.0)));
    let disk = chart::Series { label: "Used", tone: Tone::Info, points: disk.collect() };
    let body = html! {
        (findings::audit_notice(&sample))
        @for finding in &sample.findings {
            @if matches!(&finding.subject, Subject::Broker { address: other, .. } if other == address)
                && finding.cause != Cause::Draining {
                (findings::explain(request, finding, html! {}))
            }
        }
        (forget)
        (drain::progress(request, &sample, broker))
        div.stats {
            (ui::stat("Messages in", rate(runtime.and_then(|runtime| runtime.in_rate)), "stored"))
            (ui::stat("Messages out", rate(runtime.and_then(|runtime| runtime.out_rate)), "delivered"))
            (disk_tile([broker].into_iter()))
            (ui::stat("In-sync replicas", in_sync(snapshot, broker), "with the master"))
            (ui::stat("Replication lag", replication_lag(snapshot, broker), "of the commit log"))
            (ui::stat("Epoch", epoch(&epochs), "in controller mode"))
        }
        div.columns {
            (ui::card("Throughput", chart::throughput(input, output)))
            (ui::card("Disk", chart::chart(&[disk], |used| format::compact(used) + "%")))
        }
        (tabs)
        (tab)
    };
    let subtitle = description(broker);
    let page = Page::new(&broker.name, body).parent("Brokers", Url::new("/brokers"));
    Ok(page.badges(html! { (role(broker)) (drain::badge(&sample, broker)) }).subtitle(subtitle).live().into())
}

/// The keys that are not at their defaults, or all keys of a Java broker, which does not tell.
async fn keys(request: &Request, address: &str) -> Result<Html, admin::Error> {
    let (keys, note) = match request.admin().config_report(address).await? {
        Some(keys) => (keys, "Keys that differ from their defaults"),
        None => {
            let all = request.admin().configuration(Server::Broker, address).await?.0.into_iter();
            let key = |(name, value): (String, String)| KeyReport {
                value: config::secret::masked(&name, &value).to_owned(),
                name,
                ..KeyReport::default()
            };
            (all.map(key).collect(), "All keys")
        }
    };
    let state = |key: &KeyReport| match &key.running {
        Some(running) => html! { (ui::badge(Tone::Warning, "Restart pending")) p.summary { "until then: " (running) } },
        None if key.ignored => ui::badge(Tone::Neutral, "Ignored"),
        None => html! {},
    };
    let default =
        |key: &KeyReport| key.default.as_ref().map_or_else(ui::none, |value| html! { span.mono.muted { (value) } });
    Ok(Table::new(keys)
        .search("Search keys", |key| &key.name)
        .tools(html! { span.muted { (note) } })
        .column(Column::text("Key", |key: &KeyReport| html! { span.mono { (key.name) } }).sort_by_text(|key| &key.name))
        .column(Column::text("Value", |key: &KeyReport| html! { span.mono { (key.value) } }))
        .column(Column::text("Default", default).optional())
        .column(Column::text("State", state).sort_by(|key| (key.running.is_none(), !key.ignored)))
        .sorted_by("State")
        .render(request))
}

fn replication(request: &Request, broker: &BrokerState, epochs: &[EpochRange]) -> Html {
    type Slave<'a> = &'a HaConnectionInfo;
    let Some(status) = &broker.replication else {
        return ui::unavailable("Replication", "The broker has not reported it.");
    };
    let bytes = |bytes: i64| format::bytes(bytes.try_into().unwrap_or_default());
    let slaves = Table::new(&status.ha_connection_info)
        .column(Column::text("Slave", |slave: &Slave| slave.addr.clone()))
        .column(Column::text("State", |slave: &Slave| match slave.in_sync {
            true => ui::badge(Tone::Good, "In sync"),
            false => ui::badge(Tone::Warning, "Out of sync"),
        }))
        .column(Column::number("Acknowledged offset", |slave: &Slave| format::count(slave.slave_ack_offset)).optional())
        .column(Column::number("Lag", |slave: &Slave| bytes(slave.diff)))
        .column(Column::number("Transfer", |slave: &Slave| bytes(slave.transferred_byte_in_second) + "/s"))
        .empty(ui::empty(Icon::BROKERS, "No slave is connected", "New messages are only on this broker."));
    let client = &status.ha_client_runtime_info;
    let master = ui::facts([
        ("Master", ui::or_unknown(client.master_addr.as_ref())),
        ("Replicated offset", html! { (format::count(client.max_offset)) }),
        ("Transfer", html! { (bytes(client.transferred_byte_in_second)) "/s" }),
    ]);
    let history = Table::new(epochs.iter().rev())
        .prefix("epoch-")
        .column(Column::text("Epoch", |range: &&EpochRange| range.epoch))
        .column(Column::number("Start offset", |range: &&EpochRange| format::count(range.start_offset)))
        .column(Column::number("End offset", |range: &&EpochRange| format::count(range.end_offset)));
    html! {
        @if status.master { (slaves.render(request)) } @else { (ui::card("Connection to the master", master)) }
        @if !epochs.is_empty() { (ui::card("Epochs", history.render(request))) }
    }
}

fn store(broker: &BrokerState) -> Html {
    let Some(runtime) = &broker.runtime else { return ui::unavailable("Store", "The broker has not reported it.") };
    let bytes = |bytes: Option<u64>| ui::or_unknown(bytes.map(format::bytes));
    let log =
        runtime.commit_log_max_offset.zip(runtime.commit_log_min_offset).map(|(end, start)| end.saturating_sub(start));
    let oldest = runtime.earliest_message_timestamp.filter(|timestamp| *timestamp > 0);
    let facts = ui::facts([
        ("Commit log", bytes(log)),
        ("Oldest message", oldest.map_or_else(ui::none, |timestamp| html! { (format::age(timestamp)) })),
        ("Not yet dispatched", bytes(runtime.dispatch_behind_bytes)),
        ("Disk size", bytes(runtime.disk_total_bytes)),
        ("Free disk space", bytes(runtime.disk_free_bytes)),
        ("Disk of the commit log", ui::or_unknown(runtime.commit_log_disk_ratio.map(format::percent))),
        ("Disk of the consume queues", ui::or_unknown(runtime.consume_queue_disk_ratio.map(format::percent))),
        ("Failed writes", ui::or_unknown(runtime.failed_puts.map(format::count))),
        ("Started", ui::or_unknown(runtime.boot_timestamp.map(format::time))),
    ]);
    html! { div.card { div.card-body { (facts) } } }
}
