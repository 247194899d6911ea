//! Resets a group's offset in one queue. The preview turns each position into an offset, which [`reset::apply`] then sets.

use admin::access::Operation;
use admin::offsets::{Position, QueueOffset, Reset};
use admin::snapshot::QueueDetails;
use admin::topics::Queue;
use maud::{Html, html};

use super::reset;
use crate::action::Preview;
use crate::request::Request;
use crate::response::Failure;
use crate::ui::{self, Url, form};

/// The link to the form scrolls to the element with this id.
const FORM_ID: &str = "reset-queue";
const POSITIONS: [(&str, &str); 4] = [
    ("offset", "An offset"),
    ("time", "A time"),
    ("earliest", "The oldest message"),
    ("latest", "The end: skip all messages"),
];

/// Returns the link to the form for a queue.
pub(super) fn link(group: &str, queue: &QueueDetails) -> Html {
    let state = &queue.state;
    let url = Url::group(group).with("tab", "reset").with("topic", &queue.topic).with("broker", &state.broker);
    let url = url.with("queue", state.queue_id).with("offset", state.consumer_offset);
    html! { a.button.small href={ (url) "#" (FORM_ID) } { "Reset…" } }
}

pub(super) async fn form(request: &Request, group: &str) -> Result<Html, Failure> {
    let Queue { topic, broker, queue_id } = read_queue(request)?;
    let is_allowed = request.may(Operation::Reset { group, topic: &topic }).await;
    let offset = html! { input type="number" name="offset" placeholder=(request.text("offset")) min="0"; };
    let fields = html! {
        (form::hidden("name", group))
        (form::hidden("topic", &topic))
        (form::hidden("broker", &broker))
        (form::hidden("queue", queue_id))
        div.fields {
            (form::field("Continue at", "", form::select("position", "offset", POSITIONS)))
            (form::field("Offset", "", offset))
            (form::field("Time", "Such as now-15m or 2026-01-31 14:05", form::input("time", "", "")))
        }
        div.buttons { (form::submit("Preview")) }
    };
    let body = if is_allowed { form::post(request, "/group/reset-queue", fields) } else { reset::not_allowed() };
    Ok(html! { div id=(FORM_ID) { (ui::card(format!("{topic} · {broker} · queue {queue_id}"), body)) } })
}

pub(super) async fn preview(request: &Request) -> Result<Preview, Failure> {
    let queue = read_queue(request)?;
    // If only one of the two fields is filled, that field decides.
    let position = match (request.required("position")?, request.get("offset"), request.get("time")) {
        ("offset", None, Some(_)) => Some(reset::read_time(request)?),
        ("offset", ..) | ("time", Some(_), None) => None,
        _ => reset::read_position(request)?,
    };
    let offset = match &position {
        None => match request.parse("offset")? {
            Some(offset @ 0..) => offset,
            Some(_) => return Err(Failure::invalid("The offset must not be negative.")),
            None => return Err(Failure::invalid("Enter an offset or a time.")),
        },
        Some(position) => {
            let address = request.admin().master_address(&queue.topic, &queue.broker).await?;
            request.admin().offset_at(&address, &queue, position).await?
        }
    };
    let topic = queue.topic.clone();
    let reset = Reset::new(request.required("name")?, &topic, Position::Offsets(vec![QueueOffset { queue, offset }]));
    reset::preview_of(request, reset::plan(request, &[reset]).await?, position.as_ref())
}

fn read_queue(request: &Request) -> Result<Queue, Failure> {
    let queue_id = request.parse("queue")?.ok_or_else(|| Failure::invalid("The queue is missing."))?;
    Ok(Queue::new(request.required("topic")?, request.required("broker")?, queue_id))
}
