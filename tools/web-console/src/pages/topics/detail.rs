//! One topic: its figures, newest messages, queues, consumer groups and settings.

use std::time::Duration;

use admin::access::Operation;
use admin::history::Series;
use admin::messages::{Order, PendingKind, Search};
use admin::snapshot::{Count, GroupState, QueueState, Snapshot};
use admin::topic_move::TopicMove;
use admin::topic_sizes::TotalSize;
use admin::topics::{QueueStats, TopicStats};
use admin::{Error, Partial, time};
use maud::{Html, html};

use super::settings;
use crate::pages::cluster;
use crate::pages::groups::{incomplete, unreported};
use crate::pages::messages::{self, list};
use crate::request::Request;
use crate::response::{Failure, Response};
use crate::sampler::Sample;
use crate::ui::{self, Column, Icon, Page, Table, Tabs, Tone, Url, chart, form, format};

pub(super) async fn page(request: &Request) -> Result<Response, Failure> {
    let (topic, admin) = (request.required("name")?, request.admin());
    let (sample, stats, oldest, scheduled, open) = tokio::join!(
        request.sample(),
        admin.topic_stats(topic),
        admin.oldest_store_time(topic),
        admin.count_pending(topic, PendingKind::Scheduled),
        admin.count_pending(topic, PendingKind::Open)
    );
    let sample = sample?;
    let stats = stats.map_err(|error| match error {
        // The name servers drop the route of a topic whose brokers are down.
        Error::NotFound(_) if !sample.snapshot.complete => Failure::unavailable(format!(
            "No running broker has the topic {topic}, but not every broker has reported. {}",
            unreported(&sample.snapshot)
        )),
        error => error.into(),
    })?;
    let permissions = request
        .permissions(&[Operation::PurgeTopic(topic), Operation::DeleteTopic(topic), Operation::Send(topic)])
        .await;
    let sizes = admin.topic_sizes(&sample.snapshot, Some(topic)).await;
    let size = sample.snapshot.topic(topic).and_then(|state| sizes.total_of(state, &sample.snapshot));
    let tabs = Tabs::new(request, Url::topic(topic), TABS);
    let is_tailing = tabs.selected == "messages" && request.get("tail").is_some();
    let content = match tabs.selected {
        "messages" => newest_messages(request, topic, is_tailing).await?,
        "queues" => queues(request, &sample, topic, &stats.value.queues),
        "groups" => groups(request, &sample, topic),
        _ => settings::tab(request, topic).await?,
    };
    let pending_figure = |label, kind: PendingKind, count| {
        let list = html! { a href=(messages::pending::url(topic).with("tab", kind.name())) { "Show the list" } };
        ui::stat(label, ui::sum(count + cluster::rest(&sample.snapshot)), list)
    };
    let body = html! {
        (incomplete(&sample.snapshot))
        @for (broker, error) in stats.brokers.failures() {
            (ui::unavailable(html! { "Queues on " (broker.name) }, error))
        }
        @for moving in sample.audit.moves.iter().filter(|moving| moving.topic == topic) { (move_notice(moving)) }
        div.stats {
            (figures(&sample, topic, &stats, &oldest))
            (size_figure(size.as_ref()))
            (pending_figure("Scheduled", PendingKind::Scheduled, scheduled))
            (pending_figure("Open transactions", PendingKind::Open, open))
        }
        (tabs)
        (content)
    };
    let delete = html! { (form::hidden("name", topic)) button.button type="submit" { "Delete…" } };
    let purge = html! { (form::hidden("name", topic)) button.button type="submit" { "Purge…" } };
    let actions = html! {
        @if permissions.allows(Operation::PurgeTopic(topic)) { (form::post(request, "/topic/purge", purge)) }
        @if permissions.allows(Operation::DeleteTopic(topic)) { (form::post(request, "/topic/delete", delete)) }
        @if permissions.allows(Operation::Send(topic)) {
            a.button.primary href=(Url::new("/topic/produce").with("name", topic)) { (Icon::SEND) "Produce" }
        }
    };
    let page = Page::new(topic, body).parent("Topics", Url::new("/topics")).actions(actions);
    Ok(match tabs.selected {
        _ if is_tailing => page.live_every(TAIL_INTERVAL),
        "queues" | "groups" => page.live(),
        _ => page,
    }
    .into())
}

