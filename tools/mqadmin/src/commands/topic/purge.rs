//! `purge`: empties a topic, and keeps the topic.

use admin::diagnosis::units::counted;
use admin::drain::describe;
use admin::purge::{PurgeMode, PurgePreview, PurgeReport, total};
use admin::text::one_line;
use admin::time;
use serde_json::json;

use super::TOPIC;
use crate::commands::changes::DRY_RUN;
use crate::{Command, Context, Failure, Opt, Out};

pub(super) const PURGE: Command =
    Command::new("purge", "Removes a topic's messages, and keeps the topic and its groups", |context| {
        Box::pin(purge(context))
    })
    .options(&[
        TOPIC,
        Opt::added("before", "removes only the messages that were stored before this time, such as now-1d"),
        DRY_RUN,
        Opt::added_flag("force", "also removes messages that have not been delivered"),
    ]);

async fn purge(context: &Context) -> Result<(), Failure> {
    let admin = context.admin()?;
    let topic = context.required("t")?;
    let before = context.time("before")?;
    let PurgePreview { masters, total: planned } = admin.preview_purge(topic, before).await?;
    let scope = before.map(|time| format!(" from before {}", time::with_seconds(time))).unwrap_or_default();
    let brokers = Vec::from_iter(masters.iter().map(|master| master.name.as_str())).join(", ");
    let print_plan = |out: &mut Out| {
        outln!(out, "The purge of {topic} removes {}{scope} on {brokers}.", counted(planned.messages, "message"));
        print_undelivered(out, &planned);
    };
    let is_rejected = !planned.undelivered.is_empty() && !context.has("force");
    if context.has("dry-run") || is_rejected {
        context.emit(&json!({"topic": topic, "purged": false, "total": planned}), print_plan)?;
        return match context.has("dry-run") {
            true => Ok(()),
            false => {
                Err(Failure::new("nothing is purged, because messages are undelivered. Pass --force to remove them."))
            }
        };
    }
    if !context.is_json() {
        context.text(print_plan)?;
    }
    let mode = if context.has("force") { PurgeMode::Force } else { PurgeMode::OnlyDelivered };
    let outcomes = admin.purge(masters, topic, before, mode).await;
    let purged = total(outcomes.successes().map(|(_, report)| report));
    let report = json!({"topic": topic, "purged": outcomes.is_complete(), "total": purged, "brokers": outcomes});
    context.emit(&report, |out| {
        for (broker, report) in outcomes.successes() {
            outln!(out, "Purged {} on {}.", counted(report.messages, "message"), broker.name);
        }
        if outcomes.successes().next().is_some() {
            outln!(out, "Their bytes stay on the disks until retention deletes their files.");
        }
    })?;
    Failure::unless_complete(&outcomes)
}

fn print_undelivered(out: &mut Out, report: &PurgeReport) {
    if report.undelivered.is_empty() {
        return outln!(out, "No group is waiting for any of them.");
    }
    outln!(out, "At most these messages would never be delivered:");
    report.undelivered.iter().for_each(|pending| outln!(out, "  {}", one_line(&describe(pending))));
}
