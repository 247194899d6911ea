//! Tables of messages.

use std::cell::Cell;

use admin::Error;
use admin::messages::{MAX_BODY_SIZE, Message};
use admin::text::one_line;
use maud::{Html, html};

use super::permalink;
use crate::request::Request;
use crate::ui::{self, Column, Table, Tone, format};

/// A table with the usual columns.
pub(in crate::pages) fn table(messages: &[Message]) -> Table<'_, &Message> {
    let position = |message: &&Message| {
        html! { span.nowrap { span.muted { (message.broker) ":" (message.queue_id) ":" } (message.queue_offset) } }
    };
    let tag = |message: &&Message| match message.tag() {
        Some(tag) => html! { span.tag { (excerpt(&tag)) } },
        None => ui::none(),
    };
    Table::new(messages)
        .column(stored_column())
        .column(Column::text("Position", position).optional())
        .column(Column::text("Tag", tag).optional())
        .column(keys_column())
        .column(body_column())
        .column(
            Column::number("Size", |message: &&Message| format::bytes(message.stored_body().len() as u64)).optional(),
        )
}

/// The store time, which links to the message.
pub(in crate::pages) fn stored_column<'a>() -> Column<'a, &'a Message> {
    Column::text("Stored", |message: &&Message| {
        let time = message.store_timestamp;
        html! {
            a.stored href=(permalink(message)) {
                span.optional { (admin::time::format(time, "%Y-%m-%d ")) } (format::time_of_day(time))
            }
        }
    })
}

pub(in crate::pages) fn keys_column<'a>() -> Column<'a, &'a Message> {
    Column::text("Keys", |message: &&Message| match message.keys() {
        Some(keys) => html! { span.excerpt.keys { (excerpt(&keys)) } },
        None => ui::none(),
    })
}

/// The start of the body. All rows together decompress a bounded number of bytes.
pub(in crate::pages) fn body_column<'a>() -> Column<'a, &'a Message> {
    let budget = Cell::new(MAX_DECOMPRESSED_BYTES);
    Column::text("Body", move |message: &&Message| {
        if message.is_compressed() && budget.get() == 0 {
            return html! { span.muted { "compressed" } };
        }
        let body = message.body();
        if message.is_compressed() {
            budget.set(budget.get().saturating_sub(body.as_ref().map_or(MAX_BODY_SIZE, |body| body.len())));
        }
        match body.as_deref().map(super::body::as_text) {
            Ok(Some(text)) => {
                let words: Vec<_> =
                    text[..text.floor_char_boundary(4 * MAX_EXCERPT_BYTES)].split_whitespace().collect();
                html! { span.excerpt.body { (excerpt(&words.join(" "))) } }
            }
            Ok(None) => html! { span.muted { "binary" } },
            Err(_) => html! { span.unknown { "cannot be decompressed" } },
        }
    })
}

/// Says which messages are missing from a list.
pub(in crate::pages) fn failures(errors: &[Error]) -> Html {
    html! {
        @for error in errors { (ui::notice(Tone::Warning, html! { strong { "Messages may be missing: " } (error) })) }
    }
}

/// Names the brokers that are down and may hold messages of a topic.
pub(in crate::pages) async fn unsearched_brokers(request: &Request, topic: &str) -> Html {
    failures(&request.admin().unsearched_brokers(topic).await)
}

/// The start of a user's text, with control characters made visible.
pub(in crate::pages) fn excerpt(text: &str) -> String {
    let start = &text[..text.floor_char_boundary(MAX_EXCERPT_BYTES)];
    format!("{}{}", one_line(start), if start.len() < text.len() { "…" } else { "" })
}

const MAX_EXCERPT_BYTES: usize = 200;
const MAX_DECOMPRESSED_BYTES: usize = 16 << 20;
