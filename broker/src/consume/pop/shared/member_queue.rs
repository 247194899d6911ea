//! What one member holds of a shared queue, and what its pulls and commits prove.
//!
//! A client keeps the messages of a queue in a cache, and commits the lowest offset in it. Its commit only grows. So a commit
//! acknowledges a message if it is above that message, and above the offset of the pull that has brought it. That holds only *if
//! the message has been in the cache*. These rules make sure of that:
//!
//! | the event | the consequence |
//! | --- | --- |
//! | A pull asks for an offset before the end of a response. | That response was lost, or the cache was dropped. Its messages return. |
//! | A pull or its commit is beyond what the responses explain. | All messages return. |
//! | A pull arrives while an earlier one waits. | The earlier one gets no messages, because it belongs to a dropped cache. |
//! | The commit has not moved for the consume timeout. | All messages return, and the client must drop its cache. |
//! | The commit stays in messages from before this state. | The same applies after [`OLD_MESSAGES_TIMEOUT`]. |
//!
//! The locks are taken in this order: the queue, the [`MemberQueue`], and the member's [`ActivityCell`].

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use smallvec::SmallVec;

use super::activity::{ActivityCell, SuspectSlot};
use super::failure::Failure;
use super::returned::{DeliveryHistory, MESSAGE_BYTES, MessageRef};
use super::timing::{MAX_SILENCE, MIN_HANG_TIME, OLD_MESSAGES_TIMEOUT, RESTART_TIME};
use crate::base::limits::{LimitExceeded, Priority, Reservation};
use crate::consume::pop::renewal::Renewal;
use crate::consume::pop::{GroupQueue, MEMORY, Popper, QueueState};

/// A member never holds more messages behind a hanging one. Java's client stops its pulls at a span of 2,000.
const MAX_MESSAGES_BEHIND_HANG: usize = 2048;
/// The memory of a [`MemberQueue`] without messages, with the entry that leads to it.
const FIXED_BYTES: usize = size_of::<MemberQueue>() + 256;

pub(super) struct MemberQueue {
    pub(super) queue: Arc<GroupQueue>,
    pub(super) state: Mutex<MemberState>,
    pub(super) activity: Arc<ActivityCell>,
}

pub(super) struct MemberState {
    /// The lease of the queue when the member got its messages.
    pub(super) lease: Option<Arc<Renewal>>,
    /// The unacknowledged messages, in the order of their delivery.
    pub(super) held: Vec<HeldMessage>,
    /// The number of the latest pull.
    pub(super) pull_number: u64,
    /// The highest offset that the client can have learned. It is `None` before the first pull.
    cursor: Option<i64>,
    /// The client had messages before this offset at its first pull, and has not committed them since that time.
    old_messages: Option<(i64, Instant)>,
    last_request: Instant,
    /// The member has held its first message since this time.
    pub(super) last_progress: Instant,
    /// The member has committed its latest acknowledged message this long after the delivery.
    pub(super) commit_delay: Duration,
    /// The first message was found to be overtaken at this time.
    overtaken_at: Option<Instant>,
    /// The client has reported that so many of the held messages have left its cache.
    finished: usize,
    /// The member may hold so many unfinished messages above its limit, because it has just finished others.
    extra_room: usize,
    /// The member had been stalled since this time when its messages timed out, and it has not recovered.
    stalled_since: Option<Instant>,
    /// The client was told to restart the queue at this time, and has not pulled since.
    restarted_at: Option<Instant>,
    pub(super) status: Status,
    memory: Reservation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Active,
    /// The next response must make the client drop its cache, and query its offset again.
    MustRestart,
    /// The member has left, or the queue is no longer shared.
    Closed,
}

/// A message that a member holds.
pub(super) struct HeldMessage {
    pub(super) message: MessageRef,
    pub(super) history: DeliveryHistory,
    /// The offset of the pull that has brought it.
    pub(super) pulled_at: i64,
    /// The offset at which the client pulls after that response.
    pub(super) next: i64,
    pub(super) delivered_at: Instant,
    pub(super) suspect_slot: Option<SuspectSlot>,
}

/// The messages that a member holds of one queue.
pub(crate) struct Holding {
    pub(crate) topic: String,
    pub(crate) messages: usize,
    /// The member has acknowledged none of them for this time.
    pub(crate) stalled_for: Duration,
}

