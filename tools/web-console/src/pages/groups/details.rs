//! One consumer group: why it lags, its rates, queues and members, and the stack of a member.

use std::time::Duration;

use admin::access::{Operation, Permissions};
use admin::clients::Stack;
use admin::diagnosis::{BlockingMessage, Cause, Finding, Subject};
use admin::history::Series;
use admin::snapshot::{Count, GroupDetails, GroupState, Mode, QueueDetails};
use maud::{Html, html};
use remoting::body::diagnostics::MemberReport;

use super::{consumption, dead_letters, incomplete, lag_time, queue_reset, rate, reset, skip, status, unreported};
use crate::pages::{findings, messages};
use crate::request::Request;
use crate::response::{Failure, Response};
use crate::sampler::Sample;
use crate::ui::{self, Column, Icon, Page, Table, Tabs, Tone, Url, chart, form, format};

const TABS: &[(&str, &str)] =
    &[("queues", "Queues"), ("members", "Members"), ("consumption", "Settings"), ("reset", "Reset offsets")];

pub(super) async fn group(request: &Request) -> Result<Response, Failure> {
    let (name, sample) = (request.required("name")?, request.sample().await?);
    let group = find(&sample, name)?;
    let tabs = Tabs::new(request, Url::group(name), TABS);
    let is_own = |finding: &&Finding| matches!(&finding.subject, Subject::Group { name: other } if other == name);
    let own: Vec<_> = sample.findings.iter().filter(is_own).collect();
    let mut operations = vec![Operation::DeleteGroup(name)];
    for topic in group.topics.iter().map(|topic| topic.name.as_str()) {
        operations.extend([Operation::Reset { group: name, topic }, Operation::Skip { group: name, topic }]);
    }
    let permissions = request.permissions(&operations).await;
    let tab = match tabs.selected {
        "members" => members(request, group),
        "consumption" => consumption::tab(request, name).await?,
        "reset" if request.get("queue").is_some() => queue_reset::form(request, name).await?,
        "reset" => reset::form(request, group).await,
        _ => queues(request, name, &request.admin().group_details(&sample.snapshot, group).await, &permissions),
    };
    let lag = chart::Series { label: "Messages", tone: Tone::Info, points: sample.series(Series::GroupLag(name)) };
    let [input, output] = [Series::GroupInput(name), Series::GroupOutput(name)].map(|series| sample.series(series));
    let body = html! {
        (incomplete(&sample.snapshot))
        (findings::audit_notice(&sample))
        @for finding in &own {
            (findings::explain(request, finding, blocking_messages(name, &finding.blocking_messages, &permissions)))
        }
        (tiles(&sample, group, &own))
        div.columns {
            (ui::card("Lag", chart::chart(&[lag], format::compact)))
            (ui::card("Throughput", chart::throughput(input, output)))
        }
        (tabs)
        (tab)
    };
    let delete = html! { (form::hidden("name", name)) button.button type="submit" { "Delete group…" } };
    let page = Page::new(name, body).parent("Consumer groups", Url::new("/groups"));
    let page = page.badges(status(&sample, group, own.first().copied())).subtitle(subtitle(group));
    let page = page.actions(html! {
        @if permissions.allows(Operation::DeleteGroup(name)) { (form::post(request, "/group/delete", delete)) }
    });
    // A refresh would change the values with which the form compares the user's input.
    Ok(if tabs.selected == "consumption" { page } else { page.live() }.into())
}

pub(super) fn find<'a>(sample: &'a Sample, name: &str) -> Result<&'a GroupState, Failure> {
    let snapshot = &sample.snapshot;
    snapshot.group(name).ok_or_else(|| match (snapshot.complete, snapshot.restricted) {
        (false, _) => Failure::unavailable(format!(
            "The group {name} is unknown: not every broker has reported. {}",
            unreported(snapshot)
        )),
        (true, true) => Failure::not_found(format!("The group {name} does not exist, or you may not see it.")),
        (true, false) => Failure::not_found(format!("The group {name} does not exist.")),
    })
}

