//! The replicas that must have a message before it counts as confirmed, on the master of a group with a controller.
//! It has no socket and no clock.
//!
//! The controller elects a new master from the set that it has confirmed. So the master waits for this set, and for
//! each replica that the controller may add to it: those of a proposal without an answer, and those that are about to
//! be proposed. It never waits for fewer than the controller has confirmed, whether they are connected or not.
//!
//! A replica joins in two steps. Once it keeps up, the master waits for it. Once it also has everything that was
//! confirmed without it, it is proposed. So it joins while messages arrive, too.
//!
//! The controller may refuse a replica. So lost ones are removed first, and new ones are proposed one at a time.
//!
//! With [`Policy::all_ack`] the slowest member sets the pace of all sends, so a slow one leaves while enough others remain.
//! So does a stalled one, for which the master alone can be enough.
//!
//! A replica stays electable until something is confirmed without it:
//!
//! - With [`Policy::all_ack`] a lost member is removed only when a message waits for it. No set below
//!   [`Policy::min_in_sync`] is proposed, and such a set confirms nothing.
//! - A *provisional* master confirms nothing until the controller has decided on a proposal. Until then the controller
//!   may elect the members of the set before the election.
//!
//! Invariant: the confirm offset never decreases while this broker is the master. Times are milliseconds of any one
//! clock.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use remoting::body::replica_report::MasterReport;
use remoting::body::sync_state::SyncStateSet;
use store::epochs::Epoch;

use super::ack_delay::AckDelay;
use super::catch_up::{CatchUp, Progress};
use super::stalls::Stalls;
pub use super::stalls::Tolerance;

/// How long the members of the set may take to connect to a new master.
const CONNECT_TIME: u64 = 5000;
/// The pause after a refused proposal.
const RETRY_TIME: u64 = 1000;
/// How long a replica that the controller has refused is not proposed again.
const REFUSED_TIME: u64 = 5000;

/// The settings that decide when the set shrinks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// `allAckInSyncStateSet`
    pub all_ack: bool,
    /// `minInSyncReplicas`
    pub min_in_sync: usize,
}

impl Policy {
    /// The size of the smallest set that confirms messages.
    fn smallest_set(self) -> usize {
        if self.all_ack { self.min_in_sync } else { 0 }
    }
}

/// A connected replica.
#[derive(Clone, Copy, Debug)]
struct Replica {
    /// Its address, which tells its connections apart.
    addr: SocketAddr,
    /// The offset up to which it has the log.
    position: u64,
    catch_up: CatchUp,
    /// It does not join before this time.
    joins_at: u64,
    delay: AckDelay,
}

#[derive(Debug)]
pub struct Replicas {
    me: i64,
    is_master: bool,
    policy: Policy,
    is_provisional: bool,
    /// The epoch of this master.
    epoch: Epoch,
    /// The time of the election.
    since: u64,
    known_set: SyncStateSet,
    /// Whether the controller's last answer had an older set than the known one.
    is_controller_behind: bool,
    proposed: Option<BTreeSet<i64>>,
    /// No proposal is made before this time.
    retry_at: u64,
    /// Replicas that keep up and are not proposed yet.
    joining: BTreeSet<i64>,
    connected: BTreeMap<i64, Replica>,
    stalls: BTreeMap<i64, Stalls>,
    /// Replicas that have lost their connection to this master.
    gone: BTreeSet<i64>,
    /// Whether messages count as confirmed without any other replica.
    alone: bool,
    confirm_offset: u64,
}

impl Default for Replicas {
    fn default() -> Replicas {
        Replicas {
            me: 0,
            is_master: false,
            policy: Policy::default(),
            is_provisional: false,
            epoch: Epoch { number: 0, start: 0 },
            since: 0,
            known_set: SyncStateSet::default(),
            is_controller_behind: false,
            proposed: None,
            retry_at: 0,
            joining: BTreeSet::new(),
            connected: BTreeMap::new(),
            stalls: BTreeMap::new(),
            gone: BTreeSet::new(),
            alone: false,
            confirm_offset: 0,
        }
    }
}

