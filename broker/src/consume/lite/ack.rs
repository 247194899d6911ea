//! Acknowledgements, and changes of the invisible time.

use store::lmq::QUEUE_ID;

use super::LiteTopics;
use super::state::State;
use super::subscriptions::queue_name;
use crate::base::message::refusal::Refusal;
use crate::base::queue_search::was_stored_by;
use crate::consume::pop::order::{Acked, Place};
use crate::consume::pop::{AckError, Redelivery};
use crate::metadata::tables::offsets::Position;
use crate::produce::send::Durable;

/// Identifies one delivery of a message of a lite topic.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LiteHandle<'a> {
    pub(crate) group: &'a str,
    pub(crate) parent: &'a str,
    pub(crate) lite_topic: &'a str,
    /// The offset in the lite topic.
    pub(crate) offset: i64,
    /// Milliseconds since the epoch.
    pub(crate) pop_time: i64,
}

impl LiteTopics {
    /// Acknowledges a message. A repeated or outdated acknowledgement has no effect. The caller has authorized it.
    /// Returns what the response waits for.
    pub(crate) fn acknowledge(&self, handle: LiteHandle<'_>) -> Result<Option<Durable>, AckError> {
        let LiteHandle { group, offset, pop_time, .. } = handle;
        let acked = self.with_unconsumed(handle, |state, name, position, _| {
            let (since, queue) = (state.since, state.queue(name));
            let Some(cursor) = state.cursor(name, group) else { return Ok(()) };
            let was_stored = || queue.is_some_and(|queue| was_stored_by(&self.store, &queue, offset, pop_time));
            let next = match &mut cursor.delivery {
                Some(delivery) => match delivery.batch.ack(offset, pop_time) {
                    Acked::Commit(next) => next,
                    Acked::Illegal => return Err(AckError::NotInBatch(offset)),
                    Acked::Outdated | Acked::Unknown => return Ok(()),
                },
                // A restart has lost the batch. The group goes on message by message.
                None if !cursor.was_used && pop_time <= since && offset == position.committed && was_stored() => {
                    offset + 1
                }
                None => return Ok(()),
            };
            state.commit(name, group, position, next);
            Ok(())
        })?;
        acked.transpose()?;
        Ok(self.popper.journal().commit()?)
    }

    /// Hides a message for `invisible_time` (ms) from now on, and ends its renewal. A suspension hides the whole batch.
    /// Returns the time at which it is visible again, or `None` if it is consumed, and what the response waits for.
    /// The caller has authorized the request.
    pub(crate) fn change_visibility(
        &self,
        handle: LiteHandle<'_>,
        invisible_time: i64,
        redelivery: Redelivery,
    ) -> Result<(Option<i64>, Option<Durable>), AckError> {
        let visible_at = self.with_unconsumed(handle, |state, name, position, now| {
            let visible_at = now.saturating_add(invisible_time);
            let delivery = state.cursor(name, handle.group).and_then(|cursor| cursor.delivery.as_mut());
            if let Some(delivery) = delivery {
                let offsets = match redelivery {
                    Redelivery::Retry => handle.offset..handle.offset + 1,
                    Redelivery::Suspended => position.committed..delivery.end,
                };
                for offset in offsets {
                    if delivery.batch.change(offset, handle.pop_time, visible_at) && redelivery == Redelivery::Suspended
                    {
                        delivery.batch.suspend(offset, handle.pop_time);
                    }
                }
            }
            visible_at
        })?;
        Ok((visible_at, self.popper.journal().commit()?))
    }

    /// Runs `change` with the queue's name, the group's position and the time, unless the message is consumed or gone.
    fn with_unconsumed<T>(
        &self,
        handle: LiteHandle<'_>,
        change: impl FnOnce(&mut State, &str, Position, i64) -> T,
    ) -> Result<Option<T>, AckError> {
        let parent = Place { topic: handle.parent, group: handle.group, queue_id: QUEUE_ID };
        let is_deleted = || self.popper.is_deleted_since(parent, handle.pop_time);
        let binding = match self.binding_to(handle.parent, handle.group) {
            Err(_) if is_deleted() => return Ok(None),
            binding => binding?,
        };
        self.check_serving()?;
        let name = queue_name(handle.parent, handle.lite_topic)?;
        self.store.check_restored(&name, QUEUE_ID).map_err(Refusal::from)?;
        self.update(|state, now| {
            state.bind(&binding, now);
            let end = state.queue(&name).map_or(0, |queue| queue.max_offset());
            if handle.offset > end {
                // A lite topic that has expired leaves no trace.
                return if end == 0 || is_deleted() { Ok(None) } else { Err(AckError::Expired) };
            }
            let position = state.offsets.position(handle.group, &name, QUEUE_ID);
            let position = position.filter(|position| (position.committed..end).contains(&handle.offset));
            let result = position.map(|position| change(state, &name, position, now));
            state.cursor(&name, handle.group).into_iter().for_each(|cursor| cursor.is_changed = result.is_some());
            state.refresh(&name, handle.group, now);
            Ok(result)
        })
    }
}
