//! The corrupt files that this process has replaced by their copies, for the log, the metrics and the diagnoses.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::clock::now_millis;

/// A store has about 20 such files.
const MAX_FINDINGS: usize = 256;

static FINDINGS: Mutex<VecDeque<(PathBuf, i64)>> = Mutex::new(VecDeque::new());

/// Records and logs a file, unless it is known.
pub(super) fn report(path: &Path, why: &str) {
    let mut findings = FINDINGS.lock();
    if findings.iter().any(|(known, _)| known == path) {
        return;
    }
    if findings.len() == MAX_FINDINGS {
        findings.pop_front();
    }
    findings.push_back((path.to_owned(), now_millis()));
    drop(findings);
    tracing::error!(
        file = %path.display(),
        why,
        "a metadata file is corrupt: using the copy of its last save. Unless it was edited, check the disk"
    );
}

/// The files under `root` that were replaced by their copies, each once, with the time of the finding in milliseconds.
pub(crate) fn corrupt_files(root: &Path) -> Vec<(PathBuf, i64)> {
    FINDINGS.lock().iter().filter(|(path, _)| path.starts_with(root)).cloned().collect()
}
