//! Reads records by their names, for a user who may not list all topics and groups.

use std::collections::BTreeSet;

use remoting::body::named_metadata::{MetadataNames, NamedMetadata};
use remoting::{Command, RequestCode};

use super::read::{group_records_of, mode_records_of};
use super::{Change, Kind, Metadata, Offsets, Record};
use crate::groups::{SubscriptionGroupConfig, is_system_group};
use crate::topics::is_group_topic;
use crate::{Admin, Broker, Error};

/// Which records of its brokers a plan knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Visibility {
    All,
    /// It knows only those that it is about.
    Named,
}

impl Admin {
    /// Returns the settings of a group on a broker. Unlike the request for a single group, this never creates it.
    pub async fn group_config(&self, address: &str, group: &str) -> Result<Option<SubscriptionGroupConfig>, Error> {
        let mut groups = match self.group_configs(address).await {
            Err(denial) if denial.is_denied() => {
                let record = Record::new(Kind::Group, group);
                self.named_metadata_after(denial, address, &[&record]).await?.groups.subscription_group_table
            }
            groups => groups?,
        };
        Ok(groups.remove(group))
    }

    /// Returns the records that a broker has of some, after its `denial` of a list.
    pub(super) async fn named_records(
        &self,
        address: &str,
        wanted: &[&Record],
        denial: Error,
    ) -> Result<Metadata, Error> {
        let mut records = records_of(self.named_metadata_after(denial, address, wanted).await?);
        if wanted.iter().any(|record| record.kind.is_about_access()) {
            records.extend(self.access_records(address).await?);
        }
        Ok(records)
    }

    /// Returns each master's offsets in the topics and groups of `changes`. Where a master lacks offsets that another one
    /// has, this adds the records of that topic and that group to `masters`.
    pub(super) async fn named_offsets(
        &self,
        masters: &mut [(Broker, Metadata)],
        changes: &[&Change],
    ) -> Result<Vec<Offsets>, Error> {
        let mut all = Vec::new();
        for (broker, _) in &*masters {
            let named = self.named_metadata(&broker.address, changes.iter().map(|change| &change.record)).await?;
            let of_applications = named
                .offsets
                .into_iter()
                .filter(|it| !is_system_group(&it.group) && !is_group_topic(&it.topic) && !it.queue_ids.is_empty());
            all.push(Offsets::from_iter(of_applications.map(|it| ((it.topic, it.group), it.queue_ids))));
        }
        let incomplete =
            all.iter().flat_map(Offsets::keys).filter(|pair| all.iter().any(|own| !own.contains_key(pair)));
        let related =
            incomplete.flat_map(|(topic, group)| [Record::new(Kind::Topic, topic), Record::new(Kind::Group, group)]);
        let related = BTreeSet::from_iter(related);
        for (broker, metadata) in masters.iter_mut().filter(|_| !related.is_empty()) {
            metadata.extend(records_of(self.named_metadata(&broker.address, related.iter()).await?));
        }
        Ok(all)
    }

    /// The `denial` of a list stays the error if the broker does not have the request for names.
    async fn named_metadata_after(
        &self,
        denial: Error,
        address: &str,
        wanted: &[&Record],
    ) -> Result<NamedMetadata, Error> {
        match self.named_metadata(address, wanted.iter().copied()).await {
            Err(error) if error.is_for_super_users() || error.is_unsupported() => Err(denial),
            named => named,
        }
    }

    async fn named_metadata(
        &self,
        address: &str,
        records: impl Iterator<Item = &Record>,
    ) -> Result<NamedMetadata, Error> {
        let mut names = MetadataNames::default();
        for record in records {
            names.topics.extend(record.topic().map(str::to_owned));
            names.groups.extend(record.group().map(str::to_owned));
        }
        let request = Command::request(RequestCode::GET_NAMED_METADATA).body(crate::json_body(&names)?);
        let response = self.call(address, request).await?;
        serde_json::from_slice(&response.body).map_err(|error| Error::invalid_response(address, error))
    }
}

fn records_of(named: NamedMetadata) -> Metadata {
    let topics =
        named.topics.iter().map(|(name, config)| (Record::new(Kind::Topic, name), Kind::Topic.settings(config)));
    topics.chain(group_records_of(named.groups)).chain(mode_records_of(&named.modes)).collect()
}
