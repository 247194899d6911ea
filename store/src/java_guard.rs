//! Keeps Java, and releases that read only its files, from starting on a store of which they would lose a part.
//!
//! A guard looks like a consume queue whose file has an impossible size. Their error names its directory.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::dirs::{create_dir, sync_dir, sync_parent};
use crate::error::of_open;
use crate::failpoint::{self, Event};
use crate::segment::{file_name, remove_dir};

/// No topic has such a name.
const NAME: &str = "run store-ctl export first";

/// What Java's files lack. Each has its own guard.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reason {
    Journal,
    Database,
}

impl Reason {
    /// Its guard in `consumequeue/`.
    pub(crate) fn dir(self, queues: &Path) -> PathBuf {
        queues.join(match self {
            Reason::Journal => NAME.to_owned(),
            Reason::Database => format!("{NAME} (lite topics)"),
        })
    }
}

/// Whether a directory in `consumequeue/` is a guard instead of a topic.
pub(crate) fn is_guard(dir: &Path) -> bool {
    dir.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(NAME.as_bytes()))
}

/// On disk when it returns.
pub(crate) fn create(guard: &Path) -> io::Result<()> {
    let dir = guard.join("0");
    let path = dir.join(file_name(0));
    // Java deletes an empty last file.
    if fs::metadata(&path).is_ok_and(|found| found.len() > 0) {
        return Ok(());
    }
    create_dir(&dir)?;
    let mut file = File::create(&path).map_err(of_open)?;
    failpoint::tell(Event::Created(&path));
    file.write_all(b"\n")?;
    failpoint::tell(Event::Syncing(&file, 0, 1));
    file.sync_data()?;
    failpoint::tell(Event::Synced(&file));
    dir.ancestors().take(4).try_for_each(sync_dir)
}

pub(crate) fn remove(guard: &Path) -> io::Result<()> {
    remove_dir(guard).and_then(|()| sync_parent(guard))
}
