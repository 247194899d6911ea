//! Lists dead letters, and delivers them to their group again.

use std::cell::OnceCell;
use std::ops::ControlFlow;

use admin::diagnosis::units;
use admin::redrive::{LetterFilter, Outcome, Redrive, RedriveProgress, Redriven, RetryMode, Selection};
use admin::text::one_line;
use admin::time;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;

use super::{counted, interrupted, unless_failed};
use crate::{Command, Context, Failure, Opt};

pub(super) const REDRIVE: Command =
    Command::new("redrive", "Delivers dead letters to their group again, or lists them", |context| {
        Box::pin(run(context))
    })
    .options(&[
        Opt::value("g", "group", "the consumer group; it may be offline"),
        Opt::value("i", "ids", "only these dead letters: offset ids or unique keys, separated by commas").list(','),
        Opt::added("find", "only dead letters with this key or id, or with this string in their body"),
        Opt::added("from", "only dead letters from this store time on, such as now-1h"),
        Opt::added("to", "only dead letters up to this store time"),
        Opt::added_flag("list", "shows the number and age of dead letters, of -g or of all groups"),
        Opt::added_flag("dry-run", "shows what would be redriven, and changes nothing"),
        Opt::added("rate", "the maximum number of messages per second; default: 100"),
        Opt::added("mode", "pull for push consumers of remoting clients, pop for gRPC consumers; default: inferred"),
        Opt::added_flag("again", "includes dead letters that were redriven before"),
    ])
    .details(
        "A copy of each pending dead letter goes to the group's retry topic, so no other group gets it. The progress \
             is kept on the brokers: after an interruption, run the command again. To read dead letters, use \
             `tail -t %DLQ%GROUP`.",
    )
    .stream();

