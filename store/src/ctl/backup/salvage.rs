//! What a restore does with corrupt parts of a backup, and how it finds out which messages are lost.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use config::replace::beside;

use super::manifest::Manifest;
use super::metadata::{self, Table};
use crate::ctl::log::LogFile;
use crate::ctl::queues::QueueDump;
use crate::ctl::{CtlError, ranges, read_error, scan};
use crate::dirs::sync_parent;
use crate::record::Checksums;

/// The ending of what was set aside, as for a metadata file that a broker replaces.
const SET_ASIDE: &str = ".damaged";

/// Renames the `corrupt` files, and the tables that cannot be loaded, so that no broker believes them. Returns a line
/// for each.
pub(super) fn set_aside(root: &Path, manifest: &Manifest, corrupt: &[&str]) -> Result<Vec<String>, CtlError> {
    let mut lines = Vec::new();
    let mut rename = |name: &str| {
        let path = root.join(name);
        if path.exists() {
            let renamed = fs::rename(&path, beside(&path, SET_ASIDE)).and_then(|()| sync_parent(&path));
            renamed.map_err(|source| read_error(&path, source))?;
            lines.push(format!("lost: {name}; what is left of it is in {name}{SET_ASIDE}"));
        }
        Ok::<(), CtlError>(())
    };
    // The records of these logs can be told from corrupt bytes.
    let is_log = |name: &str| name.starts_with("timerlog/") || super::compacted::topic_of(name).is_some();
    let (logs, others): (Vec<&str>, Vec<&str>) = corrupt.iter().partition(|name| is_log(name));
    let others: BTreeSet<&str> = others.into_iter().map(|name| database_of(name).unwrap_or(name)).collect();
    others.into_iter().try_for_each(&mut rename)?;
    for table in metadata::tables(manifest.files.iter().map(|file| &*file.path)) {
        if matches!(metadata::load(&root.join(table))?, Table::Unusable) {
            rename(table)?;
            rename(&format!("{table}.bak"))?;
        }
    }
    lines.extend(logs.into_iter().map(|name| format!("lost: a part of {name}")));
    Ok(lines)
}

/// The directory of the database that a file is part of. Without its latest changes one would bring back deleted users.
fn database_of(name: &str) -> Option<&str> {
    let (dir, _) = name.rsplit_once('/')?;
    (name.starts_with("kvStore/") || dir.starts_with("config/")).then_some(dir)
}

/// The ranges of a restored log without intact records. It should end at `end`.
pub(super) fn lost_ranges(dirs: &[PathBuf], checksums: Checksums, end: u64) -> Result<Vec<Range<u64>>, CtlError> {
    let walked = scan::walk(&LogFile::all(dirs)?, checksums, end, |_, _| Ok(()))?;
    let mut lost: Vec<_> = walked.corrupt.into_iter().map(|corrupt| corrupt.range).collect();
    if walked.end < end {
        ranges::push(&mut lost, walked.end..end);
    }
    Ok(lost)
}

/// A line for each gap that the `lost` ranges leave in the rebuilt queues.
pub(super) fn lost_messages(root: &Path, log_start: u64, lost: &[Range<u64>]) -> Result<Vec<String>, CtlError> {
    let mut queues = QueueDump::all(&root.join("consumequeue"), false)?;
    queues.extend(QueueDump::all(&root.join("batchconsumequeue"), true)?);
    let mut lines = Vec::new();
    for queue in queues {
        // The queue offset and the log offset after the last intact message. Those before the first may have expired.
        let (mut next, mut after, mut end) = ((log_start == 0).then_some(0), log_start, 0);
        let mut gap = |next: Option<u64>, until: u64, between: Range<u64>| {
            if let Some(next) = next.filter(|next| *next < until && ranges::overlap(lost, &between) > 0) {
                lines.push(format!("lost: {}", ranges::describe_messages(&queue.topic, queue.id, &(next..until))));
            }
        };
        queue.walk(|entry| {
            let (offset, phys) = (entry.offset.unsigned_abs(), entry.unit.phys.unsigned_abs());
            end = entry.next_offset().unsigned_abs();
            if entry.unit.is_filler() {
                return Ok(());
            }
            if ranges::position(lost, phys).is_some() {
                next.get_or_insert(offset);
            } else {
                gap(next, offset, after..phys);
                (next, after) = (Some(end), entry.unit.end().unsigned_abs());
            }
            Ok(())
        })?;
        gap(next, end, after..u64::MAX);
    }
    Ok(lines)
}
