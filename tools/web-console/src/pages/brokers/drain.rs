//! The progress of a drain.

use admin::diagnosis::units;
use admin::drain::{DrainStatus, Pending, State};
use admin::snapshot::BrokerState;
use admin::time;
use maud::{Html, html};

use crate::request::Request;
use crate::sampler::Sample;
use crate::ui::{self, Column, Table, Tone, Url, format};

fn status<'a>(sample: &'a Sample, broker: &BrokerState) -> Option<&'a DrainStatus> {
    sample.audit.drains.iter().find(|status| status.broker.name == broker.name)
}

/// Nothing unless the broker's replica group is draining.
pub(super) fn badge(sample: &Sample, broker: &BrokerState) -> Html {
    let label = status(sample, broker).map(|status| if status.is_drained() { "Drained" } else { "Draining" });
    html! { @if let Some(label) = label { " " (ui::badge(Tone::Info, label)) } }
}

/// What the broker's replica group still holds, if it is draining.
pub(super) fn progress(request: &Request, sample: &Sample, broker: &BrokerState) -> Html {
    let Some(status) = status(sample, broker) else { return html! {} };
    let now = sample.snapshot.timestamp;
    let age = format::duration(time::between(status.draining_since.unwrap_or(now), now));
    let group = |row: &&Pending| {
        let url = |group| if row.state == State::DeadLetter { Url::new("/dead-letters") } else { Url::group(group) };
        row.group.as_deref().map_or_else(ui::none, |group| ui::link(url(group), group))
    };
    let topic = |row: &&Pending| row.topic.as_ref().map_or_else(ui::none, |topic| ui::link(Url::topic(topic), topic));
    let table = Table::new(&status.pending)
        .prefix("drain-")
        .column(Column::text("State", |row: &&Pending| row.state.to_string()))
        .column(Column::text("Group", group))
        .column(Column::text("Topic", topic))
        .column(Column::number("Messages", |row: &&Pending| units::number(row.messages)).sort_by(|row| row.messages));
    let body = html! {
        @if status.is_drained() {
            (ui::notice(Tone::Good, "It is drained, and can be stopped."))
        } @else {
            (ui::notice(
                Tone::Info,
                html! { "It has been draining for " (age) ", and still holds " (format::plural(status.messages(), "message")) "." },
            ))
            @if !status.pending.is_empty() { (table.render(request)) }
            @for topic in &status.unconsumed_topics {
                p { "No group consumes the messages of the topic " (ui::link(Url::topic(topic), topic)) "." }
            }
        }
        (ui::command(request.mqadmin("drain").option("-b", &broker.name).flag("--status").to_string()))
    };
    ui::card("Drain", body)
}
