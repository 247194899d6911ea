//! The member groups of a group with `consume.mode=BROADCAST`.
//!
//! A member group has no settings in the table. It exists while its parent broadcasts, and has the parent's current
//! settings. So no list shows it. Its entry in the table has only the time of its creation, which is where it starts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use config::member_groups::{MAX_PARENT_LENGTH, parent_of};
use remoting::attributes::{BROADCAST, CONSUME_MODE, is_broadcast};
use remoting::body::subscription_group::SubscriptionGroupConfig;
use store::clock::now_millis;

use super::{Group, Groups, names_in};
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

    /// Returns the member groups that this process has seen and not forgotten, and those that the table has.
    pub(crate) fn member_groups(&self) -> BTreeSet<String> {
        let mut names: BTreeSet<_> = self.members.lock().keys().cloned().collect();
        let table = self.table.read();
        let started = table.iter().filter(|(_, group)| group.settings.is_none() && group.created_at.is_some());
        names.extend(started.map(|(name, _)| name.clone()));
        names
    }

    /// Returns when this process first saw a member group, unless the table has the group's start.
    pub(crate) fn unrecorded_member_start(&self, name: &str) -> Option<i64> {
        let created_at = self.members.lock().get(name)?.created_at;
        self.table.read().get(name).is_none_or(|group| group.created_at.is_none()).then_some(created_at)
    }

    /// Adds the start of a member group to the table, unless it has one. Only a master may call this.
    pub(crate) fn record_member_start(&self, name: &str, time: i64) {
        self.table.write().update(name, |group, _| {
            let group = group.unwrap_or_default();
            Some(Group { created_at: group.created_at.or(Some(time)), ..group })
        });
    }

    /// Removes member groups from the table, and forgets them. A client that returns starts again.
    pub(crate) fn delete_members(&self, names: &BTreeSet<String>) {
        self.forget_members(names);
        let mut table = self.table.write();
        for name in names {
            if table.get(name).is_some_and(|group| group.settings.is_none()) {
                table.remove(name);
            }
        }
    }

    /// Returns the time of the latest heartbeat, pop or notification of a member group.
    pub(crate) fn member_used_at(&self, name: &str) -> Option<Instant> {
        Some(self.members.lock().get(name)?.used_at)
    }

    /// Forgets what this process knows of member groups. The table stays as it is.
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
        let ordinary = names_in(&self.table.read()).count();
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
