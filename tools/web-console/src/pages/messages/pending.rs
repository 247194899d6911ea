//! The scheduled messages and unfinished transactions of a topic.

use admin::access::{Operation, Permissions};
use admin::messages::{MessageLocation, MessageState, PendingKind, PendingQuery, message_details};
use admin::snapshot::Count;
use admin::time;
use maud::{Html, html};

use super::{id_url, list, search_url};
use crate::action::{Done, Preview};
use crate::request::Request;
use crate::response::{Failure, Response};
use crate::ui::{self, Column, Icon, Page, Table, Tabs, Tone, Url, form, format};

const PAGE_SIZE: usize = 50;
const TABS: [(&str, &str); 3] =
    [("scheduled", "Scheduled"), ("open", "Open transactions"), ("abandoned", "Abandoned transactions")];

pub(in crate::pages) fn url(topic: &str) -> Url {
    Url::new("/messages/pending").with("topic", topic)
}

/// Links to the lists of all pending messages with a key.
pub(super) fn links_by_key(topic: &str, key: &str) -> Html {
    html! {
        @for (position, (tab, label)) in TABS.iter().enumerate() {
            @if position > 0 { ", " }
            a href=(url(topic).with("key", key).with("tab", tab)) { (label) }
        }
    }
}

pub(super) async fn page(request: &Request) -> Result<Response, Failure> {
    let (topic, _permit) = (request.required("topic")?, request.scan_permit()?);
    let key = request.get("key");
    let tabs = Tabs::new(request, url(topic).with_all(key.map(|key| ("key", key))), &TABS);
    let kind = PendingKind::from_name(tabs.selected).unwrap_or(PendingKind::Scheduled);
    let cursor = request.get("cursor");
    let page = request.admin().pending_messages(PendingQuery { topic, kind, key }, cursor, PAGE_SIZE).await?;
    let unsearched = request.admin().unsearched_brokers(topic).await;
    let shown = format::plural(page.messages.len(), "message");
    let title = if cursor.is_none() && page.cursor.is_none() {
        shown
    } else {
        let total = if key.is_none() { request.admin().count_pending(topic, kind).await } else { Count::Unknown };
        match total + Count::from(unsearched.is_empty().then_some(0)) {
            Count::Unknown => format!("{shown} on this page"),
            total => format!("{} of {total} messages", page.messages.len()),
        }
    };
    let (sample, brokers) = (request.sample().await, format!("Brokers: {}", page.brokers.join(", ")));
    let empty = if page.is_truncated || !page.failures.is_empty() { "No messages so far" } else { "No messages" };
    let table = table_with_actions(request, topic, &page.messages, empty).await;
    let body = html! {
        @if let Ok(sample) = &sample { (crate::pages::groups::incomplete(&sample.snapshot)) }
        (tabs)
        @if let Some(key) = key {
            p {
                "These lists have only the messages with the key or ID " strong.name { (list::excerpt(key)) } ". "
                a href=(url(topic).with("tab", tabs.selected)) { "Show all." }
            }
        }
        (list::failures(&unsearched)) (list::failures(&page.failures))
        (ui::card_with(title, brokers, table))
        @if let Some(cursor) = &page.cursor {
            div.buttons { a #continue .button href=(request.url_without(&["cursor"]).with("cursor", cursor)) { "Continue" } }
        }
    };
    let page = Page::new("Pending messages", body).subtitle("Consumers cannot see these messages yet.");
    Ok(page.parent("Messages", Url::new("/messages")).parent(topic, search_url(topic)).into())
}

fn table<'a>(topic: &'a str, messages: &'a [MessageLocation]) -> Table<'a, &'a MessageLocation> {
    let keys = |it: &&MessageLocation| html! { span.name { (list::excerpt(it.keys.as_deref().unwrap_or_default())) } };
    Table::new(messages)
        .prefix("pending-")
        .column(Column::text("ID", |it: &&MessageLocation| {
            ui::link(id_url(topic, &it.offset_id), &list::excerpt(&it.id))
        }))
        .column(Column::text("Keys", keys).optional())
        .column(Column::text("Created", |it: &&MessageLocation| time::with_seconds(it.born_at)).optional())
        .column(Column::text("Broker", |it: &&MessageLocation| it.broker.clone()).optional())
        .column(Column::text("State", |it: &&MessageLocation| state(it)))
}

