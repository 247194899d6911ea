//! The dead letters of one group, with the form that replays them.

use admin::access::Operation;
use admin::messages::{Cursor, Message, Order, Search};
use admin::redrive::{DEFAULT_RATE, DeadLetters, LetterPage, PendingCount};
use admin::snapshot::Count;
use maud::{Html, html};

use super::{age_or_none, filter, group_url, is_group_deleted, pending_sum, replay};
use crate::pages::messages::list;
use crate::pages::{cluster, groups};
use crate::request::Request;
use crate::response::{Failure, Response};
use crate::ui::{self, Column, Icon, Page, Table, Tabs, Tone, Url, form, format};

/// The parameters that select dead letters.
const FILTER_PARAMETERS: [&str; 2] = ["find", "age"];

pub(super) async fn page(request: &Request, group: &str) -> Result<Response, Failure> {
    let admin = request.admin();
    let (letters, sample) = (admin.dead_letters(group).await?, request.sample().await?);
    let unsearched = admin.unsearched_brokers(&letters.topic).await;
    let is_complete = letters.failures.is_empty() && unsearched.is_empty();
    let rest = if is_complete { cluster::rest(&sample.snapshot) } else { Count::Unknown };
    let body = if !letters.queues.is_empty() {
        let is_deleted = is_group_deleted(request, group).await;
        let may_redrive = !is_deleted && request.may(Operation::Redrive(group)).await;
        let _permit = request.scan_permit()?;
        let found = read(request, &letters, &search(request, &letters)?, request.parse("cursor")?.as_ref()).await?;
        let pending = admin.count_pending_letters(&letters).await;
        html! {
            @if is_deleted { (ui::notice(Tone::Warning, replay::deleted_group(group))) }
            (figures(&letters, pending, rest)) (filters(request, group)) (list::failures(&found.page.failures))
            @if may_redrive {
                (form(request, group, &found))
            } @else {
                div.stack { (results(request, &found, Table::new(&found.page.messages))) }
            }
        }
    } else if rest.exact().is_some() {
        html! {
            div.card { (ui::empty(Icon::DEAD_LETTERS, "No dead letters", "This group has no dead letter topic.")) }
        }
    } else {
        list::failures(&letters.failures)
    };
    let export = |format| {
        Url::new("/dead-letters/export").with_all(request.parameters_without(&["cursor"])).with("format", format)
    };
    let actions = html! {
        @if sample.snapshot.group(group).is_some() { a.button href=(Url::group(group)) { "Consumer group" } }
        @if !letters.queues.is_empty() {
            a.button href=(export("csv")) { "Export CSV" }
            a.button href=(export("json")) { "Export JSON" }
        }
    };
    let body = html! {
        (groups::incomplete(&sample.snapshot)) (list::failures(&unsearched)) (body)
        (replay::recent(request, Some(group)))
    };
    Ok(Page::new(group, body).parent("Dead letters", Url::new("/dead-letters")).actions(actions).into())
}

/// The search that the parameters of the page describe.
pub(super) fn search(request: &Request, letters: &DeadLetters) -> Result<Search, Failure> {
    let order = if shows_all(request) { Order::NewestFirst } else { Order::OldestFirst };
    Ok(filter(request)?.search(&letters.topic, order))
}

/// Reads a page of the selected tab.
pub(super) async fn read(
    request: &Request,
    letters: &DeadLetters,
    search: &Search,
    cursor: Option<&Cursor>,
) -> Result<LetterPage, admin::Error> {
    if shows_all(request) {
        request.admin().search_letters(letters, search, cursor).await
    } else {
        request.admin().search_pending_letters(letters, search, cursor).await
    }
}

pub(super) fn shows_all(request: &Request) -> bool {
    request.get("tab") == Some("all")
}

fn filter_parameters(request: &Request) -> impl Iterator<Item = (&str, &str)> {
    FILTER_PARAMETERS.into_iter().filter_map(|name| Some((name, request.get(name)?)))
}

fn figures(letters: &DeadLetters, pending: PendingCount, rest: Count) -> Html {
    let tone = if pending.upper_bound() > 0 { Tone::Warning } else { Tone::Neutral };
    let time = |label, time: Option<i64>| {
        let age = ui::or_unknown(rest.exact().map(|_| age_or_none(time)));
        ui::stat(label, age, time.map(format::time).unwrap_or_default())
    };
    html! {
        div.stats {
            (ui::stat_with(tone, "Pending", pending_sum(pending, rest), "waiting for a redrive"))
            (ui::stat("Retained", ui::sum(Count::Exact(letters.total()) + rest), "including redriven ones"))
            (time("Oldest pending", letters.oldest_pending()))
            (time("Newest", letters.newest()))
        }
    }
}

