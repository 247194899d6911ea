//! Pulls, commits and consumer lag.

use super::Runner;
use crate::driver::Commit;
use crate::model::QueueId;
use crate::operation::{Consumer, Filter};
use crate::violation::{Checked, Invariant};

impl Runner {
    pub(super) fn wrap_offset(&mut self, by: Consumer, queue: i32, offset: i64) -> (QueueId, i64) {
        let queue = QueueId::Normal(self.model.wrap_queue(by.1, queue));
        let offset = self.model.of(by).cursor(queue).queue.wrap(offset);
        self.trace.push(format!("    to {queue:?}:{offset}"));
        (queue, offset)
    }

    pub(super) async fn pull(&mut self, by: Consumer, id: i32, max: usize) -> Checked {
        let queue = QueueId::Normal(id);
        self.model.of(by).pull(self.server.now());
        let cursor = self.model.of(by).cursor(queue);
        cursor.check_offset(self.client.start_offset(by, queue).await?)?;
        // Not from the reported offset: that depends on when the broker last flushed.
        let start = cursor.starts().pop_first().unwrap();
        let (from, messages) = self.client.pull(by, id, start, max).await?;
        self.trace.push(format!("    got {} from {queue:?}:{from}", messages.len()));
        Invariant::Position.require(from == start, || format!("the pull was moved from {start} to {from}"))?;
        let expected: Vec<_> = (from..).map_while(|offset| cursor.queue.get(offset)).take(max).collect();
        Invariant::Order.require(messages == expected, || format!("pulled {messages:?}, not {expected:?}"))?;
        cursor.reset_pending = false;
        self.commit(by, queue, from + messages.len() as i64).await
    }

    pub(super) async fn commit(&mut self, by: Consumer, queue: QueueId, offset: i64) -> Checked {
        let cursor = self.model.of(by).cursor(queue);
        match self.client.commit(by, queue, offset).await? {
            Commit::Applied => cursor.commit(offset),
            Commit::IgnoredAfterReset => {
                Invariant::Position.require(cursor.reset_pending, || "the commit was ignored".into())?;
            }
        }
        Ok(())
    }

    pub(super) async fn check_lag(&mut self) -> Checked {
        if !self.settings.check_lag {
            return Ok(());
        }
        for by in self.consumers() {
            let mut reported = self.client.lag(by).await?;
            let subscription = self.model.of(by);
            for id in subscription.readable(None) {
                let (lag, expected) =
                    (reported.remove(&id).unwrap_or(0), subscription.cursor(id).lag(Filter::All, self.server.now()));
                let holds = usize::try_from(lag).is_ok_and(|lag| expected.contains(&lag));
                Invariant::Lag.require(holds, || format!("{by:?}: {id:?} has lag {lag}, not {expected:?}"))?;
            }
            Invariant::Lag.require(reported.is_empty(), || format!("{by:?}: {reported:?} are not readable"))?;
        }
        Ok(())
    }

    pub(super) async fn check_metrics(&self) -> Checked {
        if !self.settings.check_lag {
            return Ok(());
        }
        let metrics = self.server.metrics().await;
        for (by, subscription) in &self.model.subscriptions {
            let normal: Vec<_> = (0..subscription.queues).map(QueueId::Normal).collect();
            for queues in [normal, vec![QueueId::Retry]] {
                let [lag, ready, in_flight] =
                    ["lag", "ready", "inflight"].map(|name| metrics.messages(name, *by, queues[0]));
                let expected = subscription.filtered_lag(&queues, self.server.now());
                Invariant::Lag.require(expected.contains(&lag) && lag == ready + in_flight, || {
                    format!("{by:?}: {queues:?}: the metrics have lag {lag} = {ready} + {in_flight}, not {expected:?}")
                })?;
            }
        }
        Ok(())
    }
}
