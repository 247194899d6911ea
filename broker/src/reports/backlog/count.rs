//! Counts the scheduled messages and open transactions of one topic, at a bounded cost.

use remoting::body::location::PendingKind;
use store::Queue;
use store::record::RecordView;

use super::BacklogCounter;
use super::locate::is_recall;
use crate::base::names;
use crate::produce::forward::{destination_was_deleted, final_destination};

/// A count reads at most so many records to learn their topics.
const MAX_READS: usize = 5000;

/// The number of a topic's pending messages of one kind.
#[derive(Default)]
pub(crate) struct PendingCount {
    pub(crate) messages: u64,
    /// Some pending records were not read.
    pub(crate) is_lower_bound: bool,
}

impl BacklogCounter {
    /// This method counts a topic's scheduled messages or open transactions. It returns `None` for any other kind.
    pub(crate) fn count_of_kind(&self, topic: &str, kind: PendingKind) -> Option<PendingCount> {
        // An acknowledged message may not be in its queue yet.
        self.store.catch_up();
        match kind {
            PendingKind::Scheduled => Some(self.count_scheduled(topic)),
            PendingKind::Open => Some(self.count_open_transactions(topic)),
            _ => None,
        }
    }

    /// Counts the messages of the timer and of the delay levels.
    fn count_scheduled(&self, topic: &str) -> PendingCount {
        let counters = self.timer.iter().flat_map(|timer| timer.counts().snapshot());
        let in_slots: i64 = counters.filter(|(name, _)| name == topic).map(|(_, count)| count.waiting.max(0)).sum();
        let levels = self.schedule.undelivered();
        let untaken = self.timer.iter().map(|timer| timer.untaken_queue());
        let queues = untaken.chain(levels.iter().map(|(queue, next)| (&**queue, *next)));
        let positions = queues.flat_map(|(queue, next)| (next..queue.max_offset()).map(move |offset| (queue, offset)));
        let count = self.count_records(topic, positions);
        PendingCount { messages: count.messages + in_slots.unsigned_abs(), ..count }
    }

    fn count_open_transactions(&self, topic: &str) -> PendingCount {
        let (queue, open) = self.transactions.open_transactions();
        self.count_records(topic, open.map(|offset| (&*queue, offset)))
    }

    fn count_records<'a>(&self, topic: &str, mut positions: impl Iterator<Item = (&'a Queue, i64)>) -> PendingCount {
        let is_pending = |view: RecordView<'_>| {
            final_destination(&view) == Some(topic)
                && !is_recall(&view)
                && !destination_was_deleted(&self.store, &view)
                && (view.topic() != names::HALF_TOPIC || self.transactions.is_open(&view))
        };
        let mut count = PendingCount::default();
        for (queue, offset) in positions.by_ref().take(MAX_READS) {
            match self.store.queue_record(queue, offset) {
                Ok(record) => count.messages += u64::from(RecordView::parse(&record).is_ok_and(is_pending)),
                Err(_) => count.is_lower_bound = true,
            }
        }
        count.is_lower_bound |= positions.next().is_some();
        count
    }
}
