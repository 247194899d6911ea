//! Purges a topic: its messages before a point of the commit log are gone for all readers, and its offsets keep counting.
//!
//! A purge removes no file, so it needs no announcement to the replicas. It is recorded after its part of the log is on
//! the disk. The offsets of groups follow, but nothing depends on them: a group before a purge has lost nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use store::clock::now_millis;
use store::queue::Bound;
use store::record::RecordView;
use store::{All, Queue, ReadError, ReadRequest, ReadResult, Store, StoreError};
use thiserror::Error;

use crate::base::names;
use crate::consume::pop::Popper;
use crate::metadata::tables::Tables;
use crate::metadata::tables::deletions::Targets;
use crate::metadata::tables::topics::Ownership;
use crate::produce::state_log::{CommitError, StateLog};
use crate::produce::timer::Timer;

/// A purge waits so long for the disk and for the replicas.
const LOG_TIMEOUT: Duration = Duration::from_secs(5);
const DISPATCH_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// A group passes the purged retries of at most so many reads at once. Its consumers pass the rest.
const MAX_RETRY_READS: usize = 100;

/// Why a purge has failed.
#[derive(Debug, Error)]
pub(crate) enum PurgeError {
    #[error("nothing is purged: {0}")]
    NotReplicated(#[from] CommitError),
    #[error("the purge is not saved, so repeat it: {0}")]
    Store(#[from] StoreError),
    #[error("the purge is not complete, so repeat it: the newest messages are not confirmed yet")]
    Unconfirmed,
    #[error("nothing is purged: the newest messages are not readable yet, so repeat it later")]
    DispatchBehind,
}

/// Says which messages a purge would cover.
pub(crate) struct PurgePlan {
    /// The topic, and its pop retry topics.
    topics: BTreeSet<String>,
    log_offset: u64,
    /// The first offsets that a search by time has found, by topic and queue id.
    first_offsets: BTreeMap<String, BTreeMap<i32, i64>>,
}

/// Says what happens to the messages that arrive between a plan and its purge.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LateMessages {
    Keep,
    /// They may be retries of purged messages.
    Purge,
}

impl PurgePlan {
    /// Returns the first offset that the purge leaves in a queue of the topic, or of a retry topic.
    pub(crate) fn first_offset(&self, queue: &Queue) -> i64 {
        let found = self.first_offsets.get(queue.topic()).and_then(|offsets| offsets.get(&queue.id()));
        found.copied().unwrap_or(i64::MAX).min(queue.first_offset_from(self.log_offset))
    }
}

/// Makes a topic's queues and the timer's counts follow its recorded purge.
pub(crate) fn apply_purge(store: &Store, timer: Option<&Timer>, topic: &str) {
    store.apply_purge(topic);
    timer.iter().for_each(|timer| timer.count_after_purge(topic, store.deletions().start_of_topic(topic)));
}

/// Purges topics. Its methods block on the disk.
pub(crate) struct Purger {
    pub(crate) tables: Arc<Tables>,
    pub(crate) store: Arc<Store>,
    pub(crate) popper: Arc<Popper>,
    pub(crate) timer: Option<Arc<Timer>>,
    pub(crate) state_log: Option<Arc<StateLog>>,
}

impl Purger {
    /// Waits until a plan can cover all messages that are stored now.
    pub(crate) fn await_stored_messages(&self) -> Result<(), PurgeError> {
        self.await_dispatch(self.store.commit_appended()).map_err(|_| PurgeError::DispatchBehind)
    }

    /// Plans the purge of the messages that were stored before a time (ms since the epoch), or of all.
    ///
    /// # Errors
    /// Tiered storage is unavailable.
    pub(crate) fn plan(&self, topic: &str, before: Option<i64>) -> Result<PurgePlan, ReadError> {
        let is_own = |it: &Ownership| matches!(it, Ownership::Exclusive(owner) if *owner.topic == *topic);
        let mut topics = BTreeSet::from_iter(self.tables.topics.retry_owners.find(is_own));
        topics.retain(|retries| !self.tables.topics.is_group_retry_topic(retries));
        topics.insert(topic.to_owned());
        let queue_count = self.tables.topics.get(topic).map_or(0, |it| it.read_queue_nums.max(it.write_queue_nums));
        (0..queue_count).try_for_each(|id| self.store.check_restored(topic, id))?;
        let mut plan = PurgePlan { topics, log_offset: self.store.dispatched(), first_offsets: BTreeMap::new() };
        let Some(before) = before else { return Ok(plan) };

        // One offset of the log must stand for the time in every queue that can have a message of the topic.
        let retry_topics = self.tables.topics.with_prefix(names::RETRY_PREFIX);
        let waiting = [names::TIMER_TOPIC, names::SCHEDULE_TOPIC, names::HALF_TOPIC, names::TRANS_CHECK_MAX_TIME_TOPIC];
        let holders = retry_topics.iter().map(|it| it.topic_name.as_str()).chain(waiting).chain([topic]);
        let queues = Vec::from_iter(holders.flat_map(|holder| self.store.queues_of(holder)));
        let searches = self.store.map_with_downloads(&queues, |queue| self.first_since(queue, before));
        for (queue, search) in queues.iter().zip(searches) {
            let (queue_offset, log_offset) = search?;
            plan.log_offset = log_offset.unwrap_or(u64::MAX).min(plan.log_offset);
            plan.first_offsets.entry(queue.topic().to_owned()).or_default().insert(queue.id(), queue_offset);
        }
        Ok(plan)
    }

