//! Decides whether a Java broker or FerroMQ has used a store last.
//!
//! Java's first checkpoint invalidates FerroMQ's fingerprints, but it comes about a minute after Java's startup. Until then,
//! only the `abort` file shows that Java has run. FerroMQ's first release writes the same `abort` file as Java, but it writes
//! no recovery point.

use std::path::Path;

use crate::abort::{AbortFile, UncleanStop};
use crate::checkpoint::Checkpoint;
use crate::error::StoreError;

/// This software has used a store last, or still uses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LastBroker {
    Java,
    FerroMq,
}

impl LastBroker {
    /// `abort` is the content of the store's `abort` file.
    pub(crate) fn of(checkpoint: &Checkpoint, abort: Option<&UncleanStop>) -> LastBroker {
        let has_java_abort_file = abort.is_some_and(|stop| stop.crc_from.is_none());
        let has_java_run_since = has_java_abort_file && checkpoint.recovery_point.get() != 0;
        if checkpoint.has_fingerprints() && !has_java_run_since { LastBroker::FerroMq } else { LastBroker::Java }
    }

    /// The result is `None` if the store has no checkpoint. No file is changed.
    pub(crate) fn read(root: &Path) -> Result<Option<LastBroker>, StoreError> {
        let Some(checkpoint) = Checkpoint::open_read_only(&root.join("checkpoint"))? else { return Ok(None) };
        Ok(Some(LastBroker::of(&checkpoint, AbortFile::new(root).read()?.as_ref())))
    }
}

#[cfg(test)]
mod tests {
    use super::LastBroker::{FerroMq, Java};
    use super::*;

    #[test]
    fn the_checkpoint_and_the_abort_file_decide_together() {
        // RocketMQ 4 leaves the file empty. RocketMQ 5 and FerroMQ's first release write the process id.
        let abort_files = [None, Some(""), Some("4711"), Some("4711\ncrc-from 0")];
        let cases = [
            ("Java", 0, 0, [Java, Java, Java, Java]),
            ("the first release", 7, 0, [FerroMq, FerroMq, FerroMq, FerroMq]),
            ("a later release", 7, 100, [FerroMq, Java, Java, FerroMq]),
        ];
        for (writer, fingerprint, recovery_point, expected) in cases {
            let dir = tempfile::tempdir().unwrap();
            assert_eq!(LastBroker::read(dir.path()).unwrap(), None);
            let checkpoint = Checkpoint::open(&dir.path().join("checkpoint")).unwrap();
            checkpoint.recovery_point.set(recovery_point);
            checkpoint.write_fingerprints(fingerprint, 0).unwrap();
            checkpoint.flush().unwrap();
            for (abort, expected) in abort_files.into_iter().zip(expected) {
                if let Some(text) = abort {
                    std::fs::write(dir.path().join("abort"), text).unwrap();
                }
                assert_eq!(LastBroker::read(dir.path()).unwrap(), Some(expected), "checkpoint of {writer}, {abort:?}");
            }
        }
    }
}
