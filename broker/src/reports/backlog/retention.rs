//! Decides which part of the commit log retention may delete, so that no message is deleted before it is due.
//!
//! Scheduled messages are relocated. Delay levels keep their files until a forced deletion, which moves their messages to
//! the timer. An open transaction keeps its file until its next check, which copies it.
//!
//! A disk without space for the copies keeps the file, and the broker rejects sends. A replica cannot append copies, so it
//! keeps the file until the messages are delivered or its master has deleted that file.

use std::sync::Arc;
use std::time::Duration;

use config::{Live, TierConfig};
use store::clock::now_millis;
use store::record::RecordView;
use store::{DeletionReason, Queue, ReadError, ReleaseRequest};

use super::BacklogCounter;
use crate::base::names;
use crate::produce::forward::destination_was_deleted;
use crate::produce::timer::{IfUnreadable, Relocator, property, topic_hash};
use crate::wiring::parts::Parts;

/// Responds to the requests at the store's retention gate.
pub(crate) struct RetentionGuard {
    backlog: BacklogCounter,
    relocator: Relocator,
    revive_hashes: Vec<i32>,
    tier_config: Option<Arc<Live<TierConfig>>>,
    /// Whether the broker was a replica at the last call, and its epoch.
    role: Option<(bool, i64)>,
}

/// A queue of a service, with the offsets of its pending messages.
type PendingQueue<'a> = (Arc<Queue>, Box<dyn Iterator<Item = i64> + 'a>);

impl RetentionGuard {
    pub(crate) fn new(parts: &Parts) -> RetentionGuard {
        RetentionGuard {
            backlog: BacklogCounter::new(parts),
            relocator: Relocator::default(),
            revive_hashes: parts.popper.revive_topics().map(topic_hash).collect(),
            tier_config: parts.tier().map(tier::Tier::config),
            role: None,
        }
    }

    /// Handles the current request, if there is one.
    pub(crate) fn poll(&mut self) {
        let (gate, role) = (self.backlog.store.retention_gate(), &self.backlog.identity.role);
        let role = Some((role.is_slave(), role.epoch().into()));
        if std::mem::replace(&mut self.role, role) != role {
            // A failover may truncate the copies and undo deliveries.
            self.relocator = Relocator::default();
            gate.release(0);
        }
        if let Some(request) = gate.take_request().filter(|request| request.end > gate.released()) {
            program::off_worker(|| self.respond(request));
        }
    }

    fn respond(&mut self, request: ReleaseRequest) {
        let BacklogCounter { store, store_config, timer, schedule, identity, .. } = &self.backlog;
        let is_replica = identity.role.is_slave();
        let is_timer_running = timer.is_some() && !store_config.load().timer_stop_enqueue;
        if request.reason > DeletionReason::Age && is_timer_running && !is_replica {
            schedule.request_relocation(request.end);
        }
        let unreadable = match self.tier_config.as_ref().is_some_and(|config| config.load().expires_unreadable) {
            true => IfUnreadable::Expire,
            false => IfUnreadable::Keep,
        };
        // A message moves only towards the end of the log, and from the timer's queue into a slot.
        let mut needed = if store.awaits_restore() { 0 } else { store.dispatched() };
        needed = needed.min(self.backlog.first_in_queues(request.end, unreadable));
        if let Some(timer) = timer {
            needed = needed.min(self.relocator.release(timer, request.end, &self.revive_hashes, unreadable));
            needed =
                needed.min(timer.oldest_postponed().filter(|_| unreadable == IfUnreadable::Keep).unwrap_or(u64::MAX));
            // A rebuild of the timer's files moves messages back into its queue.
            needed = needed.min(self.backlog.first_in_queues(request.end, unreadable));
        } else {
            needed = needed.min(self.backlog.first_without_timer(request, unreadable));
        }
        if !schedule.are_deliveries_durable() {
            needed = 0;
        }
        store.retention_gate().release(needed);
    }
}

impl BacklogCounter {
    /// Returns the queues of the delay levels, of the half messages, and of what the timer has not read.
    fn pending_queues(&self) -> Vec<PendingQueue<'_>> {
        let (half_queue, open) = self.transactions.open_transactions();
        let mut queues: Vec<PendingQueue<'_>> = vec![(half_queue, Box::new(open))];
        let untaken = self.store.queue(names::TIMER_TOPIC, 0).zip(self.timer.as_ref().map(|it| it.untaken_queue().1));
        for (queue, next) in self.schedule.undelivered().into_iter().chain(untaken) {
            let offsets = next..queue.max_offset();
            queues.push((queue, Box::new(offsets)));
        }
        queues
    }

    /// Returns the log offset of the oldest scheduled message that a broker with `timerWheelEnable=false` must keep. As for
    /// a delivered message, its retention starts when it is due.
    fn first_without_timer(&self, request: ReleaseRequest, unreadable: IfUnreadable) -> u64 {
        let Some(queue) = self.store.queue(names::TIMER_TOPIC, 0) else { return u64::MAX };
        let hours = if request.reason == DeletionReason::Age { self.store_config.load().file_reserved_time } else { 0 };
        let cutoff = now_millis() - Duration::from_hours(hours.try_into().unwrap_or(0)).as_millis() as i64;
        let offsets = Box::new(queue.min_offset()..queue.max_offset());
        self.first_needed((queue, offsets), request.end, unreadable, |view| property::due_time(view) > Some(cutoff))
    }

    /// Returns the log offset of the oldest message in [`BacklogCounter::pending_queues`].
    fn first_in_queues(&self, end: u64, unreadable: IfUnreadable) -> u64 {
        let first = |queue| self.first_needed(queue, end, unreadable, |_| true);
        self.pending_queues().into_iter().map(first).min().unwrap_or(u64::MAX)
    }

    /// Returns the log offset of the first pending message whose destination exists. The search stops after `end`.
    fn first_needed(
        &self,
        (queue, mut offsets): PendingQueue<'_>,
        end: u64,
        unreadable: IfUnreadable,
        is_pending: impl Fn(&RecordView<'_>) -> bool,
    ) -> u64 {
        let if_needed = |view: RecordView<'_>| {
            Some(view.phys_offset().cast_unsigned())
                .filter(|at| *at >= end || is_pending(&view) && !destination_was_deleted(&self.store, &view))
        };
        let first = offsets.find_map(|offset| match self.store.queue_record_now(&queue, offset) {
            Ok(record) => RecordView::parse(&record).ok().and_then(if_needed),
            Err(error @ ReadError::Unavailable(_)) if !unreadable.gives_up(&error) => Some(0),
            Err(_) => None,
        });
        first.unwrap_or(u64::MAX)
    }
}
