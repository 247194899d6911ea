//! Serves a pull from a shared queue as a pop of that queue, and a commit as an acknowledgement.
//!
//! | | |
//! | --- | --- |
//! | `groups`, `pull` | know the members, their connections and their frames; the other modules know none of these |
//! | `scan`, `audience` | choose the messages of a pull, so that no member's filter skips what another one wants |
//! | `member`, `member_queue`, `activity` | decide what the requests of a member prove |
//! | `returned`, `failure` | keep the messages that a member has given up |
//! | `reset` | drops those messages, and the held ones, for an operator |
//! | `lease`, `revival`, `retry_handover` | recover those messages after a restart, and hand them over to ordinary queues |
//! | `timing` | has the time constants |
//!
//! The feature is a part of `pop`, because scans, flushes and the revival call it, and it calls them.
//!
//! A message is in a checkpoint before the group's position passes it, and no member's offset passes the position. So all
//! messages below a member's offset are acknowledged or in a checkpoint. On a full disk the checkpoints stay in memory, and the
//! committed offset stays before them.
//!
//! Like an ordinary pull, a shared one waits for neither the disk nor a replica. If a power loss or a failover removes a
//! checkpoint, it also removes the move of the position, and the messages are delivered again.

mod activity;
mod audience;
mod commit_wait;
pub(super) mod failure;
pub(crate) mod groups;
pub(super) mod lease;
mod member;
mod member_queue;
mod pull;
mod reset;
pub(super) mod retry_handover;
pub(super) mod returned;
pub(super) mod revival;
mod scan;
pub(super) mod timing;

use std::sync::Arc;
use std::time::Duration;

use config::BrokerConfig;
use remoting::ResponseCode;
use remoting::attributes::max_in_flight;
use remoting::body::subscription_group::SubscriptionGroupConfig;
use store::clock::now_millis;
use store::{Queue, RecordSlice};

pub(crate) use self::audience::{Audience, GroupTopic};
use self::commit_wait::commit_wait;
pub(crate) use self::member::{MemberQueues, Rebalance};
pub(crate) use self::member_queue::{Holding, ReturnCause};
use self::member_queue::{MemberQueue, Status};
use self::returned::MessageRef;
pub(crate) use self::revival::SharingEnd;
use self::timing::{MIN_LONG_POLL, RECONNECT_TIME};
use super::clock::Timestamp;
use super::long_poll::{Completion, Responder};
use super::record::{Ack, CheckPoint};
use super::request::Fetch;
use super::{GroupQueue, InitialPosition, Popped, Popper, QueueState, Subscription, not_master};
use crate::access::authorization::Principal;
use crate::base::message::refusal::Refusal;
use crate::metadata::tables::topics::Topic;

/// A queue of a topic, as one group consumes it.
#[derive(Clone, Copy)]
pub(crate) struct ConsumedQueue<'a> {
    pub(crate) group: &'a str,
    pub(crate) topic: &'a str,
    pub(crate) queue_id: i32,
}

/// A pull that has passed the checks of ordinary pulls.
pub(crate) struct SharedPull<'a> {
    pub(crate) topic: &'a Topic,
    pub(crate) group: &'a SubscriptionGroupConfig,
    pub(crate) queue_id: i32,
    pub(crate) offset: i64,
    pub(crate) commit: Option<i64>,
    pub(crate) max_messages: usize,
    pub(crate) timeout: Duration,
    /// Where the group starts if it has no position in the queue.
    pub(crate) start: i64,
}

/// How a shared pull ends.
pub(crate) enum Pulled {
    Messages {
        records: Vec<RecordSlice>,
        next: i64,
        /// Reading the records may block.
        is_cold: bool,
    },
    Nothing,
    /// The member holds as many messages as it may. Only its next pull brings a new commit.
    AtLimit {
        wait: Duration,
    },
    /// The client must drop its cache, and query its offset again.
    Restart {
        position: i64,
    },
    Rejected(Refusal),
}

/// Takes the result of a waiting pull to its client.
pub(crate) trait PullResponder: Send + 'static {
    fn is_open(&self) -> bool;
    /// Whether any member has changed its subscription since the request.
    fn has_new_filter(&self) -> bool;
    /// It is called on any thread, and must not block.
    fn respond(self, pulled: Pulled);
}

/// The claim of one pull to the next messages of its queue.
pub(super) struct Claim {
    member: Arc<MemberQueue>,
    pull_number: u64,
    /// The highest offset that the client has reached.
    offset: i64,
    start: i64,
    audience: Audience,
    /// Whether members from before a restart or a failover may still be missing from the audience.
    may_lack_members: bool,
}

impl Claim {
    /// Returns where a group without a position starts. An offset beyond the queue dates from a deleted topic.
    pub(super) fn start_in(&self, queue: &Queue) -> i64 {
        if self.start > queue.max_offset() { queue.min_offset() } else { self.start.max(queue.min_offset()) }
    }

