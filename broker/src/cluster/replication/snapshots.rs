//! Connects replication to the state log: each replica that connects asks for a snapshot of the master's tables, and is
//! in sync only once it has copied it.
//!
//! A master whose disk has failed writes no snapshot, but only a replica can replace it. Replicas ask about the disk after
//! each handshake and poll the tables then, so connections from after the failure need no snapshot.

use std::ops::Range;

use tokio::sync::watch;

/// Requests for snapshots, and the latest one.
#[derive(Default)]
pub(crate) struct Snapshots {
    /// The offset of the commit log at or after which a snapshot must begin.
    wanted: watch::Sender<Option<u64>>,
    latest: watch::Sender<Option<Range<u64>>>,
    has_disk_failed: watch::Sender<bool>,
}

impl Snapshots {
    /// Waits for a snapshot that begins at or after `offset`, and returns its end; 0 if nobody writes snapshots.
    pub(super) async fn since(&self, offset: u64) -> u64 {
        if self.wanted.receiver_count() == 0 {
            return 0;
        }
        self.wanted.send_modify(|wanted| *wanted = Some(offset).max(*wanted));
        let mut latest = self.latest.subscribe();
        let found = latest.wait_for(|latest| latest.as_ref().is_some_and(|range| range.start >= offset)).await;
        found.ok().and_then(|latest| latest.clone()).map_or(0, |range| range.end)
    }

    /// Changes with each request.
    pub(crate) fn requests(&self) -> watch::Receiver<Option<u64>> {
        self.wanted.subscribe()
    }

    /// Whether the latest snapshot is too old for a request.
    pub(crate) fn is_wanted(&self) -> bool {
        let start = self.latest.borrow().as_ref().map(|range| range.start);
        *self.wanted.borrow() > start
    }

    /// No snapshot is written any more.
    pub(crate) fn set_disk_failed(&self) {
        self.has_disk_failed.send_replace(true);
    }

    pub(super) fn has_disk_failed(&self) -> bool {
        *self.has_disk_failed.borrow()
    }

    pub(super) async fn disk_fails(&self) {
        // The sender lives as long as `self`.
        _ = self.has_disk_failed.subscribe().wait_for(|has_failed| *has_failed).await;
    }

    pub(crate) fn written(&self, range: Range<u64>) {
        self.latest.send_replace(Some(range));
    }
}