/// Lists messages with their buttons. `empty` is the heading in place of an empty list.
pub(super) async fn table_with_actions(
    request: &Request,
    topic: &str,
    messages: &[MessageLocation],
    empty: &str,
) -> Html {
    let permissions = request.permissions(&operations(topic)).await;
    table(topic, messages)
        .column(Column::text("", |it: &&MessageLocation| action(request, &permissions, topic, it)))
        .empty(ui::empty(Icon::MESSAGES, empty, ""))
        .render(request)
}

/// What an [`action`] can do.
pub(super) fn operations(topic: &str) -> [Operation<'_>; 2] {
    [Operation::CancelScheduled(topic), Operation::RecheckTransaction(topic)]
}

pub(super) fn state(message: &MessageLocation) -> Html {
    let tone = match message.state {
        MessageState::Scheduled | MessageState::OpenTransaction => Tone::Info,
        MessageState::AbandonedTransaction => Tone::Critical,
        _ => Tone::Neutral,
    };
    badge(tone, message.state.to_string(), &message_details(message))
}

pub(super) fn badge(tone: Tone, mut state: String, details: &str) -> Html {
    state[..1].make_ascii_uppercase();
    html! { (ui::badge(tone, state)) @if !details.is_empty() { " " span.muted.state-details { (details) } } }
}

pub(super) fn action(request: &Request, permissions: &Permissions, topic: &str, message: &MessageLocation) -> Html {
    let [may_cancel, may_recheck] = operations(topic).map(|operation| permissions.allows(operation));
    let (path, label) = match message.state {
        MessageState::Scheduled if may_cancel && message.recall_handle.is_some() => ("/message/cancel", "Discard…"),
        MessageState::AbandonedTransaction if may_recheck => ("/message/recheck", "Check again"),
        _ => return html! {},
    };
    let fields = html! {
        (form::hidden("topic", topic)) (form::hidden("id", &message.offset_id))
        button.button.small type="submit" { (label) }
    };
    form::post(request, path, fields)
}

async fn find(request: &Request, state: MessageState) -> Result<(&str, MessageLocation), Failure> {
    let topic = request.required("topic")?;
    Ok((topic, request.admin().locate_one(topic, request.required("id")?, state).await?))
}

fn command(request: &Request, name: &'static str, topic: &str, message: &MessageLocation) -> String {
    // The offset id changes when retention copies the message, but the producer's id may look like an option.
    let id = if message.id.bytes().all(|byte| byte.is_ascii_alphanumeric()) { &message.id } else { &message.offset_id };
    format!("{} {id}", request.mqadmin(name).option("-t", topic))
}

pub(super) async fn preview_cancel(request: &Request) -> Result<Preview, Failure> {
    let (topic, message) = find(request, MessageState::Scheduled).await?;
    let effect = html! {
        (ui::notice(Tone::Warning, "No consumer group will receive this message. This cannot be undone."))
        (table(topic, std::slice::from_ref(&message)).render(request))
    };
    let command = command(request, "cancelScheduled", topic, &message);
    Ok(Preview::new("Discard a scheduled message", effect, command, "Discard the message", url(topic)))
}

pub(super) async fn cancel(request: &Request) -> Result<Done, Failure> {
    let (topic, message) = find(request, MessageState::Scheduled).await?;
    request.admin().cancel_scheduled(topic, &message).await?;
    Ok(Done::new("The message is cancelled.", url(topic)).command(command(request, "cancelScheduled", topic, &message)))
}

pub(super) async fn recheck(request: &Request) -> Result<Done, Failure> {
    let (topic, message) = find(request, MessageState::AbandonedTransaction).await?;
    request.admin().recheck_transaction(topic, &message).await?;
    let done = Done::new(
        "The transaction is open again, and its producer group gets a check.",
        url(topic).with("tab", "open"),
    );
    Ok(done.command(command(request, "recheckTransaction", topic, &message)))
}
