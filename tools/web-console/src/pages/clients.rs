//! Connected producers and consumers, their versions, and the quotas that limit them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use admin::clients::{ProducerTable, version_name};
use admin::snapshot::Snapshot;
use admin::{Broker, PerBroker, Replicas, Target, time};
use config::system_names::INNER_PRODUCER_GROUP;
use maud::{Html, html};
use remoting::body::diagnostics::{KeyReport, Throttle};

use super::messages::list::excerpt;
use crate::request::Request;
use crate::response::{Failure, Response};
use crate::routes::Route;
use crate::ui::{self, Column, Icon, Page, Table, Tabs, Tone, Url, format};

pub(crate) const ROUTES: &[Route] = &[Route::page("/clients", |request| Box::pin(page(request)))];

async fn page(request: &Request) -> Result<Response, Failure> {
    let admin = request.admin();
    let tabs = Tabs::new(request, Url::new("/clients"), TABS);
    let brokers = admin.brokers(&Target::All, Replicas::Preferred).await?;
    let content = if tabs.selected == "quotas" {
        quotas(request, brokers).await
    } else {
        let producers = admin.each(brokers, |broker| async move { admin.producers(&broker.address).await });
        let (sample, producers) = tokio::join!(request.sample(), producers);
        let snapshot = &sample?.snapshot;
        let clients = Client::all(snapshot, &producers);
        html! {
            (super::groups::incomplete(snapshot))
            @for (broker, error) in producers.failures() {
                (ui::unavailable(html! { "Producers on " (broker.name) }, error))
            }
            @if tabs.selected == "versions" { (versions(request, &clients)) } @else { (connections(request, &clients)) }
        }
    };
    Ok(Page::new("Clients", html! { (tabs) (content) }).live().into())
}

/// A member of a consumer group or a producer group.
struct Client<'a> {
    id: &'a str,
    group: &'a str,
    is_consumer: bool,
    address: &'a str,
    /// The language and the version.
    library: String,
    user: Option<&'a str>,
    heartbeat_age: Option<Duration>,
    /// What the search box matches.
    text: String,
}

impl<'a> Client<'a> {
    fn all(snapshot: &'a Snapshot, producers: &'a PerBroker<ProducerTable>) -> Vec<Client<'a>> {
        let mut clients = Vec::new();
        for group in &snapshot.groups {
            clients.extend(group.members.iter().flatten().map(|member| {
                let library = library(&member.language, (!member.grpc).then_some(member.version));
                Client {
                    is_consumer: true,
                    user: member.user.as_deref(),
                    heartbeat_age: member.heartbeat_age.map(Duration::from_millis),
                    ..Client::new(&member.client_id, &group.name, &member.address, library)
                }
            }));
        }
        // A producer is connected to each broker.
        let mut seen = BTreeSet::new();
        let groups = producers.successes().flat_map(|(_, table)| &table.data);
        for (group, members) in groups.filter(|(group, _)| *group != INNER_PRODUCER_GROUP) {
            clients.extend(members.iter().filter(|member| seen.insert((group, &member.client_id))).map(|member| {
                let (address, library) =
                    (member.remote_ip.trim_start_matches('/'), library(&member.language, Some(member.version)));
                let heartbeat_age = Some(time::between(member.last_update_timestamp, time::now()));
                Client { heartbeat_age, ..Client::new(&member.client_id, group, address, library) }
            }));
        }
        clients
    }

    fn new(id: &'a str, group: &'a str, address: &'a str, library: String) -> Client<'a> {
        let text = format!("{id}\n{group}\n{address}\n{library}");
        Client { id, group, is_consumer: false, address, library, user: None, heartbeat_age: None, text }
    }
}

/// `Java 5.5.0`. gRPC clients have no version number of the remoting protocol.
fn library(language: &str, version: Option<i32>) -> String {
    let version = version.map(|version| version_name(version).trim_start_matches('V').replace('_', "."));
    format!("{} {}", excerpt(language), version.as_deref().unwrap_or("gRPC"))
}

