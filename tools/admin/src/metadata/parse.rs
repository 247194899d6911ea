//! Reads a metadata file strictly. An error names its line, and quotes no value, which may be a password.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use auth::Password;
use auth::{Resource, ResourceKind};
use config::text::{self, LineError};
use config::{Network, spelling};
use remoting::attributes::{self, Attribute};
use remoting::body::subscription_group::SimpleSubscription;
use serde::de::{DeserializeSeed, Error, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};
use serde_saphyr::{NonFiniteFloatPolicy, Options, Spanned, TagPolicy};

use super::file::{BROKERS, Entry};
use super::nested::{RetryPolicyValue, RuleValue, SubscriptionValue};
use super::read::rule;
use super::schema::{ACTIONS, DECISIONS, Type, word};
use super::secrets::PasswordValue;
use super::{Kind, Record, Settings};
use crate::access::PolicyEntry;
use crate::groups::is_system_group;
use crate::topics::{is_group_topic, is_system_topic};

/// Enough for a million entries.
const MAX_NODES: usize = 50_000_000;
const MAX_TEXT_BYTES: usize = 1 << 30;

/// Returns the entries, and the kinds that have a section.
pub(super) fn entries(path: &Path, content: &[u8]) -> Result<(Entries, BTreeSet<Kind>), LineError> {
    let decoded = text::decode(content)?;
    if let Some(line) = decoded.latin1_lines.first() {
        return Err(LineError::new(*line, "the line is not UTF-8"));
    }
    // The syntax first, so that every later error is about one setting.
    let document: Option<IgnoredAny> = serde_saphyr::from_str_with_options(&decoded.text, options())
        .map_err(|error| with_hidden_cause(syntax_error(error), &decoded.text))?;
    document.ok_or_else(|| LineError::new(1, "the file is empty"))?;
    let directory = path.parent().unwrap_or(path);
    let source =
        Source { name: path.to_string_lossy().into(), directory, text: &decoded.text, mistake: Cell::new(None) };
    let mut entries = BTreeMap::new();
    let mut sections = BTreeSet::new();
    let root = Node { place: Place::Root(&mut entries, &mut sections), line: 1, source: &source };
    let parsed =
        serde_saphyr::with_deserializer_from_str_with_options(&decoded.text, options(), |yaml| root.deserialize(yaml));
    parsed.map_err(|error| source.mistake.take().unwrap_or_else(|| syntax_error(error)))?;
    Ok((entries, sections))
}

fn options() -> Options {
    let budget = serde_saphyr::budget! {
        max_events: 2 * MAX_NODES,
        max_nodes: MAX_NODES,
        max_total_scalar_bytes: MAX_TEXT_BYTES,
        enforce_alias_anchor_ratio: false,
    };
    serde_saphyr::options! {
        budget: budget,
        with_snippet: false,
        strict_booleans: true,
        non_finite_float_policy: NonFiniteFloatPolicy::PassThrough,
        tag_policy: TagPolicy::RejectUnsupported,
    }
}

fn syntax_error(error: serde_saphyr::Error) -> LineError {
    let line = error.location().map_or(1, |location| location.line() as usize).max(1);
    // The parser would quote the tag, which may be a password that begins with its sign.
    if matches!(error, serde_saphyr::Error::UnsupportedTag { .. }) {
        let advice =
            "put a text that begins with ! in quotes, and refer to a password with {env: NAME} or {file: PATH}";
        return LineError::new(line, format!("unknown YAML tag; {advice}"));
    }
    let text = error.render_with_formatter(&serde_saphyr::UserMessageFormatter);
    LineError::new(line, format!("invalid YAML: {}", text.split(" at line ").next().unwrap_or_default()))
}

/// The parser does not name the characters that an editor hides, and may blame them on a neighbouring line.
fn with_hidden_cause(error: LineError, content: &str) -> LineError {
    let cause = |(number, line): (usize, &str)| match line {
        _ if line.trim_start_matches(' ').starts_with('\t') => Some((number, "indent with spaces, not with tabs")),
        _ if line.contains(|char: char| !char.is_ascii() && text::is_invisible(char)) => {
            Some((number, "the line has a non-breaking space or another invisible character"))
        }
        _ => None,
    };
    let hidden = (1..).zip(content.lines()).skip(error.line.saturating_sub(2)).take(3).find_map(cause);
    hidden.map_or(error, |(line, cause)| LineError::new(line, format!("invalid YAML: {cause}")))
}

