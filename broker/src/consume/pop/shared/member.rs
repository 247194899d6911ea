//! The shared queues of one member.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::ConsumedQueue;
use super::activity::ActivityCell;
use super::member_queue::{Holding, MemberQueue, ReturnCause, Status, Usage};
use crate::base::message::refusal::Refusal;
use crate::consume::pop::{Event, GroupQueue, Popper, TopicKind, not_master, origin};

/// The shared queues of one member.
#[derive(Default)]
pub(crate) struct MemberQueues {
    /// The key is the address of the [`GroupQueue`].
    queues: Mutex<HashMap<usize, Arc<MemberQueue>>>,
    activity: Arc<ActivityCell>,
}

/// Says whether a member waits for a notice that makes it rebalance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rebalance {
    Needed,
    NotNeeded,
}

impl MemberQueues {
    /// Applies a commit. It has no effect on a queue that the member has not pulled.
    pub(crate) fn commit(&self, popper: &Popper, queue: ConsumedQueue<'_>, offset: i64) -> Result<(), Refusal> {
        let member = self.find(popper, queue);
        if !popper.is_master() {
            return Err(not_master());
        }
        if let Some(member) = member {
            member.commit(popper, offset);
        }
        Ok(())
    }

    /// Returns when the member last got a message of a queue in which a hanging message blocks it. Each blocked pull sets this
    /// time again.
    pub(crate) fn take_blockage(&self) -> Option<Instant> {
        self.activity.lock().blocked_since.take()
    }

    /// Notes how many messages of a queue the client still had when it was asked.
    pub(crate) fn note_cache_size(&self, popper: &Popper, queue: ConsumedQueue<'_>, size: usize, asked_at: Instant) {
        if let Some(member) = self.find(popper, queue) {
            member.state.lock().note_cache_size(size, asked_at);
        }
    }

    pub(crate) fn holds_suspect(&self) -> bool {
        self.activity.lock().holds_suspect()
    }

    /// Treats a held message as harmless, so that the member can get the next suspect.
    pub(crate) fn clear_suspect(&self, popper: &Popper, queue: ConsumedQueue<'_>, offset: i64) {
        if let Some(member) = self.find(popper, queue)
            && let Some(held) = member.state.lock().held.iter_mut().find(|held| held.message.offset == offset)
        {
            (held.suspect_slot, held.history.crashes) = (None, 0);
        }
    }

    /// Returns the messages whose time is over at `now`, and forgets the queues that the member has abandoned. In each queue with
    /// returned messages, one waiting pull looks at them. So the calls for all members wake all pulls.
    pub(crate) fn expire(&self, popper: &Arc<Popper>, consume_timeout: Duration, now: Instant) -> Rebalance {
        let mut all = self.all();
        // If all threads of the listener hang, only the oldest message counts as failed.
        all.sort_by_cached_key(|member| member.oldest_delivery());
        let mut rebalance = Rebalance::NotNeeded;
        for member in all {
            match member.expire(popper, consume_timeout, now) {
                Usage::InUse => {}
                Usage::AwaitsRebalance => rebalance = Rebalance::Needed,
                Usage::Abandoned => _ = self.queues.lock().remove(&key(&member.queue)),
            }
            let has_returned = member.queue.lock().sharing.returned.as_ref().is_some_and(|it| !it.messages.is_empty());
            if has_returned || member.state.lock().status == Status::MustRestart {
                wake_one(popper, &member.queue);
            }
        }
        rebalance
    }

    /// Returns what the member holds of each queue.
    pub(crate) fn holdings(&self, popper: &Popper) -> Vec<Holding> {
        self.all().iter().filter_map(|member| member.holding(popper)).collect()
    }

    /// Returns all messages of the member to its group.
    pub(crate) fn close(&self, popper: &Popper, cause: ReturnCause) {
        let all = std::mem::take(&mut *self.queues.lock());
        let newest_suspect = all.values().filter_map(|member| member.newest_suspect()).max();
        for member in all.values() {
            member.close(popper, cause, newest_suspect);
        }
    }

    pub(super) fn find_or_create(&self, queue: Arc<GroupQueue>) -> Result<Arc<MemberQueue>, Refusal> {
        let mut all = self.queues.lock();
        if let Some(known) = all.get(&key(&queue)) {
            return Ok(known.clone());
        }
        let created = Arc::new(MemberQueue::new(queue, self.activity.clone())?);
        all.insert(key(&created.queue), created.clone());
        Ok(created)
    }

    fn find(&self, popper: &Popper, queue: ConsumedQueue<'_>) -> Option<Arc<MemberQueue>> {
        let (_, queue) = popper.subscriptions.find_queue(queue.topic, queue.group, queue.queue_id)?;
        self.queues.lock().get(&key(&queue)).cloned()
    }

    fn all(&self) -> Vec<Arc<MemberQueue>> {
        self.queues.lock().values().cloned().collect()
    }
}

fn wake_one(popper: &Arc<Popper>, queue: &GroupQueue) {
    let topic = queue.queue.topic();
    if let Some(subscription) = popper.subscriptions.find(origin(topic, &queue.group), &queue.group) {
        popper.wake(&subscription, Event::of(TopicKind::of(topic), queue.queue.id()));
    }
}

fn key(queue: &Arc<GroupQueue>) -> usize {
    Arc::as_ptr(queue) as usize
}
