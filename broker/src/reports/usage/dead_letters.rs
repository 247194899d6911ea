//! Counts the dead letters that retention deletes before anybody has read or redriven them.

use std::collections::HashMap;
use std::sync::Arc;

use config::member_groups::public_name;
use store::Queue;

use crate::base::names;
use crate::metadata::tables::Tables;
use crate::metadata::tables::offsets::Offsets;
use crate::metadata::tables::topics::TopicTable;
use crate::wiring::parts::Parts;

/// Returns the offset of the first dead letter that no group has consumed. A redrive commits an offset too.
pub(crate) fn first_unread_dead_letter(offsets: &Offsets, queue: &Queue) -> i64 {
    let groups = offsets.groups_of(queue.topic());
    groups.iter().filter_map(|group| offsets.query(group, queue.topic(), queue.id())).max().unwrap_or(0)
}

/// Follows the starts of the dead letter queues. What has expired before the startup does not count again.
pub(super) struct DeadLetterExpiry {
    tables: Arc<Tables>,
    /// The key is the topic and the queue id.
    min_offsets: HashMap<(String, i32), i64>,
}

impl DeadLetterExpiry {
    pub(super) fn new(parts: &Parts) -> DeadLetterExpiry {
        DeadLetterExpiry { tables: parts.tables.clone(), min_offsets: HashMap::new() }
    }

    /// Ignores the queues of other topics.
    pub(super) fn observe(&mut self, queue: &Queue) {
        let Some(group) = queue.topic().strip_prefix(names::DLQ_PREFIX) else { return };
        // The offset is negative until tiered storage has reported it.
        let Some(min_offset) = Some(queue.min_offset()).filter(|offset| *offset >= 0) else { return };
        let previous = self.min_offsets.insert((queue.topic().to_owned(), queue.id()), min_offset);
        let Some(previous) = previous.filter(|previous| *previous < min_offset) else { return };
        let first_lost = first_unread_dead_letter(&self.tables.offsets, queue).max(previous).max(queue.purged_offset());
        if first_lost < min_offset && !self.tables.identity.role.is_slave() {
            let count = min_offset.abs_diff(first_lost);
            tracing::warn!(group, count, "retention has deleted dead letters that nobody had read or redriven");
            self.tables.stats.expired.add(&names::dlq_topic(public_name(group)), group, count);
        }
    }

    pub(super) fn forget_deleted_topics(&mut self, topics: &TopicTable) {
        self.min_offsets.retain(|(topic, _), _| topics.contains(topic));
    }
}