fn subtitle(group: &GroupState) -> Html {
    const MAX_TOPICS: usize = 5;
    let topics: Vec<_> = group.topics.iter().filter(|topic| !topic.is_retry()).collect();
    html! {
        (match group.mode { Mode::Pull => "Pulls", Mode::Pop => "Shares the queues of", Mode::Broadcast => "Broadcasts" })
        @if topics.is_empty() { " no topic" }
        @for (position, topic) in topics.iter().take(MAX_TOPICS).enumerate() {
            (if position == 0 { " " } else { ", " }) (ui::link(Url::topic(&topic.name), &topic.name))
        }
        @if topics.len() > MAX_TOPICS { " and " (topics.len() - MAX_TOPICS) " more" }
        @if let Some(members) = &group.members { " · " (format::plural(members.len(), "member")) }
    }
}

/// Links to the oldest message of each stuck queue, and to its skip if the finding advises that.
fn blocking_messages(group: &str, blocking: &[BlockingMessage], permissions: &Permissions) -> Html {
    html! {
        @for BlockingMessage { topic, broker, queue_id, offset, skip } in blocking {
            div.blocking {
                p { span.name { (topic) } " · " (broker) " · queue " (queue_id) " · offset " (format::count(*offset)) }
                a.button.small href=(messages::position_url(topic, broker, *queue_id, offset.cast_signed())) { "Show message" }
                @if let Some(skip) = skip.as_ref().filter(|_| permissions.allows(Operation::Skip { group, topic })) {
                    (skip::link(skip))
                }
            }
        }
    }
}

fn tiles(sample: &Sample, group: &GroupState, findings: &[&Finding]) -> Html {
    let is_stuck = findings.iter().any(|it| it.cause == Cause::StuckQueue && !it.blocking_messages.is_empty());
    let (catch_up, why) = match (group.lag, group.catch_up_time, group.input_rate.and(group.output_rate)) {
        (Count::Exact(0), ..) => (ui::none(), "no messages wait"),
        _ if is_stuck => (html! { "never" }, "while a queue is stuck"),
        (_, Some(time), _) => (html! { (format::duration(time)) }, "at these rates"),
        (Count::Exact(_), None, Some(_)) => (html! { "never" }, "at these rates"),
        _ => (rate(sample, None), ""),
    };
    html! {
        div.stats {
            (ui::stat("Lag", ui::sum(group.lag), html! {
                "messages" @if group.retries.lower_bound() > 0 { ", " (group.retries) " of them retries" }
            }))
            (ui::stat("Lag time", lag_time(group), "oldest message"))
            (ui::stat("In", rate(sample, group.input_rate), "into its topics"))
            (ui::stat("Out", rate(sample, group.output_rate), "consumed"))
            (ui::stat("Catch-up time", catch_up, why))
            (ui::stat("Dead letters", dead_letters(group), "retained"))
        }
    }
}

fn queues(request: &Request, group: &str, details: &GroupDetails, permissions: &Permissions) -> Html {
    type Row<'a> = &'a QueueDetails;
    let largest = details.queues.iter().map(|queue| queue.state.lag).max().unwrap_or_default().max(1);
    let name = |queue: &Row| {
        let id = if queue.state.queue_id < 0 { "lite topics".to_owned() } else { queue.state.queue_id.to_string() };
        html! {
            (ui::link(Url::topic(&queue.topic), &queue.topic))
            p.summary { (queue.state.broker) " · " span.nowrap { "queue " (id) } }
        }
    };
    let owners = |queue: &Row| match (queue.owners.as_slice(), details.unknown_members.is_empty()) {
        ([], true) => html! { span.muted { "none" } },
        ([], false) => ui::unknown(),
        ([owner], _) => html! { a.mono href=(stack_url(group, owner)) title="Show its stack" { (owner) } },
        (owners, _) => html! { span title=(owners.join("\n")) { (format::plural(owners.len(), "member")) } },
    };
    let lag = |queue: &Row| {
        let share = queue.state.lag as f64 / largest as f64;
        html! { div.inline { (format::count(queue.state.lag)) (ui::meter(Tone::Info, share)) } }
    };
    let reset = |queue: &Row| {
        let may_reset =
            queue.state.queue_id >= 0 && permissions.allows(Operation::Reset { group, topic: &queue.topic });
        html! { @if may_reset { (queue_reset::link(group, queue)) } }
    };
    Table::new(&details.queues)
        .search("Search topics", |queue| &queue.topic)
        .column(Column::text("Queue", name).sort_by_text(|queue| &queue.topic))
        .column(Column::number("Lag", lag).sort_by(|queue| queue.state.lag))
        .column(Column::text("Owner", owners).sort_by(|queue| queue.owners.first().cloned()))
        .column(Column::number("Consumer offset", |queue: &Row| format::count(queue.state.consumer_offset)).optional())
        .column(Column::number("End offset", |queue: &Row| format::count(queue.state.max_offset)).optional())
        .column(Column::number("Oldest unconsumed", |queue: &Row| oldest(queue)).sort_by(|queue| queue.state.lag_time))
        .column(Column::number("Offset", reset))
        .sorted_by("Lag")
        .empty(ui::empty(Icon::TOPICS, "No queues", "The group has no offsets on the brokers that have reported."))
        .render(request)
}

