//! Previews and carries out the creation or the edit of a topic or a group.

pub(super) mod fields;
mod retry_delays;

use admin::metadata::{Change, Difference, Hazard, Kind, Patch, Plan, Record};
use admin::{Broker, Error};
use maud::{Html, html};

use self::fields::{Field, Setting};
use crate::action::{self, Done, Preview};
use crate::request::Request;
use crate::response::Failure;
use crate::ui::{self, Column, Table, Tone, Url};

/// The plan of a submitted form. It changes at least one broker, and no broker would reject it.
pub(super) struct FormPlan<'a> {
    request: &'a Request,
    record: Record,
    /// The fields that know the options of `mqadmin`.
    fields: &'static [Field],
    plan: Plan,
}

impl<'a> FormPlan<'a> {
    /// Plans the edit of a [`fields::editor`] on those of `masters` that the user has chosen.
    pub(super) async fn of_edit(
        request: &'a Request,
        record: Record,
        fields: &'static [Field],
        mut masters: Vec<Broker>,
    ) -> Result<FormPlan<'a>, Failure> {
        let patch = fields::patch(request, fields)?;
        if patch.is_empty() {
            return Err(Failure::invalid("Nothing has changed, because you have edited no field."));
        }
        masters.retain(|broker| request.get("broker").is_none_or(|chosen| chosen == broker.name));
        let plan = request.admin().plan_patches(masters, &[(record.clone(), patch)]).await?;
        let if_empty = match plan.has_no_records() {
            true => Failure::not_found(format!("No chosen broker has the {record}.")),
            false => Failure::invalid("Nothing has changed, because the brokers have these values already."),
        };
        FormPlan { request, record, fields, plan }.checked(if_empty)
    }

    /// Plans the creation of a record on those of `masters` that lack it.
    pub(super) async fn of_creation(
        request: &'a Request,
        record: Record,
        fields: &'static [Field],
        masters: Vec<Broker>,
        patch: &Patch,
    ) -> Result<FormPlan<'a>, Failure> {
        let plan = request.admin().plan_creation(masters, &record, patch).await?;
        let if_empty = Failure::invalid(format!("The {record} exists already."));
        FormPlan { request, record, fields, plan }.checked(if_empty)
    }

    pub(super) fn changes(&self) -> &[Change] {
        &self.plan.changes
    }

    /// Returns the preview. `warnings` follow the hazards of the plan.
    pub(super) fn preview(&self, title: String, warnings: Html, cancel: Url) -> Preview {
        let effect = html! {
            (absent_brokers(self.plan.unreachable.iter().map(|(broker, _)| broker)))
            @for hazard in &self.plan.hazards {
                (ui::notice(if hazard.needs_force() { Tone::Critical } else { Tone::Warning }, sentence(hazard)))
            }
            (warnings)
            (self.differences())
        };
        let button = if self.needs_force() { "Apply anyway" } else { "Apply" };
        Preview::new(title, effect, self.commands(), button, cancel).state(&self.plan.fingerprint())
    }

    /// Returns the preview of a creation that concerns a record which some brokers have, or may have.
    pub(super) fn preview_creation(&self, cancel: Url) -> Preview {
        let record = &self.record;
        let (verb, note) = match self.plan.has_no_records() {
            true => ("Create", format!("No running broker has the {record}, but an absent one may have it.")),
            false => (
                "Complete",
                format!("Some brokers have the {record}, and keep its settings. This adds it to the others."),
            ),
        };
        self.preview(format!("{verb} {record}"), html! { p { (note) } }, cancel)
    }

    /// Makes the changes, if they are those of the preview. Only a record that no broker can have needs no preview.
    pub(super) async fn execute(&self, message: Html, next: Url) -> Result<Done, Failure> {
        let is_new = self.plan.has_no_records() && self.plan.unreachable.is_empty();
        if !is_new {
            action::check_state(self.request, &self.plan.fingerprint())?;
        }
        let outcomes = self.request.admin().execute(&self.plan).await;
        let message = html! {
            (message)
            @if is_new { @for hazard in &self.plan.hazards { " " (sentence(hazard)) } }
        };
        Done::new(message, next).command(self.commands()).on_brokers(&outcomes)
    }

    fn checked(self, if_empty: Failure) -> Result<FormPlan<'a>, Failure> {
        if let Some(hazard) = self.plan.hazards.iter().find(|hazard| hazard.is_fatal()) {
            return Err(Failure::invalid(sentence(hazard)));
        }
        match self.plan.unreachable.first() {
            _ if !self.plan.changes.is_empty() => Ok(self),
            Some((broker, error)) => Err(still_absent(broker, error)),
            None => Err(if_empty),
        }
    }

    fn needs_force(&self) -> bool {
        self.plan.hazards.iter().any(Hazard::needs_force)
    }

    /// Returns a table with each setting that changes on each broker.
    fn differences(&self) -> Html {
        type Row<'a> = (&'a Change, Difference);
        let rows =
            self.changes().iter().flat_map(|change| change.differences().into_iter().map(move |it| (change, it)));
        // The completion of a topic also creates its groups.
        let setting = |(change, difference): &Row<'_>| match change.record == self.record {
            true => difference.setting.clone(),
            false => format!("{} of {}", difference.setting, change.record),
        };
        Table::new(rows)
            .column(Column::text("Broker", |(change, _): &Row<'_>| change.broker_name().to_owned()))
            .column(Column::text("Setting", setting))
            .column(Column::text("Now", |(_, difference): &Row<'_>| html! { span.mono { (difference.old) } }))
            .column(Column::text("After", |(_, difference): &Row<'_>| html! { strong.mono { (difference.new) } }))
            .render(self.request)
    }

    fn commands(&self) -> String {
        let mut changes = self.changes().iter().filter(|change| change.record == self.record);
        if self.plan.has_no_records() {
            return changes.next().map(|change| self.command(change, "-c", &change.broker.cluster)).unwrap_or_default();
        }
        Vec::from_iter(changes.map(|change| self.command(change, "-b", &change.broker.address))).join("\n")
    }

    fn command(&self, change: &Change, target_option: &str, target: &str) -> String {
        let (update, alter, name_option, attributes_option) = match self.record.kind {
            Kind::Topic => ("updateTopic", "alterTopic", "-t", "-a"),
            _ => ("updateSubGroup", "alterSubGroup", "-g", "--attributes"),
        };
        let command = self.request.mqadmin(if change.is_creation() { update } else { alter });
        let mut command = command.option(target_option, target).option(name_option, &self.record.name);
        let differences = change.differences();
        for Setting(name, option) in self.fields.iter().filter_map(Field::setting) {
            command = command.optional(option, differences.iter().find(|it| it.setting == *name).map(|it| &it.new));
        }
        let entry = |(name, value): (String, String)| if value.is_empty() { name } else { format!("{name}={value}") };
        let attributes = Vec::from_iter(change.attribute_changes().into_iter().map(entry)).join(",");
        let command = command.optional(attributes_option, Some(attributes).filter(|list| !list.is_empty()));
        if self.needs_force() { command.flag("--force") } else { command }.to_string()
    }
}

/// Warns of the brokers that an action will miss.
pub(super) fn absent_brokers<'a>(brokers: impl Iterator<Item = &'a Broker>) -> Html {
    html! {
        @for broker in brokers {
            (ui::notice(Tone::Critical, html! {
                "The broker " strong { (broker.name) } " is not available, so the action will fail on it. "
                "Repeat the action when that broker is back."
            }))
        }
    }
}

/// Returns the failure of an action that has work left only on a broker that is down.
pub(super) fn still_absent(broker: &Broker, error: &Error) -> Failure {
    Failure::unavailable(format!("Nothing has changed: {error}. Repeat the action when {} is back.", broker.name))
}

fn sentence(hazard: &Hazard) -> String {
    let mut text = format!("{}.", hazard.to_string().trim_end_matches('.'));
    text.get_mut(..1).into_iter().for_each(str::make_ascii_uppercase);
    text
}
