//! The fields of a form for the settings of a topic or a group.
//!
//! An edit form also submits the values that it has shown. Only the fields that the user has changed enter the patch.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use admin::Broker;
use admin::metadata::Patch;
use maud::{Html, html};
use remoting::attributes::Attributes;
use serde::Deserialize;
use serde_json::Value;

use super::retry_delays;
use crate::pages::topics::{READ_WRITE, parse_pairs};
use crate::request::Request;
use crate::response::Failure;
use crate::ui::{self, form};

/// The text of a setting on which the brokers disagree. Each broker keeps its value unless the user replaces the text.
const DIFFERS: &str = "(differs)";
const YES_OR_NO: &[(&str, &str)] = &[("true", "Yes"), ("false", "No")];

/// One field of a form.
pub(crate) struct Field {
    /// Its name in the form.
    pub(crate) name: &'static str,
    pub(crate) label: &'static str,
    pub(crate) hint: &'static str,
    pub(crate) control: Control,
}

/// What a field edits.
pub(crate) enum Control {
    Number(Setting, RangeInclusive<i64>),
    Switch(Setting),
    /// The read and write bits of a topic, with a label for each combination.
    Permission(Setting, &'static [(&'static str, &'static str)]),
    RetryDelays(Setting),
    /// An attribute with its choices, or with none for a number. An empty value removes it.
    Attribute(&'static str, &'static [(&'static str, &'static str)]),
    /// All attributes except these, one on each line.
    AttributesExcept(&'static [&'static str]),
}

/// A setting's name in Java's JSON, and its option in `mqadmin`.
pub(crate) struct Setting(pub(crate) &'static str, pub(crate) &'static str);

/// Returns the fields that edit a record, with a choice of brokers. `configs` has the record's JSON on each broker.
pub(crate) fn editor(fields: &[Field], configs: &[(&Broker, Value)]) -> Html {
    let brokers = configs.iter().map(|(broker, _)| (broker.name.as_str(), broker.name.as_str()));
    let brokers = [("", "All its brokers")].into_iter().chain(brokers);
    let input = |field: &Field| {
        let shown = field.common_text(configs);
        let hint = if shown == DIFFERS { field.labels_by_broker(configs) } else { field.hint.to_owned() };
        html! { (field.input(&shown, &hint)) (form::hidden(&field.shown_name(), &shown)) }
    };
    let (wide, narrow): (Vec<_>, Vec<_>) =
        fields.iter().partition(|field| matches!(field.control, Control::AttributesExcept(_)));
    html! {
        div.fields {
            (form::field("Apply to", "", form::select("broker", "", brokers)))
            @for field in narrow { (input(field)) }
        }
        @for field in wide { (input(field)) }
        div.buttons { (form::submit("Preview changes")) }
    }
}

/// Returns the values of the fields, for a user who may not change them.
pub(crate) fn facts(fields: &[Field], configs: &[(&Broker, Value)]) -> Html {
    ui::facts(fields.iter().map(|field| {
        let text = common(configs.iter().map(|(_, config)| field.label_of(config)));
        (field.label, html! { @if text == DIFFERS { (field.labels_by_broker(configs)) } @else { (text) } })
    }))
}

/// Returns the fields for a new record, with the values of `config`.
pub(crate) fn with_defaults(fields: &[Field], config: &Value) -> Html {
    html! { div.fields { @for field in fields { (field.input(&field.text(config), field.hint)) } } }
}

/// Returns the settings whose fields the user has changed.
pub(crate) fn patch(request: &Request, fields: &[Field]) -> Result<Patch, Failure> {
    let mut patch = Patch::default();
    for field in fields {
        let shown_name = field.shown_name();
        let [entered, shown] = [field.name, shown_name.as_str()].map(|name| request.all(name).next().map(str::trim));
        if let Some(entered) = entered.filter(|entered| Some(*entered) != shown) {
            patch = field.add_to(patch, entered, shown.unwrap_or_default())?;
        }
    }
    Ok(patch)
}

impl Field {
    /// Returns the setting, unless the field edits attributes.
    pub(super) fn setting(&self) -> Option<&Setting> {
        match &self.control {
            Control::Number(setting, _)
            | Control::Switch(setting)
            | Control::Permission(setting, _)
            | Control::RetryDelays(setting) => Some(setting),
            Control::Attribute(..) | Control::AttributesExcept(_) => None,
        }
    }

    fn shown_name(&self) -> String {
        format!("shown-{}", self.name)
    }

