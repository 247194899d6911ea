//! The batch that locks a queue of an ordered group.

use super::lease::{Lease, LeaseId, State};
use super::position::{Position, Version};
use crate::operation::Millis;

#[derive(Clone, Default)]
pub struct OrderLock {
    batch: Vec<Lease>,
    older: Vec<Vec<Lease>>,
    /// The broker may have lost the batch, or have an older one.
    in_doubt: bool,
    /// No batch so far is invisible after this time.
    latest_timeout: Millis,
    /// The offsets that acks have passed since the last flush.
    unflushed: Vec<(i64, Version)>,
}

impl OrderLock {
    pub fn open(&self) -> impl Iterator<Item = &Lease> {
        self.batch.iter().filter(|lease| lease.state == State::Open)
    }

    /// `None`: either is right.
    pub fn is_locked(&self, now: Millis) -> Option<bool> {
        if self.in_doubt && now < self.latest_timeout {
            return None;
        }
        Some(self.open().any(|lease| now < lease.visible_at))
    }

    /// The alternatives for the offsets in flight. Acknowledged ones after `from` count, because they come again if an
    /// earlier one times out.
    pub fn in_flight(&self, from: i64, now: Millis) -> Vec<Vec<i64>> {
        let offsets = |batch: &Vec<Lease>| batch.iter().map(|lease| lease.offset).filter(|at| *at >= from).collect();
        match self.is_locked(now) {
            Some(false) => vec![Vec::new()],
            Some(true) => vec![offsets(&self.batch)],
            None => self.older.iter().chain([&self.batch, &Vec::new()]).map(offsets).collect(),
        }
    }

    pub fn replace(&mut self, batch: Vec<Lease>) {
        self.latest_timeout = batch.iter().map(|lease| lease.visible_at).fold(self.latest_timeout, Millis::max);
        self.older.push(std::mem::replace(&mut self.batch, batch));
        self.in_doubt = false;
    }

    pub fn doubt(&mut self) {
        self.in_doubt = true;
    }

    /// After a restart the broker cannot tell a batch that a reset has removed from one that it has lost.
    pub fn restart(&mut self) {
        self.in_doubt |= self.batch.is_empty();
    }

    /// Whether the model knows what the broker may do with a handle.
    pub fn can_predict(&self, id: LeaseId) -> bool {
        !self.in_doubt || self.batch.iter().any(|lease| lease.id == id)
    }

    pub fn change(&mut self, id: LeaseId, visible_at: Millis) {
        if let Some(lease) = self.batch.iter_mut().find(|lease| lease.id == id) {
            lease.visible_at = visible_at;
            self.latest_timeout = self.latest_timeout.max(visible_at);
        }
    }

    /// Moves the position to the first unacknowledged message.
    pub fn ack(&mut self, id: LeaseId, position: &mut Position) {
        let Some(lease) = self.batch.iter_mut().find(|lease| lease.id == id) else { return };
        lease.state = State::Acked;
        let offset = lease.offset;
        let end = self.batch[self.batch.len() - 1].offset + 1;
        let first_open = |from| self.open().map(|lease| lease.offset).find(|open| *open >= from).unwrap_or(end);
        let next = first_open(0);
        let moved = |from: i64| match (offset < from, self.in_doubt) {
            (true, _) => from..=from,
            (false, false) => next..=next,
            (false, true) => from..=first_open(from),
        };
        let unset = position.candidates().filter(Option::is_none);
        let candidates: Vec<_> = position.candidates().flatten().flat_map(moved).map(Some).chain(unset).collect();
        position.set(candidates);
        if let Some(passed) = self.batch.iter().rfind(|lease| lease.offset < next && !self.in_doubt) {
            self.unflushed.push((passed.offset, position.version()));
        }
    }

    pub fn flush(&mut self, position: &mut Position) {
        for (offset, version) in self.unflushed.drain(..) {
            position.save_passed(offset, version);
        }
    }
}
