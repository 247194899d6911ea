//! Decides when a member becomes a candidate.
//!
//! The engine's own timer is off. It would raise the term whenever a member hears nothing, and the leader would have to
//! resign as soon as such a member is back. So a member asks first, and becomes a candidate only if a majority would
//! vote for it: members that hear no leader either, and have no newer entries.
//!
//! Members wait for different times, so that usually only one becomes a candidate. A member that has just started
//! in a working group lets the others go first: it has not heard all brokers yet, and would have to wait for them.

use std::time::Duration;

use openraft::ServerState;
use tokio::time::{Instant, MissedTickBehavior};

use super::members::ask;
use super::messages::Status;
use super::{Machine, Node};

/// For how many election times after its start a member lets the others go first. They need two at most.
const NEW_FOR: u32 = 3;

impl<M: Machine> Node<M> {
    /// Notes a sign of life of the leader.
    pub(crate) fn heard_leader(&self) {
        *self.0.heard.lock() = Instant::now();
    }

    fn hears_leader(&self) -> bool {
        self.is_leader() || self.0.heard.lock().elapsed() < self.0.times.election
    }

    /// Returns what others need to know before they join the group or want to be elected.
    pub(crate) fn status(&self) -> Status {
        let metrics = self.0.raft.metrics().borrow().clone();
        Status {
            formed: metrics.vote.committed || metrics.last_log_index.is_some_and(|last| last > 0),
            votes: self.0.joined(),
            hears_leader: self.hears_leader(),
            last: self.0.raft.data_metrics().borrow().last_log,
            members: self.members(),
        }
    }

    /// Becomes a candidate whenever the leader is gone.
    pub(crate) async fn hold_elections(&self) {
        let node = &self.0;
        let ids = node.links.ids();
        let rank = ids.iter().position(|id| *id == node.member.id).unwrap_or_default() as u32;
        let patience = node.times.election + node.times.election * rank / ids.len().max(1) as u32;
        let mut ticks = tokio::time::interval(node.times.heartbeat);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let started = Instant::now();
        let mut tried = started;
        loop {
            ticks.tick().await;
            let heard = *node.heard.lock();
            let is_new = heard > started && started.elapsed() < node.times.election * NEW_FOR;
            if !is_new && tried.max(heard).elapsed() >= patience && self.would_win(node.times.heartbeat).await {
                tried = Instant::now();
                if node.raft.trigger().elect().await.is_err() {
                    return;
                }
            }
        }
    }

    /// Whether a majority would elect this member.
    async fn would_win(&self, limit: Duration) -> bool {
        let metrics = self.0.raft.metrics().borrow().clone();
        let membership = metrics.membership_config.membership();
        let configs = membership.get_joint_config();
        if metrics.state == ServerState::Leader || !configs.iter().any(|voters| voters.contains(&metrics.id)) {
            return false;
        }
        let last = self.0.raft.data_metrics().borrow().last_log;
        let others = membership.nodes().filter(|(number, _)| **number != metrics.id);
        let others = others.map(|(number, member)| (*number, self.0.links.locate(*number, member))).collect();
        let mut agree = ask(&self.0.links, others, limit).await;
        agree.retain(|_, status| status.votes && !status.hears_leader && status.last <= last);
        let agrees = |voter: &u64| *voter == metrics.id || agree.contains_key(voter);
        configs.iter().all(|voters| voters.iter().filter(|voter| agrees(voter)).count() * 2 > voters.len())
    }
}
