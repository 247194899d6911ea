//! Finds the queues that retention has to visit, without looking at every light queue.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{QueueTable, clamp};
use crate::lmq::is_lmq;
use crate::queue::Queue;

/// The index is purged of deleted topics when it has this many entries more than twice the number of topics.
const MAX_OBSOLETE_ENTRIES: usize = 1024;

/// Topics by an offset of the commit log before which they have no entry. Invariant: every topic with queues is in it.
pub(super) type RetentionIndex = BTreeSet<(u64, Arc<str>)>;

impl QueueTable {
    /// Makes the next cleanup visit a topic that has got a queue. `exists` tells which of the `count` topics exist.
    pub(super) fn index_for_retention(&self, topic: &Arc<str>, count: usize, exists: impl Fn(&str) -> bool) {
        let mut index = self.retention.lock();
        index.insert((0, Arc::clone(topic)));
        if index.len() > 2 * count + MAX_OBSOLETE_ENTRIES {
            let mut seen = BTreeSet::new();
            index.retain(|(_, topic)| exists(topic) && seen.insert(Arc::clone(topic)));
        }
    }

    /// Calls `clean` with the queues that may have entries before `start`, until it returns `None`. All entries before
    /// `dispatched` are in their queues.
    pub(crate) fn visit_expired(
        &self,
        start: u64,
        dispatched: u64,
        mut clean: impl FnMut(&Queue) -> Option<()>,
    ) -> Option<()> {
        // An error of the database ends the store.
        self.lite.database.set_log_start(clamp(start)).ok()?;
        let due: Vec<_> = self.retention.lock().iter().take_while(|(first, _)| *first < start).cloned().collect();
        for entry in due {
            // Removed first: a queue that is created from now on adds its topic again.
            self.retention.lock().remove(&entry);
            let (topic, queues) = (&entry.1, self.of_topic(&entry.1));
            let cleaned = queues.iter().try_for_each(|queue| clean(queue));
            // Other topics are few, and compaction or a change of their type may replace their entries.
            let is_skippable = cleaned.is_some() && is_lmq(topic);
            let first = queues.iter().map(|queue| if is_skippable { first_phys(queue, dispatched) } else { 0 }).min();
            self.retention.lock().extend(first.map(|first| (first, Arc::clone(topic))));
            cleaned?;
        }
        Some(())
    }
}

/// No present or future entry of the queue points before this offset.
fn first_phys(queue: &Queue, dispatched: u64) -> u64 {
    let first = queue.min_stored_offset();
    let phys = if first < queue.max_offset() { queue.entry(first).map_or(0, |it| it.unit.phys) } else { i64::MAX };
    u64::try_from(phys.min(clamp(dispatched))).unwrap_or(0)
}
