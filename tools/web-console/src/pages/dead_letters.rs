//! Dead letters by consumer group.

mod export;
mod group;
mod jobs;
mod replay;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use admin::redrive::{DeadLetters, LetterFilter, MAX_CHECKED_LETTERS, PendingCount};
use admin::snapshot::{Count, Snapshot};
use admin::time;
use admin::topics::DEAD_LETTER_PREFIX;
use futures_util::{StreamExt, stream};
use maud::{Html, html};

pub(crate) use self::jobs::Jobs;
pub(super) use self::replay::button as replay_button;
use crate::request::Request;
use crate::response::{Failure, Response};
use crate::routes::Route;
use crate::sampler::Sample;
use crate::ui::{self, Column, Icon, Page, Table, Url, format};

pub(crate) const ROUTES: &[Route] = &[
    Route::page("/dead-letters", |request| Box::pin(page(request))),
    Route::page("/dead-letters/export", |request| Box::pin(export::download(request))),
    Route::destructive(
        "/dead-letters/replay",
        |request| Box::pin(replay::preview(request)),
        |request| Box::pin(replay::start(request)),
    ),
    Route::page("/dead-letters/job", |request| Box::pin(replay::progress(request))),
    Route::action("/dead-letters/stop", |request| Box::pin(replay::stop(request))),
];

fn group_url(group: &str) -> Url {
    Url::new("/dead-letters").with("group", group)
}

/// The dead letters that the parameters `find` and `age` select.
fn filter(request: &Request) -> Result<LetterFilter, Failure> {
    let invalid = || Failure::invalid("The age must be a time such as 1h.");
    let age = request.get("age").map(|age| time::parse_duration(age).ok_or_else(invalid)).transpose()?;
    let from = age.map(|age| time::now().saturating_sub(time::millis(age)).max(0));
    Ok(LetterFilter { from, until: None, term: request.get("find").map(str::to_owned) })
}

/// Whether a group was deleted. The brokers are asked only if the sample lacks it.
async fn is_group_deleted(request: &Request, group: &str) -> bool {
    if request.sample().await.is_ok_and(|sample| sample.snapshot.group(group).is_some()) {
        return false;
    }
    match request.admin().dead_letters(group).await {
        Ok(letters) => request.admin().is_group_deleted(&letters).await,
        Err(_) => false,
    }
}

/// The number of pending dead letters. `rest` is the part of the brokers that have not reported.
fn pending_sum(count: PendingCount, rest: Count) -> Html {
    match rest {
        Count::Exact(_) => html! { (count) },
        _ => ui::sum(Count::Exact(count.upper_bound()) + rest),
    }
}

/// A group in the list.
struct Row<'a> {
    group: &'a str,
    retained: Count,
    pending: Option<PendingCount>,
    details: Option<DeadLetters>,
}

async fn page(request: &Request) -> Result<Response, Failure> {
    if let Some(group) = request.get("group") {
        return group::page(request, group).await;
    }
    let sample = request.sample().await?;
    let mut rows = groups(&sample.snapshot);
    // Ages take several requests for each group, so they are read only for the largest that match the search.
    let search = request.get("q").unwrap_or_default().to_ascii_lowercase();
    let largest =
        rows.iter_mut().filter(|row| row.group.to_ascii_lowercase().contains(&search)).take(MAX_DETAILED_GROUPS);
    let admin = request.admin().with_deadline(Instant::now() + request.admin().timeout());
    let rest = super::cluster::rest(&sample.snapshot);
    let checks_left = AtomicU64::new(2 * MAX_CHECKED_LETTERS);
    let reads: Vec<_> = largest.map(|row| row.read_details(&admin, rest, &checks_left)).collect();
    stream::iter(reads).buffer_unordered(CONCURRENT_GROUPS).count().await;
    let body = html! {
        (super::groups::incomplete(&sample.snapshot))
        (table(request, rows, &sample, rest))
        (replay::recent(request, None))
    };
    let subtitle = "Messages that a consumer group has given up on. They stay until the retention time ends.";
    Ok(Page::new("Dead letters", body).subtitle(subtitle).live_every(REFRESH_INTERVAL).into())
}

