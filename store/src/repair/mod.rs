//! Repairs corrupt data: consume queue entries from the commit log, and the commit log from a replica's copy.

mod entries;
mod log;

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

pub use self::log::{CopyRequest, NoCopy, RepairError};
use crate::corruption::{FileKind, Finding, FindingCounts, Repair};
use crate::json_file;
use crate::read_error::Missing;
use crate::store::Store;

impl Store {
    /// The corrupt ranges of the commit log, and the latest other findings since the store was opened.
    pub fn findings(&self) -> Vec<Finding> {
        let mut findings = self.core().log.corruption.findings();
        findings.extend(self.metadata_findings());
        findings
    }

    /// The numbers of findings in one kind of file.
    pub fn finding_counts(&self, kind: FileKind) -> FindingCounts {
        let mut counts = self.core().log.corruption.counts(kind);
        let files = if kind == FileKind::Metadata { self.metadata_findings().count() as u64 } else { 0 };
        counts.found += files;
        counts.repaired += files;
        counts
    }

    fn metadata_findings(&self) -> impl Iterator<Item = Finding> {
        let files = json_file::corrupt_files(&self.core().root()).into_iter();
        files.map(|(path, found_at)| Finding { found_at, ..Finding::new(FileKind::Metadata, path, Repair::Done) })
    }

    /// The reads that have skipped or rejected a corrupt message since the store was opened.
    pub fn corrupt_reads(&self) -> u64 {
        self.core().log.corruption.failed_reads.load(Ordering::Relaxed)
    }

    /// Reports a corrupt file that the caller has rebuilt.
    pub fn report_rebuilt(&self, kind: FileKind, path: PathBuf) {
        self.core().log.corruption.add(Finding::new(kind, path, Repair::Done));
    }

    /// Sets how long readers wait for the repair of a corrupt range before they skip it. Until then they do not wait.
    pub fn set_repair_timeout(&self, timeout: Duration) {
        self.core().log.corruption.set_repair_timeout(timeout);
    }

    /// With [`Store::fetch`], waits for the next change of the findings.
    pub fn next_finding(&self) -> Missing {
        self.core().source().missing()
    }
}
