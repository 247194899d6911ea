//! Expiry and deletion of lite topics.
//!
//! The offsets of a lite topic are removed while its name can get no message, so a new one never inherits them.
//! Replicas expire lite topics by the same rule as their master.

use std::ops::Bound;
use std::sync::Arc;

use store::clock::now_millis;
use store::lmq::{QUEUE_ID, split_lite};
use store::{Queue, StoreError};
use tokio_util::sync::CancellationToken;

use super::binding::expiration;
use super::{LiteTopics, Name};
use crate::tables::deletions::Targets;

/// The number of lite topics that are deleted between two checks for a shutdown.
const MAX_TOPICS_PER_BATCH: usize = 1024;

impl LiteTopics {
    /// Deletes the lite topics whose last message is older than their expiration, or no longer in the commit log.
    /// Blocks on the disk.
    pub(crate) fn expire(&self, stop: &CancellationToken) {
        let (min_age, now) = (self.parts.config.load().min_lite_ttl, now_millis());
        let (since, parents) = self.update(|state, _| (state.since, state.parents.keys().cloned().collect::<Vec<_>>()));
        // After a downtime consumers get this long to catch up.
        if now.saturating_sub(since) < min_age {
            return;
        }
        let mut expired = 0;
        for parent in parents {
            let age = self.parts.topics.get(&parent).and_then(|parent| expiration(&parent));
            let stored_before = age.map_or(0, |age| now.saturating_sub((age.as_millis() as i64).max(min_age)));
            let mut after = Bound::Unbounded;
            while !stop.is_cancelled() {
                let batch = self.next_expired(&parent, stored_before, &mut after);
                expired += batch.len();
                if let Err(error) = self.delete_queues(&batch) {
                    tracing::error!(%parent, %error, "cannot delete all files of expired lite topics");
                }
                if batch.len() < MAX_TOPICS_PER_BATCH {
                    break;
                }
            }
        }
        if expired > 0 {
            tracing::info!(expired, "lite topics have expired");
            if let Err(error) = self.parts.store.deletions().save().and(self.parts.offsets.persist()) {
                tracing::error!(%error, "cannot save the expiry of lite topics");
            }
        }
    }

    /// The oldest lite topics of a parent with their end offsets, up to the first one that has not expired.
    fn next_expired(&self, parent: &str, stored_before: i64, after: &mut Bound<(i64, Name)>) -> Vec<(Arc<Queue>, i64)> {
        let (store, mut batch) = (&self.parts.store, Vec::new());
        while batch.len() < MAX_TOPICS_PER_BATCH {
            let next = self.update(|state, _| {
                let key = state.parents.get(parent)?.by_age.range((after.as_ref(), Bound::Unbounded)).next()?;
                Some((key.clone(), state.topics.get(&key.1)?.queue.clone()?))
            });
            let Some((key, queue)) = next else { break };
            let end = queue.max_offset();
            let is_gone = u64::try_from(queue.max_phys()).ok().is_none_or(|last| last <= store.retained_start());
            if !is_gone && !(0..stored_before).contains(&store.store_time(&queue, end - 1)) {
                break;
            }
            *after = Bound::Excluded(key);
            batch.push((queue, end));
        }
        batch
    }

    fn delete_queues(&self, queues: &[(Arc<Queue>, i64)]) -> Result<(), StoreError> {
        let forget = |queue: &Queue| {
            self.change(|state, now| {
                let known = state.topics.get(queue.topic()).and_then(|topic| topic.queue.as_deref());
                if known.is_none_or(|known| std::ptr::eq(known, queue)) {
                    state.remove_topic(queue.topic(), now);
                }
            });
        };
        queues.iter().filter(|(queue, _)| queue.is_deleted()).for_each(|(queue, _)| forget(queue));
        self.parts.store.expire_queues(queues, forget)
    }

    /// Deletes the lite topics and subscriptions of deleted topics and groups. Blocks on the disk.
    pub(crate) fn forget(&self, targets: &Targets) -> Result<(), StoreError> {
        let queues = self.update(|state, now| {
            let is_deleted =
                |name: &str, parent: &str| targets.groups.contains(name) || targets.topics.contains(parent);
            let groups = state.groups.values().filter(|group| is_deleted(&group.name, &group.parent));
            groups.map(|group| group.name.clone()).collect::<Vec<_>>().iter().for_each(|it| state.remove_group(it));
            targets.topics.iter().filter(|it| split_lite(it).is_some()).for_each(|it| state.remove_topic(it, now));
            let names = targets.topics.iter().flat_map(|parent| state.names_of(parent));
            let queues = names.filter_map(|name| state.topics.get(&name)?.queue.clone());
            queues.map(|queue| (queue.clone(), queue.max_offset())).collect::<Vec<_>>()
        });
        self.delete_queues(&queues)
    }

    /// Follows an operator's reset of a group's offset. Other topics than lite topics are ignored.
    pub(crate) fn offset_reset(&self, group: &str, topic: &str) {
        if let Some(binding) = split_lite(topic).and_then(|(parent, _)| self.binding_to(parent, group).ok()) {
            // No pull consumer has to be told.
            self.parts.offsets.take_reset(group, topic, QUEUE_ID);
            self.update(|state, now| {
                state.bind(&binding, now);
                state.offset_changed(topic, group, now);
            });
            // After a failure the next flush writes it.
            let _ = self.parts.popper.journal().commit();
        }
    }
}
