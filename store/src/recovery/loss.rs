//! Notices that the commit log or a consume queue has become shorter, for whatever reason.
//!
//! New messages then get queue offsets that consumers have passed. The [`LossMark`] makes the broker move them back before
//! its first write. It is durable before recovery removes the evidence.

use super::log::End;
use super::{LastStop, Recovery};
use crate::corruption::Finding;
use crate::loss_mark::LossMark;

impl Recovery<'_> {
    /// Whether the log has had more than `end`, according to the checkpoint.
    pub(super) fn is_log_shorter(&self, end: u64) -> bool {
        let checkpoint = self.checkpoint;
        let known_end = checkpoint.recovery_point.get().max(checkpoint.logics_phys_offset.get());
        // RocketMQ 4 saves only times.
        let has_had_messages = !checkpoint.has_fingerprints() && checkpoint.physic_msg_timestamp.get() > 0;
        known_end.cast_unsigned() > end || end == 0 && has_had_messages
    }

    /// Leaves the mark if a queue may end earlier than before. `queues_differ`: they do not end as at the clean stop.
    pub(super) fn note_loss(&self, end: &End, queues_differ: bool) {
        let in_queues = u64::try_from(self.queues.max_phys()).unwrap_or(0);
        let lacks_entries = queues_differ || self.has_checkpointed_entries == Some(false);
        if (lacks_entries || in_queues > end.offset || self.is_log_shorter(end.offset))
            && let Err(error) = LossMark::new(self.root).create()
        {
            tracing::error!(%error, "cannot record that messages may be lost: check the offsets of the consumer groups");
        }
        // Startup does not stop for these files if the checkpoint has no recovery point, as that of a Java broker.
        let is_at_end_of_files = self.log.segments().last().is_some_and(|last| last.end() == end.offset);
        if self.stop == LastStop::Closed && is_at_end_of_files && in_queues > end.offset {
            let path = self.log.segments().path_of(end.offset);
            self.log.corruption.add(Finding::of_missing_files(path, end.offset..in_queues));
        }
    }
}
