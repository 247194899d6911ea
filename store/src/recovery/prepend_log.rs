//! Puts older files before the commit log of a closed store.
//!
//! Crash: the checkpoint asks for a rebuild before any queue is deleted, and the files are moved newest first. So the
//! next start always finds a log without a gap, and rebuilds queues and index from it.

use std::path::{Path, PathBuf};

use config::MessageStoreConfig;

use crate::abort::AbortFile;
use crate::checkpoint::Checkpoint;
use crate::commitlog::CommitLog;
use crate::dirs::sync_dir;
use crate::error::{StoreError, io_error};
use crate::lock::StoreLock;
use crate::queue::{QueueTable, TableOptions};
use crate::segment::file_name;

/// Moves the synced files from the offset `start` up to the log's first one out of `from`, a directory within one of
/// the log's. The next start rebuilds the queues with a message after `start`; those without a record in the log are lost.
///
/// # Errors
/// The store is open, a file is missing, or the disk.
pub fn prepend_log(config: &MessageStoreConfig, from: &Path, start: u64) -> Result<(), StoreError> {
    let root = config.root_dir();
    let _lock = StoreLock::take(&root)?;
    let (log, to) = (CommitLog::open(config)?, from.parent().map(PathBuf::from).unwrap_or_default());
    let Some((first, file_len)) = log.segments().first().map(|first| (first.base(), first.len())) else {
        return Ok(());
    };
    // After a clean stop only the topics in `topics.json` would get queues.
    AbortFile::new(&root).create(log.segments().last().map_or(0, |last| last.end()))?;
    let checkpoint = Checkpoint::open(&root.join("checkpoint"))?;
    let queues = QueueTable::load(&TableOptions::new(&root, config), checkpoint.queue_files())?;
    checkpoint.write_fingerprints(QueueTable::CONVERSION_FINGERPRINT, QueueTable::CONVERSION_FINGERPRINT)?;
    checkpoint.flush()?;
    queues.delete_for_rebuild(start)?;
    for base in (start..first).step_by(file_len).collect::<Vec<_>>().into_iter().rev() {
        let (old, new) = (from.join(file_name(base)), to.join(file_name(base)));
        std::fs::rename(&old, new).and_then(|()| sync_dir(&to)).map_err(|source| io_error(&old, source))?;
    }
    Ok(())
}