fn connections(request: &Request, clients: &[Client<'_>]) -> Html {
    let role =
        |client: &&Client<'_>| ui::badge(Tone::Neutral, if client.is_consumer { "Consumer" } else { "Producer" });
    let group = |client: &&Client<'_>| match client.is_consumer {
        true => ui::link(Url::group(client.group), client.group),
        false => html! { span.name { (excerpt(client.group)) } },
    };
    let heartbeat = |client: &&Client<'_>| client.heartbeat_age.map_or_else(ui::none, |age| html! { (ago(age)) });
    let mut table = Table::new(clients)
        .search("Search clients, groups and addresses", |client| &client.text)
        .column(
            Column::text("Client ID", |client: &&Client<'_>| html! { span.mono { (excerpt(client.id)) } })
                .sort_by_text(|client| client.id),
        )
        .column(Column::text("Role", role).sort_by(|client| client.is_consumer).optional())
        .column(Column::text("Group", group).sort_by_text(|client| client.group))
        .column(Column::text("Address", |client: &&Client<'_>| client.address.to_owned()).optional())
        .column(
            Column::text("Version", |client: &&Client<'_>| html! { span.nowrap { (client.library) } })
                .sort_by_text(|client| &client.library),
        );
    if clients.iter().any(|client| client.user.is_some()) {
        table = table.column(Column::text("User", |client: &&Client<'_>| optional(client.user)).optional());
    }
    table
        .column(Column::number("Heartbeat", heartbeat).sort_by(|client| client.heartbeat_age).optional())
        .sorted_by("Group")
        .empty(no_clients())
        .render(request)
}

fn versions(request: &Request, clients: &[Client<'_>]) -> Html {
    let mut counts = BTreeMap::<&str, [usize; 2]>::new();
    for client in clients {
        counts.entry(&client.library).or_default()[usize::from(client.is_consumer)] += 1;
    }
    type Row<'a> = (&'a str, [usize; 2]);
    let total = |(_, counts): &Row<'_>| counts.iter().sum::<usize>();
    let share = |row: &Row<'_>| {
        let share = total(row) as f64 / clients.len() as f64;
        html! { div.inline { (format::percent(share)) (ui::meter(Tone::Info, share)) } }
    };
    Table::new(counts)
        .column(Column::text("Version", |(library, _): &Row<'_>| {
            ui::link(Url::new("/clients").with("q", library), library)
        }))
        .column(Column::number("Producers", |(_, [producers, _]): &Row<'_>| format::count(*producers)))
        .column(Column::number("Consumers", |(_, [_, consumers]): &Row<'_>| format::count(*consumers)))
        .column(Column::number("Share", share).sort_by(total))
        .sorted_by("Share")
        .empty(no_clients())
        .render(request)
}

async fn quotas(request: &Request, brokers: Vec<Broker>) -> Html {
    let admin = request.admin();
    let read = |broker: Broker| async move {
        let (keys, rejections) =
            tokio::try_join!(admin.config_report(&broker.address), admin.rejections(&broker.address))?;
        // Java brokers have no quotas.
        Ok((keys.unwrap_or_default(), rejections.map(|rejections| rejections.throttles).unwrap_or_default()))
    };
    let reports = admin.each(brokers, read).await;
    let broker_link = |broker: &Broker| ui::link(Url::broker(&broker.address), &broker.name);

    type Limit<'a> = (&'a Broker, &'a KeyReport);
    let limits = reports.successes().flat_map(|(broker, (keys, _))| keys.iter().map(move |key| (broker, key)));
    let example = html! {
        p { "Each broker counts separately. For example, 20 MB per second from one client address:" }
        (ui::command("mqadmin updateBrokerConfig -c CLUSTER -k quotaAddressBytes -v 20000000"))
    };
    let limits = Table::new(limits.filter(|(_, key)| key.name.starts_with("quota") && !key.ignored))
        .prefix("limits-")
        .column(Column::text("Quota", |(_, key): &Limit<'_>| html! { code { (key.name) } }))
        .column(Column::text("Broker", |(broker, _): &Limit<'_>| broker_link(broker)))
        .column(Column::number("Limit", |(_, key): &Limit<'_>| limit(key)))
        .empty(ui::empty(Icon::CLIENTS, "No quotas", example));

    type Row<'a> = (&'a Broker, &'a Throttle);
    let throttles =
        reports.successes().flat_map(|(broker, (_, throttles))| throttles.iter().map(move |row| (broker, row)));
    let mut throttles: Vec<_> = throttles.collect();
    throttles.sort_by_key(|(_, throttle)| throttle.age);
    let throttles = Table::new(throttles)
        .column(Column::text("Quota", |(_, row): &Row<'_>| html! { code { (row.key) } }))
        .column(
            Column::text("Requests", |(_, row): &Row<'_>| if row.receives { "Pulls and pops" } else { "Others" })
                .optional(),
        )
        .column(Column::text("Topic", |(_, row): &Row<'_>| optional(row.topic.as_deref())))
        .column(Column::text("User", |(_, row): &Row<'_>| optional(row.user.as_deref())).optional())
        .column(Column::text("Address", |(_, row): &Row<'_>| optional(row.address.as_deref())))
        .column(Column::text("Broker", |(broker, _): &Row<'_>| broker_link(broker)).optional())
        .column(Column::number("Count", |(_, row): &Row<'_>| format::count(row.count)).sort_by(|(_, row)| row.count))
        .column(Column::number("Latest", |(_, row): &Row<'_>| ago(Duration::from_millis(row.age))));
    html! {
        @for (broker, error) in reports.failures() { (ui::unavailable(html! { "Quotas of " (broker.name) }, error)) }
        @if reports.successes().next().is_some() {
            (ui::card("Limits", limits.render(request)))
            (ui::card("Recently throttled", throttles.render(request)))
        }
    }
}

fn limit(key: &KeyReport) -> String {
    match key.value.parse::<u64>() {
        Ok(bytes) if key.name.ends_with("Bytes") => format!("{}/s", format::bytes(bytes)),
        Ok(requests) if key.name.ends_with("Requests") => format!("{}/s", format::count(requests)),
        Ok(topics) if key.name.ends_with("Topics") => format!("{}/min", format::count(topics)),
        _ => key.value.clone(),
    }
}

pub(super) fn ago(age: Duration) -> String {
    format::age(time::now().saturating_sub(time::millis(age)))
}

fn optional(text: Option<&str>) -> Html {
    text.map_or_else(ui::none, |text| html! { span.name { (excerpt(text)) } })
}

fn no_clients() -> Html {
    ui::empty(Icon::CLIENTS, "No clients to show", "Producers and consumers appear with their first heartbeat.")
}

const TABS: &[(&str, &str)] = &[("connections", "Connections"), ("versions", "Versions"), ("quotas", "Quotas")];
