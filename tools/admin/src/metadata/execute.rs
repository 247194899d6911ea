//! Carries a plan out.

use std::collections::{BTreeMap, BTreeSet};

use remoting::body::request_mode::MessageRequestMode;
use remoting::body::subscription_group::SubscriptionGroupConfig;
use remoting::body::topic::{PERM_READ, PERM_WRITE, TopicConfig};
use remoting::{Command, RequestCode};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::plan::FirstOffsets;
use super::schema::{OTHER_RULES, PASSWORD, PERM, WRITE_QUEUES};
use super::{Change, Kind, Plan, Settings};
use crate::access::{Acl, Policy, PolicyEntry, User};
use crate::topics::{ORDER_NAMESPACE, retry_topic, unless_missing};
use crate::{Admin, Broker, Error, PerBroker, Replicas, Target};

/// So many topics or groups share a request, for which a broker writes its table once.
const MAX_BATCH: usize = 500;

impl Admin {
    /// Makes the changes of a plan, whatever its hazards. A broker stops at its first failure; a new plan continues.
    pub async fn execute(&self, plan: &Plan) -> PerBroker<()> {
        let brokers: BTreeSet<_> = plan
            .changes
            .iter()
            .map(|it| &it.broker)
            .chain(plan.removals.iter().map(|it| &it.broker))
            .cloned()
            .collect();
        let failures = &self.remove_from_queue_lists(plan).await;
        let execute = |broker: Broker| async move {
            failures.get(&broker).cloned().map_or(Ok(()), Err)?;
            let changes = self.current_changes(&broker, plan).await?;
            self.execute_on(&broker, &changes, plan).await.map(|()| changes)
        };
        let mut outcomes = PerBroker::default();
        // One at a time, because the brokers of a topic share the entry.
        for (broker, made) in self.each(brokers.into_iter().collect(), execute).await {
            let mut result = made.as_ref().map(drop).map_err(Error::clone);
            for change in made.iter().flatten().filter(|it| it.record.kind == Kind::Topic) {
                if let Err(error) = self.update_queue_list(change).await {
                    result = Err(change.failure(error));
                }
            }
            outcomes.0.push((broker, result));
        }
        if outcomes.is_complete()
            && let Err(error) = self.remove_topics_and_groups(&plan.removals).await
        {
            outcomes.0.iter_mut().for_each(|(_, result)| *result = Err(error.clone()));
        }
        outcomes.0.extend(plan.unreachable.iter().map(|(broker, error)| (broker.clone(), Err(error.clone()))));
        outcomes
    }

    /// Returns a broker's changes. A request replaces a whole topic or group, so this reads their other settings again.
    async fn current_changes(&self, broker: &Broker, plan: &Plan) -> Result<Vec<Change>, Error> {
        let mut changes = Vec::from_iter(plan.changes.iter().filter(|it| it.broker == *broker).cloned());
        for kind in [Kind::Group, Kind::Topic] {
            let is_update = |change: &Change| change.record.kind == kind && !change.is_creation();
            let wanted = Vec::from_iter(changes.iter().filter(|it| is_update(it)).map(|it| &it.record));
            if wanted.is_empty() {
                continue;
            }
            let current = self.records(broker, &wanted).await?;
            for change in changes.iter_mut().filter(|it| is_update(it)) {
                let rebased = current.get(&change.record).and_then(|settings| change.rebased(settings));
                *change = rebased.ok_or_else(|| {
                    Error::Failed(change.describe("it has changed in the meantime, so this broker stays as it is"))
                })?;
            }
        }
        Ok(changes)
    }

