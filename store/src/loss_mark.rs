//! The empty file `commitlog-behind`: consumers may have read messages after the end of this commit log.
//!
//! A tool or a broker creates it when it makes such a log. The broker removes it when it has protected the consumers as
//! the master, or has become an in-sync replica.

use std::io;
use std::path::{Path, PathBuf};

use crate::dirs::sync_parent;

/// The mark of one store.
#[derive(Debug)]
pub struct LossMark(PathBuf);

impl LossMark {
    /// For the store in a root directory.
    pub fn new(root: &Path) -> LossMark {
        LossMark(root.join("commitlog-behind"))
    }

    /// Whether the store has the mark.
    pub fn exists(&self) -> bool {
        self.0.exists()
    }

    /// Creates the mark, unless it exists.
    ///
    /// # Errors
    /// The disk.
    pub fn create(&self) -> io::Result<()> {
        if self.exists() { Ok(()) } else { std::fs::write(&self.0, []).and_then(|()| sync_parent(&self.0)) }
    }

    /// Removes the mark, if there is one.
    ///
    /// # Errors
    /// The disk.
    pub fn remove(&self) -> io::Result<()> {
        if self.exists() { std::fs::remove_file(&self.0) } else { Ok(()) }
    }
}
