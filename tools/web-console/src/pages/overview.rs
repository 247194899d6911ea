//! The start page: problems first, then throughput, lag and disks.

use std::cmp::Reverse;

use admin::access::Operation;
use admin::diagnosis::{Finding, Severity};
use admin::history::Series;
use admin::producer::NewMessage;
use admin::snapshot::{Count, GroupState, Snapshot, TopicKind};
use maud::{Html, html};

use super::{brokers, findings, groups};
use crate::action::Done;
use crate::request::Request;
use crate::response::{Failure, Response};
use crate::routes::Route;
use crate::sampler::Sample;
use crate::ui::{self, Column, Icon, Page, Table, Tone, Url, chart, form, format};

pub(crate) const ROUTES: &[Route] = &[
    Route::page("/", |request| Box::pin(overview(request))),
    Route::page("/problems", |request| Box::pin(problems(request))),
    Route::action("/test-message", |request| Box::pin(send_test_message(request))),
];

const MAX_PROBLEMS: usize = 15;
const MAX_GROUPS: usize = 5;
/// The topic of RocketMQ's examples.
const TEST_TOPIC: &str = "TopicTest";
const TEST_BODY: &str = "hello";

async fn overview(request: &Request) -> Result<Response, Failure> {
    let sample = request.sample().await?;
    let snapshot = &sample.snapshot;
    let topics = snapshot.topics.iter().filter(|topic| topic.kind == TopicKind::Application).count();
    let has_all = snapshot.complete && !snapshot.brokers.is_empty();
    let is_new = has_all && topics == 0 && !snapshot.restricted && request.may(Operation::Send(TEST_TOPIC)).await;
    let [input, output] = [Series::ClusterInput, Series::ClusterOutput].map(|series| sample.series(series));
    let body = html! {
        (findings::audit_notice(&sample))
        (problem_list(&sample))
        @if is_new { (first_steps(request)) }
        (tiles(&sample))
        div.columns {
            (ui::card("Throughput", chart::throughput(input, output)))
            (ui::card_with("Consumer lag", html! { a href="/groups" { "All groups" } }, worst_groups(request, &sample)))
        }
    };
    let counts = [format::plural(topics, "topic"), format::plural(snapshot.groups.len(), "consumer group")].join(", ");
    let subtitle = match (has_all, snapshot.restricted) {
        (false, _) => "Some topics and consumer groups are unknown".to_owned(),
        (true, true) => format!("{counts} that you may see"),
        (true, false) => counts,
    };
    Ok(Page::new("Overview", body).subtitle(subtitle).live().into())
}

fn problem_list(sample: &Sample) -> Html {
    let all = &sample.findings;
    let problems = all.iter().filter(|finding| finding.severity > Severity::Info).count();
    let notes = all.len() - problems;
    let mut shown = findings::fold(all);
    shown.truncate(MAX_PROBLEMS);
    let more = html! { @if shown.len() < all.len() { a href="/problems" { "Show all " (format::count(all.len())) } } };
    html! {
        @if problems == 0 && !sample.is_auditing() {
            (ui::notice(Tone::Good, html! {
                strong { "No problems. " } "No broker and no consumer group needs attention."
            }))
        }
        @if !all.is_empty() {
            @let title = match (problems, notes) {
                (0, _) => "Notes".to_owned(),
                (_, 0) => format::plural(problems, "problem"),
                _ => format!("{} and {}", format::plural(problems, "problem"), format::plural(notes, "note")),
            };
            (ui::card_with(title, more, findings::links(&shown)))
        }
    }
}

fn first_steps(request: &Request) -> Html {
    let button = form::submit(html! { (Icon::SEND) "Send a test message" });
    let body = html! {
        p { "Send a message to " code { (TEST_TOPIC) } " from here, or from a terminal." }
        (form::post(request, "/test-message", button))
        (ui::command(test_command(request)))
    };
    html! { div.card { (ui::empty(Icon::MESSAGES, "No topics yet", body)) } }
}

