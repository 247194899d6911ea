//! Compares the list, the count and the report of `drain` with the model's pending messages.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use remoting::body::backlog::State;
use remoting::body::location::PendingKind;
use test_support::LIMIT;

use super::Runner;
use crate::driver::{Client, TimerMode};
use crate::operation::{Color, Delay, Stop, TOPICS, Topic};
use crate::violation::{Checked, Invariant};

impl Runner {
    /// No view may ever lack a message. It may have a delivered one until its service has recorded the delivery.
    pub(super) async fn check_pending(&mut self) -> Checked {
        let deadline = Instant::now() + LIMIT;
        for (topic, kind) in TOPICS.into_iter().flat_map(|it| [(it, PendingKind::Scheduled), (it, PendingKind::Open)]) {
            while let Some(excess) = self.compare_views(topic, kind).await? {
                Invariant::Pending.require(Instant::now() < deadline, || excess)?;
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
        Ok(())
    }

    /// Returns a description of the views if one has too many messages.
    async fn compare_views(&mut self, topic: Topic, kind: PendingKind) -> Checked<Option<String>> {
        let is_scheduled = kind == PendingKind::Scheduled;
        let deferred = self.model.deferred.iter().filter(|it| it.topic == topic && it.due.is_some() == is_scheduled);
        let expected: BTreeSet<u64> = deferred.map(|it| it.message.id).collect();
        let states: &[State] = if is_scheduled { &[State::Scheduled, State::Delayed] } else { &[State::Transaction] };
        let (count, is_lower_bound) = self.client.count_pending(topic, kind).await?;
        let listed = self.client.list_pending(topic, kind).await?;
        let (drained, unread) = self.client.drain_count(topic, states).await?;
        let views =
            format!("{topic:?} has {kind:?} {expected:?}, but lists {listed:?}, counts {count} and drains {drained}");
        // Only records in tiered storage may stay unread.
        let is_exact = !is_lower_bound && unread == 0;
        let is_complete = expected.iter().all(|id| listed.contains(id))
            && (is_lower_bound || count >= expected.len())
            && drained + unread >= expected.len();
        Invariant::Pending.require(is_complete && (is_exact || self.settings.is_tiered), || views.clone())?;
        let most = expected.len() + if is_scheduled { 0 } else { self.transactions.in_doubt.len() };
        Ok((listed.len().max(count).max(drained) > most).then_some(views))
    }

    pub(super) async fn with_stopped_timer(&mut self, topic: Topic, recalled: usize) -> Checked {
        self.client.stop_timer(true).await;
        self.send_later(topic, 0, Color::Red, Delay::Timer(7000)).await?;
        self.recall(recalled).await?;
        self.client.stop_timer(false).await;
        Ok(())
    }

    pub(super) async fn restart_without_timer(&mut self) -> Checked {
        self.server.timer = TimerMode::Disabled;
        self.server.restart(Stop::Graceful, 0).await;
        self.client = Client::connect(self.server.addr(), self.server.broker, self.settings).await;
        self.server.timer = TimerMode::Enabled;
        self.check_pending().await?;
        self.restart(Stop::Graceful, 100).await
    }
}