fn move_notice(TopicMove { source, target, waiting_groups, .. }: &TopicMove) -> Html {
    let text = html! {
        "The topic moves from " (source) " to " (target) "."
        @for group in waiting_groups.keys() {
            " " (ui::link(Url::group(group), group)) " reads " (target) " only after it has finished " (source) "."
        }
    };
    ui::notice(Tone::Info, text)
}

/// The messages that a queue retains.
pub(super) fn retained(queue: &QueueStats) -> u64 {
    u64::try_from(queue.offsets.max_offset.saturating_sub(queue.offsets.min_offset.max(0))).unwrap_or(0)
}

/// The messages that a topic retains.
pub(super) fn total(stats: &Partial<TopicStats>, snapshot: &Snapshot) -> Count {
    let missing = stats.brokers.failures().map(|_| Count::Unknown).chain([cluster::rest(snapshot)]);
    stats.value.queues.iter().map(|queue| Count::Exact(retained(queue))).chain(missing).sum()
}

/// The unconsumed messages of a group in one topic.
pub(super) fn lag(group: &GroupState, topic: &str) -> Count {
    let missing = if group.lag.exact().is_some() { Count::Exact(0) } else { Count::Unknown };
    queues_in(group, topic).map(|queue| Count::Exact(queue.lag)).sum::<Count>() + missing
}

fn queues_in<'a>(group: &'a GroupState, topic: &'a str) -> impl Iterator<Item = &'a QueueState> {
    group.queues().filter(move |(other, _)| other.name == topic).map(|(_, queue)| queue)
}

fn figures(sample: &Sample, topic: &str, stats: &Partial<TopicStats>, oldest: &Result<Option<i64>, Error>) -> Html {
    let queues = &stats.value.queues;
    // The brokers' own rate is an average over a minute.
    let rate = sample.snapshot.topic(topic).and_then(|topic| topic.input_rate);
    let rate = rate.or((stats.is_complete() && sample.snapshot.complete).then_some(stats.value.put_rate));
    let newest = queues.iter().map(|queue| queue.offsets.last_update_timestamp).filter(|time| *time > 0).max();
    let (span, since) = match oldest {
        Ok(Some(oldest)) => {
            let span = Duration::from_secs(time::between(*oldest, time::now()).as_secs());
            (html! { (format::duration(span)) }, format!("since {}", format::time(*oldest)))
        }
        Ok(None) if sample.snapshot.complete => (ui::none(), "no messages".to_owned()),
        _ => (ui::unknown(), String::new()),
    };
    let (largest, total) = (queues.iter().map(retained).max().unwrap_or(0), total(stats, &sample.snapshot));
    let skew = total.exact().map(|total| match total {
        0 => ui::none(),
        _ => html! { (format!("{:.1}×", largest as f64 * queues.len() as f64 / total as f64)) },
    });
    let latest = newest.map(|time| format!("last message {}", format::age(time))).unwrap_or_default();
    let brokers = format::plural(stats.brokers.successes().count(), "broker");
    let brokers = if total.exact().is_some() { brokers } else { format!("{brokers} that responded") };
    html! {
        (ui::stat("Input", ui::or_unknown(rate.map(format::rate)), latest))
        (ui::stat("Messages", ui::sum(total), format!("in {} on {brokers}", format::plural(queues.len(), "queue"))))
        (ui::stat("Retained time span", span, since))
        (ui::stat("Queue skew", ui::or_unknown(skew), "largest queue over the average"))
    }
}

fn size_figure(size: Option<&TotalSize>) -> Html {
    let fullest = size.and_then(TotalSize::describe_quota_usage);
    let growth = size.map(|size| format!("grows by {}", size.describe_growth()));
    let notes = growth.into_iter().chain(fullest.map(|share| format!("{share} of its quota")));
    ui::stat("Size", ui::or_unknown(size.map(TotalSize::describe_bytes)), Vec::from_iter(notes).join(", "))
}