    /// Producers get to a topic last, when all that its consumers need is there.
    pub(super) async fn execute_on(&self, broker: &Broker, changes: &[Change], plan: &Plan) -> Result<(), Error> {
        let of = |kinds: &[Kind]| -> Vec<Change> {
            changes.iter().filter(|it| kinds.contains(&it.record.kind)).cloned().collect()
        };
        // A change of the own password would fail all later requests.
        let own_name = self.settings().credentials.as_ref().map(|credentials| &credentials.access_key);
        let is_own = |user: &Change| Some(&user.record.name) == own_name && !user.is_creation();
        let (own_user, users): (Vec<_>, Vec<_>) = of(&[Kind::User]).into_iter().partition(is_own);
        let (uses, offsets) =
            (of(&[Kind::Mode, Kind::Ban]), plan.first_offsets.iter().filter(|it| it.broker == *broker));
        let used: BTreeSet<_> =
            uses.iter().filter_map(|it| it.record.topic()).chain(offsets.clone().map(|it| &*it.topic)).collect();
        let (mut topics, mut openings) = (of(&[Kind::Topic]), Vec::new());
        for change in topics.iter_mut().filter(|it| it.opens_topic() && used.contains(&*it.record.name)) {
            let writable = change.new.clone();
            change.new.set(PERM, writable.number(PERM) & !i64::from(PERM_WRITE));
            openings.push(Change { old: Some(change.new.clone()), new: writable, ..change.clone() });
        }
        for changes in [&users, &of(&[Kind::Acl, Kind::DefaultAcl]), &of(&[Kind::Group]), &topics, &uses] {
            self.write_all(changes).await?;
        }
        for first in offsets {
            self.write_offsets(first).await?;
        }
        self.write_all(&openings).await?;
        self.remove_access(broker, &plan.removals).await?;
        self.write_all(&own_user).await
    }

    /// The changes are of one kind and broker.
    async fn write_all(&self, changes: &[Change]) -> Result<(), Error> {
        // A broker ignores a whole list that has an unchanged topic.
        let changes: Vec<_> = changes.iter().filter(|change| change.old.as_ref() != Some(&change.new)).collect();
        for batch in changes.chunks(MAX_BATCH) {
            let address = &batch[0].broker.address;
            let written = match batch[0].record.kind {
                Kind::Topic if batch.len() > 1 => {
                    let topics: Result<Vec<_>, _> = batch.iter().map(|change| change.topic()).collect();
                    Some(self.update_topics(address, &topics?).await)
                }
                Kind::Group if batch.len() > 1 => {
                    let groups: Result<Vec<_>, _> = batch.iter().map(|change| change.group()).collect();
                    Some(self.update_groups(address, &groups?).await)
                }
                _ => None,
            };
            match written {
                Some(Ok(())) => continue,
                // Single requests show which record is rejected, and older brokers have no others.
                None | Some(Err(Error::Rejected { .. })) => {}
                Some(Err(error)) => return Err(error),
            }
            for change in batch {
                self.write(change).await.map_err(|error| change.failure(error))?;
            }
        }
        Ok(())
    }

    pub(super) async fn write(&self, change: &Change) -> Result<(), Error> {
        let (address, name) = (&change.broker.address, change.record.name.clone());
        let target = change.record.target.clone().unwrap_or_default();
        match change.record.kind {
            Kind::Topic => self.update_topic(address, &change.topic()?).await,
            Kind::Group => self.update_group(address, &change.group()?).await,
            Kind::User => {
                let user = User { username: name, ..decode(&change.new)? };
                if change.is_creation() {
                    self.create_user(address, &user).await
                } else {
                    // A request with the unchanged password would end an old one that clients still use.
                    let is_new = change.old.as_ref().and_then(|old| old.get(PASSWORD)) != change.new.get(PASSWORD);
                    self.update_user(address, &User { password: user.password.filter(|_| is_new), ..user }).await
                }
            }
            Kind::Acl | Kind::DefaultAcl => {
                let others = change.new.get(OTHER_RULES).and_then(Value::as_array).into_iter().flatten().cloned();
                let rules = std::iter::once(Value::from(&change.new)).chain(others);
                let entry = |rule| Ok(PolicyEntry { resource: target.clone(), ..decode_value(rule)? });
                let entries = rules.map(entry).collect::<Result<_, Error>>()?;
                let policy_type = (change.record.kind == Kind::DefaultAcl).then(|| "Default".to_owned());
                self.create_acl(address, &Acl { subject: name, policies: vec![Policy { policy_type, entries }] }).await
            }
            Kind::Mode => {
                let mode =
                    MessageRequestMode { consumer_group: Some(name), topic: Some(target), ..decode(&change.new)? };
                self.set_request_mode(address, &mode).await
            }
            Kind::Ban => {
                let request = Command::request(RequestCode::UPDATE_AND_GET_GROUP_FORBIDDEN).field("group", name);
                let readable = change.new.get("readable") == Some(&Value::Bool(true));
                self.call(address, request.field("topic", target).field("readable", readable)).await.map(drop)
            }
        }
    }

