//! One queue of the revive topic.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use remoting::body::fastjson;
use store::record::RecordView;
use store::{All, Queue, ReadRequest, ReadResult, Store};

use super::open::{Expired, OpenCheckPoints};
use super::owned::OwnedCheckpoints;
use super::reordering::Reordering;
use super::retry::{Retried, Retry};
use crate::base::message::properties::Known;
use crate::base::names;
use crate::consume::pop::clock::{CheckpointId, Timestamp};
use crate::consume::pop::record::{ACK, BATCH_ACK, CHECK_POINT, CONFIRMATION, CheckPoint, DONE, RESET};
use crate::consume::pop::revive_log::{Copier, LOG_END, OWNER, REVIVE_GROUP, ReviveLog};
use crate::consume::pop::shared::retry_handover::RevivalPhase;
use crate::consume::pop::shared::revival::{Disposal, OpenCheckpoint};
use crate::consume::pop::{GroupQueue, Popper, origin};
use crate::metadata::tables::offsets::Offsets;

/// The most records of one read.
const BATCH: i32 = 1024;
/// The messages of this many checkpoints are downloaded concurrently.
const PREFETCHED_CHECKPOINTS: usize = 32;
/// The pauses before a checkpoint whose message cannot be delivered is tried again, in seconds.
const PAUSES: [i64; 17] = [10, 20, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1200, 1800, 3600, 7200];

/// Reads checkpoints and acknowledgements, and delivers again what was not acknowledged.
pub(crate) struct ReviveQueue {
    queue: Arc<Queue>,
    open: OpenCheckPoints,
    owned: OwnedCheckpoints,
    /// The offset of the next record.
    next: i64,
    /// The committed offset: that of the last record that is done, unlike the offsets of other groups.
    done: i64,
    /// The messages that this turn has copied, and that still count as in flight.
    redelivered: Vec<(Arc<GroupQueue>, CheckpointId, Vec<i64>)>,
}

/// What the queues of a broker share.
pub(crate) struct Tools<'a> {
    /// The message store.
    pub(crate) store: &'a Store,
    /// Consumer offsets.
    pub(crate) offsets: &'a Offsets,
    /// Knows deleted topics and groups.
    pub(crate) popper: &'a Popper,
    /// Takes checkpoints that are put again.
    pub(crate) log: &'a ReviveLog,
    /// The name of this broker.
    pub(crate) own: &'a str,
    /// Stores the copies.
    pub(crate) retry: Retry,
    /// Gives up after the last pause (`skipWhenCKRePutReachMaxTimes`).
    pub(crate) gives_up: bool,
    /// This turn reads at least so many of the resets of this run.
    pub(crate) resets: u64,
    /// The timer's state at the start of this turn.
    pub(crate) reordering: Reordering,
    /// Topics and groups with messages to deliver again.
    pub(crate) revived: HashSet<(String, String)>,
}

impl ReviveQueue {
    /// Goes on after the committed offset, or at the end of a queue that has lost its last records.
    pub(crate) fn new(queue: Arc<Queue>, offsets: &Offsets) -> ReviveQueue {
        let end = if queue.awaits_restore() { i64::MAX } else { queue.max_offset() };
        let done = offsets.query(REVIVE_GROUP, queue.topic(), queue.id()).unwrap_or(-1).min(end - 1);
        ReviveQueue {
            queue,
            open: OpenCheckPoints::default(),
            owned: OwnedCheckpoints::default(),
            next: done + 1,
            done,
            redelivered: Vec::new(),
        }
    }

    /// Reads the new records, and delivers the messages again whose time is over. Every record that was stored before
    /// `settled` and is due by then is in the queue, and so is every one from before `now` that bypasses the timer. Both
    /// are in ms since the epoch.
    pub(crate) fn turn(&mut self, settled: i64, now: i64, tools: &mut Tools<'_>) {
        let first_new = self.next;
        self.read(tools);
        // The checkpoint of a new acknowledgement may have been postponed during this turn.
        if !tools.reordering.has_postponed_records {
            self.open.early_acks.forget_before(first_new);
        }
        self.revive_all(&self.open.expired(settled, tools.reordering), tools);
        // The timer moves in ticks of up to a second.
        let known = self.open.overdue(now).filter_map(|(at, point)| Some((at, acknowledged(tools.popper, point)?)));
        let mut overdue = Vec::new();
        for (at, acknowledged) in known.collect::<Vec<_>>() {
            self.open.finish(at, &acknowledged);
            overdue.push(at);
        }
        self.revive_all(&overdue, tools);
        for batch in self.owned.expired(now, tools.popper.owners.generation()).chunks(PREFETCHED_CHECKPOINTS) {
            prefetch(batch.iter().map(|(_, expired)| expired), tools);
            batch.iter().for_each(|(at, expired)| self.release(*at, expired, RevivalPhase::Running, tools));
        }
        self.commit(tools);
    }

