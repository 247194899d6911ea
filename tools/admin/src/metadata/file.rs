//! The file of `export`, `diff` and `apply`: sections of entries, in YAML or JSON.
//!
//! An entry applies to all masters, or to those in its `brokers`, each with its own settings on top.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use config::text::LineError;
use serde_json::{Map, Value};

use super::named::Visibility;
use super::schema::{PASSWORD, SUBSCRIPTIONS};
use super::{Change, Hazard, Kind, Metadata, Plan, Record, Settings, parse};
use crate::topics::{is_group_topic, is_system_topic};
use crate::{Admin, Broker, Error};

/// The key of an entry that limits it to some brokers.
pub(super) const BROKERS: &str = "brokers";

/// The wanted records of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetadataFile {
    pub(super) entries: BTreeMap<Record, Entry>,
    /// The kinds that have a section, even an empty one.
    sections: BTreeSet<Kind>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Entry {
    /// The path of its file, for messages.
    pub(super) file: Arc<str>,
    pub(super) line: usize,
    pub(super) settings: Settings,
    pub(super) brokers: Option<BTreeMap<String, Settings>>,
}

impl Entry {
    pub(super) fn origin(&self) -> String {
        format!("{}:{}", self.file, self.line)
    }

    /// `None` if it does not apply to the broker.
    pub(super) fn on(&self, broker: &str) -> Option<Settings> {
        let mut settings = self.settings.clone();
        if let Some(brokers) = &self.brokers {
            settings.0.extend(brokers.get(broker)?.0.clone());
        }
        Some(settings)
    }
}

/// Whether an export has the passwords of users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Passwords {
    /// No.
    Omit,
    /// Yes, which needs a super user.
    Include,
}

/// How a file is written. Both are read as YAML.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// YAML.
    Yaml,
    /// JSON.
    Json,
}

impl MetadataFile {
    /// Reads the content of the file at `path`, and the secrets that it refers to.
    ///
    /// # Errors
    /// The first mistake. Its text has no password.
    pub fn parse(path: impl AsRef<Path>, content: &[u8]) -> Result<MetadataFile, LineError> {
        let (entries, sections) = parse::entries(path.as_ref(), content)?;
        Ok(MetadataFile { entries, sections })
    }

    /// Adds the entries of another file.
    ///
    /// # Errors
    /// Both files define the same record.
    pub fn merge(&mut self, other: MetadataFile) -> Result<(), Error> {
        self.sections.extend(other.sections);
        for (record, entry) in other.entries {
            if let Some(first) = self.entries.get(&record) {
                return Err(Error::Failed(format!("{}: {record} is already in {}", entry.origin(), first.origin())));
            }
            self.entries.insert(record, entry);
        }
        Ok(())
    }

    /// Whether the file has a section for a kind of records. The section of the users also stands for their ACLs.
    pub(super) fn describes(&self, kind: Kind) -> bool {
        let is_acl = matches!(kind, Kind::Acl | Kind::DefaultAcl);
        self.sections.contains(&kind) || is_acl && self.sections.contains(&Kind::User)
    }

    /// The number of its entries of a kind.
    pub fn count(&self, kind: Kind) -> usize {
        self.entries.keys().filter(|record| record.kind == kind).count()
    }

    /// The same entries always give the same text.
    ///
    /// # Errors
    /// A value cannot be represented.
    pub fn to_text(&self, format: Format) -> Result<String, Error> {
        let mut sections = Value::Object(Map::new());
        for (record, entry) in &self.entries {
            let mut value = Value::from(&entry.settings);
            if let Some(brokers) = &entry.brokers {
                value[BROKERS] = brokers.iter().map(|(name, settings)| (name.clone(), Value::from(settings))).collect();
            }
            let named = &mut sections[record.kind.section()][&record.name];
            *match &record.target {
                Some(target) => &mut named[target],
                None => named,
            } = value;
        }
        let text = match format {
            Format::Json => serde_json::to_string_pretty(&sections)
                .map(|text| escape_for_yaml(&text))
                .map_err(|error| error.to_string()),
            Format::Yaml => {
                let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
                serde_saphyr::to_string_with_options(&sections, options).map_err(|error| error.to_string())
            }
        };
        text.map_err(Error::Failed)
    }

