//! Counts pending messages by destination, at a bounded cost.

use std::collections::BTreeMap;

use super::messages::{MAX_READS, Verdict};
use super::{Holder, PendingMessages};

/// The numbers of pending messages.
#[derive(Default)]
pub(crate) struct PendingCounts {
    /// The destination is `None` for records that were not read, or could not be read.
    pub(crate) by_destination: BTreeMap<(Holder, Option<String>), u64>,
    /// Whether the timer's counters have supplied a number. A repeated recall makes those too low.
    pub(crate) has_estimate: bool,
}

impl PendingCounts {
    fn add(&mut self, holder: Holder, destination: Option<&str>, messages: u64) {
        if messages > 0 {
            *self.by_destination.entry((holder, destination.map(str::to_owned))).or_default() += messages;
        }
    }

    fn add_record(&mut self, holder: Holder, verdict: Verdict<'_>) {
        match verdict {
            Verdict::Pending { destination } => self.add(holder, Some(destination), 1),
            Verdict::Unknown => self.add(holder, None, 1),
            Verdict::NotPending => {}
        }
    }
}

impl PendingMessages<'_> {
    /// Counts the messages. The call waits for no download.
    pub(crate) fn count(&self) -> PendingCounts {
        let store = &self.positions.sources.store;
        let mut counts = PendingCounts { has_estimate: self.counters.is_some(), ..PendingCounts::default() };
        for (topic, messages) in self.counters.iter().flatten() {
            // The count of a topic is a lower bound, but that of a broker must not hide a message.
            let untaken_recalls = self.topic.map_or(0, |topic| self.overrides.recalls_of(topic));
            counts.add(Holder::Timer, Some(topic), messages.saturating_sub(untaken_recalls));
        }
        for record in self.slot_records().filter(|record| !record.deletes()) {
            counts.add_record(Holder::Timer, self.judge(&store.record(record.phys.cast_unsigned())));
        }
        for pending in self.positions.queues.iter().filter(|pending| self.holders.contains(&pending.holder)) {
            let mut offsets = self.positions.offsets(pending, pending.first);
            for offset in offsets.by_ref().take(MAX_READS) {
                counts.add_record(pending.holder, self.judge(&store.queue_record(&pending.queue, offset)));
            }
            counts.add(pending.holder, None, offsets.count() as u64);
        }
        counts
    }
}