impl Replicas {
    /// This broker, with the id `me`, becomes the master of an epoch. The whole log, which ends at `end`, counts as
    /// confirmed.
    ///
    /// Returns whether the connected replicas count. If there was another master meanwhile, they may have replaced
    /// messages that they reported before, so they have to connect again.
    pub fn become_master(&mut self, me: i64, epoch: Epoch, set: SyncStateSet, end: u64, now: u64) -> bool {
        let goes_on = self.is_master && epoch.number - self.epoch.number <= 1;
        let connected = std::mem::take(&mut self.connected);
        *self = Replicas {
            me,
            is_master: true,
            policy: self.policy,
            epoch,
            since: now,
            known_set: set,
            connected: if goes_on { connected } else { BTreeMap::new() },
            confirm_offset: self.confirm_offset.max(end),
            ..Replicas::default()
        };
        goes_on
    }

    /// After [`Replicas::become_master`]: the controller may still elect replicas outside a set of one.
    pub fn set_provisional(&mut self) {
        self.is_provisional = self.known_set.sync_state_set.len() == 1;
    }

    /// Whether the controller may still elect replicas outside the set.
    #[cfg(test)]
    pub(crate) fn is_provisional(&self) -> bool {
        self.is_provisional
    }

    /// Takes the present settings.
    pub fn set_policy(&mut self, policy: Policy) {
        self.policy = policy;
    }

    /// This broker is no master any more.
    pub fn become_slave(&mut self) {
        (self.is_master, self.alone) = (false, false);
    }

    /// The set that the controller has confirmed. After an older one the known set stays and is proposed again, because
    /// the controllers may have been restored from a backup.
    pub fn take_set(&mut self, set: SyncStateSet) {
        self.is_controller_behind = set.sync_state_set_epoch < self.known_set.sync_state_set_epoch;
        if set.sync_state_set_epoch > self.known_set.sync_state_set_epoch {
            self.joining.retain(|id| !set.sync_state_set.contains(id));
            (self.known_set, self.is_provisional) = (set, false);
            // The controller refuses proposals that were made for an older set.
            self.proposed = None;
        }
    }

    /// The controller has refused the proposal, and after that it had `set`. Another proposal follows after a moment.
    /// The proposal must have been made in `master_epoch`.
    /// The set is needed: an earlier request for the same proposal may have succeeded without an answer.
    ///
    /// Returns false, and changes nothing, if the group had another `master_epoch` then. The replicas of a later
    /// master's set may have removed messages that they have reported to this one.
    pub fn set_refused(&mut self, master_epoch: i32, set: SyncStateSet, now: u64) -> bool {
        if master_epoch != self.epoch.number {
            return false;
        }
        if self.is_provisional && set == self.known_set && self.proposed.as_ref() == Some(&set.sync_state_set) {
            // A controller without former members rejects the set that it has.
            (self.is_provisional, self.proposed) = (false, None);
        } else if set.sync_state_set_epoch <= self.known_set.sync_state_set_epoch {
            for id in self.proposed.take().iter().flatten().filter(|id| !self.known_set.sync_state_set.contains(id)) {
                if let Some(replica) = self.connected.get_mut(id) {
                    replica.joins_at = now + REFUSED_TIME;
                }
            }
            self.retry_at = now + RETRY_TIME;
        }
        self.take_set(set);
        true
    }

    /// A replica has connected. Its older connection no longer counts.
    pub fn joined(&mut self, id: i64, addr: SocketAddr, now: u64) {
        self.gone.remove(&id);
        self.stalls.entry(id).and_modify(Stalls::reconnected);
        let replica =
            Replica { addr, position: 0, catch_up: CatchUp::new(now), joins_at: 0, delay: AckDelay::default() };
        self.connected.insert(id, replica);
        self.joining.remove(&id);
    }

    /// A connection has ended.
    pub fn left(&mut self, id: i64, addr: SocketAddr) {
        if self.connected.get(&id).is_some_and(|replica| replica.addr == addr) {
            self.connected.remove(&id);
            self.joining.remove(&id);
            self.gone.insert(id);
        }
    }

