//! Restores positions and in-flight messages at startup and at a promotion: the saved or replicated state, plus the
//! commit log after it.
//!
//! That state is some seconds old. A checkpoint that moved a position has the new one, so the last such record says where
//! the group is. Redelivery needs none of this: it follows from the checkpoints alone.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use config::system_names::TRANSACTION_GROUP;
use remoting::body::fastjson;
use store::lmq::split_lite;
use store::record::RecordView;
use store::{Queue, Store};

use super::clock::{CheckpointId, InvisibleTime, Timestamp};
use super::in_flight::Batch;
use super::logged::Logged;
use super::order::{self, Place};
use super::record::{ACK, Ack, BATCH_ACK, CHECK_POINT, CheckPoint, ORDER};
use super::renewal::Renewal;
use super::revive::is_in_queue;
use super::revive_log::{LOG_END, OWNER, REVIVE_GROUP};
use super::{Popper, TopicKind, origin};
use crate::base::message::properties::Known;
use crate::base::names;
use crate::base::queue_search::replayed_record;
use crate::consume::offset_reuse;
use crate::metadata::tables::Tables;
use crate::metadata::tables::offsets::{Offsets, SnapshotSource};
use crate::metadata::tables::topics::Ownership;

/// A file without a log offset may lack the pops of so long before its modification time.
const SAVE_MARGIN: Duration = Duration::from_secs(1);
/// The most records that are searched in a queue. There are more only if the offsets could not be saved for long.
const MAX_RECORDS: usize = 1_000_000;

