//! Deletions of topics and groups, and the lock that orders other work with them. The store keeps the deletions,
//! because its recovery needs them.

use std::collections::BTreeSet;

use parking_lot::{Condvar, Mutex};
use program::off_worker;

pub(crate) use store::deletions::{Deletion, Deletions, Targets};

use crate::names;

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
