//! A member of a group.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{
    ChangeMembershipError, ClientWriteError, Fatal, ForwardReason, LinearizableReadError, RaftError,
};
use openraft::raft::{AppendEntriesRequest, ClientWriteResponse};
use openraft::{
    Config, Instant as _, Raft, RaftMetrics, ReadPolicy, ServerState, SnapshotPolicy, StepDownPolicy, StorageHelper,
};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::database::{Database, OpenError};
use super::links::{CONNECT_TIMEOUT, Links, Transport};
use super::log::Log;
use super::member_keys::MemberKey;
use super::messages::{AppendResponse, Message};
use super::network::Network;
use super::receive::Incoming;
use super::state::{Applied, State};
use super::types::{MachineCommand, Membership, Types, number, sorted_ids, voters};
use super::{Failed, Machine, Member, Options, StartError, SubmitError, Times, check_members, members};

/// Time for a command or a confirmation.
pub(super) const SUBMIT_LIMIT: Duration = Duration::from_secs(5);
/// The largest command. It has to reach the other members between two signs of life.
const MAX_COMMAND: usize = 1 << 20;
/// A snapshot is saved after so many entries, and as many are kept for members that are a little behind.
const SNAPSHOT_EVERY: u64 = if cfg!(test) { 20 } else { 1000 };

type WriteError = RaftError<Types, ClientWriteError<Types>>;
type WriteResult = Result<ClientWriteResponse<Types>, WriteError>;

/// One member of a group. Clones are the same member.
pub struct Node<M: Machine>(pub(super) Arc<Inner<M>>);

impl<M: Machine> Clone for Node<M> {
    fn clone(&self) -> Node<M> {
        Node(self.0.clone())
    }
}

/// What the clones of a member share.
pub(super) struct Inner<M: Machine> {
    pub(super) raft: Raft<Types, State<M>>,
    pub(super) applied: Arc<Mutex<Applied<M>>>,
    pub(super) database: Arc<Database>,
    pub(super) links: Arc<Links>,
    pub(super) member: Member,
    /// False while the member has no data and does not take part. See `members.rs`.
    pub(super) joined: AtomicBool,
    pub(super) incoming: tokio::sync::Mutex<Option<Incoming>>,
    /// Held during a change of the members.
    pub(super) changing: tokio::sync::Mutex<()>,
    pub(super) leader: watch::Sender<Option<Member>>,
    pub(super) times: Times,
    /// The last sign of life of a leader.
    pub(super) heard: Mutex<Instant>,
    pub(super) stop: CancellationToken,
}

/// Loads log and state machine, and the members that they record.
async fn load<M: Machine>(database: &Arc<Database>, machine: M) -> Result<(Log, State<M>, Membership), String> {
    let (mut log, mut state) = (Log(database.clone()), State::open(database.clone(), machine)?);
    let stored = StorageHelper::new(&mut log, &mut state).get_membership().await.map_err(|error| error.to_string())?;
    Ok((log, state, stored.effective().membership().clone()))
}

impl<M: Machine> Node<M> {
    /// Starts a member. A group of one is ready when this returns.
    ///
    /// # Errors
    /// The database cannot be used, or the members are not those of the group.
    pub async fn start(options: Options, machine: M) -> Result<Node<M>, StartError> {
        check_members(&options.members, &options.self_id)?;
        let database = Database::open(&options.dir, &options.group, &options.self_id);
        let client = Arc::new(options.client.clone());
        Node::start_with(options, machine, client, database).await
    }

    /// Validates a copy of the database in memory as [`Node::start`] validates the file. Asks no other member.
    pub(crate) async fn check(options: &Options, machine: M) -> Result<(), StartError> {
        let unusable = |error| StartError::Database { dir: options.dir.clone(), error };
        let database = Arc::new(Database::open_copy(&options.dir, &options.group, &options.self_id).map_err(unusable)?);
        let (_, _, stored) = load(&database, machine).await.map_err(|error| unusable(OpenError::Damaged(error)))?;
        let (configured, stored) = (sorted_ids(&options.members), sorted_ids(&voters(&stored)));
        if !stored.is_empty() && stored != configured {
            let error = StartError::OtherMembers { configured: configured.join(", "), stored: stored.join(", ") };
            if options.members.len() == 1 {
                return Err(error);
            }
            tracing::warn!("startup fails unless a running controller confirms the new members: {error}");
        }
        Ok(())
    }