    /// Copies what is left of queues that are no longer shared. Java would not deliver those messages after a rollback.
    pub(super) fn release_leases(&mut self, tools: &mut Tools<'_>) {
        let soon = Timestamp::now() + Duration::from_secs(1);
        for (at, expired) in self.owned.expired(soon.0, tools.popper.owners.generation()) {
            if self.owned.renewal(at).is_some_and(|renewal| renewal.lease.is_some()) {
                self.release(at, &expired, RevivalPhase::Stopping, tools);
            }
        }
    }

    /// Stops counting the redelivered messages as in flight. Their copies must be readable.
    pub(super) fn end_flights(&mut self) {
        for (queue, id, offsets) in std::mem::take(&mut self.redelivered) {
            queue.lock().in_flight.ack(id, &offsets);
        }
    }

    /// Moves the committed offset to the first open checkpoint.
    pub(crate) fn commit(&mut self, tools: &Tools<'_>) {
        let progress = self.open.first().unwrap_or(self.next);
        if self.queue.topic() == tools.log.topic() {
            tools.popper.revive_progress.lock().insert(self.queue.id(), progress);
        }
        let done = self.owned.first().map_or(progress, |first| first.min(progress)) - 1;
        if done > self.done {
            self.done = done;
            tools.offsets.set(REVIVE_GROUP, self.queue.topic(), self.queue.id(), done);
        }
    }

    /// The number of checkpoints with an owner, and of the other records from the first of them on.
    pub(crate) fn owned_and_obsolete(&self) -> (usize, usize) {
        let records = self.owned.first().map_or(0, |first| usize::try_from(self.next - first).unwrap_or(0));
        let owned = self.owned.all().len();
        (owned, records.saturating_sub(owned))
    }

    /// Appends the checkpoints with an owner again, as far as the store accepts them.
    pub(in crate::consume::pop) fn copy_owned(&mut self, copier: &Copier<'_>, tools: &Tools<'_>) {
        self.read(tools);
        let to = (self.queue.topic(), self.queue.id());
        let _ = self.owned.all().try_for_each(|owned| copier.copy(to, &owned.point, owned.log_end, &owned.renewal));
    }

    /// See [`OpenCheckPoints::first_timeout`].
    pub(crate) fn first_timeout(&self) -> Option<i64> {
        self.open.first_timeout()
    }

    /// Reads the new records.
    pub(crate) fn read(&mut self, tools: &Tools<'_>) {
        let mut read = ReadResult::default();
        while self.next < self.queue.max_offset() {
            let request = ReadRequest { offset: self.next, max_messages: BATCH, max_bytes: i32::MAX };
            if tools.store.with_downloads(|| tools.store.read_queue(&self.queue, &request, &All, &mut read)).is_err() {
                break;
            }
            for record in &read.records {
                if let Ok(view) = RecordView::parse(record) {
                    self.take(&view, tools);
                }
            }
            if read.next_offset <= self.next {
                break;
            }
            self.next = read.next_offset;
        }
    }