impl Row<'_> {
    /// An exact count costs a request for each pending dead letter, so all rows share `checks_left`.
    async fn read_details(&mut self, admin: &admin::Admin, rest: Count, checks_left: &AtomicU64) {
        self.details = admin.dead_letters(self.group).await.ok().filter(|details| details.failures.is_empty());
        if let Some(details) = &self.details {
            self.retained = Count::Exact(details.total()) + rest;
            let bound = details.pending();
            let take = |left: u64| left.checked_sub(bound).filter(|_| bound <= MAX_CHECKED_LETTERS);
            self.pending = Some(match checks_left.try_update(Ordering::Relaxed, Ordering::Relaxed, take) {
                Ok(_) => admin.count_pending_letters(details).await,
                Err(_) => PendingCount::AtMost(bound),
            });
        }
    }
}

/// The groups that have dead letters, those with the most first. A deleted group still has its dead letter topic.
fn groups(snapshot: &Snapshot) -> Vec<Row<'_>> {
    let topics =
        snapshot.topics.iter().filter_map(|topic| Some((topic.name.strip_prefix(DEAD_LETTER_PREFIX)?, topic.messages)));
    let groups = snapshot.groups.iter().map(|group| (group.name.as_str(), group.dead_letters));
    let counts: BTreeMap<_, _> = topics.chain(groups.filter(|(_, count)| count.lower_bound() > 0)).collect();
    let counts = counts.into_iter().filter(|(_, count)| count.exact() != Some(0));
    let mut rows: Vec<_> =
        counts.map(|(group, retained)| Row { group, retained, pending: None, details: None }).collect();
    rows.sort_by_key(|row| Reverse(row.retained.lower_bound()));
    rows
}

fn table(request: &Request, rows: Vec<Row<'_>>, sample: &Sample, rest: Count) -> Html {
    let snapshot = &sample.snapshot;
    let age = |title, time: fn(&DeadLetters) -> Option<i64>| {
        let cell = move |row: &Row<'_>| ui::or_unknown(row.details.as_ref().map(|details| age_or_none(time(details))));
        Column::number(title, cell).sort_by(move |row| row.details.as_ref().and_then(time).map(Reverse))
    };
    let rate = |row: &Row<'_>| snapshot.group(row.group).and_then(|group| group.dead_letter_rate);
    let empty = match snapshot.complete {
        true if snapshot.restricted => ui::empty(
            Icon::DEAD_LETTERS,
            "No dead letters that you may see",
            "Your user needs the permission Get on a group.",
        ),
        true => {
            ui::empty(Icon::DEAD_LETTERS, "No dead letters", "A message becomes one when its last retry has failed.")
        }
        false => ui::empty(Icon::WARNING, "Dead letters unknown", "No broker has reported any."),
    };
    Table::new(rows)
        .search("Search groups", |row| row.group)
        .column(
            Column::text("Group", |row: &Row<'_>| ui::link(group_url(row.group), row.group))
                .sort_by_text(|row| row.group),
        )
        .column(
            Column::number("Pending", |row: &Row<'_>| {
                ui::or_unknown(row.pending.map(|count| pending_sum(count, rest)))
            })
            .sort_by(|row| row.pending.map(PendingCount::upper_bound)),
        )
        .column(
            Column::number("Retained", |row: &Row<'_>| ui::sum(row.retained))
                .sort_by(|row| row.retained.lower_bound())
                .optional(),
        )
        .column(Column::number("Arriving", |row| super::groups::rate(sample, rate(row))).optional())
        .column(age("Oldest pending", DeadLetters::oldest_pending))
        .column(age("Newest", DeadLetters::newest).optional())
        .sorted_by("Pending")
        .empty(empty)
        .render(request)
}

fn age_or_none(time: Option<i64>) -> Html {
    time.map_or_else(ui::none, |time| html! { (format::age(time)) })
}

const MAX_DETAILED_GROUPS: usize = 100;
const CONCURRENT_GROUPS: usize = 8;
const REFRESH_INTERVAL: Duration = Duration::from_secs(15);
