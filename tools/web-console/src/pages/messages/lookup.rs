//! The one search box. Its text is tried as an id, as a key and as an offset, because `1042` can be two of them.

use admin::messages::{Index, KeyCursor, KeyPage, Message, MessageLocation, MessageState, Order, Search};
use admin::{Admin, Error};
use maud::{Html, html};

use super::{list, next_url, pending};
use crate::request::Request;
use crate::response::Failure;
use crate::ui::{self, Icon, Tone, format};

pub(super) async fn results(request: &Request, search: &Search, term: &str) -> Result<Html, Failure> {
    let mut lookup = Lookup { request, search, term, cards: Vec::new(), note: None, failures: Vec::new() };
    let topic = Some(search.topic.as_str()).filter(|topic| !topic.is_empty());
    match (topic, request.parse::<KeyCursor>("cursor")?) {
        (None, _) => lookup.by_offset_id(None, &[]).await,
        (Some(_), Some(cursor)) => {
            let is_id = request.get("index") == Some(Index::UniqueKey.name());
            lookup.in_index(if is_id { Index::UniqueKey } else { Index::Key }, Some(&cursor)).await?;
        }
        (Some(topic), None) => lookup.everywhere(topic).await?,
    }
    let Lookup { cards, note, failures, .. } = lookup;
    let hint = match topic {
        Some(_) => "No retained message in the time range has this ID, key or offset and passes the filter.",
        None => "Without a topic, only an offset ID is found.",
    };
    Ok(html! {
        (list::failures(&failures))
        @for card in &cards { (card) }
        @if cards.is_empty() && failures.is_empty() { div.card { (ui::empty(Icon::SEARCH, "No messages", hint)) } }
        @if let Some(note) = note { (ui::notice(Tone::Info, note)) }
    })
}

/// The results so far, with one card for each meaning of the text.
struct Lookup<'a> {
    request: &'a Request,
    search: &'a Search,
    term: &'a str,
    cards: Vec<Html>,
    /// Says what the cards may lack.
    note: Option<Html>,
    failures: Vec<Error>,
}

impl Lookup<'_> {
    async fn everywhere(&mut self, topic: &str) -> Result<(), Error> {
        let admin = self.request.admin();
        // Java's brokers cannot locate messages, and the other searches report all other failures.
        let mut located = admin.locate(topic, self.term).await.unwrap_or_default();
        located.messages.retain(|message| message.state != MessageState::Stored);
        self.by_offset_id(Some(topic), &located.messages).await;
        self.in_index(Index::UniqueKey, None).await?;
        self.in_index(Index::Key, None).await?;
        if let Some(position) = Position::parse(self.term) {
            let mut failures = Vec::new();
            let messages = position.read(admin, topic, &mut failures).await?;
            self.add_failures(failures);
            self.add_filtered("at this offset", messages);
        }
        if !located.messages.is_empty() {
            let title = format!("{} outside the topic", format::plural(located.messages.len(), "message"));
            self.cards
                .push(ui::card(title, pending::table_with_actions(self.request, topic, &located.messages, "").await));
        }
        if located.is_truncated {
            self.note = Some(html! {
                "This page may lack messages with this key that have not reached the topic yet. List all of them: "
                (pending::links_by_key(topic, self.term))
            });
        }
        Ok(())
    }

    /// Finds the one message with an offset id, unless it is among those `outside` the topic.
    async fn by_offset_id(&mut self, topic: Option<&str>, outside: &[MessageLocation]) {
        let term = self.term;
        match self.request.admin().message_by_id(topic, term, None).await {
            Ok(message) if message.offset_id().eq_ignore_ascii_case(term) => {
                if outside.iter().all(|other| other.offset_id != message.offset_id()) {
                    self.add_filtered("with this ID", vec![message]);
                }
            }
            Ok(_) | Err(Error::NotFound(_)) => {}
            Err(error) => self.add_failures(vec![error]),
        }
    }

    async fn in_index(&mut self, index: Index, cursor: Option<&KeyCursor>) -> Result<(), Error> {
        let page = if cursor.is_some() { " on this page" } else { "" };
        let KeyPage { messages, cursor, failures } =
            self.request.admin().search_by_key(self.search, index, self.term, cursor).await?;
        self.add_failures(failures);
        let how = &format!("with this {}{page}", if index == Index::Key { "key" } else { "ID" });
        if let Some(cursor) = cursor {
            let next = next_url(self.request, self.search).with("index", index.name()).with("cursor", cursor);
            self.add_card(how, "The search is not complete.", &messages);
            self.cards.push(html! { div.buttons { a.button href=(next) { "Continue the search" } } });
        } else if !messages.is_empty() {
            self.add_card(how, "", &messages);
        }
        Ok(())
    }

    fn add_filtered(&mut self, how: &str, mut messages: Vec<Message>) {
        let search = self.search;
        let range = search.from.unwrap_or(i64::MIN)..=search.until.unwrap_or(i64::MAX);
        messages.retain(|message| range.contains(&message.store_timestamp) && search.filter.matches(message));
        messages.sort_by_key(|message| (message.store_timestamp, message.commit_log_offset));
        if search.order == Order::NewestFirst {
            messages.reverse();
        }
        if !messages.is_empty() {
            self.add_card(how, "", &messages);
        }
    }

    fn add_card(&mut self, how: &str, note: &str, messages: &[Message]) {
        let title = format!("{} {how}", format::plural(messages.len(), "message"));
        self.cards.push(ui::card_with(title, note, list::table(messages).render(self.request)));
    }

    fn add_failures(&mut self, failures: Vec<Error>) {
        self.failures.retain(|known| !failures.contains(known));
        self.failures.extend(failures);
    }
}

