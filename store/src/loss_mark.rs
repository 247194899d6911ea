//! The empty file `commitlog-behind`: consumers may have read messages after the end of this commit log.
//!
//! A tool or a broker creates it when it makes such a log. The broker removes it when it has protected the consumers as
//! the master, or has become an in-sync replica.

use std::io;
use std::path::Path;

use config::store_layout;

use crate::marker::Marker;

/// The mark of one store.
#[derive(Debug)]
pub struct LossMark(Marker);

impl LossMark {
    /// For the store in a root directory.
    pub fn new(root: &Path) -> LossMark {
        LossMark(Marker::new(root, store_layout::LOG_BEHIND))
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
        self.0.create()
    }

    /// Removes the mark, if there is one.
    ///
    /// # Errors
    /// The disk.
    pub fn remove(&self) -> io::Result<()> {
        self.0.remove()
    }
}
