//! Counts the messages that retention has deleted before a group read them.

use std::collections::BTreeMap;
use std::time::Instant;

use config::member_groups::public_name;
use parking_lot::Mutex;
use store::Queue;
use store::lmq::is_lmq;

use crate::base::names;

/// Holds the losses since startup by topic and group.
#[derive(Debug, Default)]
pub(crate) struct ExpiredMessages(Mutex<BTreeMap<(String, String), RetentionLoss>>);

#[derive(Debug, Default)]
pub(crate) struct RetentionLoss {
    pub(crate) messages: u64,
    /// When the last loss happened that the group's offsets no longer show.
    pub(crate) skipped_at: Option<Instant>,
    /// For each queue, the offset before which the messages are counted.
    counted: BTreeMap<i32, i64>,
}

impl ExpiredMessages {
    /// Counts messages that no consumer offset shows.
    pub(crate) fn add(&self, topic: &str, group: &str, messages: u64) {
        let mut losses = self.0.lock();
        let loss = losses.entry((topic.to_owned(), public_name(group).to_owned())).or_default();
        (loss.messages, loss.skipped_at) = (loss.messages + messages, Some(Instant::now()));
    }

    /// Counts the messages between a group's offset and the start of a queue. Each message counts once.
    pub(crate) fn observe(&self, group: &str, queue: &Queue, offset: i64) {
        self.count(group, queue, offset, None);
    }

    /// As [`ExpiredMessages::observe`], when the group continues at the start of the queue.
    #[cold]
    pub(crate) fn skip(&self, group: &str, queue: &Queue, offset: i64) {
        self.count(group, queue, offset, Some(Instant::now()));
    }

    fn count(&self, group: &str, queue: &Queue, offset: i64, skipped_at: Option<Instant>) {
        let start = queue.reported_min_offset();
        if offset < 0 || queue.expired_from(offset) == 0 || names::is_system_group(group) || is_lmq(queue.topic()) {
            return;
        }
        let mut losses = self.0.lock();
        let loss = losses.entry((queue.topic().to_owned(), public_name(group).to_owned())).or_default();
        let counted = loss.counted.insert(queue.id(), start).filter(|counted| *counted <= start);
        loss.messages += start.abs_diff(counted.unwrap_or(0).max(offset).max(queue.purged_offset()).min(start));
        loss.skipped_at = skipped_at.or(loss.skipped_at);
    }

    /// Calls `visit` with each topic, group and loss.
    pub(crate) fn for_each(&self, mut visit: impl FnMut(&str, &str, &RetentionLoss)) {
        self.0.lock().iter().for_each(|((topic, group), loss)| visit(topic, group, loss));
    }

    /// Forgets the topics and groups for which `exists` returns false.
    pub(crate) fn retain(&self, exists: impl Fn(&str, &str) -> bool) {
        self.0.lock().retain(|(topic, group), _| exists(topic, group));
    }
}
