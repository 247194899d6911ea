//! The records of a topic that [moves](crate::topic_move): its copy on the target, and what a file may not change meanwhile.

use super::named::Visibility;
use super::schema::{PERM, READ_QUEUES, WRITE_QUEUES};
use super::{Change, Hazard, Kind, Metadata, Patch, Plan, Record};
use crate::{Admin, Broker, Error};

impl Admin {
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