    pub(super) fn of_masters(masters: &[(Broker, Metadata)]) -> MetadataFile {
        let mut by_record = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (broker, metadata) in masters {
            for (record, settings) in metadata {
                by_record.entry(record.clone()).or_default().insert(broker.name.clone(), settings.clone());
            }
        }
        let entry = |mut brokers: BTreeMap<String, Settings>| {
            let mut common = brokers.values().next().cloned().unwrap_or_default();
            common.0.retain(|name, value| brokers.values().all(|settings| settings.get(name) == Some(value)));
            brokers.values_mut().for_each(|settings| settings.0.retain(|name, _| common.get(name).is_none()));
            let is_same = brokers.len() == masters.len() && brokers.values().all(|settings| settings.0.is_empty());
            Entry { settings: common, brokers: (!is_same).then_some(brokers), ..Entry::default() }
        };
        let entries = by_record.into_iter().map(|(record, brokers)| (record, entry(brokers))).collect();
        MetadataFile { entries, ..MetadataFile::default() }
    }

    /// Brokers that it names in vain, and records that lack what they belong to.
    pub(super) fn hazards(&self, masters: &[(Broker, Metadata)], visibility: Visibility, plan: &Plan) -> Vec<Hazard> {
        let changes = &plan.changes;
        let mut unknown = BTreeMap::new();
        for entry in self.entries.values() {
            for name in entry.brokers.iter().flat_map(BTreeMap::keys) {
                if masters.iter().all(|(broker, _)| broker.name != *name) {
                    unknown.entry(name).or_insert(entry);
                }
            }
        }
        let note = |(name, entry): (_, &Entry)| {
            let text = format!("{}: {name} is no master of the cluster; its settings are not applied", entry.origin());
            Hazard::Note { text }
        };
        let planned: BTreeMap<_, _> = changes.iter().map(|it| ((&it.broker, &it.record), &it.new)).collect();
        let invalid = changes.iter().filter_map(|change| {
            let Record { kind, name, target } = &change.record;
            let needed = match kind {
                Kind::Acl | Kind::DefaultAcl => vec![Record::new(Kind::User, name.strip_prefix("User:")?)],
                Kind::Mode => vec![Record::new(Kind::Group, name), Record::new(Kind::Topic, target.as_ref()?)],
                _ => return None,
            };
            let (broker, metadata) = masters.iter().find(|(broker, _)| *broker == change.broker)?;
            let problem = |record: &Record| match planned.get(&(broker, record)).copied().or(metadata.get(record)) {
                None => Some(format!("{record} does not exist there")),
                Some(user) if user.has_word("userType", "Super") && change.new.has_word("decision", "Deny") => {
                    Some("a denial has no effect on a super user".to_owned())
                }
                Some(_) => None,
            };
            Some(Hazard::Invalid { reason: change.describe(needed.iter().find_map(problem)?) })
        });
        let spread: BTreeSet<_> =
            changes.iter().filter(|it| self.spreads_topic(masters, it)).map(|it| &it.record.name).collect();
        let spread = spread.into_iter().map(|topic| Hazard::SpreadsTopic { topic: topic.clone() });
        let notes = unknown.into_iter().map(note).chain(self.ineffective_values(masters, visibility));
        let omitted = (visibility == Visibility::All).then(|| self.omitted_records(masters, plan));
        invalid.chain(spread).chain(notes).chain(omitted.into_iter().flatten()).collect()
    }

    /// Names the values that cannot have the intended effect, also if the brokers have them already.
    fn ineffective_values(&self, masters: &[(Broker, Metadata)], visibility: Visibility) -> Vec<Hazard> {
        let is_missing = |name: &String| {
            let topic = Record::new(Kind::Topic, name);
            let exists = self.entries.contains_key(&topic) || masters.iter().any(|(_, it)| it.contains_key(&topic));
            visibility == Visibility::All && !(exists || is_system_topic(name) || is_group_topic(name))
        };
        let mut notes = Vec::new();
        for (record, entry) in &self.entries {
            let mut problems = BTreeSet::new();
            if entry.brokers.as_ref().is_some_and(BTreeMap::is_empty) {
                problems.insert(format!("{BROKERS} is empty, so the entry applies to no broker"));
            }
            for settings in entry.brokers.iter().flat_map(BTreeMap::values).chain([&entry.settings]) {
                problems.extend(settings.ineffective_values());
                let topics = settings.subscriptions().into_iter().filter_map(|subscription| subscription.topic);
                problems.extend(topics.filter(is_missing).map(|topic| {
                    format!("{SUBSCRIPTIONS}: neither the file nor the cluster has an ordinary topic {topic}")
                }));
            }
            let note = |problem| Hazard::Note { text: format!("{}: {record}: {problem}", entry.origin()) };
            notes.extend(problems.into_iter().map(note));
        }
        notes
    }

