//! Reads the last entry of each consume queue. It has the next offset of a queue whose messages have all expired, and
//! lets a restore check the queues that it rebuilds.

use std::path::Path;

use config::MessageStoreConfig;

use super::manifest::QueueEnd;
use super::settings::check_len;
use super::source_file::{SourceFile, list_dirs, list_sequence};
use crate::ctl::CtlError;
use crate::java_guard::is_guard;
use crate::topic_dir;
use crate::unit::{BATCH_UNIT_LEN, Entry, UNIT_LEN};

/// The ends of all queues that have an entry.
pub(super) fn ends(root: &Path, config: &MessageStoreConfig) -> Result<Vec<QueueEnd>, CtlError> {
    let mut ends = Vec::new();
    let kinds = [
        ("consumequeue", UNIT_LEN, "mappedFileSizeConsumeQueue", config.mapped_file_size_consume_queue),
        (
            "batchconsumequeue",
            BATCH_UNIT_LEN,
            "mapperFileSizeBatchConsumeQueue",
            config.mapper_file_size_batch_consume_queue,
        ),
    ];
    for (kind, entry_len, key, file_len) in kinds {
        for topic_dir in list_dirs(&root.join(kind))?.into_iter().filter(|dir| !is_guard(dir)) {
            for dir in list_dirs(&topic_dir)? {
                let Some((topic, id)) = queue_of(&dir) else { continue };
                let Some((file, entry)) = last_entry(&dir, entry_len)? else { continue };
                // The broker rounds the size to whole entries.
                if file.len().abs_diff(u64::try_from(file_len).unwrap_or(0)) >= entry_len as u64 {
                    check_len(&file.path, file.len(), key, u64::try_from(file_len).unwrap_or(0))?;
                }
                ends.push(QueueEnd {
                    topic: topic.to_owned(),
                    id,
                    offset: entry.offset.unsigned_abs(),
                    log_offset: entry.unit.phys.unsigned_abs(),
                    size: entry.unit.size,
                    tags_code: entry.unit.tags_code,
                    batch: (entry_len == BATCH_UNIT_LEN).then_some(entry.count),
                });
            }
        }
    }
    Ok(ends)
}

/// The topic and the queue id of a directory `TOPIC/ID`.
pub(super) fn queue_of(dir: &Path) -> Option<(&str, i32)> {
    let (topic, id) = (dir.parent()?.file_name()?.to_str()?, dir.file_name()?.to_str()?.parse().ok()?);
    topic_dir::is_possible(topic.as_bytes(), id).then_some((topic, id))
}

fn last_entry(dir: &Path, entry_len: usize) -> Result<Option<(SourceFile, Entry)>, CtlError> {
    let mut buffer = Vec::new();
    for (base, path) in list_sequence(&[dir.to_owned()])?.into_iter().rev() {
        let Some(file) = SourceFile::open(&path)? else { continue };
        let mut entry_at = |index: u64| -> Result<Option<Entry>, CtlError> {
            file.read(index * entry_len as u64, entry_len, &mut buffer)?;
            Ok(Entry::decode((base / entry_len as u64 + index) as i64, &buffer).filter(Entry::is_written))
        };
        // Zeros follow the last entry.
        let (mut written, mut unwritten) = (0, file.len() / entry_len as u64);
        while written < unwritten {
            let middle = written.midpoint(unwritten);
            match entry_at(middle)? {
                Some(_) => written = middle + 1,
                None => unwritten = middle,
            }
        }
        // It is read again, because the search may have seen it while it was being written.
        if let Some(entry) = written.checked_sub(1).map(entry_at).transpose()?.flatten() {
            return Ok(Some((file, entry)));
        }
    }
    Ok(None)
}
