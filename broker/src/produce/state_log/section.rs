//! The interface between a table and the state log.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use store::StoreError;
use thiserror::Error;

use super::record::Entries;

/// The sections, in the order in which a flush collects them. Records have the name in camel case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum SectionId {
    Deletions,
    Purges,
    Groups,
    RetryOwners,
    Topics,
    QueueLayouts,
    QueueEnds,
    StaticTopics,
    RequestModes,
    Users,
    Offsets,
    DelayOffsets,
    Timer,
    Transactions,
    Pops,
    Locks,
}

/// A table that replicas get through the state log: a map from keys to whole values, where the last writer wins.
///
/// `changes` and `snapshot` of one section never run at the same time, and must not call the state log.
pub(crate) trait Section: Send + Sync {
    /// On a master: the entries that have changed since the last call, including removals. Costs next to nothing if
    /// there are none.
    fn changes(&self, out: &mut Entries<'_>);

    /// On a master: every entry. Whatever changes during or after the call is reported by the next `changes`.
    fn snapshot(&self, out: &mut Entries<'_>);

    /// On a replica and in recovery: sets an entry in memory, or removes it if there is no value. Entries may be applied
    /// again, from any earlier record on.
    fn apply(&self, key: &str, value: Option<Value<'_>>, at: Collected) -> Result<(), ApplyError>;

    /// The keys that are removed if a complete snapshot lacks them.
    fn keys(&self) -> Vec<String> {
        Vec::new()
    }

    /// Called after a run of records, if any belonged to this section.
    fn applied(&self) {}

    /// Called when the broker begins to poll a master that writes no state records. What polling does not refresh is
    /// outdated from then on.
    fn superseded(&self) {}

    /// Called when the broker becomes the master: all records are applied, and the log takes no appends yet.
    fn promoted(&self) {}

    /// Writes the section's file if it is outdated. Afterwards recovery no longer replays the records applied so far.
    fn save(&self) -> Result<(), StoreError>;
}

/// The end of the master's commit log before it collected an entry. The entry reflects all records before that offset
/// whose effect was in memory then.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Collected(pub(crate) u64);

/// The value of an entry, as JSON.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Value<'a>(pub(super) &'a RawValue);

impl Value<'_> {
    pub(crate) fn parse<T: DeserializeOwned>(self) -> Result<T, ApplyError> {
        Ok(serde_json::from_str(self.0.get())?)
    }
}

/// Why an entry was not applied. It is logged and skipped.
#[derive(Debug, Error)]
pub(crate) enum ApplyError {
    #[error("invalid key")]
    Key,
    #[error("invalid value: {0}")]
    Value(#[from] serde_json::Error),
    #[error(transparent)]
    Store(#[from] StoreError),
}
