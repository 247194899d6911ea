//! Connects the batches of lite topics to the journal of ordered pops, which decides which of them outlive the process.

use store::lmq::{QUEUE_ID, split_lite};

use super::Name;
use super::cursor::{Cursor, Delivery};
use super::state::State;
use crate::base::limits::LITE_SUBSCRIPTIONS;
use crate::consume::pop::order::{Batch, Journal, Place, Scope, is_due};
use crate::metadata::tables::offsets::Position;

impl Cursor {
    /// Notes the record for a change of the batch or the offset, if the journal needs one.
    pub(super) fn note_change(&mut self, journal: &Journal, name: &str, position: Option<Position>) {
        let has_all = journal.scope() == Scope::All;
        if std::mem::take(&mut self.is_changed) && (has_all || self.is_journaled) {
            let batch = self.delivery.as_ref().map(|it| &it.batch).filter(|batch| journal.scope().covers(batch));
            self.is_journaled = batch.is_some();
            let committed = position.filter(|_| has_all).map(|position| position.committed);
            journal.note(Place { topic: name, group: &self.group, queue_id: QUEUE_ID }, batch, committed);
        }
    }
}

impl State {
    /// Adds the batches with an owner to the journal that were popped up to a time and are still in flight.
    pub(super) fn journal_popped_until(&mut self, time: i64, now: i64) {
        while let Some((popped, name, group)) = self.recent.pop_front_if(|(popped, ..)| is_due(*popped, time)) {
            if let Some(cursor) = self.cursor(&name, &group)
                && !cursor.is_journaled
                && cursor.delivery.as_ref().is_some_and(|delivery| delivery.batch.pop_time() == popped)
            {
                (cursor.is_journaled, cursor.is_changed) = (true, true);
                self.refresh(&name, &group, now);
            }
        }
    }

    /// Blocks the lite topics again whose batches are in the journal. The groups are bound.
    pub(super) fn restore_batches(&mut self, now: i64) {
        let journal = self.journal.clone();
        journal.for_each(|place, batch| {
            if split_lite(place.topic).is_some() && self.restore_batch(place, batch, now).is_none() {
                journal.note(place, None, None);
            }
        });
    }

    fn restore_batch(&mut self, place: Place<'_>, mut batch: Batch, now: i64) -> Option<()> {
        let (parent, _) = split_lite(place.topic)?;
        let group = self.groups.get(place.group).filter(|group| *group.parent == *parent)?.name.clone();
        let position = self.offsets.positions(&group, place.topic)?.get(QUEUE_ID)?;
        batch.ack_before(position.committed);
        if batch.resume_offset() > position.committed {
            return None;
        }
        let name = self.add_cursor(place.topic, &group);
        let cursor = self.cursor(&name, &group)?;
        // Clients are unknown until they subscribe again, so a repeated attempt waits for the invisible time.
        cursor.delivery = Some(Box::new(Delivery {
            epoch: position.epoch,
            client: Name::default(),
            attempt: None,
            end: batch.end(),
            _memory: LITE_SUBSCRIPTIONS.reserve(batch.bytes()),
            batch,
        }));
        (cursor.is_journaled, cursor.was_used) = (true, true);
        self.deliveries += 1;
        self.refresh(&name, &group, now);
        Some(())
    }
}
