//! One message: its body, properties, state in each consumer group, and trace.

use admin::access::Operation;
use admin::messages::{
    Consumption, ConsumptionState, GroupLocation, GroupState, Message, MessageLocation, MessageState, group_details,
    property,
};
use admin::text::one_line;
use admin::topics::{DEAD_LETTER_PREFIX, is_group_topic};
use admin::trace::TRACE_TOPIC;
use admin::{CommandLine, Error, time};
use maud::{Html, html};

use super::{body, id_url, list, pending, permalink, search_url, timeline};
use crate::action::{Done, Preview};
use crate::pages::dead_letters;
use crate::request::Request;
use crate::response::{Failure, Response};
use crate::ui::{self, Column, Icon, Page, Table, Tabs, Tone, Url, form, format};

pub(super) async fn page(request: &Request) -> Result<Response, Failure> {
    let _permit = request.scan_permit()?;
    let (message, admin) = (load(request).await?, request.admin());
    let (id, trace_topic) = (message.id(), request.get("trace-topic").unwrap_or(TRACE_TOPIC));
    // A pending message is stored in an internal topic.
    let (topic, offset_id) = (request.get("topic").unwrap_or(&message.topic), message.offset_id());
    let (located, trace) = tokio::join!(admin.locate(topic, &offset_id), admin.trace(trace_topic, &id));
    let location = located.into_iter().flat_map(|page| page.messages).max_by_key(|it| it.offset_id == offset_id);
    let groups = match &location {
        Some(location) => group_states(request, topic, location),
        None => groups(request, &message, admin.consumption(&message).await),
    };
    let undelivered = location.filter(|it| !matches!(it.state, MessageState::Stored | MessageState::OnlyRetries));
    let body = html! {
        div.card.message-facts { div.card-body { (summary(topic, &message)) } }
        div.columns.message-parts {
            div.stack {
                (body_card(request, &message))
                (ui::card("Properties", properties(request, &message)))
            }
            div.stack {
                (ui::card("Consumer groups", groups))
                (ui::card("Trace", timeline::render(trace)))
            }
        }
    };
    let link = if topic == message.topic { permalink(&message) } else { id_url(topic, &offset_id) };
    let [cancel, recheck] = pending::operations(topic);
    let permissions = request.permissions(&[cancel, recheck, Operation::Send(&message.topic)]).await;
    let redrive = match message.topic.strip_prefix(DEAD_LETTER_PREFIX) {
        Some(group) => Some(dead_letters::replay_button(request, group, &message).await),
        None => None,
    };
    let actions = html! {
        a.button href=(link) { "Permalink" }
        @if let Some(button) = redrive {
            (button)
        } @else if let Some(location) = &undelivered {
            (pending::action(request, &permissions, topic, location))
        } @else if !is_group_topic(&message.topic) && permissions.allows(Operation::Send(&message.topic)) {
            @let fields = html! {
                @for (name, value) in request.parameters_without(&[]) { (form::hidden(name, value)) }
                button.button type="submit" { (Icon::SEND) "Resend…" }
            };
            (form::post(request, "/message/resend", fields))
        }
    };
    let page = Page::new(list::excerpt(&id), body).parent("Messages", Url::new("/messages"));
    let page = page.badges(undelivered.as_ref().map(pending::state).unwrap_or_default());
    Ok(page.parent(topic, search_url(topic)).actions(actions).into())
}

pub(super) async fn download(request: &Request) -> Result<Response, Failure> {
    let _permit = request.scan_permit()?;
    let message = load(request).await?;
    let (file_name, content) = (format!("{}.bin", message.offset_id()), message.body()?.into());
    Ok(Response::Download { file_name, content_type: "application/octet-stream", content })
}

pub(super) async fn preview_resend(request: &Request) -> Result<Preview, Failure> {
    let message = load(request).await?;
    let warning = html! {
        "This stores a copy with the same ID at the end of " strong { (message.topic) } ". "
        "Every consumer group of the topic receives it, also those that have consumed the original."
    };
    let effect =
        html! { (ui::notice(Tone::Warning, warning)) (list::table(std::slice::from_ref(&message)).render(request)) };
    let preview =
        Preview::new("Resend a message", effect, resend_command(request, &message), "Resend", permalink(&message));
    Ok(preview.field("id", message.offset_id()))
}

pub(super) async fn resend(request: &Request) -> Result<Done, Failure> {
    let message = load(request).await?;
    let sent = request.admin().resend(&message).await?;
    let result = html! {
        "Stored " a href=(id_url(&message.topic, &sent.offset_id)) { "a copy" }
        " in queue " (sent.queue.id) " of " (sent.queue.broker) "."
        @if !sent.is_confirmed() { " It is not confirmed as durable: " (sent.status) "." }
    };
    let done = Done::new(result, permalink(&message)).command(resend_command(request, &message));
    Ok(if sent.is_confirmed() { done } else { done.partial() })
}

fn resend_command(request: &Request, message: &Message) -> CommandLine {
    request.mqadmin("queryMsgById").option("-t", &message.topic).option("-i", message.offset_id()).option("-s", true)
}