    /// Returns a number that two claims share if they choose the same returned messages.
    fn version(&self) -> u64 {
        self.audience.version ^ u64::from(self.may_lack_members)
    }

    /// Returns the offset of the client's next pull after a response with this last message.
    fn next_offset(&self, last_message: Option<i64>) -> i64 {
        last_message.map_or(self.offset, |last| last.max(self.offset)) + 1
    }

    fn result(&self, popper: &Popper, completion: Completion) -> Pulled {
        match completion {
            Completion::Popped(Popped { mut batches, is_cold, .. }) => match batches.pop() {
                Some(batch) => {
                    let next = self.next_offset(batch.messages.last().map(|(offset, _)| *offset));
                    let records = batch.messages.into_iter().map(|(_, record)| record).collect();
                    Pulled::Messages { records, next, is_cold }
                }
                None => restart_if_due(popper, &self.member).unwrap_or(Pulled::Nothing),
            },
            Completion::Full(_) => Pulled::Rejected(Refusal::new(
                ResponseCode::SYSTEM_BUSY,
                "too many pulls of shared queues wait (popPollingSize, maxPopPollingSize)",
            )),
            Completion::Rejected(refusal) => Pulled::Rejected(refusal),
        }
    }
}

/// Returns the response that makes a client restart its queue, if it has to.
fn restart_if_due(popper: &Popper, member: &MemberQueue) -> Option<Pulled> {
    let mut state = member.state.lock();
    (state.status == Status::MustRestart).then(|| {
        state.note_restart();
        let GroupQueue { group, queue, .. } = &*member.queue;
        Pulled::Restart { position: popper.next_offset(group, queue).min(queue.max_offset()) }
    })
}

struct WaitingPull<R> {
    responder: R,
    claim: Arc<Claim>,
}

impl<R: PullResponder> Responder for WaitingPull<R> {
    /// A replaced pull gets no response. An empty one would make its client commit the offset of the dropped cache.
    fn is_open(&self) -> bool {
        self.responder.is_open() && self.claim.member.state.lock().pull_number == self.claim.pull_number
    }

    fn has_new_filter(&self) -> bool {
        self.responder.has_new_filter()
    }

    fn respond(self: Box<Self>, popper: &Popper, _: &Fetch, completion: Completion) {
        if self.is_open() {
            self.responder.respond(self.claim.result(popper, completion));
        }
    }
}

/// A pull that may read its queue.
struct Admitted {
    fetch: Fetch,
    claim: Arc<Claim>,
    timeout: Duration,
}

impl Popper {
    /// Serves a pull. It returns `None` if the pull waits, and the responder from `suspend` then gets the result. The
    /// caller dispatches afterwards.
    pub(crate) fn pull_shared<R: PullResponder>(
        self: &Arc<Self>,
        config: &BrokerConfig,
        queues: &MemberQueues,
        pull: &SharedPull<'_>,
        audience: Audience,
        suspend: impl FnOnce() -> Result<(R, Principal), Refusal>,
    ) -> Option<Pulled> {
        let Admitted { fetch, claim, timeout } = match self.admit_shared_pull(queues, pull, audience) {
            Ok(admitted) => admitted,
            Err(pulled) => return Some(pulled),
        };
        let (_, completion) = self.start(config, fetch, timeout, || {
            let (responder, principal) = suspend()?;
            Ok((Box::new(WaitingPull { responder, claim: claim.clone() }), principal))
        })?;
        Some(claim.result(self, completion))
    }

    /// Whether messages can return to their group, which needs `timerWheelEnable=true`.
    pub(crate) fn can_redeliver(&self) -> bool {
        self.tables.store_config.load().timer_wheel_enable
    }

    /// Returns a queue of the store, unless it has never had a message.
    pub(crate) fn stored_queue(&self, topic: &str, queue_id: i32) -> Option<Arc<Queue>> {
        self.store.queue(topic, queue_id)
    }

    /// Returns how long ago this broker started, or became the master. It is zero after a step back of the clock.
    pub(crate) fn serving_time(&self) -> Duration {
        Duration::from_millis(u64::try_from(now_millis() - self.owners.serving_since().0).unwrap_or(0))
    }

    /// Returns the offset that a member starts at, which is not above any message in flight. The first pull then releases
    /// all that the member has held before, even if this broker cannot tell which member has asked.
    pub(crate) fn shared_start(&self, group: &str, topic: &str, queue_id: i32, committed: i64) -> i64 {
        let progress = self.store.queue(topic, queue_id).and_then(|queue| self.progress(group, &queue));
        progress.map_or(committed, |(_, oldest)| oldest.min(committed))
    }

