//! Detects a commit log that is not where the configuration says: a wrong path, or a disk that is not mounted.
//!
//! Recovery truncates the consume queues to the end of the log. Without the log it would delete them, and new messages
//! would reuse their offsets. So startup stops, unless the log is known to be empty:
//!
//! - no consume queue has an entry. Retention never deletes the last log file, so it does not lead here;
//! - a replica has removed its log for a full resync, which the marker `commitlog-removed` records;
//! - the machine went down before the first fsync of the log, which the checkpoint shows.
//!
//! Startup also stops if the newest files are missing: the log ends before the recovery point in the checkpoint. Every
//! deliberate truncation lowers that point first. A Java broker's checkpoint has none.

use std::io;
use std::path::{Path, PathBuf};

use config::MessageStoreConfig;
use config::store_layout;

use super::{entries, failure};
use crate::abort::UncleanStop;
use crate::checkpoint::Checkpoint;
use crate::commitlog::CommitLog;
use crate::error::StoreError;
use crate::last_broker::LastBroker;
use crate::queue::{QueueTable, TableOptions};
use crate::recovery::LastStop;
use crate::restore_mark::RestoreMark;
use crate::segment::{file_name, offset_of};

/// Checks the files of the commit log against the configuration and the rest of the store. Nothing is written.
pub(crate) fn check_log(config: &MessageStoreConfig, abort: Option<&UncleanStop>) -> Result<(), StoreError> {
    let root = config.root_dir();
    let checkpoint = Checkpoint::open_read_only(&root.join("checkpoint"))?;
    let is_ours = checkpoint.as_ref().is_some_and(Checkpoint::has_fingerprints);
    let last_broker = checkpoint.as_ref().map(|checkpoint| LastBroker::of(checkpoint, abort));
    let synced_end = checkpoint.as_ref().map_or(0, |checkpoint| synced_end(checkpoint, abort));
    let (last_dispatched, flush_time) = checkpoint
        .map_or((0, 0), |checkpoint| (checkpoint.logics_phys_offset.get(), checkpoint.physic_msg_timestamp.get()));
    let end = CommitLog::check_files(config, u64::try_from(last_dispatched).unwrap_or(0))?;
    if RestoreMark::new(&root).applies_to(u64::try_from(last_dispatched).unwrap_or(0)) {
        check_restored_log(config)?;
    }
    if let Some((dir, start)) = dledger_log(&root)? {
        if start >= end.unwrap_or(0) && last_broker != Some(LastBroker::FerroMq) {
            let what = "cannot read this DLedger log, which has the store's messages. Convert it with `store-ctl \
                        from-dledger STORE NEW` and set storePathRootDir=NEW; see docs/migration.md";
            return Err(failure(dir, io::ErrorKind::Unsupported, what.to_owned()));
        }
        tracing::warn!("{}: the messages in this DLedger log are not served; see docs/migration.md", dir.display());
    }
    if let Some(end) = end.filter(|end| *end < synced_end) {
        let what = format!(
            "the commit log reached offset {synced_end}, but its files from {} on are missing or empty. Put them back. \
             If they are lost, run `store-ctl --conf BROKER_CONF truncate {} --at {end} --yes` to start without their \
             messages; see docs/troubleshooting.md",
            file_name(end),
            root.display(),
        );
        return Err(failure(root, io::ErrorKind::NotFound, what));
    }
    // Old Java versions leave the offset at 0, and a resync resets only the offset.
    let never_flushed = last_dispatched == 0 && (is_ours || flush_time == 0);
    let lost_in_crash = never_flushed && matches!(LastStop::of(abort), LastStop::MachineDown | LastStop::SyncFailed);
    if end.is_some() || lost_in_crash || store_layout::LOG_REMOVED.path(&root).exists() {
        return Ok(());
    }
    let Some(queue) = QueueTable::find_used_queue(&TableOptions::new(&root, config))? else { return Ok(()) };
    if let Some((former, since)) = config::history::former_default_path("storePathCommitLog")
        && !is_ours
        && config.store_path_commit_log.is_none()
        && entries(&former).is_ok_and(|files| !files.is_empty())
    {
        // Another broker on this host may own that log, so the operator must confirm the path.
        let what = format!(
            "cannot find the commit log in the store. Before {since}, RocketMQ keeps it in {0} with any \
             storePathRootDir. If that is this broker's log, set storePathCommitLog={0}",
            former.display()
        );
        return Err(failure(root, io::ErrorKind::NotFound, what));
    }
    let dirs: Vec<_> = config.commit_log_dirs().iter().map(|dir| dir.display().to_string()).collect();
    let what = format!(
        "cannot find the commit log in {}, but the consume queue {} refers to it. Check storePathCommitLog and that \
         its disk is mounted. If the commit log is lost, move consumequeue and batchconsumequeue out of the store to \
         start without messages; see docs/troubleshooting.md",
        dirs.join(" or "),
        queue.display(),
    );
    Err(failure(root, io::ErrorKind::NotFound, what))
}

/// Returns the offset up to which the log is known to be on disk. A Java broker may have truncated it since.
pub(crate) fn synced_end(checkpoint: &Checkpoint, abort: Option<&UncleanStop>) -> u64 {
    match LastBroker::of(checkpoint, abort) {
        LastBroker::FerroMq => checkpoint.recovery_point.get().cast_unsigned(),
        LastBroker::Java => 0,
    }
}

/// Rejects a configuration that still names the log from before a restore. That log does not match the restored queues.
fn check_restored_log(config: &MessageStoreConfig) -> Result<(), StoreError> {
    let Ok(restored) = config.root_dir().join("commitlog").canonicalize() else { return Ok(()) };
    let is_configured =
        CommitLog::directories(config).iter().flat_map(|dir| dir.canonicalize()).any(|dir| dir == restored);
    if is_configured || entries(&restored)?.is_empty() {
        return Ok(());
    }
    let what = "`store-ctl restore` has put the commit log here, but storePathCommitLog names another directory. Remove \
                that key, or move these files to the emptied directory that it names";
    Err(failure(restored, io::ErrorKind::InvalidInput, what.to_owned()))
}

/// The directory of a DLedger log in the store, and the offset at which that log starts.
fn dledger_log(root: &Path) -> Result<Option<(PathBuf, u64)>, StoreError> {
    for dir in entries(root)? {
        if dir.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"dledger-")) {
            let files = entries(&dir.join("data")).unwrap_or_default();
            if let Some(start) = files.iter().filter_map(|file| offset_of(file).ok()).min() {
                return Ok(Some((dir, start)));
            }
        }
    }
    Ok(None)
}
