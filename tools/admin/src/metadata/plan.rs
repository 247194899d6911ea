//! Read, modify, and only then write: the changes that each broker needs.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;
use std::mem::discriminant;

use remoting::attributes::{self, Attribute};
use serde::ser::SerializeStruct;
use serde::{Serialize, Serializer};
use serde_json::json;

use super::named::Visibility;
use super::read::rule;
use super::schema::{ATTRIBUTES, READ_QUEUES};
use super::{Difference, Hazard, Kind, Metadata, MetadataFile, Offsets, Pruning, Record, Removal, Settings};
use crate::access::{PolicyEntry, check_resource};
use crate::{Admin, Broker, Error, PerBroker, Replicas, Target};

/// Some settings of a record. The others stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Patch {
    pub(super) settings: Settings,
    /// `None` removes one.
    attributes: BTreeMap<String, Option<String>>,
    /// By setting, the bits to change and their values.
    bits: BTreeMap<String, (i64, i64)>,
}

impl Patch {
    /// All settings in the body of a request that replaces a topic, a group or a mode. Its attributes are changes.
    pub fn of_request(kind: Kind, body: &impl Serialize) -> Patch {
        let mut settings = kind.settings(body);
        let changes = settings.attributes();
        settings.0.remove(ATTRIBUTES);
        Patch { settings, ..Patch::default() }.change_attributes(&changes)
    }

    pub(super) fn of_settings(settings: Settings) -> Patch {
        Patch { settings, ..Patch::default() }
    }

    /// All settings of the rule of an ACL.
    pub fn of_rule(entry: &PolicyEntry) -> Patch {
        Patch { settings: Kind::Acl.settings(&rule(entry)), ..Patch::default() }
    }

    /// Sets a setting by its name in Java's JSON, unless `value` is `None`.
    #[must_use]
    pub fn set(mut self, setting: &str, value: Option<impl Serialize>) -> Patch {
        if let Some(value) = value {
            self.settings.set(setting, json!(value));
        }
        self
    }

    /// Sets the bits `mask` of a setting to those of `value`, unless that is `None`.
    #[must_use]
    pub fn set_bits(mut self, setting: &str, mask: i32, value: Option<i32>) -> Patch {
        if let Some(value) = value {
            let bits = self.bits.entry(setting.to_owned()).or_default();
            *bits = (bits.0 | i64::from(mask), bits.1 | i64::from(value & mask));
        }
        self
    }

    /// `+NAME` sets an attribute, and `-NAME` removes it.
    #[must_use]
    pub fn change_attributes(mut self, changes: &BTreeMap<String, String>) -> Patch {
        for (name, value) in changes {
            match name.strip_prefix('-') {
                Some(name) => self.attributes.insert(name.to_owned(), None),
                None => self.attributes.insert(name.trim_start_matches('+').to_owned(), Some(value.clone())),
            };
        }
        self
    }

    /// Whether it sets nothing.
    pub fn is_empty(&self) -> bool {
        *self == Patch::default()
    }

    /// Whether it sets a setting or an attribute.
    pub fn has(&self, setting: &str) -> bool {
        self.settings.get(setting).is_some() || self.attributes.contains_key(setting) || self.bits.contains_key(setting)
    }

    pub(super) fn applied_to(&self, old: &Settings) -> Settings {
        let mut new = old.clone();
        new.0.extend(self.settings.0.clone());
        if !self.attributes.is_empty() {
            let mut attributes = new.attributes();
            for (name, value) in &self.attributes {
                attributes.remove(name);
                attributes.extend(value.clone().map(|value| (name.clone(), value)));
            }
            new.set(ATTRIBUTES, json!(attributes));
        }
        for (setting, (mask, value)) in &self.bits {
            new.set(setting, new.number(setting) & !mask | value);
        }
        new
    }
}

/// The change of a record on one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub broker: Broker,
    pub record: Record,
    pub(super) old: Option<Settings>,
    pub(super) new: Settings,
    /// The file and the line of its entry.
    pub(super) origin: Option<String>,
}

impl Change {
    /// `None` if nothing changes.
    pub(super) fn new(broker: &Broker, record: &Record, old: Option<&Settings>, patch: &Patch) -> Option<Change> {
        if let Some(old) = old {
            return Change::of(broker, record, old, patch.applied_to(old));
        }
        let new = patch.applied_to(&record.kind.defaults());
        let is_implied = record.kind == Kind::Ban && record.kind.implied().as_ref() == Some(&new);
        (!is_implied).then(|| Change { broker: broker.clone(), record: record.clone(), old: None, new, origin: None })
    }

