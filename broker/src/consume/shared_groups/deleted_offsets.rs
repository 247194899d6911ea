//! Restores the offsets of a group that was deleted with them while its members were running.
//!
//! Running members of an ordinary group commit their offsets again. The offset of a sharing member can be above messages that
//! other members hold, so the broker remembers the group's offsets for those members.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use store::Queue;

use super::{ConsumedQueue, SharedGroups};
use crate::base::limits::{self, MEMBERS, Reservation};

/// The offsets are forgotten after this time. A suspended member is forgotten then too.
const OFFSET_LIFETIME: Duration = Duration::from_secs(60);
/// The memory of an offset, without its names.
const ENTRY_BYTES: usize = 64;

/// See the module documentation.
#[derive(Default)]
pub(super) struct DeletedOffsets(Mutex<HashMap<Box<str>, DeletedGroup>>);

struct DeletedGroup {
    /// The key has a topic and a queue id.
    offsets: HashMap<(Box<str>, i32), DeletedOffset>,
    expires_at: Instant,
    memory: Reservation,
}

struct DeletedOffset {
    offset: i64,
    /// The offset is void if its topic is deleted.
    queue: Weak<Queue>,
}

impl DeletedOffsets {
    pub(super) fn expire(&self, now: Instant) {
        let mut groups = self.0.lock();
        groups.retain(|_, group| now < group.expires_at);
        limits::shrink_if_sparse(&mut groups);
    }
}

impl SharedGroups {
    /// Remembers the offsets of a group that has running members, before they are deleted.
    pub(crate) fn remember_offsets(&self, group: &str) {
        if !self.table.read().get(group).is_some_and(|table| table.members.values().any(|member| member.is_running())) {
            return;
        }
        let mut offsets = Vec::new();
        for topic in self.offsets.topics_except_lite(group) {
            for (queue_id, committed) in self.offsets.queues(group, &topic).unwrap_or_default() {
                let Some(queue) = self.popper.stored_queue(&topic, queue_id) else { continue };
                let offset = self.popper.shared_start(group, &topic, queue_id, committed);
                let deleted = DeletedOffset { offset, queue: Arc::downgrade(&queue) };
                offsets.push(((Box::from(topic.as_str()), queue_id), deleted));
            }
        }
        let expires_at = Instant::now() + OFFSET_LIFETIME;
        let mut groups = self.deleted_offsets.0.lock();
        let deleted = groups.entry(group.into()).or_insert_with(|| DeletedGroup {
            offsets: HashMap::new(),
            expires_at,
            memory: MEMBERS.reserve(0),
        });
        deleted.expires_at = expires_at;
        deleted.offsets.extend(offsets);
        let name_bytes: usize = deleted.offsets.keys().map(|(topic, _)| topic.len()).sum();
        deleted.memory.resize(name_bytes + deleted.offsets.len() * ENTRY_BYTES);
    }

    /// Returns the group's offset for a pull. A deleted one is stored again if the pull has a commit, as that of a running member has.
    pub(crate) fn committed_offset(&self, queue: ConsumedQueue<'_>, commit: Option<i64>) -> Option<i64> {
        let ConsumedQueue { group, topic, queue_id } = queue;
        self.offsets.query(group, topic, queue_id).or_else(|| {
            commit?;
            let DeletedOffset { offset, queue } =
                self.deleted_offsets.0.lock().get_mut(group)?.offsets.remove(&(topic.into(), queue_id))?;
            (!queue.upgrade()?.is_deleted() && self.offsets.commit(group, topic, queue_id, offset)).then_some(offset)
        })
    }
}
