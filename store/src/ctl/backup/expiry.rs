//! Decides which backups stay: the newest ones, and those with messages that the newest one lacks.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::ops::Range;

use super::manifest::StoredLog;
use super::repository::Repository;
use crate::ctl::{CtlError, ranges};

/// Which parts of the commit log a backup has intact.
pub(super) struct Coverage {
    log: Range<u64>,
    corrupt: Vec<Range<u64>>,
}

impl Coverage {
    pub(super) fn of(log: &StoredLog) -> Coverage {
        Coverage { log: log.range(), corrupt: log.corrupt.clone() }
    }

    fn intact_bytes(&self, range: &Range<u64>) -> u64 {
        ranges::overlap(std::slice::from_ref(&self.log), range).saturating_sub(ranges::overlap(&self.corrupt, range))
    }
}

/// Removes the `earlier` backups that are not needed beside a new one with the `corrupt` ranges. Returns a line for
/// each that stays whatever `keep` says.
pub(super) fn expire(
    repository: &Repository,
    earlier: &BTreeMap<u32, Coverage>,
    corrupt: &[Range<u64>],
    keep: NonZeroUsize,
) -> Result<Vec<String>, CtlError> {
    let mut reasons = BTreeMap::new();
    for range in corrupt {
        let best = earlier.iter().map(|(number, coverage)| (coverage.intact_bytes(range), *number)).max();
        if let Some((1.., number)) = best {
            reasons.entry(number).or_insert_with(|| format!("it has the corrupt range at {} intact", range.start));
        }
    }
    for number in earlier.keys() {
        if repository.is_held(*number)? {
            reasons.insert(*number, "it is the last one before the commit log was truncated".to_owned());
        }
    }
    repository.remove(earlier.keys().rev().skip(keep.get() - 1).filter(|number| !reasons.contains_key(*number)))?;
    let line = |(number, reason)| {
        let path = repository.manifest_path(number);
        format!("warning: backup {number} does not expire, because {reason}. To drop it, remove {}", path.display())
    };
    Ok(reasons.into_iter().map(line).collect())
}