    /// Starts a member with its way to the others and its database.
    pub(crate) async fn start_with(
        options: Options,
        machine: M,
        transport: Arc<dyn Transport>,
        database: Result<Database, OpenError>,
    ) -> Result<Node<M>, StartError> {
        let Options { dir, group, self_id, members, times, .. } = options;
        let unusable = |error| StartError::Database { dir: dir.clone(), error };
        let damaged = |error: String| unusable(OpenError::Damaged(error));
        let database = Arc::new(database.map_err(unusable)?);
        let (log, state, stored) = load(&database, machine).await.map_err(damaged)?;
        let applied = state.applied();
        let links = Arc::new(Links::new(group.clone(), MemberKey::new(number(&self_id))?, transport, &members));
        links.note_stored(&stored);
        let (configured, stored) = (links.ids(), sorted_ids(&voters(&stored)));
        if !stored.is_empty() && stored != configured {
            let answers = members::ask(&links, links.others(), CONNECT_TIMEOUT).await;
            if !answers.values().any(|status| status.formed && status.ids() == configured) {
                let (configured, stored) = (configured.join(", "), stored.join(", "));
                return Err(StartError::OtherMembers { configured, stored });
            }
        }

        let empty = matches!((database.vote(), database.ends()), (Ok(None), Ok((None, None)))) && stored.is_empty();
        let config = Arc::new(config(&group, &times));
        let raft = Raft::new(links.me.number, config, Network(links.clone()), log, state).await;
        let node = Node(Arc::new(Inner {
            raft: raft.map_err(|error| damaged(error.to_string()))?,
            applied,
            database,
            links,
            member: members.iter().find(|member| member.id == self_id).cloned().unwrap_or_default(),
            joined: AtomicBool::new(!empty),
            incoming: tokio::sync::Mutex::default(),
            changing: tokio::sync::Mutex::default(),
            leader: watch::Sender::new(None),
            times,
            heard: Mutex::new(Instant::now()),
            stop: CancellationToken::new(),
        }));
        if members.len() == 1 {
            node.lead_alone(empty).await.map_err(damaged)?;
        } else if empty {
            node.in_background("raft-join", async |node| node.join().await);
        }
        node.follow_leader();
        node.in_background("raft-state", async |node| node.watch().await);
        node.in_background("raft-heartbeats", async |node| node.send_heartbeats().await);
        node.in_background("raft-elections", async |node| node.hold_elections().await);
        Ok(node)
    }

    /// Makes the only member the leader.
    async fn lead_alone(&self, empty: bool) -> Result<(), String> {
        if empty {
            self.join().await;
        } else if self.0.raft.metrics().borrow_watched().state != ServerState::Leader {
            self.0.raft.trigger().elect(false).await.map_err(|error| error.to_string())?;
        }
        let elected = self.0.raft.wait(Some(SUBMIT_LIMIT)).state(ServerState::Leader, "the only member leads").await;
        elected.map(|_| ()).map_err(|error| error.to_string())
    }

