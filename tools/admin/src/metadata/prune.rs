//! Plans and makes the removal of the records that a metadata file omits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use remoting::body::backlog::State;
use remoting::body::topic::PERM_WRITE;
use serde::Serialize;

use super::schema::PERM;
use super::{Change, Hazard, Kind, Metadata, MetadataFile, Record, Settings};
use crate::access::PolicyKind;
use crate::groups::GroupOffsets;
use crate::{Admin, Broker, Error};

/// A send that a broker has accepted before its topic became read-only is stored within this time.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// The kinds of records that a plan removes if its file omits them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pruning {
    /// It removes none.
    Off,
    /// It removes users and ACLs.
    Access,
    /// It also removes topics and groups, unless they have unread messages.
    All,
}

/// The removal of a record from one broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Removal {
    pub broker: Broker,
    pub record: Record,
    #[serde(skip)]
    old: Settings,
}

/// Decides which records a file replaces as a whole, and which ones it removes.
pub(super) struct Pruner<'a> {
    file: &'a MetadataFile,
    pruning: Pruning,
    /// Without these users, the brokers or the operator could not log in.
    spared_users: BTreeSet<String>,
}

impl Pruner<'_> {
    /// Whether the omission of a record removes it. A file without a section for its kind says nothing about it.
    pub(super) fn covers(&self, record: &Record) -> bool {
        let is_selected = match record.kind {
            Kind::User | Kind::Acl | Kind::DefaultAcl => self.pruning != Pruning::Off,
            Kind::Group | Kind::Topic => self.pruning == Pruning::All,
            Kind::Mode | Kind::Ban => false,
        };
        is_selected
            && self.file.describes(record.kind)
            && !record.user().is_some_and(|it| self.spared_users.contains(it))
    }

    /// Returns the values that the omitted settings of a record get. A user keeps its password, and stays disabled.
    pub(super) fn base_settings(&self, record: &Record, old: &Settings) -> Settings {
        if !record.kind.is_about_access() || !self.covers(record) {
            return old.clone();
        }
        let mut base = record.kind.defaults();
        let kept = record.kind.required().iter().chain(&["userStatus"]);
        base.0.extend(kept.filter_map(|name| Some(((*name).to_owned(), old.get(name)?.clone()))));
        base
    }

    fn removals(&self, masters: &[(Broker, Metadata)]) -> Vec<Removal> {
        let mut removals = Vec::new();
        for (broker, metadata) in masters {
            let is_omitted = |record: &Record| match self.file.entries.get(record) {
                Some(entry) => record.kind.is_about_access() && entry.on(&broker.name).is_none(),
                None => true,
            };
            let omitted = metadata.iter().filter(|(record, _)| self.covers(record) && is_omitted(record));
            removals.extend(omitted.map(|(record, old)| Removal {
                broker: broker.clone(),
                record: record.clone(),
                old: old.clone(),
            }));
        }
        removals
    }

    /// Finds the signs of a file that is incomplete by mistake.
    fn mistakes(&self, masters: &[(Broker, Metadata)], removals: &[Removal]) -> Vec<Hazard> {
        let removed = BTreeSet::from_iter(removals.iter().map(|removal| &removal.record));
        let has_removed_user = |record: &Record| {
            record.kind != Kind::User
                && record.user().is_some_and(|user| removed.contains(&Record::new(Kind::User, user)))
        };
        let mut reasons = Vec::new();
        for (record, entry) in self.file.entries.iter().filter(|(record, _)| has_removed_user(record)) {
            if record.user().is_some_and(|user| !self.file.entries.contains_key(&Record::new(Kind::User, user))) {
                reasons.push(format!("{}: the {record} belongs to a user that the file omits", entry.origin()));
            }
        }
        let existing = masters.iter().flat_map(|(_, metadata)| metadata.keys()).chain(self.file.entries.keys());
        let counted = BTreeSet::from_iter(existing.filter(|record| self.covers(record) && !has_removed_user(record)));
        let classes: [&[Kind]; 4] = [&[Kind::User], &[Kind::Acl, Kind::DefaultAcl], &[Kind::Group], &[Kind::Topic]];
        for kinds in classes {
            let of_class = || counted.iter().filter(|record| kinds.contains(&record.kind));
            let total = of_class().count();
            let count = of_class().filter(|record| removed.contains(*record)).count();
            if 2 * count > total {
                let noun = kinds[0].noun();
                reasons.push(format!(
                    "--prune would remove {count} of {total} {noun}s, so the file may be incomplete; remove at most half \
                     of them at a time, or use the commands that delete them"
                ));
            }
        }
        reasons.into_iter().map(|reason| Hazard::Invalid { reason }).collect()
    }

    /// Finds the removals that are more often an oversight than a decision.
    fn lockouts(&self, removals: &[Removal]) -> Vec<Hazard> {
        let users_with_rules = self.file.entries.keys().filter(|it| it.kind != Kind::User).filter_map(Record::user);
        let users_with_rules = BTreeSet::from_iter(users_with_rules);
        let mut reasons = BTreeSet::new();
        for Removal { record, old, .. } in removals {
            let Some(user) = record.user() else { continue };
            let stays =
                self.file.entries.contains_key(&Record::new(Kind::User, user)) || !self.file.describes(Kind::User);
            if old.has_word("userType", "Super") {
                reasons.insert(format!(
                    "--prune would remove the super user {user}, whom a proxy or an operator may need"
                ));
            } else if record.kind != Kind::User && stays && !users_with_rules.contains(user) {
                reasons.insert(format!("--prune would remove all ACLs of user {user}, so a file may be incomplete"));
            }
        }
        reasons.into_iter().map(|reason| Hazard::LocksOut { reason }).collect()
    }
}

