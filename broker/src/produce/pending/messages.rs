//! Decides which unprocessed records are messages that will reach a topic, and visits them in order.

use std::ops::ControlFlow;

use config::system_names::POSTPONED_TOPIC;
use store::record::RecordView;
use store::timer::{RECORD_LEN, TimerRecord};
use store::{ReadError, RecordSlice};

use super::{Holder, PendingPositions, PendingSources};
use crate::base::names;
use crate::produce::forward::{destination_was_deleted, final_destination};
use crate::produce::timer::{WaitingOverrides, is_recall, topic_hash};

/// A count reads at most so many records of a queue, and so many messages of the timer's slots.
pub(super) const MAX_READS: usize = 10_000;
/// With more records than this in the timer's slots, a reader uses the timer's counters.
const MAX_SLOT_RECORDS: usize = 100_000;

/// Says where a visit continues. Source 0 is the timer log, and the other sources are queues.
#[derive(Clone, Copy, Default)]
pub(crate) struct Cursor {
    pub(crate) source: usize,
    pub(crate) position: u64,
}

/// What an unprocessed record is.
pub(super) enum Verdict<'r> {
    Pending {
        destination: &'r str,
    },
    /// The record may stand for pending messages of any topic.
    Unknown,
    NotPending,
}

/// The pending messages of one topic, or of all topics.
pub(crate) struct PendingMessages<'a> {
    pub(super) positions: PendingPositions<'a>,
    pub(super) topic: Option<&'a str>,
    pub(super) holders: &'a [Holder],
    pub(super) overrides: WaitingOverrides,
    /// The timer's counters by topic, if its slots are too full to be read. `overrides` then lacks those of the slots.
    pub(super) counters: Option<Vec<(String, u64)>>,
}

impl PendingSources {
    /// Returns the messages of these holders for a topic, or for all topics.
    pub(crate) fn messages<'a>(&'a self, topic: Option<&'a str>, holders: &'a [Holder]) -> PendingMessages<'a> {
        let overrides = WaitingOverrides::new(&self.config.load());
        let mut messages = PendingMessages { positions: self.positions(), topic, holders, overrides, counters: None };
        if holders.contains(&Holder::Timer) {
            messages.counters = messages.counters_if_large();
            messages.read_overrides();
        }
        messages
    }
}

