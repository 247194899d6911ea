//! Lists the messages that have not reached a topic yet, in pages of bounded cost.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use remoting::body::backlog::Undelivered;
use remoting::body::location::{Locations, MessageLocation, MessageState, PendingKind};
use store::record::RecordView;
use store::timer::RECORD_LEN;
use store::{ReadError, RecordSlice};

use super::BacklogCounter;
use super::locate::{MessageLocator, is_recall, offset_id};
use crate::base::names;
use crate::produce::forward::final_destination;
use crate::produce::timer::{Timer, topic_hash};

const MAX_PAGE_DURATION: Duration = Duration::from_millis(300);
/// `doctor` looks at so many of the newest abandoned transactions.
const MAX_REPORTED_TRANSACTIONS: usize = 1000;

/// Says where a list continues. Source 0 is the timer log, and the other sources are queues.
#[derive(Clone, Copy, Default)]
pub(crate) struct ListCursor {
    source: u32,
    position: u64,
}

impl ListCursor {
    pub(crate) fn parse(text: &str) -> Option<ListCursor> {
        let (source, position) = text.split_once('.')?;
        Some(ListCursor { source: source.parse().ok()?, position: position.parse().ok()? })
    }
}

/// Collects one page.
struct PageBuilder<'a> {
    backlog: &'a BacklogCounter,
    topic: &'a str,
    state: MessageState,
    limit: usize,
    deadline: Instant,
    messages: Vec<MessageLocation>,
}

/// A page ends early with the cursor of the next one, or with an error.
type PageEnd<T = ()> = ControlFlow<Result<ListCursor, ReadError>, T>;

impl BacklogCounter {
    /// Returns at most `limit` messages. A page with a cursor may have fewer, or none.
    pub(crate) fn list(
        &self,
        topic: &str,
        kind: PendingKind,
        from: ListCursor,
        limit: usize,
    ) -> Result<Locations, ReadError> {
        let state = match kind {
            PendingKind::Open => MessageState::OpenTransaction,
            PendingKind::Abandoned => MessageState::AbandonedTransaction,
            _ => MessageState::Scheduled,
        };
        // An acknowledged message may not be in its queue yet.
        self.store.catch_up();
        let deadline = Instant::now() + MAX_PAGE_DURATION;
        let mut page = PageBuilder { backlog: self, topic, state, limit, deadline, messages: Vec::new() };
        let next = page.fill(from).break_value().transpose()?;
        let mut locations = Locations::default();
        (locations.messages, locations.cursor) =
            (page.messages, next.map(|it| format!("{}.{}", it.source, it.position)));
        Ok(locations)
    }

    /// Counts the newest abandoned transactions by topic.
    pub(crate) fn abandoned(&self) -> Vec<Undelivered> {
        let Some(queue) = self.store.queue(names::TRANS_CHECK_MAX_TIME_TOPIC, 0) else { return Vec::new() };
        let (deadline, mut by_topic) = (Instant::now() + MAX_PAGE_DURATION, BTreeMap::new());
        for offset in (queue.local_min_offset()..queue.max_offset()).rev().take(MAX_REPORTED_TRANSACTIONS) {
            if let Ok(record) = self.store.queue_record(&queue, offset)
                && let Ok(view) = RecordView::parse(&record)
                && let Some(topic) = final_destination(&view)
                && let Ok(Some(_)) = self.locate_newest(topic, &view, MessageState::AbandonedTransaction)
            {
                let first = || Undelivered::new(topic, None, 0, self.age(&queue, offset));
                by_topic.entry(topic.to_owned()).or_insert_with(first).messages += 1;
            }
            if Instant::now() > deadline {
                break;
            }
        }
        by_topic.into_values().collect()
    }

    /// Returns the location of a record if it is the newest one of its message, and has this state.
    fn locate_newest(
        &self,
        topic: &str,
        record: &RecordView<'_>,
        state: MessageState,
    ) -> Result<Option<MessageLocation>, ReadError> {
        let (mut locations, failure) = MessageLocator::new(self, topic, BTreeSet::new()).follow(record);
        let newest = failure.map_or(Ok(locations.pop()), Err)?;
        Ok(newest.filter(|newest| newest.state == state && newest.offset_id == offset_id(record)))
    }
}

impl PageBuilder<'_> {
    fn fill(&mut self, from: ListCursor) -> PageEnd {
        let BacklogCounter { store, timer, schedule, transactions, .. } = self.backlog;
        let queues = match self.state {
            MessageState::Scheduled => {
                let first_without_slot = match timer {
                    Some(timer) if from.source == 0 => self.add_slots(timer, from.position)?,
                    _ => 0,
                };
                let timer_queue = timer.as_ref().and_then(|_| store.queue(names::TIMER_TOPIC, 0));
                timer_queue.map(|queue| (queue, first_without_slot)).into_iter().chain(schedule.undelivered()).collect()
            }
            MessageState::OpenTransaction => {
                let (queue, mut open) = transactions.open_transactions();
                Vec::from_iter(open.next().map(|first| (queue, first)))
            }
            _ => Vec::from_iter(store.queue(names::TRANS_CHECK_MAX_TIME_TOPIC, 0).map(|queue| (queue, 0))),
        };
        for (source, (queue, first)) in (1..).zip(queues).filter(|(source, _)| *source >= from.source) {
            let resume = if source == from.source { from.position.cast_signed() } else { 0 };
            for offset in first.max(resume).max(queue.min_offset())..queue.max_offset() {
                let next = ListCursor { source, position: offset.cast_unsigned() + 1 };
                self.add(Some(store.queue_record_now(&queue, offset)), next)?;
            }
        }
        ControlFlow::Continue(())
    }

    /// Adds the messages in the timer's slots, and returns the queue offset of the first message without a slot.
    fn add_slots(&mut self, timer: &Timer, from: u64) -> PageEnd<i64> {
        let (hash, mut end) = (topic_hash(self.topic), ControlFlow::Continue(()));
        let first_without_slot = timer.walk_records(from, |position, record| {
            let is_candidate = record.topic_hash == hash && !record.deletes() && timer.is_in_slot(position, record);
            let message = is_candidate.then(|| self.backlog.store.record_now(record.phys.cast_unsigned()));
            end = self.add(message, ListCursor { source: 0, position: position + RECORD_LEN as u64 });
            end.is_continue()
        });
        end.map_continue(|()| first_without_slot)
    }

    fn add(&mut self, candidate: Option<Result<RecordSlice, ReadError>>, next: ListCursor) -> PageEnd {
        let location = candidate.map(|record| match RecordView::parse(&record?) {
            Ok(view) if view.topic() == names::HALF_TOPIC && !self.backlog.transactions.is_open(&view) => Ok(None),
            Ok(view) if final_destination(&view) == Some(self.topic) && !is_recall(&view) => {
                self.backlog.locate_newest(self.topic, &view, self.state)
            }
            _ => Ok(None),
        });
        match location {
            Some(Ok(location)) => self.messages.extend(location),
            Some(Err(error @ ReadError::Unavailable(_))) => return ControlFlow::Break(Err(error)),
            Some(Err(_)) | None => {}
        }
        match self.messages.len() >= self.limit || Instant::now() > self.deadline {
            true => ControlFlow::Break(Ok(next)),
            false => ControlFlow::Continue(()),
        }
    }
}