/// Reads the message at a position, or with an id. With both, the id decides; the position tells apart the messages of
/// a batch, which share their offset id.
async fn load(request: &Request) -> Result<Message, Failure> {
    let (admin, id) = (request.admin(), request.get("id"));
    let position = (request.get("topic"), request.get("broker"), request.parse("queue")?, request.parse("offset")?);
    if let (Some(topic), Some(broker), Some(queue), Some(offset)) = position {
        let read = async { admin.message_at(&admin.read_queue(topic, topic, broker, queue).await?, offset).await };
        match (read.await, id) {
            (message, None) => return Ok(message?),
            (Ok(message), Some(id)) if message.offset_id() == id => return Ok(message),
            _ => {}
        }
    }
    Ok(admin.message_by_id(request.get("topic"), request.required("id")?, None).await?)
}

fn summary(topic: &str, message: &Message) -> Html {
    let text = |text: Option<&str>| text.map_or_else(ui::none, |text| html! { span.name { (list::excerpt(text)) } });
    let size = format::bytes(message.stored_body().len() as u64);
    // The queue and the offset of a pending message belong to an internal topic.
    let position = html! {
        (message.broker)
        @if topic == message.topic {
            ", queue " (message.queue_id) ", offset " (message.queue_offset)
        } @else {
            ", outside the topic's queues"
        }
    };
    let mut facts = vec![
        ("Topic", ui::link(Url::topic(topic), topic)),
        ("Position", position),
        ("Stored", html! { (time::format(message.store_timestamp, "%Y-%m-%d %H:%M:%S%.3f")) }),
        ("Producer", html! { (message.born_host) }),
        ("Size", html! { (size) @if message.is_compressed() { ", compressed" } }),
        ("Tag", text(message.tag().as_deref())),
        ("Keys", text(message.keys().as_deref())),
        ("Created", html! { (time::format(message.born_timestamp, "%Y-%m-%d %H:%M:%S%.3f")) }),
        ("Earlier attempts", html! { (message.failed_attempts()) }),
    ];
    if let Some((topic, id)) =
        message.property(property::RETRY_TOPIC).zip(message.property(property::ORIGIN_MESSAGE_ID))
    {
        facts.push(("Original message", ui::link(id_url(&topic, &id), &list::excerpt(&topic))));
    }
    facts.push(("Offset ID", html! { span.mono { (message.offset_id()) } }));
    ui::facts(facts)
}

fn body_card(request: &Request, message: &Message) -> Html {
    let body = match message.body() {
        Ok(body) => body,
        Err(error) => return ui::unavailable("Body", error),
    };
    let tabs = Tabs::new(request, request.url_without(&["tab"]), body::views(&body));
    let download = Url::new("/message/body").with_all(request.parameters_without(&["tab"]));
    let tools = html! { (tabs) a.button.small href=(download) download { "Download" } };
    ui::card_with("Body", tools, body::render(&body, tabs.selected))
}

fn properties(request: &Request, message: &Message) -> Html {
    let mut rows: Vec<_> =
        message.properties().map(|(name, value)| [name, value].map(|text| one_line(&text).into_owned())).collect();
    rows.sort_by(|[a, _], [b, _]| a.cmp(b));
    Table::new(rows)
        .prefix("properties-")
        .column(Column::text("Name", |[name, _]: &[String; 2]| html! { span.mono { (name) } }))
        .column(Column::text("Value", |[_, value]: &[String; 2]| html! { span.mono { (value) } }))
        .render(request)
}

fn group_states(request: &Request, topic: &str, location: &MessageLocation) -> Html {
    let state = |row: &&GroupLocation| {
        let tone = match row.state {
            GroupState::Consumed => Tone::Good,
            GroupState::Waiting | GroupState::InFlight => Tone::Info,
            GroupState::Retrying => Tone::Warning,
            GroupState::DeadLetter | GroupState::Expired => Tone::Critical,
            _ => Tone::Neutral,
        };
        pending::badge(tone, row.state.to_string(), &group_details(row))
    };
    let empty = if location.state == MessageState::Stored {
        "No group consumes"
    } else {
        "The message has not reached the topic"
    };
    Table::new(&location.groups)
        .prefix("groups-")
        .column(Column::text("Group", |row: &&GroupLocation| ui::link(Url::group(&row.group), &row.group)))
        .column(Column::text("State", state))
        .empty(html! { div.empty { (empty) " " (topic) "." } })
        .render(request)
}

/// Shows the committed offsets, for a broker that cannot locate messages.
fn groups(request: &Request, message: &Message, consumption: Result<Vec<Consumption>, Error>) -> Html {
    let mut consumption = match consumption {
        Ok(consumption) => consumption,
        Err(error) => return ui::unavailable("Consumer groups", error),
    };
    consumption.retain(|row| row.group != admin::messages::TOOLS_GROUP);
    let state = |row: &Consumption| match row.state {
        ConsumptionState::Consumed => html! { (ui::badge(Tone::Neutral, "Consumed or failed")) },
        ConsumptionState::Filtered => html! { (ui::badge(Tone::Neutral, "Filtered out")) },
        ConsumptionState::Pending => html! { (ui::badge(Tone::Warning, "Not yet consumed")) },
        ConsumptionState::Broadcast => html! { (ui::badge(Tone::Neutral, "Broadcast: not tracked")) },
        ConsumptionState::Unknown => {
            html! { (ui::unknown()) @if let Some(error) = &row.error { " " span.muted { (error) } } }
        }
    };
    Table::new(consumption)
        .prefix("groups-")
        .column(Column::text("Group", |row: &Consumption| ui::link(Url::group(&row.group), &row.group)))
        .column(Column::text("By committed offset", state))
        .empty(html! { div.empty { "No group consumes " (message.topic) "." } })
        .render(request)
}
