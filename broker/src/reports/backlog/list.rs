//! Lists the messages that have not reached a topic yet, in pages of bounded cost.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use remoting::body::backlog::Undelivered;
use remoting::body::location::{Locations, MessageLocation, MessageState, PendingKind};
use store::record::RecordView;
use store::{ReadError, RecordSlice};

use super::BacklogCounter;
use super::locate::{MessageLocator, offset_id};
use crate::base::names;
use crate::produce::forward::final_destination;
use crate::produce::pending::{Cursor, Holder};

const MAX_PAGE_DURATION: Duration = Duration::from_millis(300);
/// `doctor` looks at so many of the newest abandoned transactions.
const MAX_REPORTED_TRANSACTIONS: usize = 1000;

/// Parses the field `cursor` of a request.
pub(crate) fn parse_cursor(text: &str) -> Option<Cursor> {
    let (source, position) = text.split_once('.')?;
    Some(Cursor { source: source.parse().ok()?, position: position.parse().ok()? })
}

pub(super) fn holders_of(kind: PendingKind) -> &'static [Holder] {
    match kind {
        PendingKind::Open => &[Holder::Transaction],
        PendingKind::Abandoned => &[Holder::AbandonedTransaction],
        _ => &[Holder::Timer, Holder::DelayLevel],
    }
}

impl BacklogCounter {
    /// Returns at most `limit` messages. A page with a cursor may have fewer, or none.
    pub(crate) fn list(
        &self,
        topic: &str,
        kind: PendingKind,
        from: Cursor,
        limit: usize,
    ) -> Result<Locations, ReadError> {
        let state = match kind {
            PendingKind::Open => MessageState::OpenTransaction,
            PendingKind::Abandoned => MessageState::AbandonedTransaction,
            _ => MessageState::Scheduled,
        };
        let pending = self.pending.messages(Some(topic), holders_of(kind));
        let deadline = Instant::now() + MAX_PAGE_DURATION;
        let mut page = Locations::default();
        let end = pending.visit(from, |message, next| {
            let locate = |record: Option<RecordSlice>| match record.as_ref().map(|it| RecordView::parse(it)) {
                Some(Ok(view)) => self.locate_newest(topic, &view, state),
                _ => Ok(None),
            };
            match message.and_then(locate) {
                Ok(location) => page.messages.extend(location),
                Err(error @ ReadError::Unavailable(_)) => return ControlFlow::Break(Err(error)),
                Err(_) => {}
            }
            let is_full = page.messages.len() >= limit || Instant::now() > deadline;
            if is_full { ControlFlow::Break(Ok(next)) } else { ControlFlow::Continue(()) }
        });
        page.cursor = end.break_value().transpose()?.map(|next| format!("{}.{}", next.source, next.position));
        Ok(page)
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
