//! The list of consumer groups.

mod consumption;
mod create;
mod delete;
mod details;
mod queue_reset;
mod reset;
mod skip;

use std::collections::HashMap;

use admin::access::Operation;
use admin::diagnosis::{Finding, Subject};
use admin::history::Series;
use admin::snapshot::{Count, GroupState, Mode, Snapshot};
use maud::{Html, html};

use super::findings;
use crate::request::Request;
use crate::response::{Failure, Response};
use crate::routes::Route;
use crate::sampler::Sample;
use crate::ui::{self, Column, Icon, Page, Table, Tone, Url, chart, format};

pub(crate) const ROUTES: &[Route] = &[
    Route::page("/groups", |request| Box::pin(groups(request))),
    Route::page("/group", |request| Box::pin(details::group(request))),
    Route::page("/groups/create", |request| Box::pin(create::form(request))),
    Route::destructive("/groups/create", |it| Box::pin(create::preview(it)), |it| Box::pin(create::apply(it))),
    Route::page("/group/stack", |request| Box::pin(details::stack(request))),
    Route::destructive("/group/reset", |it| Box::pin(reset::preview(it)), |it| Box::pin(reset::apply(it))),
    Route::destructive("/group/reset-queue", |it| Box::pin(queue_reset::preview(it)), |it| Box::pin(reset::apply(it))),
    Route::page("/group/skip", |request| Box::pin(skip::page(request))),
    Route::destructive("/group/skip", |it| Box::pin(skip::preview(it)), |it| Box::pin(skip::apply(it))),
    Route::destructive(
        "/group/consumption",
        |it| Box::pin(consumption::preview(it)),
        |it| Box::pin(consumption::apply(it)),
    ),
    Route::destructive("/group/delete", |it| Box::pin(delete::preview(it)), |it| Box::pin(delete::apply(it))),
];

/// A sparkline shows the last five minutes.
const SPARKLINE_POINTS: usize = 60;
/// A lag of a few messages is no peak.
const SPARKLINE_MIN_TOP: f64 = 100.0;

async fn groups(request: &Request) -> Result<Response, Failure> {
    let sample = request.sample().await?;
    let may_create = request.may(Operation::CreateGroup).await;
    let mut main_causes = HashMap::new();
    for finding in &sample.findings {
        if let Subject::Group { name } = &finding.subject {
            main_causes.entry(name.as_str()).or_insert(finding);
        }
    }
    let cause = |group: &GroupState| main_causes.get(group.name.as_str()).copied();
    let diagnosis = |group: &&GroupState| {
        html! {
            (status(&sample, group, cause(group)))
            @if let Some(finding) = cause(group) { p.summary.optional { (finding.summary) } }
        }
    };
    let members = |group: &&GroupState| group.members.as_ref().map(Vec::len);
    let table = Table::new(&sample.snapshot.groups)
        .search("Search groups", |group| &group.name)
        .column(
            Column::text("Group", |group: &&GroupState| ui::link(Url::group(&group.name), &group.name))
                .sort_by_text(|group| &group.name),
        )
        .column(
            Column::text("Diagnosis", diagnosis).sort_by(|group| std::cmp::Reverse(cause(group).map(|it| it.severity))),
        )
        .column(
            Column::number("Lag time", |group: &&GroupState| lag_time(group))
                .sort_by(|group| (group.lag != Count::Exact(0), group.lag_time)),
        )
        .column(
            Column::number("Lag", |group: &&GroupState| lag_with_trend(&sample, group))
                .sort_by(|group| group.lag.lower_bound()),
        )
        .column(Column::number("Members", |group| ui::or_unknown(members(group))).sort_by(members).optional())
        .column(
            Column::number("Retries", |group: &&GroupState| ui::sum(group.retries))
                .sort_by(|group| group.retries.lower_bound())
                .optional(),
        )
        .column(
            Column::number("Dead letters", |group: &&GroupState| dead_letters(group))
                .sort_by(|group| group.dead_letters.lower_bound())
                .optional(),
        )
        .sorted_by("Lag time")
        .empty(no_groups(&sample.snapshot))
        .render(request);
    let body = html! { (incomplete(&sample.snapshot)) (findings::audit_notice(&sample)) (table) };
    let subtitle = "Lag time is the age of a group's oldest unconsumed message.";
    let create = html! { @if may_create { a.button.primary href="/groups/create" { "Create group" } } };
    Ok(Page::new("Consumer groups", body).subtitle(subtitle).actions(create).live().into())
}

