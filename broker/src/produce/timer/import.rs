//! Moves the scheduled messages of Java's RocksDB timer engine (`timerRocksDBEnable`) to the timer wheel.
//!
//! Crash: the wheel is synced before the checkpoint is written, and the database is renamed last. A repeated import
//! skips the messages that the timer log has.

use std::path::Path;

use store::record::RecordView;
use store::timer::{Found, RocksDbTimers, Taken, TimerFiles};
use store::{Store, StoreError};

use super::property;
use super::service::topic_hash;
use crate::metadata::stats::now_millis;

/// Imports the pending messages, and advances `found` past the messages that the engine has processed.
pub(super) fn from_rocksdb(
    root: &Path,
    store: &Store,
    files: &TimerFiles,
    window: i32,
    found: &mut Found,
) -> Result<(), StoreError> {
    let database = RocksDbTimers::read(root)?;
    found.resume = found.resume.max(database.next_offset());
    let mut pending = database.pending().clone();
    if pending.is_empty() {
        return Ok(());
    }
    files.log.walk(files.log.start(), |_, record| {
        pending.remove(&record.phys.cast_unsigned());
        true
    });
    let now = files.wheel.floor(now_millis());
    let (mut imported, mut missing) = (0_u64, 0_u64);
    for phys in pending {
        let record = store.record(phys).ok();
        let view = record.as_ref().and_then(|record| RecordView::parse(record).ok());
        let Some((view, due)) = view.and_then(|view| Some((view, property::due_time(&view)?))) else {
            missing += 1;
            continue;
        };
        // The timer reads it from the topic.
        if view.queue_offset() >= found.resume {
            continue;
        }
        // The wheel does not return to earlier slots.
        let due = due.max(found.marks.read_time);
        let message = Taken {
            due,
            write_time: now.min(files.wheel.floor(due)),
            phys: phys.cast_signed(),
            size: i32::try_from(view.size()).unwrap_or(i32::MAX),
            deletes: false,
            topic_hash: topic_hash(view.properties().get(property::REAL_TOPIC).unwrap_or_default()),
        };
        files.take(&message, window)?;
        imported += 1;
    }
    files.sync()?;
    found.marks.log_end = files.log.end().cast_signed();
    found.marks.queue_offset = found.resume;
    found.marks.master_queue_offset = found.marks.master_queue_offset.max(found.resume);
    files.checkpoint.write(&found.marks)?;
    tracing::info!(imported, "scheduled messages were moved from RocksDB to the timer wheel");
    if missing > 0 {
        tracing::warn!(missing, "scheduled messages in RocksDB are no longer in the commit log: they are skipped");
    }
    database.retire()
}