/// `OFFSET`, `QUEUE:OFFSET` or `BROKER:QUEUE:OFFSET`.
#[derive(Debug, PartialEq, Eq)]
struct Position<'a> {
    broker: Option<&'a str>,
    queue: Option<i32>,
    offset: i64,
}

impl<'a> Position<'a> {
    fn parse(term: &'a str) -> Option<Position<'a>> {
        let mut parts = term.rsplitn(3, ':');
        let offset = parts.next()?.parse().ok().filter(|offset| *offset >= 0)?;
        let queue = parts.next().map(str::parse).transpose().ok()?;
        Some(Position { broker: parts.next(), queue, offset })
    }

    async fn read(&self, admin: &Admin, topic: &str, failures: &mut Vec<Error>) -> Result<Vec<Message>, Error> {
        let mut queues = admin.read_queues(topic).await?;
        queues.retain(|queue| {
            self.broker.is_none_or(|broker| broker == queue.broker) && self.queue.is_none_or(|id| id == queue.id)
        });
        let (mut messages, mut bytes) = (Vec::new(), 0);
        for queues in queues.chunk_by(|a, b| a.address == b.address) {
            for queue in queues {
                if messages.len() == MAX_RESULTS || bytes > MAX_RESULT_BYTES {
                    failures.push(Error::Failed("too many queues have this offset; name one as QUEUE:OFFSET".into()));
                    return Ok(messages);
                }
                match admin.message_at(queue, self.offset).await {
                    Ok(message) => {
                        bytes += message.store_size;
                        messages.push(message);
                    }
                    Err(Error::NotFound(_)) => {}
                    Err(error) => {
                        failures.push(error);
                        break;
                    }
                }
            }
        }
        Ok(messages)
    }
}

const MAX_RESULTS: usize = 50;
const MAX_RESULT_BYTES: usize = 16 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_has_up_to_three_parts() {
        let position = |broker, queue, offset| Some(Position { broker, queue, offset });
        assert_eq!(Position::parse("42"), position(None, None, 42));
        assert_eq!(Position::parse("3:42"), position(None, Some(3), 42));
        assert_eq!(Position::parse("eu:a:3:42"), position(Some("eu:a"), Some(3), 42));
        assert_eq!(["-1", "order:42", "3:", "9223372036854775808"].map(Position::parse), [None, None, None, None]);
    }
}
