//! The settings on which masters disagree.

use std::collections::BTreeSet;

use admin::audit::Disagreement;
use maud::{Html, html};

use crate::pages::{findings, groups};
use crate::request::Request;
use crate::response::{Failure, Response};
use crate::sampler::Sample;
use crate::ui::{self, Column, Icon, Page, Table, Tone, Url, format};

/// A link to the page, if there is anything to compare.
pub(super) fn summary(sample: &Sample) -> Html {
    let masters = sample.snapshot.brokers.iter().filter(|broker| broker.is_master()).count();
    let text = match sample.audit.disagreements.len() {
        0 => "The masters agree on all topics, groups, modes, bans, users and ACLs.".to_owned(),
        count => format!("The masters disagree on {}.", format::plural(count as u64, "setting")),
    };
    html! {
        @if masters > 1 && sample.audit.has_all_records && !sample.is_auditing() {
            (ui::card("Metadata", html! { p { (text) " " (ui::link(Url::new("/brokers/differences"), "Compare the brokers")) } }))
        }
    }
}

pub(super) async fn page(request: &Request) -> Result<Response, Failure> {
    type Row<'a> = &'a Disagreement;
    let sample = request.sample().await?;
    let record = |row: &Row<'_>| match (row.record.group(), row.record.topic()) {
        (Some(group), _) => ui::link(Url::group(group), &row.record.to_string()),
        (None, Some(topic)) => ui::link(Url::topic(topic).with("tab", "settings"), &row.record.to_string()),
        (None, None) => html! { (row.record) },
    };
    let values = |row: &Row<'_>| {
        let distinct: BTreeSet<_> = row.values.values().collect();
        let brokers =
            |value| Vec::from_iter(row.values.iter().filter(|(_, it)| *it == value).map(|(name, _)| name.as_str()));
        html! { @for value in distinct { div { span.mono { (value) } span.muted { " on " (brokers(value).join(", ")) } } } }
    };
    let table = Table::new(&sample.audit.disagreements)
        .search("Search records", |row| &row.record.name)
        .column(Column::text("Record", record))
        .column(Column::text("Setting", |row: &Row<'_>| {
            row.setting.as_ref().map_or_else(ui::none, |it| html! { span.mono { (it) } })
        }))
        .column(Column::text("Values", values))
        .empty(ui::empty(
            Icon::BROKERS,
            if sample.audit.has_all_records { "No differences" } else { "Differences are unknown" },
            "Topics and groups may be on some brokers only, with their own numbers of queues.",
        ));
    let body = html! {
        (groups::incomplete(&sample.snapshot))
        (findings::audit_notice(&sample))
        @if !sample.is_auditing() {
            @if sample.snapshot.complete && !sample.audit.has_all_records {
                (ui::notice(Tone::Warning, "Some metadata is not compared: a master does not report it, or you may not list it."))
            }
            (table.render(request))
        }
    };
    Ok(Page::new("Differences between brokers", body).parent("Brokers", Url::new("/brokers")).live().into())
}