    /// `None` if the settings are equal.
    fn of(broker: &Broker, record: &Record, old: &Settings, new: Settings) -> Option<Change> {
        (*old != new).then(|| Change {
            broker: broker.clone(),
            record: record.clone(),
            old: Some(old.clone()),
            new,
            origin: None,
        })
    }

    /// Whether the broker lacks the record.
    pub fn is_creation(&self) -> bool {
        self.old.is_none()
    }

    /// The settings that change; all of a new record.
    pub fn differences(&self) -> Vec<Difference> {
        self.old.clone().unwrap_or_default().differences(&self.new)
    }

    /// The attributes as a request has them.
    pub fn attribute_changes(&self) -> BTreeMap<String, String> {
        let (old, new) = (self.old.as_ref().map(Settings::attributes).unwrap_or_default(), self.new.attributes());
        let removed =
            old.keys().filter(|name| !new.contains_key(*name)).map(|name| (format!("-{name}"), String::new()));
        let set = new.iter().filter(|(name, value)| old.get(*name) != Some(value));
        set.map(|(name, value)| (format!("+{name}"), value.clone())).chain(removed).collect()
    }

    /// Returns the same change on top of the broker's current settings. `None`: a setting that it changes has another
    /// value than the plan has seen.
    pub(super) fn rebased(&self, current: &Settings) -> Option<Change> {
        let old = self.old.as_ref()?;
        let mut settings = self.new.clone();
        settings.0.retain(|name, value| name != ATTRIBUTES && old.get(name) != Some(value));
        let patch = Patch { settings, ..Patch::default() }.change_attributes(&self.attribute_changes());
        let rebased = Change { old: Some(current.clone()), new: patch.applied_to(current), ..self.clone() };
        let planned = self.differences();
        rebased.differences().iter().all(|difference| planned.contains(difference)).then_some(rebased)
    }

    /// Whether it lets producers send to a topic on the broker.
    pub(super) fn opens_topic(&self) -> bool {
        self.record.kind == Kind::Topic
            && self.new.is_writable()
            && !self.old.as_ref().is_some_and(Settings::is_writable)
    }

    /// Says where something has gone wrong.
    pub(super) fn describe(&self, problem: impl std::fmt::Display) -> String {
        let origin = self.origin.as_ref().map(|origin| format!("{origin}: ")).unwrap_or_default();
        format!("{origin}{} on {}: {problem}", self.record, self.broker_name())
    }

    /// The name of the broker, or its address if that is all that is known.
    pub fn broker_name(&self) -> &str {
        if self.broker.name.is_empty() { &self.broker.address } else { &self.broker.name }
    }

    /// Why the broker would reject it.
    fn error(&self) -> Option<String> {
        let kind = self.record.kind;
        if let Some(missing) = kind.required().iter().find(|name| self.is_creation() && self.new.get(name).is_none()) {
            let hint = if kind == Kind::User { "; add one, or export with --with-passwords" } else { "" };
            return Some(self.describe(format!("it is new there, and has no {missing}{hint}")));
        }
        if let (Kind::Acl | Kind::DefaultAcl, Some(resource)) = (kind, &self.record.target)
            && let Err(error) = check_resource(resource)
        {
            return Some(self.describe(error));
        }
        let current = self.old.as_ref().map(Settings::attributes);
        self.attribute_changes().into_iter().find_map(|(name, value)| {
            let request = [(name.clone(), value.clone())].into();
            let error = attributes::alter(kind.known_attributes(), current.as_ref(), &request).err()?;
            let name = &name[1..];
            let range = kind.known_attributes().iter().find(|known| known.name() == name).and_then(Attribute::range);
            let problem = range.map_or_else(
                || error.to_string(),
                |range| format!("{value} is not a whole number from {} to {}", range.start(), range.end()),
            );
            Some(self.describe(format!("attribute {name}: {problem}")))
        })
    }
}

impl Serialize for Change {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut out = serializer.serialize_struct("Change", 4)?;
        out.serialize_field("broker", &self.broker)?;
        out.serialize_field("record", &self.record)?;
        out.serialize_field("created", &self.is_creation())?;
        out.serialize_field("differences", &self.differences())?;
        out.end()
    }
}

/// A group starts at offset 0 on a broker, because it consumes the topic on another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct FirstOffsets {
    pub(super) broker: Broker,
    pub(super) topic: String,
    pub(super) group: String,
    pub(super) queues: Vec<i32>,
}

/// Changes that have not been made.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// By broker and record.
    pub changes: Vec<Change>,
    /// The records that a file omits, and that the plan removes after its changes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removals: Vec<Removal>,
    /// What to know before.
    pub hazards: Vec<Hazard>,
    pub(super) first_offsets: Vec<FirstOffsets>,
    /// The brokers that have not responded. The plan has no change for them, and fails on them.
    #[serde(skip)]
    pub unreachable: Vec<(Broker, Error)>,
    /// The number of pairs of a broker and a record that the plan covers, with or without a change.
    #[serde(skip)]
    pub(super) records: usize,
}

