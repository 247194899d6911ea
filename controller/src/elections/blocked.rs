//! Replaces a master that cannot accept writes while another replica could.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::planned::responds;
use super::{Asker, Elections, IfBehind};
use crate::alive::WriteBlock;
use crate::groups::{Group, Groups, LogStatus};

const DISK_TIMEOUT: Duration = Duration::from_secs(3);
/// Replicas need some seconds to connect, after an election and after their own startup.
const ISOLATION_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_ISOLATION_TIMEOUT: Duration = Duration::from_secs(160);
/// The time between two attempts for one master.
const BACKOFF: Duration = Duration::from_secs(30);
const MAX_STALL_BACKOFF: Duration = Duration::from_secs(32 * 60);

/// A master that another replica could replace now.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Replacement {
    broker_name: String,
    master_epoch: i32,
    block: WriteBlock,
    successor: i64,
}

#[derive(Default)]
pub(super) struct Deadlines {
    /// When each master is replaced, by broker name and epoch, if it stays replaceable until then.
    masters: BTreeMap<(String, i32), Instant>,
    /// The last election for a stalled disk in each group, and the backoff after it. An overload stalls each new master.
    stalls: BTreeMap<String, (Instant, Duration)>,
    /// The last election for missing replicas in each group.
    isolations: BTreeMap<String, Isolation>,
}

/// A master was replaced because its replicas had not joined it within `timeout`.
struct Isolation {
    master_epoch: i32,
    replaced_at: Instant,
    timeout: Duration,
}

impl Isolation {
    /// Returns the timeout of a master. Slow disks delay the replicas of each successor too, so it gets twice as long.
    fn timeout_for(&self, master_epoch: i32) -> Duration {
        if master_epoch == self.master_epoch { self.timeout } else { MAX_ISOLATION_TIMEOUT.min(self.timeout * 2) }
    }
}

impl Deadlines {
    /// Returns those of the `possible` replacements that are due, and forgets all others.
    fn due(&mut self, mut possible: Vec<Replacement>, now: Instant) -> Vec<Replacement> {
        let known = std::mem::take(&mut self.masters);
        self.stalls.retain(|_, (elected_at, backoff)| now - *elected_at < *backoff * 2);
        self.isolations.retain(|_, last| now - last.replaced_at < MAX_ISOLATION_TIMEOUT * 2);
        possible.retain(|Replacement { broker_name, master_epoch, block, .. }| {
            let key = (broker_name.clone(), *master_epoch);
            let is_isolated = matches!(block, WriteBlock::TooFewReplicas { .. });
            let timeout = match self.isolations.get(broker_name) {
                _ if !is_isolated => DISK_TIMEOUT,
                Some(last) => last.timeout_for(*master_epoch),
                None => ISOLATION_TIMEOUT,
            };
            let mut deadline = known.get(&key).copied().unwrap_or(now + timeout);
            if is_isolated && deadline <= now {
                let isolation = Isolation { master_epoch: *master_epoch, replaced_at: now, timeout };
                self.isolations.insert(broker_name.clone(), isolation);
            }
            if let WriteBlock::DiskStalled { .. } = block {
                let last = self.stalls.get(broker_name);
                deadline = last.map_or(deadline, |(elected_at, backoff)| deadline.max(*elected_at + *backoff));
                let backoff = last.map_or(BACKOFF, |(_, backoff)| MAX_STALL_BACKOFF.min(*backoff * 4));
                self.stalls.extend((deadline <= now).then(|| (broker_name.clone(), (now, backoff))));
            }
            self.masters.insert(key, if deadline <= now { now + BACKOFF } else { deadline });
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
            let elections = self.clone();
            tokio::spawn(async move {
                // With all-ack, electable replicas have every acknowledged message. Only such a master lacks replicas.
                let if_behind = match block {
                    WriteBlock::DiskStalled { all_ack: true } => {
                        return elections.hold(&broker_name, Asker::Admin(successor)).await;
                    }
                    WriteBlock::DiskStalled { all_ack: false } => IfBehind::CompareLogs,
                    WriteBlock::DiskFull | WriteBlock::DiskSlow => IfBehind::Reject,
                    WriteBlock::TooFewReplicas { .. } => IfBehind::Elect,
                };
                elections.hold_for(&broker_name, successor, if_behind).await
            });
        }
    }

    fn replacement(&self, groups: &Groups, group: &Group, now: Instant) -> Option<Replacement> {
        let (master, blocks) = (group.master?, self.heartbeats.write_blocks(&group.name));
        let block = *blocks.get(&master)?;
        let required = match block {
            WriteBlock::DiskSlow => return None,
            WriteBlock::DiskFull | WriteBlock::DiskStalled { .. } => 1,
            WriteBlock::TooFewReplicas { required } => required,
        };
        let (alive, logs) = (self.heartbeats.of(group, now), self.heartbeats.logs(&group.name));
        let others: Vec<_> = alive.heard.iter().filter(|(id, _)| **id != master && responds(&alive, **id)).collect();
        if others.len() < required || !responds(&alive, master) || !self.groups.is_leader() {
            return None;
        }
        let is_complete = |id| logs.get(id) != Some(&LogStatus::Incomplete);
        let is_stalled = matches!(block, WriteBlock::DiskStalled { .. });
        let can_write = |id| blocks.get(id).is_none_or(|block| *block == WriteBlock::DiskSlow && !is_stalled);
        let candidates = others.into_iter().filter(|(id, _)| is_complete(*id) && can_write(*id));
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
    fn a_stall_that_follows_the_master_causes_ever_fewer_elections() {
        let (mut deadlines, start, mut elections) = (Deadlines::default(), Instant::now(), Vec::new());
        for second in (0..2000).chain(9000..9010) {
            let (master_epoch, block) = (elections.len() as i32, WriteBlock::DiskStalled { all_ack: true });
            let possible = vec![Replacement { broker_name: "a".into(), master_epoch, block, successor: 2 }];
            elections.extend(deadlines.due(possible, start + Duration::from_secs(second)).iter().map(|_| second));
        }
        assert_eq!(elections, [3, 33, 153, 633, 9000]);
    }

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
            (149, Some(2), false),
            (150, Some(2), true),
            (151, Some(3), false),
            (190, Some(3), false),
            (191, Some(3), true),
            (1000, Some(4), false),
            (1010, Some(4), true),
        ] {
            let possible =
                epoch.map(|master_epoch| Replacement { broker_name: "a".into(), master_epoch, block, successor: 2 });
            let due = deadlines.due(possible.into_iter().collect(), start + Duration::from_secs(second));
            assert_eq!(!due.is_empty(), is_due, "{second}");
        }
    }
}
