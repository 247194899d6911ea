//! Chooses the messages of one shared pull: returned ones first, and then those at the group's position.
//!
//! A member's offset never passes the position. A returned message below that offset is delivered all the same, but its
//! acknowledgement needs a commit above the pull's offset. So such a response moves the member on by at least one offset. If the
//! member is at the end of an idle queue, that is not possible, and it restarts the queue at the returned message instead.

use std::time::Instant;

use program::off_worker;
use store::{Queue, ReadError, RecordSlice};

use super::Claim;
use super::activity::SuspectSlot;
use super::audience::MessageDemand;
use super::member_queue::{HeldMessage, Locked, Status};
use super::returned::{DeliveryHistory, MessageRef, ReturnedMessages};
use super::timing::{MAX_BLOCK_TIME, MAX_BLOCK_TIME_WHILE_BUSY, MAX_RESTART_TIME};
use crate::base::message::refusal::Refusal;
use crate::consume::pop::clock::{CheckpointId, Timestamp};
use crate::consume::pop::fetch::{Scan, Source};
use crate::consume::pop::record::CheckPoint;
use crate::consume::pop::{Event, GroupQueue, MAX_RESPONSE_BYTES, QueueState};

/// A member that is further ahead of its group restarts the queue.
const MAX_MEMBER_LEAD: i64 = 256;
/// A member passes no further messages for other members while so many returned ones wait.
const MAX_WAITING_MESSAGES: usize = 4096;

/// A message for a response.
struct Chosen {
    message: MessageRef,
    history: DeliveryHistory,
    record: RecordSlice,
    suspect_slot: Option<SuspectSlot>,
}

/// The state of a member that decides which returned messages it can get.
#[derive(Clone, Copy)]
struct Reach {
    /// It can acknowledge messages below its offset.
    may_go_below: bool,
    holds_messages: bool,
}

/// The result of a look at the returned messages.
#[derive(Default)]
struct Choice {
    chosen: Vec<Chosen>,
    /// Nobody wants these messages, or they no longer exist.
    obsolete: Vec<MessageRef>,
    /// The member wants messages below its offset, and cannot get them.
    is_blocked: bool,
    /// The member must get no later message before the first returned one.
    must_wait: bool,
}

