//! Finds out whether a store would open, without changing it. Another process may have it open.
//!
//! Each step calls the function with which [`crate::Store::open`] validates the same files.

mod missing_log;

use std::io;
use std::path::{Path, PathBuf};

use config::MessageStoreConfig;
use config::setup::{check_directory, check_file};

pub(crate) use self::missing_log::{check_log, synced_end};
use crate::abort::AbortFile;
use crate::commitlog::CommitLog;
use crate::compacted::layout::{Sizes, of_kinds};
use crate::compacted::load::check_sizes;
use crate::deletions::Deletions;
use crate::error::{StoreError, io_error};
use crate::index::Geometry;
use crate::last_broker::LastBroker;
use crate::queue::{QueueTable, TableOptions};
use crate::timer::TimerLog;

/// The directory in which `store-ctl restore` builds a store, until that is complete.
pub(crate) const UNFINISHED_RESTORE: &str = "restoring";

/// Whether a Java broker has used the store after any FerroMQ broker.
pub fn was_last_used_by_java(root: &Path) -> bool {
    matches!(LastBroker::read(root), Ok(Some(LastBroker::Java)))
}

/// Checks that the store's directories are writable, or can be created.
///
/// # Errors
/// The first directory that is not, with the key that sets it; or a restore has not finished.
pub fn directories(config: &MessageStoreConfig) -> Result<(), StoreError> {
    let root = config.root_dir();
    if root.join(UNFINISHED_RESTORE).exists() {
        let what = "`store-ctl restore` has not finished here. If it has failed, empty the directory and run it again";
        return Err(failure(root, io::ErrorKind::InvalidData, what.to_owned()));
    }
    let own = [root.clone(), root.join("consumequeue"), root.join("index")].map(|dir| (dir, "storePathRootDir"));
    let read_only = config.read_only_commit_log_dirs();
    let log = config.commit_log_dirs().into_iter().filter(|dir| !(read_only.contains(dir) && dir.is_dir()));
    own.into_iter()
        .chain(log.map(|dir| (dir, "storePathCommitLog")))
        .try_for_each(|(dir, key)| check_directory(&dir, key).map_err(|source| io_error(&dir, source)))
}

/// Checks the names, sizes and permissions of the store's files, and that the commit log is present. Records are not
/// read: recovery repairs a corrupt tail. What recovery would rebuild is logged as a warning.
///
/// # Errors
/// The error with which opening the store or its timer would fail.
pub fn files(config: &MessageStoreConfig) -> Result<(), StoreError> {
    let root = config.root_dir();
    writable([root.join("lock"), root.join("abort"), root.join("abort.bak"), root.join("checkpoint")])?;
    check_log(config, AbortFile::new(&root).read()?.as_ref())?;
    CommitLog::directories(config).iter().try_for_each(|dir| writable(entries(dir)?))?;
    QueueTable::check_files(&TableOptions::new(&root, config))?;
    if config.message_index_enable {
        index(config)?;
    }
    Deletions::check_file(&root)?;
    if config.enable_compaction {
        let sizes = Sizes::of(config);
        for (kind, len) in of_kinds(&root).iter().zip([sizes.log, sizes.cq]) {
            for topic in entries(kind)?.iter().filter(|topic| topic.is_dir()) {
                entries(topic)?.iter().filter(|queue| queue.is_dir()).try_for_each(|queue| check_sizes(queue, len))?;
            }
        }
    }
    if config.timer_wheel_enable {
        let dir = root.join("timerlog");
        TimerLog::check_files(&dir, usize::try_from(config.mapped_file_size_timer_log).unwrap_or(0))?;
        writable(entries(&dir)?.into_iter().chain([root.join("timerwheel"), root.join("config/timercheck")]))?;
    }
    Ok(())
}

fn index(config: &MessageStoreConfig) -> Result<(), StoreError> {
    let files = entries(&config.root_dir().join("index"))?;
    let len = Geometry::new(config.max_hash_slot_num, config.max_index_num).file_len() as u64;
    if let Some(file) = files.iter().find(|file| file.metadata().is_ok_and(|found| found.len() != len)) {
        tracing::warn!(
            "{}: the size does not match maxHashSlotNum and maxIndexNum: startup will rebuild the index from the commit log",
            file.display()
        );
    }
    writable(files)
}

fn writable(files: impl IntoIterator<Item = PathBuf>) -> Result<(), StoreError> {
    let mut files = files.into_iter().filter(|file| file.is_file());
    files.try_for_each(|file| check_file(&file).map_err(|source| io_error(&file, source)))
}

/// The entries of a directory; none if it does not exist.
fn entries(dir: &Path) -> Result<Vec<PathBuf>, StoreError> {
    match std::fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(|source| io_error(dir, source)),
    }
}

fn failure(path: PathBuf, kind: io::ErrorKind, what: String) -> StoreError {
    StoreError::Io { path, source: io::Error::new(kind, what) }
}