/// Warns if a broker has not reported its topics and groups.
pub(super) fn incomplete(snapshot: &Snapshot) -> Html {
    html! {
        @if !snapshot.complete {
            (ui::notice(Tone::Warning, html! {
                "Not every broker has reported, so this page may be incomplete. " (unreported(snapshot)) " "
                a href="/brokers" { "See the brokers." }
            }))
        }
    }
}

/// Returns a sentence that names the replica groups whose topics and groups are unknown.
pub(super) fn unreported(snapshot: &Snapshot) -> String {
    match snapshot.unreported.is_empty() {
        true => "No broker is known.".to_owned(),
        false => format!("The contents of {} are unknown.", snapshot.unreported.join(", ")),
    }
}

/// The main cause of a group's lag, or that it has none.
fn status(sample: &Sample, group: &GroupState, cause: Option<&Finding>) -> Html {
    match cause {
        Some(finding) => findings::badge(finding),
        None if sample.is_auditing() => ui::unknown(),
        None if group.mode == Mode::Broadcast => ui::badge(Tone::Neutral, "Broadcasting"),
        None if group.lag.exact().is_none() => ui::unknown(),
        None if group.members.as_ref().is_some_and(Vec::is_empty) => ui::badge(Tone::Neutral, "Offline"),
        None => ui::badge(Tone::Good, "Keeps up"),
    }
}

/// Stands for an empty list from which brokers may have left groups out.
pub(super) fn no_visible_groups() -> Html {
    ui::empty(Icon::GROUPS, "No consumer groups that you may see", "Your user needs the permission Get on a group.")
}

pub(super) fn no_groups(snapshot: &Snapshot) -> Html {
    match snapshot.complete && !snapshot.brokers.is_empty() {
        true if snapshot.restricted => no_visible_groups(),
        true => ui::empty(Icon::GROUPS, "No consumer groups", "A group appears when its first consumer connects."),
        false => ui::empty(Icon::WARNING, "Consumer groups are unknown", "Not every broker has reported."),
    }
}

/// A rate, which needs two samples.
pub(super) fn rate(sample: &Sample, rate: Option<f64>) -> Html {
    match rate {
        None if sample.is_measuring && sample.snapshot.complete => html! { span.muted { "measuring" } },
        rate => ui::or_unknown(rate.map(format::rate)),
    }
}

pub(super) fn lag_time(group: &GroupState) -> Html {
    let prefix = if group.lag.exact().is_some() { "" } else { "≥ " };
    let time = group.lag_time.filter(|_| group.lag != Count::Unknown);
    ui::or_unknown(time.map(|time| format!("{prefix}{}", format::duration(time))))
}

pub(super) fn lag_with_trend(sample: &Sample, group: &GroupState) -> Html {
    let points = sample.series(Series::GroupLag(&group.name));
    let recent = &points[points.len().saturating_sub(SPARKLINE_POINTS)..];
    html! { div.inline { (ui::sum(group.lag)) (chart::sparkline_up_to(Tone::Info, recent, SPARKLINE_MIN_TOP)) } }
}

fn dead_letters(group: &GroupState) -> Html {
    match group.dead_letters.lower_bound() {
        0 => ui::sum(group.dead_letters),
        _ => html! { a href=(Url::new("/dead-letters").with("group", &group.name)) { (group.dead_letters) } },
    }
}
