//! The broker's configuration. A restore rebuilds files with it, so a backup checks that it fits the store.

use std::path::{Path, PathBuf};

use config::store_layout;
use config::{BrokerSetup, MessageStoreConfig, TierConfig};

use super::invalid;
use super::log::SourceLog;
use super::manifest::QueueEnd;
use super::source_file::{list_sequence, metadata_of};
use crate::ctl::{CtlError, list, read_error};
use crate::dispatch::{DelayLevels, SCHEDULE_TOPIC};
use crate::index::Geometry;
use crate::lmq::is_lmq;
use crate::queue::is_address;
use crate::record::RecordView;

const ADVICE: &str = "pass the broker's configuration file with --conf";

/// The store's keys in a configuration file; the defaults without one.
pub(super) fn read(conf: Option<&Path>) -> Result<MessageStoreConfig, CtlError> {
    let mut config = MessageStoreConfig::default();
    if let Some(path) = conf {
        let (file, _) = config::load::read(path, &mut [&mut config])?;
        config.apply_former_file_sizes(&file);
    }
    Ok(config)
}

/// Whether a store has used tiered storage, or its configuration turns that on.
pub(super) fn has_tier(root: &Path, conf: Option<&Path>) -> bool {
    root.join(TierConfig::MARKER_FILE).exists()
        || conf.is_some() && BrokerSetup::read(conf).is_ok_and(|(setup, _)| setup.tier().is_some())
}

/// Checks that the broker has no commit log files outside `dirs`. A copy or another mount of a store has other paths,
/// so an equal number of directories suffices.
pub(super) fn check_log_dirs(root: &Path, dirs: &[PathBuf]) -> Result<(), CtlError> {
    let mut used = crate::log_dirs_file::read(root).map_err(|source| read_error(root, source))?;
    let is_read = |dir: &Path| {
        dir.canonicalize().is_ok_and(|dir| dirs.iter().flat_map(|it| it.canonicalize()).any(|it| it == dir))
    };
    used.retain(|dir| is_read(dir) || !dir.read_dir().is_ok_and(|mut files| files.next().is_none()));
    match used.iter().find(|dir| !is_read(dir)).filter(|_| used.len() > dirs.len()) {
        Some(dir) => Err(invalid(dir, format!("the broker's storePathCommitLog also has this directory: {ADVICE}"))),
        None => Ok(()),
    }
}

/// Checks the sizes of the commit log, timer log and index files.
pub(super) fn check_sizes(root: &Path, log: &SourceLog, config: &MessageStoreConfig) -> Result<(), CtlError> {
    let bytes = |size: i32| u64::try_from(size).unwrap_or(0);
    if let Some(file) = log.first_file() {
        check_len(&file.path, file.len(), "mappedFileSizeCommitLog", bytes(config.mapped_file_size_commit_log))?;
    }
    let timer_file = list_sequence(&[root.join("timerlog")])?.into_iter().next().map(|(_, path)| path);
    let index_file = list(&root.join("index"))?.into_iter().next().filter(|_| config.message_index_enable);
    let index_len = Geometry::new(config.max_hash_slot_num, config.max_index_num).file_len() as u64;
    for (path, key, len) in [
        (timer_file, "mappedFileSizeTimerLog", bytes(config.mapped_file_size_timer_log)),
        (index_file, "maxHashSlotNum and maxIndexNum", index_len),
    ] {
        let Some(path) = path else { continue };
        // A file that is being created is empty.
        if let Some(found) = metadata_of(&path)?.filter(|found| found.len() > 0) {
            check_len(&path, found.len(), key, len)?;
        }
    }
    Ok(())
}

pub(super) fn check_len(path: &Path, found: u64, key: &str, configured: u64) -> Result<(), CtlError> {
    if found == configured {
        return Ok(());
    }
    Err(invalid(path, format!("the file has {found} bytes, but {configured} according to {key}: {ADVICE}")))
}

/// Without a configuration file, checks that the broker has the default delay levels and no LMQs. Otherwise a restore
/// would deliver delayed messages at wrong times, and leave out the LMQs.
pub(super) fn check_defaults(root: &Path, log: &SourceLog, queues: &[QueueEnd]) -> Result<(), CtlError> {
    let levels = DelayLevels::parse(&MessageStoreConfig::default().message_delay_level);
    if queues.iter().any(|queue| is_lmq(&queue.topic)) || store_layout::LMQ_CONSUMER_OFFSETS.path(root).exists() {
        return Err(invalid(root, format!("the broker has enableLmq set: {ADVICE}")));
    }
    for queue in queues.iter().filter(|queue| queue.topic == SCHEDULE_TOPIC && !is_address(queue.tags_code)) {
        let record = log.record_at(queue.log_offset)?.unwrap_or_default();
        let Ok(record) = RecordView::parse(&record) else { continue };
        if record.topic() == SCHEDULE_TOPIC
            && levels.due(queue.id.saturating_add(1), record.store_timestamp()) != Some(queue.tags_code)
        {
            return Err(invalid(root, format!("the broker has another messageDelayLevel: {ADVICE}")));
        }
    }
    Ok(())
}
