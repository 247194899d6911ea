//! The compacted logs of a replica: they are copied from the master as far as the commit log lacks their messages.

use std::sync::atomic::Ordering;

use super::Compaction;
use crate::dirs::{create_dir, sync_dir};
use crate::error::{StoreError, io_error};
use crate::queue::{Queue, QueueTable};
use crate::record::RecordView;
use crate::segment::remove_dir;
use crate::topic_dir;

/// The directory in the store for [`Compaction::keep_replaced`].
const REPLACED_DIR: &str = "compaction-replaced";

impl Compaction {
    /// Deletes all compacted logs with their queues. The topics keep their policy.
    pub(crate) fn clear(&self, queues: &QueueTable) -> Result<(), StoreError> {
        for topic in self.topics_on_disk() {
            let is_declared = self.has(&topic);
            queues.of_topic(&topic).iter().try_for_each(|queue| queues.delete_queue(queue).map(drop))?;
            self.delete_topic(&topic)?;
            if is_declared {
                self.declare(&topic, queues)?;
            }
        }
        Ok(())
    }

    /// Appends records of the master's compacted log.
    pub(crate) fn append_copies(&self, queue: &Queue, records: &[RecordView<'_>]) -> Result<(), StoreError> {
        self.attach(queue)?;
        let Some(log) = queue.compacted_log() else { return Ok(()) };
        records.iter().try_for_each(|record| log.put(record, record.tags_code()).map(drop))
    }

    /// Sets whether the master announces each deletion of a topic.
    pub(crate) fn expect_deletions(&self, are_announced: bool) {
        self.expects_deletions.store(are_announced, Ordering::Relaxed);
    }

    /// Moves the messages of a queue aside, because the record at `log_offset` has its offset 0 again. Unless the
    /// deletion of the topic follows, the master has lost them, and this may be the last copy.
    pub(super) fn keep_replaced(&self, queue: &Queue, log_offset: u64) -> Result<(), StoreError> {
        let is_kept = self.expects_deletions.load(Ordering::Relaxed);
        let Some(log) = queue.compacted_log().filter(|log| is_kept && log.dirs.log.exists()) else { return Ok(()) };
        let dir = topic_dir::of_topic(&self.root.join(REPLACED_DIR), queue.topic())?;
        let path = dir.join(format!("{}-{log_offset}", queue.id()));
        let _no_compaction = log.pending();
        log.flush(0)?;
        let moved = create_dir(&dir).and_then(|()| remove_dir(&path));
        let moved = moved.and_then(|()| std::fs::rename(&log.dirs.log, &path)).and_then(|()| sync_dir(&dir));
        moved.map_err(|source| io_error(&path, source))?;
        tracing::warn!(
            topic = queue.topic(),
            queue = queue.id(),
            path = %path.display(),
            "the master has restarted a compacted queue at offset 0: its messages are kept until the topic is deleted"
        );
        Ok(())
    }

    /// Deletes what [`Compaction::keep_replaced`] has kept of a topic.
    pub(crate) fn remove_replaced(&self, topic: &str) -> Result<(), StoreError> {
        let Ok(dir) = topic_dir::of_topic(&self.root.join(REPLACED_DIR), topic) else { return Ok(()) };
        remove_dir(&dir).map_err(|source| io_error(&dir, source))
    }
}
