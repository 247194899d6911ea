//! What one member holds of a shared queue, and what its pulls and commits prove.
//!
//! A client keeps the messages of a queue in a cache, and commits the lowest offset in it. So a commit acknowledges the
//! member's messages below it, *if they have all been in that cache*. These rules make sure of that:
//!
//! | the event | the consequence |
//! | --- | --- |
//! | A pull asks for an offset before the end of a response. | That response was lost, or the cache was dropped. Its messages return. |
//! | A pull or its commit is beyond what the responses explain. | All messages return. |
//! | A pull arrives while an earlier one waits. | The earlier one gets no messages, because it belongs to a dropped cache. |
//! | The commit has not moved for the group's `consumeTimeoutMinute`. | All messages return, and the client must drop its cache. |
//! | The commit stays in messages from before this state. | The same applies after [`OLD_MESSAGES_TIMEOUT`]. |
//!
//! The queue's own table has the offsets. The lock of a [`MemberQueue`] is taken after that of its queue.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use smallvec::SmallVec;

use crate::base::limits::{LimitExceeded, Priority, Reservation};
use crate::base::message::refusal::Refusal;
use crate::consume::pop::clock::CheckpointId;
use crate::consume::pop::renewal::Renewal;
use crate::consume::pop::{GroupQueue, Handle, MEMORY, Popper, QueueState, TopicKind};

/// A client commits every five seconds. After this time without a request, it is frozen or has dropped the queue.
const MAX_SILENCE: Duration = Duration::from_secs(60);
/// A client gets this time for the messages that it had before its first shared pull. They block all later commits.
const OLD_MESSAGES_TIMEOUT: Duration = Duration::from_secs(30);

/// See the module documentation.
pub(crate) struct MemberQueue {
    pub(super) queue: Arc<GroupQueue>,
    pub(super) state: Mutex<MemberState>,
    _memory: Reservation,
}

pub(super) struct MemberState {
    /// The responses with unacknowledged messages, in the order of their offsets.
    responses: VecDeque<Response>,
    /// The number of the latest pull.
    pub(super) pull_number: u64,
    /// The highest offset that the client can have learned. It is `None` before the first pull.
    cursor: Option<i64>,
    /// The client had messages before this offset at its first pull, and has not committed them since that time.
    old_messages: Option<(i64, Instant)>,
    last_request: Instant,
    /// The member has held its lowest message since this time.
    pub(super) last_progress: Instant,
    pub(super) status: Status,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Active,
    /// The client's cache has a message that has returned, so the next pull must make it drop the cache.
    MustRestart,
    /// The member has left, or the queue is no longer shared.
    Closed,
}

/// One response with messages.
pub(in crate::consume::pop) struct Response {
    pub(in crate::consume::pop) id: CheckpointId,
    pub(in crate::consume::pop) revive_queue: i32,
    /// The offset at which the client pulls next.
    pub(in crate::consume::pop) next: i64,
    pub(in crate::consume::pop) renewal: Arc<Renewal>,
}

/// The messages that a member holds of one queue.
pub(crate) struct Holding {
    pub(crate) topic: String,
    pub(crate) messages: usize,
    /// The member has acknowledged none of them for this time.
    pub(crate) stalled_for: Duration,
}

/// Whether a member still uses a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    InUse,
    Abandoned,
}

impl MemberQueue {
    pub(super) fn new(queue: Arc<GroupQueue>) -> Result<MemberQueue, LimitExceeded> {
        let now = Instant::now();
        let state = MemberState {
            responses: VecDeque::new(),
            pull_number: 0,
            cursor: None,
            old_messages: None,
            last_request: now,
            last_progress: now,
            status: Status::Active,
        };
        // The memory of a batch covers its entry in `responses`.
        let memory = MEMORY.try_reserve(size_of::<MemberQueue>() + 256, Priority::Normal)?;
        Ok(MemberQueue { queue, state: Mutex::new(state), _memory: memory })
    }

    /// Applies a commit that has arrived without a pull.
    pub(crate) fn commit(&self, popper: &Popper, offset: i64) -> Result<(), Refusal> {
        self.change(popper, |locked| {
            locked.member.last_request = Instant::now();
            if Some(offset) <= locked.member.cursor { locked.acknowledge_below(offset) } else { Ok(()) }
        })
    }

    /// Returns the messages whose time is over at `now`. `consume_timeout` is the group's.
    pub(crate) fn expire(&self, popper: &Popper, consume_timeout: Duration, now: Instant) -> Usage {
        self.change(popper, |locked| {
            let member = &*locked.member;
            let has_passed = |since: Instant, time: Duration| now.saturating_duration_since(since) >= time;
            if has_passed(member.last_request, MAX_SILENCE) || self.queue.queue.is_deleted() {
                locked.end(Status::Closed, None);
                return Usage::Abandoned;
            }
            if member.old_messages.is_some_and(|(_, since)| has_passed(since, OLD_MESSAGES_TIMEOUT)) {
                locked.end(Status::MustRestart, None);
            } else if !member.responses.is_empty() && has_passed(member.last_progress, consume_timeout) {
                let lowest = member.responses.front().and_then(|response| locked.unacked(response).first().copied());
                locked.end(Status::MustRestart, lowest);
            }
            Usage::InUse
        })
    }