impl Plan {
    /// The number of its changes and removals.
    pub fn step_count(&self) -> usize {
        self.changes.len() + self.removals.len()
    }

    /// Whether no broker has any of the records to patch.
    pub fn has_no_records(&self) -> bool {
        self.records == 0
    }

    /// Returns what a user agrees to who confirms the plan. The numbers in its hazards are left out, because they move
    /// with the traffic.
    pub fn fingerprint(&self) -> impl Hash + use<> {
        let changes =
            self.changes.iter().map(|change| Vec::from_iter(change.differences().iter().map(|it| change.describe(it))));
        (
            Vec::from_iter(changes),
            Vec::from_iter(self.hazards.iter().map(discriminant)),
            Vec::from_iter(self.unreachable.iter().map(|(broker, _)| broker.name.clone())),
        )
    }

    pub(super) fn new(changes: Vec<Change>, records: usize) -> Plan {
        let hazards = changes.iter().filter_map(Change::error).map(|reason| Hazard::Invalid { reason }).collect();
        Plan { changes, hazards, records, ..Plan::default() }
    }
}

/// The records of the brokers that have responded, and the errors of the others.
pub(super) struct BrokerRecords {
    pub(super) reported: Vec<(Broker, Metadata)>,
    pub(super) unreachable: Vec<(Broker, Error)>,
}

impl BrokerRecords {
    /// Fails if a broker has rejected the request.
    pub(super) fn of(outcomes: PerBroker<Metadata>) -> Result<BrokerRecords, Error> {
        let mut records = BrokerRecords { reported: Vec::new(), unreachable: Vec::new() };
        for (broker, outcome) in outcomes {
            match outcome {
                Err(error) if error.is_unreachable() => records.unreachable.push((broker, error)),
                outcome => records.reported.push((broker, outcome?)),
            }
        }
        Ok(records)
    }
}

impl Admin {
    /// Plans to patch records on those of `brokers` that have them.
    ///
    /// # Errors
    /// A broker refuses to report its records.
    pub async fn plan_patches(&self, brokers: Vec<Broker>, patches: &[(Record, Patch)]) -> Result<Plan, Error> {
        let wanted = &Vec::from_iter(patches.iter().map(|(record, _)| record));
        let (mut changes, mut records) = (Vec::new(), 0);
        let outcomes = self.each(brokers, |broker| async move { self.records(&broker, wanted).await }).await;
        let BrokerRecords { reported, unreachable } = BrokerRecords::of(outcomes)?;
        for (broker, metadata) in reported {
            for (record, patch) in patches.iter().filter(|(record, _)| metadata.contains_key(record)) {
                records += 1;
                changes.extend(Change::new(&broker, record, metadata.get(record), patch));
            }
        }
        let mut plan = Plan { unreachable, ..Plan::new(changes, records) };
        for (record, patch) in patches {
            let note = |problem| Hazard::Note { text: format!("{record}: {problem}") };
            plan.hazards.extend(patch.settings.ineffective_values().into_iter().map(note));
        }
        self.add_attribute_hazards(&mut plan).await;
        self.add_hazards(&mut plan, &BTreeSet::new()).await;
        Ok(plan)
    }

    /// Plans to make the masters of a cluster match a file. `pruning` decides about the records that it lacks.
    ///
    /// # Errors
    /// A master does not report its records.
    pub async fn plan_file(&self, cluster: &str, file: &MetadataFile, pruning: Pruning) -> Result<Plan, Error> {
        let (mut masters, visibility) = match self.cluster_metadata(cluster).await {
            Err(denial) if denial.is_denied() && pruning == Pruning::Off => {
                (self.named_cluster_metadata(cluster, file, denial).await?, Visibility::Named)
            }
            masters => (masters?, Visibility::All),
        };
        let pruner = self.pruner(file, pruning, &masters).await?;
        let mut changes = Vec::new();
        for (broker, metadata) in &masters {
            for (record, entry) in &file.entries {
                let Some(settings) = entry.on(&broker.name) else { continue };
                let old = metadata.get(record);
                let patch = Patch { settings, ..Patch::default() };
                let change = match old {
                    Some(old) => Change::of(broker, record, old, patch.applied_to(&pruner.base_settings(record, old))),
                    None => Change::new(broker, record, None, &patch),
                };
                changes.extend(change.map(|change| Change { origin: Some(entry.origin()), ..change }));
            }
        }
        let notes_of_moves = self.spare_moves(&masters, &mut changes).await?;
        let (removals, hazards_of_removals) = self.plan_removals(&pruner, &masters).await?;
        let first_offsets = self.plan_first_offsets(&mut masters, visibility, &mut changes).await?;
        changes.sort_by(|left, right| (&left.broker, &left.record).cmp(&(&right.broker, &right.record)));
        let mut plan = Plan { first_offsets, removals, ..Plan::new(changes, file.entries.len()) };
        plan.hazards.extend(file.hazards(&masters, visibility, &plan).into_iter().chain(hazards_of_removals));
        plan.hazards.extend(notes_of_moves);
        let existing = masters.iter().flat_map(|(_, metadata)| metadata.keys()).collect();
        self.add_attribute_hazards(&mut plan).await;
        self.add_hazards(&mut plan, &existing).await;
        Ok(plan)
    }

