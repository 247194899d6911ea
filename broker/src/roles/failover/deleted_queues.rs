//! Deletes queues of a slave that the master has deleted.
//!
//! The log does not record that a topic was deleted. When a deleted queue gets messages again it begins at
//! offset 0, and the store replaces the old queue with the first of them. All other queues of the topic are
//! compared with the master here. A queue is deleted if the master has none of that name, and only if these
//! hold:
//!
//! - the slave's log is a part of the log of a master that it is connected to,
//! - the master has dispatched everything that the slave had when the comparison began,
//! - the slave's queue has got no message since then.
//!
//! Compared are topics that are missing in the master's table or have a recreated queue. [`BATCH`] others
//! follow each time that all tables are copied, because a topic may be deleted and created again between two
//! copies. The master's queues decide, not its table of topics, which may have been lost.

use std::collections::BTreeSet;

use store::lmq::is_lmq;

use super::master_client::SyncError;
use super::metadata::MetadataSync;
use crate::metadata::tables::deletions::{Deletion, Targets};

/// How many of all topics are compared each time.
const BATCH: usize = 16;

/// Topics that the master may have deleted.
#[derive(Debug, Default)]
pub(super) struct TopicsToCompare {
    /// Topics whose queues have to be compared.
    queues: BTreeSet<String>,
    /// Topics whose consumer offsets have to be copied again.
    offsets: BTreeSet<String>,
    /// The last topic of the round through all topics.
    turn: String,
}

impl TopicsToCompare {
    /// Adds topics that were deleted or created again.
    pub(super) fn add(&mut self, topics: &[String]) {
        self.queues.extend(topics.iter().cloned());
        self.offsets.extend(topics.iter().cloned());
    }

    pub(super) fn has_offsets(&self) -> bool {
        !self.offsets.is_empty()
    }

    /// Takes the topics whose consumer offsets have to be copied.
    pub(super) fn take_offsets(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.offsets)
    }
}

impl MetadataSync {
    /// Adds the topics with a recreated queue; true: consumer offsets have to be copied.
    pub(super) fn add_recreated(&self) -> bool {
        let topics = self.parts.store.take_recreated_topics();
        topics.iter().for_each(|topic| self.add_lite_topics(topic));
        let mut to_compare = self.to_compare.lock();
        to_compare.add(&topics);
        to_compare.has_offsets()
    }

    /// Adds the lite topics of a topic that the master has deleted.
    fn add_lite_topics(&self, parent: &str) {
        if self.parts.store.light_queue_count() > 0 && !is_lmq(parent) {
            let lite = self.parts.store.lite_topics(Some(parent), None);
            self.to_compare.lock().queues.extend(lite.map(|topic| topic.queue.to_string()));
        }
    }

    /// Adds the next topics of the round through all topics.
    pub fn compare_next(&self) {
        // Lite topics expire here as on the master, or follow their parent.
        let all: BTreeSet<_> = self.parts.store.topics_except_lite().iter().map(|topic| topic.to_string()).collect();
        let mut to_compare = self.to_compare.lock();
        let behind = all.iter().filter(|topic| **topic > to_compare.turn);
        let next: Vec<_> = behind.take(BATCH).cloned().collect();
        to_compare.turn = next.last().filter(|_| next.len() == BATCH).cloned().unwrap_or_default();
        to_compare.queues.extend(next);
    }

    /// Deletes the queues that the master has deleted. Queues that cannot be decided yet are compared again the
    /// next time.
    ///
    /// # Errors
    /// See [`SyncError`].
    pub async fn compare_queues(&self) -> Result<(), SyncError> {
        self.add_recreated();
        let topics = self.to_compare.lock().queues.clone();
        for topic in &topics {
            let Some(master) = self.master().filter(|_| self.parts.ha.is_compared()) else { break };
            match self.compare(&master, topic).await {
                // The master refuses the question: it is not repeated for this topic.
                Ok(true) | Err(SyncError::Refused { .. }) => _ = self.to_compare.lock().queues.remove(topic),
                Ok(false) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Compares the queues of a topic; false: one of them cannot be decided yet.
    async fn compare(&self, master: &str, topic: &str) -> Result<bool, SyncError> {
        let store = &self.parts.store;
        let before = store.dispatched();
        let mut told = true;
        let mut deleted_end = None;
        for queue in store.queues_of(topic) {
            let id = queue.id();
            // Compacted queues are read from the compacted log, whatever the master's queue holds.
            let kept = queue.is_compacted() && self.parts.topics.contains(topic);
            if kept || queue.max_offset() == 0 || self.client.max_offset(master, topic, id).await? != 0 {
                continue;
            }
            if self.client.dispatched(master).await? < before {
                told = false;
                continue;
            }
            if self.client.max_offset(master, topic, id).await? != 0 {
                continue;
            }
            if deleted_end.is_none() && self.parts.topics.contains(topic) {
                // The master may have deleted the topic since the last copy, and only the queue tells where it ended.
                self.copy_topics().await?;
            }
            let (max, end) = (queue.max_offset(), u64::try_from(queue.max_phys()).ok());
            if program::off_worker(|| store.forget_queue(&queue, before))? {
                deleted_end = deleted_end.max(end);
                tracing::info!(topic, queue = id, max, "deleted a queue that the master has deleted");
            } else {
                told = false;
            }
        }
        if deleted_end.is_some() {
            self.add_lite_topics(topic);
        }
        if let Some(log_offset) = deleted_end
            && !self.parts.topics.contains(topic)
            && store.queues_of(topic).iter().all(|queue| queue.max_offset() == 0)
        {
            // Keeps recovery from restoring the queues. The deletion is only known to follow their last message.
            let targets = Targets { topics: [topic.to_owned()].into(), ..Targets::default() };
            program::off_worker(|| {
                store.deletions().record(&targets, Deletion { log_offset, time: 0 }, store.log());
                store.deletions().save()
            })?;
        }
        Ok(told)
    }
}
