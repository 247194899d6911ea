//! The preview, start and progress of a replay.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use admin::CommandLine;
use admin::access::Operation;
use admin::messages::Message;
use admin::redrive::{
    DEFAULT_RATE, LetterFilter, MAX_CHECKED_LETTERS, Outcome, PendingCount, Redrive, Redriven, RetryMode, Selection,
};
use admin::topics::dead_letter_topic;
use maud::{Html, html};

use super::jobs::Job;
use super::{filter, group_url, is_group_deleted};
use crate::action::{self, Done, Preview};
use crate::pages::messages::{id_url, list};
use crate::request::Request;
use crate::response::{Failure, Response};
use crate::ui::{self, Column, Page, Table, Tone, Url, form, format};

/// The button that replays one dead letter, if that is possible.
pub(in crate::pages) async fn button(request: &Request, group: &str, letter: &Message) -> Html {
    if !request.may(Operation::Redrive(group)).await || is_group_deleted(request, group).await {
        return Html::default();
    }
    let fields =
        html! { (form::hidden("group", group)) (form::hidden("id", letter.offset_id())) (form::submit("Redrive…")) };
    form::post(request, "/dead-letters/replay", fields)
}

/// Says why the dead letters of a deleted group cannot be redriven.
pub(super) fn deleted_group(group: &str) -> String {
    format!("The group {group} was deleted. You can export its dead letters, or create it again to redrive them.")
}