    /// Runs `work` until the member is stopped.
    fn in_background<F: Future<Output = ()> + Send + 'static>(
        &self,
        name: &'static str,
        work: impl FnOnce(Node<M>) -> F,
    ) {
        let (stop, work) = (self.0.stop.clone(), work(self.clone()));
        tokio::spawn(async move { stop.run_until_cancelled(workers::supervised(name, work)).await });
    }

    /// Proposes a command and returns its answer, once a majority has it.
    ///
    /// # Errors
    /// This member is not the leader, or the majority does not answer within 5 seconds.
    pub async fn submit(&self, command: Vec<u8>) -> Result<Vec<u8>, SubmitError> {
        if command.len() > MAX_COMMAND {
            return Err(SubmitError::TooLarge);
        }
        let write = self.write_when_ready(|| self.0.raft.client_write(MachineCommand(command.clone())));
        Ok(tokio::time::timeout(SUBMIT_LIMIT, write).await.map_err(|_| SubmitError::Timeout)??.data)
    }

    /// Repeats a write that the engine rejects only for the moment: while the majority has not responded lately, as on
    /// slow disks, or while a new leader's first entry is not committed. A rejected write is not in the log.
    pub(super) async fn write_when_ready<F: Future<Output = WriteResult>>(&self, write: impl Fn() -> F) -> WriteResult {
        loop {
            match write().await {
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(rejection)))
                    if rejection.reason == ForwardReason::LeaseExpired => {}
                Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::UncommittedLeaderLog(_),
                ))) => {}
                result => return result,
            }
            tokio::time::sleep(self.0.times.heartbeat).await;
        }
    }

    /// Asks a majority whether this member is the leader. Then [`Node::read`] shows all commands that were acknowledged
    /// before this call.
    pub async fn confirm_leader(&self) -> Result<(), SubmitError> {
        let Times { heartbeat, election } = self.0.times;
        let confirm = async {
            loop {
                match self.0.raft.ensure_linearizable(ReadPolicy::ReadIndex).await {
                    // The engine's timeout is fixed, and the others may still be writing the last entry.
                    Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))
                        if self.is_leader() && self.0.database.latency.extend(election) > election * 2 =>
                    {
                        tokio::time::sleep(heartbeat).await;
                    }
                    result => return result,
                }
            }
        };
        match tokio::time::timeout(SUBMIT_LIMIT, confirm).await.map_err(|_| SubmitError::Timeout)? {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(
                LinearizableReadError::ForwardToLeader(_) | LinearizableReadError::QuorumNotEnough(_),
            )) => Err(SubmitError::NotLeader),
            Err(RaftError::Fatal(_)) => Err(SubmitError::Stopped),
        }
    }

    /// Reads the state of this member, which may lack the newest commands.
    pub fn read<R>(&self, read: impl FnOnce(&M) -> R) -> R {
        read(&self.0.applied.lock().machine)
    }

    /// Returns this member.
    pub(crate) fn member(&self) -> &Member {
        &self.0.member
    }

    /// Returns the leader as this member knows it. A leader that does not reach a majority is not returned.
    pub fn leader(&self) -> watch::Receiver<Option<Member>> {
        self.0.leader.subscribe()
    }

    /// Whether this member is the leader as far as it knows. [`Node::confirm_leader`] is certain.
    pub fn is_leader(&self) -> bool {
        self.0.leader.borrow().as_ref().is_some_and(|leader| leader.id == self.0.member.id)
    }

    /// Returns the members in the order of their ids. Before the group begins these are the configured ones.
    pub(crate) fn members(&self) -> Vec<Member> {
        let metrics = self.0.raft.metrics().borrow_watched().clone();
        let mut members = voters(metrics.membership_config.membership());
        if members.is_empty() {
            members = self.0.links.all().into_values().collect();
        }
        members.sort_by(|a, b| a.id.cmp(&b.id));
        members.iter().map(|member| self.0.links.locate(number(&member.id), member)).collect()
    }

    /// Returns the ids of the other members, and whether each answers. The list is empty unless this member leads,
    /// because only the leader talks to all.
    pub(crate) fn reached(&self) -> Vec<(String, bool)> {
        let mut others = if self.is_leader() { self.members() } else { Vec::new() };
        others.retain(|member| member.id != self.0.member.id);
        let with_state = |Member { id, .. }| {
            let is_reached = self.0.links.is_reached(number(&id));
            (id, is_reached)
        };
        others.into_iter().map(with_state).collect()
    }

    /// Whether the member has ended.
    pub(crate) fn has_failed(&self) -> bool {
        self.0.raft.metrics().borrow_watched().running_state.is_err()
    }

    /// Waits until the member has ended.
    ///
    /// # Errors
    /// It did not end by [`Node::stop`]. The process should end, because this member takes no part any more.
    pub(crate) async fn stopped(&self) -> Result<(), Failed> {
        let mut metrics = self.0.raft.metrics();
        let ended = metrics.wait_until(|metrics| metrics.running_state.is_err()).await;
        match ended.map(|metrics| metrics.running_state.as_ref().err().cloned()) {
            Ok(None | Some(Fatal::Stopped)) => Ok(()),
            Ok(Some(fatal)) => Err(Failed(fatal.to_string())),
            Err(_) => Err(Failed(Fatal::<Types>::Panicked.to_string())),
        }
    }

    /// Stops the member and closes its database.
    pub async fn stop(self) {
        self.0.stop.cancel();
        if let Err(error) = self.0.raft.shutdown().await {
            tracing::warn!("the controller did not stop cleanly: {error}");
        }
        self.0.database.close();
    }

    /// Sends the leader's heartbeats. The engine's own interval is also its timeout for responses, so one that is short
    /// enough for a fast failover would prevent all writes on a slow network.
    async fn send_heartbeats(&self) {
        let mut in_flight = JoinSet::new();
        // The engine ignores this on a follower.
        while self.0.raft.trigger().heartbeat().await.is_ok() {
            // A blocked engine and a silent majority change no metrics, so only this loop can notice them.
            self.follow_leader();
            while in_flight.try_join_next().is_some() {}
            // A write can need two syncs. A leader whose disk hangs for longer must be replaced.
            if self.0.database.latency.running().is_some_and(|running| running < self.0.times.election * 2) {
                self.send_heartbeats_for_engine(&mut in_flight);
            }
            tokio::time::sleep(self.0.times.heartbeat).await;
        }
    }

    /// Sends the heartbeats of a leader whose engine waits for its disk. They name no entry, so they are valid for any
    /// log, and members of every release accept them.
    fn send_heartbeats_for_engine(&self, in_flight: &mut JoinSet<()>) {
        let metrics = self.0.raft.metrics().borrow_watched().clone();
        let vote = metrics.vote;
        if !vote.committed || vote.leader_id.node_id != metrics.id {
            return;
        }
        for (to, member) in self.other_members(metrics.membership_config.membership()) {
            let (links, timeout) = (self.0.links.clone(), self.0.times.election);
            let request = AppendEntriesRequest { vote, prev_log_id: None, leader_commit: None, entries: Vec::new() };
            in_flight.spawn(async move {
                // The engine learns of a newer leader from its own next message.
                _ = links.call::<AppendResponse>(to, &member, &Message::Append(request), timeout).await;
            });
        }
    }

    /// Returns the other members of `membership` by number, with the addresses at which they are reached.
    pub(super) fn other_members(&self, membership: &Membership) -> BTreeMap<u64, Member> {
        let others = membership.nodes().filter(|(number, _)| **number != self.0.links.me.number);
        others.map(|(number, member)| (*number, self.0.links.locate(*number, member))).collect()
    }

    /// Follows the engine: publishes the leader, and completes a change of the members that an earlier one began.
    async fn watch(&self) {
        let mut metrics = self.0.raft.metrics();
        while metrics.changed().await.is_ok() {
            self.0.links.note_stored(metrics.borrow_watched().membership_config.membership());
            self.follow_leader();
            if metrics.borrow_watched().membership_config.membership().get_joint_config().len() > 1 {
                let node = self.clone();
                tokio::spawn(async move { node.finish_change().await });
            }
        }
    }

    /// Whether a write has blocked the engine for so long that the others may have elected another leader.
    fn is_stalled(&self) -> bool {
        self.0.database.latency.running().is_some_and(|running| running > self.0.times.election * 3)
    }

    fn follow_leader(&self) {
        let timeout = self.0.database.latency.extend(self.0.times.election * 2);
        let leader = leader(&self.0.raft.metrics().borrow_watched(), timeout).filter(|_| !self.is_stalled());
        let leader = leader.map(|(number, member)| self.0.links.locate(number, &member));
        self.0.leader.send_if_modified(|known| {
            let changed = *known != leader;
            if changed {
                match &leader {
                    Some(leader) => tracing::info!("the leader of the controllers is {} at {}", leader.id, leader.addr),
                    None => tracing::warn!("the controllers have no leader"),
                }
                *known = leader;
            }
            changed
        });
    }
}

