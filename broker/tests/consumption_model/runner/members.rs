//! Members with different filters, and groups that change between pops and pulls.

use super::Runner;
use crate::model::QueueId;
use crate::operation::{Consumer, Filter, Millis, PopArgs, RetryMode};
use crate::violation::{Checked, Invariant};

/// Most invisible times end within this time, and the broker sees that the group has stopped popping.
const ROLLOUT_TIME: Millis = 12_000;
const MESSAGES_PER_PULL: usize = 2;

impl Runner {
    /// Two members pull in turn, and the older one again after the newer one has left.
    pub(super) async fn pull_as_members(&mut self, by: Consumer, id: i32, filters: [Filter; 2]) -> Checked {
        let (queue, mut members) = (QueueId::Normal(id), Vec::new());
        for (version, filter) in (2 * self.executed..).zip(filters) {
            members.push(self.client.subscribe(by, filter, RetryMode::Pull, version).await?);
        }
        self.model.of(by).pull(self.server.now());
        self.model.of(by).filter = None;
        for (index, then_leaves) in [(0, false), (1, true), (0, true)] {
            let cursor = self.model.of(by).cursor(queue);
            let start = cursor.starts().pop_first().unwrap();
            let mut offsets = cursor.queue.matching(start, filters[index]);
            offsets.truncate(MESSAGES_PER_PULL);
            let expected = (start, Vec::from_iter(offsets.iter().filter_map(|offset| cursor.queue.get(*offset))));
            let pulled = members[index].pull(id, start, MESSAGES_PER_PULL).await?;
            Invariant::NoLoss
                .require(pulled == expected, || format!("member {index} got {pulled:?}, not {expected:?}"))?;
            cursor.reset_pending = false;
            self.commit(by, queue, offsets.last().map_or(start, |last| last + 1)).await?;
            if then_leaves {
                members.remove(index).leave().await?;
            }
        }
        Ok(())
    }

    /// A member consumes in this mode while the broker moves the group's retries.
    pub(super) async fn switch(&mut self, by: Consumer, mode: RetryMode) -> Checked {
        self.advance(ROLLOUT_TIME).await?;
        // The offsets stay before buffered pops.
        self.advance(0).await?;
        let member = self.client.subscribe(by, Filter::All, mode, 2 * self.executed).await?;
        match mode {
            RetryMode::Pull => self.pull(by, 0, 1).await?,
            RetryMode::Pop => _ = self.pop(PopArgs::new(by, 1, 3000)).await?,
        }
        let moved = self.server.transfer_retries(by.0).await;
        member.leave().await?;
        self.trace.push(format!("    %RETRY%{:?} got {moved:?}", by.0));
        for (consumer, subscription) in &mut self.model.subscriptions {
            let (is_own_group, topic) = (consumer.0 == by.0, format!("{:?}", consumer.1));
            let to_pulls = moved.iter().filter(|(origin, _)| is_own_group && *origin == topic);
            let to_pulls: Vec<_> = to_pulls.map(|(_, retry)| *retry).collect();
            let end = subscription.cursor(QueueId::Retry).queue.end();
            let to_pops = self.server.messages(*consumer, QueueId::Retry, end)?;
            // The group may have stopped popping its other topic too, and other groups may have members that pop.
            if is_own_group && mode == RetryMode::Pull {
                if *consumer == by || !to_pulls.is_empty() {
                    subscription.transfer_to_pulls(to_pulls)?;
                }
            } else if is_own_group || !to_pops.is_empty() {
                subscription.transfer_to_pops(to_pops)?;
            }
        }
        // An earlier crash may repeat the transfer.
        self.save_offsets().await
    }
}
