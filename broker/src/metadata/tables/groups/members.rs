//! The member groups of a group with `consume.mode=BROADCAST`.
//!
//! A member group has no entry in the table. It exists while its parent broadcasts, and has the parent's current
//! settings. So no list shows it, and no file or replica has to follow its clients.

use std::sync::Arc;
use std::time::Instant;

use config::member_groups::{MAX_PARENT_LENGTH, parent_of};
use remoting::attributes::{BROADCAST, CONSUME_MODE, is_broadcast};
use remoting::body::subscription_group::SubscriptionGroupConfig;
use store::clock::now_millis;

use super::Groups;
use crate::base::limits;
use crate::metadata::tables::attributes::AttributeError;

/// What this process knows of a member group.
pub(super) struct MemberGroup {
    /// In ms since the epoch.
    pub(super) created_at: i64,
    used_at: Instant,
}

impl Groups {
    /// Whether a group exists and has `consume.mode=BROADCAST`.
    pub(crate) fn is_broadcast(&self, name: &str) -> bool {
        self.table.read().get(name).and_then(|group| group.settings.as_deref()).is_some_and(is_broadcast)
    }

    /// Returns the member groups that this process has seen and not forgotten.
    pub(crate) fn member_groups(&self) -> Vec<String> {
        self.members.lock().keys().cloned().collect()
    }

    /// Returns the time of the latest heartbeat, pop or notification of a member group.
    pub(crate) fn member_used_at(&self, name: &str) -> Option<Instant> {
        Some(self.members.lock().get(name)?.used_at)
    }

    /// Forgets the start of member groups. A client that returns starts again.
    pub(crate) fn forget_members<'a>(&self, names: impl IntoIterator<Item = &'a String>) {
        let mut members = self.members.lock();
        names.into_iter().for_each(|name| _ = members.remove(name));
        limits::shrink_if_sparse(&mut members);
    }

    pub(super) fn broadcast_parent(&self, member_group: &str) -> Option<Arc<SubscriptionGroupConfig>> {
        let parent = parent_of(member_group)?;
        self.table.read().get(parent)?.settings.clone().filter(|parent| is_broadcast(parent))
    }

    pub(super) fn member_settings(&self, name: &str) -> Option<Arc<SubscriptionGroupConfig>> {
        let mut settings = SubscriptionGroupConfig::clone(&*self.broadcast_parent(name)?);
        settings.group_name = Some(name.to_owned());
        settings.attributes.as_mut()?.remove(CONSUME_MODE);
        Some(Arc::new(settings))
    }

    /// Notes when a member group begins, and that it is in use. Members count against the limit of groups.
    pub(super) fn find_or_add_member(&self, name: &str) -> Option<Arc<SubscriptionGroupConfig>> {
        let settings = self.get(name)?;
        if let Some(known) = self.members.lock().get_mut(name) {
            known.used_at = Instant::now();
            return Some(settings);
        }
        let ordinary = self.table.read().len();
        let mut members = self.members.lock();
        let groups = ordinary + members.len();
        if !self.has_room_beside(groups) {
            tracing::warn!(
                group = name,
                groups,
                "a client cannot join a broadcast group, because there are too many groups"
            );
            return None;
        }
        members.entry(name.to_owned()).or_insert(MemberGroup { created_at: now_millis(), used_at: Instant::now() });
        Some(settings)
    }
}

/// Rejects a broadcast group whose member groups would have invalid names.
pub(super) fn check_parent(group: &SubscriptionGroupConfig) -> Result<(), AttributeError> {
    if is_broadcast(group) && group.name().len() > MAX_PARENT_LENGTH {
        let text =
            format!("a group with {CONSUME_MODE}={BROADCAST} needs a name of at most {MAX_PARENT_LENGTH} characters");
        return Err(AttributeError::new(text));
    }
    Ok(())
}