async fn run(context: &Context) -> Result<(), Failure> {
    let has_filter = ["find", "from", "to"].iter().any(|key| context.has(key));
    if has_filter && (context.has("i") || context.has("list")) {
        return Err(Failure::usage("--find, --from and --to cannot be combined with -i or --list"));
    }
    if context.has("list") {
        return list(context).await;
    }
    let redrive = options(context)?;
    // Drawn on stderr, and only on a terminal.
    let bar = ProgressBar::no_length();
    bar.set_style(ProgressStyle::with_template("{wide_bar} {pos}/{len}, {eta} left").map_err(Failure::new)?);
    let stop = OnceCell::new();
    let report = |result: &Redriven, progress: &RedriveProgress| {
        bar.set_length(progress.total);
        bar.set_position(progress.done());
        let is_shown = redrive.dry_run || context.is_json() || matches!(result.outcome, Outcome::Failed { .. });
        if is_shown && let Err(failure) = bar.suspend(|| emit(context, result)) {
            let _ = stop.set(failure);
        }
        if stop.get().is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    let interrupted = interrupted()?;
    let mut running = std::pin::pin!(context.admin()?.redrive(&redrive, report));
    let progress = tokio::select! {
        progress = &mut running => progress,
        () = interrupted => {
            let _ = stop.set(Failure::new("interrupted"));
            running.await
        }
    };
    bar.finish_and_clear();
    let progress = progress?;
    let printed = context.emit_item(&progress, |out| {
        let RedriveProgress { redriven, skipped, failed, total, .. } = progress;
        let (verb, total) = (if redrive.dry_run { "would redrive" } else { "redrove" }, counted(total, "dead letter"));
        outln!(out, "{verb} {redriven} of {total} to {}; {skipped} redriven before, {failed} failed", redrive.group);
    });
    unless_failed(&progress.failures)?;
    match stop.get() {
        Some(Failure::ClosedOutput) if redrive.dry_run => Ok(()),
        Some(cause) if progress.done() < progress.total => {
            Err(Failure::new(format!("{cause}; run it again to continue")))
        }
        _ if progress.failed > 0 => {
            Err(Failure::new(format!("{} not redriven", counted(progress.failed, "dead letter"))))
        }
        _ => printed,
    }
}

fn options(context: &Context) -> Result<Redrive, Failure> {
    let mut redrive = Redrive::new(context.required("g")?);
    // An empty list must not select everything.
    let ids = |list: &str| {
        let ids: Vec<_> = list.split(',').map(str::trim).filter(|id| !id.is_empty()).map(str::to_owned).collect();
        (!ids.is_empty()).then_some(ids)
    };
    redrive.selection = match context.read("i", "ids separated by commas", ids)? {
        Some(ids) => Selection::Ids(ids),
        None => Selection::Matching { filter: filter(context)?, end: None },
    };
    redrive.rate = context.parse("rate")?.unwrap_or(redrive.rate);
    let mode = |name| [RetryMode::Pull, RetryMode::Pop].into_iter().find(|mode| mode.name() == name);
    redrive.mode = context.read("mode", "pull or pop", mode)?;
    (redrive.again, redrive.dry_run) = (context.has("again"), context.has("dry-run"));
    Ok(redrive)
}

fn filter(context: &Context) -> Result<LetterFilter, Failure> {
    // An empty value must not select everything.
    if let Some(key) = ["find", "from", "to"].iter().find(|key| context.raw(key).is_some_and(|it| it.trim().is_empty()))
    {
        return Err(Failure::usage(format!("--{key} is empty")));
    }
    let term = context.get("find").map(str::to_owned);
    Ok(LetterFilter { from: context.time("from")?, until: context.time("to")?, term })
}

fn emit(context: &Context, result: &Redriven) -> Result<(), Failure> {
    context.emit_item(result, |out| {
        out!(out, "{}  {}  ", result.offset_id, one_line(&result.id));
        match &result.outcome {
            Outcome::Redriven { retry_topic } => outln!(out, "to {retry_topic}"),
            Outcome::Skipped => outln!(out, "redriven before"),
            Outcome::Failed { error } => outln!(out, "failed: {error}"),
        }
    })
}

async fn list(context: &Context) -> Result<(), Failure> {
    let admin = context.admin()?;
    let groups = match context.get("g") {
        Some(group) => vec![group.to_owned()],
        None => admin.dead_letter_groups().await?,
    };
    let row = |[group, pending, total, oldest, newest]: [&str; 5]| {
        format!("{group:<40}  {pending:>9}  {total:>9}  {oldest:>15}  {newest:>11}")
    };
    context.text(|out| outln!(out, "{}", row(["#Group", "#Pending", "#Stored", "#Oldest Pending", "#Newest"])))?;
    let age = |time: Option<i64>| time.map_or("-".to_owned(), |time| units::duration(time::between(time, time::now())));
    let mut failures = Vec::new();
    for group in &groups {
        let letters = admin.dead_letters(group).await;
        match letters.and_then(|letters| letters.failures.first().cloned().map_or(Ok(letters), Err)) {
            Ok(letters) => {
                let pending = admin.count_pending_letters(&letters).await.upper_bound();
                let total = letters.total();
                let (oldest, newest) = (letters.oldest_pending(), letters.newest());
                let item = json!({
                    "group": group, "pending": pending, "stored": total, "oldestPending": oldest, "newest": newest
                });
                let text = row([group, &pending.to_string(), &total.to_string(), &age(oldest), &age(newest)]);
                context.emit_item(&item, |out| outln!(out, "{text}"))?;
            }
            Err(error) if error.is_denied() && !context.has("g") && !admin.may_read_dead_letters(group).await => {}
            Err(error) => {
                let text = row([group, "unknown", "unknown", "-", "-"]);
                context.emit_item(&json!({ "group": group, "error": error }), |out| outln!(out, "{text}"))?;
                if !failures.contains(&error) {
                    failures.push(error);
                }
            }
        }
    }
    unless_failed(&failures)
}
