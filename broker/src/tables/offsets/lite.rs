//! Tells the offsets of a lite topic from those of an expired one with the same name.
//!
//! Saved or copied offsets reflect the commit log up to some offset, their *horizon*. A lite topic that begins after it
//! may have replaced an older one, so its offsets are void. A master removes them at the expiry and needs no horizon; its
//! file has the one of the pop snapshot.

use store::lmq::{QUEUE_ID, split_lite};
use store::{Queue, Store};

use super::Offsets;

impl Offsets {
    /// Sets the horizon of offsets that were copied from the master.
    pub(crate) fn set_lite_horizon(&self, log_offset: u64) {
        *self.lite_horizon.lock() = Some(log_offset).filter(|_| self.light);
    }

    /// Keeps the horizon of a replica within its log, which may have been truncated.
    pub(crate) fn limit_lite_horizon(&self, log_end: u64) {
        let mut horizon = self.lite_horizon.lock();
        *horizon = Some(horizon.unwrap_or(log_end).min(log_end)).filter(|_| self.light);
    }

    /// Removes the offsets of lite topics that are gone, newer than the horizon, or shorter than the offset. Their groups
    /// start at the first message. Called when the broker becomes the master.
    pub(crate) fn drop_stale_lite_offsets(&self, store: &Store) {
        let horizon = self.lite_horizon.lock().and_then(|horizon| i64::try_from(horizon).ok()).unwrap_or(i64::MAX);
        let is_newer = |queue: &Queue| {
            queue.max_phys() > horizon && queue.entry(queue.min_offset()).is_some_and(|it| it.unit.phys >= horizon)
        };
        let mut dropped = false;
        for (group, topic, entry) in self.committed.all().into_iter().filter(|it| split_lite(&it.1).is_some()) {
            let committed = entry.lock().get(QUEUE_ID).map_or(0, |position| position.committed);
            let queue = store.queue(&topic, QUEUE_ID);
            if queue.is_none_or(|queue| committed > queue.max_offset() || is_newer(&queue)) {
                dropped |= self.track_removed(self.committed.remove(&group, &topic));
            }
        }
        *self.lite_horizon.lock() = None;
        if dropped {
            self.mark_changed();
            // Once the lite topics have grown, a crash would leave no sign that the saved offsets are stale.
            if let Err(error) = self.persist() {
                tracing::error!(%error, "cannot save the consumer offsets");
            }
        }
    }
}
