//! Reads the records of a broker.

use std::collections::{BTreeMap, BTreeSet};

use config::system_names;
use remoting::body::data_version::DataVersion;
use remoting::body::request_mode::MessageRequestModes;
use remoting::body::subscription_group::{SubscriptionGroupConfig, SubscriptionGroupTable};
use remoting::body::topic::{TopicConfig, TopicConfigAndMapping, TopicConfigTable};
use remoting::{Command, RequestCode};
use serde::Deserialize;
use serde_json::{Value, json};

use super::schema::{OTHER_RULES, PASSWORD};
use super::{Kind, Record, Settings};
use crate::access::PolicyEntry;
use crate::groups::is_system_group;
use crate::paging::Page;
use crate::topics::{is_group_topic, is_system_topic, unless_missing};
use crate::{Admin, Broker, Error};

/// The bits of a ban that forbid reading: Java's, and that of FerroMQ 0.1.0.
const READ_BAN_BITS: i32 = 1 << 2 | 1;

/// Records of one broker.
pub(crate) type Metadata = BTreeMap<Record, Settings>;

/// The queue ids in which a group has an offset, by topic and group.
pub(crate) type Offsets = BTreeMap<(String, String), BTreeSet<i32>>;

impl Admin {
    /// All records of applications.
    pub(crate) async fn metadata(&self, broker: &Broker) -> Result<Metadata, Error> {
        let address = broker.reachable_address()?;
        let (topics, groups, modes, access) = tokio::try_join!(
            self.topic_records(broker),
            self.group_records(address),
            self.mode_records(address),
            self.access_records(address)
        )?;
        let mut all: Metadata = topics.into_iter().chain(groups).chain(modes).chain(access).collect();
        all.retain(|record, _| !record.group().is_some_and(is_system_group));
        Ok(all)
    }

    /// The topics of applications. Static ones are left out, because their settings alone do not define them.
    pub(crate) async fn topic_records(&self, broker: &Broker) -> Result<Metadata, Error> {
        let table = self.read_whole::<TopicConfigAndMapping>(broker.reachable_address()?).await?;
        let is_left_out = |name: &String| {
            !is_application_topic(broker, name) || table.topic_queue_mapping_detail_map.contains_key(name)
        };
        let topics = table.topic_config_table.iter().filter(|(name, _)| !is_left_out(name));
        Ok(topics.map(|(name, config)| (Record::new(Kind::Topic, name), Kind::Topic.settings(config))).collect())
    }

    /// One record, with as few permissions as possible.
    async fn record(&self, address: &str, record: &Record) -> Result<Option<Settings>, Error> {
        let mut records = match record.kind {
            Kind::Topic => {
                let config = match self.topic_config(address, &record.name).await {
                    // Older Java brokers have no code for it.
                    Err(Error::Rejected { remark, .. }) if remark.starts_with("No topic in this broker") => None,
                    result => unless_missing(result)?,
                };
                return Ok(config.map(|config| Kind::Topic.settings(&config)));
            }
            Kind::Group | Kind::Ban => self.group_records(address).await?,
            Kind::Mode => self.mode_records(address).await?,
            Kind::User | Kind::Acl | Kind::DefaultAcl => self.access_records(address).await?,
        };
        Ok(records.remove(record))
    }

    /// The records that a broker has of some, without a request for each.
    pub(super) async fn records(&self, broker: &Broker, wanted: &[&Record]) -> Result<Metadata, Error> {
        match self.listed_records(broker, wanted).await {
            Err(denial) if denial.is_denied() => self.named_records(&broker.address, wanted, denial).await,
            records => records,
        }
    }

    async fn listed_records(&self, broker: &Broker, wanted: &[&Record]) -> Result<Metadata, Error> {
        let address = broker.reachable_address()?;
        let is_all = |kinds: &[Kind]| wanted.iter().all(|record| kinds.contains(&record.kind));
        match wanted {
            [record] => Ok(self.record(address, record).await?.map(|it| ((*record).clone(), it)).into_iter().collect()),
            _ if is_all(&[Kind::Group]) => self.group_records(address).await,
            _ if is_all(&[Kind::Acl]) => self.access_records(address).await,
            _ if is_all(&[Kind::Topic]) => {
                let record =
                    |(name, config): (String, _)| (Record::new(Kind::Topic, &name), Kind::Topic.settings(&config));
                Ok(self.topic_configs(address).await?.into_iter().map(record).collect())
            }
            _ => self.metadata(broker).await,
        }
    }

    /// Groups and bans.
    pub(crate) async fn group_records(&self, address: &str) -> Result<Metadata, Error> {
        Ok(group_records_of(self.read_whole::<SubscriptionGroupTable>(address).await?))
    }

    pub(super) async fn mode_records(&self, address: &str) -> Result<Metadata, Error> {
        let request = Command::request(RequestCode::GET_ALL_MESSAGE_REQUEST_MODE);
        match self.call_json(address, request).await {
            Err(error) if error.is_unsupported() => Ok(Metadata::new()),
            modes => Ok(mode_records_of(&modes?)),
        }
    }