impl PendingMessages<'_> {
    fn counters_if_large(&self) -> Option<Vec<(String, u64)>> {
        let timer = self.positions.sources.timer.as_ref()?;
        let counters = timer.counts().snapshot().into_iter();
        let counters = counters.filter(|(topic, count)| count.waiting > 0 && self.is_wanted(topic));
        let counters: Vec<_> = counters.map(|(topic, count)| (topic, count.waiting.unsigned_abs())).collect();
        let total: u64 = counters.iter().map(|(_, messages)| messages).sum();
        // The counters subtract a repeated recall twice, so they cannot prove that a broker is empty.
        let may_estimate = self.topic.is_some() || total > 0;
        let is_large = || total > MAX_READS as u64 || timer.slots().records().nth(MAX_SLOT_RECORDS).is_some();
        (may_estimate && is_large()).then_some(counters)
    }

    /// A recall and its message meet only in their last slot, because each rolls at its own time.
    fn read_overrides(&mut self) {
        let store = &self.positions.sources.store;
        let in_slots = self.slot_records().filter(|record| record.deletes() || record.is_relocated());
        let in_slots = in_slots.map(|record| store.record(record.phys.cast_unsigned()));
        let untaken =
            self.positions.queues.iter().filter(|pending| pending.holder == Holder::Timer).flat_map(|pending| {
                let offsets = self.positions.offsets(pending, pending.first).take(MAX_READS);
                offsets.map(|offset| store.queue_record(&pending.queue, offset))
            });
        let mut overrides = WaitingOverrides::new(&self.positions.sources.config.load());
        for record in in_slots.chain(untaken).flatten() {
            RecordView::parse(&record).iter().for_each(|view| overrides.add(view));
        }
        self.overrides = overrides;
    }

    /// Returns the records of the wanted topics in the timer's slots, unless the counters replace them.
    pub(super) fn slot_records(&self) -> impl Iterator<Item = TimerRecord> {
        let slots =
            self.positions.slots.iter().filter(|_| self.holders.contains(&Holder::Timer) && self.counters.is_none());
        slots.flat_map(|slots| slots.records()).filter(self.hash_filter())
    }

    fn hash_filter(&self) -> impl Fn(&TimerRecord) -> bool {
        let hashes = self.topic.map(|topic| [topic, POSTPONED_TOPIC].map(topic_hash));
        move |record| match hashes {
            Some(hashes) => hashes.contains(&record.topic_hash),
            None => !self.positions.sources.revive_hashes.contains(&record.topic_hash),
        }
    }

    fn is_wanted(&self, destination: &str) -> bool {
        self.topic.map_or(!destination.starts_with(names::REVIVE_PREFIX), |topic| topic == destination)
    }

    pub(super) fn judge<'r>(&self, record: &'r Result<RecordSlice, ReadError>) -> Verdict<'r> {
        let view = match record.as_ref().map(|record| RecordView::parse(record)) {
            Ok(Ok(view)) => view,
            Err(ReadError::Expired) => return Verdict::NotPending,
            _ => return Verdict::Unknown,
        };
        let Some(destination) = final_destination(&view).filter(|topic| *topic != POSTPONED_TOPIC) else {
            return Verdict::Unknown;
        };
        let is_pending = self.is_wanted(destination)
            && !destination_was_deleted(&self.positions.sources.store, &view)
            && match view.topic() {
                names::TIMER_TOPIC => !is_recall(&view) && !self.overrides.cancel(&view),
                names::HALF_TOPIC => self.positions.is_open(&view),
                _ => true,
            };
        if is_pending { Verdict::Pending { destination } } else { Verdict::NotPending }
    }

    /// Calls `visit` for each record from a cursor on, with the message if it is pending, and with the cursor after it.
    /// The call downloads records from tiered storage, and passes the error if that fails.
    pub(crate) fn visit<End>(
        &self,
        from: Cursor,
        mut visit: impl FnMut(Result<Option<RecordSlice>, ReadError>, Cursor) -> ControlFlow<End>,
    ) -> ControlFlow<End> {
        let store = &self.positions.sources.store;
        let if_pending = |record| match (matches!(self.judge(&record), Verdict::Pending { .. }), record) {
            (true, record) | (false, record @ Err(ReadError::Unavailable(_))) => record.map(Some),
            (false, _) => Ok(None),
        };
        if let Some(slots) =
            self.positions.slots.as_ref().filter(|_| self.holders.contains(&Holder::Timer) && from.source == 0)
        {
            let is_candidate = self.hash_filter();
            let mut end = ControlFlow::Continue(());
            slots.walk(from.position, |position, record| {
                let may_be_pending = is_candidate(record) && !record.deletes() && slots.contain(position, record);
                let message =
                    if may_be_pending { if_pending(store.record_now(record.phys.cast_unsigned())) } else { Ok(None) };
                end = visit(message, Cursor { source: 0, position: position + RECORD_LEN as u64 });
                end.is_continue()
            });
            end?;
        }
        let queues = self.positions.queues.iter().filter(|pending| self.holders.contains(&pending.holder));
        for (source, pending) in (1..).zip(queues).filter(|(source, _)| *source >= from.source) {
            let first = match pending.holder {
                _ if source > from.source => pending.first,
                // Since the previous page, the timer may have moved messages into the slots that it has visited.
                Holder::Timer => from.position.cast_signed(),
                _ => pending.first.max(from.position.cast_signed()),
            };
            for offset in self.positions.offsets(pending, first) {
                let next = Cursor { source, position: offset.cast_unsigned() + 1 };
                visit(if_pending(store.queue_record_now(&pending.queue, offset)), next)?;
            }
        }
        ControlFlow::Continue(())
    }
}