type Entries = BTreeMap<Record, Entry>;

/// What a mapping is, and where its content goes.
enum Place<'a> {
    Root(&'a mut Entries, &'a mut BTreeSet<Kind>),
    /// The names of a section, or with a name its targets.
    Section(Kind, Option<String>, &'a mut Entries),
    Entry(Kind, &'a mut Entry),
    Brokers(Kind, &'a mut BTreeMap<String, Settings>),
    OnBroker(Kind, &'a mut Settings),
    Attributes(Kind, &'a mut BTreeMap<String, String>),
}

/// The file that is read.
struct Source<'a> {
    name: Arc<str>,
    /// The paths of secrets begin here.
    directory: &'a Path,
    text: &'a str,
    /// The first one, which the errors of serde cannot carry.
    mistake: Cell<Option<LineError>>,
}

struct Node<'a> {
    place: Place<'a>,
    line: usize,
    source: &'a Source<'a>,
}

/// A key of a mapping.
struct Key<'a> {
    name: String,
    line: usize,
    source: &'a Source<'a>,
}

impl Key<'_> {
    fn fail<E: Error>(&self, cause: impl Into<String>) -> E {
        let mistake = &self.source.mistake;
        mistake.set(Some(mistake.take().unwrap_or_else(|| LineError::new(self.line, cause))));
        E::custom("a mistake")
    }

    fn unknown<E: Error>(&self, what: &str, known: &[&str]) -> E {
        match spelling::closest(&self.name, known.iter().copied()) {
            Some(closest) => self.fail(format!("unknown {what} {}; did you mean {closest}?", self.name)),
            None => self.fail(format!("unknown {what}; expected one of {}", known.join(", "))),
        }
    }

    fn mapping<'de, A: MapAccess<'de>>(&self, map: &mut A, place: Place<'_>) -> Result<(), A::Error> {
        map.next_value_seed(Node { place, line: self.line, source: self.source })
    }

    /// Reads the value, which `check` may normalize or reject.
    fn value<'de, A: MapAccess<'de>, T: Deserialize<'de>, V: Serialize>(
        &self,
        map: &mut A,
        expected: impl fmt::Display,
        check: impl FnOnce(T) -> Option<V>,
    ) -> Result<Value, A::Error> {
        let value = map.next_value::<Option<T>>().ok().flatten().and_then(check);
        value.map(|value| json!(value)).ok_or_else(|| self.fail(format!("{}: expected {expected}", self.name)))
    }

    fn setting<'de, A: MapAccess<'de>>(
        &self,
        map: &mut A,
        kind: Kind,
        settings: &mut Settings,
    ) -> Result<(), A::Error> {
        let Some((_, of_type)) = kind.fields().iter().find(|(name, _)| *name == self.name) else {
            let names: Vec<_> = kind.fields().iter().map(|(name, _)| *name).chain([BROKERS]).collect();
            return Err(self.unknown("setting", &names));
        };
        let value = match of_type {
            Type::Bool => self.value(map, "true or false", Some::<bool>)?,
            Type::Integer(range) => {
                let expected = format!("a whole number from {} to {}, without quotes", range.start(), range.end());
                self.value(map, expected, |number: i64| range.contains(&number).then_some(number))?
            }
            Type::Word(words) => self.value(map, words.join(" or "), |text: String| word(words, &text))?,
            Type::Password => self.password(map)?.into(),
            Type::Actions => self.value(map, "a list such as [Pub, Sub]", |list: Vec<String>| actions(&list))?,
            Type::Networks => self.value(map, "a list such as [192.0.2.0/24], or []", networks)?,
            Type::RetryPolicy => {
                let policy = map.next_value::<Option<RetryPolicyValue>>().ok();
                let expected = "a retry policy with type, and with customizedRetryPolicy or exponentialRetryPolicy";
                let policy = policy.and_then(|policy| policy.unwrap_or_default().into_policy());
                json!(policy.ok_or_else(|| self.fail(format!("{}: expected {expected}", self.name)))?)
            }
            Type::Subscriptions => {
                let expected = "a list of subscriptions with topic, expressionType and expression, or []";
                self.value(map, expected, |list| Some(subscriptions(list)))?
            }
            Type::Rules => self.value(map, "a list of rules with actions, decision and sourceIps", rules)?,
            Type::Attributes => {
                let mut attributes = BTreeMap::new();
                self.mapping(map, Place::Attributes(kind, &mut attributes))?;
                json!(attributes)
            }
        };
        settings.set(&self.name, value);
        Ok(())
    }

    fn password<'de, A: MapAccess<'de>>(&self, map: &mut A) -> Result<String, A::Error> {
        let spelling = |span: serde_saphyr::Span| {
            let start = usize::try_from(span.byte_offset()?).ok()?;
            self.source.text.get(start..)?.get(..usize::try_from(span.byte_len()?).ok()?)
        };
        let text = match map.next_value::<Spanned<PasswordValue>>().ok().map(|it| (it.value, it.defined)) {
            Some((PasswordValue::Text(text), _)) => Some(text),
            Some((PasswordValue::Unquoted, place)) => spelling(place.span()).map(str::to_owned),
            Some((PasswordValue::Reference(secret), _)) => Some(
                secret.resolve(self.source.directory).map_err(|cause| self.fail(format!("{}: {cause}", self.name)))?,
            ),
            None => None,
        };
        let expected = || self.fail(format!("{}: expected a text, {{env: NAME}} or {{file: PATH}}", self.name));
        let text = text.filter(|text| !text.trim().is_empty()).ok_or_else(expected)?;
        Password::new(&text).check_new().map_err(|error| self.fail(format!("{error}, or {{env: NAME}}")))?;
        Ok(text)
    }

    fn attribute<'de, A: MapAccess<'de>>(&self, map: &mut A, kind: Kind) -> Result<String, A::Error> {
        let known = kind.known_attributes();
        if self.name.starts_with(['+', '-']) {
            let advice = "remove the sign; attributes lists all attributes that are to remain";
            return Err(self.fail(format!("{}: {advice}", self.name)));
        }
        if self.name.contains(['+', '-']) {
            return Err(self.unknown("attribute", &Vec::from_iter(known.iter().map(Attribute::name))));
        }
        let is_plain = |text: &String| !text.is_empty() && !text.contains([',', '=']);
        let value = self.value(map, "a value without , and =", |text: String| Some(text).filter(is_plain))?;
        let value = value.as_str().unwrap_or_default();
        let check =
            |value: &str| attributes::alter(known, None, &[(format!("+{}", self.name), value.to_owned())].into());
        match check(value) {
            // An unknown one is a mistake only if a broker is to get it.
            Err(error) if known.iter().any(|it| it.name() == self.name) => {
                let boolean = word(&["true", "false"], value).filter(|boolean| check(boolean).is_ok());
                boolean.map(str::to_owned).ok_or_else(|| self.fail(format!("{}: {error}", self.name)))
            }
            _ => Ok(value.to_owned()),
        }
    }

    fn entry<'de, A: MapAccess<'de>>(
        &self,
        map: &mut A,
        record: Record,
        entries: &mut Entries,
    ) -> Result<(), A::Error> {
        let record = checked(record).map_err(|cause| self.fail(cause))?;
        let mut entry = Entry { file: self.source.name.clone(), line: self.line, ..Entry::default() };
        self.mapping(map, Place::Entry(record.kind, &mut entry))?;
        match entries.insert(record.clone(), entry) {
            Some(first) => Err(self.fail(format!("{record} is already in line {}", first.line))),
            None => Ok(()),
        }
    }
}