/// The age of a queue's oldest unconsumed message, as a link to it.
fn oldest(queue: &QueueDetails) -> Html {
    let state = &queue.state;
    let age = ui::or_unknown(state.lag_time.map(format::duration));
    match state.oldest_offset.filter(|_| state.queue_id >= 0) {
        _ if state.lag == 0 => ui::none(),
        None => age,
        Some(offset) => {
            let url = Url::new("/message").with("topic", &queue.topic).with("broker", &state.broker);
            let title = queue.oldest_timestamp.map(format::time);
            html! { a href=(url.with("queue", state.queue_id).with("offset", offset)) title=[title] { (age) } }
        }
    }
}

fn members(request: &Request, group: &GroupState) -> Html {
    type Row<'a> = &'a MemberReport;
    let Some(members) = &group.members else { return ui::unavailable("Members", "No broker has reported them.") };
    let client = |member: &Row| match member.grpc {
        true => format!("{} (gRPC)", member.language),
        false => format!("{} {}", member.language, admin::clients::version_name(member.version)),
    };
    let subscriptions =
        |member: &Row| member.subscriptions.as_ref().map_or_else(ui::none, |it| html! { span.mono { (it.text) } });
    let heartbeat = |member: &Row| {
        ui::or_unknown(member.heartbeat_age.map(|age| format!("{} ago", format::duration(Duration::from_millis(age)))))
    };
    let stack = |member: &Row| {
        html! { @if !member.grpc { a.button.small href=(stack_url(&group.name, &member.client_id)) { "Stack" } } }
    };
    Table::new(members)
        .search("Search client ids", |member| &member.client_id)
        .column(
            Column::text("Client id", |member: &Row| html! { span.mono { (member.client_id) } })
                .sort_by_text(|it| &it.client_id),
        )
        .column(
            Column::text("Address", |member: &Row| member.address.clone()).sort_by_text(|it| &it.address).optional(),
        )
        .column(Column::text("Client", client).optional())
        .column(Column::text("Subscriptions", subscriptions))
        .column(Column::number("Heartbeat", heartbeat).optional())
        .column(Column::number("Threads", stack))
        .sorted_by("Client id")
        .empty(ui::empty(Icon::CLIENTS, "No members", "No consumer of this group is connected."))
        .render(request)
}

fn stack_url(group: &str, client: &str) -> Url {
    Url::new("/group/stack").with("name", group).with("client", client)
}

pub(super) async fn stack(request: &Request) -> Result<Response, Failure> {
    let (group, client) = (request.required("name")?, request.required("client")?);
    let _permit = request.scan_permit()?;
    let info = request.admin().running_info(group, client, Stack::Include).await?;
    let command = request.mqadmin("consumerStatus").option("-g", group).option("-i", client).flag("-s");
    let threads = match info.stack.as_deref().filter(|stack| !stack.trim().is_empty()) {
        Some(stack) => html! { pre.code tabindex="0" { (stack.trim_start_matches('\n')) } },
        None => ui::empty(Icon::INFO, "No stack", "This client does not report its threads."),
    };
    let settings =
        ui::facts(info.properties.iter().map(|(name, value)| (name.as_str(), html! { span.mono { (value) } })));
    let body = html! {
        (ui::card("Threads", threads))
        details.panel { summary { "Settings" } (settings) }
        (ui::command(command))
    };
    let page = Page::new(client, body).parent("Consumer groups", Url::new("/groups"));
    Ok(page.parent(group, Url::group(group).with("tab", "members")).into())
}
