//! Serves a pull from a shared queue as a pop of that queue, and a commit as an acknowledgement.
//!
//! [`MemberQueue`] decides what the requests of a member prove. Messages that it releases return through the group's
//! retry topic. This module knows neither connections nor frames; `consume::shared_groups` knows the members.
//!
//! A response leaves only when its checkpoint is as durable as a send. So all messages below a member's offset are
//! acknowledged or in a checkpoint, and that offset may become the group's when the queues are no longer shared.
//!
//! A client's commit only grows, so a member must never get a message below its offset. If it is ahead of its group, as
//! after a reset or a power loss, the messages in between go to the retry topic. If they are many, the client starts anew.

pub(super) mod lease;
mod member_queue;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::BrokerConfig;
use parking_lot::Mutex;
use remoting::ResponseCode;
use remoting::attributes::max_in_flight;
use remoting::body::subscription_group::SubscriptionGroupConfig;
use store::clock::now_millis;
use store::{Queue, RecordSlice};

pub(crate) use self::member_queue::Holding;
pub(super) use self::member_queue::Response;
use self::member_queue::{MemberQueue, Status, Usage};
use super::long_poll::{Completion, Responder};
use super::record::CheckPoint;
use super::request::Fetch;
use super::{GroupQueue, InitialPosition, Popped, Popper, Subscription, not_master};
use crate::access::authorization::Principal;
use crate::access::filter::Filter;
use crate::base::message::refusal::Refusal;
use crate::metadata::tables::topics::Topic;
use crate::produce::send::Durable;

/// At most so many messages go to the retry topic because a member is ahead of its group.
const MAX_SKIPPED_MESSAGES: i64 = 256;
/// A member at its limit pulls again after a share of the time since its last progress, within these bounds.
const MIN_LIMIT_WAIT: Duration = Duration::from_millis(10);
const MAX_LIMIT_WAIT: Duration = Duration::from_secs(1);
const LIMIT_WAIT_DIVISOR: u32 = 4;

/// The shared queues of one member, by the address of their [`GroupQueue`].
#[derive(Default)]
pub(crate) struct MemberQueues(Mutex<HashMap<usize, Arc<MemberQueue>>>);

/// A pull that has passed the checks of ordinary pulls.
pub(crate) struct SharedPull<'a> {
    pub(crate) topic: &'a Topic,
    pub(crate) group: &'a SubscriptionGroupConfig,
    pub(crate) queue_id: i32,
    pub(crate) offset: i64,
    pub(crate) commit: Option<i64>,
    pub(crate) max_messages: usize,
    pub(crate) filter: &'a Filter,
    pub(crate) timeout: Duration,
}

/// How a shared pull ends.
pub(crate) enum Pulled {
    Messages {
        records: Vec<RecordSlice>,
        next: i64,
        /// Reading the records may block.
        is_cold: bool,
        /// The response must wait for this.
        durable: Option<Durable>,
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
    /// Whether the member has changed its subscription since the request.
    fn has_new_filter(&self) -> bool;
    /// It is called on any thread, and must not block.
    fn respond(self, pulled: Pulled);
}

/// The claim of one pull to the next messages of its queue.
#[derive(Clone)]
pub(super) struct Claim {
    member: Arc<MemberQueue>,
    pull_number: u64,
    /// The client's commit would cover lower offsets before it has consumed them.
    min_offset: i64,
}

impl Claim {
    /// Whether the pull may get messages from this offset on. The caller holds the lock of the queue.
    pub(super) fn accepts(&self, start: i64) -> bool {
        let member = self.member.state.lock();
        member.pull_number == self.pull_number && member.status == Status::Active && start >= self.min_offset
    }

    /// Returns where a group without a position starts, which is where its first pull does.
    pub(super) fn start_in(&self, queue: &Queue) -> i64 {
        self.min_offset.min(queue.max_offset()).max(queue.min_offset())
    }

    /// Records the messages that the pull has got. The caller still holds the lock of the queue.
    pub(super) fn add(&self, response: Response) {
        self.member.state.lock().add(response);
    }
}

struct WaitingPull<R> {
    responder: R,
    claim: Claim,
}

impl<R: PullResponder> Responder for WaitingPull<R> {
    /// A replaced pull gets no response. An empty one would make its client commit the offset of the dropped cache.
    fn is_open(&self) -> bool {
        self.responder.is_open() && self.claim.member.state.lock().pull_number == self.claim.pull_number
    }

    fn has_new_filter(&self) -> bool {
        self.responder.has_new_filter()
    }