impl<'de> DeserializeSeed<'de> for Node<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, yaml: D) -> Result<(), D::Error> {
        let key = Key { name: String::new(), line: self.line, source: self.source };
        yaml.deserialize_any(self).map_err(|_| key.fail("expected indented lines of NAME: VALUE below this one, or {}"))
    }
}

impl<'de> Visitor<'de> for Node<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a mapping")
    }

    /// A missing value is an empty mapping, as when all its lines are commented out.
    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
        let mut seen = BTreeSet::new();
        while let Some(Spanned { value: name, referenced, .. }) = map.next_key::<Spanned<String>>()? {
            let (key, map) = (Key { name, line: referenced.line() as usize, source: self.source }, &mut map);
            if !seen.insert(key.name.clone()) {
                return Err(key.fail("this name occurs twice"));
            }
            match &mut self.place {
                Place::Root(entries, sections) => {
                    let kind = Kind::ALL.into_iter().find(|kind| kind.section() == key.name);
                    let kind = kind.ok_or_else(|| key.unknown("section", &Kind::ALL.map(Kind::section)))?;
                    sections.insert(kind);
                    key.mapping(map, Place::Section(kind, None, entries))?;
                }
                Place::Section(kind, None, entries) if kind.has_target() => {
                    key.mapping(map, Place::Section(*kind, Some(key.name.clone()), entries))?;
                }
                Place::Section(kind, None, entries) => key.entry(map, Record::new(*kind, &key.name), entries)?,
                Place::Section(kind, Some(name), entries) => {
                    key.entry(map, Record::with_target(*kind, name, &key.name), entries)?
                }
                Place::Entry(kind, entry) if key.name == BROKERS => {
                    key.mapping(map, Place::Brokers(*kind, entry.brokers.insert(BTreeMap::new())))?;
                }
                Place::Entry(kind, entry) => key.setting(map, *kind, &mut entry.settings)?,
                Place::Brokers(kind, brokers) => {
                    key.mapping(map, Place::OnBroker(*kind, brokers.entry(key.name.clone()).or_default()))?;
                }
                Place::OnBroker(kind, settings) => key.setting(map, *kind, settings)?,
                Place::Attributes(kind, attributes) => {
                    _ = attributes.insert(key.name.clone(), key.attribute(map, *kind)?)
                }
            }
        }
        Ok(())
    }
}

