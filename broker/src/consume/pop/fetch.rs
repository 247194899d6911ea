//! Takes messages from the queues of a topic and of its retry topic.
//!
//! A queue is read under its lock, and the messages are recorded as in flight before they leave.

use std::sync::Arc;
use std::time::Instant;

use config::BrokerConfig;
use config::member_groups::parent_of;
use remoting::attributes::starts_as_requested;
use smallvec::SmallVec;
use store::queue::Bound;
use store::{Queue, ReadError, ReadRequest, ReadResult, ReadStatus};

use super::clock::{CheckpointId, Timestamp};
use super::in_flight::{Batch, Buffered, FlushScope};
use super::order::{self, Attempt, Place};
use super::popped::MAX_RESPONSE_BYTES;
use super::ready::{MAX_VISITED_QUEUES, is_wide, queue_count};
use super::record::CheckPoint;
use super::request::Fetch;
use super::role::needs_master;
use super::{
    ALL_QUEUES, Event, GroupQueue, InitialPosition, MEMORY, ORDERED, Popped, Popper, QueueState, ScanOptions,
    ScanOrder, TopicKind,
};
use crate::access::filter::BatchFilter;
use crate::base::limits::{LimitExceeded, Priority};
use crate::base::message::refusal::Refusal;
use crate::base::names;
use crate::consume::rate_limit::Permit;
use crate::metadata::tables::offsets::{Position, Positions};
use crate::metadata::tables::topics::Topic;
use crate::produce::send::random_queue;

/// One pass over the queues.
pub(super) struct Scan<'a> {
    pub(super) popper: &'a Popper,
    config: &'a BrokerConfig,
    pub(super) fetch: &'a Fetch,
    pub(super) max_messages: usize,
    now: Timestamp,
    read: ReadResult,
    pub(super) popped: Popped,
    failure: Option<Refusal>,
}

/// The queue that a [`Scan`] is at.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    topic: &'a Topic,
    pub(super) kind: TopicKind,
    pub(super) positions: &'a Positions<'a>,
    pub(super) queue: &'a Arc<GroupQueue>,
}

impl Popper {
    /// Takes messages without waiting. The caller dispatches afterwards. The failure of a queue is returned only if no
    /// other queue has messages. A pop that has waited for the group's rate brings its `permit`.
    #[inline]
    pub(super) fn fetch(
        &self,
        config: &BrokerConfig,
        fetch: &Fetch,
        permit: Option<Permit>,
    ) -> Result<Popped, Refusal> {
        let Some(limiter) = &fetch.rate_limiter else { return self.scan(config, fetch, fetch.max_messages) };
        let Some(permit) = permit.or_else(|| limiter.try_acquire(fetch.max_messages)) else {
            // A new group must get its position now, or it would skip the messages that arrive while it waits.
            return Ok(Popped { is_throttled: true, left: SmallVec::new(), ..self.scan(config, fetch, 0)? });
        };
        let popped = self.scan(config, fetch, fetch.max_messages.min(permit.messages()))?;
        permit.spend(popped.len() as u64);
        Ok(popped)
    }