    fn respond(self: Box<Self>, _: &Popper, _: &Fetch, completion: Completion) {
        if self.is_open() {
            self.responder.respond(completion.into());
        }
    }
}

impl From<Completion> for Pulled {
    fn from(completion: Completion) -> Pulled {
        match completion {
            Completion::Popped(Popped { mut batches, is_cold, durable, .. }) => match batches.pop() {
                Some(batch) => {
                    let next = batch.messages.last().map_or(batch.start, |(offset, _)| offset + 1);
                    let records = batch.messages.into_iter().map(|(_, record)| record).collect();
                    Pulled::Messages { records, next, is_cold, durable }
                }
                None => Pulled::Nothing,
            },
            Completion::Full(_) => Pulled::Rejected(Refusal::new(
                ResponseCode::SYSTEM_BUSY,
                "too many pulls of shared queues wait (popPollingSize, maxPopPollingSize)",
            )),
            Completion::Rejected(refusal) => Pulled::Rejected(refusal),
        }
    }
}

impl MemberQueues {
    /// Applies a commit. It has no effect on a queue that the member has not pulled.
    pub(crate) fn commit(
        &self,
        popper: &Popper,
        group: &str,
        topic: &str,
        id: i32,
        offset: i64,
    ) -> Result<(), Refusal> {
        let queue = popper.topics.find_queue(topic, group, id);
        let member = queue.and_then(|(_, queue)| self.0.lock().get(&key(&queue)).cloned());
        match member {
            _ if !popper.is_master() => Err(not_master()),
            Some(member) => member.commit(popper, offset),
            None => Ok(()),
        }
    }

    /// Returns the messages whose time is over at `now`, and forgets the queues that the member has abandoned.
    pub(crate) fn expire(&self, popper: &Popper, consume_timeout: Duration, now: Instant) {
        let all = Vec::from_iter(self.0.lock().values().cloned());
        for member in all.iter().filter(|member| member.expire(popper, consume_timeout, now) == Usage::Abandoned) {
            self.0.lock().remove(&key(&member.queue));
        }
    }

    /// Returns what the member holds of each queue.
    pub(crate) fn holdings(&self, popper: &Popper) -> Vec<Holding> {
        let all = Vec::from_iter(self.0.lock().values().cloned());
        all.iter().filter_map(|member| member.holding(popper)).collect()
    }

    /// Returns all messages of the member to its group.
    pub(crate) fn close(&self, popper: &Popper) {
        let all = std::mem::take(&mut *self.0.lock());
        all.values().for_each(|member| member.close(popper));
    }

    fn find_or_create(&self, queue: Arc<GroupQueue>) -> Result<Arc<MemberQueue>, Refusal> {
        let mut all = self.0.lock();
        if let Some(known) = all.get(&key(&queue)) {
            return Ok(known.clone());
        }
        let created = Arc::new(MemberQueue::new(queue)?);
        all.insert(key(&created.queue), created.clone());
        Ok(created)
    }
}

fn key(queue: &Arc<GroupQueue>) -> usize {
    Arc::as_ptr(queue) as usize
}

impl Popper {
    /// Serves a pull. It returns `None` if the pull waits, and the responder from `suspend` then gets the result. The
    /// caller dispatches afterwards.
    pub(crate) fn pull_shared<R: PullResponder>(
        self: &Arc<Self>,
        config: &BrokerConfig,
        queues: &MemberQueues,
        pull: &SharedPull<'_>,
        suspend: impl FnOnce() -> Result<(R, Principal), Refusal>,
    ) -> Option<Pulled> {
        let (fetch, claim) = match self.begin_shared_pull(config, queues, pull) {
            Ok(begun) => begun,
            Err(pulled) => return Some(pulled),
        };
        let (_, completion) = self.start(config, fetch, pull.timeout, || {
            let (responder, principal) = suspend()?;
            Ok((Box::new(WaitingPull { responder, claim }), principal))
        })?;
        Some(completion.into())
    }

    /// Whether messages can return to their group, which needs `timerWheelEnable=true`.
    pub(crate) fn can_redeliver(&self) -> bool {
        self.parts.store_config.load().timer_wheel_enable
    }

    /// Returns how long members of a group may still reconnect with messages whose checkpoints the log has lost.
    pub(crate) fn shared_recovery_time(&self, group: &str) -> Option<Duration> {
        self.parts.offsets.longest_shared_recovery_time(group)
    }

