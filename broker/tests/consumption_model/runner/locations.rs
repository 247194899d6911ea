//! Compares LOCATE_MESSAGE with the model.

use remoting::body::location::{GroupState, MessageState};

use super::Runner;
use crate::model::{Message, QueueId, State};
use crate::operation::{Consumer, Group};
use crate::violation::{Checked, Invariant};

impl Runner {
    /// Locates one deferred message, and one stored message of each consumer.
    pub(super) async fn check_locations(&mut self, number: usize) -> Checked {
        let pick = |count: usize| number.checked_rem(count);
        if let Some(deferred) = pick(self.model.deferred.len()).map(|index| self.model.deferred[index]) {
            let expected = if deferred.due.is_some() { MessageState::Scheduled } else { MessageState::OpenTransaction };
            let found = self.client.locate_message(deferred.topic, deferred.message).await?.messages;
            let holds = found.iter().map(|it| it.state).eq([expected]);
            Invariant::Location.require(holds, || format!("{deferred:?} is located as {found:?}"))?;
        }
        for by in self.consumers() {
            let subscription = &self.model.subscriptions[&by];
            let queues = subscription.cursors.range(..QueueId::Retry).map(|(_, cursor)| &cursor.queue);
            let stored: Vec<_> = queues.flat_map(|queue| &queue.messages[queue.min as usize..]).collect();
            let Some(message) = pick(stored.len()).map(|index| *stored[index]) else { continue };
            let may_be_missing = !subscription.has_position();
            let (allowed, found) =
                (self.allowed_states(by, message), self.client.locate_message(by.1, message).await?.messages);
            let mut groups = found.iter().flat_map(|it| &it.groups);
            let state = groups.find(|it| it.group == format!("{:?}", by.0)).map(|it| it.state);
            let holds = found.iter().map(|it| it.state).eq([MessageState::Stored])
                && state.map_or(may_be_missing, |state| allowed.contains(&state));
            Invariant::Location.require(holds, || format!("{by:?}: {message:?} is {found:?}, not {allowed:?}"))?;
        }
        Ok(())
    }

    fn allowed_states(&self, by: Consumer, message: Message) -> Vec<GroupState> {
        let subscription = &self.model.subscriptions[&by];
        let (mut allowed, mut may_be_consumed) = (Vec::new(), true);
        for (id, cursor) in &subscription.cursors {
            for offset in (0..cursor.queue.end()).filter(|offset| cursor.queue.get(*offset) == Some(message)) {
                let (starts, leases) = (cursor.starts(), cursor.leases.iter().filter(|lease| lease.offset == offset));
                if !cursor.position.is_set() || starts.first() <= Some(&offset) {
                    // A pull or an ordered pop leaves the position before its messages.
                    allowed.extend([
                        GroupState::InFlight,
                        if *id == QueueId::Retry { GroupState::Retrying } else { GroupState::Waiting },
                    ]);
                }
                may_be_consumed &= starts.last() > Some(&offset) || by.0 == Group::Fifo;
                for lease in leases.filter(|lease| lease.state != State::Acked) {
                    allowed.push(GroupState::InFlight);
                    may_be_consumed &= lease.state != State::Open || lease.counted != Some(true);
                }
            }
        }
        if subscription.pull_retries.iter().any(|(_, retry)| *retry == message) {
            allowed.push(GroupState::Retrying);
            return allowed;
        }
        allowed.extend(may_be_consumed.then_some(GroupState::Consumed));
        allowed
            .extend(subscription.filter.is_none_or(|it| !it.matches(message.color)).then_some(GroupState::FilteredOut));
        allowed
    }
}
