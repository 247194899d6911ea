//! Elections for a chosen replica: by an administrator, or because the master cannot accept writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use remoting::{Reply, ResponseCode};

use super::{Asker, Elections};
use crate::alive::WriteBlock;
use crate::elect::Alive;
use crate::groups::{Answer, Group, Groups, LogStatus};
use crate::handovers::{CandidateLog, Handover};
use crate::notify;

/// How long an election waits for the master. `mqadmin` gives up after three seconds.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a master's disk is full before it is replaced.
const DISK_FULL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a master lacks replicas before it is replaced. They need some seconds to connect to a new one.
const ISOLATION_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between two attempts to replace a group's blocked master.
const REPLACEMENT_BACKOFF: Duration = Duration::from_secs(30);

/// What happens if the candidate may lack messages that another broker has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfBehind {
    Reject,
    Elect,
}

/// When the blocked master of each group was last to be replaced.
pub(super) type Attempts = BTreeMap<String, Instant>;

impl Elections {
    /// Holds an election for the replica `id`, after the master's handover.
    ///
    /// # Errors
    /// As for [`Elections::hold`], or the replica may lack messages.
    pub(crate) async fn hold_for(&self, broker_name: &str, id: i64, if_behind: IfBehind) -> Result<Answer, Reply> {
        let mut handover = None;
        if let Some(group) = self.groups.read(|groups| groups.get(broker_name).cloned()).await?
            && let Err(risk) = self.check_candidate(&group, id, &mut handover).await
        {
            tracing::warn!(broker_name, id, risk, ?if_behind, "the chosen replica may lack acknowledged messages");
            if if_behind == IfBehind::Reject {
                let remark = format!(
                    "Failed to elect a new master: {risk}, so acknowledged messages could be lost. Try again, or \
                     accept the loss with `electMaster --force`"
                );
                return Err(Reply::error(ResponseCode::CONTROLLER_ELECT_MASTER_FAILED, remark));
            }
        }
        self.hold(broker_name, Asker::Admin(id)).await
    }

    /// The error says why the candidate may be behind. The master stays fenced until `handover` is dropped.
    async fn check_candidate(
        &self,
        group: &Group,
        id: i64,
        handover: &mut Option<Arc<Handover>>,
    ) -> Result<(), String> {
        let (alive, logs) = (self.heartbeats.of(group, Instant::now()), self.heartbeats.logs(&group.name));
        // An election that will fail does not disturb the master.
        let is_allowed = self.groups.peek(|groups| groups.is_electable(&group.name, id))
            || self.config.load().enable_elect_unclean_master;
        if !responds(&alive, id) || !is_allowed || group.master == Some(id) || group.is_outdated(&alive) {
            return Ok(());
        }
        match group.master.filter(|master| alive.may_live(*master)) {
            None if logs.contains_key(&id) => self.check_against_replicas(group, id).await,
            Some(master) if alive.unknown.contains(&master) && logs.contains_key(&id) => {
                Err("the master has not reported yet".to_owned())
            }
            // The brokers that report the status of their log know the procedure.
            Some(master) if logs.contains_key(&master) => {
                let handover = handover.insert(self.heartbeats.handovers.begin(group));
                notify::tell_master(&self.client, group, &alive);
                match tokio::time::timeout(HANDOVER_TIMEOUT, handover.log_of(id)).await {
                    Ok(CandidateLog::Whole) => Ok(()),
                    Ok(CandidateLog::Behind) => Err(format!("the replica {id} is behind the master")),
                    Err(_) => Err("the master has not handed over in time".to_owned()),
                }
            }
            _ => Ok(()),
        }
    }

    async fn check_against_replicas(&self, group: &Group, id: i64) -> Result<(), String> {
        let mut alive = self.heartbeats.of(group, Instant::now());
        self.survey(group, &alive).await.apply(&mut alive);
        let log = |id: i64| alive.heard.get(&id).map(|log| (log.epoch, log.max_offset));
        let may_be_ahead = |other: &&i64| alive.unknown.contains(other) || log(**other) > log(id);
        match group.sync_state_set.iter().find(may_be_ahead) {
            Some(other) => Err(format!("the replica {other} may have a longer log")),
            None => Ok(()),
        }
    }

    /// Begins to replace the masters that cannot accept writes while another replica could.
    pub(super) fn replace_blocked_masters(&self, attempts: &mut Attempts, now: Instant) {
        attempts.retain(|_, at| now.saturating_duration_since(*at) < REPLACEMENT_BACKOFF);
        let plans: Vec<_> = self.groups.peek(|groups| {
            let due = groups.iter().filter(|group| !attempts.contains_key(&group.name));
            due.filter_map(|group| Some((group.name.clone(), self.successor(groups, group, now)?))).collect()
        });
        for (broker_name, (id, block)) in plans {
            tracing::warn!(broker_name, id, ?block, "the master cannot accept writes: electing another replica");
            attempts.insert(broker_name.clone(), now);
            let if_behind = match block {
                WriteBlock::DiskFull => IfBehind::Reject,
                // Only an all-ack master reports it, so its in-sync replicas have every acknowledged message.
                WriteBlock::TooFewReplicas { .. } => IfBehind::Elect,
            };
            let elections = self.clone();
            tokio::spawn(async move { elections.hold_for(&broker_name, id, if_behind).await });
        }
    }

    fn successor(&self, groups: &Groups, group: &Group, now: Instant) -> Option<(i64, WriteBlock)> {
        let (master, blocks) = (group.master?, self.heartbeats.write_blocks(&group.name));
        let &(block, duration) = blocks.get(&master)?;
        let (timeout, required) = match block {
            WriteBlock::DiskFull => (DISK_FULL_TIMEOUT, 1),
            WriteBlock::TooFewReplicas { required } => (ISOLATION_TIMEOUT, required),
        };
        let (alive, logs) = (self.heartbeats.of(group, now), self.heartbeats.logs(&group.name));
        let others: Vec<_> = alive.heard.iter().filter(|(id, _)| **id != master && responds(&alive, **id)).collect();
        if duration < timeout || others.len() < required || !responds(&alive, master) {
            return None;
        }
        let candidates = others.into_iter().filter(|(id, _)| {
            groups.is_electable(&group.name, **id)
                && !blocks.contains_key(id)
                && logs.get(id) != Some(&LogStatus::Incomplete)
        });
        candidates.min_by_key(|(id, log)| (log.priority, **id)).map(|(id, _)| (*id, block))
    }
}

fn responds(alive: &Alive, id: i64) -> bool {
    alive.heard.contains_key(&id) && !alive.silent.contains(&id)
}
