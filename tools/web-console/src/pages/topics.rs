//! The list of topics.

mod create;
mod delete;
mod detail;
mod produce;
mod purge;
mod settings;

use std::collections::{BTreeMap, HashMap};

use admin::access::Operation;
use admin::history::Series;
use admin::snapshot::{Count, Snapshot, TopicKind, TopicState};
use admin::topic_sizes::{SizeReports, TotalSize};
use maud::{Html, html};
use remoting::body::topic::{PERM_READ, PERM_WRITE};

use crate::request::Request;
use crate::response::{Failure, Response};
use crate::routes::Route;
use crate::sampler::Sample;
use crate::ui::{self, Column, Icon, Page, Table, Tabs, Tone, Url, chart, format};

pub(crate) const ROUTES: &[Route] = &[
    Route::page("/topics", |request| Box::pin(list(request))),
    Route::page("/topic", |request| Box::pin(detail::page(request))),
    Route::page("/topics/create", |request| Box::pin(create::form(request))),
    Route::destructive("/topics/create", |it| Box::pin(create::preview(it)), |it| Box::pin(create::apply(it))),
    Route::destructive("/topic/edit", |it| Box::pin(settings::preview(it)), |it| Box::pin(settings::apply(it))),
    Route::destructive("/topic/purge", |it| Box::pin(purge::preview(it)), |it| Box::pin(purge::apply(it))),
    Route::destructive("/topic/delete", |it| Box::pin(delete::preview(it)), |it| Box::pin(delete::apply(it))),
    Route::page("/topic/produce", |request| Box::pin(produce::page(request))),
    Route::action("/topic/produce", |request| Box::pin(produce::send(request))),
];

async fn list(request: &Request) -> Result<Response, Failure> {
    let sample = request.sample().await?;
    let topics = &sample.snapshot.topics;
    let labels = TOPIC_KIND_TABS.map(|(_, label, kind)| {
        format!("{label} ({})", format::count(topics.iter().filter(|topic| topic.kind == kind).count()))
    });
    let tabs: Vec<_> = TOPIC_KIND_TABS.iter().zip(&labels).map(|((key, ..), label)| (*key, label.as_str())).collect();
    let tabs = Tabs::new(request, Url::new("/topics"), &tabs);
    let kind = TOPIC_KIND_TABS
        .iter()
        .find(|(key, ..)| *key == tabs.selected)
        .map_or(TopicKind::Application, |(.., kind)| *kind);
    let sizes = request.admin().topic_sizes(&sample.snapshot, None).await;
    let may_create = request.may(Operation::CreateTopic).await;
    let body = html! { (super::groups::incomplete(&sample.snapshot)) (tabs) (table(request, &sample, &sizes, kind)) };
    let create = html! { @if may_create { a.button.primary href="/topics/create" { "Create topic" } } };
    Ok(Page::new("Topics", body).actions(create).live().into())
}

