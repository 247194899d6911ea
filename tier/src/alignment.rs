//! Whether a tier continues into the local commit log.

use std::path::Path;

use serde::{Deserialize, Serialize};
use store::{ReadError, Store};
use thiserror::Error;

use crate::error::Result;
use crate::format::{LastRecord, Manifest};
use crate::store_file;

/// Why a broker neither uploads nor deletes local files until an operator acts.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub(crate) enum Conflict {
    #[error(
        "tiered storage ends at {tier}, after the commit log at {log}. Stop the broker, and run `ferromq tier \
         roll-forward` to get those messages back, or `ferromq tier truncate` to give them up"
    )]
    Ahead { tier: u64, log: u64 },
    #[error(
        "tiered storage has other messages than the commit log before {tier}. Give each replica group its own \
         brokerName, or stop the broker and run `ferromq tier truncate` to give them up"
    )]
    Diverged { tier: u64 },
    #[error(
        "tiered storage ends at {tier}, before the commit log begins at {log}. Start a replica that has the messages in \
         between, or stop the broker and run `ferromq tier accept-gap`"
    )]
    Gap { tier: u64, log: u64 },
    #[error(
        "{now} does not have the tier that this store has used at {before}. Move its objects there, correct the \
         settings, or delete STORE/config/tier.json and restart to give up its messages"
    )]
    OtherTier { before: String, now: String },
    #[error("the S3 server ignores If-None-Match, so two masters could overwrite each other's commits")]
    NoConditionalWrites,
}

/// Compares the end of a tier with the local log. Blocks on the disk.
pub(crate) fn compare(store: &Store, end: u64, last_record: Option<LastRecord>) -> Option<Conflict> {
    let log = store.log_range();
    if end < log.start {
        return Some(Conflict::Gap { tier: end, log: log.start });
    }
    if end > log.end {
        return Some(Conflict::Ahead { tier: end, log: log.end });
    }
    let last = last_record.filter(|last| last.offset >= log.start)?;
    let is_same = match store.record(last.offset) {
        Ok(record) => LastRecord::new(last.offset, &record) == last,
        Err(ReadError::NoRecord) => store.corrupt_range_at(last.offset).is_some(),
        // It was deleted meanwhile, or the tier has the only intact copy.
        Err(_) => true,
    };
    (!is_same).then_some(Conflict::Diverged { tier: end })
}

/// The content of `config/tier.json`: the tier that has the store's older messages.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Marker {
    tier: u64,
    location: String,
}

impl Marker {
    pub(crate) fn new(manifest: &Manifest, location: &str) -> Marker {
        Marker { tier: manifest.tier, location: location.to_owned() }
    }

    pub(crate) fn load(root: &Path) -> Result<Option<Marker>> {
        store_file::load(&root.join(config::TierConfig::MARKER_FILE))
    }

    pub(crate) fn save(&self, root: &Path) -> Result<()> {
        store_file::save(&root.join(config::TierConfig::MARKER_FILE), self)
    }

    /// The conflict if a bucket has another tier, or none.
    pub(crate) fn check(&self, manifest: Option<&Manifest>, location: &str) -> Option<Conflict> {
        let is_other = manifest.is_none_or(|manifest| manifest.tier != self.tier);
        is_other.then(|| Conflict::OtherTier { before: self.location.clone(), now: location.to_owned() })
    }
}
