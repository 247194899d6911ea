//! Shows what a reset will do, or has done.

use admin::offsets::{QueueReset, ResetPlan};
use maud::{Html, html};

use crate::ui::{self, Tone, format};

/// The most queues that a preview lists.
const MAX_ROWS: usize = 200;

/// Returns the number of messages that the group will not consume.
pub(super) fn skipped(plans: &[ResetPlan]) -> i64 {
    plans.iter().map(ResetPlan::skipped).fold(0, i64::saturating_add)
}

pub(super) fn summary(plans: &[ResetPlan]) -> String {
    if is_broadcast(plans) {
        return "The members broadcast, and each has its own offsets. So it is unknown how many messages they skip or \
                consume again."
            .to_owned();
    }
    let repeated = plans.iter().map(ResetPlan::repeated).fold(0, i64::saturating_add);
    let [skipped, repeated] = [skipped(plans), repeated].map(|count| format::plural(count, "message"));
    let summary = format!("The group skips {skipped} and consumes {repeated} again.");
    match possibly_skipped(plans) {
        0 => summary,
        count => format!(
            "{summary} It skips up to {} more in the queues without an old offset, which an undo does not restore.",
            format::count(count)
        ),
    }
}

/// Returns the summary, and a table of the queues.
pub(super) fn details(plans: &[ResetPlan]) -> Html {
    let is_broadcast = is_broadcast(plans);
    let may_skip = is_broadcast || skipped(plans) > 0 || possibly_skipped(plans) > 0;
    let count = |count: i64| html! { (format::count(count)) };
    let row = |row: &QueueReset| {
        let if_known = |value: Html| if row.old_offset.is_some() { value } else { ui::unknown() };
        html! {
            td {
                @if plans.len() > 1 { span.name { (row.queue.topic) } " · " }
                (row.queue.broker) " · queue " (row.queue.queue_id)
            }
            td.number { (row.old_offset.map_or_else(if is_broadcast { ui::unknown } else { ui::none }, count)) }
            td.number { (count(row.new_offset)) }
            td.number { (if_known(count(row.skipped()))) }
            td.number { (if_known(count(row.repeated()))) }
        }
    };
    let queues = Vec::from_iter(plans.iter().flat_map(|plan| &plan.queues));
    html! {
        (ui::notice(if may_skip { Tone::Warning } else { Tone::Info }, summary(plans)))
        div.table { div.scroll { table {
            thead { tr {
                th { "Queue" }
                @for title in ["Old offset", "New offset", "Skipped", "Repeated"] { th.number { (title) } }
            } }
            tbody { @for queue in queues.iter().take(MAX_ROWS) { tr { (row(queue)) } } }
        } } }
        @if queues.len() > MAX_ROWS { p.muted { "and " (format::count(queues.len() - MAX_ROWS)) " more" } }
    }
}

fn possibly_skipped(plans: &[ResetPlan]) -> i64 {
    plans.iter().map(ResetPlan::possibly_skipped).fold(0, i64::saturating_add)
}

fn is_broadcast(plans: &[ResetPlan]) -> bool {
    plans.iter().any(|plan| plan.is_broadcast)
}