fn table(request: &Request, sample: &Sample, sizes: &SizeReports, kind: TopicKind) -> Html {
    let topics = || sample.snapshot.topics.iter().filter(|topic| topic.kind == kind);
    let sizes: HashMap<_, _> =
        topics().filter_map(|it| Some((&it.name, sizes.total_of(it, &sample.snapshot)?))).collect();
    let size = |topic: &&TopicState| sizes.get(&topic.name);
    // A topic just below its quota rejects the messages that do not fit.
    let rejecting = sample.audit.topics_at_quota();
    let is_full = |topic: &&TopicState| size(topic).is_some_and(TotalSize::is_full) || rejecting.contains(&*topic.name);
    let groups = group_counts(&sample.snapshot);
    let groups = |topic: &&TopicState| groups.get(topic.name.as_str()).copied().unwrap_or(0);
    let name = |topic: &&TopicState| {
        let restricted = topic.brokers.iter().find(|part| part.perm & READ_WRITE != READ_WRITE);
        html! {
            div.inline {
                (ui::link(Url::topic(&topic.name), &topic.name))
                @if let Some(part) = restricted { (ui::badge(Tone::Neutral, permission(part.perm))) }
                @if is_full(topic) { (ui::badge(Tone::Critical, "Full")) }
            }
        }
    };
    let input = |topic: &&TopicState| {
        let trend = chart::sparkline(Tone::Info, &sample.series(Series::TopicInput(&topic.name)));
        html! { div.inline { (super::groups::rate(sample, topic.input_rate)) span.optional { (trend) } } }
    };
    let sum = |known: u64| ui::sum(Count::Exact(known) + super::cluster::rest(&sample.snapshot));
    let empty = match (kind, sample.snapshot.complete) {
        (_, false) => ui::empty(Icon::WARNING, "Topics unknown", "No broker has reported any."),
        _ if sample.snapshot.restricted => {
            ui::empty(Icon::TOPICS, "No topics that you may see", "Your user needs the permission Get on a topic.")
        }
        (TopicKind::Application, true) => ui::empty(Icon::TOPICS, "No topics yet", "Create one to send a message."),
        (_, true) => ui::empty(Icon::TOPICS, "No such topics", "Brokers create them when they are needed."),
    };
    Table::new(topics())
        .search("Search topics", |topic| &topic.name)
        .column(Column::text("Topic", name).sort_by_text(|topic| &topic.name))
        .column(Column::number("Input", input).sort_by(|topic| topic.input_rate.map(f64::to_bits)))
        .column(
            Column::number("Messages", |topic: &&TopicState| ui::sum(topic.messages))
                .sort_by(|topic| topic.messages.lower_bound()),
        )
        .column(
            Column::number("Size", |topic| ui::or_unknown(size(topic).map(TotalSize::describe_bytes)))
                .sort_by(|topic| size(topic).map(|size| size.bytes)),
        )
        .column(
            Column::number("Growth", |topic| ui::or_unknown(size(topic).map(TotalSize::describe_growth)))
                .sort_by(|topic| size(topic).map(|size| size.bytes_per_second))
                .optional(),
        )
        .column(
            Column::number("Queues", |topic: &&TopicState| sum(topic.queues()))
                .sort_by(|topic| topic.queues())
                .optional(),
        )
        .column(Column::number("Brokers", |topic: &&TopicState| sum(topic.brokers.len() as u64)).optional())
        .column(Column::number("Groups", groups).sort_by(groups).optional())
        .sorted_by("Topic")
        .empty(empty)
        .render(request)
}

/// The number of consumer groups of each topic that has any.
fn group_counts(snapshot: &Snapshot) -> HashMap<&str, usize> {
    let mut counts = HashMap::new();
    for topic in snapshot.groups.iter().flat_map(|group| &group.topics) {
        *counts.entry(topic.name.as_str()).or_default() += 1;
    }
    counts
}

fn permission(perm: i32) -> &'static str {
    match perm & READ_WRITE {
        READ_WRITE => "Read and write",
        PERM_READ => "Read only",
        PERM_WRITE => "Write only",
        _ => "No access",
    }
}

/// Reads the `name=value` lines of a text area.
pub(super) fn parse_pairs(text: &str) -> Result<BTreeMap<String, String>, Failure> {
    let pair = |line: &str| match line.split_once('=').map(|(name, value)| (name.trim(), value.trim())) {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(Failure::invalid(format!("“{line}” does not have the form name=value."))),
    };
    text.lines().filter(|line| !line.trim().is_empty()).map(pair).collect()
}

pub(super) const READ_WRITE: i32 = PERM_READ | PERM_WRITE;
/// The key and the label of each tab.
const TOPIC_KIND_TABS: [(&str, &str, TopicKind); 4] = [
    ("application", "Application", TopicKind::Application),
    ("retry", "Retry", TopicKind::Retry),
    ("dead-letter", "Dead letter", TopicKind::DeadLetter),
    ("system", "System", TopicKind::System),
];