/// Says what a member does with a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Usage {
    InUse,
    /// The client has given the queue up for a restart, and takes it again when it rebalances.
    AwaitsRebalance,
    Abandoned,
}

/// Says why a member gives up its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReturnCause {
    /// Its connection has closed although it has not unregistered.
    Crash,
    Other,
}

impl HeldMessage {
    /// Whether the message was below the client's offset, so that consuming it does not move the commit. The client commits its
    /// offset after an empty response instead.
    fn is_below_pull(&self) -> bool {
        self.message.offset < self.pulled_at
    }
}

impl MemberQueue {
    pub(super) fn new(queue: Arc<GroupQueue>, activity: Arc<ActivityCell>) -> Result<MemberQueue, LimitExceeded> {
        let now = Instant::now();
        let state = MemberState {
            lease: None,
            held: Vec::new(),
            pull_number: 0,
            cursor: None,
            old_messages: None,
            last_request: now,
            last_progress: now,
            commit_delay: Duration::MAX,
            overtaken_at: None,
            finished: 0,
            extra_room: 0,
            stalled_since: None,
            restarted_at: None,
            status: Status::Active,
            memory: MEMORY.try_reserve(FIXED_BYTES, Priority::Normal)?,
        };
        Ok(MemberQueue { queue, state: Mutex::new(state), activity })
    }

    /// Applies a commit that has arrived without a pull.
    pub(super) fn commit(&self, popper: &Popper, offset: i64) {
        self.change(popper, |locked| {
            locked.member.last_request = Instant::now();
            if Some(offset) <= locked.member.cursor {
                locked.acknowledge_below(offset);
            }
        });
    }

    /// Returns the messages whose time is over at `now`.
    pub(super) fn expire(&self, popper: &Popper, consume_timeout: Duration, now: Instant) -> Usage {
        self.change(popper, |locked| {
            let has_passed = |since: Instant, time: Duration| now.saturating_duration_since(since) >= time;
            if has_passed(locked.member.last_request, MAX_SILENCE) || self.queue.queue.is_deleted() {
                locked.end(Status::Closed);
                return Usage::Abandoned;
            }
            if locked.member.old_messages.is_some_and(|(_, since)| has_passed(since, OLD_MESSAGES_TIMEOUT)) {
                locked.end(Status::MustRestart);
            } else if locked.timeout_start(now).is_some_and(|since| has_passed(since, consume_timeout)) {
                locked.time_out();
            }
            match locked.member.restarted_at.take_if(|since| has_passed(*since, RESTART_TIME)) {
                Some(_) => Usage::AwaitsRebalance,
                None => Usage::InUse,
            }
        })
    }

    /// Returns when the member got the oldest message that it holds.
    pub(super) fn oldest_delivery(&self) -> Option<Instant> {
        self.state.lock().held.first().map(|held| held.delivered_at)
    }

    /// Returns what the member holds, unless that is nothing.
    pub(super) fn holding(&self, popper: &Popper) -> Option<Holding> {
        self.change(popper, |locked| {
            let messages = Some(locked.member.held.len()).filter(|messages| *messages > 0)?;
            let topic = self.queue.queue.topic().to_owned();
            let stalled_since = locked.member.stalled_since.unwrap_or(locked.member.last_progress);
            Some(Holding { topic, messages, stalled_for: stalled_since.elapsed() })
        })
    }

    /// Returns when the member got the newest suspect that it holds.
    pub(super) fn newest_suspect(&self) -> Option<Instant> {
        self.state.lock().held.iter().rfind(|held| held.suspect_slot.is_some()).map(|held| held.delivered_at)
    }

    /// Returns all messages to the group. No later pull gets any. `newest_suspect` covers all queues of the member.
    pub(super) fn close(&self, popper: &Popper, cause: ReturnCause, newest_suspect: Option<Instant>) {
        self.change(popper, |locked| {
            if cause == ReturnCause::Crash {
                locked.count_crash(newest_suspect);
            }
            locked.end(Status::Closed);
        });
    }

