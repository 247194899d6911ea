//! Shows the trace of a message as a timeline.

use admin::messages::Found;
use admin::trace::{TraceEvent, TraceKind, lacks_result};
use admin::{Error, time};
use maud::{Html, html};

use super::list;
use crate::ui::{self, Tone};

pub(super) fn render(trace: Result<Found<TraceEvent>, Error>) -> Html {
    let (events, failures) = match trace {
        Ok(Found { items, failures, .. }) => (items, failures),
        Err(Error::NotFound(_)) => Default::default(),
        Err(error) => (Vec::new(), vec![error]),
    };
    html! {
        @for error in &failures { (ui::unavailable("Trace", error)) }
        @if !events.is_empty() {
            ol.timeline { @for event in &events { (entry(event, &events)) } }
        } @else if failures.is_empty() {
            p.muted {
                "No trace. gRPC clients need the topic attribute " code { "trace.enabled=true" } ". Remoting clients need "
                code { "traceTopicEnable=true" } " on a broker, and their own tracing."
            }
        }
    }
}

fn entry(event: &TraceEvent, events: &[TraceEvent]) -> Html {
    let (tone, what) = match (event.kind, event.success) {
        (TraceKind::Sent, true) => (Tone::Good, "Sent"),
        (TraceKind::Sent, false) => (Tone::Critical, "Send failed"),
        (TraceKind::Received, _) if lacks_result(event, events) => (Tone::Warning, "Received, with no result"),
        (TraceKind::Received, _) => (Tone::Info, "Received"),
        (TraceKind::Consumed, true) => (Tone::Good, "Consumed"),
        (TraceKind::Consumed, false) => (Tone::Critical, "Consumption failed"),
        (TraceKind::TransactionEnded, _) => (Tone::Info, "Transaction ended"),
        (TraceKind::Recalled, _) => (Tone::Warning, "Recalled"),
    };
    html! {
        li.(tone.class()) {
            div { strong { (what) } @if let Some(group) = &event.group { " · " span.name { (list::excerpt(group)) } } }
            div.muted {
                (time::format(event.timestamp, "%Y-%m-%d %H:%M:%S%.3f")) " · " (event.client_host)
                @if let Some(millis) = event.cost_millis { " · " (millis) " ms" }
                @if let Some(retries @ 1..) = event.retries { " · retry " (retries) }
                @if let Some(state) = &event.transaction_state { " · " span.name { (list::excerpt(state)) } }
            }
        }
    }
}