    /// Returns the queue offset of the first message that was stored at or after a time, and its offset in the commit log.
    fn first_since(&self, queue: &Queue, time: i64) -> Result<(i64, Option<u64>), ReadError> {
        let end = queue.max_offset();
        let offset = self.store.try_search_offset(queue, time, Bound::Lower)?;
        // The search in a batch queue never returns its end.
        if offset >= end || self.store.try_store_time(queue, offset)?.is_some_and(|stored| stored < time) {
            return Ok((end, None));
        }
        let log_offset = if queue.is_compacted() {
            // Only the compacted log has a message that is older than the commit log.
            queue.log_offset(self.next_message(queue, offset)?).unwrap_or(self.store.retained_start().max(1))
        } else if let Some(local) = queue.log_offset(offset) {
            local
        } else {
            let record = self.store.queue_record(queue, offset)?;
            RecordView::parse(&record).map_err(ReadError::Corrupt)?.phys_offset().cast_unsigned()
        };
        Ok((offset, Some(log_offset)))
    }

    /// Returns the offset of the next readable message, or else the offset at which one read has ended.
    fn next_message(&self, queue: &Queue, offset: i64) -> Result<i64, ReadError> {
        let mut read = ReadResult::default();
        self.store.read_queue(queue, &ReadRequest { offset, max_messages: 1, max_bytes: i32::MAX }, &All, &mut read)?;
        Ok(read.offsets.first().copied().unwrap_or(read.next_offset))
    }

    /// Carries a plan out on a master. The caller commits the state log afterwards.
    pub(crate) fn purge(&self, mut plan: PurgePlan, late_messages: LateMessages) -> Result<(), PurgeError> {
        let topics = &self.tables.topics;
        let _running = topics.deletion_lock.running.lock();
        self.state_log.iter().try_for_each(|state_log| state_log.check_replicas())?;
        // A power loss must not leave a purge that reaches beyond the log.
        self.store.sync_log(LOG_TIMEOUT)?;
        // No copy of a message is under way here. So each copy is either before the purge, or is never made.
        drop(topics.deletion_lock.exclusive(|| {
            if late_messages == LateMessages::Purge {
                plan.log_offset = self.store.commit_appended();
            }
            plan.topics.iter().for_each(|topic| self.record(topic, &plan));
            Targets::default()
        }));
        let dispatched = self.await_dispatch(plan.log_offset);
        for topic in &plan.topics {
            apply_purge(&self.store, self.timer.as_deref(), topic);
            topics.deletion_log.purged_topics.insert(topic);
        }
        dispatched?;
        self.store.deletions().save()?;
        plan.topics.iter().for_each(|topic| self.move_groups(topic));
        Ok(self.tables.offsets.persist()?)
    }

    /// Adds a plan to the earlier purge of a topic.
    fn record(&self, topic: &str, plan: &PurgePlan) {
        let deletions = self.store.deletions();
        let mut purge = deletions.purge(topic).unwrap_or_default();
        purge.log_offset = purge.log_offset.max(plan.log_offset);
        purge.time = now_millis().max(deletions.last_purge_time() + 1);
        for queue in self.store.queues_of(topic) {
            let first = purge.first_offsets.entry(queue.id()).or_default();
            *first = plan.first_offset(&queue).max(*first);
        }
        deletions.set_purge(topic, Some(purge), self.store.log());
    }

    fn await_dispatch(&self, log_offset: u64) -> Result<(), PurgeError> {
        self.store.sync_log(LOG_TIMEOUT)?;
        let deadline = Instant::now() + LOG_TIMEOUT;
        while self.store.dispatched() < log_offset {
            if Instant::now() >= deadline {
                return Err(PurgeError::Unconfirmed);
            }
            self.store.dispatch();
            std::thread::sleep(DISPATCH_POLL_INTERVAL);
        }
        Ok(())
    }

    /// Moves each group past the purged messages and retries. No group moves back, and none is told to pull again.
    fn move_groups(&self, topic: &str) {
        let queues = self.store.queues_of(topic);
        for group in self.tables.offsets.groups_of(topic) {
            queues.iter().for_each(|queue| self.advance(&group, queue, |_| queue.purged_offset()));
            for retries in self.store.queues_of(&names::retry_topic(&group)) {
                self.advance(&group, &retries, |offset| self.first_unpurged_retry(&retries, offset));
            }
        }
        self.popper.topic_changed(topic);
    }

    fn advance(&self, group: &str, queue: &Queue, next_offset: impl FnOnce(i64) -> i64) {
        if let Some(positions) = self.tables.offsets.positions(group, queue.topic())
            && let Some(position) = positions.get(queue.id())
        {
            let offset = next_offset(position.committed);
            positions.update(queue.id(), position.epoch, |position| position.advance(offset));
        }
    }

    fn first_unpurged_retry(&self, retries: &Queue, mut offset: i64) -> i64 {
        // An offset before the queue is a loss, which the group's next pull must still count.
        for _ in (0..MAX_RETRY_READS).take_while(move |_| offset >= retries.min_offset()) {
            match self.next_message(retries, offset) {
                Ok(next) if next > offset => offset = next,
                _ => break,
            }
        }
        offset
    }
}
