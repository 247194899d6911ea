//! Decides which part of the commit log retention may delete, so that no message is deleted before it is due.
//!
//! Scheduled messages are relocated. Delay levels keep their files until a forced deletion, which moves their messages to
//! the timer. An open transaction keeps its file until its next check, which copies it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use store::record::RecordView;
use store::{DeletionReason, Queue, ReadError, ReleaseRequest};

use super::BacklogCounter;
use crate::forward::{destination_was_deleted, final_destination};
use crate::names;
use crate::parts::Parts;
use crate::timer::{Relocator, topic_hash};

/// A master without space for copies gives a file up after this time, because it could deliver nothing otherwise. The time
/// covers a transaction check, and the scheduled messages that are too near to be relocated.
const NO_SPACE_TIMEOUT: Duration = Duration::from_secs(90);

/// Responds to the requests at the store's retention gate.
pub(crate) struct RetentionGuard {
    backlog: BacklogCounter,
    relocator: Relocator,
    revive_hashes: Vec<i32>,
    /// Whether the broker was a replica at the last call, and its epoch.
    role: Option<(bool, i64)>,
    /// The end of the file that the broker has kept without space for copies, and since when.
    stalled: Option<(u64, Instant)>,
}

/// A queue of a service, with the offsets of its pending messages.
type PendingQueue<'a> = (Arc<Queue>, Box<dyn Iterator<Item = i64> + 'a>);

impl RetentionGuard {
    pub(crate) fn new(parts: &Parts) -> RetentionGuard {
        RetentionGuard {
            backlog: BacklogCounter::new(parts),
            relocator: Relocator::default(),
            revive_hashes: parts.popper.revive_topics().map(topic_hash).collect(),
            role: None,
            stalled: None,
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
        self.stalled.take_if(|(_, since)| since.elapsed() > 10 * NO_SPACE_TIMEOUT);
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
        // A message moves only towards the end of the log, and from the timer's queue into a slot.
        let mut needed = if store.awaits_restore() { 0 } else { store.dispatched() };
        needed = needed.min(self.backlog.first_in_queues(request.end));
        if let Some(timer) = timer {
            needed = needed.min(self.relocator.release(timer, request.end, &self.revive_hashes));
            needed = needed.min(timer.oldest_postponed().unwrap_or(u64::MAX));
            // A rebuild of the timer's files moves messages back into its queue.
            needed = needed.min(self.backlog.first_in_queues(request.end));
        }
        if !schedule.are_deliveries_durable() {
            needed = 0;
        }
        let is_stalled = needed < request.end && request.reason == DeletionReason::NoSpace;
        let since = self.stalled.filter(|(end, _)| *end == request.end).map_or_else(Instant::now, |(_, since)| since);
        self.stalled = is_stalled.then_some((request.end, since));
        // A replica would stop replicating, and its master still has the messages.
        if is_stalled && (is_replica || since.elapsed() >= NO_SPACE_TIMEOUT) {
            self.report_loss(request.end);
            needed = request.end;
        }
        self.backlog.store.retention_gate().release(needed);
    }

    fn report_loss(&mut self, end: u64) {
        let (store, mut lost) = (&self.backlog.store, BTreeMap::<String, u64>::new());
        let mut count = |topic: &str| *lost.entry(topic.to_owned()).or_default() += 1;
        for (queue, offsets) in self.backlog.pending_queues() {
            let records = offsets.filter_map(|offset| store.queue_record(&queue, offset).ok());
            for record in records.take_while(|record| record.offset() < end) {
                let view = RecordView::parse(&record).ok().filter(|view| !destination_was_deleted(store, view));
                view.and_then(|view| final_destination(&view)).into_iter().for_each(&mut count);
            }
        }
        if let Some(timer) = &self.backlog.timer {
            self.relocator.abandon(timer, end, count);
        }
        for (topic, messages) in lost.iter().filter(|(topic, _)| !topic.starts_with(names::REVIVE_PREFIX)) {
            tracing::error!(
                topic,
                messages,
                "the disk has no space for copies, so retention deletes messages that are not due yet"
            );
            self.backlog.stats.expired.add(topic, None, *messages);
        }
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

    /// Returns the log offset of the oldest message in [`BacklogCounter::pending_queues`]. The search stops after `end`.
    fn first_in_queues(&self, end: u64) -> u64 {
        let if_needed = |view: RecordView<'_>| {
            Some(view.phys_offset().cast_unsigned())
                .filter(|at| *at >= end || !destination_was_deleted(&self.store, &view))
        };
        let first = |(queue, mut offsets): PendingQueue<'_>| {
            offsets.find_map(|offset| match self.store.queue_record_now(&queue, offset) {
                Ok(record) => RecordView::parse(&record).ok().and_then(if_needed),
                Err(ReadError::Unavailable(_)) => Some(0),
                Err(_) => None,
            })
        };
        self.pending_queues().into_iter().filter_map(first).min().unwrap_or(u64::MAX)
    }
}
