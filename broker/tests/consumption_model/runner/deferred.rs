//! Delayed and timed messages, and transactions.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use test_support::LIMIT;

use super::Runner;
use crate::driver::{Half, Producer};
use crate::model::{DELIVERY_MARGIN, Deferred, Message, QueueId};
use crate::operation::{Color, Delay, GROUPS, Outcome, TOPICS, Topic};
use crate::violation::{Checked, Invariant};

/// What the producer knows.
#[derive(Default)]
pub(super) struct Transactions {
    open: Vec<(Message, Half)>,
    /// The ids of messages whose rollback is batched state.
    recent_rollbacks: BTreeSet<u64>,
    /// The ids of messages for which a check may come although they must never be delivered.
    pub(super) in_doubt: BTreeSet<u64>,
}

impl Transactions {
    /// The window of batched state has passed.
    pub(super) fn flush(&mut self) {
        self.recent_rollbacks.clear();
    }

    pub(super) fn crash(&mut self) {
        self.in_doubt.append(&mut self.recent_rollbacks);
    }
}

impl Runner {
    pub(super) async fn send_later(&mut self, topic: Topic, queue: i32, color: Color, delay: Delay) -> Checked {
        let (queue, message, now) = (self.model.wrap_queue(topic, queue), self.model.message(color), self.server.now());
        let handle = self.client.send_later(topic, queue, message, delay, now).await?;
        self.recall_handles.extend(handle.map(|handle| (message.id, handle)));
        self.due_times.push(now + delay.millis());
        self.model.deferred.push(Deferred { topic, queue, message, due: Some(now + delay.millis()) });
        self.check_pending().await
    }

    /// The clock stands still, and a message that is still deferred is not due.
    pub(super) async fn recall(&mut self, index: usize) -> Checked {
        let has_handle = |(_, deferred): &(usize, &Deferred)| self.recall_handles.contains_key(&deferred.message.id);
        let recallable: Vec<_> = self.model.deferred.iter().enumerate().filter(has_handle).map(|(at, _)| at).collect();
        let Some(index) = index.checked_rem(recallable.len()) else { return Ok(()) };
        let deferred = self.model.deferred.remove(recallable[index]);
        self.recalled.push(deferred);
        self.send_recall(deferred).await
    }

    pub(super) async fn repeat_recall(&mut self, index: usize) -> Checked {
        let now = self.server.now();
        self.recalled.retain(|recalled| recalled.due > Some(now + DELIVERY_MARGIN));
        let Some(index) = index.checked_rem(self.recalled.len()) else { return Ok(()) };
        self.send_recall(self.recalled[index]).await
    }

    async fn send_recall(&mut self, Deferred { topic, message, .. }: Deferred) -> Checked {
        self.trace.push(format!("    recall of #{}", message.id));
        self.client.recall(topic, &self.recall_handles[&message.id]).await?;
        self.check_pending().await?;
        self.server.await_dispatch().await;
        // Retention waits for the slot.
        self.side_flows.has_delayed = true;
        Ok(())
    }

    pub(super) async fn prepare(&mut self, topic: Topic, queue: i32, color: Color) -> Checked {
        let (queue, message) = (self.model.wrap_queue(topic, queue), self.model.message(color));
        let half = self.client.prepare(topic, queue, message, self.server.now()).await?;
        self.transactions.open.push((message, half));
        self.model.deferred.push(Deferred { topic, queue, message, due: None });
        self.server.await_dispatch().await;
        Ok(())
    }

    pub(super) async fn end_transaction(&mut self, index: usize, outcome: Outcome) -> Checked {
        let Some(index) = index.checked_rem(self.transactions.open.len()) else { return Ok(()) };
        let (message, half) = self.transactions.open.remove(index);
        self.trace.push(format!("    {outcome:?} of #{}", message.id));
        self.client.end_transaction(half, outcome).await?;
        let index = self.model.deferred.iter().position(|deferred| deferred.message == message).unwrap();
        match outcome {
            Outcome::Commit => self.model.deferred[index].due = Some(self.server.now()),
            Outcome::Rollback => {
                self.model.deferred.remove(index);
                self.transactions.recent_rollbacks.insert(message.id);
            }
        }
        self.check_deliveries().await
    }

    /// Lets the broker check the open transactions, and no others. Without an outcome they stay open.
    pub(super) async fn check_transactions(&mut self, outcome: Option<Outcome>) -> Checked {
        // Checks come in the order of the half messages, so this one is the last of a pass.
        self.prepare(TOPICS[0], 0, Color::Red).await?;
        let last = self.transactions.open.len() - 1;
        let mut unchecked: BTreeSet<u64> = self.transactions.open.iter().map(|(message, _)| message.id).collect();
        let mut producer = Producer::join(self.server.addr()).await;
        let mut checks: Vec<(Message, Half)> = Vec::new();
        let deadline = Instant::now() + LIMIT;
        while checks.last().is_none_or(|check| check.0 != self.transactions.open[last].0) && Instant::now() < deadline {
            match producer.next_check(Duration::from_millis(20)).await {
                Some(check) => checks.push(check),
                None => workers::manual::run_once("transactions"),
            }
        }
        for (message, half) in checks {
            unchecked.remove(&message.id);
            match self.transactions.open.iter_mut().find(|(open, _)| *open == message) {
                Some(open) if outcome.is_some() => open.1 = half,
                // A late end names the first half message.
                Some(_) => {}
                None => {
                    let is_in_doubt = self.transactions.in_doubt.remove(&message.id);
                    Invariant::NoDuplicate.require(is_in_doubt, || format!("{message:?} is checked after its end"))?;
                    self.client.end_transaction(half, Outcome::Rollback).await?;
                    self.transactions.recent_rollbacks.insert(message.id);
                }
            }
        }
        Invariant::NoLoss.require(unchecked.is_empty(), || format!("transactions {unchecked:?} are not checked"))?;
        self.end_transaction(last, Outcome::Rollback).await?;
        match outcome {
            Some(outcome) => self.end_all_transactions(outcome).await,
            None => Ok(()),
        }
    }

    pub(super) async fn end_all_transactions(&mut self, outcome: Outcome) -> Checked {
        while !self.transactions.open.is_empty() {
            self.end_transaction(0, outcome).await?;
        }
        Ok(())
    }

    /// Messages for a deleted topic are never delivered.
    pub(super) fn discard_deferred(&mut self, topic: Topic) {
        for deferred in self.model.deferred.extract_if(.., |deferred| deferred.topic == topic) {
            self.transactions.open.retain(|(message, _)| *message != deferred.message);
            self.side_flows.has_delayed = true;
        }
    }

    /// Waits for the messages that are due, and checks that the queues have no others.
    pub(super) async fn check_deliveries(&mut self) -> Checked {
        let (now, deadline) = (self.server.now(), Instant::now() + LIMIT);
        loop {
            self.server.await_dispatch().await;
            for topic in TOPICS {
                let by = (GROUPS[0], topic);
                let cursors = self.model.of(by).cursors.iter();
                for (id, end) in cursors.map(|(id, cursor)| (*id, cursor.queue.end())).collect::<Vec<_>>() {
                    let QueueId::Normal(queue) = id else { continue };
                    for message in self.server.messages(by, id, end)? {
                        self.trace.push(format!("    #{} arrives in {topic:?}:{queue}", message.id));
                        self.model.deliver(topic, queue, message, now)?;
                    }
                }
            }
            let Some(overdue) = self.model.overdue(now) else { return Ok(()) };
            Invariant::NoLoss.require(Instant::now() < deadline, || format!("{overdue:?} is not delivered"))?;
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}