pub(super) async fn preview(request: &Request) -> Result<Preview, Failure> {
    let _permit = request.scan_permit()?;
    let group = request.required("group")?;
    let stored = request.admin().dead_letters(group).await?;
    if request.admin().is_group_deleted(&stored).await {
        return Err(Failure::invalid(deleted_group(group)));
    }
    let selection = match selected_ids(request)? {
        Some(ids) => Selection::Ids(ids),
        None => Selection::Matching {
            filter: LetterFilter { until: stored.newest(), ..filter(request)? },
            end: Some(stored.end()),
        },
    };
    let redrive = parse(request, selection)?;
    let dry_run = Redrive { dry_run: true, ..redrive.clone() };
    let is_by_id = matches!(redrive.selection, Selection::Ids(_));
    let mut letters = Vec::new();
    let progress = request.admin().redrive(&dry_run, |letter, progress| {
        if is_by_id || (letters.len() < PREVIEW_LETTERS && letter.outcome != Outcome::Skipped) {
            letters.push(letter.clone());
        }
        // A large set is not counted exactly, so its examples are enough.
        let has_examples = progress.total > MAX_CHECKED_LETTERS && letters.len() == PREVIEW_LETTERS;
        if has_examples || progress.done() == MAX_CHECKED_LETTERS {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    });
    let progress = progress.await?;
    let most = progress.total - progress.skipped;
    if most == 0 && !is_by_id {
        let none = || Failure::invalid("No pending dead letter matches, so there is nothing to redrive.");
        return Err(progress.failures.first().map_or_else(none, Failure::from));
    }
    let is_exact = redrive.again || progress.done() == progress.total;
    let count = |count| if is_exact { PendingCount::Exact(count) } else { PendingCount::AtMost(count) };
    let unlisted = most.saturating_sub(letters.len() as u64);
    let sample = request.sample().await?;
    let is_offline =
        sample.snapshot.group(&redrive.group).and_then(|group| group.members.as_ref()).is_some_and(Vec::is_empty);
    let duration = Duration::from_secs(most.div_ceil(redrive.rate.get().into()));
    let effect = html! {
        p {
            "Each dead letter is copied to a retry topic that only " strong { (redrive.group) } " reads. "
            @if is_offline { "The group is offline, and receives the copies when a member connects." }
        }
        @if let Selection::Matching { filter, .. } = &redrive.selection {
            p {
                @if let Some(term) = &filter.term {
                    "Only dead letters that match " strong.name { (list::excerpt(term)) } " are redriven. "
                }
                @if let Some(from) = filter.from { "Those from before " (format::time(from)) " are left out. " }
                "Dead letters that arrive after this preview stay pending."
            }
        }
        (ui::facts([
            ("Dead letters", html! { (count(most)) }),
            ("Rate limit", html! { (format::count(redrive.rate.get())) " per second" }),
            ("Estimated time", html! { (format::duration(duration)) }),
        ]))
        (crate::pages::groups::incomplete(&sample.snapshot))
        (list::failures(&progress.failures))
        (results(&redrive.group, letters.iter(), ["Will be redriven", "Will fail"]).render(request))
        @if unlisted > 0 { p.muted { "and " (count(unlisted)) " more" } }
    };
    let title = format!("Redrive dead letters of {}", redrive.group);
    let preview = Preview::new(title, effect, command(request, &redrive), "Redrive", group_url(&redrive.group));
    let Selection::Matching { filter, .. } = &redrive.selection else { return Ok(preview) };
    let text = |time: Option<i64>| time.map(|time| time.to_string()).unwrap_or_default();
    Ok(preview.field("from", text(filter.from)).field("until", text(filter.until)).field("end", stored.end()))
}

pub(super) async fn start(request: &Request) -> Result<Done, Failure> {
    let selection = match selected_ids(request)? {
        Some(ids) => Selection::Ids(ids),
        // The preview has fixed the times and the ends of the queues.
        None => Selection::Matching {
            filter: LetterFilter { from: request.parse("from")?, until: request.parse("until")?, ..filter(request)? },
            end: Some(request.parse("end")?.ok_or_else(action::outdated)?),
        },
    };
    let redrive = parse(request, selection)?;
    let command = command(request, &redrive);
    let job = request.app().replays.start(request.admin().clone(), request.user(), redrive)?;
    Ok(Done::new("Started the redrive in the background.", job_url(&job)).command(command))
}

pub(super) async fn stop(request: &Request) -> Result<Done, Failure> {
    let job = find(request)?;
    job.state.lock().is_stopped = true;
    Ok(Done::new("The redrive stops after the current message. A new one continues from there.", job_url(&job)))
}

pub(super) async fn progress(request: &Request) -> Result<Response, Failure> {
    let job = find(request)?;
    // A job that has ended has its final state, so this is read first.
    let is_running = job.is_running();
    let (status, state) = (status(&job), job.state.lock());
    let (progress, shown) = (&state.progress, state.failed.len() + state.others.len());
    let table = results(&job.group, state.failed.iter().chain(&state.others), ["Redriven", "Failed"]);
    let note = if (shown as u64) < progress.done() { "The first failures and the latest other results" } else { "" };
    let done = format!("{} of {}", format::count(progress.done()), format::count(progress.total));
    let meter = ui::meter(Tone::Info, progress.done() as f64 / progress.total.max(1) as f64);
    let failed_tone = if progress.failed > 0 { Tone::Critical } else { Tone::Neutral };
    let body = html! {
        @for error in &progress.failures { (ui::notice(Tone::Critical, html! { (error) })) }
        div.stats {
            (ui::stat("Progress", done, meter))
            (ui::stat("Redriven", format::count(progress.redriven), "copied to the retry topic"))
            (ui::stat("Skipped", format::count(progress.skipped), "redriven before"))
            (ui::stat_with(failed_tone, "Failed", format::count(progress.failed), "still pending"))
        }
        (ui::card_with("Results", note, table.search("Search IDs", |letter| &letter.id).render(request)))
    };
    let page = Page::new("Redrive", body).badges(status).subtitle(format!("Started {}", format::time(job.started)));
    let page = page.parent("Dead letters", Url::new("/dead-letters")).parent(&job.group, group_url(&job.group));
    if !is_running {
        return Ok(page.into());
    }
    let stop = html! { (form::hidden("id", &job.id)) button.button type="submit" { "Stop" } };
    Ok(page.actions(form::post(request, "/dead-letters/stop", stop)).live_every(PROGRESS_INTERVAL).into())
}

/// The user's replays, for all groups or one.
pub(super) fn recent(request: &Request, group: Option<&str>) -> Html {
    let mut jobs = request.app().replays.of(request.user());
    jobs.retain(|job| group.is_none_or(|group| group == job.group));
    if jobs.is_empty() {
        return Html::default();
    }
    let table = Table::new(jobs)
        .prefix("replays-")
        .column(Column::text(
            "Started",
            |job: &Arc<Job>| html! { a href=(job_url(job)) { (format::time(job.started)) } },
        ))
        .column(Column::text("Group", |job: &Arc<Job>| html! { span.name { (job.group) } }))
        .column(Column::number("Redriven", |job: &Arc<Job>| format::count(job.state.lock().progress.redriven)))
        .column(Column::text("State", |job: &Arc<Job>| status(job)));
    ui::card("Your recent redrives", table.render(request))
}

/// The ticked dead letters; `None` if the user has asked for all that match the filter.
fn selected_ids(request: &Request) -> Result<Option<Vec<String>>, Failure> {
    if request.get("scope") == Some("all") {
        return Ok(None);
    }
    let ids: Vec<_> = request.all("id").map(str::to_owned).collect();
    if !(1..=MAX_SELECTED).contains(&ids.len()) {
        return Err(Failure::invalid(format!("Select between 1 and {MAX_SELECTED} dead letters.")));
    }
    Ok(Some(ids))
}

fn parse(request: &Request, selection: Selection) -> Result<Redrive, Failure> {
    let mut redrive = Redrive { selection, ..Redrive::new(request.required("group")?) };
    redrive.rate = request.parse("rate")?.unwrap_or(DEFAULT_RATE);
    redrive.again = request.parse("again")?.unwrap_or(false);
    redrive.mode = match request.get("mode") {
        None => None,
        Some("pull") => Some(RetryMode::Pull),
        Some("pop") => Some(RetryMode::Pop),
        Some(_) => return Err(Failure::invalid("The mode must be pull or pop.")),
    };
    Ok(redrive)
}

fn command(request: &Request, redrive: &Redrive) -> CommandLine {
    redrive.command_line().name_servers(&request.admin().settings().name_servers)
}

fn find(request: &Request) -> Result<Arc<Job>, Failure> {
    let id = request.required("id")?;
    let job = request.app().replays.of(request.user()).into_iter().find(|job| job.id.matches(id));
    job.ok_or_else(|| {
        Failure::not_found("The console does not remember this redrive. If it was interrupted, start a new one.")
    })
}

fn job_url(job: &Job) -> Url {
    Url::new("/dead-letters/job").with("id", &job.id)
}

fn status(job: &Job) -> Html {
    let (is_running, state) = (job.is_running(), job.state.lock());
    let progress = &state.progress;
    let (tone, text) = match () {
        () if is_running => (Tone::Info, "Running"),
        () if progress.failed > 0 || !progress.failures.is_empty() => (Tone::Critical, "Ended with errors"),
        () if progress.done() < progress.total => (Tone::Warning, "Stopped"),
        () => (Tone::Good, "Finished"),
    };
    ui::badge(tone, text)
}

fn results<'a>(
    group: &str,
    letters: impl Iterator<Item = &'a Redriven>,
    [replayed, failed]: [&'static str; 2],
) -> Table<'a, &'a Redriven> {
    let topic = dead_letter_topic(group);
    let id = move |letter: &&Redriven| {
        html! {
            a.mono href=(id_url(&topic, &letter.offset_id)) { (list::excerpt(&letter.id)) }
        }
    };
    let result = move |letter: &&Redriven| match &letter.outcome {
        Outcome::Redriven { retry_topic } => {
            html! { (ui::badge(Tone::Good, replayed)) " " span.muted.name { "to " (retry_topic) } }
        }
        Outcome::Skipped => html! { (ui::badge(Tone::Neutral, "Skipped")) " " span.muted { "redriven before" } },
        Outcome::Failed { error } => html! { (ui::badge(Tone::Critical, failed)) " " span.name { (error) } },
    };
    Table::new(letters).column(Column::text("Message ID", id)).column(Column::text("Result", result))
}

const MAX_SELECTED: usize = 50;
const PREVIEW_LETTERS: usize = 5;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
