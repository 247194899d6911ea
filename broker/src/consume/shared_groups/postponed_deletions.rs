//! Postpones the deletion of a shared group's offsets until the group's members have stopped.
//!
//! The running members of an ordinary group undo such a deletion, because they commit their offsets again. The offset of a sharing
//! member can be above messages that other members hold, so only the broker can keep the group's progress for them. A restart
//! forgets the postponed deletions, and so keeps that progress too.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use remoting::server::ConnHandle;

use super::{Member, SharedGroups};
use crate::base::limits;

/// The deleted groups that still have their offsets.
#[derive(Default)]
pub(super) struct PostponedDeletions {
    /// Each group has the members that were running at its deletion.
    groups: Mutex<HashMap<Box<str>, Vec<Arc<Member>>>>,
    /// This lock is held while offsets are being deleted, so that an operator cannot create their group meanwhile.
    deleting: Mutex<()>,
}

/// Says what the deletion of a group removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeletionScope {
    Settings,
    SettingsAndOffsets,
}

impl PostponedDeletions {
    pub(super) fn note_unregistered(&self, group: &str, conn: &ConnHandle) {
        if let Some(members) = self.groups.lock().get_mut(group) {
            members.retain(|member| member.conn.id() != conn.id());
        }
    }
}

impl SharedGroups {
    /// Deletes a group through `delete`, which gets a smaller scope while the members of a shared group run.
    pub(crate) fn delete_group<E>(
        &self,
        group: &str,
        scope: DeletionScope,
        delete: impl FnOnce(DeletionScope) -> Result<(), E>,
    ) -> Result<(), E> {
        let _deleting = self.postponed_deletions.deleting.lock();
        let running = self.running_members(group);
        if scope == DeletionScope::Settings || running.is_empty() {
            return self.remove_settings(group, || delete(scope));
        }
        self.remove_settings(group, || delete(DeletionScope::Settings))?;
        tracing::info!(
            group,
            members = running.len(),
            "the offsets of a shared group stay until its members have stopped"
        );
        self.postponed_deletions.groups.lock().insert(group.into(), running);
        Ok(())
    }

    /// Passes each deleted group whose members have stopped to `delete_offsets`. A group that exists again keeps its offsets.
    pub(crate) fn finish_deletions(&self, mut delete_offsets: impl FnMut(&str)) {
        let _deleting = self.postponed_deletions.deleting.lock();
        let mut groups = self.postponed_deletions.groups.lock();
        groups.retain(|group, _| self.popper.is_master() && !self.groups.contains(group));
        let due = Vec::from_iter(groups.extract_if(|_, members| !members.iter().any(|member| member.is_running())));
        limits::shrink_if_sparse(&mut groups);
        drop(groups);
        for (group, _) in due {
            delete_offsets(&group);
        }
    }

    /// Returns the running members of a shared group, or those of a group whose deletion is already postponed.
    fn running_members(&self, group: &str) -> Vec<Arc<Member>> {
        let mut members = self.postponed_deletions.groups.lock().get(group).cloned().unwrap_or_default();
        if self.asks_members(group) {
            members.extend(self.table.read().get(group).iter().flat_map(|table| table.members.values().cloned()));
        }
        members.retain(|member| member.is_running());
        members
    }
}