enum Record {
    Checkpoint(CheckPoint<'static>, Option<Owned>),
    Ack(Ack<'static>),
    Ordered(order::Record),
}

/// The properties of a checkpoint with an owner.
struct Owned {
    renewal: String,
    revive_queue: i32,
    /// The end of the log when its original was written.
    log_end: Option<u64>,
}

impl Popper {
    /// Called before the broker serves as the master, when the whole log is readable. The log is replayed only after a
    /// crash or a failover: after a graceful shutdown the file is right, also when an operator has edited it.
    pub(crate) fn restore_offsets(&self) {
        *self.serving_since.lock() = Timestamp::now();
        self.owners.start_serving(Timestamp::now());
        if self.tables.identity.role.is_slave() {
            if !self.is_in_controller_mode() {
                self.restore_pops();
            }
            return;
        }
        // A replica learns former names from this table, see `former_names`.
        self.tables.topics.persist_if_changed();
        if self.tables.offsets.saved_log_offset().is_some_and(|saved| saved > self.store.wrote().get()) {
            // The store cannot notice this loss if only `config/` is left of it.
            offset_reuse::note_loss(&self.tables.store_config.load());
        }
        let rewound = self.rewind_positions();
        self.restore_retry_topics();
        let store = &self.store;
        self.parts.order.drop_lost(|place| store.queue(place.topic, place.queue_id).map_or(0, |it| it.max_offset()));
        if !self.journal().is_open() {
            if self.tables.store_config.load().enable_lmq {
                self.tables.offsets.drop_stale_lite_offsets(&self.store);
            }
            // Nothing expires until the redelivery has looked at it.
            self.set_revived(0);
            let replayed_from = self.restore_pops();
            if replayed_from.is_some() {
                self.owners.limit_recovered_pops(Timestamp::now());
            }
            self.restore_ordered_batches(replayed_from);
        }
        // Once a queue has new messages, a crash would leave no sign that the saved offset is stale.
        if rewound > 0
            && let Err(error) = self.tables.offsets.persist()
        {
            tracing::error!(%error, "cannot save the consumers' offsets");
        }
        if self.needs_recovery.swap(false, Ordering::AcqRel) {
            // They have waited although there may be messages.
            self.end_long_polls();
        }
    }

    /// In controller mode a broker starts as a replica. Notes from where its promotion replays the log, unless the master
    /// sends a newer state.
    pub(super) fn defer_recovery(&self) {
        let offsets = &self.tables.offsets;
        let store = &self.store;
        let end = store.wrote().get();
        let from = match self.was_killed.swap(false, Ordering::Relaxed) {
            true => first_unsaved(store, offsets, &self.revive_topics().collect::<Vec<_>>()),
            false => offsets.saved_log_offset().unwrap_or(end),
        };
        // The log may have been truncated.
        offsets.set_copied_at(from.min(end));
        let mut logged = self.logged.lock();
        logged.log_offset = Some(logged.log_offset.unwrap_or(from).min(end));
    }

    /// Returns the offset of the commit log from which it has replayed positions.
    fn restore_pops(&self) -> Option<u64> {
        let offsets = &self.tables.offsets;
        let store = &self.store;
        let topics: Vec<_> = self.revive_topics().collect();
        let was_killed = self.was_killed.swap(false, Ordering::Relaxed);
        let positions_from = offsets.copied_at().or_else(|| was_killed.then(|| first_unsaved(store, offsets, &topics)));
        let in_flight_from = self.restore_logged().or(positions_from);
        let from = positions_from.into_iter().chain(in_flight_from).min()?;
        for (phys, record) in records_from(store, &topics, from) {
            let [moves, counts] = [positions_from, in_flight_from].map(|from| from.is_some_and(|from| from <= phys));
            match record {
                Record::Checkpoint(point, owned) => {
                    let log_end = owned.as_ref().and_then(|owned| owned.log_end).unwrap_or(phys);
                    if !self.owns(&point) || self.is_deleted(point.place(), Timestamp(point.pop_time), Some(log_end)) {
                        continue;
                    }
                    if moves {
                        restore_position(store, offsets, &point);
                    }
                    // The entries reflect the original of such a copy. If they lack it, a reset has ended its count.
                    let is_copy = point.next.is_none() && in_flight_from.is_some_and(|from| log_end < from);
                    if counts && (!is_copy || self.is_in_flight(&point)) {
                        self.restore_checkpoint(&point, owned);
                    }
                }
                Record::Ack(ack) => {
                    if let Some((_, queue)) = self.subscriptions.find_queue(&ack.topic, &ack.group, ack.queue_id) {
                        let id = CheckpointId { start: ack.start, pop_time: Timestamp(ack.pop_time) };
                        queue.lock().in_flight.ack(id, ack.offsets());
                    }
                }
                Record::Ordered(record) => {
                    let place @ Place { topic, group, queue_id } = record.place();
                    if let Some(committed) = record.committed.filter(|at| moves && self.is_current(place, *at, phys)) {
                        offsets.replay_position(group, topic, queue_id, committed);
                    }
                }
            }
            offsets.mark_changed();
        }
        // Not before: a save during the replay must not claim to reflect the whole log.
        offsets.take_copied_at();
        positions_from
    }

    /// Restores the saved or replicated checkpoints, and returns their log offset.
    fn restore_logged(&self) -> Option<u64> {
        let mut logged = self.logged.lock();
        for checkpoint in logged.all() {
            match checkpoint {
                Some(checkpoint) if self.is_deleted(checkpoint.place, checkpoint.id.pop_time, None) => {}
                Some(checkpoint) => self.restore_batch(checkpoint, None),
                None => tracing::warn!(
                    "an entry of popSnapshot is corrupt: consumer lag lacks its messages until they time out"
                ),
            }
        }
        if self.is_in_controller_mode() { logged.log_offset } else { std::mem::take(&mut *logged).log_offset }
    }

    fn is_in_flight(&self, point: &CheckPoint<'_>) -> bool {
        let id = CheckpointId { start: point.start, pop_time: Timestamp(point.pop_time) };
        let queue = self.subscriptions.find_queue(&point.topic, &point.group, point.queue_id);
        queue.is_some_and(|(_, queue)| queue.lock().in_flight.get(id).is_some())
    }

    fn restore_checkpoint(&self, point: &CheckPoint<'_>, owned: Option<Owned>) {
        let renewal = owned.and_then(|owned| {
            self.owners.restore(&point.group, &owned.renewal).inspect(|it| it.set_revive_queue(owned.revive_queue))
        });
        let unacked = point.unacked().filter_map(|offset| i32::try_from(offset.checked_sub(point.start)?).ok());
        let checkpoint = Logged {
            place: point.place(),
            id: CheckpointId { start: point.start, pop_time: Timestamp(point.pop_time) },
            invisible_time: renewal.as_ref().map_or(InvisibleTime(point.invisible_time), |renewal| renewal.limit),
            unacked: unacked.collect(),
        };
        self.restore_batch(checkpoint, renewal);
    }

    /// Whether a record at `phys` that names an offset is about the present queue and group, not deleted or expired ones.
    fn is_current(&self, place: Place<'_>, offset: i64, phys: u64) -> bool {
        let Some(queue) = self.store.queue(place.topic, place.queue_id) else { return false };
        let first = queue.entry(queue.min_offset()).and_then(|entry| u64::try_from(entry.unit.phys).ok());
        offset <= queue.max_offset()
            && (queue.min_offset() < queue.local_min_offset() || first.is_some_and(|first| first < phys))
            && self.tables.groups.deletion(place.group).is_none_or(|deletion| deletion.log_offset <= phys)
    }

    /// Blocks the ordered queues again whose batches are in the journal. Lite topics take theirs from it later.
    fn restore_ordered_batches(&self, replayed_from: Option<u64>) {
        let offsets = &self.tables.offsets;
        let store = &self.store;
        let order = &self.parts.order;
        self.journal().open(self.log.clone(), store.clone(), self.revive_topics(), |record, phys| {
            let place @ Place { topic, group, queue_id } = record.place();
            let batch = record.batch.clone().filter(|batch| {
                batch.is_valid()
                    && !self.is_deleted(place, Timestamp(batch.pop_time()), None)
                    && self.is_current(place, batch.resume_offset().saturating_add(1), phys)
            })?;
            // Acknowledgements need a position, and the first one of a queue may not have been saved. A later one can
            // be missing if the journal is written ahead of it.
            let is_ahead = replayed_from
                .is_some_and(|from| (self.is_in_controller_mode() && from <= phys) || split_lite(topic).is_some());
            let position = offsets.position(group, topic, queue_id);
            if position.is_none_or(|position| is_ahead && position.committed < batch.resume_offset()) {
                offsets.replay_position(group, topic, queue_id, batch.resume_offset());
            }
            Some(batch.renewed(record.renewal.as_ref().and_then(|stored| self.owners.restore(group, stored))))
        });
        order.restore();
    }

    /// Moves positions back that would skip the next messages of their queue. A queue restarts at offset 0 if it is
    /// rebuilt after all its messages have expired. After a loss, [`offset_reuse::take_over`] moves the groups of applications.
    fn rewind_positions(&self) -> usize {
        let store = &self.store;
        let has_expired = store.awaits_restore() || store.retained_start() > 0;
        self.tables.offsets.rewind(|group, topic, queue_id| {
            let end = || store.queue(topic, queue_id).map_or(0, |queue| queue.max_offset());
            let saved = || self.tables.offsets.query(group, topic, queue_id).unwrap_or(0);
            let clamp = |next| store.clamp_position(topic, queue_id, next);
            match group {
                // Its offset is that of the last record that is done.
                REVIVE_GROUP => Some(clamp(saved().saturating_add(1)) - 1),
                TRANSACTION_GROUP => Some(clamp(saved())),
                _ => (has_expired && end() == 0).then(|| clamp(saved())),
            }
        })
    }

    /// Creates the retry topics and queues that have unconsumed retries but are missing from `topics.json`, because it
    /// could not be saved before a crash, or was replaced.
    fn restore_retry_topics(&self) {
        let Tables { topics, offsets, .. } = &*self.tables;
        let store = &self.store;
        let deleted = store.deletions().pending().topics;
        for (name, owner) in topics.retry_owners.recorded() {
            if deleted.contains(&name) || !topics.contains(&owner.topic) {
                continue;
            }
            let is_unconsumed = |queue: &Arc<Queue>| {
                offsets.query(&owner.group, &name, queue.id()).unwrap_or(0).max(queue.min_offset()) < queue.max_offset()
            };
            let last = store.queues_of(&name).into_iter().filter(is_unconsumed).map(|queue| queue.id()).max();
            if let Some(last) = last.filter(|last| topics.get(&name).is_none_or(|it| it.read_queue_nums <= *last)) {
                tracing::warn!(topic = name, "topics.json lacks a retry queue with unconsumed messages, creating it");
                topics.create_with_queues(&name, last + 1);
                if topics.retry_owners.get(&name).is_none() {
                    topics.retry_owners.set(&name, Ownership::Exclusive(owner));
                }
            }
        }
        topics.retry_owners.drop_orphans();
    }

    fn restore_batch(&self, Logged { place, id, invisible_time, unacked }: Logged<'_>, renewal: Option<Arc<Renewal>>) {
        let Place { topic, group, queue_id } = place;
        if let Some(queue) = self.store.queue(topic, queue_id).filter(|_| !unacked.is_empty()) {
            let subscription = self.subscriptions.of(origin(topic, group), group, Timestamp::now().0);
            let queue = subscription.queue(TopicKind::of(topic), queue_id, || queue);
            queue.lock().in_flight.insert(id, Batch { renewal, ..Batch::logged(unacked, invisible_time) });
        }
    }
}

impl SnapshotSource for Weak<Popper> {
    fn log_end(&self) -> u64 {
        self.upgrade().map_or(0, |popper| popper.store.wrote().get())
    }

    fn in_flight(&self) -> Vec<String> {
        match self.upgrade() {
            // The state log has the changes since.
            Some(popper) if popper.is_in_controller_mode() => popper.logged.lock().lines(),
            Some(popper) => popper.collect_logged().lines(),
            None => Vec::new(),
        }
    }
}

/// Takes the position from a checkpoint, if its queue is still the same and reaches that far.
fn restore_position(store: &Store, offsets: &Offsets, point: &CheckPoint<'_>) {
    let end = store.queue(&point.topic, point.queue_id).map_or(0, |queue| queue.max_offset());
    if let Some(next) = point.next.filter(|next| *next <= end && is_in_queue(store, point)) {
        offsets.replay_position(&point.group, &point.topic, point.queue_id, next);
    }
}

/// The queues that checkpoints and acknowledgements are appended to.
pub(super) fn queues(store: &Store, revive_topics: &[&str]) -> impl Iterator<Item = Arc<Queue>> {
    store.queue(names::TIMER_TOPIC, 0).into_iter().chain(revive_topics.iter().flat_map(|topic| store.queues_of(topic)))
}

/// The queue offsets of the last records of a queue with their offsets in the commit log, newest first.
fn newest(queue: &Queue) -> impl Iterator<Item = (i64, u64)> {
    let offsets = (queue.local_min_offset()..queue.max_offset()).rev().take(MAX_RECORDS);
    offsets.filter_map(|offset| Some((offset, queue.log_offset(offset)?)))
}

/// The offset of the commit log from which on the saved offsets may lack records.
fn first_unsaved(store: &Store, offsets: &Offsets, revive_topics: &[&str]) -> u64 {
    offsets.saved_log_offset().unwrap_or_else(|| {
        let Some(saved_at) = offsets.saved_at() else { return 0 };
        let first = queues(store, revive_topics).filter_map(|queue| {
            let is_newer = |offset| match store.try_store_time(&queue, offset) {
                Ok(None) | Err(_) => true,
                Ok(Some(time)) => Timestamp(time) + SAVE_MARGIN >= Timestamp(saved_at),
            };
            newest(&queue).take_while(|(offset, _)| is_newer(*offset)).last().map(|(_, phys)| phys)
        });
        first.min().unwrap_or_else(|| store.dispatched())
    })
}

/// The records from an offset of the commit log on, in its order, with their offsets there.
fn records_from(store: &Store, revive_topics: &[&str], from: u64) -> impl Iterator<Item = (u64, Record)> {
    let mut offsets = Vec::new();
    for queue in queues(store, revive_topics) {
        offsets
            .extend(newest(&queue).take_while(|(_, phys)| *phys >= from).map(|(at, phys)| (phys, at, queue.clone())));
    }
    offsets.sort_unstable_by_key(|(phys, ..)| *phys);
    offsets.into_iter().filter_map(move |(_, offset, queue)| {
        let record = replayed_record(store, &queue, offset)?;
        Some((record.offset(), parse(&RecordView::parse(&record).ok()?, revive_topics)?))
    })
}

fn parse(view: &RecordView<'_>, revive_topics: &[&str]) -> Option<Record> {
    let properties = view.properties();
    // Clients may send timer messages with any tag, and the timer stores a second copy of each record when it is due.
    let topic = properties.get(Known::RealTopic.name()).unwrap_or(view.topic());
    if !revive_topics.contains(&topic) || properties.get(Known::TimerDequeueMs.name()).is_some() {
        return None;
    }
    match properties.get(Known::Tags.name())? {
        CHECK_POINT => {
            let owned = properties.get(OWNER).map(|renewal| Owned {
                renewal: renewal.to_owned(),
                revive_queue: view.queue_id(),
                log_end: properties.get(LOG_END).and_then(|end| end.parse().ok()),
            });
            Some(Record::Checkpoint(fastjson::from_slice(view.body()).ok()?, owned))
        }
        ORDER => fastjson::from_slice(view.body()).ok().map(Record::Ordered),
        ACK | BATCH_ACK => fastjson::from_slice(view.body()).ok().map(Record::Ack),
        _ => None,
    }
}
