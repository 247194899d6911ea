//! Rejects new topics and groups whose queues would share a directory with others, see [`NameCase`].

use std::sync::OnceLock;

use store::NameCase;
use thiserror::Error;

use crate::metadata::tables::attributes::AttributeError;

/// A new name differs only in case from an existing one.
#[derive(Debug, Error)]
#[error("{name} differs only in case from {known}, and the broker's store is on a case-insensitive file system")]
pub(crate) struct CaseConflict {
    name: String,
    known: String,
}

impl From<CaseConflict> for AttributeError {
    fn from(conflict: CaseConflict) -> AttributeError {
        AttributeError::new(conflict.to_string())
    }
}

/// The rule for the names of one table. It accepts all names until the store is open.
#[derive(Debug, Default)]
pub(super) struct CaseRule(OnceLock<NameCase>);

impl CaseRule {
    pub(super) fn set(&self, case: NameCase) {
        let _ = self.0.set(case);
    }

    pub(super) fn check<'k>(&self, name: &str, known: impl Iterator<Item = &'k str>) -> Result<(), CaseConflict> {
        match self.0.get().and_then(|case| case.conflict(name, known)) {
            Some(known) => Err(CaseConflict { name: name.to_owned(), known: known.to_owned() }),
            None => Ok(()),
        }
    }
}
