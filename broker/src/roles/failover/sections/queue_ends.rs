//! The ends of queues whose messages have all expired. The commit log no longer has them, so a replica with an empty
//! store would restart such a queue at offset 0, before the positions of its consumers. Keys are `QUEUE_ID@TOPIC`.

use std::sync::Arc;

use store::{Store, StoreError};

use crate::produce::state_log::{ApplyError, Collected, Entries, Section, Value};

pub(crate) struct QueueEndsSection(pub(crate) Arc<Store>);

impl Section for QueueEndsSection {
    /// A connected replica has seen the messages.
    fn changes(&self, _: &mut Entries<'_>) {}

    fn snapshot(&self, out: &mut Entries<'_>) {
        let start = i64::try_from(self.0.log_range().start).unwrap_or(i64::MAX);
        // A lite topic is deleted with its last message.
        for topic in &self.0.topics_except_lite() {
            for queue in self.0.queues_of(topic) {
                let end = queue.max_offset();
                if end > 0 && queue.max_phys() <= start {
                    out.put(&format!("{}@{topic}", queue.id()), &end);
                }
            }
        }
    }

    fn apply(&self, key: &str, value: Option<Value<'_>>, at: Collected) -> Result<(), ApplyError> {
        let ((id, topic), value) = key.split_once('@').zip(value).ok_or(ApplyError::Key)?;
        if self.0.deletions().topic(topic).is_some_and(|deletion| deletion.log_offset >= at.0) {
            return Ok(());
        }
        Ok(self.0.begin_queue_at(topic, id.parse().map_err(|_| ApplyError::Key)?, value.parse()?)?)
    }

    /// Each queue is flushed when it is applied.
    fn save(&self) -> Result<(), StoreError> {
        Ok(())
    }
}
