//! Plans the creation of a topic or a group, and completes one that has missed some brokers.

use std::collections::BTreeSet;

use super::named::Visibility;
use super::plan::{BrokerRecords, FirstOffsets};
use super::{Change, Hazard, Metadata, Patch, Plan, Record};
use crate::{Admin, Broker, Error};

impl Admin {
    /// Plans to create a topic or a group on those of `brokers` that lack it. The other brokers keep their settings.
    ///
    /// # Errors
    /// A broker refuses to report its records.
    pub async fn plan_creation(&self, brokers: Vec<Broker>, record: &Record, patch: &Patch) -> Result<Plan, Error> {
        let read = |broker: Broker| async move {
            match self.records(&broker, &[record]).await {
                Err(error) if error.is_denied() => Ok(self.records_without_permission(&broker, &[record]).await),
                records => records,
            }
        };
        let BrokerRecords { reported, unreachable } = BrokerRecords::of(self.each(brokers, read).await)?;
        let mut changes = Vec::new();
        let mut notes = Vec::new();
        for (broker, metadata) in &reported {
            match metadata.get(record) {
                None => changes.extend(Change::new(broker, record, None, patch)),
                Some(old) => notes.extend(old.differences(&patch.applied_to(old)).into_iter().map(|it| Hazard::Note {
                    text: format!("{record} keeps {}={} on {}", it.setting, it.old, broker.name),
                })),
            }
        }
        let owners = reported.len() - changes.len();
        let mut existing = BTreeSet::new();
        let mut first_offsets = Vec::new();
        if owners > 0 && !changes.is_empty() {
            existing.insert(record);
            first_offsets = self.plan_completion(reported, &mut changes).await?;
        }
        let mut plan = Plan { first_offsets, unreachable, ..Plan::new(changes, owners) };
        plan.hazards.extend(notes);
        self.add_attribute_hazards(&mut plan).await;
        self.add_hazards(&mut plan, &existing).await;
        Ok(plan)
    }

    /// Groups may consume on the other brokers already, and must not skip the first messages of the new queues.
    async fn plan_completion(
        &self,
        mut masters: Vec<(Broker, Metadata)>,
        changes: &mut Vec<Change>,
    ) -> Result<Vec<FirstOffsets>, Error> {
        let read = |broker: Broker| async move {
            let mut records: Metadata = self.topic_records(&broker).await?;
            records.extend(self.group_records(&broker.address).await?);
            Ok((broker, records))
        };
        match self.each(masters.iter().map(|(broker, _)| broker.clone()).collect(), read).await.into_values() {
            Err(error) if error.is_denied() => self.plan_first_offsets(&mut masters, Visibility::Named, changes).await,
            listed => self.plan_first_offsets(&mut listed?, Visibility::All, changes).await,
        }
    }
}