    fn choices(&self) -> &'static [(&'static str, &'static str)] {
        match self.control {
            Control::Switch(_) => YES_OR_NO,
            Control::Permission(_, choices) | Control::Attribute(_, choices) => choices,
            _ => &[],
        }
    }

    fn text(&self, config: &Value) -> String {
        match &self.control {
            Control::Number(Setting(name, _), _) | Control::Switch(Setting(name, _)) => config[name].to_string(),
            Control::Permission(Setting(name, _), _) => {
                (config[name].as_i64().unwrap_or_default() & i64::from(READ_WRITE)).to_string()
            }
            Control::RetryDelays(Setting(name, _)) => {
                retry_delays::format(Deserialize::deserialize(&config[name]).unwrap_or_default())
            }
            Control::Attribute(name, _) => config["attributes"][name].as_str().unwrap_or_default().to_owned(),
            Control::AttributesExcept(others) => attribute_lines(&[config], others),
        }
    }

    fn label_of(&self, config: &Value) -> String {
        let text = self.text(config);
        match self.choices().iter().find(|(value, _)| *value == text) {
            Some((_, label)) => (*label).to_owned(),
            None if text.is_empty() => "not set".to_owned(),
            None => text,
        }
    }

    fn labels_by_broker(&self, configs: &[(&Broker, Value)]) -> String {
        let labels = configs.iter().map(|(broker, config)| format!("{}: {}", broker.name, self.label_of(config)));
        Vec::from_iter(labels).join(", ")
    }

    fn common_text(&self, configs: &[(&Broker, Value)]) -> String {
        let configs = Vec::from_iter(configs.iter().map(|(_, config)| config));
        match self.control {
            Control::AttributesExcept(others) => attribute_lines(&configs, others),
            _ => common(configs.iter().map(|config| self.text(config))),
        }
    }

    fn input(&self, text: &str, hint: &str) -> Html {
        let choices = self.choices();
        let control = match self.control {
            Control::AttributesExcept(_) => html! { textarea name=(self.name) rows="3" spellcheck="false" { (text) } },
            _ if choices.is_empty() => form::input(self.name, text, ""),
            _ => {
                let other = choices.iter().all(|(value, _)| *value != text).then_some((text, text));
                form::select(self.name, text, choices.iter().copied().chain(other))
            }
        };
        form::field(self.label, hint, control)
    }

    fn add_to(&self, patch: Patch, entered: &str, shown: &str) -> Result<Patch, Failure> {
        let invalid = |wanted: &str| Failure::invalid(format!("The field “{}” must be {wanted}.", self.label));
        Ok(match &self.control {
            Control::Number(Setting(name, _), range) => {
                let number = entered.parse::<i64>().ok().filter(|number| range.contains(number));
                let wanted = format!("a whole number from {} to {}", range.start(), range.end());
                patch.set(name, Some(number.ok_or_else(|| invalid(&wanted))?))
            }
            Control::Switch(Setting(name, _)) => {
                patch.set(name, Some(entered.parse::<bool>().map_err(|_| invalid("true or false"))?))
            }
            Control::Permission(Setting(name, _), _) => {
                patch.set_bits(name, READ_WRITE, Some(entered.parse().map_err(|_| invalid("0, 2, 4 or 6"))?))
            }
            Control::RetryDelays(Setting(name, _)) => {
                patch.set(name, Some(retry_delays::parse(entered).ok_or_else(|| invalid(retry_delays::SYNTAX))?))
            }
            Control::Attribute(name, _) => {
                let sign = if entered.is_empty() { '-' } else { '+' };
                patch.change_attributes(&[(format!("{sign}{name}"), entered.to_owned())].into())
            }
            Control::AttributesExcept(_) => patch.change_attributes(&attribute_changes(entered, shown)?),
        })
    }
}

fn common(texts: impl Iterator<Item = String>) -> String {
    let mut texts = BTreeSet::from_iter(texts);
    texts.pop_first().filter(|_| texts.is_empty()).unwrap_or_else(|| DIFFERS.to_owned())
}

fn attribute_lines(configs: &[&Value], left_out: &[&str]) -> String {
    let names = configs.iter().filter_map(|config| config["attributes"].as_object()).flat_map(|all| all.keys());
    let line = |name: &String| {
        let values = configs.iter().map(|config| config["attributes"][name].as_str().unwrap_or_default().to_owned());
        format!("{name}={}", common(values))
    };
    let names = BTreeSet::from_iter(names.filter(|name| !left_out.contains(&name.as_str())));
    Vec::from_iter(names.into_iter().map(line)).join("\n")
}

/// Compares two texts with one `name=value` on each line. The names of the result have signs, as in a request.
fn attribute_changes(entered: &str, shown: &str) -> Result<Attributes, Failure> {
    let entered = parse_pairs(entered)?;
    let shown = parse_pairs(shown)?;
    let removed = shown.keys().filter(|name| !entered.contains_key(*name));
    let mut changes = BTreeMap::from_iter(removed.map(|name| (format!("-{name}"), String::new())));
    for (name, value) in entered.iter().filter(|(name, value)| shown.get(*name) != Some(value)) {
        // Commas and equals signs separate attributes in the request.
        if value.is_empty() || [name, value].iter().any(|part| part.contains([',', '='])) {
            return Err(Failure::invalid(format!("The attribute “{name}” needs one value, without “,” or “=”.")));
        }
        changes.insert(format!("+{name}"), value.clone());
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_edited_lines_change_attributes() {
        let configs =
            [json!({"attributes": {"a": "1", "b": "2", "c": "3"}}), json!({"attributes": {"a": "1", "c": "3"}})];
        let shown = attribute_lines(&Vec::from_iter(&configs), &[]);
        assert_eq!(shown, "a=1\nb=(differs)\nc=3");
        let changes = attribute_changes(" b = (differs)\r\n\r\nc=4\r\nd=5", &shown).unwrap();
        let changes = Vec::from_iter(changes.iter().map(|(name, value)| format!("{name}={value}")));
        assert_eq!(changes, ["+c=4", "+d=5", "-a="]);
        for invalid in ["retention.hours", "retention.hours=", "=1", "a=1,-b", "a=1=2"] {
            assert!(attribute_changes(invalid, "").is_err(), "{invalid}");
        }
    }
}
