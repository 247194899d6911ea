//! The empty file `commitlog-removed`, which tells a log that was removed on purpose from one that cannot be found.
//!
//! It is durable before the first log file is deleted. Recovery removes it once the consume queues are gone too.

use std::path::Path;

use config::store_layout;

use crate::dirs::sync_dir;
use crate::error::{StoreError, io_error};
use crate::marker::Marker;

/// Removes the marker of the store in `root`, after making the deletion of the consume queues durable.
pub(super) fn remove(root: &Path) -> Result<(), StoreError> {
    let marker = Marker::new(root, store_layout::LOG_REMOVED);
    let dirs = ["consumequeue", "batchconsumequeue"].map(|name| root.join(name));
    for dir in dirs.iter().filter(|dir| marker.exists() && dir.is_dir()) {
        sync_dir(dir).map_err(|source| io_error(dir, source))?;
    }
    marker.remove().map_err(|source| io_error(marker.path(), source))
}
