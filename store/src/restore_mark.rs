//! The file `restored`, which `store-ctl restore` leaves in a store. It has the end of the restored log in decimal.
//!
//! Until that log grows, tiered storage may have later messages, which a send would contradict.

use std::io;
use std::path::Path;

use config::store_layout;

use crate::marker::Marker;

/// The mark of one store.
#[derive(Debug)]
pub struct RestoreMark(Marker);

impl RestoreMark {
    /// For the store in a root directory.
    pub fn new(root: &Path) -> RestoreMark {
        RestoreMark(Marker::new(root, store_layout::RESTORED))
    }

    pub(crate) fn create(&self, log_end: u64) -> io::Result<()> {
        self.0.write(format!("{log_end}\n").as_bytes())
    }

    /// Whether a log with this end has not grown since its restore. An unreadable mark applies to any log.
    pub fn applies_to(&self, log_end: u64) -> bool {
        self.0.read_number().map_or_else(|| self.0.exists(), |restored_end| log_end <= restored_end)
    }

    /// Removes the mark, if there is one.
    ///
    /// # Errors
    /// The disk.
    pub fn remove(&self) -> io::Result<()> {
        self.0.remove()
    }
}
