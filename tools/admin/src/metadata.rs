//! Topics, groups, request modes, bans, users and ACLs as records: read them, compare them, and change them safely.
//!
//! Every change is planned first: a [`Plan`] has the old and new values on each broker, and the hazards.

mod attribute_support;
mod creation;
mod execute;
mod file;
mod hazards;
mod ineffective;
mod moves;
mod named;
mod nested;
mod omitted;
mod parse;
mod plan;
mod prune;
mod read;
mod schema;
mod secrets;
#[cfg(test)]
mod tests;
mod tier_expiry;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use config::secret::MASK;
use remoting::body::topic::PERM_WRITE;
use serde::Serialize;
use serde_json::Value;

pub use self::file::{Format, MetadataFile, Passwords};
pub use self::hazards::Hazard;
pub use self::ineffective::policy_problem;
pub use self::omitted::{KeptSettings, Replacement};
pub use self::plan::{Change, Patch, Plan};
pub use self::prune::{Pruning, Removal};
pub(crate) use self::read::{Metadata, Offsets, is_application_topic};
pub use self::schema::Kind;
use self::schema::{ATTRIBUTES, PASSWORD, PERM};
pub(crate) use self::schema::{READ_QUEUES, WRITE_QUEUES};

/// The name of a record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Record {
    /// What it is.
    pub kind: Kind,
    /// The user, the subject of an ACL, the group or the topic.
    pub name: String,
    /// The resource of an ACL, or the topic of a mode or a ban.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
}

impl Record {
    /// A user, a group or a topic.
    pub fn new(kind: Kind, name: &str) -> Record {
        Record { kind, name: name.to_owned(), target: None }
    }

    /// An ACL, a mode or a ban.
    pub fn with_target(kind: Kind, name: &str, target: &str) -> Record {
        Record { target: Some(target.to_owned()), ..Record::new(kind, name) }
    }

    /// The topic that it is about.
    pub fn topic(&self) -> Option<&str> {
        match self.kind {
            Kind::Topic => Some(&self.name),
            Kind::Mode | Kind::Ban => self.target.as_deref(),
            _ => None,
        }
    }

    /// The user that it is about.
    fn user(&self) -> Option<&str> {
        match self.kind {
            Kind::User => Some(&self.name),
            Kind::Acl | Kind::DefaultAcl => auth::user_of(&self.name),
            _ => None,
        }
    }

    /// The group that it is about.
    pub fn group(&self) -> Option<&str> {
        matches!(self.kind, Kind::Group | Kind::Mode | Kind::Ban).then_some(&self.name)
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.target {
            Some(target) => write!(f, "{} of {} on {target}", self.kind.noun(), self.name),
            None => write!(f, "{} {}", self.kind.noun(), self.name),
        }
    }
}

/// The settings of a record, by their names in Java's JSON.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Settings(BTreeMap<String, Value>);

impl Settings {
    fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name)
    }

    fn set(&mut self, name: &str, value: impl Into<Value>) {
        self.0.insert(name.to_owned(), value.into());
    }

    /// 0 if it is not set.
    fn number(&self, name: &str) -> i64 {
        self.get(name).and_then(Value::as_i64).unwrap_or(0)
    }

    fn has_word(&self, name: &str, word: &str) -> bool {
        self.get(name).and_then(Value::as_str) == Some(word)
    }

    /// The number of a topic's write queues, if consumers do not read all of them.
    pub(crate) fn excess_write_queues(&self) -> Option<i64> {
        Some(self.number(schema::WRITE_QUEUES)).filter(|count| *count > self.number(schema::READ_QUEUES))
    }

    fn attributes(&self) -> BTreeMap<String, String> {
        let entries = self.get(ATTRIBUTES).and_then(Value::as_object).into_iter().flatten();
        entries.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))).collect()
    }

    /// Whether they are those of a topic whose keys stay in their queues.
    pub(crate) fn has_ordered_messages(&self) -> bool {
        self.get("order") == Some(&Value::Bool(true)) || self.is_of_type("FIFO") || self.is_of_type("LITE")
    }

    /// Whether they are those of a topic that accepts messages.
    pub(crate) fn is_writable(&self) -> bool {
        self.number(PERM) & i64::from(PERM_WRITE) != 0
    }

    fn is_of_type(&self, message_type: &str) -> bool {
        self.get(ATTRIBUTES).is_some_and(|attributes| attributes["message.type"] == message_type)
    }

    /// Each attribute counts as a setting.
    fn flattened(&self) -> BTreeMap<String, Value> {
        let plain =
            self.0.iter().filter(|(name, _)| *name != ATTRIBUTES).map(|(name, value)| (name.clone(), value.clone()));
        plain.chain(self.attributes().into_iter().map(|(name, value)| (name, value.into()))).collect()
    }

    /// Returns the values as texts.
    pub(crate) fn without_password(&self) -> BTreeMap<String, String> {
        let values = self.flattened().into_iter().filter(|(name, _)| name != PASSWORD);
        values.map(|(name, value)| (name, SettingValue(Some(value)).to_string())).collect()
    }

    /// What changes from these to `new`.
    pub(crate) fn differences(&self, new: &Settings) -> Vec<Difference> {
        let (mut old, mut new) = (self.flattened(), new.flattened());
        let names: BTreeSet<_> = old.keys().chain(new.keys()).cloned().collect();
        let difference = |setting: String| {
            let values = [old.remove(&setting), new.remove(&setting)];
            let is_different = values[0] != values[1];
            let [old, new] = values.map(|value| SettingValue::new(&setting, value));
            is_different.then_some(Difference { setting, old, new })
        };
        names.into_iter().filter_map(difference).collect()
    }

    /// The value of a setting or an attribute, for people.
    pub(crate) fn shown(&self, setting: &str) -> SettingValue {
        SettingValue::new(setting, self.flattened().remove(setting))
    }
}

impl From<&Settings> for Value {
    fn from(settings: &Settings) -> Value {
        Value::Object(settings.0.clone().into_iter().collect())
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.flattened().keys().map(|name| (name, self.shown(name)))).finish()
    }
}

/// A setting or an attribute with two values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// Its name, such as `readQueueNums` or `message.type`.
    pub setting: String,
    /// The broker's value.
    pub old: SettingValue,
    /// The wanted value.
    pub new: SettingValue,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} -> {}", self.setting, self.old, self.new)
    }
}

/// The value of a setting, or none. It never holds a password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct SettingValue(Option<Value>);

impl SettingValue {
    fn new(setting: &str, value: Option<Value>) -> SettingValue {
        SettingValue(value.map(|value| if setting == PASSWORD { MASK.into() } else { value }))
    }
}

impl fmt::Display for SettingValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            None => f.write_str("not set"),
            Some(Value::String(text)) => f.write_str(text),
            Some(value) => value.fmt(f),
        }
    }
}