    pub(super) async fn cluster_metadata(&self, cluster: &str) -> Result<Vec<(Broker, Metadata)>, Error> {
        let masters = self.brokers(&Target::Cluster(cluster.to_owned()), Replicas::Masters).await?;
        let all = self.each(masters, |broker| async move { self.metadata(&broker).await }).await;
        all.into_iter().map(|(broker, metadata)| Ok((broker, metadata?))).collect()
    }

    async fn named_cluster_metadata(
        &self,
        cluster: &str,
        file: &MetadataFile,
        denial: Error,
    ) -> Result<Vec<(Broker, Metadata)>, Error> {
        let masters = self.brokers(&Target::Cluster(cluster.to_owned()), Replicas::Masters).await?;
        let wanted = &Vec::from_iter(file.entries.keys());
        let denial = &denial;
        let read = |broker: Broker| async move { self.named_records(&broker.address, wanted, denial.clone()).await };
        self.each(masters, read).await.into_iter().map(|(broker, metadata)| Ok((broker, metadata?))).collect()
    }

    /// Where a topic opens or a group is new, the groups of other brokers start at 0. It adds the groups that this needs.
    pub(super) async fn plan_first_offsets(
        &self,
        masters: &mut [(Broker, Metadata)],
        visibility: Visibility,
        changes: &mut Vec<Change>,
    ) -> Result<Vec<FirstOffsets>, Error> {
        let is_trigger =
            |change: &&Change| change.opens_topic() || change.record.kind == Kind::Group && change.is_creation();
        let triggers = Vec::from_iter(changes.iter().filter(is_trigger));
        if masters.len() < 2 || triggers.is_empty() {
            return Ok(Vec::new());
        }
        let offsets: Vec<Offsets> = if visibility == Visibility::Named {
            self.named_offsets(masters, &triggers).await?
        } else {
            let brokers = masters.iter().map(|(broker, _)| broker.clone()).collect();
            self.each(brokers, |broker| async move { self.stored_offsets(&broker.address).await })
                .await
                .into_values()?
        };
        let mut all = Vec::new();
        for ((broker, metadata), own) in masters.iter().zip(&offsets) {
            let planned: BTreeMap<_, _> =
                changes.iter().filter(|it| it.broker == *broker).map(|it| (&it.record, it)).collect();
            let (mut seen, mut copies) = (BTreeSet::new(), BTreeMap::new());
            let others = masters.iter().zip(&offsets).filter(|((other, _), _)| other != broker);
            for (source, pair) in
                others.flat_map(|((_, source), offsets)| offsets.keys().map(move |pair| (source, pair)))
            {
                let (topic, group) = (Record::new(Kind::Topic, &pair.0), Record::new(Kind::Group, &pair.1));
                let opens = planned.get(&topic).is_some_and(|change| change.opens_topic());
                let is_new = planned.get(&group).is_some_and(|change| change.is_creation());
                let settings = planned.get(&topic).map(|change| &change.new).or(metadata.get(&topic));
                let Some((settings, original)) = settings.zip(source.get(&group)) else { continue };
                if !(opens || is_new) || !seen.insert(pair) {
                    continue;
                }
                if !is_new && !metadata.contains_key(&group) {
                    copies.insert(group, original.clone());
                }
                let has_offset = |id: &i32| own.get(pair).is_some_and(|queues| queues.contains(id));
                let count = i32::try_from(settings.number(READ_QUEUES)).unwrap_or(0).min(MAX_QUEUES);
                let queues: Vec<_> = (0..count).filter(|id| !has_offset(id)).collect();
                if !queues.is_empty() {
                    all.push(FirstOffsets {
                        broker: broker.clone(),
                        topic: pair.0.clone(),
                        group: pair.1.clone(),
                        queues,
                    });
                }
            }
            let copy = |(record, new)| Change { broker: broker.clone(), record, old: None, new, origin: None };
            changes.extend(copies.into_iter().map(copy));
        }
        Ok(all)
    }
}

/// Brokers reject a topic with more.
const MAX_QUEUES: i32 = 1 << 16;
