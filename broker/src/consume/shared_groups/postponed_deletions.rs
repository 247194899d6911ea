//! Postpones the deletion of a shared group's offsets until the group's members have stopped.
//!
//! The running members of an ordinary group undo such a deletion, because they commit their offsets again. The offset of a sharing
//! member can be above messages that other members hold, so only the broker can keep the group's progress for them. A restart
//! forgets the postponed deletions, and so keeps that progress too.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use program::off_worker;
use remoting::ResponseCode;

use super::SharedGroups;
use super::presence::MemberPresence;
use crate::base::limits;
use crate::base::message::refusal::Refusal;

/// An idle member of an ordinary group has pulled within this time, and so has created the group and its offsets again. A sharing
/// member does that at once, although its operator may be about to stop it.
const OFFSET_RESTORE_TIME: Duration = Duration::from_secs(20);

/// The deleted groups that still have their offsets.
#[derive(Default)]
pub(super) struct PostponedDeletions {
    /// Each group has the time of its deletion.
    groups: Mutex<HashMap<Box<str>, Instant>>,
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
    pub(super) fn contains(&self, group: &str) -> bool {
        self.groups.lock().contains_key(group)
    }

    /// Forgets the deletion of a group, which therefore keeps its offsets.
    pub(super) fn cancel(&self, group: &str) {
        let mut groups = self.groups.lock();
        groups.remove(group);
        limits::shrink_if_sparse(&mut groups);
    }
}

impl SharedGroups {
    /// Checks that a group can lose its offsets without a member that is reconnecting and would then skip messages.
    pub(crate) fn check_deletion(&self, group: &str, scope: DeletionScope) -> Result<(), Refusal> {
        let (time, cause) = match self.presence(group) {
            _ if scope == DeletionScope::Settings => return Ok(()),
            MemberPresence::Unknown(time) => (time, "this broker has just become their master"),
            MemberPresence::Disconnected(time) if self.popper.has_messages_in_flight(group) => {
                (time, "a member has disconnected without unregistering")
            }
            _ => return Ok(()),
        };
        let remark = format!(
            "the group {group} must keep its offsets until its members could have reconnected, because it has shared queues \
             and {cause}. Repeat the command in {} s",
            time.as_secs() + 1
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
        if scope == DeletionScope::Settings || self.presence(group) != MemberPresence::Connected {
            return self.remove_settings(group, || delete(scope));
        }
        self.remove_settings(group, || delete(DeletionScope::Settings))?;
        tracing::info!(group, "the offsets of a shared group stay until its members have stopped");
        self.postponed_deletions.groups.lock().insert(group.into(), Instant::now());
        Ok(())
    }

    /// Passes each deleted group whose members have stopped to `delete_offsets`. A group that is still in use keeps its offsets.
    pub(crate) fn finish_deletions(&self, mut delete_offsets: impl FnMut(&str)) {
        if self.postponed_deletions.groups.lock().is_empty() {
            return;
        }
        let _deleting = off_worker(|| self.postponed_deletions.deleting.lock());
        let postponed = self.postponed_deletions.groups.lock().clone();
        for (group, deleted_at) in postponed {
            let is_recreated = self.groups.contains(&group);
            if !self.popper.is_master() || (is_recreated && deleted_at.elapsed() >= OFFSET_RESTORE_TIME) {
                self.postponed_deletions.cancel(&group);
            } else if self.presence(&group) == MemberPresence::Stopped {
                self.postponed_deletions.cancel(&group);
                let successors = self.consumers.membership(&group).map(|it| it.members).unwrap_or_default();
                if !is_recreated || successors.iter().all(|member| !member.client.conn.is_open()) {
                    off_worker(|| delete_offsets(&group));
                }
            }
        }
    }
}
