//! A request replaces a topic or a group as a whole. This module fills in what its user has omitted, so that an existing one
//! keeps those settings.

use std::collections::BTreeMap;

use remoting::{Command, RequestCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::schema::{ATTRIBUTES, READ_QUEUES, WRITE_QUEUES};
use super::{Kind, Metadata, Patch, Record, Settings};
use crate::groups::SubscriptionGroupConfig;
use crate::topics::{retry_topic, unless_missing};
use crate::{Admin, Broker, Error};

/// What a command that replaces a record sends, and the settings that its user has given.
#[derive(Clone, Debug)]
pub struct Replacement {
    pub record: Record,
    /// All settings of the request.
    pub sent: Patch,
    /// The settings that the user has stated.
    pub given: Patch,
}

/// The omitted settings of a record that keep their values on one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeptSettings {
    settings: Settings,
    /// Whether the request then changes nothing.
    pub is_unchanged: bool,
}

impl KeptSettings {
    fn of(old: &Settings, Replacement { sent, given, .. }: &Replacement) -> KeptSettings {
        let mut settings = given.applied_to(old);
        // The attributes of a request are changes.
        settings.0.retain(|name, _| name != ATTRIBUTES && given.settings.get(name).is_none());
        let mut new = sent.applied_to(old);
        new.0.extend(settings.0.clone());
        // A stated number of queues takes the omitted one along, so that producers get no queue that consumers lack.
        let (read_queues, write_queues) = (new.number(READ_QUEUES), new.number(WRITE_QUEUES));
        let follower = match (given.has(READ_QUEUES), given.has(WRITE_QUEUES)) {
            (false, true) => Some((READ_QUEUES, write_queues)),
            (true, false) => Some((WRITE_QUEUES, read_queues)),
            _ => None,
        };
        if let Some((name, count)) = follower.filter(|_| write_queues > read_queues) {
            settings.set(name, count);
            new.set(name, count);
        }
        KeptSettings { settings, is_unchanged: new == *old }
    }

    /// Returns the body of a request with these values.
    pub fn applied_to<T: Clone + Serialize + DeserializeOwned>(&self, body: &T) -> Result<T, Error> {
        if self.settings.0.is_empty() {
            return Ok(body.clone());
        }
        let mut fields = json!(body);
        self.settings.0.iter().for_each(|(name, value)| fields[name] = value.clone());
        serde_json::from_value(fields).map_err(|error| Error::Failed(error.to_string()))
    }
}

impl Admin {
    /// Returns the settings to keep on a broker, for each replacement of a topic or a group.
    ///
    /// # Errors
    /// The broker does not report its records, for another reason than a missing permission.
    pub async fn kept_settings(
        &self,
        broker: &Broker,
        replacements: &[Replacement],
    ) -> Result<Vec<KeptSettings>, Error> {
        let wanted = Vec::from_iter(replacements.iter().map(|it| &it.record));
        let current = match self.records(broker, &wanted).await {
            Err(error) if error.is_denied() => self.records_without_permission(broker, &wanted).await,
            current => current?,
        };
        let kept = |it: &Replacement| current.get(&it.record).map(|old| KeptSettings::of(old, it)).unwrap_or_default();
        Ok(replacements.iter().map(kept).collect())
    }

    /// Returns what a user who may not list the records can find out about them.
    pub(super) async fn records_without_permission(&self, broker: &Broker, wanted: &[&Record]) -> Metadata {
        let mut found = BTreeMap::new();
        for &record in wanted {
            let settings = match record.kind {
                Kind::Topic => self.queues_in_route(broker, &record.name).await,
                _ => self.group_in_use(broker, &record.name).await,
            };
            match settings {
                Ok(settings) => found.extend(settings.map(|settings| (record.clone(), settings))),
                Err(error) => {
                    self.warn(&format!("the omitted settings of {record} get their defaults unchecked: {error}"))
                }
            }
        }
        found
    }

    /// Returns the numbers of a topic's queues on a broker. Name servers tell them to everybody.
    async fn queues_in_route(&self, broker: &Broker, topic: &str) -> Result<Option<Settings>, Error> {
        let Some(route) = unless_missing(self.route(topic).await)? else { return Ok(None) };
        let group = route.broker_datas.iter().find(|it| it.broker_addrs.values().any(|it| *it == broker.address));
        let name = group.and_then(|group| group.broker_name.as_deref()).unwrap_or(&broker.name);
        // An address may be written in another way than the route has it.
        let candidates = route.queue_datas.iter().filter(|queues| name.is_empty() || queues.broker_name == name);
        Ok(candidates.max_by_key(|queues| queues.read_queue_nums).map(|queues| {
            Kind::Topic.settings(&json!({READ_QUEUES: queues.read_queue_nums, WRITE_QUEUES: queues.write_queue_nums}))
        }))
    }

    /// Returns the settings of a group that has had a member. The request would create any other group.
    async fn group_in_use(&self, broker: &Broker, group: &str) -> Result<Option<Settings>, Error> {
        if self.queues_in_route(broker, &retry_topic(group)).await?.is_none() {
            return Ok(None);
        }
        let request = Command::request(RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG).field("group", group);
        let config: SubscriptionGroupConfig = self.call_json(&broker.address, request).await?;
        Ok(Some(Kind::Group.settings(&config)))
    }
}
