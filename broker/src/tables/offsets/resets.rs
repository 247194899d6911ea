//! Changes of a position that the group's pull consumer does not know yet. It keeps its own offset, so a pull has to
//! report the new one, and its commits are stale until then.

use std::collections::BTreeMap;

use super::{Offsets, QueueOffsets, split_key};

/// Pending resets of a group in a topic, by queue id.
pub(super) type Resets = BTreeMap<i32, Reset>;

/// The queues with a [`Reset::QueueRestart`] by `topic@group`, as they are saved.
pub(super) type RestartedQueues = BTreeMap<String, Vec<i32>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reset {
    /// An operator has set this offset (`useServerSideResetOffset`). It is reported once.
    Operator(i64),
    /// The queue has restarted at offset 0. It is reported until the group reads from there, also after a restart of
    /// the broker: once the queue has grown, a stale offset looks like a valid one.
    QueueRestart,
}

impl Reset {
    fn offset(self) -> i64 {
        match self {
            Reset::Operator(offset) => offset,
            Reset::QueueRestart => 0,
        }
    }
}

impl Offsets {
    pub(super) fn pending_reset(&self, group: &str, topic: &str, queue_id: i32) -> Option<Reset> {
        self.reset.with(group, topic, |queues| queues.lock().get(&queue_id).copied())?
    }

    /// Whether a reset waits for the next pull of a queue.
    pub fn has_reset(&self, group: &str, topic: &str, queue_id: i32) -> bool {
        self.pending_reset(group, topic, queue_id).is_some()
    }

    /// Takes a waiting reset. The pull that takes it must return the offset to the client.
    pub fn take_reset(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        let reset = self.reset.with(group, topic, |queues| queues.lock().remove(&queue_id))??;
        self.mark_changed();
        Some(reset.offset())
    }

    /// The offset to which a pull at `from` must send its client instead of reading.
    pub(crate) fn redirect_pull(&self, group: &str, topic: &str, queue_id: i32, from: i64) -> Option<i64> {
        self.reset.with(group, topic, |queues| {
            let mut queues = queues.lock();
            let reset = *queues.get(&queue_id)?;
            if reset == Reset::QueueRestart && from != 0 {
                return Some(0);
            }
            queues.remove(&queue_id);
            self.mark_changed();
            (reset != Reset::QueueRestart && self.is_enabled(reset)).then(|| reset.offset())
        })?
    }

    /// Whether a client's commit would undo a reset.
    pub(crate) fn is_commit_stale(&self, group: &str, topic: &str, queue_id: i32) -> bool {
        self.pending_reset(group, topic, queue_id).is_some_and(|reset| self.is_enabled(reset))
    }

    fn is_enabled(&self, reset: Reset) -> bool {
        reset == Reset::QueueRestart || self.config.load().use_server_side_reset_offset
    }

    pub(super) fn mark_restarted(&self, group: &str, topic: &str, queue_id: i32) {
        self.reset.entry(group, topic).lock().insert(queue_id, Reset::QueueRestart);
    }

    /// Ends the restarts of queues in which the group has moved on under another master.
    pub(super) fn forget_restarts(&self, group: &str, topic: &str, of_master: &QueueOffsets) {
        self.reset.with(group, topic, |queues| {
            queues
                .lock()
                .retain(|id, reset| *reset != Reset::QueueRestart || of_master.get(id).is_none_or(|at| *at == 0));
        });
    }

    pub(super) fn restarted_queues(&self) -> RestartedQueues {
        let restarted = self.reset.all().into_iter().filter_map(|(group, topic, queues)| {
            let queues = queues.lock();
            let ids: Vec<_> = queues.iter().filter(|(_, it)| **it == Reset::QueueRestart).map(|(id, _)| *id).collect();
            (!ids.is_empty()).then(|| (format!("{topic}@{group}"), ids))
        });
        restarted.collect()
    }

    pub(super) fn load_restarted_queues(&self, saved: &RestartedQueues) {
        for (key, ids) in saved {
            if let Some((topic, group)) = split_key(key) {
                ids.iter().for_each(|id| self.mark_restarted(group, topic, *id));
            }
        }
    }
}