impl Scan<'_> {
    /// Adds the messages of a shared pull to the result. It returns the offset from which messages are left for other pulls.
    pub(in crate::consume::pop) fn take_shared(
        &mut self,
        source: Source<'_>,
        state: &mut QueueState,
        claim: &Claim,
    ) -> Result<i64, Refusal> {
        claim.member.change_in(self.popper, state, |locked| {
            let is_current = locked.member.pull_number == claim.pull_number && locked.member.status == Status::Active;
            if !is_current || claim.member.activity.is_isolated() {
                self.popped.must_repeat = true;
                return Ok(());
            }
            self.serve(source, locked, claim)
        })?;
        Ok(position(source))
    }

    fn serve(&mut self, source: Source<'_>, locked: &mut Locked<'_>, claim: &Claim) -> Result<(), Refusal> {
        self.reread_for_late_member(source, locked.state, claim);
        let GroupQueue { group, queue, .. } = &**source.queue;
        let end = queue.max_offset();
        if claim.offset > end && position(source) > end {
            // An ordinary member has committed that offset. Its pull would have corrected it in the same way.
            self.popper.tables.offsets.set(group, queue.topic(), queue.id(), end);
        }
        if claim.offset > end || claim.offset > position(source) + MAX_MEMBER_LEAD {
            self.restart(locked);
            return Ok(());
        }
        // The member may be ahead after a power loss, or from its time with ordinary queues.
        self.pass_until(source, locked.state, claim.offset)?;
        if position(source) < claim.offset || self.max_messages == 0 {
            return Ok(());
        }
        let mut choice = Choice::default();
        if returned(locked.state).is_some_and(|returned| !returned.messages.is_empty()) {
            choice = self.take_returned(source, locked, claim);
        }
        if choice.chosen.is_empty() && !choice.must_wait {
            choice.chosen = self.take_new(source, locked.state, claim)?;
        }
        if !choice.chosen.is_empty() {
            self.deliver(source, locked, claim, choice.chosen);
        } else if choice.is_blocked
            && !locked.member.has_old_messages()
            && let Some(returned) = returned(locked.state)
        {
            let now = Instant::now();
            let max_wait = if locked.member.held.is_empty() { MAX_BLOCK_TIME } else { MAX_BLOCK_TIME_WHILE_BUSY };
            if now >= *returned.blocked_since.get_or_insert(now) + max_wait {
                returned.blocked_since = Some(now + MAX_RESTART_TIME);
                self.restart(locked);
            }
        }
        Ok(())
    }

    fn restart(&mut self, locked: &mut Locked<'_>) {
        locked.end(Status::MustRestart);
        self.popped.must_repeat = true;
    }

    /// After a restart or a failover, the first members may pass messages that only a later one wants. So the position moves back
    /// when that member's filter becomes known.
    fn reread_for_late_member(&self, source: Source<'_>, state: &mut QueueState, claim: &Claim) {
        let Some(returned) = returned(state).filter(|_| claim.may_lack_members && !source.kind.is_retry()) else {
            return;
        };
        let variety = claim.audience.variety();
        if returned.first_read.is_none() && claim.audience.wants_all() {
            return;
        }
        let (start, known_variety) = returned.first_read.get_or_insert((position(source), variety));
        if variety > *known_variety {
            *known_variety = variety;
            let queue = &source.queue.queue;
            self.popper.tables.offsets.set(&source.queue.group, queue.topic(), queue.id(), *start);
        }
    }

    /// Turns the messages from the position up to an offset into returned ones.
    fn pass_until(&mut self, source: Source<'_>, state: &mut QueueState, end: i64) -> Result<(), Refusal> {
        let mut previous = None;
        // The position stands still while a message is being downloaded.
        while position(source) < end && previous.replace(position(source)) != Some(position(source)) {
            let count = usize::try_from(end - position(source)).unwrap_or(0);
            let read = self.read_at_position(source, state, count)?;
            if let Some(returned) = returned(state) {
                returned.add(read.into_iter().map(|it| (it.message, it.history)));
            }
        }
        Ok(())
    }

    /// Moves the position past some messages, and records them in a checkpoint.
    fn read_at_position(
        &mut self,
        source: Source<'_>,
        state: &mut QueueState,
        count: usize,
    ) -> Result<Vec<Chosen>, Refusal> {
        let Some(position) = source.positions.get(source.queue.queue.id()) else { return Ok(Vec::new()) };
        let max_messages = std::mem::replace(&mut self.max_messages, count.min(CheckPoint::MOST));
        let taken = self.take(source, state, position);
        self.max_messages = max_messages;
        taken?;
        let Some(batch) = self.popped.batches.pop() else { return Ok(Vec::new()) };
        self.popped.bytes = 0;
        let checkpoint = CheckpointId { start: batch.start, pop_time: Timestamp(self.popped.pop_time) };
        let revive_queue = self.popped.revive_queue;
        let chosen = |(offset, record)| Chosen {
            message: MessageRef { offset, checkpoint, revive_queue },
            history: DeliveryHistory::default(),
            record,
            suspect_slot: None,
        };
        Ok(batch.messages.into_iter().map(chosen).collect())
    }

    /// Takes messages at the position. Those that only other members want become returned ones.
    fn take_new(&mut self, source: Source<'_>, state: &mut QueueState, claim: &Claim) -> Result<Vec<Chosen>, Refusal> {
        if claim.audience.variety() == 1 {
            return self.read_at_position(source, state, self.max_messages);
        }
        if returned(state).is_none_or(|returned| returned.messages.len() >= MAX_WAITING_MESSAGES) {
            return Ok(Vec::new());
        }
        let (mut own, mut for_others, mut unwanted) = (Vec::new(), Vec::new(), Vec::new());
        let read = self.read_at_position(source, state, self.max_messages)?;
        off_worker(|| {
            for chosen in read {
                match claim.audience.demand(&chosen.record) {
                    MessageDemand::ThisMember => own.push(chosen),
                    MessageDemand::OtherMembers => for_others.push(chosen.message),
                    MessageDemand::Nobody => unwanted.push(chosen.message),
                }
            }
        });
        self.popped.must_repeat |= !for_others.is_empty() || !unwanted.is_empty();
        if !for_others.is_empty() {
            let queue_id = source.queue.queue.id();
            let waiting = self.fetch.subscription.waiting_for(queue_id);
            self.popped.left.extend(std::iter::repeat_n(Event::of(source.kind, queue_id), waiting));
        }
        self.popper.ack_shared(source.queue, state, &unwanted);
        if let Some(returned) = returned(state) {
            returned.add(for_others.into_iter().map(|message| (message, DeliveryHistory::default())));
        }
        Ok(own)
    }

    fn take_returned(&mut self, source: Source<'_>, locked: &mut Locked<'_>, claim: &Claim) -> Choice {
        let holds_suspect = claim.member.activity.lock().holds_suspect();
        // A member waits before a suspect that it cannot get yet. It would otherwise have to restart the queue for it.
        let is_candidate = |message: &MessageRef, history: &DeliveryHistory| {
            let is_postponed = history.is_suspect() && holds_suspect && message.offset < claim.offset;
            history.declined_by != Some(claim.version()) && !is_postponed
        };
        let has_candidate_below = returned(locked.state).is_some_and(|returned| {
            let mut below = returned.messages.iter().take_while(|(message, _)| message.offset < claim.offset);
            below.any(|(message, history)| is_candidate(message, history))
        });
        if has_candidate_below && !locked.member.has_old_messages() {
            // This makes room for the member's offset. If it fails, the messages at the position fail in the same way.
            _ = self.pass_until(source, locked.state, claim.offset + 1);
        }
        let reach = Reach {
            may_go_below: position(source) > claim.offset && !locked.member.has_old_messages(),
            holds_messages: !locked.member.held.is_empty(),
        };
        let Some(messages) = returned(locked.state) else { return Choice::default() };
        let candidates = messages.messages.iter_mut().filter(|(message, history)| is_candidate(message, history));
        let mut candidates = candidates.peekable();
        if candidates.peek().is_none() {
            return Choice::default();
        }
        let choice = off_worker(|| self.choose(&source.queue.queue, candidates, claim, reach));
        if !choice.chosen.is_empty() {
            messages.blocked_since = None;
            messages.remove(choice.chosen.iter().map(|chosen| chosen.message));
        }
        messages.remove(choice.obsolete.iter().copied());
        self.popper.ack_shared(source.queue, locked.state, &choice.obsolete);
        choice
    }

    /// Reads the returned messages in the order of their offsets, until the response is full.
    fn choose<'m>(
        &mut self,
        queue: &Queue,
        candidates: impl Iterator<Item = (&'m MessageRef, &'m mut DeliveryHistory)>,
        claim: &Claim,
        Reach { may_go_below, holds_messages }: Reach,
    ) -> Choice {
        let (mut choice, mut bytes) = (Choice::default(), 0);
        for (&message, history) in candidates {
            let is_out_of_reach = message.offset < claim.offset && !may_go_below;
            if is_out_of_reach && choice.is_blocked {
                continue;
            }
            let record = match self.popper.store.queue_record(queue, message.offset) {
                Ok(record) => record,
                Err(ReadError::Unavailable(missing)) if missing.is_remote() => {
                    self.popped.download.get_or_insert(missing);
                    choice.must_wait = true;
                    break;
                }
                Err(ReadError::Unavailable(_)) => continue,
                Err(error) => {
                    self.note_unreadable(queue, message.offset, &error);
                    choice.obsolete.push(message);
                    continue;
                }
            };
            let mut suspect_slot = None;
            match claim.audience.demand(&record) {
                MessageDemand::Nobody if !claim.may_lack_members => choice.obsolete.push(message),
                MessageDemand::Nobody | MessageDemand::OtherMembers => history.declined_by = Some(claim.version()),
                MessageDemand::ThisMember if is_out_of_reach => choice.is_blocked = true,
                MessageDemand::ThisMember => {
                    bytes += record.len();
                    if !choice.chosen.is_empty() && (history.is_suspect() || bytes > MAX_RESPONSE_BYTES) {
                        break;
                    }
                    if history.is_suspect() {
                        suspect_slot = claim.member.activity.admit_suspect(*history, holds_messages);
                        if suspect_slot.is_none() {
                            return Choice { must_wait: true, ..choice };
                        }
                    }
                    choice.chosen.push(Chosen { message, history: *history, record, suspect_slot });
                    if history.is_suspect() || choice.chosen.len() >= self.max_messages {
                        break;
                    }
                }
            }
        }
        choice
    }

    fn note_unreadable(&self, queue: &Queue, offset: i64, error: &ReadError) {
        let (topic, group) = (queue.topic(), self.fetch.subscription.group());
        match error {
            ReadError::Compacted => {}
            ReadError::Expired if offset < queue.purged_offset() => {}
            ReadError::Expired => self.popper.tables.stats.expired.add(topic, group, 1),
            _ => tracing::warn!(%group, topic, queue = queue.id(), offset, %error, "a returned message is skipped"),
        }
    }

    fn deliver(&mut self, source: Source<'_>, locked: &mut Locked<'_>, claim: &Claim, chosen: Vec<Chosen>) {
        let next = claim.next_offset(chosen.last().map(|last| last.message.offset));
        let (delivered_at, mut records) = (Instant::now(), Vec::with_capacity(chosen.len()));
        locked.member.add(chosen.into_iter().map(|Chosen { message, history, record, suspect_slot }| {
            records.push((message.offset, record));
            HeldMessage { message, history, pulled_at: claim.offset, next, delivered_at, suspect_slot }
        }));
        let queue_id = source.queue.queue.id();
        self.popped.add(source.kind, queue_id, claim.offset, records);
        if returned(locked.state).is_some_and(|returned| !returned.messages.is_empty()) {
            self.popped.left.push(Event::of(source.kind, queue_id));
        }
    }
}

fn returned(state: &mut QueueState) -> Option<&mut ReturnedMessages> {
    state.sharing.returned.as_deref_mut()
}

/// Returns the offset of the group's next new message.
fn position(source: Source<'_>) -> i64 {
    let queue = &source.queue.queue;
    source.positions.get(queue.id()).map_or(0, |position| position.next_pop).max(queue.reported_min_offset())
}