/// Checks the names, and spells a resource as brokers do.
fn checked(mut record: Record) -> Result<Record, String> {
    let is_legal = |name: &str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"%|-_".contains(&byte))
    };
    if record.topic().into_iter().chain(record.group()).any(|name| !is_legal(name)) {
        return Err("the name of a topic or a group has only letters, digits, %, |, - and _".to_owned());
    }
    let is_system = record.kind == Kind::Topic && (is_system_topic(&record.name) || is_group_topic(&record.name));
    if is_system || record.group().is_some_and(is_system_group) {
        return Err(format!("{record} belongs to the brokers"));
    }
    if matches!(record.kind, Kind::Acl | Kind::DefaultAcl) {
        if !record.name.starts_with("User:") {
            return Err("the subject above this line must be User:NAME".to_owned());
        }
        // The text after a star would be lost here. The plan checks all other resources, unless a broker has them already.
        if let Some(pattern) = record.target.as_deref().filter(|it| it.matches('*').count() > 1) {
            crate::access::check_resource(pattern).map_err(|error| error.to_string())?;
        }
        let resource =
            record.target.as_deref().and_then(Resource::parse).filter(|it| it.resource_type != ResourceKind::Unknown);
        record.target = Some(resource.ok_or("expected a resource, such as Topic:orders or Group:app*")?.to_string());
    }
    if record.name.chars().any(|char| char != ' ' && text::is_invisible(char)) {
        return Err("the name has an invisible character".to_owned());
    }
    Ok(record)
}

fn actions(list: &[String]) -> Option<BTreeSet<&'static str>> {
    list.iter().map(|action| word(ACTIONS, action)).collect::<Option<BTreeSet<_>>>().filter(|all| !all.is_empty())
}

fn networks(list: Vec<String>) -> Option<BTreeSet<String>> {
    list.into_iter().map(|network| Network::parse(&network).map(|_| network)).collect()
}

fn rules(list: Vec<RuleValue>) -> Option<Vec<Value>> {
    let normalized = |entry: RuleValue| {
        let actions = actions(&entry.actions)?.into_iter().map(str::to_owned).collect();
        let source_ips = Some(networks(entry.source_ips)?.into_iter().collect());
        Some(rule(&PolicyEntry {
            actions,
            source_ips,
            decision: word(DECISIONS, &entry.decision)?.to_owned(),
            ..PolicyEntry::default()
        }))
    };
    list.into_iter().map(normalized).collect()
}

fn subscriptions(list: Vec<SubscriptionValue>) -> Vec<SimpleSubscription> {
    list.into_iter().map(SimpleSubscription::from).collect()
}
