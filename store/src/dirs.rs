//! Creates and syncs directories, so that their entries survive a power failure.

use std::io;
use std::path::Path;

use crate::error::of_open;
use crate::failpoint::{self, Event};

/// Makes the directory entry of a file durable.
pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(dir) => sync_dir(dir),
        None => Ok(()),
    }
}

/// Makes a directory with its parents; the names that are new are durable.
pub(crate) fn create_dir(dir: &Path) -> io::Result<()> {
    config::replace::create_dir(dir, sync_dir)
}

/// Makes the entries of a directory durable.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    std::fs::File::open(dir).map_err(of_open)?.sync_all()?;
    failpoint::tell(Event::SyncedDir(dir));
    Ok(())
}
