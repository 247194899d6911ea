//! Pops: single, waiting and under load.

use std::time::{Duration, Instant};

use test_support::LIMIT;

use super::Runner;
use crate::driver::Delivery;
use crate::model::{ClientId, Extent, LeaseId, QueueId, Renewal};
use crate::operation::{Color, Consumer, Filter, Group, PopArgs, RENEWED_INVISIBLE_TIME, Wake};
use crate::violation::{Checked, Invariant};

/// A fair random choice misses a queue this often with a probability below 1e-12.
const MAX_POPS_PER_QUEUE: usize = 40;
/// The retry topic comes first in one pop of so many (`popFromRetryProbability`).
const RETRY_PERIOD: usize = 5;

/// More than a queue has in one case.
const MAX_UPLOADS: usize = 20;

impl Runner {
    pub(super) fn wrap_pop(&self, args: PopArgs) -> PopArgs {
        let is_renewed_receive = args.owner.is_some() && self.client.is_receive(args);
        let invisible = if is_renewed_receive { RENEWED_INVISIBLE_TIME } else { args.invisible };
        PopArgs { queue: args.queue.map(|queue| self.model.wrap_queue(args.by.1, queue)), invisible, ..args }
    }

    fn owner(&self, args: PopArgs) -> Option<ClientId> {
        args.owner.map(|owner| self.model.client_id(args.by.0, owner))
    }

    fn ready(&self, args: PopArgs) -> Vec<QueueId> {
        self.model.subscriptions[&args.by].ready(args, self.server.now())
    }

    pub(super) async fn pop(&mut self, args: PopArgs) -> Checked<Vec<LeaseId>> {
        let owner = self.owner(args);
        if let Some(owner) = owner.filter(|_| self.client.is_receive(args)) {
            // A receive counts as a heartbeat.
            self.joined(args.by.0, owner);
        }
        let mut deliveries = self.client.pop(args, owner).await?;
        // A pop takes what is downloaded, and one whose filter drops all of that is empty.
        for _ in 0..if self.settings.is_tiered && args.filter != Filter::All { MAX_UPLOADS } else { 0 } {
            if deliveries.is_empty() {
                deliveries = self.client.pop(args, owner).await?;
            }
        }
        let enough = if self.settings.is_tiered { 1 } else { args.max };
        let extent = if deliveries.len() < enough { Extent::Complete } else { Extent::Partial };
        self.check_pop(args, &deliveries, extent)
    }

    fn check_pop(&mut self, args: PopArgs, deliveries: &[Delivery], extent: Extent) -> Checked<Vec<LeaseId>> {
        self.trace.push(format!("    got {deliveries:?}"));
        if args.owner.is_some() && self.client.is_receive(args) {
            // The flush writes the confirmation of the receive.
            self.server.advance(0);
        }
        let mut leases = Vec::new();
        for delivery in deliveries {
            let has_no_timeout = args.owner.is_some() && args.by.0 != Group::Fifo;
            self.check_invisible_time(delivery, if has_no_timeout { 0 } else { args.invisible })?;
            let mut lease = self.add_receipt(*delivery);
            if let Some(owner) = self.owner(args) {
                let renewal = Renewal::new(owner, delivery.pop_time(), args.invisible);
                lease.visible_at = renewal.first_end(self.model.members.contains(&(args.by.0, owner)));
                lease.renewal = Some(renewal);
            }
            leases.push((delivery.queue, lease));
        }
        self.model.of(args.by).pop(args, &leases, extent, self.server.now())?;
        Ok(leases.iter().map(|(_, lease)| lease.id).collect())
    }

    pub(super) async fn drain(&mut self, by: Consumer) -> Checked {
        loop {
            let ids = self.pop(PopArgs::new(by, 32, 9000)).await?;
            if ids.is_empty() {
                return Ok(());
            }
            for id in ids {
                self.ack(id).await?;
            }
        }
    }

    pub(super) async fn waiting_pop(&mut self, args: PopArgs, wake: Wake) -> Checked {
        while !self.pop(PopArgs { max: 32, ..args }).await?.is_empty() {}
        let now = self.server.now();
        if self.model.of(args.by).cursors.values().any(|cursor| cursor.lock.is_locked(now).is_none()) {
            // The model could not tell when the pop must wake.
            return Ok(());
        }
        self.client.start_waiting_pop(args, self.owner(args)).await;
        let deadline = Instant::now() + LIMIT;
        while !self.server.is_waiting(args) {
            let early = self.client.finish_waiting_pop(args, Duration::from_millis(1)).await?;
            let is_pending = early.is_none() && Instant::now() < deadline;
            Invariant::Response.require(is_pending, || format!("the pop does not wait: {early:?}"))?;
        }
        self.make_ready(args, wake).await?;
        let deliveries = self.client.finish_waiting_pop(args, LIMIT).await?.unwrap_or_default();
        Invariant::NoStarvation.require(!deliveries.is_empty(), || "the waiting pop got nothing".into())?;
        // The group's filter dates from the arrival of the request.
        let filter = self.model.of(args.by).filter;
        self.check_pop(args, &deliveries, Extent::Partial)?;
        self.model.of(args.by).filter = filter;
        Ok(())
    }

    /// Stops at the first step that makes a message ready, so that the waiting pop races with nothing.
    async fn make_ready(&mut self, args: PopArgs, wake: Wake) -> Checked {
        if wake == Wake::Timeout {
            self.advance(12_000).await?;
        }
        let queue = args.queue.unwrap_or(self.model.of(args.by).queues - 1);
        for color in [Color::Blue, Color::Red] {
            if self.ready(args).is_empty() {
                self.send(args.by.1, queue, color).await?;
            }
        }
        let lock = &self.model.of(args.by).cursor(QueueId::Normal(queue)).lock;
        let locking: Vec<LeaseId> = lock.open().map(|lease| lease.id).collect();
        for id in locking {
            if self.ready(args).is_empty() {
                self.ack(id).await?;
            }
        }
        if self.ready(args).is_empty() {
            // gRPC rejects the first handle of a message after its first invisible time, although a change has extended it.
            self.advance(30_000).await?;
        }
        Ok(())
    }

    pub(super) async fn steady_load(&mut self, by: Consumer) -> Checked {
        let args = PopArgs::new(by, 1, 9000);
        let mut unserved = self.ready(args);
        for _ in 0..MAX_POPS_PER_QUEUE * (self.model.of(by).queues as usize + RETRY_PERIOD) {
            if unserved.is_empty() {
                break;
            }
            for id in self.pop(args).await? {
                let Delivery { queue, message, .. } = self.receipts[id.0].delivery;
                unserved.retain(|other| *other != queue);
                self.ack(id).await?;
                if let QueueId::Normal(queue) = queue {
                    self.send(by.1, queue, message.color).await?;
                }
            }
        }
        Invariant::NoStarvation.require(unserved.is_empty(), || format!("{unserved:?} are never served"))
    }
}
