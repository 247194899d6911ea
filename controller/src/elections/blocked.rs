//! Replaces a master that cannot accept writes while another replica could.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::planned::responds;
use super::{Elections, IfBehind};
use crate::alive::WriteBlock;
use crate::groups::{Group, Groups, LogStatus};

const DISK_FULL_TIMEOUT: Duration = Duration::from_secs(3);
/// Replicas need some seconds to connect, after an election and after their own startup.
const ISOLATION_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between two attempts for one master.
const BACKOFF: Duration = Duration::from_secs(30);

/// A master that another replica could replace now.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Replacement {
    broker_name: String,
    master_epoch: i32,
    block: WriteBlock,
    successor: i64,
}

/// When each master is replaced, by broker name and epoch, if it stays replaceable until then.
#[derive(Default)]
pub(super) struct Deadlines(BTreeMap<(String, i32), Instant>);

impl Deadlines {
    /// Returns those of the `possible` replacements that are due, and forgets all others.
    fn due(&mut self, mut possible: Vec<Replacement>, now: Instant) -> Vec<Replacement> {
        let known = std::mem::take(&mut self.0);
        possible.retain(|replacement| {
            let key = (replacement.broker_name.clone(), replacement.master_epoch);
            let timeout = match replacement.block {
                WriteBlock::DiskFull => DISK_FULL_TIMEOUT,
                WriteBlock::TooFewReplicas { .. } => ISOLATION_TIMEOUT,
            };
            let deadline = known.get(&key).copied().unwrap_or(now + timeout);
            self.0.insert(key, if deadline <= now { now + BACKOFF } else { deadline });
            deadline <= now
        });
        possible
    }
}

impl Elections {
    /// Begins the elections that are due. Each heartbeat of a blocked master causes a call.
    pub(super) fn replace_blocked_masters(&self, deadlines: &mut Deadlines, now: Instant) {
        let possible =
            self.groups.peek(|all| all.iter().filter_map(|group| self.replacement(all, group, now)).collect());
        for Replacement { broker_name, block, successor, .. } in deadlines.due(possible, now) {
            tracing::warn!(broker_name, successor, ?block, "the master cannot accept writes: electing another replica");
            let if_behind = match block {
                WriteBlock::DiskFull => IfBehind::Reject,
                // Only an all-ack master reports it, so electable replicas have every acknowledged message.
                WriteBlock::TooFewReplicas { .. } => IfBehind::Elect,
            };
            let elections = self.clone();
            tokio::spawn(async move { elections.hold_for(&broker_name, successor, if_behind).await });
        }
    }

    fn replacement(&self, groups: &Groups, group: &Group, now: Instant) -> Option<Replacement> {
        let (master, blocks) = (group.master?, self.heartbeats.write_blocks(&group.name));
        let block = *blocks.get(&master)?;
        let required = match block {
            WriteBlock::DiskFull => 1,
            WriteBlock::TooFewReplicas { required } => required,
        };
        let (alive, logs) = (self.heartbeats.of(group, now), self.heartbeats.logs(&group.name));
        let others: Vec<_> = alive.heard.iter().filter(|(id, _)| **id != master && responds(&alive, **id)).collect();
        if others.len() < required || !responds(&alive, master) || !self.groups.is_leader() {
            return None;
        }
        let is_complete = |id| logs.get(id) != Some(&LogStatus::Incomplete);
        let candidates = others.into_iter().filter(|(id, _)| is_complete(*id) && !blocks.contains_key(id));
        let candidates = candidates.filter(|(id, _)| groups.is_electable(&group.name, **id));
        let (successor, _) = candidates.min_by_key(|(id, log)| (log.priority, **id))?;
        Some(Replacement {
            broker_name: group.name.clone(),
            master_epoch: group.master_epoch,
            block,
            successor: *successor,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_runs_only_while_a_replacement_is_possible() {
        let (mut deadlines, start) = (Deadlines::default(), Instant::now());
        let block = WriteBlock::TooFewReplicas { required: 2 };
        // The second of a call, the epoch of a master that could be replaced then, and whether it is.
        for (second, epoch, is_due) in [
            (0, Some(1), false),
            (9, None, false),
            (60, Some(1), false),
            (69, Some(1), false),
            (70, Some(1), true),
            (99, Some(1), false),
            (100, Some(1), true),
            (130, Some(2), false),
            (140, Some(2), true),
        ] {
            let possible =
                epoch.map(|master_epoch| Replacement { broker_name: "a".into(), master_epoch, block, successor: 2 });
            let due = deadlines.due(possible.into_iter().collect(), start + Duration::from_secs(second));
            assert_eq!(!due.is_empty(), is_due, "{second}");
        }
    }
}
