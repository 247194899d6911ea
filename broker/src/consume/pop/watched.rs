//! The queues of a wide topic whose new messages the store reports. All groups share them, so that a group needs a
//! [`GroupQueue`] only where it has messages.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{Ordering, fence};

use parking_lot::RwLock;
use store::Queue;

use super::{GroupQueue, MEMORY};
use crate::base::limits::{LimitExceeded, Priority, Reservation};

/// The watched queues of a topic, by their id.
#[derive(Default)]
pub(super) struct WatchedQueues(RwLock<HashMap<i32, Watch>>);

/// Counts as a waiter of the queue.
struct Watch {
    queue: Arc<Queue>,
    _memory: Reservation,
}

impl WatchedQueues {
    pub(super) fn count(&self) -> usize {
        self.0.read().len()
    }

    pub(super) fn get(&self, id: i32) -> Option<Arc<Queue>> {
        self.0.read().get(&id).map(|watch| watch.queue.clone()).filter(|queue| !queue.is_deleted())
    }

    /// Returns a queue that is watched from now on. `open` looks it up in the store.
    pub(super) fn watch(&self, id: i32, open: impl FnOnce() -> Arc<Queue>) -> Result<Arc<Queue>, LimitExceeded> {
        let queue = match self.get(id) {
            Some(queue) => queue,
            None => {
                let _memory = MEMORY.try_reserve(GroupQueue::BYTES, Priority::Low)?;
                // Taken first, so that a deleted queue cannot replace its successor.
                let mut watches = self.0.write();
                let queue = open();
                queue.waiters().fetch_add(1, Ordering::SeqCst);
                watches.insert(id, Watch { queue: queue.clone(), _memory });
                queue
            }
        };
        // Either the caller sees a new message at the queue's end, or the store reports it.
        fence(Ordering::SeqCst);
        Ok(queue)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.queue.waiters().fetch_sub(1, Ordering::SeqCst);
    }
}
