//! Shows and carries out plans, and warns of what Java's commands change without being asked.

use std::collections::BTreeMap;

use admin::metadata::{Hazard, KeptSettings, Patch, Plan, Record, Replacement};
use admin::text::one_line;
use admin::{Broker, Error};
use serde::Serialize;

use crate::{Context, Failure, Opt, Out};

pub(super) const DRY_RUN: Opt = Opt::added_flag("dry-run", "changes nothing; shows the old and new values");
pub(super) const FORCE: Opt = Opt::added_flag("force", "makes a change although it hides or deletes messages");

/// Whether a plan may hide unread messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Guard {
    Enforced,
    Forced,
}

impl Guard {
    /// For a command with [`FORCE`].
    pub(super) fn of(context: &Context) -> Guard {
        if context.has("force") { Guard::Forced } else { Guard::Enforced }
    }
}

#[derive(Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    plan: &'a Plan,
    applied: bool,
}

/// Patches one record on the masters in `-b` or `-c` that have it.
pub(super) async fn alter(context: &Context, record: Record, patch: Patch, guard: Guard) -> Result<(), Failure> {
    if patch.is_empty() {
        return Err(Failure::usage("pass at least one setting to change"));
    }
    let admin = context.admin()?;
    let brokers = admin.brokers(&context.target()?, admin::Replicas::Masters).await?;
    let plan = admin.plan_patches(brokers, &[(record.clone(), patch)]).await?;
    if let Some((_, error)) = plan.unreachable.first() {
        return Err(error.clone().into());
    }
    if plan.has_no_records() {
        return Err(admin::Error::NotFound(record.to_string()).into());
    }
    carry_out(context, &plan, guard).await
}

/// Rejects a plan before any broker changes, or else prints it and, without [`DRY_RUN`], makes its changes.
pub(super) async fn carry_out(context: &Context, plan: &Plan, guard: Guard) -> Result<(), Failure> {
    let is_dry_run = context.has("dry-run");
    let rejects =
        |hazard: &&Hazard| hazard.is_fatal() || hazard.needs_force() && guard == Guard::Enforced && !is_dry_run;
    let (reasons, warnings): (Vec<_>, Vec<_>) = plan.hazards.iter().partition(rejects);
    warnings.into_iter().for_each(|hazard| context.warn(hazard));
    if let Some((first, others)) = reasons.split_first() {
        others.iter().for_each(|hazard| context.warn(hazard));
        let remedy = match first {
            _ if reasons.iter().any(|it| it.is_fatal()) => "",
            Hazard::HidesMessages { groups, .. } if !groups.is_empty() => " Let the groups finish, or pass --force.",
            _ => " If that is intended, pass --force.",
        };
        return Err(Failure::new(format!("{first}. Nothing has changed.{remedy}")));
    }
    let outcomes = if is_dry_run { admin::PerBroker::default() } else { context.admin()?.execute(plan).await };
    let printed = context.emit(&Report { plan, applied: !is_dry_run && outcomes.is_complete() }, |out| {
        print_changes(out, plan);
        match () {
            () if plan.step_count() == 0 => outln!(out, "Nothing to change."),
            () if is_dry_run && guard == Guard::Enforced && plan.hazards.iter().any(Hazard::needs_force) => {
                outln!(out, "Dry run: nothing has changed. The change needs --force.");
            }
            () if is_dry_run => outln!(out, "Dry run: nothing has changed."),
            () if outcomes.is_complete() => outln!(out, "Done."),
            () => outln!(out, "Only some of these changes may have been made. --dry-run shows what is left."),
        }
    });
    Failure::unless_complete(&outcomes).and(printed)
}

/// One line for each changed setting, and one for each new or removed record.
pub(super) fn print_changes(out: &mut Out, plan: &Plan) {
    for change in &plan.changes {
        let differences = change.differences();
        let lines = match change.is_creation() {
            false => differences.iter().map(ToString::to_string).collect(),
            true => {
                let settings: Vec<_> = differences.iter().map(|it| format!("{}={}", it.setting, it.new)).collect();
                vec![format!("missing -> {}", settings.join(" "))]
            }
        };
        for line in lines {
            outln!(out, "{}", one_line(&format!("{}: {}: {line}", change.broker_name(), change.record)));
        }
    }
    for removal in &plan.removals {
        outln!(out, "{}", one_line(&format!("{}: {}: present -> removed", removal.broker.name, removal.record)));
    }
}

/// For each broker, the settings to keep of each replaced record.
pub(super) struct KeptByBroker(BTreeMap<Broker, Result<Vec<KeptSettings>, Error>>);

impl KeptByBroker {
    /// Asks the brokers before topics or groups are replaced, and warns of the unread messages that this hides.
    pub(super) async fn find(
        context: &Context,
        brokers: &[Broker],
        replacements: Vec<Replacement>,
    ) -> Result<Self, Failure> {
        let (admin, asked) = (context.admin()?, &replacements);
        let ask = |broker: Broker| async move { admin.kept_settings(&broker, asked).await };
        let outcomes = admin.each(brokers.to_vec(), ask).await;
        let stated = replacements.into_iter().map(|it| Replacement { sent: it.given.clone(), ..it });
        warn_of_replacement(context, brokers, stated.collect()).await;
        Ok(KeptByBroker(outcomes.into_iter().collect()))
    }

    /// Returns the settings to keep on one of the brokers, in the order of the replacements.
    pub(super) fn on(&self, broker: &Broker) -> Result<&[KeptSettings], Error> {
        self.0[broker].as_deref().map_err(Error::clone)
    }
}

/// Warns of the unread messages that replacements hide, and of each setting that they reset. A failure is silent: the
/// command needs no permission to read.
pub(super) async fn warn_of_replacement(context: &Context, brokers: &[Broker], replacements: Vec<Replacement>) {
    let Ok(admin) = context.admin() else { return };
    let (patches, given): (Vec<_>, BTreeMap<_, _>) =
        replacements.into_iter().map(|it| ((it.record.clone(), it.sent), (it.record, it.given))).unzip();
    let Ok(plan) = admin.plan_patches(brokers.to_vec(), &patches).await else { return };
    plan.hazards
        .iter()
        .filter(|it| matches!(it, Hazard::HidesMessages { .. } | Hazard::DeletesMessages { .. }))
        .for_each(|hazard| context.warn(hazard));
    let mut resets = BTreeMap::<_, Vec<_>>::new();
    for change in &plan.changes {
        for difference in change.differences().iter().filter(|it| !given[&change.record].has(&it.setting)) {
            resets.entry((&change.record, difference.to_string())).or_default().push(change.broker_name());
        }
    }
    for ((record, difference), brokers) in resets {
        context.warn(format_args!("{record} on {}: this also resets {difference}", brokers.join(", ")));
    }
}