    fn take(&mut self, record: &RecordView<'_>, tools: &Tools<'_>) {
        let (body, own) = (record.body(), tools.own);
        match record.properties().get(Known::Tags.name()) {
            Some(CHECK_POINT) => match fastjson::from_slice::<CheckPoint<'static>>(body) {
                Ok(point) => {
                    let log_end = record.properties().get(LOG_END).and_then(|end| end.parse().ok());
                    let owner = record.properties().get(OWNER);
                    match owner.and_then(|owner| tools.popper.owners.restore(&point.group, owner)) {
                        Some(renewal) => {
                            renewal.set_revive_queue(self.queue.id());
                            self.owned.add(record.queue_offset(), point, log_end, renewal, own);
                        }
                        None => self.open.add(record.queue_offset(), point, log_end, own),
                    }
                }
                Err(error) => self.skip(record, &error),
            },
            Some(ACK | BATCH_ACK) => match fastjson::from_slice(body) {
                Ok(ack) => {
                    self.open.ack(record.queue_offset(), &ack, own, tools.reordering);
                    self.owned.ack(&ack, own);
                }
                Err(error) => self.skip(record, &error),
            },
            Some(CONFIRMATION) => {
                if let Some((group, stored)) = str::from_utf8(body).ok().zip(record.properties().get(OWNER)) {
                    // The checkpoints of the pop share this renewal.
                    tools.popper.owners.restore(group, stored);
                }
            }
            Some(RESET) => match fastjson::from_slice(body) {
                Ok(reset) => {
                    for (at, point, dropped) in self.owned.dropped_by(&reset) {
                        if tools.popper.owns(&point) {
                            self.acknowledge_owned(at, &point, dropped, tools);
                        }
                    }
                }
                Err(error) => self.skip(record, &error),
            },
            Some(DONE) => {
                let at = std::str::from_utf8(body).ok().and_then(|text| text.parse().ok());
                if let Some(at) = at {
                    self.open.remove(at);
                    // A release that knows no owners has delivered them again.
                    self.owned.remove(at);
                }
            }
            _ => {}
        }
    }

    fn skip(&self, record: &RecordView<'_>, error: &fastjson::JsonError) {
        let (topic, queue, offset) = (self.queue.topic(), self.queue.id(), record.queue_offset());
        tracing::warn!(topic, queue, offset, %error, "a record of the revive topic cannot be read, and is skipped");
    }

    /// Delivers the messages of the checkpoints at some offsets again.
    fn revive_all(&mut self, offsets: &[i64], tools: &mut Tools<'_>) {
        for offsets in offsets.chunks(PREFETCHED_CHECKPOINTS) {
            let batch: Vec<_> = offsets.iter().filter_map(|at| Some((*at, self.open.get(*at)?))).collect();
            prefetch(batch.iter().map(|(_, expired)| expired), tools);
            batch.iter().for_each(|(at, expired)| self.revive(*at, expired, tools));
        }
    }

    fn revive(&mut self, at: i64, expired: &Expired, tools: &mut Tools<'_>) {
        // Without a new checkpoint this one stays open, and is tried again in the next turn.
        // On a full disk that is better, because retention keeps a message only while it counts as in flight.
        let postpone =
            |offset, tools: &Tools<'_>| !tools.store.log().disk_full() && self.put_again(&expired.point, offset, tools);
        let done = unless_deleted(expired, tools, |tools| redeliver(expired, tools, postpone));
        let Some(done) = done else { return self.open.remove(at) };
        self.open.finish(at, &done);
        let point = &expired.point;
        let queue = tools.popper.subscriptions.find_queue(&point.topic, &point.group, point.queue_id);
        let id = CheckpointId { start: point.start, pop_time: Timestamp(point.pop_time) };
        self.redelivered.extend(queue.filter(|_| tools.popper.owns(point)).map(|(_, queue)| (queue, id, done)));
        if self.open.get(at).is_none() {
            // The committed offset reaches the disk seconds later. After a crash in between the mark prevents that
            // messages which were acknowledged meanwhile come again.
            tools.log.put_done(self.queue.topic(), self.queue.id(), at);
        }
    }

    /// Delivers the messages of a checkpoint again whose renewal has ended. Failures are tried again in the next turn.
    fn release(&mut self, at: i64, expired: &Expired, phase: RevivalPhase, tools: &mut Tools<'_>) {
        let is_shared = self.owned.renewal(at).is_some_and(|renewal| renewal.lease.is_some());
        let done = unless_deleted(expired, tools, |tools| {
            if !is_shared || !tools.popper.owns(&expired.point) {
                return redeliver(expired, tools, |_, _| false);
            }
            let Expired { point, offsets, .. } = expired;
            let Some(handover) = self.owned.handover(at) else { return Vec::new() };
            if let Some(consumed) = handover.take_consumed(&point.group, tools.offsets) {
                return consumed;
            }
            match tools.popper.dispose_of(&OpenCheckpoint { point, resets: tools.resets, revive_queue: &self.queue }) {
                Disposal::Drop => offsets.clone(),
                Disposal::Wait => Vec::new(),
                Disposal::Adopted(lease) => {
                    self.owned.set_lease(at, lease);
                    Vec::new()
                }
                Disposal::Copy(readers) => handover.copy(expired, &readers, phase, tools),
            }
        });
        let Some(done) = done else { return self.owned.remove(at) };
        self.acknowledge_owned(at, &expired.point, done, tools);
    }

    /// Removes messages from the checkpoint `at`, which has an owner, and logs that.
    fn acknowledge_owned(&mut self, at: i64, point: &CheckPoint<'_>, done: Vec<i64>, tools: &Tools<'_>) {
        if done.is_empty() {
            return;
        }
        self.owned.finish(at, &done);
        if let Some((_, queue)) = tools.popper.subscriptions.find_queue(&point.topic, &point.group, point.queue_id) {
            let id = CheckpointId { start: point.start, pop_time: Timestamp(point.pop_time) };
            queue.lock().in_flight.ack(id, &done);
            tools.offsets.mark_changed();
        }
        // Unlike a mark, an acknowledgement also tells the recovery that the messages are no longer in flight.
        if let Err(refusal) = tools.log.put_ack_into(self.queue.topic(), self.queue.id(), &point.ack(done), 0) {
            tracing::warn!(reason = %refusal.remark, "a revived checkpoint was not marked as done");
        }
    }

    /// Stores a checkpoint for one message, to try again after a pause that grows. False: it cannot be stored.
    fn put_again(&self, point: &CheckPoint<'static>, offset: i64, tools: &Tools<'_>) -> bool {
        let times = point.put_again.as_deref().map_or(0, |times| times.parse::<usize>().unwrap_or(PAUSES.len()));
        if times >= PAUSES.len() && tools.gives_up {
            tracing::error!(topic = %point.topic, queue = point.queue_id, offset, group = %point.group, "a popped message could not be delivered again, and is given up");
            return true;
        }
        let pause = PAUSES[times.min(PAUSES.len() - 1)] * 1000;
        let again = CheckPoint {
            // Without `phys` a former name may not be recognized.
            broker: if tools.popper.owns(point) { Some(tools.own.into()) } else { point.broker.clone() },
            start: offset,
            distances: vec![0],
            phys: None,
            next: None,
            invisible_time: point.invisible_time.saturating_add(pause),
            put_again: Some((times + 1).to_string()),
            ..point.clone()
        };
        tools.log.put_check_point(self.queue.id(), &again.finish()).is_ok()
    }
}