    pub(super) fn change<T>(&self, popper: &Popper, change: impl FnOnce(&mut Locked<'_>) -> T) -> T {
        self.change_in(popper, &mut self.queue.lock(), change)
    }

    /// As [`MemberQueue::change`], for a caller that has locked the queue.
    pub(super) fn change_in<T>(
        &self,
        popper: &Popper,
        state: &mut QueueState,
        change: impl FnOnce(&mut Locked<'_>) -> T,
    ) -> T {
        let mut member = self.state.lock();
        if member.lease.take_if(|lease| state.sharing.under(lease).is_none()).is_some() {
            // The queue was reset or is no longer shared, so the revival decides about these messages.
            member.held.clear();
            let status = if member.status == Status::Closed { Status::Closed } else { Status::MustRestart };
            member.forget_client(status);
        }
        change(&mut Locked { popper, owner: self, state, member: &mut member })
    }
}

/// A pull can get messages while its member is being removed, and nothing else would return those.
impl Drop for MemberQueue {
    fn drop(&mut self) {
        let member = self.state.get_mut();
        if let Some(lease) = member.lease.as_ref().filter(|_| !member.held.is_empty())
            && let Some(returned) = self.queue.lock().sharing.under(lease)
        {
            returned.add(member.held.iter().map(|held| (held.message, held.history)));
        }
    }
}

impl MemberState {
    /// Records the messages of a response.
    pub(super) fn add(&mut self, messages: impl IntoIterator<Item = HeldMessage>) {
        if self.held.is_empty() {
            self.note_progress(Instant::now());
        }
        let capacity = self.held.capacity();
        self.held.extend(messages);
        self.cursor = self.held.last().map(|held| held.next);
        if self.held.capacity() != capacity {
            self.memory.resize(FIXED_BYTES + self.held.capacity() * MESSAGE_BYTES);
        }
    }

    /// Whether the client's cache may have messages that the broker does not know. Their offsets may be in use again.
    pub(super) fn has_old_messages(&self) -> bool {
        self.old_messages.is_some()
    }

    /// Whether the member's commit is needed soon. Only a response makes its client send the next pull.
    pub(super) fn awaits_commit(&self) -> bool {
        self.held.iter().any(|held| held.is_below_pull() || held.suspect_slot.is_some())
    }

    /// Notes that a response tells the client to restart the queue.
    pub(super) fn note_restart(&mut self) {
        self.status = Status::Active;
        self.restarted_at = Some(Instant::now());
    }

    /// Notes the size that the client's cache had after `asked_at`.
    pub(super) fn note_cache_size(&mut self, size: usize, asked_at: Instant) {
        if self.last_progress < asked_at {
            let finished = self.held.partition_point(|held| held.delivered_at < asked_at).saturating_sub(size);
            // A fast listener doubles its rate with each report, and a slow one gets few messages that others could take.
            self.extra_room = 2 * finished.saturating_sub(self.finished);
            self.finished = finished;
        }
    }

    fn note_progress(&mut self, now: Instant) {
        (self.last_progress, self.overtaken_at, self.finished, self.extra_room) = (now, None, 0, 0);
    }

    fn forget_client(&mut self, status: Status) {
        (self.cursor, self.old_messages, self.status) = (None, None, status);
    }
}

/// A [`MemberQueue`] under both locks.
pub(super) struct Locked<'a> {
    popper: &'a Popper,
    owner: &'a MemberQueue,
    pub(super) state: &'a mut QueueState,
    pub(super) member: &'a mut MemberState,
}

impl Locked<'_> {
    /// Applies the offset and the commit of a new pull.
    pub(super) fn begin_pull(&mut self, offset: i64, commit: Option<i64>) {
        let now = Instant::now();
        self.member.pull_number += 1;
        (self.member.last_request, self.member.restarted_at) = (now, None);
        if self.member.status != Status::Active {
            return;
        }
        let previous_cursor = self.member.cursor.replace(offset);
        if previous_cursor.is_none() && commit.is_some_and(|commit| commit < offset) {
            self.member.old_messages = Some((offset, now));
        }
        if previous_cursor.is_some() && self.member.held.is_empty() {
            self.member.stalled_since = None;
        }
        if Some(offset) > previous_cursor || commit > Some(offset) {
            return self.return_from(0);
        }
        let arrived = self.member.held.partition_point(|held| held.next <= offset);
        self.return_from(arrived);
        if let Some(commit) = commit {
            self.acknowledge_below(commit);
        }
    }

