//! The records of a topic that [moves](crate::topic_move): its copy on the target, and what a file may not change meanwhile.

use std::collections::BTreeSet;

use remoting::body::subscription_group::SubscriptionGroupConfig;

use super::named::Visibility;
use super::schema::{PERM, READ_QUEUES, WRITE_QUEUES};
use super::{Change, Hazard, Kind, Metadata, Patch, Plan, Record, Settings};
use crate::topic_move::KeyOrder;
use crate::{Admin, Broker, Error};

/// Whether a group has other settings than those that a client's first request, or `updateSubGroup` without options, gives it.
fn is_customized(group: &Settings) -> bool {
    *group != Kind::Group.defaults() && *group != Kind::Group.settings(&SubscriptionGroupConfig::default())
}

impl Admin {
    /// Gives some groups on `target` the settings that they have on `source`, unless only `target` has customized them.
    ///
    /// # Errors
    /// Both brokers have customized a group in different ways, and the order must be kept. Nothing is changed then.
    pub(crate) async fn copy_groups(
        &self,
        groups: &BTreeSet<String>,
        [source, target]: [&Broker; 2],
        key_order: KeyOrder,
    ) -> Result<(), Error> {
        let (original, existing) =
            tokio::try_join!(self.group_records(&source.address), self.group_records(&target.address))?;
        let mut changes = Vec::new();
        for record in groups.iter().map(|group| Record::new(Kind::Group, group)) {
            let Some(settings) = original.get(&record) else { continue };
            let old = existing.get(&record);
            match old {
                Some(old) if old == settings || !is_customized(settings) => {}
                Some(old) if is_customized(old) => {
                    if key_order == KeyOrder::Keep {
                        let differing = settings.0.iter().filter(|(name, value)| old.get(name) != Some(value));
                        return Err(Error::Failed(format!(
                            "{record} has other settings on {} than on {}: {}. Make them equal, or pass --force",
                            target.name,
                            source.name,
                            Vec::from_iter(differing.map(|(name, _)| name.as_str())).join(", ")
                        )));
                    }
                }
                _ => changes.extend(Change::new(target, &record, old, &Patch::of_settings(settings.clone()))),
            }
        }
        self.execute_on(target, &changes, &Plan::default()).await
    }

    /// Gives `target` a topic as `source` has it, with its request modes, its bans and its groups' first offsets. The copy
    /// has a number of queues of its own, and those permissions of the original that are in `permissions`.
    pub(crate) async fn copy_topic(
        &self,
        topic: &str,
        [source, target]: [&Broker; 2],
        queues: i32,
        permissions: i32,
    ) -> Result<(), Error> {
        let (original, existing) = tokio::try_join!(self.records_to_copy(source), self.records_to_copy(target))?;
        let mut changes = Vec::new();
        for (record, settings) in original.iter().filter(|(record, _)| record.topic() == Some(topic)) {
            let old = existing.get(record);
            let mut settings = settings.clone();
            if record.kind == Kind::Topic {
                // A former source may have messages in more queues.
                settings.set(READ_QUEUES, old.map_or(0, |old| old.number(READ_QUEUES)).max(queues.into()));
                settings.set(WRITE_QUEUES, queues);
                settings.set(PERM, settings.number(PERM) & i64::from(permissions));
            }
            changes.extend(Change::new(target, record, old, &Patch::of_settings(settings)));
        }
        let mut masters = [(source.clone(), original), (target.clone(), existing)];
        let first_offsets = self.plan_first_offsets(&mut masters, Visibility::All, &mut changes).await?;
        self.execute_on(target, &changes, &Plan { first_offsets, ..Plan::default() }).await
    }

    async fn records_to_copy(&self, broker: &Broker) -> Result<Metadata, Error> {
        let address = broker.reachable_address()?;
        let (topics, groups, modes) =
            tokio::try_join!(self.topic_records(broker), self.group_records(address), self.mode_records(address))?;
        Ok(topics.into_iter().chain(groups).chain(modes).collect())
    }

    /// Removes what would undo a move from the changes of a file: the creation of the topic, and other queues or
    /// permissions. Returns a note for each such topic.
    pub(super) async fn spare_moves(
        &self,
        masters: &[(Broker, Metadata)],
        changes: &mut Vec<Change>,
    ) -> Result<Vec<Hazard>, Error> {
        let mut notes = Vec::new();
        if masters.len() < 2 || changes.iter().all(|change| change.record.kind != Kind::Topic) {
            return Ok(notes);
        }
        for moving in self.topic_moves(masters.iter().map(|(broker, _)| broker.clone()).collect()).await? {
            let record = Record::new(Kind::Topic, &moving.topic);
            let planned = Vec::from_iter(changes.extract_if(.., |change| change.record == record));
            let kept = Vec::from_iter(planned.iter().filter_map(without_placement));
            if kept != planned {
                let text = format!(
                    "{record} moves from {} to {}, so it keeps its brokers, queues and permissions. Write the new ones \
                     into the file.",
                    moving.source, moving.target
                );
                notes.push(Hazard::Note { text });
            }
            changes.extend(kept);
        }
        Ok(notes)
    }
}

/// Returns the rest of a topic's change, if there is any.
fn without_placement(change: &Change) -> Option<Change> {
    let old = change.old.as_ref()?;
    let mut new = change.new.clone();
    [PERM, READ_QUEUES, WRITE_QUEUES].into_iter().for_each(|setting| new.set(setting, old.number(setting)));
    (new != *old).then(|| Change { new, ..change.clone() })
}
