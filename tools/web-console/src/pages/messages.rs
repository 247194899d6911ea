//! Finds messages by id, key or offset, and scans topics. Nothing here moves a consumer offset.

mod body;
mod detail;
pub(super) mod list;
mod lookup;
pub(super) mod pending;
mod timeline;

use admin::messages::{Filter, Message, Order, Search, SearchPage};
use admin::snapshot::TopicKind;
use admin::time;
use maud::{Html, html};

use crate::request::Request;
use crate::response::{Failure, Response};
use crate::routes::Route;
use crate::sampler::Sample;
use crate::ui::{self, Icon, Page, Tone, Url, form, format};

pub(crate) const ROUTES: &[Route] = &[
    Route::page("/messages", |request| Box::pin(page(request))),
    Route::page("/message", |request| Box::pin(detail::page(request))),
    Route::page("/message/body", |request| Box::pin(detail::download(request))),
    Route::page("/messages/pending", |request| Box::pin(pending::page(request))),
    Route::action("/message/recheck", |request| Box::pin(pending::recheck(request))),
    Route::destructive(
        "/message/cancel",
        |request| Box::pin(pending::preview_cancel(request)),
        |request| Box::pin(pending::cancel(request)),
    ),
    Route::destructive(
        "/message/resend",
        |request| Box::pin(detail::preview_resend(request)),
        |request| Box::pin(detail::resend(request)),
    ),
];

pub(super) fn search_url(topic: &str) -> Url {
    Url::new("/messages").with("topic", topic)
}

/// The page of the message with an offset id or a unique key.
pub(super) fn id_url(topic: &str, id: &str) -> Url {
    Url::new("/message").with("topic", topic).with("id", id)
}

/// The page of the message at an offset of a queue.
pub(super) fn position_url(topic: &str, broker: &str, queue: i32, offset: i64) -> Url {
    Url::new("/message").with("topic", topic).with("broker", broker).with("queue", queue).with("offset", offset)
}

/// The page of a message. It never shows another one, even after the topic is deleted and recreated.
pub(super) fn permalink(message: &Message) -> Url {
    position_url(&message.topic, &message.broker, message.queue_id, message.queue_offset)
        .with("id", message.offset_id())
}

async fn page(request: &Request) -> Result<Response, Failure> {
    let (sample, results) = tokio::join!(request.sample(), results(request));
    // The form stays, so that a mistake can be corrected.
    let results = results.unwrap_or_else(|failure| ui::notice(Tone::Critical, failure.message));
    let sample = sample.ok();
    let unsearched = match request.get("topic") {
        Some(topic) => list::unsearched_brokers(request, topic).await,
        None => Html::default(),
    };
    let body = html! {
        @if let Some(sample) = &sample { (super::groups::incomplete(&sample.snapshot)) }
        div.card { div.card-body { (search_form(request, sample.as_deref())) } }
        (unsearched)
        (results)
    };
    let actions = html! {
        @if let Some(topic) = request.get("topic") { a.button href=(pending::url(topic)) { "Pending messages" } }
    };
    Ok(Page::new("Messages", body).subtitle("Browsing never moves a consumer offset.").actions(actions).into())
}

fn search_form(request: &Request, sample: Option<&Sample>) -> Html {
    let topics = sample.iter().flat_map(|sample| &sample.snapshot.topics);
    // The script asks for the suggestions that match the typed text.
    let typed = request.text("suggest").to_ascii_lowercase();
    let topics = topics.filter(|topic| topic.kind == TopicKind::Application);
    let topics = topics.filter(|topic| topic.name.to_ascii_lowercase().contains(&typed)).take(MAX_SUGGESTIONS);
    let topic = html! {
        input type="text" name="topic" value=(request.text("topic")) list="topics" autocomplete="off"
            spellcheck="false" data-suggest;
    };
    let find = html! {
        input type="search" name="find" value=(request.text("find")) autocomplete="off" spellcheck="false"
            placeholder="Message ID, key, offset or queue:offset";
    };
    let input = |name, placeholder| form::input(name, request.text(name), placeholder);
    let orders = [("newest", "Newest first"), ("oldest", "Oldest first")];
    html! {
        form.message-search action="/messages" role="search" {
            (form::field("Topic", "", topic))
            div.wide { (form::field("ID, key or offset", "", find)) }
            (form::field("Order", "", form::select("order", request.text("order"), orders)))
            (form::field("SQL92 filter", "", input("filter", "amount > 100")))
            (form::field("Body contains", "", input("body", "")))
            (form::field("From", "", input("from", "now-15m")))
            (form::field("Until", "", input("until", "YYYY-MM-DD hh:mm")))
            div.buttons { (form::submit(html! { (Icon::SEARCH) "Search" })) }
            datalist #topics { @for topic in topics { option value=(topic.name) {} } }
        }
    }
}