    /// Applies the pull's offset and commit. The error is the result of a pull that reads no messages.
    fn admit_shared_pull(
        &self,
        queues: &MemberQueues,
        pull: &SharedPull<'_>,
        audience: Audience,
    ) -> Result<Admitted, Pulled> {
        let (subscription, member) = self.open_shared_queue(queues, pull).map_err(Pulled::Rejected)?;
        let (topic, group) = (pull.topic.topic_name.as_str(), pull.group.name());
        let offset = pull.offset.max(pull.commit.unwrap_or(0));
        if offset > member.queue.queue.max_offset() {
            // The offset may be that of acknowledged messages that are not in their queue yet.
            self.store.catch_up();
        }
        let admitted = member.change(self, |locked| {
            locked.begin_pull(pull.offset, pull.commit);
            let returned = self.begin_sharing(group, locked.state).filter(|_| locked.member.status == Status::Active);
            let Some(lease) = returned.map(|returned| returned.lease.clone()) else { return Ok(None) };
            locked.member.lease.get_or_insert_with(|| lease.clone());
            let wait = commit_wait(locked.member.commit_delay, locked.member.last_progress.elapsed());
            let timeout =
                if locked.member.awaits_commit() { pull.timeout.min(wait.max(MIN_LONG_POLL)) } else { pull.timeout };
            match locked.room(max_in_flight(pull.group), || subscription.waiting_for(pull.queue_id) > 0) {
                0 => Err(Pulled::AtLimit { wait }),
                room => Ok(Some((lease, locked.member.pull_number, room, timeout))),
            }
        })?;
        let Some((lease, pull_number, room, timeout)) = admitted else {
            return Err(restart_if_due(self, &member).unwrap_or(Pulled::Nothing));
        };
        let may_lack_members = self.may_lack_members(group, topic);
        let claim = Arc::new(Claim { member, pull_number, offset, start: pull.start, audience, may_lack_members });
        let fetch = Fetch {
            subscription,
            queue_id: pull.queue_id,
            max_messages: room.min(pull.max_messages.max(1)).min(CheckPoint::MOST),
            invisible_time: lease.invisible_time,
            initial_position: InitialPosition::Earliest,
            filter: claim.audience.union(),
            expression: None,
            attempt_id: None,
            max_retries: pull.group.retry_max_times,
            renewal: Some(lease),
            rate_limiter: self.parts.rate_limiters.of(pull.group),
            claim: Some(claim.clone()),
        };
        Ok(Admitted { fetch, claim, timeout })
    }

    /// Whether the group has consumed the topic before this broker began to serve, and its members may still be reconnecting.
    pub(crate) fn may_lack_members(&self, group: &str, topic: &str) -> bool {
        let (serving_since, now) = (self.owners.serving_since(), Timestamp::now());
        let joined = || self.tables.offsets.positions(group, topic)?.joined();
        (serving_since..serving_since + RECONNECT_TIME).contains(&now)
            && joined().is_some_and(|joined| joined.time.is_none_or(|time| time < serving_since.0))
    }

    fn open_shared_queue(
        &self,
        queues: &MemberQueues,
        pull: &SharedPull<'_>,
    ) -> Result<(Arc<Subscription>, Arc<MemberQueue>), Refusal> {
        if !self.is_master() {
            return Err(not_master());
        }
        let group = pull.group.name();
        // An existing subscription is not touched, because its time says when the group has last sent a real pop.
        let subscription = match self.subscriptions.find(&pull.topic.topic_name, group) {
            Some(known) => known,
            None => self.subscriptions.admit(&self.store, pull.topic, group, now_millis())?,
        };
        let member = queues.find_or_create(self.open_queue(&subscription, pull.topic, pull.queue_id)?)?;
        Ok((subscription, member))
    }

    /// Removes messages from their checkpoints. A client does not wait for its commits, so their durability does not matter.
    /// If the commit log rejects one, as on a full disk, its messages are delivered again after a restart.
    fn ack_shared(&self, queue: &GroupQueue, state: &mut QueueState, messages: &[MessageRef]) {
        for batch in messages.chunk_by(|first, second| first.checkpoint == second.checkpoint) {
            let MessageRef { checkpoint, revive_queue, .. } = batch[0];
            let ack = Ack {
                offset: -1,
                offsets: Some(batch.iter().map(|message| message.offset).collect()),
                broker: Some(self.tables.identity.name.as_str().into()),
                group: queue.group.as_ref().into(),
                pop_time: checkpoint.pop_time.0,
                queue_id: queue.queue.id(),
                start: checkpoint.start,
                topic: queue.queue.topic().into(),
            };
            if state.in_flight.get(checkpoint).is_none_or(|batch| batch.buffered.is_none()) {
                _ = self.log.put_shared_ack(revive_queue, &ack);
            }
            state.in_flight.ack(checkpoint, ack.offsets());
            self.tables.offsets.mark_changed();
        }
    }
}