    /// A replica has the log up to `position`. The log ends at `end`.
    pub fn reported(&mut self, id: i64, addr: SocketAddr, position: u64, end: u64, now: u64) {
        let Some(replica) = self.connected.get_mut(&id).filter(|replica| replica.addr == addr) else {
            return;
        };
        if position > std::mem::replace(&mut replica.position, position) {
            replica.delay.advanced();
        }
        let keeps_up = replica.catch_up.reported(position, end, now) == Progress::KeepsUp;
        let joins = keeps_up && now >= replica.joins_at && position >= self.epoch.start;
        if self.is_master && joins && !self.known_set.sync_state_set.contains(&id) {
            self.joining.insert(id);
        }
    }

    /// The replicas that must have a message, without this broker.
    fn required(&self) -> impl Iterator<Item = &i64> {
        let sets = [Some(&self.known_set.sync_state_set), self.proposed.as_ref(), Some(&self.joining)];
        sets.into_iter().flatten().flatten().filter(|id| **id != self.me)
    }

    /// Whether this broker is the master.
    pub fn is_master(&self) -> bool {
        self.is_master
    }

    /// Whether this broker is the only replica that must have a message.
    pub fn is_alone(&self) -> bool {
        self.is_confirming() && self.required().next().is_none()
    }

    /// Whether the controller can elect only required replicas, and these are enough. Otherwise the confirm offset
    /// stands still, and the part of the log that this master has inherited may not be replicated.
    pub fn is_confirming(&self) -> bool {
        self.is_master && !self.is_provisional && self.known_set.sync_state_set.len() >= self.policy.smallest_set()
    }

    /// The other members of the set that are connected, keep up and have the confirmed log, with their positions.
    pub fn in_sync(&self, now: u64, longest_lag: u64) -> impl Iterator<Item = (i64, u64)> {
        let in_sync = move |(id, replica): &(&i64, &Replica)| {
            self.known_set.sync_state_set.contains(id)
                && replica.position >= self.confirm_offset
                && now.saturating_sub(replica.catch_up.caught_up_at) <= longest_lag
        };
        self.connected.iter().filter(in_sync).map(|(id, replica)| (*id, replica.position))
    }

    /// Looks for stalled replicas, before each [`Replicas::settle`]. `awaited_end` is the offset up to which sends wait only
    /// for replicas. With `None`, only `haMaxTimeSlaveNotCatchup` limits that wait.
    pub fn check_stalls(&mut self, awaited_end: Option<u64>, tolerance: Tolerance, now: u64) {
        let Some(end) = awaited_end.filter(|_| self.is_master && self.policy.all_ack) else {
            return self.stalls.clear();
        };
        for (id, replica) in &self.connected {
            let is_awaited = self.required().any(|required| required == id);
            // A member that has just connected again delays nobody while everything is confirmed.
            let position = if is_awaited { replica.position.max(self.confirm_offset) } else { replica.position };
            self.stalls.entry(*id).or_default().check(position, end, is_awaited, tolerance, now);
        }
    }

