//! Deletions of topics and groups, and the lock that orders other work with them. The store keeps the deletions,
//! because its recovery needs them.

use std::collections::BTreeSet;

use parking_lot::{Condvar, Mutex};
use program::off_worker;

pub(crate) use store::deletions::{Deletion, Deletions, Targets};

use crate::base::names;
use crate::metadata::tables::replicated::ChangedKeys;

/// What the state log has to tell replicas about deletions.
#[derive(Default)]
pub(crate) struct DeletionLog {
    /// The names that the master is about to delete. Locked before `changed_keys`.
    pub(crate) intent: Mutex<Option<Targets>>,
    pub(crate) changed_keys: ChangedKeys,
    /// The topics whose purge has changed.
    pub(crate) purged_topics: ChangedKeys,
}

impl DeletionLog {
    pub(crate) fn set_intent(&self, targets: Option<Targets>) {
        let mut intent = self.intent.lock();
        *intent = targets;
        self.changed_keys.insert(INTENT_KEY);
    }

    /// Notes that the store has recorded a deletion.
    pub(crate) fn recorded(&self, targets: &Targets) {
        let topics = targets.topics.iter().map(|topic| DeletedName::Topic(topic));
        let names = topics.chain(targets.groups.iter().map(|group| DeletedName::Group(group)));
        names.for_each(|name| self.changed_keys.insert(&name.key()));
    }
}

/// The key of [`DeletionLog::intent`] in the state log.
pub(crate) const INTENT_KEY: &str = "intent";

/// A deleted topic or group.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DeletedName<'a> {
    Topic(&'a str),
    Group(&'a str),
}

impl<'a> DeletedName<'a> {
    /// Its key in the state log.
    pub(crate) fn key(self) -> String {
        match self {
            DeletedName::Topic(topic) => format!("topic/{topic}"),
            DeletedName::Group(group) => format!("group/{group}"),
        }
    }

    pub(crate) fn parse(key: &'a str) -> Option<DeletedName<'a>> {
        key.strip_prefix("topic/").map(DeletedName::Topic).or(key.strip_prefix("group/").map(DeletedName::Group))
    }

    pub(crate) fn targets(self) -> Targets {
        match self {
            DeletedName::Topic(topic) => Targets { topics: [topic.to_owned()].into(), groups: BTreeSet::new() },
            DeletedName::Group(group) => Targets { topics: BTreeSet::new(), groups: [group.to_owned()].into() },
        }
    }
}

/// Makes work on a topic run entirely before or entirely after its deletion. Work on other topics does not wait for the
/// deletion. A group is represented by its retry topic, `%RETRY%group`.
#[derive(Default)]
pub(crate) struct DeletionLock {
    /// Held by the deleting thread: deletions run one after another.
    pub(crate) running: Mutex<()>,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    shared_guards: usize,
    deleting: BTreeSet<String>,
}

/// No deletion begins while this lives.
pub(crate) struct SharedGuard<'a>(&'a DeletionLock);

/// A deletion in progress.
pub(crate) struct DeletionGuard<'a> {
    lock: &'a DeletionLock,
    pub(crate) targets: Targets,
}

impl DeletionLock {
    /// Waits until none of the topics is being deleted. No deletion begins while the guard lives. Calls may be nested.
    /// The caller must hold no lock that a deletion takes.
    pub(crate) fn shared<'n>(&self, topics: impl IntoIterator<Item = &'n str>) -> SharedGuard<'_> {
        let mut state = self.state.lock();
        state.shared_guards += 1;
        if topics.into_iter().any(|topic| state.deleting.contains(topic)) {
            off_worker(|| self.changed.wait_while(&mut state, |state| !state.deleting.is_empty()));
        }
        SharedGuard(self)
    }

    /// As [`DeletionLock::shared`], but returns `None` instead of waiting.
    pub(crate) fn try_shared<'n>(&self, topics: impl IntoIterator<Item = &'n str>) -> Option<SharedGuard<'_>> {
        let mut state = self.state.lock();
        if topics.into_iter().any(|topic| state.deleting.contains(topic)) {
            return None;
        }
        state.shared_guards += 1;
        Some(SharedGuard(self))
    }

    /// Waits for work in progress, and begins the deletion of what `select` returns. The caller holds `running`.
    pub(crate) fn exclusive(&self, select: impl FnOnce() -> Targets) -> DeletionGuard<'_> {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |state| state.shared_guards > 0);
        let targets = select();
        let groups = targets.groups.iter().map(|group| names::retry_topic(group));
        state.deleting = targets.topics.iter().cloned().chain(groups).collect();
        DeletionGuard { lock: self, targets }
    }
}

impl Drop for SharedGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.shared_guards -= 1;
        if state.shared_guards == 0 {
            self.0.changed.notify_all();
        }
    }
}

impl Drop for DeletionGuard<'_> {
    fn drop(&mut self) {
        self.lock.state.lock().deleting.clear();
        self.lock.changed.notify_all();
    }
}
