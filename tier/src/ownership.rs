//! Whether a store may read or write a tier: one decision for the running broker, `--check` and the commands.
//!
//! Names prove nothing, because clusters share them. A tier belongs to a store if the store's marker names it, or if both
//! have the same record at the same offset. `writer` tells a store from its copies.

use std::sync::Arc;

use config::MessageStoreConfig;

use crate::alignment::{Conflict, Marker, compare};
use crate::error::{Error, Result};
use crate::format::Manifest;
use crate::local_log::{LocalLog, LogFiles};
use crate::read::Catalog;

/// The first records of this many files are looked up in the tier. The others are no more likely to be there.
const MAX_SAMPLES: usize = 8;

/// What a broker is, or is about to become.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// A master without controllers, at its startup.
    FixedMaster,
    /// A master that is running, or was just elected.
    Master,
    Replica,
}

/// The newest commit, and what is known of its owner.
#[derive(Clone)]
pub(crate) struct Ownership {
    pub(crate) manifest: Arc<Manifest>,
    /// The marker or a local record has matched.
    pub(crate) is_proven: bool,
}

impl Ownership {
    /// Examines the files of a store, which may be in use. Its marker, if it has one, has been checked.
    pub(crate) async fn of_files(catalog: &Catalog, config: &MessageStoreConfig) -> Result<(Ownership, LogFiles)> {
        let (manifest, log) = (catalog.manifest.clone(), LogFiles::open(config)?);
        let mut is_proven =
            Marker::load(&config.root_dir())?.is_some() || compare(&log, manifest.end, manifest.last_record).is_none();
        for offset in log.file_starts().rev().filter(|start| *start < manifest.end).take(MAX_SAMPLES) {
            if !is_proven && let Some(local) = log.read(offset) {
                is_proven = catalog.record(offset).await?.is_some_and(|remote| *remote == *local);
            }
        }
        Ok((Ownership { manifest, is_proven }, log))
    }

    /// The conflict to report for the result of a comparison: the remedies for a store's own tier are not offered first
    /// for a tier that may be another cluster's.
    pub(crate) fn classify(&self, log: &impl LocalLog, conflict: Conflict) -> Conflict {
        match conflict {
            _ if log.is_empty() => Conflict::EmptyStore,
            _ if self.is_proven => conflict,
            Conflict::Gap { .. } => Conflict::Unproven { remedy: "accept-gap" },
            Conflict::Ahead { .. } => Conflict::Unproven { remedy: "roll-forward" },
            _ => Conflict::Foreign,
        }
    }

    /// The offset that a log must reach before it accepts a message, which would contradict the tier. A tier that may
    /// be another cluster's stops no running group.
    pub(crate) fn required_end(&self, log: &impl LocalLog, role: Role) -> u64 {
        let has_messages = self.manifest.last_record.is_some() && self.manifest.start() < self.manifest.end;
        let is_binding = self.is_proven || log.is_empty() || role == Role::FixedMaster;
        if has_messages && is_binding { self.manifest.end } else { 0 }
    }

    /// Fails with the conflict that a broker in a role would report.
    pub(crate) fn check(&self, log: &impl LocalLog, role: Role) -> Result<()> {
        let Manifest { end, last_record, .. } = *self.manifest;
        match compare(log, end, last_record).filter(|_| last_record.is_some()) {
            None => Ok(()),
            // It will copy the rest from its master.
            Some(Conflict::Ahead { .. }) if role == Role::Replica && (self.is_proven || log.is_empty()) => Ok(()),
            Some(conflict) => Err(self.explain(&self.classify(log, conflict))),
        }
    }

    /// Adds the last writer to a conflict.
    pub(crate) fn explain(&self, conflict: &Conflict) -> Error {
        match &self.manifest.writer {
            Some(writer) => Error::Local(format!("{conflict}. The tier was last written by {writer}")),
            None => Error::local(conflict),
        }
    }
}