    async fn write_offsets(&self, FirstOffsets { broker, topic, group, queues }: &FirstOffsets) -> Result<(), Error> {
        let request = Command::request(RequestCode::UPDATE_CONSUMER_OFFSET).field("consumerGroup", group);
        let request = request.field("topic", topic).field("commitOffset", 0);
        for id in queues {
            self.call(&broker.address, request.clone().field("queueId", id)).await?;
        }
        // Tools look for a group on the brokers of its retry topic, or on all if it has none.
        let retries = retry_topic(group);
        match unless_missing(self.route(&retries).await)? {
            Some(route) if route.queue_datas.iter().all(|queues| queues.broker_name != broker.name) => {
                let queues = route.queue_datas.first().map_or(1, |queues| queues.read_queue_nums);
                self.update_topic(&broker.address, &TopicConfig::new(&retries, queues, PERM_READ | PERM_WRITE)).await
            }
            _ => Ok(()),
        }
    }

    /// Removes the entries of the topics that lose `order`, and returns the failures. It must precede the changes, because a
    /// broker sets `order` again if the name servers have a list when it registers.
    async fn remove_from_queue_lists(&self, plan: &Plan) -> BTreeMap<Broker, Error> {
        let mut failures = BTreeMap::new();
        for change in plan.changes.iter().filter(|it| it.record.kind == Kind::Topic && listed_queues(&it.new).is_none())
        {
            if let Err(error) = self.update_queue_list(change).await {
                failures.insert(change.broker.clone(), change.failure(error));
            }
        }
        failures
    }

    /// Keeps the broker's entry in the name servers' list of queues of a topic with `order`.
    async fn update_queue_list(&self, change: &Change) -> Result<(), Error> {
        let (topic, wanted) = (&change.record.name, listed_queues(&change.new));
        if change.old.as_ref().and_then(listed_queues) == wanted {
            return Ok(());
        }
        let brokers = self.brokers(&Target::All, Replicas::All).await?;
        let broker = brokers.iter().find(|broker| broker.address == change.broker.address);
        let name =
            &broker.ok_or_else(|| Error::NotFound(format!("a registered broker at {}", change.broker.address)))?.name;
        let list = self.kv_config(ORDER_NAMESPACE, topic).await?.unwrap_or_default();
        let mut entries: Vec<_> = list.split_terminator(';').map(str::to_owned).collect();
        let own = entries.iter().position(|entry| entry.split(':').next() == Some(name));
        entries.splice(
            own.map_or(entries.len()..entries.len(), |at| at..at + 1),
            wanted.map(|count| format!("{name}:{count}")),
        );
        let outcomes = match entries.is_empty() {
            true => self.delete_kv_config(ORDER_NAMESPACE, topic).await?,
            false => self.put_kv_config(ORDER_NAMESPACE, topic, &entries.join(";")).await?,
        };
        outcomes.into_values().map(drop)
    }
}

impl Change {
    fn topic(&self) -> Result<TopicConfig, Error> {
        Ok(TopicConfig {
            topic_name: self.record.name.clone(),
            attributes: self.attribute_changes(),
            ..decode(&self.new)?
        })
    }

    fn group(&self) -> Result<SubscriptionGroupConfig, Error> {
        let (group_name, attributes) = (Some(self.record.name.clone()), Some(self.attribute_changes()));
        Ok(SubscriptionGroupConfig { group_name, attributes, ..decode(&self.new)? })
    }

    /// Among the many records of a file, an error must say which has failed.
    fn failure(&self, error: Error) -> Error {
        if self.origin.is_some() { Error::Failed(self.describe(error)) } else { error }
    }
}

/// Returns the number of queues that the name servers list for a topic with these settings.
fn listed_queues(settings: &Settings) -> Option<i64> {
    (settings.get("order") == Some(&Value::Bool(true))).then(|| settings.number(WRITE_QUEUES))
}

fn decode<T: DeserializeOwned>(settings: &Settings) -> Result<T, Error> {
    decode_value(settings.into())
}

fn decode_value<T: DeserializeOwned>(value: Value) -> Result<T, Error> {
    serde_json::from_value(value).map_err(|error| Error::InvalidInput(error.to_string()))
}
