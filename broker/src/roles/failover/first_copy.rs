//! Completes the first copy of a shadow with what the source's commit log does not show.
//!
//! The log lacks a queue whose messages have all expired. After a promotion, such a queue would restart at offset 0, before
//! the offsets of its consumers. The log also has the messages of deleted topics, which a promotion would bring back.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use store::lmq::{is_lmq, split_lite};

use super::{MetadataSync, SyncError};

const CONCURRENT_REQUESTS: usize = 16;
const DISPATCH_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl MetadataSync {
    /// Does its work once after startup, when the shadow's log has reached that of the source.
    pub(super) async fn complete_first_copy(&self, source: &str) -> Result<(), SyncError> {
        let Some(shadow) = self.parts.ha.shadow().filter(|it| it.progress.awaits_queue_check()) else { return Ok(()) };
        self.await_dispatch(source).await?;
        let topics = self.parts.store.topics_except_lite();
        let unknown = topics.iter().filter(|topic| !is_lmq(topic) && !self.parts.topics.contains(topic));
        let unknown: Vec<_> = unknown.map(ToString::to_string).collect();
        self.to_compare.lock().add(&unknown);
        self.compare_queues().await?;
        if self.parts.store.log_range().start > 0 {
            self.copy_queue_ends(source).await?;
        }
        shadow.progress.note_queue_check();
        program::off_worker(|| shadow.save_source_or_warn());
        Ok(())
    }

    async fn copy_queue_ends(&self, source: &str) -> Result<(), SyncError> {
        let requests = stream::iter(self.empty_queues()).map(|(topic, id)| async move {
            match self.client.max_offset(source, &topic, id).await {
                // A source rejects the question about a system topic that it does not use.
                Err(SyncError::Refused { .. }) if !self.parts.topics.contains(&topic) => Ok((topic, id, 0)),
                end => end.map(|end| (topic, id, end)),
            }
        });
        let ends: Vec<_> = requests.buffer_unordered(CONCURRENT_REQUESTS).try_collect().await?;
        // A queue that is still empty after this wait has no message in the source's log before its end.
        self.await_dispatch(source).await?;
        let mut used = ends.iter().filter(|(.., end)| *end > 0);
        Ok(program::off_worker(|| {
            used.try_for_each(|(topic, id, end)| self.parts.store.begin_queue_at(topic, *id, *end))
        })?)
    }

    fn empty_queues(&self) -> BTreeSet<(String, i32)> {
        let (store, mut queues) = (&self.parts.store, BTreeSet::new());
        for topic in self.parts.topics.snapshot() {
            queues.extend(
                (0..topic.read_queue_nums.max(topic.write_queue_nums)).map(|id| (topic.topic_name.clone(), id)),
            );
        }
        // Old versions do not list the topics of delayed and scheduled messages.
        for topic in store.topics_except_lite() {
            queues.extend(store.queues_of(&topic).iter().map(|queue| (topic.to_string(), queue.id())));
        }
        let consumed = self.parts.offsets.pairs().into_iter().map(|(_, topic)| (String::from(&*topic), 0));
        queues.extend(consumed.filter(|(topic, _)| is_lmq(topic) && split_lite(topic).is_none()));
        queues.retain(|(topic, id)| store.queue(topic, *id).is_none_or(|queue| queue.max_offset() == 0));
        queues
    }

    /// Waits until the consume queues have all that the source has now.
    async fn await_dispatch(&self, source: &str) -> Result<(), SyncError> {
        let end = self.client.log_end(source).await?;
        let dispatched = async {
            while self.parts.store.dispatched() < end {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(DISPATCH_TIMEOUT, dispatched).await.map_err(|_| SyncError::Partial)
    }
}