    fn scan(&self, config: &BrokerConfig, fetch: &Fetch, max_messages: usize) -> Result<Popped, Refusal> {
        let (now, ordered) = (Timestamp::now(), fetch.attempt_id.is_some());
        let mut popped = Popped::new(self.clock.pop_time(now).0, if ordered { ORDERED } else { self.log.next_queue() });
        popped.counts = ordered.then(String::new);
        let subscription = &fetch.subscription;
        let topic = self.topic(subscription.topic())?;
        if max_messages > 0 && self.is_held_back(&topic, subscription.group(), ordered) {
            // The group still gets its first position. Its release wakes the pops that wait.
            return Ok(Popped { left: SmallVec::new(), ..self.scan(config, fetch, 0)? });
        }
        let random = random_queue(ScanOptions::RANDOM_RANGE).unwrap_or_default();
        let priority_factor = self.priority_factor(&topic, subscription.group());
        let order = ScanOrder::new(config, ScanOptions { random, ordered, priority_factor });
        let read = ReadResult::default();
        let mut scan = Scan { popper: self, config, fetch, max_messages, now, read, popped, failure: None };
        let retry_topics = || self.retry_topics(config, subscription.topic(), subscription.group());
        if ordered {
            // These messages are redriven, or stem from concurrent consumption. They get a response of their own.
            retry_topics().iter().for_each(|retry| scan.topic(retry, 0..retry.read_queue_nums));
            if !scan.popped.is_empty() {
                scan.popped.left.push(Event::Queue(fetch.queue_id));
                return Ok(scan.popped);
            }
        }
        for kind in order.topics() {
            if kind.is_retry() && fetch.is_shared_pull() {
                // The members pull their own retry topic, and cannot commit the messages of another one.
            } else if kind.is_retry() {
                let mut retries = retry_topics();
                retries.sort_by_key(|retry| TopicKind::of(&retry.topic_name) != kind);
                retries.iter().for_each(|retry| scan.topic(retry, order.queues(retry.read_queue_nums)));
            } else if fetch.queue_id == ALL_QUEUES && priority_factor.is_none() && is_wide(&topic) {
                scan.ready_queues(&topic);
            } else if fetch.queue_id == ALL_QUEUES {
                scan.topic(&topic, order.queues(topic.read_queue_nums));
            } else if fetch.queue_id < topic.read_queue_nums {
                scan.topic(&topic, [fetch.queue_id]);
            }
        }
        match scan.failure {
            Some(failure) if scan.popped.is_empty() => Err(failure),
            _ => Ok(scan.popped),
        }
    }

    /// See [`Topic::holds_back`].
    #[inline]
    pub(super) fn is_held_back(&self, topic: &Topic, group: &str, is_ordered: bool) -> bool {
        topic.move_role().is_some() && topic.holds_back(group, self.tables.groups.get(group).as_deref(), || is_ordered)
    }

    /// Whether a group has so many messages of a queue in flight that it gets no more (`popInflightMessageThreshold`).
    pub(super) fn is_throttled(&self, config: &BrokerConfig, state: &mut QueueState) -> bool {
        config.enable_pop_message_threshold && {
            state.in_flight.expire(Timestamp(self.revived()));
            state.in_flight.messages() as i64 > config.pop_inflight_message_threshold
        }
    }
}

impl<'a> Scan<'a> {
    fn topic(&mut self, topic: &Topic, queue_ids: impl IntoIterator<Item = i32>) {
        let Some(positions) = self.positions(topic) else { return };
        let kind = TopicKind::of(&topic.topic_name);
        for id in queue_ids {
            if !is_wide(topic) || self.skip_idle(topic, &positions, id).is_none() {
                self.visit(topic, kind, &positions, id);
            }
        }
    }

    /// Visits only the queues that may have messages, and only until the response is full.
    fn ready_queues(&mut self, topic: &Topic) {
        let Some(positions) = self.positions(topic) else { return };
        let fetch = self.fetch;
        let (ready, arrivals) =
            (&fetch.subscription.ready, fetch.subscription.listeners.arrivals.get_or_init(Default::default));
        let Some(mut round) = ready.begin(queue_count(topic), arrivals, positions.rewinds()) else {
            return self.topic(topic, 0..topic.read_queue_nums);
        };
        let mut visits = 0;
        while let Some(id) = ready.next(&mut round) {
            if self.popped.len() >= self.max_messages || visits >= MAX_VISITED_QUEUES && !self.popped.is_empty() {
                // Another pop continues here.
                return self.popped.left.push(Event::Queue(id));
            }
            let queue = self.skip_idle(topic, &positions, id);
            let queue = queue.or_else(|| Some(self.visit(topic, TopicKind::Normal, &positions, id)?.queue.clone()));
            let is_caught_up =
                |queue: Arc<Queue>| positions.get(id).is_some_and(|position| position.next_pop == queue.max_offset());
            ready.visited(id, || queue.is_some_and(is_caught_up));
            visits += 1;
        }
    }

