//! Knows whether clients that have shared the queues of a group may still run.
//!
//! The table of members does not show that. It loses its members when the group loses the attribute, and it loses a member soon
//! after its connection has closed, although the client may only be reconnecting.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use remoting::server::ConnHandle;

use super::{Member, SharedGroups};
use crate::base::limits;
use crate::consume::pop::shared::RECONNECT_TIME;

/// A running member has sent a heartbeat and a commit within this time after the end of its group's sharing.
const FORMER_MEMBER_LIFETIME: Duration = Duration::from_secs(60);

/// Says whether members of a group run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberPresence {
    Connected,
    /// A connection has closed although its member has not unregistered. The member may come back within this time.
    Disconnected(Duration),
    /// This broker has just become the master. The members of the previous one may connect within this time.
    Unknown(Duration),
    Stopped,
}

/// The members that have recently left the table of members.
#[derive(Default)]
pub(super) struct RecentMembers {
    groups: Mutex<HashMap<Box<str>, RecentGroup>>,
}

#[derive(Default)]
struct RecentGroup {
    /// These members were running when the group's sharing ended. The key is the id of the connection.
    former: HashMap<u64, (Arc<Member>, Instant)>,
    disconnected_at: Option<Instant>,
}

impl RecentGroup {
    fn remove_departed(&mut self, now: Instant) {
        for (_, (member, _)) in self.former.extract_if(|_, (member, _)| !member.is_running()) {
            self.disconnected_at = self.disconnected_at.max(member.disconnected_at(now));
        }
    }

    fn reconnect_time_left(&self, now: Instant) -> Option<Duration> {
        (self.disconnected_at? + RECONNECT_TIME).checked_duration_since(now)
    }
}

impl RecentMembers {
    /// Takes over members that leave the table at `now`. A member that has unregistered is not remembered.
    pub(super) fn add<'m>(&self, group: &str, members: impl IntoIterator<Item = &'m Arc<Member>>, now: Instant) {
        let mut groups = self.groups.lock();
        let recent = groups.entry(group.into()).or_default();
        recent.former.extend(members.into_iter().map(|member| (member.conn.id(), (member.clone(), now))));
        recent.remove_departed(now);
    }

    pub(super) fn note_unregistered(&self, group: &str, conn: &ConnHandle) {
        if let Some(recent) = self.groups.lock().get_mut(group) {
            recent.former.remove(&conn.id());
        }
    }

    /// Forgets the members that have settled by `now`, except for those of the groups that `is_watched` selects.
    pub(super) fn expire(&self, now: Instant, is_watched: impl Fn(&str) -> bool) {
        let mut groups = self.groups.lock();
        groups.retain(|group, recent| {
            recent.remove_departed(now);
            if !is_watched(group) {
                recent.former.retain(|_, (_, left_at)| now < *left_at + FORMER_MEMBER_LIFETIME);
            }
            !recent.former.is_empty() || recent.reconnect_time_left(now).is_some()
        });
        limits::shrink_if_sparse(&mut groups);
    }

    fn presence(&self, group: &str, now: Instant) -> MemberPresence {
        let mut groups = self.groups.lock();
        let Some(recent) = groups.get_mut(group) else { return MemberPresence::Stopped };
        recent.remove_departed(now);
        match recent.reconnect_time_left(now) {
            _ if !recent.former.is_empty() => MemberPresence::Connected,
            Some(time) => MemberPresence::Disconnected(time),
            None => MemberPresence::Stopped,
        }
    }
}

impl SharedGroups {
    pub(super) fn presence(&self, group: &str) -> MemberPresence {
        if !self.popper.is_master() {
            return MemberPresence::Stopped;
        }
        let members = Vec::from_iter(self.table.read().get(group).iter().flat_map(|it| it.members.values().cloned()));
        let now = Instant::now();
        let recent = self.recent_members.presence(group, now);
        if recent == MemberPresence::Connected || members.iter().any(|member| member.is_running()) {
            MemberPresence::Connected
        } else if self.is_shared(group) && self.has_earlier_members(group) {
            MemberPresence::Unknown(RECONNECT_TIME.saturating_sub(self.popper.serving_time()))
        } else if let Some(time) = members.iter().filter_map(|member| member.disconnected_at(now)).max() {
            MemberPresence::Disconnected(RECONNECT_TIME.saturating_sub(now - time))
        } else {
            recent
        }
    }
}