async fn newest_messages(request: &Request, topic: &str, is_tailing: bool) -> Result<Html, Failure> {
    let _permit = request.scan_permit()?;
    let page = match request.admin().search(&Search::new(topic, Order::NewestFirst), None).await {
        Ok(page) => page,
        Err(error) => return Ok(ui::unavailable("Messages", error)),
    };
    let tools = html! {
        @if is_tailing { (ui::badge(Tone::Good, "Live")) }
        a #tail .button.small href=(if is_tailing { Url::topic(topic) } else { Url::topic(topic).with("tail", "on") }) data-in-place {
            @if is_tailing { "Stop" } @else { "Live tail" }
        }
        a.button.small href=(messages::search_url(topic)) { (Icon::SEARCH) "Search" }
    };
    let empty = match page.failures.is_empty() {
        true => ui::empty(Icon::MESSAGES, "No messages", "Produce one, or start the live tail and wait."),
        false => ui::empty(Icon::WARNING, "Messages unknown", ""),
    };
    let table = list::table(&page.messages).empty(empty).render(request);
    Ok(html! { (list::failures(&page.failures)) (ui::card_with("Newest messages", tools, table)) })
}

fn queues(request: &Request, sample: &Sample, topic: &str, queues: &[QueueStats]) -> Html {
    let input = chart::Series { label: "Input", tone: Tone::Info, points: sample.series(Series::TopicInput(topic)) };
    let largest = queues.iter().map(retained).max().unwrap_or(0).max(1);
    let share = |queue: &&QueueStats| {
        let meter = ui::meter(Tone::Info, retained(queue) as f64 / largest as f64);
        html! { div.inline { (format::count(retained(queue))) (meter) } }
    };
    let last = |queue: &&QueueStats| match queue.offsets.last_update_timestamp {
        ..=0 => ui::none(),
        stored => {
            let url =
                messages::position_url(topic, &queue.queue.broker, queue.queue.queue_id, queue.offsets.max_offset - 1);
            html! { a href=(url) { (format::age(stored)) } }
        }
    };
    let table = Table::new(queues)
        .column(Column::text("Broker", |queue: &&QueueStats| queue.queue.broker.clone()))
        .column(Column::number("Queue", |queue: &&QueueStats| queue.queue.queue_id))
        .column(Column::number("Messages", share).sort_by(|queue| retained(queue)))
        .column(Column::number("Min offset", |queue: &&QueueStats| format::count(queue.offsets.min_offset)).optional())
        .column(Column::number("Max offset", |queue: &&QueueStats| format::count(queue.offsets.max_offset)).optional())
        .column(Column::number("Last message", last).sort_by(|queue| queue.offsets.last_update_timestamp));
    html! { (ui::card("Messages per second", chart::chart(&[input], format::compact_rate))) (table.render(request)) }
}

fn groups(request: &Request, sample: &Sample, topic: &str) -> Html {
    let age = |group: &&GroupState| {
        let ages: Option<Vec<_>> = queues_in(group, topic).map(|queue| queue.lag_time).collect();
        ages.filter(|_| group.lag.exact().is_some()).map(|ages| ages.into_iter().max().unwrap_or_default())
    };
    let rate = |group: &&GroupState| queues_in(group, topic).map(|queue| queue.output_rate).sum::<Option<f64>>();
    let members = |group: &&GroupState| ui::or_unknown(group.members.as_ref().map(Vec::len));
    let table = Table::new(sample.snapshot.groups.iter().filter(|group| group.consumes(topic)))
        .column(
            Column::text("Group", |group: &&GroupState| ui::link(Url::group(&group.name), &group.name))
                .sort_by_text(|group| &group.name),
        )
        .column(
            Column::number("Lag", |group: &&GroupState| ui::sum(lag(group, topic)))
                .sort_by(|group| lag(group, topic).lower_bound()),
        )
        .column(Column::number("Lag time", |group| ui::or_unknown(age(group).map(format::duration))).sort_by(age))
        .column(
            Column::number("Output", |group| ui::or_unknown(rate(group).map(|rate| format::rate(rate.abs()))))
                .optional(),
        )
        .column(Column::number("Members", members))
        .sorted_by("Lag time")
        .empty(match sample.snapshot.restricted {
            true => crate::pages::groups::no_visible_groups(),
            false => {
                ui::empty(Icon::GROUPS, "No consumer groups", "No group subscribes to this topic or has offsets in it.")
            }
        });
    table.render(request)
}

const TABS: &[(&str, &str)] =
    &[("messages", "Messages"), ("queues", "Queues"), ("groups", "Consumer groups"), ("settings", "Settings")];
const TAIL_INTERVAL: Duration = Duration::from_secs(1);
