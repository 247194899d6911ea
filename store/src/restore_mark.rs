//! The file `restored`, which `store-ctl restore` leaves in a store. It has the end of the restored log in decimal.
//!
//! Until that log grows, tiered storage may have later messages, which a send would contradict.

use std::io;
use std::path::{Path, PathBuf};

/// The mark of one store.
#[derive(Debug)]
pub struct RestoreMark(PathBuf);

impl RestoreMark {
    /// For the store in a root directory.
    pub fn new(root: &Path) -> RestoreMark {
        RestoreMark(root.join("restored"))
    }

    pub(crate) fn create(&self, log_end: u64) -> io::Result<()> {
        config::replace::replace(&self.0, format!("{log_end}\n").as_bytes())
    }

    /// Whether a log with this end has not grown since its restore. An unreadable mark applies to any log.
    pub fn applies_to(&self, log_end: u64) -> bool {
        let restored_end = std::fs::read_to_string(&self.0).ok().and_then(|text| text.trim().parse::<u64>().ok());
        restored_end.map_or_else(|| self.0.exists(), |restored_end| log_end <= restored_end)
    }

    /// Removes the mark, if there is one.
    ///
    /// # Errors
    /// The disk.
    pub fn remove(&self) -> io::Result<()> {
        if self.0.exists() { std::fs::remove_file(&self.0) } else { Ok(()) }
    }
}
