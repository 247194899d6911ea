//! Counts the scheduled messages and open transactions of one topic.

use remoting::body::location::PendingKind;

use super::BacklogCounter;
use super::list::holders_of;

/// The number of a topic's pending messages of one kind.
pub(crate) struct PendingCount {
    pub(crate) messages: u64,
    /// Some pending records were not read.
    pub(crate) is_lower_bound: bool,
}

impl BacklogCounter {
    /// This method counts a topic's scheduled messages or open transactions. It returns `None` for any other kind.
    pub(crate) fn count_of_kind(&self, topic: &str, kind: PendingKind) -> Option<PendingCount> {
        let holders = matches!(kind, PendingKind::Scheduled | PendingKind::Open).then(|| holders_of(kind))?;
        let counts = self.pending.messages(Some(topic), holders).count();
        let (known, unknown): (Vec<_>, Vec<_>) =
            counts.by_destination.iter().partition(|((_, topic), _)| topic.is_some());
        let messages = known.into_iter().map(|(_, messages)| messages).sum();
        Some(PendingCount { messages, is_lower_bound: counts.has_estimate || !unknown.is_empty() })
    }
}
