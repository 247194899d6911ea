//! Copies the compacted logs, which keep messages that have expired in the commit log. Their queue files are rebuilt.
//!
//! A compaction replaces the files of a queue one by one, while its plan exists. Files that are all in place before and
//! after a moment without a plan are therefore those of one compaction.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use config::MessageStoreConfig;

use super::invalid;
use super::manifest::{EarlierFiles, StoredFile};
use super::metadata::{self, Table};
use super::queues::queue_of;
use super::records::{Next, RecordFile};
use super::repository::Repository;
use super::settings::check_len;
use super::source_file::{SourceFile, list_dirs, list_sequence, metadata_of};
use crate::compacted::layout::{self, STAGING, Sizes};
use crate::compacted::replace::PLAN;
use crate::ctl::CtlError;
use crate::lock::StoreLock;
use crate::record::{BLANK_MIN, Checksums};

/// How long a compaction may take to replace the files of a queue.
const REPLACE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) fn store(
    root: &Path,
    config: &MessageStoreConfig,
    earlier: &EarlierFiles<'_>,
    repository: &mut Repository,
) -> Result<Vec<StoredFile>, CtlError> {
    let mut stored = Vec::new();
    // First, because older positions only make the next compaction read more. So do missing ones.
    if let Some(file) = SourceFile::open(&root.join(layout::ROOT).join("position-checkpoint"))?
        && let Table::Text(text) = metadata::load(&file.path)?
    {
        stored.push(metadata::store_text(&file, file.name(root)?, &text, repository)?);
    }
    let mut store = |file: &SourceFile, end: u64| {
        let name = file.name(root)?;
        stored.push(file.stored_as(name, file.store(end, earlier.chunks(name), repository)?));
        Ok::<(), CtlError>(())
    };
    let [logs, _] = layout::of_kinds(root);
    for topic_dir in list_dirs(&logs)? {
        for dir in list_dirs(&topic_dir)?.into_iter().filter(|dir| queue_of(dir).is_some()) {
            for (base, file) in open_queue(root, dir)? {
                check_len(&file.path, file.len(), "compactionMappedFileSize", Sizes::of(config).log as u64)?;
                let records = RecordFile { base, file, checksums: Checksums::Body };
                match records.scan_intact()? {
                    (end, Next::Blank) => store(&records.file, end - base + BLANK_MIN as u64)?,
                    (end, _) if end > base => store(&records.file, end - base)?,
                    _ => {}
                }
            }
        }
    }
    Ok(stored)
}

/// Opens the log files of a queue between two compactions.
fn open_queue(root: &Path, dir: PathBuf) -> Result<Vec<(u64, SourceFile)>, CtlError> {
    let (plan, dirs, deadline) = (dir.join(STAGING).join(PLAN), [dir], Instant::now() + REPLACE_TIMEOUT);
    loop {
        let listed = list_sequence(&dirs)?;
        let files = SourceFile::open_sequence(&dirs)?;
        if metadata_of(&plan)?.is_none()
            && files.iter().all(|(_, file)| file.is_in_place())
            && list_sequence(&dirs)? == listed
            // The last file may be being created.
            && listed.iter().rev().skip(1).all(|(base, _)| files.binary_search_by_key(base, |(base, _)| *base).is_ok())
        {
            return Ok(files);
        }
        if Instant::now() > deadline || !StoreLock::is_held(root) {
            return Err(invalid(&dirs[0], "a compaction is unfinished: start the broker, which completes it"));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// The topic of a compacted log file, by its path in the store.
pub(super) fn topic_of(path: &str) -> Option<&str> {
    let [logs, _] = layout::of_kinds(Path::new(""));
    Path::new(path).strip_prefix(logs).ok()?.iter().next()?.to_str()
}