    /// Updates the confirm offset and makes a proposal if necessary. To be called after each change, with the current
    /// end of the log, and each second. `longest_lag`: how long a replica may lack messages
    /// (`haMaxTimeSlaveNotCatchup`).
    ///
    /// The end must be read after [`Replicas::is_alone`] has become false for all senders, because until then messages
    /// are confirmed without a replica.
    pub fn settle(&mut self, end: u64, now: u64, longest_lag: u64) {
        for replica in self.connected.values_mut().filter(|replica| replica.position >= end) {
            replica.catch_up.caught_up_at = now;
        }
        if !self.is_master {
            return;
        }
        let fastest = self.positions().map(|(_, position)| position).max().unwrap_or(0);
        self.connected.values_mut().for_each(|it| it.delay.observe(it.position, fastest, now, longest_lag));
        let (connected, stalls) = (&self.connected, &self.stalls);
        let is_stalled = |id: &i64| stalls.get(id).is_some_and(Stalls::is_stalled);
        let unstalled = || self.in_sync(now, longest_lag).map(|(id, _)| id).filter(|id| !is_stalled(id));
        let has_enough_unstalled = 1 + unstalled().count() >= self.policy.min_in_sync;
        let has_enough_fast = self.policy.all_ack
            && 1 + unstalled().filter(|id| !connected[id].delay.is_slow(now)).count() >= self.policy.min_in_sync.max(2);
        let lags = |id: &i64, it: &Replica| {
            now.saturating_sub(it.catch_up.caught_up_at) > longest_lag
                || has_enough_fast && it.delay.is_slow(now)
                || has_enough_unstalled && is_stalled(id)
        };
        let would_delay = |id: &i64, it: &Replica| lags(id, it) || has_enough_fast && it.delay.is_late;
        self.joining.retain(|id| connected.get(id).is_some_and(|replica| !would_delay(id, replica)));
        let position = |id: &i64| connected.get(id).map_or(0, |replica| replica.position);
        let everywhere = self.required().map(position).min().filter(|_| !self.alone);
        if self.alone || self.is_confirming() {
            self.confirm_offset = self.confirm_offset.max(everywhere.unwrap_or(end).min(end));
        }
        self.alone = self.is_alone();
        if self.proposed.is_some() || now < self.retry_at || !self.known_set.sync_state_set.contains(&self.me) {
            return;
        }
        let stays = |id: &i64| match self.connected.get(id) {
            _ if *id == self.me => true,
            Some(replica) => !lags(id, replica),
            None => !self.gone.contains(id) && now <= self.since + CONNECT_TIME,
        };
        let known = &self.known_set.sync_state_set;
        if self.is_controller_behind {
            self.proposed = Some(known.clone());
            return;
        }
        let ready = self.joining.iter().copied().filter(|id| position(id) >= self.confirm_offset);
        let (kept, smallest) = (known.iter().filter(|id| stays(id)).count(), self.policy.smallest_set());
        // The controller rejects a set with a dead member, so nobody joins while one is in it.
        let is_needed = !self.policy.all_ack || end > self.confirm_offset || ready.clone().next().is_some();
        let shrinks = kept < known.len() && is_needed;
        let wanted = smallest.saturating_sub(kept).max(usize::from(!shrinks));
        let joins = ready.take(wanted);
        let added = joins.clone().count();
        if kept + added >= smallest && (shrinks || added > 0 || self.is_provisional) {
            let proposed: BTreeSet<i64> = known.iter().copied().filter(stays).chain(joins).collect();
            self.joining.retain(|id| !proposed.contains(id));
            self.proposed = Some(proposed);
        }
    }

    /// The set that the controller should confirm; `None`: the one that it has.
    pub(crate) fn proposed(&self) -> Option<&BTreeSet<i64>> {
        self.proposed.as_ref().filter(|_| self.is_master)
    }

    /// The epoch of this master and the proposed set, with the epoch of the set that it replaces.
    pub fn proposal(&self) -> Option<(i32, SyncStateSet)> {
        let sync_state_set = self.proposed()?.clone();
        let sync_state_set_epoch = self.known_set.sync_state_set_epoch;
        Some((self.epoch.number, SyncStateSet { sync_state_set, sync_state_set_epoch }))
    }

    /// What controllers that have lost their data need from a master. `None` on a replica, and on a provisional master,
    /// which does not know who may replace it.
    pub(super) fn master_report(&self) -> Option<MasterReport> {
        let is_complete = |id: &i64| {
            let has_confirmed_log = |replica: &Replica| replica.position >= self.confirm_offset;
            *id == self.me || self.connected.get(id).is_some_and(has_confirmed_log)
        };
        (self.is_master && !self.is_provisional).then(|| MasterReport {
            sync_state_set: self.known_set.sync_state_set.iter().copied().filter(is_complete).collect(),
            sync_state_set_epoch: self.known_set.sync_state_set_epoch,
            possible_successors: self.required().copied().collect(),
        })
    }

    /// Returns the ids and addresses of the replicas that acknowledge much later than another one.
    pub(super) fn slow(&self, now: u64) -> impl Iterator<Item = (i64, SocketAddr)> {
        self.connected.iter().filter(move |(_, it)| it.delay.is_slow(now)).map(|(id, it)| (*id, it.addr))
    }

    /// Returns the time of the last report of a connected member.
    pub(super) fn last_report(&self) -> Option<u64> {
        self.known_set.sync_state_set.iter().filter_map(|id| Some(self.connected.get(id)?.catch_up.last_report())).max()
    }