    /// Returns how many more messages the member may get.
    ///
    /// The messages behind a hanging one stay unacknowledged. If no other member waits for the queue, those that the listener has
    /// begun or finished do not count. Otherwise the queue would stop, although the member has free threads.
    pub(super) fn room(&self, limit: usize, has_waiting_members: impl FnOnce() -> bool) -> usize {
        if self.owner.activity.is_isolated() {
            return 0;
        }
        let MemberState { held, finished, extra_room, overtaken_at, last_progress, .. } = &*self.member;
        let max_room = MAX_MESSAGES_BEHIND_HANG.saturating_sub(held.len());
        if held.len() < limit || max_room == 0 || last_progress.elapsed() < MIN_HANG_TIME || has_waiting_members() {
            return limit.saturating_sub(held.len());
        }
        let mut activity = self.owner.activity.lock();
        let newest_acked = overtaken_at.and(activity.newest_acked);
        let begun = held.partition_point(|held| Some(held.delivered_at) < newest_acked);
        let room = (limit + extra_room + begun.max(*finished)).saturating_sub(held.len()).min(limit).min(max_room);
        if room == 0 {
            activity.blocked_since = activity.blocked_since.max(held.last().map(|held| held.delivered_at));
        }
        room
    }

    /// Returns all messages, and forgets what the client knows.
    pub(super) fn end(&mut self, status: Status) {
        self.return_from(0);
        self.member.forget_client(status);
    }

    /// Returns since when the consume timeout runs. It does not run while the first message may wait behind others that succeed.
    fn timeout_start(&mut self, now: Instant) -> Option<Instant> {
        let activity = self.owner.activity.lock();
        if activity.has_overtaken(self.member.held.first()?.delivered_at) {
            return Some(*self.member.overtaken_at.get_or_insert(now));
        }
        Some(self.member.last_progress.max(activity.last_ack))
    }

    /// Returns all messages. The first one has failed, unless the listener may never have seen it.
    fn time_out(&mut self) {
        let was_stuck = std::mem::replace(&mut self.owner.activity.lock().is_stuck, true);
        self.member.stalled_since.get_or_insert(self.member.last_progress);
        let failure = match self.member.overtaken_at {
            // Any of the messages may block the commit.
            _ if self.member.held.iter().any(HeldMessage::is_below_pull) => None,
            Some(_) => Some(Failure::Timeout),
            None if was_stuck => None,
            None => Some(Failure::ProbableTimeout),
        };
        if let Some((failure, lease)) = failure.zip(self.member.lease.as_ref()) {
            self.popper.fail(&self.owner.queue, lease, self.member.held.remove(0).message, failure);
        }
        self.end(Status::MustRestart);
    }

    fn acknowledge_below(&mut self, commit: i64) {
        self.member.old_messages.take_if(|(end, _)| *end <= commit);
        let count = self.member.held.partition_point(|held| held.message.offset.max(held.pulled_at) < commit);
        let Some(newest) = self.member.held[..count].last().map(|held| held.delivered_at) else { return };
        let messages: SmallVec<MessageRef, 32> = self.member.held[..count].iter().map(|held| held.message).collect();
        self.popper.ack_shared(&self.owner.queue, self.state, &messages);
        self.member.held.drain(..count);
        let now = Instant::now();
        self.member.note_progress(now);
        self.member.commit_delay = now.saturating_duration_since(newest);
        self.member.stalled_since = None;
        self.owner.activity.lock().note_ack(newest, now);
    }

    /// Counts the member's crash against its messages. Those that have used up their retries fail.
    fn count_crash(&mut self, newest_suspect: Option<Instant>) {
        let Some(lease) = &self.member.lease else { return };
        self.member.held.retain_mut(|held| {
            held.history.note_crash(Some(held.delivered_at) < newest_suspect);
            let has_failed = self.popper.has_crashed_too_often(&self.owner.queue.group, held.history);
            if has_failed {
                self.popper.fail(&self.owner.queue, lease, held.message, Failure::Crashes);
            }
            !has_failed
        });
    }

    /// Returns the messages from an index on.
    fn return_from(&mut self, first: usize) {
        let Some(lease) = self.member.lease.as_ref().filter(|_| first < self.member.held.len()) else { return };
        let Some(returned) = self.state.sharing.under(lease) else { return };
        self.member.finished = self.member.finished.min(first);
        returned.add(self.member.held.drain(first..).map(|held| (held.message, held.history)));
    }
}