    /// Users and ACLs. A broker without a metadata provider has at most the accounts of ACL 1.0.
    pub(super) async fn access_records(&self, address: &str) -> Result<Metadata, Error> {
        let (users, acls) = tokio::join!(self.users(address, None), self.acls(address, None, None));
        let has_no_provider = |error: &Error| {
            error.is_unsupported()
                || matches!(error, Error::Rejected { remark, .. } if remark.contains("is not configured"))
        };
        let (users, acls) = match (users, acls) {
            // Only the error about ACLs says why.
            (Err(Error::Rejected { .. }), Err(error)) if has_no_provider(&error) => {
                self.converted_plain_acl(address).await?
            }
            (users, Err(error)) if has_no_provider(&error) => (users?, Vec::new()),
            (users, acls) => (users?, acls?),
        };
        let mut records = Metadata::new();
        for user in users {
            let mut settings = Kind::User.defaults();
            settings.0.extend(Kind::User.settings(&user).0);
            user.password.iter().for_each(|password| settings.set(PASSWORD, password.reveal()));
            records.insert(Record::new(Kind::User, &user.username), settings);
        }
        for (acl, (policy, entry)) in acls.iter().flat_map(|acl| acl.entries().map(move |entry| (acl, entry))) {
            let is_default = policy.policy_type.as_deref().is_some_and(|name| name.eq_ignore_ascii_case("Default"));
            let kind = if is_default { Kind::DefaultAcl } else { Kind::Acl };
            let record = Record::with_target(kind, &acl.subject, &entry.resource);
            match records.get_mut(&record) {
                None => _ = records.insert(record, kind.settings(&rule(entry))),
                Some(first) => {
                    let mut others = first.get(OTHER_RULES).and_then(Value::as_array).cloned().unwrap_or_default();
                    others.push(rule(entry));
                    first.set(OTHER_RULES, others);
                }
            }
        }
        Ok(records)
    }

    /// The offsets that the groups of applications have on a broker.
    pub(crate) async fn stored_offsets(&self, address: &str) -> Result<Offsets, Error> {
        Ok(self
            .committed_offsets(address)
            .await?
            .into_iter()
            .map(|(key, queues)| (key, queues.into_keys().collect()))
            .collect())
    }

    /// Returns the values of these offsets, by topic, group and queue id.
    pub(crate) async fn committed_offsets(
        &self,
        address: &str,
    ) -> Result<BTreeMap<(String, String), BTreeMap<i32, i64>>, Error> {
        #[derive(Default, Deserialize)]
        #[serde(rename_all = "camelCase", default)]
        struct Table {
            offset_table: BTreeMap<String, BTreeMap<i32, i64>>,
        }
        let table: Table = self.call_json(address, Command::request(RequestCode::GET_ALL_CONSUMER_OFFSET)).await?;
        let entry = |(key, queues): (String, BTreeMap<i32, i64>)| {
            let (topic, group) =
                key.split_once('@').filter(|(_, group)| !is_system_group(group) && !queues.is_empty())?;
            Some(((topic.to_owned(), group.to_owned()), queues))
        };
        Ok(table.offset_table.into_iter().filter_map(entry).collect())
    }
}

/// Whether a topic of a broker is neither one of the system's nor one of a group's.
pub(crate) fn is_application_topic(broker: &Broker, topic: &str) -> bool {
    let is_reply_topic = topic.strip_suffix(system_names::REPLY_SUFFIX) == Some(&broker.cluster);
    !(is_system_topic(topic)
        || is_group_topic(topic)
        || topic == broker.name
        || topic == broker.cluster
        || is_reply_topic)
}

/// Groups and bans.
pub(super) fn group_records_of(table: SubscriptionGroupTable) -> Metadata {
    let mut records = Metadata::new();
    for (name, config) in table.subscription_group_table {
        let config = SubscriptionGroupConfig {
            attributes: Some(config.attributes.unwrap_or_default()),
            group_retry_policy: Some(config.group_retry_policy.unwrap_or_default()),
            ..config
        };
        records.insert(Record::new(Kind::Group, &name), Kind::Group.settings(&config));
    }
    for (group, topics) in &table.forbidden_table {
        for (topic, _) in topics.iter().filter(|(_, bits)| *bits & READ_BAN_BITS != 0) {
            let settings = Kind::Ban.settings(&json!({"readable": false}));
            records.insert(Record::with_target(Kind::Ban, group, topic), settings);
        }
    }
    records
}

pub(super) fn mode_records_of(modes: &MessageRequestModes) -> Metadata {
    let mut records = Metadata::new();
    for (topic, groups) in &modes.message_request_mode_map {
        for (group, mode) in groups.iter().filter(|(_, mode)| mode.mode.is_some()) {
            records.insert(Record::with_target(Kind::Mode, group, topic), Kind::Mode.settings(mode));
        }
    }
    records
}

/// The order of actions and networks means nothing.
pub(super) fn rule(entry: &PolicyEntry) -> Value {
    let (actions, sources) =
        (BTreeSet::from_iter(&entry.actions), BTreeSet::from_iter(entry.source_ips.iter().flatten()));
    json!({"actions": actions, "decision": entry.decision, "sourceIps": sources})
}

impl Page for TopicConfigAndMapping {
    type Entry = TopicConfig;
    const TOTAL: &'static str = TopicConfigTable::TOTAL;

    fn request(start: i32, max: i32, version: &str) -> Command {
        TopicConfigTable::request(start, max, version)
    }

    fn parts(&mut self) -> (&mut DataVersion, &mut BTreeMap<String, TopicConfig>) {
        (&mut self.data_version, &mut self.topic_config_table)
    }

    fn append_rest(&mut self, next: Self) {
        self.topic_queue_mapping_detail_map.extend(next.topic_queue_mapping_detail_map);
    }
}
