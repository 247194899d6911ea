//! Syncs the timer's files.
//!
//! A failed sync is final, as for the log of messages: the system may have dropped pages that it could not write, or
//! consider them written. So no checkpoint follows it, and the next start trusts only what the last checkpoint covers.

use std::sync::atomic::Ordering;

use super::recover::TimerFiles;
use crate::error::{StoreError, io_error};

impl TimerFiles {
    /// Syncs log and wheel. A checkpoint may be written only after it succeeded.
    ///
    /// # Errors
    /// The device failed, now or before. After a lack of file descriptors the next call tries again.
    pub fn sync(&self) -> Result<(), StoreError> {
        if self.sync_failed() {
            let source = std::io::Error::other("a sync of the timer's files failed");
            return Err(io_error(self.wheel.path(), source));
        }
        self.log.flush().and_then(|_| self.wheel.flush()).inspect_err(|error| {
            if error.is_open_deferred() {
                return;
            }
            self.sync_failed.store(true, Ordering::Release);
            if let Err(error) = self.checkpoint.note_failed_sync() {
                tracing::error!(%error, "the failed sync could not be noted in the timer's checkpoint: restart the machine before you start the broker again");
            }
        })
    }

    /// Whether a sync has failed.
    pub fn sync_failed(&self) -> bool {
        self.sync_failed.load(Ordering::Acquire)
    }
}