    /// Whether a partial entry creates a topic that other brokers have with other settings. A complete entry, as in an
    /// export, and one that gives an exact copy are the ways to add a broker.
    fn spreads_topic(&self, masters: &[(Broker, Metadata)], change: &Change) -> bool {
        let is_partial = |entry: &Entry| {
            entry.brokers.is_none() && change.new.0.keys().any(|name| entry.settings.get(name).is_none())
        };
        let mut existing = masters.iter().filter_map(|(_, metadata)| metadata.get(&change.record)).peekable();
        change.record.kind == Kind::Topic
            && change.is_creation()
            && self.entries.get(&change.record).is_some_and(is_partial)
            && existing.peek().is_some()
            && existing.all(|settings| *settings != change.new)
    }

    /// Names the records that only the cluster has, for the kinds in this file, and those on a broker that their entry
    /// excludes, unless the plan removes them.
    fn omitted_records(&self, masters: &[(Broker, Metadata)], plan: &Plan) -> Vec<Hazard> {
        const MAX_NAMED: usize = 5;
        let removed = BTreeSet::from_iter(plan.removals.iter().map(|removal| &removal.record));
        let mut omitted = BTreeSet::new();
        for (broker, metadata) in masters {
            omitted.extend(metadata.keys().filter(|record| !removed.contains(record)).filter_map(|record| {
                match self.entries.get(record) {
                    None => Some((record, None)),
                    Some(entry) => entry.on(&broker.name).is_none().then_some((record, Some(&broker.name))),
                }
            }));
        }
        let describe = |(record, broker): &(&Record, Option<&String>)| {
            broker.map_or_else(|| record.to_string(), |broker| format!("{record} on {broker}"))
        };
        let note = |kind| {
            let mut records = omitted.iter().filter(|(record, _)| record.kind == kind);
            let mut names: Vec<_> = records.by_ref().take(MAX_NAMED).map(describe).collect();
            names.extend(Some(records.count()).filter(|count| *count > 0).map(|count| format!("and {count} more")));
            let text = format!("the cluster keeps what the file omits: {}", names.join(", "));
            (!names.is_empty()).then_some(Hazard::Note { text })
        };
        Kind::ALL.into_iter().filter(|kind| self.describes(*kind)).filter_map(note).collect()
    }
}

/// JSON allows characters in its strings that YAML rejects, or takes for a line break.
fn escape_for_yaml(json: &str) -> String {
    let is_special =
        |char| matches!(char, '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}');
    let escaped = |char| if is_special(char) { format!("\\u{:04x}", u32::from(char)) } else { char.to_string() };
    json.chars().chain(['\n']).map(escaped).collect()
}

impl Admin {
    /// The records of a cluster's masters.
    ///
    /// # Errors
    /// A master does not report them, or withholds a password that is to be included.
    pub async fn export(&self, cluster: &str, passwords: Passwords) -> Result<MetadataFile, Error> {
        let mut masters = self.cluster_metadata(cluster).await?;
        for (_, metadata) in &mut masters {
            // A deleted topic or group leaves its modes behind, and a broker would not accept them again.
            let is_orphan = |record: &&Record| {
                let has =
                    |kind, name: Option<&str>| name.is_some_and(|name| metadata.contains_key(&Record::new(kind, name)));
                record.kind == Kind::Mode && !(has(Kind::Topic, record.topic()) && has(Kind::Group, record.group()))
            };
            let orphans: BTreeSet<_> = metadata.keys().filter(is_orphan).cloned().collect();
            metadata.retain(|record, _| !orphans.contains(record));
            for (record, settings) in metadata.iter_mut().filter(|(record, _)| record.kind == Kind::User) {
                match passwords {
                    Passwords::Omit => _ = settings.0.remove(PASSWORD),
                    Passwords::Include if settings.get(PASSWORD).is_some() => {}
                    Passwords::Include => {
                        return Err(Error::Failed(format!("only a super user can read the password of {record}")));
                    }
                }
            }
        }
        Ok(MetadataFile::of_masters(&masters))
    }
}