    /// Returns the offset that a member starts at, which is not above any message in flight. The first pull then releases
    /// all that the member has held before, even if this broker cannot tell which member has asked.
    pub(crate) fn shared_start(&self, group: &str, topic: &str, queue_id: i32, committed: i64) -> i64 {
        let progress = self.parts.store.queue(topic, queue_id).and_then(|queue| self.progress(group, &queue));
        progress.map_or(committed, |(_, oldest)| oldest.min(committed))
    }

    /// Applies the pull's offset and commit. The error is the result of a pull that reads no messages.
    fn begin_shared_pull(
        &self,
        config: &BrokerConfig,
        queues: &MemberQueues,
        pull: &SharedPull<'_>,
    ) -> Result<(Fetch, Claim), Pulled> {
        let (subscription, member) = self.open_shared_queue(queues, pull).map_err(Pulled::Rejected)?;
        let min_offset = pull.offset.max(pull.commit.unwrap_or(0));
        if min_offset > member.queue.queue.max_offset() {
            // The offset may be that of acknowledged messages that are not in their queue yet.
            self.parts.store.catch_up();
        }
        let position = || self.next_offset(pull.group.name(), &member.queue.queue);
        let has_position =
            self.parts.offsets.position(pull.group.name(), &pull.topic.topic_name, pull.queue_id).is_some();
        let is_far_ahead = min_offset > member.queue.queue.max_offset()
            || has_position && min_offset > position() + MAX_SKIPPED_MESSAGES;
        let (pull_number, room) = member.change(self, |locked| {
            let status = locked.member.status;
            locked.begin_pull(pull.offset, pull.commit).map_err(Pulled::Rejected)?;
            if status == Status::Closed {
                return Err(Pulled::Nothing);
            }
            if status == Status::MustRestart || is_far_ahead {
                locked.end(Status::Active, None);
                return Err(Pulled::Restart { position: position().min(member.queue.queue.max_offset()) });
            }
            let wait = locked.member.last_progress.elapsed() / LIMIT_WAIT_DIVISOR;
            match max_in_flight(pull.group).saturating_sub(locked.held_messages()) {
                0 => Err(Pulled::AtLimit { wait: wait.clamp(MIN_LIMIT_WAIT, MAX_LIMIT_WAIT) }),
                room => Ok((locked.member.pull_number, room)),
            }
        })?;
        if has_position && position() < min_offset {
            self.skip_to(config, &subscription, &member.queue, pull, min_offset).map_err(Pulled::Rejected)?;
        }
        let claim = Claim { member, pull_number, min_offset };
        let fetch = Fetch {
            rate_limiter: self.rate_limiters.of(pull.group),
            claim: Some(Box::new(claim.clone())),
            ..self.shared_fetch(subscription, pull, room.min(pull.max_messages.max(1)))
        };
        Ok((fetch, claim))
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
        let subscription = match self.topics.find(&pull.topic.topic_name, group) {
            Some(known) => known,
            None => self.topics.admit(&self.parts.store, pull.topic, group, now_millis())?,
        };
        let member = queues.find_or_create(self.open_queue(&subscription, pull.topic, pull.queue_id)?)?;
        Ok((subscription, member))
    }

    fn shared_fetch(&self, subscription: Arc<Subscription>, pull: &SharedPull<'_>, room: usize) -> Fetch {
        let renewal = self.owners.grant_lease(pull.group.name());
        Fetch {
            subscription,
            queue_id: pull.queue_id,
            max_messages: room.min(CheckPoint::MOST),
            invisible_time: renewal.invisible_time,
            initial_position: InitialPosition::Earliest,
            filter: pull.filter.clone(),
            expression: None,
            attempt_id: None,
            renewal: Some(renewal),
            rate_limiter: None,
            claim: None,
        }
    }

    /// Moves the group's position up to an offset, and sends the messages before it to the retry topic.
    #[cold]
    fn skip_to(
        &self,
        config: &BrokerConfig,
        subscription: &Arc<Subscription>,
        queue: &GroupQueue,
        pull: &SharedPull<'_>,
        end: i64,
    ) -> Result<(), Refusal> {
        let position = || self.next_offset(&queue.group, &queue.queue);
        let mut previous = None;
        // Another pull may be reading the queue. This one then gets no messages, and its client repeats it.
        while position() < end && previous.replace(position()) != Some(position()) {
            let fetch = self.shared_fetch(subscription.clone(), pull, usize::try_from(end - position()).unwrap_or(0));
            fetch.renewal.iter().for_each(|renewal| renewal.release(None));
            self.fetch(config, &fetch, None)?;
        }
        Ok(())
    }
}
