//! The empty file `commitlog-removed`, which tells a log that was removed on purpose from one that cannot be found.
//!
//! It is durable before the first log file is deleted. Recovery removes it once the consume queues are gone too.

use std::fs::File;
use std::path::Path;

use crate::dirs::sync_dir;
use crate::error::{StoreError, io_error};
use crate::failpoint::{self, Event};
use crate::segment::remove;

const NAME: &str = "commitlog-removed";

/// The marker file of a store.
pub(crate) struct ResyncMarker<'a> {
    root: &'a Path,
}

impl ResyncMarker<'_> {
    /// The marker of the store in `root`.
    pub(crate) fn of(root: &Path) -> ResyncMarker<'_> {
        ResyncMarker { root }
    }

    /// Whether the log was removed on purpose.
    pub(crate) fn exists(&self) -> bool {
        self.root.join(NAME).exists()
    }

    pub(super) fn create(&self) -> Result<(), StoreError> {
        let path = self.root.join(NAME);
        File::create(&path).map_err(|source| io_error(&path, source))?;
        failpoint::tell(Event::Created(&path));
        sync_dir(self.root).map_err(|source| io_error(self.root, source))
    }

    /// Removes the marker, after making the deletion of the consume queues durable.
    pub(super) fn remove(&self) -> Result<(), StoreError> {
        if !self.exists() {
            return Ok(());
        }
        for dir in ["consumequeue", "batchconsumequeue"].map(|name| self.root.join(name)) {
            if dir.is_dir() {
                sync_dir(&dir).map_err(|source| io_error(&dir, source))?;
            }
        }
        let path = self.root.join(NAME);
        remove(&path).and_then(|()| sync_dir(self.root)).map_err(|source| io_error(&path, source))
    }
}
