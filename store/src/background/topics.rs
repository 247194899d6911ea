//! Changes of whole topics and queues: settings, type, deletion.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::RwLockReadGuard;

use super::Core;
use crate::clean;
use crate::clock::now_millis;
use crate::compacted::CompactionLog;
use crate::deletions::{Deletion, EXPIRY_SUFFIX, Targets, expiry_name};
use crate::error::StoreError;
use crate::lmq::{LiteTopic, QUEUE_ID};
use crate::queue::Queue;
use crate::record::RecordView;
use crate::types::TopicPolicy;

impl Core {
    /// Keeps the store open for a change of queues. `None` when it is closed: its files may belong to another store.
    pub(crate) fn begin_change(&self) -> Option<RwLockReadGuard<'_, ()>> {
        let change = self.changing.read();
        (!self.stopped()).then_some(change)
    }

    /// Topics that have compacted logs on disk.
    pub(crate) fn compacted_topics(&self) -> Vec<Arc<str>> {
        self.compaction.as_ref().map_or_else(Vec::new, |compaction| compaction.topics_on_disk())
    }

    /// The compacted logs that are open.
    pub(crate) fn compacted_logs(&self) -> Vec<Arc<CompactionLog>> {
        self.compaction.as_ref().map_or_else(Vec::new, |compaction| compaction.all())
    }

    /// See [`crate::Store::set_topic_policy`].
    pub(crate) fn set_topic_policy(&self, topic: &str, policy: TopicPolicy) -> Result<(), StoreError> {
        let Some(_change) = self.begin_change() else { return Ok(()) };
        let Some(compaction) = self.compaction.as_ref().filter(|_| policy.compaction) else {
            if let Some(compaction) = self.compaction.as_ref().filter(|compaction| compaction.has(topic)) {
                // On a slave: the topic was deleted on the master and created again without the policy.
                compaction.delete_topic(topic)?;
            }
            self.retention.set(topic, policy.keep, &self.queues, &self.log, self.expiry_time());
            return Ok(());
        };
        let result = self.dispatcher.paused(|| compaction.declare(topic, &self.queues));
        self.dispatch();
        result
    }

    /// See [`crate::Store::delete`].
    pub(crate) fn delete(&self, targets: &Targets, time: i64) {
        let Some(_change) = self.begin_change() else { return };
        targets.topics.iter().for_each(|topic| self.retire_queues(topic));
        self.log.commit();
        let deletion = Deletion { log_offset: self.log.wrote().get(), time };
        // The dispatch skips what it has not reached yet, such as records that replicas have not confirmed.
        self.dispatcher.paused(|| self.deletions.record(targets, deletion, &self.log));
        self.dispatch();
        targets.topics.iter().for_each(|topic| self.remove_queues(topic));
        if !targets.topics.is_empty()
            && let Err(error) = self.queues.sync_topic_dirs()
        {
            tracing::warn!(%error, "cannot fsync the deletion of consume queues");
        }
    }

    /// See [`crate::Store::apply_deletion`].
    pub(crate) fn apply_deletion(&self, targets: &Targets, deletion: Deletion) -> Result<(), StoreError> {
        let Some(_change) = self.begin_change() else { return Ok(()) };
        let is_before_log = deletion.log_offset <= self.log.range().start;
        let is_old = |queue: &Arc<Queue>| match queue.has_listed_records() {
            true => queue.max_phys().cast_unsigned() <= deletion.log_offset,
            // It begins at the end of expired messages. Compacted ones were copied as of the start of the log.
            false => queue.max_offset() > 0 && !(queue.is_compacted() && is_before_log),
        };
        let apply = || {
            self.deletions.record(targets, deletion, &self.log);
            let queues = targets.topics.iter().flat_map(|topic| self.queues.of_topic(topic)).filter(is_old);
            let parents = targets.topics.iter().map(|topic| topic.strip_suffix(EXPIRY_SUFFIX).unwrap_or(topic));
            let lite = parents.flat_map(|parent| self.queues.lite_topics(Some(parent), None));
            let lite = lite.filter(|topic| topic.log_end <= deletion.log_offset);
            let queues = queues.chain(lite.filter_map(|topic| self.queues.get(&topic.queue, QUEUE_ID)));
            let delete = |queue: Arc<Queue>| self.queues.delete_queue(&queue).and_then(|_| self.queues.limit_unsaved());
            queues.map(delete).fold(Ok(()), Result::and)
        };
        let result = self.changing_queues(|| self.dispatcher.paused(apply));
        self.dispatch();
        targets.topics.iter().map(|topic| self.remove_replaced(topic)).fold(result, Result::and)
    }

    fn remove_replaced(&self, topic: &str) -> Result<(), StoreError> {
        self.compaction.as_ref().map_or(Ok(()), |compaction| compaction.remove_replaced(topic))
    }

    /// See [`crate::Store::set_marked`].
    pub(crate) fn expect_deletions(&self, are_announced: bool) {
        self.compaction.iter().for_each(|compaction| compaction.expect_deletions(are_announced));
    }

    /// See [`crate::Store::clear_compacted_logs`].
    pub(crate) fn clear_compacted_logs(&self) -> Result<(), StoreError> {
        let (Some(_change), Some(compaction)) = (self.begin_change(), &self.compaction) else { return Ok(()) };
        self.changing_queues(|| self.dispatcher.paused(|| compaction.clear(&self.queues)))
    }

    /// See [`crate::Store::append_compacted`].
    pub(crate) fn append_compacted(&self, topic: &str, id: i32, records: &[RecordView<'_>]) -> Result<(), StoreError> {
        let (Some(_change), Some(compaction)) = (self.begin_change(), &self.compaction) else { return Ok(()) };
        self.dispatcher.paused(|| compaction.declare(topic, &self.queues))?;
        compaction.append_copies(&self.queues.get_or_create(topic, id), records)
    }

    /// See [`crate::Store::begin_queue_at`].
    pub(crate) fn begin_queue_at(&self, topic: &str, id: i32, next: i64) -> Result<(), StoreError> {
        let Some(_change) = self.begin_change() else { return Ok(()) };
        let queue = self.queues.get_or_create(topic, id);
        if next <= 0 || queue.max_offset() > 0 {
            return Ok(());
        }
        let begun = self.dispatcher.paused(|| if queue.max_offset() == 0 { queue.begin_empty(next) } else { Ok(()) });
        queue.apply_purge();
        self.note_files();
        self.dispatch();
        begun.and_then(|()| queue.flush())
    }

    /// See [`crate::Store::expire_queues`].
    pub(crate) fn expire_queues(
        &self,
        queues: &[(Arc<Queue>, i64)],
        mut forget: impl FnMut(&Queue),
    ) -> Result<(), StoreError> {
        let Some(_change) = self.begin_change() else { return Ok(()) };
        // All messages of the expired queues are before it, and those of new queues with their names after it.
        let deletion = Deletion { log_offset: self.dispatcher.position(), time: now_millis() };
        let (mut targets, mut result) = (Targets::default(), Ok(()));
        for (queue, end) in queues {
            // On a replica the next offset does not follow the entries.
            let is_idle = |next| next <= *end && queue.max_offset() == *end;
            let delete = || {
                if queue.is_deleted() || !self.log.retire(queue.next_offset(), is_idle) {
                    return Ok(false);
                }
                forget(queue);
                // The entry of the parent stands for its lite topics, see `Store::record_lite_expiry`.
                let topic = || LiteTopic::new(queue.topic().into(), queue.min_offset()..*end, queue.max_phys());
                let is_covered = queue.is_in_database() || self.deletions.covers_lite_topic(&topic());
                targets.topics.extend((!is_covered).then(|| queue.topic().to_owned()));
                self.queues.delete_queue(queue)
            };
            let delete = || self.dispatcher.paused(delete);
            let deleted = if queue.is_in_database() { delete() } else { self.changing_queues(delete) };
            result = result.and(deleted.map(drop));
            self.dispatch();
        }
        if !targets.topics.is_empty() {
            self.deletions.record(&targets, deletion, &self.log);
        }
        result.and(self.queues.limit_unsaved())
    }

    /// See [`crate::Store::record_lite_expiry`].
    pub(crate) fn record_lite_expiry(&self, parent: &str, log_offset: u64) {
        let targets = Targets { topics: [expiry_name(parent)].into(), ..Targets::default() };
        self.deletions.record(&targets, Deletion { log_offset, time: now_millis() }, &self.log);
    }

    /// See [`crate::Store::delete_topic`].
    pub(crate) fn delete_topic(&self, topic: &str) {
        let Some(_change) = self.begin_change() else { return };
        // All messages of the old queues are dispatched before the deletion. Later they would go to a new queue.
        self.retire_queues(topic);
        if self.is_sync_flush() {
            self.flusher.sync();
        }
        self.finish_dispatch();
        let may_have_queues = self.queues.restore().is_pending() || !self.queues.of_topic(topic).is_empty();
        if self.remote().is_some() && !self.dispatcher.has_copied_log() && may_have_queues {
            // Otherwise the queues would be restored from tiered storage.
            let deletion = Deletion { log_offset: self.dispatcher.position(), time: now_millis() };
            self.deletions.record(
                &Targets { topics: [topic.to_owned()].into(), ..Targets::default() },
                deletion,
                &self.log,
            );
            if let Err(error) = self.deletions.save() {
                tracing::error!(topic, %error, "cannot save the deletion of a topic");
            }
        }
        self.remove_queues(topic);
    }

    /// Makes appends to the queues of a topic fail.
    fn retire_queues(&self, topic: &str) {
        for queue in self.queues.of_topic(topic) {
            self.log.retire(queue.next_offset(), |_| true);
        }
    }

    fn remove_queues(&self, topic: &str) {
        self.retention.forget(topic);
        let compaction = self.compaction.as_ref().filter(|_| !self.queues.has_case_conflict(topic));
        let compacted = compaction.map_or(Ok(()), |compaction| compaction.delete_topic(topic));
        let removed = compacted.and(self.remove_replaced(topic));
        if let Err(error) = removed.and(self.changing_queues(|| self.queues.delete_topic(topic))) {
            tracing::error!(topic, %error, "the topic is deleted, but some of its files could not be removed");
        }
    }

    /// See [`crate::Store::set_queue_kind`].
    pub(crate) fn set_queue_kind(&self, topic: &str, batch: bool) -> Result<usize, StoreError> {
        let Some(_change) = self.begin_change() else { return Ok(0) };
        self.queues.set_batch_topic(topic, batch);
        if self.queues.of_topic(topic).iter().all(|queue| queue.is_batch() == batch) {
            return Ok(0);
        }
        // The checkpoint is written before the first file, so that after a kill in between the whole log is
        // dispatched again.
        let result = self.changing_queues(|| {
            self.queues.set_converting(true);
            self.note_files();
            let result = self.checkpoint.flush().and_then(|()| self.dispatcher.convert_queues(&self.log, topic, batch));
            self.queues.set_converting(false);
            result
        });
        self.dispatch();
        result
    }

    /// See [`crate::Store::forget_queue`].
    pub(crate) fn forget_queue(&self, queue: &Queue, before: u64) -> Result<bool, StoreError> {
        let Some(_change) = self.begin_change() else { return Ok(false) };
        let delete = || match u64::try_from(queue.max_phys()) {
            Ok(end) if end > before => Ok(false),
            _ => self.queues.delete_queue(queue),
        };
        let result = self.changing_queues(|| self.dispatcher.paused(delete));
        self.dispatch();
        result
    }

    /// See [`crate::Store::delete_dead_queues`].
    pub(crate) fn delete_dead_queues(&self, keep: impl Fn(&str) -> bool) -> Result<usize, StoreError> {
        let Some(_change) = self.begin_change() else { return Ok(0) };
        let start = self.log.range().start;
        // A queue that gets a message during the checks stays.
        let is_doomed = |queue: &Queue| {
            let next = queue.next_offset().load(Ordering::Relaxed);
            clean::is_dead(queue, start)
                && queue.min_offset() >= queue.min_stored_offset()
                && queue.compacted_log().is_none()
                // The purge would also hide the offsets of a queue that begins again.
                && queue.purged_offset() == 0
                && !keep(queue.topic())
                && self.log.retire(queue.next_offset(), |now| now == next)
        };
        self.changing_queues(|| self.queues.delete_queues(is_doomed))
    }
}
