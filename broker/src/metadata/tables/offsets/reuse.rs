//! Creates, saves and expires each [`Reset::Reuse`]; see `offset_reuse`.

use std::time::{Duration, Instant};

use super::resets::{PendingResets, Reset};
use super::{Offsets, QueueOffsets};
use crate::base::names;

/// A consumer that is still running has connected again within this time.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(600);

impl Offsets {
    /// Notes that the commit log may have had other messages from `log_offset` on. `end` returns the end of a queue by
    /// group, topic and queue id.
    pub(crate) fn reuse_from(&self, log_offset: u64, end: impl Fn(&str, &str, i32) -> Option<i64>) {
        *self.last_reuse.lock() = Some((log_offset, store::clock::now_millis()));
        self.rewind(&end);
        for (group, topic, entry) in self.committed.ordinary().all() {
            let queues = entry.lock().committed();
            let ends = queues.into_keys().filter_map(|id| Some((id, end(&group, &topic, id)?))).collect();
            self.add_reuses(&group, &topic, &ends);
            self.mark_resets_changed(&group, &topic);
        }
    }

    /// The log offset and the time (ms) of the last [`Offsets::reuse_from`] since startup.
    pub(crate) fn last_reuse(&self) -> Option<(u64, i64)> {
        *self.last_reuse.lock()
    }

    /// As [`Offsets::remove_topic`]. Running groups that have pulled from the topic start at 0 if it is created again.
    pub(crate) fn remove_topic_in_use(&self, topic: &str, is_running: impl Fn(&str) -> bool) {
        let mut readers = Vec::new();
        for group in [self.pulled.groups_of(topic), self.reset.groups_of(topic)].concat() {
            if !names::is_system_group(&group) && is_running(&group) {
                let pulled = self.pulled.with(&group, topic, |pulls| pulls.offsets.lock().clone()).unwrap_or_default();
                let queues = pulled.into_keys().chain(self.reuses(&group, topic).into_keys());
                readers.push((group, queues.map(|id| (id, 0)).collect()));
            }
        }
        self.remove_topic(topic);
        readers.iter().for_each(|(group, ends)| self.add_reuses(group, topic, ends));
    }

    /// Whether the group has yet to read the reused offsets of a queue.
    pub(crate) fn has_reuse(&self, group: &str, topic: &str, queue_id: i32) -> bool {
        matches!(self.pending_reset(group, topic, queue_id), Some(Reset::Reuse { .. } | Reset::QueueRestart))
    }

    /// Returns how long a member of a shared queue may still reconnect with an offset above the group's position. The log
    /// has then lost the records of the messages in between.
    pub(crate) fn shared_recovery_time(&self, group: &str, topic: &str, queue_id: i32) -> Option<Duration> {
        let Reset::Reuse { end, since } = self.pending_reset(group, topic, queue_id)? else { return None };
        let is_behind = self.position(group, topic, queue_id)?.next_pop < end;
        RECONNECT_TIMEOUT.checked_sub(since.elapsed()).filter(|_| is_behind)
    }

    /// Returns the longest [`Offsets::shared_recovery_time`] of a group.
    pub(crate) fn longest_shared_recovery_time(&self, group: &str) -> Option<Duration> {
        let of_topic = |topic: String| {
            self.reuses(group, &topic).into_keys().filter_map(|id| self.shared_recovery_time(group, &topic, id)).max()
        };
        self.reset.topics_of(group).into_iter().filter_map(of_topic).max()
    }

    /// Forgets the reuses for groups that have stopped, and so remember no offsets.
    pub(crate) fn expire_reuses(&self, now: Instant, is_subscribed: impl Fn(&str, &str) -> bool) {
        let is_old = |reset: &Reset| matches!(reset, Reset::Reuse { since, .. } if now > *since + RECONNECT_TIMEOUT);
        for (group, topic, resets) in self.reset.all() {
            if !is_subscribed(&group, &topic) && resets.lock().extract_if(.., |_, reset| is_old(reset)).count() > 0 {
                self.mark_resets_changed(&group, &topic);
            }
        }
        // Each pull would lock an empty entry.
        self.reset.remove_unused(|resets| resets.lock().is_empty());
    }

    /// Other resets stay, and so does the lower end of an earlier loss.
    pub(super) fn add_reuses(&self, group: &str, topic: &str, ends: &QueueOffsets) {
        for (&id, &end) in ends {
            let (resets, new) = (self.reset.entry(group, topic), Reset::Reuse { end, since: Instant::now() });
            if let Reset::Reuse { end: earlier, since } = resets.lock().entry(id).or_insert(new) {
                (*earlier, *since) = (end.min(*earlier), Instant::now());
            }
        }
    }

    /// The reverse of [`Offsets::add_reuses`].
    pub(super) fn reuses(&self, group: &str, topic: &str) -> QueueOffsets {
        let end =
            |(id, reset): (&i32, &Reset)| if let Reset::Reuse { end, .. } = reset { Some((*id, *end)) } else { None };
        self.reset.with(group, topic, |resets| resets.lock().iter().filter_map(end).collect()).unwrap_or_default()
    }

    pub(super) fn saved_reuses(&self) -> PendingResets {
        let all = self.reset.all().into_iter();
        let all = all.map(|(group, topic, _)| (format!("{topic}@{group}"), self.reuses(&group, &topic)));
        all.filter(|(_, ends)| !ends.is_empty()).collect()
    }
}
