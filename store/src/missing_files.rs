//! Reports the commit log files that are missing between the first and the last one, or were removed while the store is open.

use std::ops::Range;

use crate::background::Core;
use crate::commitlog::CommitLog;
use crate::corruption::Finding;

impl Core {
    /// Updates the findings of missing files. A finding ends when its file is back, or retention has passed it.
    pub(crate) fn report_missing_files(&self) {
        let ranges = missing_ranges(&self.log);
        let findings = || {
            let segments = self.log.segments();
            let finding = |(range, messages): (&Range<u64>, _)| {
                let listed = segments.snapshot().iter().find(|file| file.base() == range.start).cloned();
                let path = listed.map_or_else(|| segments.path_of(range.start), |file| file.path().to_owned());
                Finding { messages, ..Finding::of_missing_files(path, range.clone()) }
            };
            ranges.iter().zip(self.messages_in(&ranges)).map(finding).collect()
        };
        if ranges != self.log.corruption.missing_ranges() {
            self.log.corruption.set_missing_files(findings());
        }
    }
}

/// Returns the offsets of each run of missing files.
fn missing_ranges(log: &CommitLog) -> Vec<Range<u64>> {
    let files = log.segments().snapshot();
    let (Some(first), Some(last)) = (files.first(), files.last()) else { return Vec::new() };
    let (mut missing, mut next) = (Vec::new(), first.base());
    // The store marks a file as deleted before it removes the name.
    for file in files.iter().filter(|file| file.path().try_exists().unwrap_or(true) || file.is_deleted()) {
        missing.push(next..file.base());
        next = file.end();
    }
    missing.push(next..last.end());
    missing.retain(|range| !range.is_empty());
    missing
}