    /// Returns what the member holds, unless that is nothing.
    pub(crate) fn holding(&self, popper: &Popper) -> Option<Holding> {
        self.change(popper, |locked| {
            let messages = Some(locked.held_messages()).filter(|messages| *messages > 0)?;
            let topic = self.queue.queue.topic().to_owned();
            Some(Holding { topic, messages, stalled_for: locked.member.last_progress.elapsed() })
        })
    }

    /// Returns all messages to the group. No later pull gets any.
    pub(crate) fn close(&self, popper: &Popper) {
        self.change(popper, |locked| locked.end(Status::Closed, None));
    }

    pub(super) fn change<T>(&self, popper: &Popper, change: impl FnOnce(&mut Locked<'_>) -> T) -> T {
        let mut state = self.queue.lock();
        change(&mut Locked { popper, queue: &self.queue, state: &mut state, member: &mut self.state.lock() })
    }
}

impl MemberState {
    pub(super) fn add(&mut self, response: Response) {
        if self.responses.is_empty() {
            self.last_progress = Instant::now();
        }
        self.cursor = Some(response.next);
        self.responses.push_back(response);
    }
}

/// A pull can get messages while its member is being removed, and nothing else would release those.
impl Drop for MemberState {
    fn drop(&mut self) {
        self.responses.iter().for_each(|response| response.renewal.release(None));
    }
}

/// A [`MemberQueue`] under both locks.
pub(super) struct Locked<'a> {
    popper: &'a Popper,
    queue: &'a GroupQueue,
    state: &'a mut QueueState,
    pub(super) member: &'a mut MemberState,
}

impl Locked<'_> {
    /// Applies the offset and the commit of a new pull.
    pub(super) fn begin_pull(&mut self, offset: i64, commit: Option<i64>) -> Result<(), Refusal> {
        let now = Instant::now();
        self.member.pull_number += 1;
        self.member.last_request = now;
        let previous_cursor = self.member.cursor.replace(offset);
        if previous_cursor.is_none() && commit.is_some_and(|commit| commit < offset) {
            self.member.old_messages = Some((offset, now));
        }
        if Some(offset) > previous_cursor || commit > Some(offset) {
            self.release_from(0, None);
            return Ok(());
        }
        let arrived = self.member.responses.partition_point(|response| response.next <= offset);
        self.release_from(arrived, None);
        commit.map_or(Ok(()), |commit| self.acknowledge_below(commit))
    }

    /// Returns the number of messages that the member holds.
    pub(super) fn held_messages(&self) -> usize {
        let batches = self.member.responses.iter().filter_map(|response| self.state.in_flight.get(response.id));
        batches.map(|batch| batch.unacked.len()).sum()
    }

    /// Returns all messages, and forgets what the client knows.
    pub(super) fn end(&mut self, status: Status, timed_out: Option<i64>) {
        self.release_from(0, timed_out);
        self.member.cursor = None;
        self.member.old_messages = None;
        self.member.status = status;
    }

    fn acknowledge_below(&mut self, commit: i64) -> Result<(), Refusal> {
        self.member.old_messages.take_if(|(end, _)| *end <= commit);
        while let Some(response) = self.member.responses.front().filter(|response| response.id.start < commit) {
            let unacked = self.unacked(response);
            let consumed = &unacked[..unacked.partition_point(|offset| *offset < commit)];
            if unacked.is_empty() {
                // A reset has removed the batch from the table, so only its checkpoint knows the messages.
                response.renewal.release(None);
            } else if !consumed.is_empty() {
                let handle = Handle {
                    start: response.id.start,
                    pop_time: response.id.pop_time.0,
                    invisible_time: 0,
                    revive_queue: response.revive_queue,
                    kind: TopicKind::of(self.queue.queue.topic()),
                    broker: &self.popper.parts.identity.name,
                };
                // A client does not wait for its commits, so their durability does not matter.
                self.popper.ack_locked(self.queue, self.state, &handle, consumed)?;
                self.member.last_progress = Instant::now();
            }
            if consumed.len() < unacked.len() {
                break;
            }
            self.member.responses.pop_front();
        }
        Ok(())
    }

    fn unacked(&self, response: &Response) -> SmallVec<[i64; 32]> {
        let distances = self.state.in_flight.get(response.id).into_iter().flat_map(|batch| &batch.unacked);
        distances.map(|distance| response.id.start + i64::from(*distance)).collect()
    }

    /// Returns the messages of the responses from an index on.
    fn release_from(&mut self, first: usize, timed_out: Option<i64>) {
        for response in self.member.responses.drain(first..) {
            response.renewal.release(timed_out);
        }
    }
}