fn filters(request: &Request, group: &str) -> Html {
    let tabs = [("pending", "Pending, oldest first"), ("all", "All, newest first")];
    let age = request.get("age").unwrap_or_default();
    html! {
        div.filters {
            (Tabs::new(request, group_url(group).with_all(filter_parameters(request)), &tabs))
            form.letter-search action="/dead-letters" role="search" {
                @for (name, value) in request.parameters_without(&["find", "cursor"]) { (form::hidden(name, value)) }
                input type="search" name="find" value=(request.text("find")) autocomplete="off" spellcheck="false"
                    placeholder="Key, ID or text" aria-label="Key, ID or text";
                button.button type="submit" { "Search" }
            }
            nav.segments aria-label="Age" {
                @for (value, label) in [("", "Any age"), ("1h", "Last hour"), ("1d", "Last day"), ("7d", "Last week")] {
                    a href=(request.url_without(&["age", "cursor"]).with("age", value)) data-in-place
                        aria-current=[(value == age).then_some("true")] { (label) }
                }
            }
        }
    }
}

/// Adds the usual columns to a table, and the link to the next page.
fn results<'a>(request: &Request, found: &'a LetterPage, table: Table<'a, &'a Message>) -> Html {
    let LetterPage { page, redriven } = found;
    let origin = |message: &&Message| match message.original_topic() {
        Some(topic) => ui::link(Url::topic(&topic), &list::excerpt(&topic)),
        None => ui::none(),
    };
    let state = move |message: &&Message| match redriven.as_ref().map(|ids| ids.contains(&message.offset_id())) {
        Ok(true) => ui::badge(Tone::Good, "Redriven"),
        Ok(false) => ui::badge(Tone::Warning, "Pending"),
        Err(_) => ui::unknown(),
    };
    let empty = if page.remaining > 0 { "No matches so far" } else { "No dead letters in this view" };
    let table = table
        .column(list::stored_column())
        .column(Column::text("Topic", origin).optional())
        .column(list::keys_column().optional())
        .column(list::body_column())
        .column(Column::number("Attempts", |message: &&Message| message.failed_attempts()).optional())
        .column(Column::text("State", state))
        .empty(ui::empty(Icon::DEAD_LETTERS, empty, ""));
    // The rest may include dead letters that this view leaves out.
    let is_rest_exact = shows_all(request) && request.get("find").is_none();
    html! {
        @if let Err(error) = redriven { (ui::unavailable("Redrive state", error)) }
        div.card { (table.render(request)) }
        @if page.remaining > 0 {
            div.buttons {
                a.button href=(request.url_without(&["cursor"]).with("cursor", &page.cursor)) { "Next page" }
                span.muted { @if !is_rest_exact { "up to " } (format::count(page.remaining)) " more" }
            }
        }
    }
}

fn form(request: &Request, group: &str, found: &LetterPage) -> Html {
    let checkbox = |message: &&Message| {
        html! {
            input type="checkbox" name="id" value=(message.offset_id()) aria-label={
                "Select " (list::excerpt(&message.id()))
            };
        }
    };
    let all =
        if filter_parameters(request).next().is_some() { "Redrive all matches…" } else { "Redrive all pending…" };
    let tools = html! {
        @if !found.page.messages.is_empty() {
            label.inline { input type="checkbox" data-check-all="id"; "Select page" }
            button.button.small type="submit" name="scope" value="selected" { "Redrive selected…" }
        }
        @if !found.page.messages.is_empty() || found.page.remaining > 0 {
            button.button.small.primary type="submit" name="scope" value="all" { (all) }
        }
    };
    let table = Table::new(&found.page.messages).column(Column::text("", checkbox)).tools(tools);
    let rate = html! { input type="number" name="rate" value=(DEFAULT_RATE) min="1" required; };
    let modes = [("", "Detect"), ("pull", "Pull"), ("pop", "Pop or gRPC")];
    let again = [("", "Skip them"), ("true", "Redrive them again")];
    let fields = html! {
        // Enter in a field presses the first button of a form, and does nothing if that is disabled.
        button type="submit" disabled hidden { "Choose what to redrive" }
        (form::hidden("group", group))
        @for (name, value) in filter_parameters(request) { (form::hidden(name, value)) }
        div.stack {
            (results(request, found, table))
            details.panel {
                summary { "Redrive options" }
                div.fields {
                    (form::field("Messages per second", "", rate))
                    (form::field("How the group consumes", "", form::select("mode", "", modes)))
                    (form::field("Dead letters that were redriven before", "", form::select("again", "", again)))
                }
            }
        }
    };
    form::post(request, "/dead-letters/replay", fields)
}