/// The acknowledged offsets of a checkpoint, if this broker has made the pop and still has others of it in flight.
fn acknowledged(popper: &Popper, point: &CheckPoint<'_>) -> Option<Vec<i64>> {
    let id = CheckpointId { start: point.start, pop_time: Timestamp(point.pop_time) };
    if id.pop_time < *popper.serving_since.lock() || !popper.owns(point) || point.put_again.is_some() {
        return None;
    }
    let (_, queue) = popper.subscriptions.find_queue(&point.topic, &point.group, point.queue_id)?;
    let state = queue.lock();
    let unacked = &state.in_flight.get(id)?.unacked;
    let is_unacked = |offset: &i64| unacked.iter().any(|distance| id.start + i64::from(*distance) == *offset);
    Some((0..point.len()).map(|index| point.offset_at(index)).filter(|offset| !is_unacked(offset)).collect())
}

/// Downloads the remote messages of checkpoints into the cache. [`redeliver`] handles the failures.
fn prefetch<'e>(checkpoints: impl Iterator<Item = &'e Expired>, tools: &Tools<'_>) {
    let (store, mut remote) = (tools.store, Vec::new());
    for Expired { point, offsets, .. } in checkpoints.filter(|it| store.is_tiered() && tools.popper.owns(&it.point)) {
        let Some(queue) = store.queue(&point.topic, point.queue_id) else { continue };
        remote.extend(offsets.iter().filter(|at| **at < queue.local_min_offset()).map(|at| (queue.clone(), *at)));
    }
    store.map_with_downloads(remote, |(queue, offset)| store.queue_record(queue, *offset).map(drop));
}

/// Runs `deliver` while topic and group of a checkpoint cannot be deleted. It returns `None` if one of them was.
fn unless_deleted<'t, T>(
    expired: &Expired,
    tools: &mut Tools<'t>,
    deliver: impl FnOnce(&mut Tools<'t>) -> T,
) -> Option<T> {
    let (point, popper) = (&expired.point, tools.popper);
    let affected = [&point.topic, origin(&point.topic, &point.group), &names::retry_topic(&point.group)];
    let _no_deletion = popper.tables.topics.deletion_lock.shared(affected);
    let is_deleted = popper.is_deleted(point.place(), Timestamp(point.pop_time), expired.log_end);
    if popper.owns(point) && (is_deleted || !tools.retry.is_current(point)) {
        let (topic, group) = (&point.topic, &point.group);
        tracing::info!(%topic, %group, "popped messages are not delivered again: their topic or group was deleted");
        return None;
    }
    Some(deliver(tools))
}

/// Copies messages to their retry topic. `postpone` gets the offsets for which that is not possible now, and returns
/// whether it takes care of them. Returns the offsets that are done.
fn redeliver(expired: &Expired, tools: &mut Tools<'_>, postpone: impl Fn(i64, &Tools<'_>) -> bool) -> Vec<i64> {
    let point = &expired.point;
    let is_own = tools.popper.owns(point);
    let mut done = Vec::new();
    for &offset in &expired.offsets {
        let retried =
            if is_own { tools.retry.put(point, offset) } else { tools.retry.put_from_elsewhere(point, offset) };
        match retried {
            Retried::Done => _ = tools.revived.insert((point.topic.to_string(), point.group.to_string())),
            Retried::Gone => {}
            Retried::Later if !postpone(offset, tools) => continue,
            Retried::Later => {}
        }
        done.push(offset);
    }
    done
}
