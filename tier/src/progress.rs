//! The progress of a master's scheduled deliveries and transaction checks. Commits carry it, so that a store that is
//! rebuilt from the tier neither repeats nor skips one. Only the broker knows its content.

use std::path::Path;

use config::store_layout;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::error::{Error, Result};

/// Written by `roll-forward`, and removed by the next startup.
const RESTORED_FILE: &str = store_layout::TIER_PROGRESS.relative_path;

/// The progress at one moment. The commit log tells what has happened since.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    pub(crate) scan_from: u64,
    pub(crate) log_end: u64,
    pub(crate) state: Value,
}

impl Progress {
    /// `state` counts only deliveries before the end of `log`, and all of those before its start.
    pub fn new(log: std::ops::Range<u64>, state: Value) -> Progress {
        Progress { scan_from: log.start, log_end: log.end, state }
    }

    pub(crate) fn load_restored(root: &Path) -> Result<Option<Progress>> {
        crate::store_file::load(&root.join(RESTORED_FILE))
    }

    pub(crate) fn save_restored(&self, root: &Path) -> Result<()> {
        crate::store_file::save(&root.join(RESTORED_FILE), self)
    }

    pub(crate) fn remove_restored(root: &Path) -> Result<()> {
        let path = root.join(RESTORED_FILE);
        let sync = |()| std::fs::File::open(path.parent().unwrap_or(root))?.sync_all();
        match std::fs::remove_file(&path).and_then(sync) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(Error::Local(format!("{}: {error}", path.display())))
            }
            _ => Ok(()),
        }
    }
}

/// Holds a sample back until the uploads have reached its end of the log.
#[derive(Default)]
pub(crate) struct Samples {
    waiting: Option<Progress>,
}

impl Samples {
    /// Adds a sample, and returns the newest one that a tier ending at `end` can have.
    pub(crate) fn add(&mut self, sample: Option<Progress>, end: u64) -> Option<Progress> {
        let reached = self.waiting.take_if(|waiting| waiting.log_end <= end);
        match sample {
            Some(sample) if sample.log_end <= end => Some(sample),
            // The older one is reached first.
            sample => {
                self.waiting = self.waiting.take().or(sample);
                reached
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uploads_that_never_catch_up_still_carry_samples() {
        let mut samples = Samples::default();
        let mut add =
            |log_end, end| samples.add(Some(Progress::new(0..log_end, Value::Null)), end).map(|it| it.log_end);
        assert_eq!(
            [add(30, 10), add(40, 20), add(50, 30), add(60, 40), add(70, 70)],
            [None, None, Some(30), None, Some(70)]
        );
    }
}
