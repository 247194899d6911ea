//! Decides which brokers must know the members of a producer group.
//!
//! Any broker may have a transaction of a producer that has died, and a heartbeat does not say whether a group has
//! transactions. So one member, the group's representative, is registered with all brokers. Once a broker has sent a
//! check to any member, all members are registered with that broker, which then chooses among them itself.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use tokio::time::Instant;

/// Another member replaces a representative that has missed two heartbeats.
const MAX_REPRESENTATIVE_SILENCE: Duration = Duration::from_secs(70);

/// The id of a client's connection to the proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct SessionId(pub(super) u64);

/// A broker asks only producers whose user may send to the topic, so each user's members form a group of their own.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ProducerGroup {
    pub(super) user: Option<String>,
    pub(super) name: String,
}

/// The brokers that must know a client because of its producer groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RequiredBrokers {
    All,
    Named(BTreeSet<String>),
}

/// The producer groups of the proxy's remoting clients. A group is in the table exactly while it has members.
#[derive(Default)]
pub(super) struct ProducerGroups {
    members: HashMap<ProducerGroup, GroupMembers>,
    by_session: HashMap<SessionId, Vec<ProducerGroup>>,
}

struct GroupMembers {
    last_heartbeats: BTreeMap<SessionId, Instant>,
    representative: SessionId,
    /// The brokers that have sent a transaction check to a member.
    checking_brokers: BTreeSet<String>,
}

impl ProducerGroup {
    /// Returns the approximate memory of one membership, in bytes.
    pub(super) fn size(&self) -> usize {
        size_of::<GroupMembers>()
            + 2 * (size_of::<Self>() + self.name.len() + self.user.as_ref().map_or(0, String::len))
    }
}

impl ProducerGroups {
    /// Applies a heartbeat with these groups. The caller first lets the client [leave](Self::leave) its other groups.
    pub(super) fn join(
        &mut self,
        session: SessionId,
        groups: impl IntoIterator<Item = ProducerGroup>,
    ) -> RequiredBrokers {
        let mut is_representative = false;
        let mut checking_brokers = BTreeSet::new();
        for group in groups {
            let members = self.members.entry(group.clone()).or_insert_with(|| GroupMembers::new(session));
            if members.last_heartbeats.insert(session, Instant::now()).is_none() {
                self.by_session.entry(session).or_default().push(group);
            }
            if members.last_heartbeats[&members.representative].elapsed() >= MAX_REPRESENTATIVE_SILENCE {
                members.representative = session;
            }
            is_representative |= members.representative == session;
            checking_brokers.extend(members.checking_brokers.iter().cloned());
        }
        if is_representative { RequiredBrokers::All } else { RequiredBrokers::Named(checking_brokers) }
    }

    /// Removes a client from those of its groups that meet a condition. Returns the members that become representatives.
    pub(super) fn leave(
        &mut self,
        session: SessionId,
        is_left: impl Fn(&ProducerGroup) -> bool,
    ) -> BTreeSet<SessionId> {
        let Some(groups) = self.by_session.get_mut(&session) else { return BTreeSet::new() };
        let mut successors = BTreeSet::new();
        for group in groups.extract_if(.., |group| is_left(group)) {
            let Some(members) = self.members.get_mut(&group) else { continue };
            members.last_heartbeats.remove(&session);
            if members.representative != session {
                continue;
            }
            match members.last_heartbeats.iter().max_by_key(|(_, time)| **time) {
                Some((&successor, _)) => {
                    members.representative = successor;
                    successors.insert(successor);
                }
                None => _ = self.members.remove(&group),
            }
        }
        if groups.is_empty() {
            self.by_session.remove(&session);
        }
        successors
    }

    /// Records that a broker has sent a transaction check to a client. Returns the members that the broker may not know yet.
    pub(super) fn note_check(&mut self, session: SessionId, broker: &str) -> BTreeSet<SessionId> {
        let mut unregistered = BTreeSet::new();
        for group in self.by_session.get(&session).into_iter().flatten() {
            if let Some(members) = self.members.get_mut(group)
                && members.checking_brokers.insert(broker.to_owned())
            {
                unregistered.extend(members.last_heartbeats.keys());
            }
        }
        unregistered
    }
}

impl GroupMembers {
    fn new(representative: SessionId) -> GroupMembers {
        GroupMembers { last_heartbeats: BTreeMap::new(), representative, checking_brokers: BTreeSet::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(user: &str, name: &str) -> ProducerGroup {
        ProducerGroup { user: Some(user.to_owned()), name: name.to_owned() }
    }

    fn named<const N: usize>(brokers: [&str; N]) -> RequiredBrokers {
        RequiredBrokers::Named(brokers.map(str::to_owned).into())
    }

    #[tokio::test(start_paused = true)]
    async fn a_group_has_one_representative_for_each_user_until_it_leaves_or_falls_silent() {
        let mut groups = ProducerGroups::default();
        let mut join = |id, user| groups.join(SessionId(id), vec![group(user, "P")]);
        assert_eq!([join(1, "shop"), join(2, "shop"), join(3, "shop")], [RequiredBrokers::All, named([]), named([])]);
        assert_eq!(join(4, "audit"), RequiredBrokers::All);
        tokio::time::advance(MAX_REPRESENTATIVE_SILENCE / 2).await;
        assert_eq!(join(2, "shop"), named([]));
        tokio::time::advance(MAX_REPRESENTATIVE_SILENCE / 2).await;
        assert_eq!(join(3, "shop"), RequiredBrokers::All);
        let successors = [3, 1, 2, 4].map(|id| Vec::from_iter(groups.leave(SessionId(id), |_| true)));
        assert_eq!(successors, [vec![SessionId(2)], vec![], vec![], vec![]]);
        assert!(groups.members.is_empty() && groups.by_session.is_empty());
    }

    #[tokio::test]
    async fn a_check_registers_the_present_and_the_future_members_with_its_broker() {
        let mut groups = ProducerGroups::default();
        groups.join(SessionId(1), vec![group("shop", "P"), group("shop", "Q")]);
        groups.join(SessionId(2), vec![group("shop", "P")]);
        groups.join(SessionId(3), vec![group("shop", "Q")]);
        assert_eq!(groups.leave(SessionId(1), |group| group.name == "Q"), [SessionId(3)].into());
        assert_eq!(groups.note_check(SessionId(1), "a"), [SessionId(1), SessionId(2)].into());
        assert_eq!(groups.note_check(SessionId(2), "a"), BTreeSet::new());
        assert_eq!(groups.join(SessionId(4), vec![group("shop", "P")]), named(["a"]));
        assert_eq!(groups.join(SessionId(5), vec![group("shop", "Q")]), named([]));
    }
}