impl Admin {
    pub(super) async fn pruner<'a>(
        &self,
        file: &'a MetadataFile,
        pruning: Pruning,
        masters: &[(Broker, Metadata)],
    ) -> Result<Pruner<'a>, Error> {
        let mut spared_users = BTreeSet::from_iter(self.settings().credentials.iter().map(|it| it.access_key.clone()));
        for (broker, metadata) in masters.iter().filter(|_| pruning != Pruning::Off) {
            let is_super =
                |(record, user): &(&Record, &Settings)| record.kind == Kind::User && user.has_word("userType", "Super");
            let super_users = Vec::from_iter(metadata.iter().filter(is_super).map(|(record, _)| &record.name));
            let mut own = None;
            for &name in &super_users {
                if own.is_none() && self.is_broker_user(&broker.address, name).await? {
                    own = Some(vec![name]);
                }
            }
            // Java and FerroMQ 0.7.0 do not name their user, so it may be any super user.
            spared_users.extend(own.unwrap_or(super_users).into_iter().cloned());
        }
        Ok(Pruner { file, pruning, spared_users })
    }

    /// Returns the removals, and what to know before them.
    pub(super) async fn plan_removals(
        &self,
        pruner: &Pruner<'_>,
        masters: &[(Broker, Metadata)],
    ) -> Result<(Vec<Removal>, Vec<Hazard>), Error> {
        let mut removals = pruner.removals(masters);
        let mut active_groups = BTreeSet::new();
        for Removal { broker, record, .. } in removals.iter().filter(|removal| removal.record.kind == Kind::Group) {
            if !self.group_members_at(&broker.address, &record.name).await?.connection_set.is_empty() {
                active_groups.insert(record.clone());
            }
        }
        // Clients create their groups automatically, so a file need not have them.
        removals.retain(|removal| !active_groups.contains(&removal.record));
        let mut hazards = pruner.mistakes(masters, &removals);
        hazards.extend(pruner.lockouts(&removals));
        hazards.extend(
            active_groups.iter().map(|it| Hazard::Note { text: format!("{it} stays, because it has members") }),
        );
        if pruner.pruning != Pruning::Off && !pruner.file.describes(Kind::User) {
            hazards.push(Hazard::Note { text: "no user is pruned, because the file has no section users".to_owned() });
        }
        let removals_with_messages = Vec::from_iter(removals.iter().filter(|it| !it.record.kind.is_about_access()));
        let unread = self.unread_messages(&removals_with_messages).await?;
        hazards.extend(unread.into_iter().map(|reason| Hazard::Invalid { reason }));
        Ok((removals, hazards))
    }

    /// Says why topics or groups must stay. A group's dead letters do not count, because they outlive it.
    async fn unread_messages(&self, removals: &[&Removal]) -> Result<BTreeSet<String>, Error> {
        let mut reasons = BTreeSet::new();
        if removals.is_empty() {
            return Ok(reasons);
        }
        let subscriptions = self.all_subscriptions().await?;
        let mut by_broker = BTreeMap::<_, Vec<_>>::new();
        removals.iter().for_each(|removal| by_broker.entry(&removal.broker).or_default().push(&removal.record));
        for (broker, records) in by_broker {
            let backlog = self.pending_backlog(broker, None, &subscriptions).await?;
            let Some(backlog) = backlog else {
                return Err(Error::Failed(format!(
                    "{broker} cannot count unread messages, so it keeps its topics and groups"
                )));
            };
            for record in records {
                let mut reason =
                    |what: &str| reasons.insert(format!("{record} is not pruned: it has {what} on {}", broker.name));
                if record.kind == Kind::Topic && backlog.unconsumed_topics.contains(&record.name) {
                    reason("messages that no group has read");
                }
                let groups_of_topic = backlog.subscriptions.iter().filter(|it| Some(&*it.topic) == record.topic());
                let groups = BTreeSet::from_iter(groups_of_topic.map(|it| &*it.group).chain(record.group()));
                for pending in backlog.pending.iter().filter(|pending| pending.state != State::DeadLetter) {
                    // A retry names no topic, and a long backlog may name nothing.
                    let is_own = match (record.kind, pending.topic.as_deref(), pending.group.as_deref()) {
                        (Kind::Topic, Some(topic), _) => topic == record.name,
                        (_, _, Some(group)) => groups.contains(group),
                        (_, topic, None) => topic.is_none(),
                    };
                    if is_own {
                        reason(&format!("undelivered messages ({})", pending.state));
                    }
                }
            }
        }
        Ok(reasons)
    }

    /// Removes users and ACLs from one broker. Denials go last, so that no step allows more than before and after it.
    pub(super) async fn remove_access(&self, broker: &Broker, removals: &[Removal]) -> Result<(), Error> {
        let mut own =
            Vec::from_iter(removals.iter().filter(|it| it.broker == *broker && it.record.kind.is_about_access()));
        own.sort_by_key(|it| (it.old.has_word("decision", "Deny"), std::cmp::Reverse(it.record.kind != Kind::Acl)));
        let users =
            BTreeSet::from_iter(own.iter().filter(|it| it.record.kind == Kind::User).map(|it| &*it.record.name));
        for user in &users {
            self.delete_user(&broker.address, user).await?;
        }
        for Removal { record, .. } in own.iter().filter(|it| it.record.user().is_some_and(|user| !users.contains(user)))
        {
            let policy = if record.kind == Kind::DefaultAcl { PolicyKind::Default } else { PolicyKind::Custom };
            self.delete_acl(&broker.address, &record.name, Some(policy), record.target.as_deref()).await?;
        }
        Ok(())
    }

    /// Removes topics and groups from the cluster. A message may have arrived since the plan, so the topics first become
    /// read-only, and the messages are counted again.
    pub(super) async fn remove_topics_and_groups(&self, removals: &[Removal]) -> Result<(), Error> {
        let removals = Vec::from_iter(removals.iter().filter(|it| !it.record.kind.is_about_access()));
        let closings = Vec::from_iter(removals.iter().filter_map(|removal| removal.closing()));
        let closed = async {
            for closing in &closings {
                self.write(closing).await?;
            }
            if !closings.is_empty() {
                tokio::time::sleep(SETTLE_TIME).await;
            }
            self.unread_messages(&removals).await?.pop_first().map_or(Ok(()), |reason| Err(Error::Failed(reason)))
        };
        if let Err(error) = closed.await {
            for closing in closings {
                let reopening = Change { old: Some(closing.new), new: closing.old.unwrap_or_default(), ..closing };
                if let Err(error) = self.write(&reopening).await {
                    self.warn(&reopening.describe(format!("it may stay read-only: {error}")));
                }
            }
            return Err(error);
        }
        let topics = removals.iter().filter(|it| it.record.kind == Kind::Topic);
        for (cluster, topic) in BTreeSet::from_iter(topics.map(|it| (&it.broker.cluster, &it.record.name))) {
            self.delete_topic(cluster, topic).await?.into_values()?;
        }
        for Removal { broker, record, .. } in removals.iter().filter(|it| it.record.kind == Kind::Group) {
            self.delete_group(&broker.address, &record.name, GroupOffsets::Delete).await?;
        }
        Ok(())
    }
}

impl Removal {
    /// The change after which a topic accepts no more messages.
    fn closing(&self) -> Option<Change> {
        let mut new = Some(self.old.clone()).filter(|old| self.record.kind == Kind::Topic && old.is_writable())?;
        new.set(PERM, self.old.number(PERM) & !i64::from(PERM_WRITE));
        let old = Some(self.old.clone());
        Some(Change { broker: self.broker.clone(), record: self.record.clone(), old, new, origin: None })
    }
}