    fn positions(&mut self, topic: &Topic) -> Option<Positions<'a>> {
        let offsets = &self.popper.tables.offsets;
        let group = self.fetch.subscription.group();
        let positions = offsets.positions_or_create(group, &topic.topic_name, queue_count(topic));
        positions.map_err(|exceeded| self.failure = Some(exceeded.into())).ok()
    }

    /// Returns a queue of a wide topic if it needs no visit, because the group has neither state nor messages there.
    fn skip_idle(&self, topic: &Topic, positions: &Positions<'_>, id: i32) -> Option<Arc<Queue>> {
        let subscription = &self.fetch.subscription;
        let queue = self.popper.unopened_queue(subscription, topic, id)?;
        let place = Place { topic: queue.topic(), group: subscription.group(), queue_id: id };
        if !self.popper.is_master()
            || subscription.is_closed()
            || self.popper.store.check_restored(place.topic, id).is_err()
            || self.fetch.attempt_id.is_some() && self.popper.parts.order.contains(place)
        {
            return None;
        }
        self.popper.tables.offsets.take_reset(place.group, place.topic, id);
        let end = queue.max_offset();
        let position = match positions.get(id) {
            Some(position) => position,
            // These cases may need a record, see `initialize`.
            None if positions.is_empty() || queue.min_offset() < end => return None,
            None => positions.initialize::<LimitExceeded>(id, end, || Ok(())).ok()?,
        };
        (position.committed == end && position.next_pop == end).then_some(queue)
    }

    /// Takes messages from a queue, and returns it unless that fails.
    #[inline]
    fn visit(&mut self, topic: &Topic, kind: TopicKind, positions: &Positions<'_>, id: i32) -> Option<Arc<GroupQueue>> {
        let queue = self.popper.open_queue(&self.fetch.subscription, topic, id).map_err(Refusal::from);
        let scanned =
            queue.and_then(|queue| self.queue(Source { topic, kind, positions, queue: &queue }).map(|()| queue));
        scanned.map_err(|failure| self.failure = Some(failure)).ok()
    }

    fn queue(&mut self, source: Source<'_>) -> Result<(), Refusal> {
        let (popper, queue) = (self.popper, &source.queue.queue);
        if let Err(ReadError::Unavailable(missing)) = popper.store.check_restored(queue.topic(), queue.id()) {
            self.popped.download.get_or_insert(missing);
            return Ok(());
        }
        let unread = || (queue.max_offset() - popper.next_offset(&source.queue.group, queue)).max(0);
        let is_ordered = self.fetch.attempt_id.is_some();
        // A slave cannot write checkpoints. An empty response would hide that messages are waiting for the master.
        if !is_ordered && popper.may_act_as_master() && unread() > 0 {
            return Err(needs_master());
        }
        let can_pop = popper.is_master() || is_ordered && popper.may_act_as_master();
        let Some(mut state) = can_pop.then(|| source.queue.begin_read()).flatten() else {
            self.popped.rest += unread();
            return Ok(());
        };
        if queue.is_deleted() || self.fetch.subscription.is_closed() {
            return Ok(());
        }
        // The returned messages of a shared queue count as in flight, and only a pull can take them.
        if popper.is_throttled(self.config, &mut state) && !self.fetch.is_shared_pull() {
            self.popped.rest += unread();
            return Ok(());
        }
        // The position is reset already. Until the notice for pull consumers is taken, commits are ignored.
        let offsets = &popper.tables.offsets;
        let group = &source.queue.group;
        if !self.fetch.is_shared_pull() || offsets.shared_recovery_time(group, queue.topic(), queue.id()).is_none() {
            offsets.take_reset(group, queue.topic(), queue.id());
        }
        if self.fetch.attempt_id.is_some() && !state.in_flight.buffer().is_empty() {
            // An ordered pop starts at the committed offset.
            popper.flush(source.queue, &mut state, FlushScope::All)?;
        }
        let position = match source.positions.get(queue.id()) {
            Some(position) => position,
            None => self.initialize(source)?,
        };
        if let Some(attempt) = self.fetch.attempt() {
            popper.parts.order.align(source.queue.place(), position.committed);
            if popper.parts.order.is_blocked(source.queue.place(), attempt, self.now.0) {
                // Its messages do not count as left. Waiting pops are woken when the queue is free.
                return Ok(());
            }
        }
        let next = match &self.fetch.claim {
            Some(claim) => self.take_shared(source, &mut state, claim)?,
            None => self.take(source, &mut state, position)?,
        };
        self.popped.leave(source.kind, queue.id(), source.queue.end_read(state).saturating_sub(next));
        Ok(())
    }

    /// Gives the group its first position in a queue.
    fn initialize(&self, source: Source<'_>) -> Result<Position, Refusal> {
        let queue = &source.queue.queue;
        let min = queue.min_offset();
        let from_earliest = self.fetch.initial_position == InitialPosition::Earliest || source.kind.is_retry();
        let store = &self.popper.store;
        let is_new = || store.with_downloads(|| source.positions.is_new_queue(store, queue));
        let is_requested = starts_as_requested(&source.topic.attributes) || parent_of(&source.queue.group).is_some();
        // By default the last message is delivered, as in Java.
        let latest = (queue.max_offset() - i64::from(!is_requested)).max(0);
        let offset = match &self.fetch.claim {
            Some(claim) if !source.kind.is_retry() => claim.start_in(queue),
            _ if from_earliest || is_new()? || !is_requested && self.starts_in_memory(queue) => min,
            _ => latest.min(self.first_since_creation(source)?.unwrap_or(i64::MAX)),
        };
        // After a crash the group must not count as new, or it would skip to the end once more. One record is enough
        // for all queues that it reads from their first message on.
        let needs_record = !source.kind.is_retry() && (offset > min || source.positions.is_empty());
        source.positions.initialize(queue.id(), offset, || {
            match needs_record.then(|| self.popper.write_position(source.queue, offset)) {
                Some(Err(failure)) if !from_earliest => Err(failure),
                _ => Ok(()),
            }
        })
    }

    /// The offset of the first message that was stored since the group's creation.
    fn first_since_creation(&self, source: Source<'_>) -> Result<Option<i64>, ReadError> {
        let created_at = self.popper.tables.groups.created_at(&source.queue.group);
        created_at.map(|time| self.popper.store.search_offset(&source.queue.queue, time, Bound::Lower)).transpose()
    }

    /// Whether a queue counts as new because its very first message is probably in memory.
    fn starts_in_memory(&self, queue: &Queue) -> bool {
        let store = &self.popper.store;
        let phys = || queue.entry(0).and_then(|entry| u64::try_from(entry.unit.phys).ok());
        self.config.init_pop_offset_by_check_msg_in_mem
            && queue.min_offset() <= 0
            && phys().is_some_and(|phys| store.wrote().get().saturating_sub(phys) <= store.hot_bytes())
    }

    /// Reads from the position on, and adds what it finds to the result. Returns the offset of the next pop.
    pub(super) fn take(
        &mut self,
        source: Source<'_>,
        state: &mut QueueState,
        mut position: Position,
    ) -> Result<i64, Refusal> {
        let queue = &source.queue.queue;
        let room = self.max_messages.saturating_sub(self.popped.len());
        if room == 0 || !self.popped.accepts(source.kind) || position.next_pop == queue.max_offset() {
            return Ok(position.next_pop);
        }
        let started = Instant::now();
        let mut request =
            ReadRequest { offset: position.next_pop, max_messages: room as i32, max_bytes: MAX_RESPONSE_BYTES as i32 };
        self.read(source, &request)?;
        let is_outside = matches!(
            self.read.status,
            ReadStatus::OffsetTooSmall | ReadStatus::OffsetOverflowBadly | ReadStatus::OffsetFoundNull
        );
        if is_outside && self.read.next_offset != request.offset {
            let (group, topic, from, to) = (&source.queue.group, queue.topic(), request.offset, self.read.next_offset);
            tracing::warn!(%group, topic, queue = queue.id(), from, to, "a pop began outside the queue");
            self.popper.tables.stats.expired.skip(group, queue, from);
            self.popper.flush(source.queue, state, FlushScope::All)?;
            let corrected = Position::at(to);
            source.positions.update(queue.id(), position.epoch, |position| *position = corrected);
            (position, request.offset) = (corrected, to);
            self.read(source, &request)?;
        }
        let (start, next) = (request.offset, self.read.next_offset);
        if self.read.status != ReadStatus::Found {
            if next > start {
                // Messages that the filter drops count as consumed. Otherwise the lag would grow for ever.
                source.positions.update(queue.id(), position.epoch, |position| match position.committed == start {
                    true => position.advance(next),
                    false => position.next_pop = next,
                });
                self.popped.moved = true;
            }
            return Ok(next);
        }
        if !self.popped.has_room_for(self.read.bytes) {
            return Ok(start);
        }
        let id =
            self.popper.issue_id(state, CheckpointId { start, pop_time: Timestamp(self.popped.pop_time) }, self.now)?;
        if id.pop_time.0 != self.popped.pop_time && !self.popped.is_empty() {
            // All batches of a response have one pop time, and this queue has used it.
            return Ok(start);
        }
        self.popped.pop_time = id.pop_time.0;
        match self.fetch.attempt() {
            Some(attempt) => self.record_ordered(source, position, attempt)?,
            None => self.record_concurrent(source, state, position, id)?,
        }
        let reading = self.popper.tables.stats.reading(&source.queue.group, queue.topic());
        let user = !names::is_system_group(&source.queue.group) && source.topic.send_cache.user;
        let (count, bytes) = (self.read.records.len() as u64, self.read.bytes as u64);
        self.popper.tables.stats.got(&reading, queue.id(), count, bytes, started.elapsed(), user);
        self.popped.is_cold |= self.popper.store.is_on_disk(&self.read.records);
        let messages = self.read.offsets.iter().copied().zip(self.read.records.drain(..));
        self.popped.add(source.kind, queue.id(), start, messages.collect());
        Ok(next)
    }

    /// A message that is being downloaded ends the read at its own offset.
    #[inline]
    fn read(&mut self, source: Source<'_>, request: &ReadRequest) -> Result<(), ReadError> {
        let (group, queue, filter) = (&source.queue.group, &source.queue.queue, &self.fetch.filter);
        self.read.records.reserve(self.max_messages.min(CheckPoint::MOST));
        let read = match BatchFilter::of(filter).filter(|_| queue.is_batch() || source.kind.is_retry()) {
            Some(filter) => {
                self.popper.read(group, queue, request, &filter, &mut self.read).map(|()| filter.trim(&mut self.read))
            }
            None => self.popper.read(group, queue, request, filter, &mut self.read),
        };
        match read {
            Err(ReadError::Unavailable(missing)) if missing.is_remote() => {
                self.popped.download.get_or_insert(missing);
                Ok(())
            }
            read => read,
        }
    }

    fn record_concurrent(
        &mut self,
        source: Source<'_>,
        state: &mut QueueState,
        position: Position,
        id: CheckpointId,
    ) -> Result<(), Refusal> {
        state.in_flight.expire(Timestamp(self.popper.revived()));
        state.in_flight.check_growth()?;
        let set_next =
            |next| _ = source.positions.update(source.queue.queue.id(), position.epoch, |it| it.next_pop = next);
        let batch = Batch {
            unacked: self
                .read
                .offsets
                .iter()
                .map(|offset| i32::try_from(offset - id.start).unwrap_or(i32::MAX))
                .collect(),
            invisible_time: self.fetch.renewal.as_ref().map_or(self.fetch.invisible_time, |renewal| renewal.limit),
            renewal: self.fetch.renewal.clone(),
            buffered: Some(Buffered { revive_queue: self.popped.revive_queue, epoch: position.epoch, has_acks: false }),
        };
        set_next(self.read.next_offset);
        let durable = self.popper.add_batch(source.queue, state, id, batch).inspect_err(|_| set_next(id.start))?;
        // A later record covers the earlier ones.
        self.popped.durable = durable.or(self.popped.durable.take());
        Ok(())
    }

    /// Blocks the queue. The position stays at the first message until that is acknowledged.
    fn record_ordered(&mut self, source: Source<'_>, position: Position, attempt: Attempt<'_>) -> Result<(), Refusal> {
        let (order, place, offsets) = (&self.popper.parts.order, source.queue.place(), &self.read.offsets);
        if let Err(exceeded) = MEMORY.check(0, Priority::Low)
            && !order.contains(place)
        {
            return Err(exceeded.into());
        }
        // While the journal cannot be written, pops leave their queues as they are.
        order.journal.commit()?;
        let time = self.popped.pop_time;
        let pop = order::Pop {
            attempt,
            max_retries: self.fetch.max_retries,
            time,
            offsets,
            renewal: self.fetch.renewal.clone(),
        };
        order.record_pop(place, pop, self.popped.counts.get_or_insert_default(), self.now.0);
        let durable = order.journal.commit().inspect_err(|_| {
            for offset in offsets {
                order.suspend(place, *offset, time);
                order.change(place, *offset, time, self.now.0);
            }
        })?;
        self.popped.durable = durable.or(self.popped.durable.take());
        let redeliveries = order.redeliveries(place).into_iter();
        self.popped.redeliveries.extend(redeliveries.map(|(offset, count)| ((place.queue_id, offset), count)));
        if let Some(first) = offsets.first() {
            source.positions.update(place.queue_id, position.epoch, |position| position.advance(*first));
        }
        Ok(())
    }
}
