//! The `flush-queues` thread: syncs queues and index, and then updates the checkpoint.

use std::io;
use std::sync::atomic::{Ordering, fence};
use std::time::{Duration, Instant};

use workers::{Job, NextRun, Now};

use super::Core;
use crate::error::{StoreError, io_error};

/// Recovery rewrites and checks the log behind the checkpoint. So a checkpoint is also due after this many bytes.
const CHECKPOINT_BYTES: u64 = 128 << 20;
/// A checkpoint syncs each queue with new entries. With many of them it waits for this many bytes per queue.
const CHECKPOINT_BYTES_PER_QUEUE: u64 = 4 << 20;

/// Flushes queues that have enough each `flushIntervalConsumeQueue`. Flushes all of them, and then the checkpoint,
/// each `flushConsumeQueueThoroughInterval` or [`CHECKPOINT_BYTES`].
pub(super) struct QueueFlushJob<'a> {
    core: &'a Core,
    /// The last checkpoint covers the log up to this offset.
    checkpointed: u64,
    /// Unlike `checkpointed`, this offset also moves after a failure, so that a retry is not due at once.
    attempted: u64,
    last_checkpoint: Instant,
    checkpoint_pending: bool,
    /// The job has found work and waits for its interval, so the next step flushes.
    is_flush_scheduled: bool,
}

impl Job for QueueFlushJob<'_> {
    fn step(&mut self, now: Now) -> NextRun {
        let core = self.core;
        core.queue_flush_offset.store(u64::MAX, Ordering::SeqCst);
        if self.is_flush_scheduled {
            core.index.iter().for_each(|index| index.keep_resident());
            self.flush(now);
        }
        self.is_flush_scheduled =
            self.checkpoint_pending || core.dispatcher.position() > self.checkpointed || core.queues.needs_commit();
        let interval = interval_of(core.options.config.load().flush_interval_consume_queue);
        let (offset, next) = match self.is_flush_scheduled {
            true => (self.checkpoint_due_offset(), NextRun::After(interval)),
            false => (self.checkpointed + 1, NextRun::OnWake),
        };
        core.queue_flush_offset.store(offset, Ordering::SeqCst);
        // The dispatch advances its position and then reads the offset, so one of the two threads sees the other.
        fence(Ordering::SeqCst);
        if core.dispatcher.position() >= offset { NextRun::Now } else { next }
    }

    fn skip_interval(&mut self) {
        self.is_flush_scheduled = true;
    }
}

impl QueueFlushJob<'_> {
    /// `position` is that of the dispatch when the store was opened. The thread may begin after the first appends.
    pub(super) fn new(core: &Core, position: u64) -> QueueFlushJob<'_> {
        QueueFlushJob {
            core,
            checkpointed: position,
            attempted: position,
            last_checkpoint: Instant::now(),
            checkpoint_pending: core.checkpoint_pending,
            is_flush_scheduled: false,
        }
    }

    fn checkpoint_due_offset(&self) -> u64 {
        self.attempted + CHECKPOINT_BYTES.max(self.core.queues.unflushed() as u64 * CHECKPOINT_BYTES_PER_QUEUE)
    }

    fn flush(&mut self, now: Now) {
        let core = self.core;
        let config = core.options.config.load_full();
        let position = core.dispatcher.position();
        let is_checkpoint_due = self.checkpoint_pending
            || core.queues.needs_commit()
            || position >= self.checkpoint_due_offset()
            || now.monotonic - self.last_checkpoint >= interval_of(config.flush_consume_queue_thorough_interval);
        let result = if is_checkpoint_due {
            self.attempted = position;
            core.flush_derived().map(|()| {
                self.checkpointed = position;
                self.last_checkpoint = Instant::now();
                self.checkpoint_pending = false;
            })
        } else {
            let min_pages = usize::try_from(config.flush_consume_queue_least_pages).unwrap_or(0);
            core.flush_some(min_pages * config::PAGE_BYTES as usize).and_then(|()| core.save_recovery_point())
        };
        if let Err(error) = result {
            // Queues and index can be rebuilt from the log, because the checkpoint stays unchanged.
            tracing::error!(%error, "consume queues or index could not be flushed");
        }
    }
}

fn interval_of(configured_millis: i32) -> Duration {
    Duration::from_millis(u64::try_from(configured_millis).unwrap_or(0).max(10))
}

impl Core {
    fn flush_some(&self, least: usize) -> Result<(), StoreError> {
        let done = self
            .queues
            .flush(least)
            .and_then(|()| self.flush_compacted(least))
            .and_then(|()| self.index.as_ref().map_or(Ok(0), |index| index.flush_full()));
        if let Err(error) = &done
            && !error.is_retryable()
            && !self.derived_failed.swap(true, Ordering::Relaxed)
        {
            tracing::error!(%error, "a sync of queues or index failed: the next start rebuilds them from the last checkpoint");
            self.note_failed_sync();
        }
        self.note_indexed(done?)
    }

    fn save_recovery_point(&self) -> Result<(), StoreError> {
        if self.checkpoint.has_new_recovery_point() { self.checkpoint.flush() } else { Ok(()) }
    }

    fn flush_compacted(&self, least: usize) -> Result<(), StoreError> {
        self.compaction.as_ref().map_or(Ok(()), |compaction| compaction.flush(least))
    }

    fn note_indexed(&self, timestamp: i64) -> Result<(), StoreError> {
        let failed = self.derived_failed.load(Ordering::Relaxed);
        if !failed && timestamp > self.checkpoint.index_msg_timestamp.get() {
            self.checkpoint.index_msg_timestamp.set(timestamp);
            self.checkpoint.flush()?;
        }
        Ok(())
    }

    /// See [`crate::Store::sync_all`].
    pub(crate) fn sync_all(&self) -> Result<(), StoreError> {
        self.commit_pool();
        if !self.flusher.sync() {
            return Err(self.flush_failed());
        }
        self.flush_derived()
    }

    pub(super) fn flush_failed(&self) -> StoreError {
        let source = io::Error::other("a flush of the log failed");
        io_error(self.log.segments().dir(), source)
    }

    /// Flushes queues and index, and the checkpoint behind them.
    pub(super) fn flush_derived(&self) -> Result<(), StoreError> {
        let _checkpointing = self.checkpointing.lock();
        let (timestamp, phys) = self.dispatcher.last();
        self.flush_some(0)?;
        let commit = || self.queues.commit_database(phys);
        if self.queues.is_database_new() { self.changing_queues(commit) } else { commit() }?;
        self.note_changed_files();
        // The checkpoint must not be ahead of the flushed log.
        if timestamp > 0 && self.flusher.sync() && !self.derived_failed.load(Ordering::Relaxed) {
            self.checkpoint.logics_msg_timestamp.raise(timestamp);
            self.checkpoint.logics_phys_offset.raise(phys);
            // Another thread may write the fingerprint while only some queues have advanced.
            self.checkpoint.changing_queues(|| {
                self.queues.advance_checkpointed_ends(phys)?;
                self.checkpoint.set_checkpointed_ends(self.queues.checkpointed_ends());
                self.checkpoint.write_checkpointed_ends()
            })?;
        }
        self.checkpoint.flush()
    }
}