    /// The connected replicas, each with the offset up to which it has the log.
    pub(super) fn positions(&self) -> impl Iterator<Item = (i64, u64)> {
        self.connected.iter().map(|(id, replica)| (*id, replica.position))
    }

    /// The set that the controller has confirmed.
    pub fn known_set(&self) -> &SyncStateSet {
        &self.known_set
    }

    /// The offset up to which all required replicas have the log.
    pub fn confirm_offset(&self) -> u64 {
        self.confirm_offset
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAG: u64 = 15_000;

    fn from(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn set(epoch: i32, members: &[i64]) -> SyncStateSet {
        SyncStateSet { sync_state_set: members.iter().copied().collect(), sync_state_set_epoch: epoch }
    }

    fn master_of(members: &[i64]) -> Replicas {
        let mut replicas = Replicas::default();
        assert!(!replicas.become_master(1, Epoch { number: 3, start: 1000 }, set(5, members), 1000, 0));
        replicas.settle(1000, 0, LAG);
        replicas
    }

    fn proposed(replicas: &Replicas) -> Option<Vec<i64>> {
        replicas.proposed().map(|set| set.iter().copied().collect())
    }

    #[test]
    fn a_slow_replica_leaves_only_while_enough_others_remain() {
        // Each row has `minInSyncReplicas`, and the times that the replicas 2 and 3 need for an acknowledgement.
        for (min_in_sync, times, leaves) in
            [(2, [1, 500], true), (3, [1, 500], false), (2, [1, 300], false), (2, [2000, 2100], false)]
        {
            let mut replicas = master_of(&[1, 2, 3]);
            replicas.set_policy(Policy { all_ack: true, min_in_sync });
            [2, 3].into_iter().for_each(|id| replicas.joined(id, from(1), 0));
            let mut changes = Vec::new();
            for message in 1..100 {
                for (id, time) in [2, 3].into_iter().zip(times) {
                    let (end, now) = (1000 + message, message * times[1] + time);
                    replicas.reported(id, from(1), end, end, now);
                    replicas.settle(end, now, LAG);
                    if let Some(members) = replicas.proposed().map(|it| Vec::from_iter(it.clone())) {
                        replicas.take_set(set(6 + changes.len() as i32, &members));
                        changes.push(members);
                    }
                }
            }
            assert_eq!(changes, Vec::from_iter(leaves.then(|| vec![1, 2])), "{min_in_sync} {times:?}");
            if leaves {
                replicas.left(2, from(1));
                replicas.reported(3, from(1), 1099, 1099, 50_000);
                replicas.settle(1099, 50_000, LAG);
                assert_eq!(replicas.proposed(), Some(&[1, 3].into()), "a slow replica is better than none");
            }
        }
    }

    #[test]
    fn a_silent_replica_leaves_after_five_seconds_if_enough_others_remain() {
        for (min_in_sync, now, expected) in [(2, 4999, None), (2, 5000, Some(vec![1, 2])), (3, 5000, None)] {
            let mut replicas = master_of(&[1, 2, 3]);
            replicas.set_policy(Policy { all_ack: true, min_in_sync });
            for (id, position) in [(2, 1001), (3, 1000)] {
                replicas.joined(id, from(1), 0);
                replicas.reported(id, from(1), position, 1001, 0);
            }
            replicas.settle(1001, 0, LAG);
            replicas.settle(1001, now, LAG);
            assert_eq!((proposed(&replicas), replicas.confirm_offset()), (expected, 1000), "{min_in_sync} {now}");
        }
    }

    #[test]
    fn a_stalled_replica_leaves_if_enough_brokers_remain_and_returns_after_its_probation() {
        for (all_ack, min_in_sync, leaves) in [(true, 1, true), (true, 2, false), (false, 1, false)] {
            let mut replicas = master_of(&[1, 2]);
            replicas.set_policy(Policy { all_ack, min_in_sync });
            replicas.joined(2, from(1), 0);
            let mut changes = Vec::new();
            for now in (0..20_000).step_by(100) {
                replicas.reported(2, from(1), if now < 6000 { 1000 } else { 1001 }, 1001, now);
                replicas.check_stalls(Some(1001), Tolerance::Requested, now);
                replicas.settle(1001, now, LAG);
                if let Some(members) = proposed(&replicas) {
                    replicas.take_set(set(6 + changes.len() as i32, &members));
                    changes.push((now, members));
                }
            }
            let expected = if leaves { vec![(3000, vec![1]), (11_000, vec![1, 2])] } else { Vec::new() };
            assert_eq!(changes, expected, "{all_ack} {min_in_sync}");
        }
    }

    #[test]
    fn a_distant_replica_joins_and_stays_under_a_continuous_load() {
        // The log grows by one byte in each millisecond, and each report is `lag` milliseconds old.
        for (before, lag, after) in [
            (&[1, 2][..], 30, &[1, 2][..]),
            (&[1, 2], 3000, &[1, 2]),
            (&[1, 2], LAG + 10, &[1]),
            (&[1], 30, &[1, 2]),
            (&[1], 3000, &[1]),
        ] {
            let mut replicas = master_of(before);
            replicas.joined(2, from(1), 0);
            for now in (10..3 * LAG).step_by(10) {
                let end = 100_000 + now;
                replicas.reported(2, from(1), end - lag, end, now);
                replicas.settle(end, now, LAG);
            }
            assert_eq!(proposed(&replicas).as_deref().unwrap_or(before), after, "{before:?} with {lag} ms");
        }
    }

    #[test]
    fn a_controller_with_an_older_set_is_told_the_known_one() {
        for is_restored in [true, false] {
            let mut replicas = master_of(&[1]);
            replicas.take_set(set(3, &[1, 2]));
            replicas.settle(1000, 0, LAG);
            assert_eq!(replicas.proposal(), Some((3, set(5, &[1]))));
            match is_restored {
                true => replicas.take_set(set(6, &[1])),
                false => assert!(replicas.set_refused(3, set(5, &[1]), 0)),
            }
            replicas.settle(1000, RETRY_TIME, LAG);
            assert_eq!(proposed(&replicas), None);
        }
    }

    /// 3 has become the master without the last messages, so 2 has removed them.
    #[test]
    fn the_set_of_a_later_epoch_confirms_nothing() {
        for later in [&[2][..], &[1], &[1, 2], &[2, 3]] {
            let mut replicas = master_of(&[1, 2, 3]);
            replicas.joined(2, from(1), 0);
            replicas.reported(2, from(1), 2000, 2000, 0);
            replicas.settle(2000, CONNECT_TIME + 1, LAG);
            assert!(!replicas.set_refused(5, set(8, later), CONNECT_TIME + 1));
            replicas.settle(2000, CONNECT_TIME + 2, LAG);
            assert_eq!((replicas.confirm_offset(), proposed(&replicas)), (1000, Some(vec![1, 2])), "{later:?}");
        }
    }

    #[test]
    fn a_replica_joins_while_messages_arrive() {
        let mut replicas = master_of(&[1]);
        assert!(replicas.is_alone());
        replicas.settle(2000, 10, LAG);
        assert_eq!((replicas.confirm_offset(), proposed(&replicas)), (2000, None));
        replicas.joined(2, from(1), 20);
        // It is far behind, then it has all that was there at its last report.
        replicas.reported(2, from(1), 1500, 2000, 20);
        replicas.settle(2000, 20, LAG);
        assert!(replicas.is_alone());
        replicas.reported(2, from(1), 2000, 2100, 30);
        assert!(!replicas.is_alone());
        // Messages up to 2200 were acknowledged without it.
        replicas.settle(2200, 30, LAG);
        assert_eq!((replicas.confirm_offset(), proposed(&replicas)), (2200, None));
        replicas.settle(2400, 35, LAG);
        assert_eq!(replicas.confirm_offset(), 2200);
        replicas.reported(2, from(1), 2300, 2500, 40);
        replicas.settle(2500, 40, LAG);
        assert_eq!((replicas.confirm_offset(), proposed(&replicas)), (2300, Some(vec![1, 2])));
        replicas.take_set(set(6, &[1, 2]));
        replicas.settle(2600, 50, LAG);
        assert_eq!((replicas.confirm_offset(), proposed(&replicas)), (2300, None));
    }

    #[test]
    fn a_replica_that_left_is_required_until_the_controller_has_answered() {
        let mut replicas = master_of(&[1, 2]);
        // A new master waits for its slaves.
        replicas.settle(1500, CONNECT_TIME, LAG);
        assert_eq!(proposed(&replicas), None);
        replicas.settle(1500, CONNECT_TIME + 1, LAG);
        assert_eq!(proposed(&replicas), Some(vec![1]));
        let mut replicas = master_of(&[1, 2]);
        replicas.joined(2, from(1), 0);
        replicas.reported(2, from(1), 1000, 1000, 0);
        // The end of an older connection says nothing.
        replicas.left(2, from(0));
        replicas.settle(1500, 1, LAG);
        assert_eq!((replicas.confirm_offset(), proposed(&replicas)), (1000, None));
        replicas.left(2, from(1));
        replicas.settle(1500, 1, LAG);
        assert_eq!((replicas.confirm_offset(), proposed(&replicas)), (1000, Some(vec![1])));
        assert!(!replicas.is_alone());
        // Nothing changes until the controller answers, or when it repeats the old set.
        replicas.take_set(set(5, &[1, 2]));
        replicas.settle(1600, 90_000, LAG);
        assert_eq!((replicas.confirm_offset(), proposed(&replicas)), (1000, Some(vec![1])));
        assert!(replicas.set_refused(3, set(5, &[1, 2]), 90_000));
        replicas.settle(1600, 90_000, LAG);
        assert_eq!((replicas.confirm_offset(), proposed(&replicas)), (1000, None));
        replicas.settle(1600, 91_000, LAG);
        replicas.take_set(set(6, &[1]));
        replicas.settle(1700, 91_000, LAG);
        assert_eq!((replicas.confirm_offset(), proposed(&replicas), replicas.is_alone()), (1700, None, true));
    }

    #[test]
    fn a_replica_that_lags_leaves() {
        let mut replicas = master_of(&[1, 2]);
        replicas.joined(2, from(1), 0);
        replicas.reported(2, from(1), 1000, 1000, 100);
        // An idle log has no lag.
        replicas.settle(1000, 80_000, LAG);
        replicas.settle(1001, 80_000 + LAG, LAG);
        assert_eq!(proposed(&replicas), None);
        replicas.settle(1001, 80_001 + LAG, LAG);
        assert_eq!(proposed(&replicas), Some(vec![1]));
        // The answer to the first request was lost, and the second one is refused.
        assert!(replicas.set_refused(3, set(6, &[1]), 95_001));
        assert_eq!((replicas.proposed(), replicas.known_set().sync_state_set_epoch), (None, 6));
        // It comes back.
        replicas.reported(2, from(1), 1001, 1001, 99_100);
        replicas.settle(1001, 99_100, LAG);
        assert_eq!(proposed(&replicas), Some(vec![1, 2]));
    }

    #[test]
    fn a_refused_replica_holds_up_no_other() {
        let mut replicas = master_of(&[1, 2]);
        let report = |replicas: &mut Replicas, id, now| {
            replicas.reported(id, from(id as u16), 1000, 1000, now);
            replicas.settle(1000, now, LAG);
            proposed(replicas)
        };
        (2..=4).for_each(|id| replicas.joined(id, from(id as u16), 0));
        replicas.left(2, from(2));
        assert_eq!(report(&mut replicas, 3, 0), Some(vec![1]));
        replicas.take_set(set(6, &[1]));
        assert_eq!(report(&mut replicas, 4, 10), Some(vec![1, 3]));
        assert!(replicas.set_refused(3, set(6, &[1]), 20));
        assert_eq!(report(&mut replicas, 3, 1020), Some(vec![1, 4]));
        replicas.take_set(set(7, &[1, 4]));
        assert_eq!(report(&mut replicas, 3, 5000), None);
        assert_eq!(report(&mut replicas, 3, 5020), Some(vec![1, 3, 4]));
    }

    const SAFE: Policy = Policy { all_ack: true, min_in_sync: 2 };

    fn connect(replicas: &mut Replicas, id: i64, position: u64) {
        replicas.joined(id, from(id as u16), 0);
        replicas.reported(id, from(id as u16), position, position, 0);
        replicas.settle(position, 0, LAG);
    }

    #[test]
    fn a_lost_member_stays_until_a_message_can_be_confirmed_without_it() {
        let mut replicas = master_of(&[1, 2, 3]);
        replicas.set_policy(SAFE);
        [2, 3].into_iter().for_each(|id| connect(&mut replicas, id, 1000));
        replicas.left(3, from(3));
        replicas.settle(1000, 0, LAG);
        assert_eq!((proposed(&replicas), replicas.in_sync(0, LAG).count()), (None, 1));
        replicas.settle(1100, 0, LAG);
        assert_eq!(proposed(&replicas), Some(vec![1, 2]));
        replicas.take_set(set(6, &[1, 2]));
        replicas.left(2, from(2));
        replicas.settle(1100, 0, LAG);
        assert_eq!((proposed(&replicas), replicas.in_sync(0, LAG).count()), (None, 0), "the set would be too small");
        connect(&mut replicas, 3, 1100);
        assert_eq!((proposed(&replicas), replicas.confirm_offset()), (Some(vec![1, 3]), 1000));
    }

    #[test]
    fn a_provisional_master_confirms_nothing() {
        let provisional = |policy| {
            let mut replicas = Replicas::default();
            replicas.set_policy(policy);
            replicas.become_master(1, Epoch { number: 3, start: 1000 }, set(5, &[1]), 1000, 0);
            replicas.set_provisional();
            replicas.settle(1100, 0, LAG);
            assert_eq!((replicas.confirm_offset(), replicas.is_alone()), (1000, false));
            replicas
        };
        let mut replicas = provisional(Policy { min_in_sync: 1, ..SAFE });
        assert_eq!(proposed(&replicas), Some(vec![1]));
        assert!(!replicas.set_refused(4, set(6, &[2]), 0) && replicas.is_provisional());
        assert!(replicas.set_refused(3, set(5, &[1]), 0) && replicas.is_alone());

        let mut replicas = provisional(Policy { min_in_sync: 3, ..SAFE });
        connect(&mut replicas, 2, 1100);
        assert_eq!(proposed(&replicas), None);
        connect(&mut replicas, 3, 1100);
        assert_eq!((proposed(&replicas), replicas.confirm_offset()), (Some(vec![1, 2, 3]), 1000));
        replicas.take_set(set(6, &[1, 2, 3]));
        replicas.settle(1100, 0, LAG);
        assert_eq!(replicas.confirm_offset(), 1100);
    }

    #[test]
    fn who_does_not_join() {
        let mut replicas = master_of(&[1]);
        replicas.joined(2, from(1), 0);
        // It has not reached the master's epoch.
        replicas.reported(2, from(1), 900, 1000, 0);
        replicas.reported(2, from(1), 999, 1000, 0);
        replicas.settle(1000, 0, LAG);
        assert!(replicas.is_alone());
        replicas.reported(2, from(1), 1000, 1000, 0);
        // It is gone before it is proposed.
        replicas.left(2, from(1));
        replicas.settle(1000, 0, LAG);
        assert!(replicas.is_alone() && replicas.proposed().is_none());
        // A master that the controller has replaced proposes nothing, and confirms nothing.
        replicas.take_set(set(6, &[3]));
        replicas.settle(5000, 90_000, LAG);
        replicas.settle(6000, 90_000, LAG);
        assert_eq!((proposed(&replicas), replicas.confirm_offset()), (None, 5000));
        replicas.become_slave();
        replicas.settle(7000, 90_000, LAG);
        assert_eq!((replicas.is_alone(), replicas.confirm_offset()), (false, 5000));
    }

    #[test]
    fn reports_count_until_another_master_comes_between() {
        for (number, goes_on) in [(4, true), (5, false)] {
            let mut replicas = master_of(&[1, 2]);
            replicas.joined(2, from(1), 0);
            replicas.reported(2, from(1), 1500, 1500, 0);
            let epoch = Epoch { number, start: 1500 };
            assert_eq!(replicas.become_master(1, epoch, set(6, &[1, 2]), 1500, 10), goes_on);
            replicas.reported(2, from(1), 1600, 1600, 10);
            replicas.settle(1600, 10, LAG);
            assert_eq!(replicas.confirm_offset(), if goes_on { 1600 } else { 1500 });
        }
    }
}
