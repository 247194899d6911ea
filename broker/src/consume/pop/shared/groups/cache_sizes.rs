//! Asks a member whose commit is blocked how many messages its caches still have.
//!
//! A commit cannot pass a hanging message, so it does not show that the listener has finished the later ones. Only the client
//! knows that. It reports the size of each cache in its response to GET_CONSUMER_RUNNING_INFO (307).

use std::sync::Arc;
use std::time::Instant;

use super::{ConsumedQueue, Member, SharedGroups};
use crate::access::clients::Report;
use crate::consume::pop::shared::timing::{MAX_QUESTION_INTERVAL, STALL_BACKOFF_DIVISOR};

impl SharedGroups {
    /// Asks a member for the sizes of its caches, if its limit keeps it from a queue that no other member reads.
    pub(super) fn ask_for_cache_sizes(self: &Arc<Self>, member: &Arc<Member>, group: &str) {
        let Some(blocked_since) = member.queues.take_blockage() else { return };
        let interval = (blocked_since.elapsed() / STALL_BACKOFF_DIVISOR).min(MAX_QUESTION_INTERVAL);
        let runtime = &self.popper.runtime;
        let question = self.consumers.ask(runtime, member.respondent(group), Instant::now() - interval);
        // After a failure, the member's next pull causes another attempt.
        let Ok(Some(question)) = question else { return };
        let on_report = {
            let (groups, member, group) = (self.clone(), member.clone(), group.to_owned());
            move |report: &Report| groups.take_cache_sizes(&member, &group, report)
        };
        member.cache_size_reader.read(runtime, &question, on_report);
    }

    fn take_cache_sizes(&self, member: &Member, group: &str, report: &Report) {
        for (topic, queue_id, cache) in report.caches_of(&self.tables.identity.name) {
            if let Ok(size) = usize::try_from(cache.cached_msg_count) {
                let place = ConsumedQueue { group, topic, queue_id };
                member.queues.note_cache_size(&self.popper, place, size, report.asked_at);
            }
        }
    }
}