impl<M: Machine> Inner<M> {
    pub(super) fn joined(&self) -> bool {
        self.joined.load(Ordering::Acquire)
    }

    pub(super) fn set_joined(&self) {
        self.joined.store(true, Ordering::Release);
    }
}

/// Returns the leader, unless it is this member and the majority has been silent for `timeout`.
fn leader(metrics: &RaftMetrics<Types>, timeout: Duration) -> Option<(u64, Member)> {
    let leader = metrics.current_leader?;
    // The engine records only the responses of other members, and the only voter needs none.
    let is_only_voter = metrics.membership_config.voter_ids().eq([metrics.id]);
    let heard = is_only_voter || metrics.last_quorum_acked.is_some_and(|acked| acked.elapsed() < timeout);
    let leads = leader != metrics.id || (metrics.state == ServerState::Leader && heard);
    let member = metrics.membership_config.membership().get_node(&leader).filter(|_| leads)?;
    Some((leader, member.clone()))
}

/// Returns the engine's configuration.
fn config(group: &str, times: &Times) -> Config {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    Config {
        cluster_name: group.to_owned(),
        // The engine's timers are off (see `send_heartbeats` and `candidacy.rs`), so these three have only their second
        // meanings, and must ascend. This one is the timeout of an append, and of the confirmation of a read.
        heartbeat_interval: millis(times.election) - 2,
        // The timeout of a vote request.
        election_timeout_min: millis(times.election) - 1,
        // The leader lease: members vote for no other leader for this time after a heartbeat.
        election_timeout_max: millis(times.election),
        enable_heartbeat: false,
        enable_elect: false,
        // A former leader that starts again would raise the term without a pre-vote, and depose its successor.
        enable_leader_restore: Some(false),
        removed_leader_step_down: StepDownPolicy::After(0),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_EVERY),
        max_in_snapshot_log_to_keep: SNAPSHOT_EVERY,
        ..Config::default()
    }
}

impl From<WriteError> for SubmitError {
    fn from(error: WriteError) -> SubmitError {
        match error {
            RaftError::APIError(_) => SubmitError::NotLeader,
            RaftError::Fatal(_) => SubmitError::Stopped,
        }
    }
}
