//! Syncing whole file systems.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::error::{StoreError, of_open, of_sync};
use crate::failpoint::{self, Event, Point};

/// Syncs the file systems of these directories. Missing directories are skipped.
///
/// # Errors
/// A device failed.
pub(crate) fn sync_file_systems(dirs: &[&PathBuf]) -> Result<(), StoreError> {
    let mut done = BTreeSet::new();
    for dir in dirs.iter().filter(|dir| dir.is_dir()) {
        sync_once(dir, &mut done).map_err(|source| StoreError::Io { path: dir.to_path_buf(), source })?;
    }
    Ok(())
}

/// Syncs the file system of a directory; `done` are the devices that are synced already.
fn sync_once(dir: &Path, done: &mut BTreeSet<u64>) -> io::Result<()> {
    if !done.insert(dir.metadata()?.dev()) {
        return Ok(());
    }
    let file = File::open(dir).map_err(of_open)?;
    failpoint::hit(Point::QueueSync).map_err(of_sync)?;
    failpoint::tell(Event::SyncingAll(dir));
    platform::sync_file_system(&file).map_err(of_sync)?;
    failpoint::tell(Event::SyncedAll(dir));
    Ok(())
}
