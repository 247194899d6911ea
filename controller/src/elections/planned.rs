//! Elections for a chosen replica, which must not lack messages that another broker has.

use std::sync::Arc;
use std::time::{Duration, Instant};

use remoting::{Reply, ResponseCode};

use super::{Asker, Elections};
use crate::elect::Alive;
use crate::groups::{Answer, Group};
use crate::handovers::{CandidateLog, Handover};
use crate::{notify, survey};

/// How long an election waits for the master. `mqadmin` gives up after three seconds.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);

/// What happens if the candidate may lack messages that another broker has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfBehind {
    Reject,
    /// A master with a stalled disk stops its writes, but cannot finish the handover. The lengths of the logs decide then.
    CompareLogs,
    Elect,
}

impl Elections {
    /// Holds an election for the replica `id`, after the master's handover.
    ///
    /// # Errors
    /// As for [`Elections::hold`], or the replica may lack messages.
    pub(crate) async fn hold_for(&self, broker_name: &str, id: i64, if_behind: IfBehind) -> Result<Answer, Reply> {
        let mut handover = None;
        if let Some(group) = self.groups.read(|groups| groups.get(broker_name).cloned()).await?
            && let Err(risk) = self.check_candidate(&group, id, &mut handover).await
            && (if_behind != IfBehind::CompareLogs || self.check_against_replicas(&group, id).await.is_err())
        {
            tracing::warn!(broker_name, id, risk, ?if_behind, "the chosen replica may lack acknowledged messages");
            if if_behind != IfBehind::Elect {
                let remark = format!(
                    "Failed to elect a new master: {risk}. Try again, or accept a possible loss of acknowledged \
                     messages with `electMaster --force`"
                );
                return Err(Reply::error(ResponseCode::CONTROLLER_ELECT_MASTER_FAILED, remark));
            }
        }
        self.hold(broker_name, Asker::Admin(id)).await
    }

    /// The error says why the candidate may be behind or unable to serve. The master stays fenced until `handover` is dropped.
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
        let is_hung = async {
            match group.address(id).filter(|_| logs.contains_key(&id)) {
                Some(address) => survey::is_hung(&self.client, address).await,
                None => false,
            }
        };
        let (compared, is_hung) = tokio::join!(self.compare_logs(group, id, &alive, handover), is_hung);
        compared.and_then(|()| if is_hung { Err(format!("the replica {id} does not respond")) } else { Ok(()) })
    }

    async fn compare_logs(
        &self,
        group: &Group,
        id: i64,
        alive: &Alive,
        handover: &mut Option<Arc<Handover>>,
    ) -> Result<(), String> {
        let logs = self.heartbeats.logs(&group.name);
        match group.master.filter(|master| alive.may_live(*master)) {
            None if logs.contains_key(&id) => self.check_against_replicas(group, id).await,
            Some(master) if alive.unknown.contains(&master) && logs.contains_key(&id) => {
                Err("the master has not reported yet".to_owned())
            }
            // The brokers that report the status of their log know the procedure.
            Some(master) if logs.contains_key(&master) => {
                let handover = handover.insert(self.heartbeats.handovers.begin(group));
                notify::tell_master(&self.client, group, alive);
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
}

pub(super) fn responds(alive: &Alive, id: i64) -> bool {
    alive.heard.contains_key(&id) && !alive.silent.contains(&id)
}