fn tiles(sample: &Sample) -> Html {
    let snapshot = &sample.snapshot;
    let reachable = snapshot.brokers.iter().filter(|broker| broker.unreachable.is_none()).count();
    let is_whole = reachable == snapshot.brokers.len() && reachable > 0;
    html! {
        div.stats {
            (ui::stat("Messages in", groups::rate(sample, snapshot.input_rate), "into all topics"))
            (ui::stat("Messages out", groups::rate(sample, snapshot.output_rate), "consumed by all groups"))
            (worst_lag(snapshot))
            (brokers::disk_tile(snapshot.brokers.iter()))
            (ui::stat_with(
                if is_whole { Tone::Neutral } else { Tone::Critical },
                "Brokers",
                format!("{reachable} of {}", snapshot.brokers.len()),
                html! { a href="/brokers" { "responding" } @if !snapshot.knows_all_brokers { ", of those seen" } },
            ))
        }
    }
}

fn worst_lag(snapshot: &Snapshot) -> Html {
    let is_known = snapshot.complete && snapshot.groups.iter().all(|group| group.lag.exact().is_some());
    let lagging = snapshot.groups.iter().filter(|group| group.lag.lower_bound() > 0);
    match lagging.max_by_key(|group| group.lag_time) {
        Some(group) => {
            let time =
                group.lag_time.map(|time| format!("{}{}", if is_known { "" } else { "≥ " }, format::duration(time)));
            ui::stat("Worst lag", ui::or_unknown(time), ui::link(Url::group(&group.name), &group.name))
        }
        None if is_known => ui::stat("Worst lag", "0 s", "no messages wait"),
        None => ui::stat("Worst lag", ui::unknown(), "not every broker has reported"),
    }
}

fn worst_groups(request: &Request, sample: &Sample) -> Html {
    let mut worst: Vec<_> = sample.snapshot.groups.iter().collect();
    worst.sort_by_key(|group| Reverse((group.lag != Count::Exact(0), group.lag_time, group.lag.lower_bound())));
    Table::new(worst.into_iter().take(MAX_GROUPS))
        .column(Column::text("Group", |group: &&GroupState| ui::link(Url::group(&group.name), &group.name)))
        .column(Column::number("Lag", |group: &&GroupState| groups::lag_with_trend(sample, group)))
        .column(Column::number("Lag time", |group: &&GroupState| groups::lag_time(group)))
        .empty(groups::no_groups(&sample.snapshot))
        .render(request)
}

async fn problems(request: &Request) -> Result<Response, Failure> {
    let sample = request.sample().await?;
    let rows =
        sample.findings.iter().map(|finding| (format!("{} {}", finding.cause.title(), finding.subject), finding));
    let table = Table::new(rows)
        .search("Search problems, groups and brokers", |(text, _)| text)
        .column(
            Column::text("Problem", |(_, finding): &(String, &Finding)| findings::badge(finding))
                .sort_by(|row| row.1.cause),
        )
        .column(Column::text("Of", |(_, finding): &(String, &Finding)| {
            ui::link(findings::url(finding), &finding.subject.to_string())
        }))
        .column(Column::text("Summary", |(_, finding): &(String, &Finding)| finding.summary.clone()))
        .empty(ui::empty(Icon::CHECK, "No problems", ""))
        .render(request);
    let body = html! {
        (findings::audit_notice(&sample))
        @if !sample.is_auditing() || !sample.findings.is_empty() { (table) }
    };
    Ok(Page::new("Problems", body).parent("Overview", Url::new("/")).live().into())
}

async fn send_test_message(request: &Request) -> Result<Done, Failure> {
    let sent = request.admin().send(TEST_TOPIC, &NewMessage::new(TEST_BODY)).await?;
    let message = html! { "Sent a message to " (ui::link(Url::topic(TEST_TOPIC), TEST_TOPIC)) "." };
    let done = Done::new(message, Url::new("/")).command(test_command(request));
    Ok(if sent.is_confirmed() { done } else { done.partial() })
}

fn test_command(request: &Request) -> admin::CommandLine {
    request.mqadmin("sendMessage").option("-t", TEST_TOPIC).option("-p", TEST_BODY)
}
