//! What the remote log tells the local queues, and what it needs to know of them.

use std::sync::Arc;
use std::time::Duration;

use crate::dispatch::Arrival;
use crate::dispatch::is_in_queue;
use crate::error::StoreError;
use crate::lmq::{LiteTopic, split_lite};
use crate::pending_restore::SavedPosition;
use crate::queue::Queue;
use crate::read_error::{Missing, ReadError};
use crate::store::Store;
use crate::unit::{Entry, Unit};

impl Store {
    /// Whether tiered storage is on.
    pub fn is_tiered(&self) -> bool {
        self.core().remote().is_some()
    }

    /// The retention time over both tiers, of topics without their own.
    pub fn retention_time(&self) -> Duration {
        let hours = u64::try_from(self.core().options.config.load().file_reserved_time).unwrap_or(0);
        Duration::from_secs(hours * 3600).max(self.core().remote().map_or(Duration::ZERO, |it| it.retention_time()))
    }

    /// Whether the user has stated `fileReservedTime`. Otherwise that time spares unread messages.
    pub fn is_retention_time_stated(&self) -> bool {
        config::Config::is_stated(&**self.core().options.config.load(), "fileReservedTime")
    }

    /// The topics that have their own retention time.
    pub fn topic_retentions(&self) -> Vec<(String, Duration)> {
        self.core().retention.topics()
    }

    /// The queues that have messages in the remote log only, without those in the database of lite topics.
    pub fn evicted_queues(&self) -> Vec<Arc<Queue>> {
        let mut queues = self.core().queues.all_in_files();
        queues.retain(|queue| !queue.is_compacted() && queue.min_offset() < queue.min_stored_offset());
        queues
    }

    /// Whether the store may lack queues that only the remote log knows, until [`Store::end_restore`].
    #[inline]
    pub fn awaits_restore(&self) -> bool {
        self.core().queues.restore().is_pending()
    }

    /// Blocks while the store [awaits a restore](Store::awaits_restore), at most for `timeout`.
    pub fn wait_for_restore(&self, timeout: Duration) {
        self.core().queues.restore().wait(timeout);
    }

    /// Checks that the offsets of a queue, or its absence, can be trusted from now on. It usually costs one load.
    ///
    /// # Errors
    /// The queue is missing or has no local record, and may yet be restored.
    #[inline]
    pub fn check_restored(&self, topic: &str, id: i32) -> Result<(), ReadError> {
        match self.awaits_restore() && self.queue(topic, id).is_none_or(|queue| queue.awaits_restore()) {
            true => Err(Missing::RESTORE.into()),
            false => Ok(()),
        }
    }

    /// Limits a reader's saved offset to the end of its queue, including the messages that are in the log but not readable
    /// yet. It stays if the queue awaits its restore; a queue that the remote log lacks then begins there, so that the reader
    /// skips no new message.
    pub fn clamp_position(&self, topic: &str, id: i32, saved: i64) -> i64 {
        let mut positions = self.core().queues.restore().positions.lock();
        let queue_end = self.queue_end(topic, id);
        // A client can commit any offset, but the log has had more bytes than messages.
        if self.check_restored(topic, id).is_err()
            && (queue_end + 1..self.log_range().start.cast_signed()).contains(&saved)
        {
            positions.push(SavedPosition { topic: topic.to_owned(), queue_id: id, offset: saved, queue_end });
            return saved;
        }
        if saved <= queue_end { saved } else { saved.min(self.queue_end_in_log(topic, id)) }
    }

    /// Returns the end that a queue has once the whole log is dispatched. A replica's queues lack what is not confirmed.
    fn queue_end_in_log(&self, topic: &str, id: i32) -> i64 {
        // The position is read first, so each record is either in the queue or after it.
        let (dispatched, mut end) = (self.dispatched(), self.queue_end(topic, id));
        self.scan(dispatched..u64::MAX, |_, record| {
            if record.topic() == topic && record.queue_id() == id && is_in_queue(record) {
                end = end.max(record.queue_offset().saturating_add(1));
            }
        });
        end
    }

    fn queue_end(&self, topic: &str, id: i32) -> i64 {
        self.queue(topic, id).map_or(0, |queue| queue.max_offset())
    }

    /// Makes the queues of [`Store::restore_queue`] durable, and lets all queues serve requests.
    ///
    /// # Errors
    /// The disk has failed or is full. The call can be repeated.
    pub fn end_restore(&self) -> Result<(), StoreError> {
        let restore = self.core().queues.restore();
        let mut positions = restore.positions.lock();
        positions.sort_unstable_by_key(|position| position.offset);
        // The highest position in a queue comes first, and the others have no effect.
        for SavedPosition { topic, queue_id, offset, queue_end } in positions.iter().rev() {
            if self.queue_end(topic, *queue_id) == *queue_end {
                self.restore_queue(topic, *queue_id, *offset, self.log_range().start)?;
            }
        }
        let Some(_change) = self.core().begin_change().filter(|_| restore.is_pending()) else { return Ok(()) };
        self.sync_all()?;
        self.core().queues.follow_purges(self.core().deletions.clone());
        *positions = Vec::new();
        restore.end()
    }

    /// Creates a queue whose messages are all in the remote log, unless it exists or was deleted. `next` is the offset
    /// after its last message, whose record ends at `log_end`. The next checkpoint makes it durable. A queue that awaits its
    /// restore and has lost its last entries is extended.
    ///
    /// # Errors
    /// The disk.
    pub fn restore_queue(&self, topic: &str, id: i32, next: i64, log_end: u64) -> Result<(), StoreError> {
        let core = self.core();
        let (Some(_change), Some(last), start) = (core.begin_change(), log_end.checked_sub(1), core.log.range().start)
        else {
            return Ok(());
        };
        let is_deleted = match split_lite(topic) {
            Some(_) => core.deletions.covers_lite_topic(&LiteTopic::new(topic.into(), 0..next, log_end.cast_signed())),
            None => core.deletions.topic_deleted_after(topic, last),
        };
        let is_complete = |queue: &Queue| match queue.max_offset() {
            0 => false,
            end => end >= next || !queue.awaits_restore() || queue.max_phys() >= log_end.cast_signed(),
        };
        if is_deleted || next <= 0 || log_end > start || self.queue(topic, id).is_some_and(|it| is_complete(&it)) {
            return Ok(());
        }
        let queue = core.queues.get_or_create(topic, id);
        core.dispatcher.paused(|| {
            let end = queue.max_offset();
            // A queue that awaits its restore has no appends. Its numbering moves with the entry, so a failed write can be repeated.
            if is_complete(&queue) || !(queue.awaits_restore() || core.log.begin_numbering(queue.next_offset(), next)) {
                return Ok(());
            }
            if end > 0 && !queue.is_batch() {
                queue.begin_empty(next - 1)?;
            }
            // The entry only tells where the queue ends: it is hidden at once.
            let unit = Unit { phys: last.cast_signed(), size: 1, tags_code: 0 };
            queue.append(&Entry { unit, offset: next - 1, count: 1, store_timestamp: 0 }, queue.is_batch(), None)?;
            core.queues.note_dirty(&queue);
            queue.correct_min(start.cast_signed())
        })?;
        queue.apply_purge();
        core.dispatch();
        if let Some(arrived) = &core.options.arrived {
            arrived(&Arrival { queue: &queue, max_offset: queue.max_offset() });
        }
        core.queues.limit_unsaved()
    }
}