async fn results(request: &Request) -> Result<Html, Failure> {
    let order = if request.get("order") == Some("oldest") { Order::OldestFirst } else { Order::NewestFirst };
    let mut search = Search::new(request.get("topic").unwrap_or_default(), order);
    search.from = timestamp(request, "from", "From")?;
    // Pages show times in seconds, so such a time includes its whole second.
    let until_text = request.text("until").trim();
    let is_in_seconds = time::parse_local(until_text).is_some_and(|until| time::with_seconds(until) == until_text);
    search.until = timestamp(request, "until", "Until")?.map(|until| if is_in_seconds { until + 999 } else { until });
    if search.from.zip(search.until).is_some_and(|(from, until)| until < from) {
        return Err(Failure::invalid("“Until” is before “From”."));
    }
    if let Some(expression) = request.get("filter") {
        search.filter = Filter::default().with_sql(expression)?;
    }
    search.filter = search.filter.with_body_text(request.text("body"));
    let _permit = request.scan_permit()?;
    if let Some(term) = request.get("find") {
        return lookup::results(request, &search, term).await;
    }
    if search.topic.is_empty() {
        let hint = "Choose a topic to browse it. An offset ID is found without one.";
        return Ok(html! { div.card { (ui::empty(Icon::MESSAGES, "Find messages", hint)) } });
    }
    let page = request.admin().search(&search, request.parse("cursor")?.as_ref()).await?;
    Ok(scan_results(request, &search, &page))
}

fn scan_results(request: &Request, search: &Search, page: &SearchPage) -> Html {
    let empty = match (page.remaining, page.failures.is_empty()) {
        (0, true) => ui::empty(Icon::SEARCH, "No messages", "The scan has reached the end of the range."),
        (0, false) if page.failures.iter().all(admin::Error::is_denied) => {
            ui::empty(Icon::WARNING, "Messages unknown", "")
        }
        (0, false) => ui::empty(Icon::WARNING, "No messages on the brokers that responded", ""),
        _ => ui::empty(Icon::SEARCH, "No matches so far", "Continue the scan, or narrow the time range."),
    };
    let progress = html! {
        "Scanned " (format::count(page.scanned))
        @if let Some(time) = page.scanned_to { ", up to " (format::time(time)) }
        @if page.remaining > 0 { " · " (format::count(page.remaining)) " left" }
    };
    let table = list::table(&page.messages).empty(empty).render(request);
    html! {
        (list::failures(&page.failures))
        (ui::card_with(format::plural(page.messages.len(), "message"), progress, table))
        @if page.remaining > 0 {
            div.buttons { a #continue .button href=(next_url(request, search).with("cursor", &page.cursor)) { "Continue the scan" } }
        }
    }
}

/// The URL of a search without its cursor. A relative time must not move between the steps of a search.
fn next_url(request: &Request, search: &Search) -> Url {
    let times =
        [("from", search.from), ("until", search.until)].map(|(name, time)| Some((name, time::with_millis(time?))));
    let url = request.url_without(&["cursor", "index", "from", "until"]);
    url.with_all(times.iter().flatten().map(|(name, time)| (*name, time.as_str())))
}

/// Reads a time field of a form.
fn timestamp(request: &Request, name: &str, label: &str) -> Result<Option<i64>, Failure> {
    let Some(text) = request.get(name) else { return Ok(None) };
    let invalid = |reason: String| Failure::invalid(format!("The field “{label}” is invalid: {reason}."));
    time::check_zone(text).and_then(|()| time::check_plausible(text)).map_err(|error| invalid(error.to_string()))?;
    time::parse(text)
        .map(Some)
        .ok_or_else(|| invalid(format!("“{text}” is not a time such as 2026-01-31 14:05 or now-15m")))
}

const MAX_SUGGESTIONS: usize = 200;
