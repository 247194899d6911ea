//! Offsets that need more of the log than is on disk.
//!
//! The offsets of pops pass messages whose check points are in the log. While the log cannot be flushed, the offsets go
//! to a file of their own, together with the end of the log that they need. The next start takes them if the log
//! reaches that end. Otherwise consumers go on from the offsets that were saved before, and get some messages again.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use remoting::body::fastjson;
use serde::{Deserialize, Serialize};
use store::StoreError;

use super::OffsetTables;
use crate::metadata::tables::saved_table::encode;

/// The file, `consumerOffset.ahead.json`.
pub(super) struct AheadFile {
    path: PathBuf,
    exists: AtomicBool,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Content {
    log_end: u64,
    offsets: OffsetTables,
}

impl AheadFile {
    /// The file beside that of the offsets.
    pub(super) fn beside(offsets: &Path) -> AheadFile {
        let path = offsets.with_extension("ahead.json");
        AheadFile { exists: AtomicBool::new(path.exists()), path }
    }

    /// Saves offsets that need the log up to `log_end`.
    pub(super) fn save(&self, log_end: u64, offsets: OffsetTables) -> Result<(), StoreError> {
        let text = encode(&Content { log_end, offsets }, true);
        config::replace::replace(&self.path, &text).map_err(|source| self.error(source))?;
        self.exists.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// The offsets, if there are any and the log, which ends at `log_end`, has all that they need.
    pub(super) fn load(&self, log_end: u64) -> Option<OffsetTables> {
        if !self.exists.load(Ordering::Relaxed) {
            return None;
        }
        let text = fs::read(&self.path).map_err(|error| error.to_string());
        let content = text.and_then(|text| fastjson::from_slice::<Content>(&text).map_err(|error| error.to_string()));
        match content {
            Ok(content) if content.log_end <= log_end => return Some(content.offsets),
            Ok(content) => tracing::warn!(
                needed = content.log_end,
                log_end,
                "the log has lost its end, so consumers go on from older offsets and get some messages again"
            ),
            Err(error) => tracing::warn!(path = %self.path.display(), error, "the newest offsets cannot be read"),
        }
        self.remove();
        None
    }

    /// Removes the file, because the offsets are saved or useless.
    pub(super) fn remove(&self) {
        if self.exists.swap(false, Ordering::Relaxed)
            && let Err(error) = fs::remove_file(&self.path)
        {
            tracing::warn!(path = %self.path.display(), %error, "an outdated file of offsets cannot be removed: delete it");
        }
    }

    fn error(&self, source: io::Error) -> StoreError {
        StoreError::Io { path: self.path.clone(), source }
    }
}
