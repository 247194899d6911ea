//! Postpones the deletion of a shared group's offsets until the group's members have stopped.
//!
//! The running members of an ordinary group undo such a deletion, because they commit their offsets again. The offset of a sharing
//! member can be above messages that other members hold, so only the broker can keep the group's progress for them. A restart
//! forgets the postponed deletions, and so keeps that progress too.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use remoting::ResponseCode;
use remoting::server::ConnHandle;

use super::{Member, SharedGroups};
use crate::base::limits;
use crate::base::message::refusal::Refusal;
use crate::consume::pop::shared::RECONNECT_TIME;

/// An idle member of an ordinary group has pulled within this time, and so has created the group and its offsets again. A sharing
/// member does that at once, although its operator may be about to stop it.
const OFFSET_RESTORE_TIME: Duration = Duration::from_secs(20);

/// The deleted groups that still have their offsets.
#[derive(Default)]
pub(super) struct PostponedDeletions {
    groups: Mutex<HashMap<Box<str>, PostponedDeletion>>,
    /// This lock is held while offsets are being deleted, so that an operator cannot create their group meanwhile.
    deleting: Mutex<()>,
    /// A stopping broker closes connections itself, so they no longer say whether their members run.
    is_stopping: AtomicBool,
}

struct PostponedDeletion {
    /// These members were running at the deletion.
    members: Vec<Arc<Member>>,
    requested_at: Instant,
}

/// Says what the deletion of a group removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeletionScope {
    Settings,
    SettingsAndOffsets,
}

impl PostponedDeletions {
    pub(super) fn note_unregistered(&self, group: &str, conn: &ConnHandle) {
        if let Some(deletion) = self.groups.lock().get_mut(group) {
            deletion.members.retain(|member| member.conn.id() != conn.id());
        }
    }

    /// Lets a group keep its offsets, because an operator has created it again while its members run.
    pub(super) fn cancel(&self, group: &str) {
        self.groups.lock().remove(group);
    }
}

impl SharedGroups {
    /// Checks that the broker knows whether a shared group has running members, before the group loses its offsets.
    pub(crate) fn check_deletion(&self, group: &str, scope: DeletionScope) -> Result<(), Refusal> {
        let may_have_members = || self.has_earlier_members(group) && self.running_members(group).is_empty();
        if scope == DeletionScope::Settings || !self.asks_members(group) || !may_have_members() {
            return Ok(());
        }
        let remark = format!(
            "the group {group} must keep its offsets until its members could have reconnected, because it has shared queues \
             and this broker has just become their master. Repeat the command in {} s",
            RECONNECT_TIME.saturating_sub(self.popper.serving_time()).as_secs() + 1
        );
        Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark))
    }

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
        let deletion = PostponedDeletion { members: running, requested_at: Instant::now() };
        self.postponed_deletions.groups.lock().insert(group.into(), deletion);
        Ok(())
    }

    /// Passes each deleted group whose members have stopped to `delete_offsets`. A group that is still in use keeps its offsets.
    pub(crate) fn finish_deletions(&self, mut delete_offsets: impl FnMut(&str)) {
        let _deleting = self.postponed_deletions.deleting.lock();
        let mut groups = self.postponed_deletions.groups.lock();
        groups.retain(|group, deletion| {
            let is_restored = deletion.requested_at.elapsed() >= OFFSET_RESTORE_TIME && self.groups.contains(group);
            self.popper.is_master() && !is_restored
        });
        let due = Vec::from_iter(groups.extract_if(|_, it| !it.members.iter().any(|member| member.is_running())));
        limits::shrink_if_sparse(&mut groups);
        drop(groups);
        if self.postponed_deletions.is_stopping.load(Ordering::SeqCst) {
            return;
        }
        for (group, _) in due {
            let successors = self.consumers.membership(&group).map(|membership| membership.members).unwrap_or_default();
            if !self.groups.contains(&group) || successors.iter().all(|member| !member.client.conn.is_open()) {
                delete_offsets(&group);
            }
        }
    }

    /// Lets all deleted groups keep their offsets. A shutdown calls this before it closes a connection.
    pub(crate) fn stop_deletions(&self) {
        self.postponed_deletions.is_stopping.store(true, Ordering::SeqCst);
    }

    /// Returns the running members of a shared group, or those of a group whose deletion is already postponed.
    fn running_members(&self, group: &str) -> Vec<Arc<Member>> {
        let mut members =
            self.postponed_deletions.groups.lock().get(group).map(|it| it.members.clone()).unwrap_or_default();
        if self.asks_members(group) {
            members.extend(self.table.read().get(group).iter().flat_map(|table| table.members.values().cloned()));
        }
        members.retain(|member| member.is_running());
        members
    }
}
