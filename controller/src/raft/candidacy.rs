//! Decides when a member becomes a candidate.
//!
//! The engine's own timer is off. It would raise the term whenever a member hears nothing, and the leader would have to
//! resign as soon as such a member is back. So a member asks first, and becomes a candidate only if a majority would
//! vote for it: members that hear no leader either, and have no newer entries.
//!
//! Members wait for different times, so that usually only one becomes a candidate. A member that has just started
//! in a working group lets the others go first: it has not heard all brokers yet, and would have to wait for them.

use std::collections::BTreeSet;

use openraft::ServerState;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

use super::members::request_status;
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
        // Each tick starts a pre-vote, so one that waits for a slow or lost member does not delay the next.
        let mut pre_votes = JoinSet::new();
        loop {
            let would_win = tokio::select! {
                _ = ticks.tick() => None,
                Some(result) = pre_votes.join_next() => Some(result.unwrap_or(false)),
            };
            let heard = *node.heard.lock();
            let is_new = heard > started && started.elapsed() < node.times.election * NEW_FOR;
            if is_new || tried.max(heard).elapsed() < patience {
                pre_votes = JoinSet::new();
            } else if would_win.is_none() {
                let node = self.clone();
                pre_votes.spawn(async move { node.would_win().await });
            } else if would_win == Some(true) {
                (tried, pre_votes) = (Instant::now(), JoinSet::new());
                if node.raft.trigger().elect().await.is_err() {
                    return;
                }
            }
        }
    }

    /// Whether a majority would elect this member. Returns as soon as one agrees.
    async fn would_win(&self) -> bool {
        let metrics = self.0.raft.metrics().borrow().clone();
        let membership = metrics.membership_config.membership();
        let configs = membership.get_joint_config();
        if metrics.state == ServerState::Leader || !configs.iter().any(|voters| voters.contains(&metrics.id)) {
            return false;
        }
        let last = self.0.raft.data_metrics().borrow().last_log;
        let others = membership.nodes().filter(|(number, _)| **number != metrics.id);
        let others = others.map(|(number, member)| (*number, self.0.links.locate(*number, member))).collect();
        let mut responses = request_status(&self.0.links, others, self.0.times.election);
        let mut agree = BTreeSet::from([metrics.id]);
        while !configs.iter().all(|voters| voters.intersection(&agree).count() * 2 > voters.len()) {
            let Some(response) = responses.join_next().await else { return false };
            if let Ok(Some((voter, status))) = response
                && status.votes
                && !status.hears_leader
                && status.last <= last
            {
                agree.insert(voter);
            }
        }
        true
    }
}
