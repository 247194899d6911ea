//! How much of the log was confirmed and how long it was, across restarts. A replica does not truncate what was
//! confirmed. A log that has become shorter is *incomplete*: the controllers prefer the other replicas until it has
//! caught up with a master.
//!
//! The file `brokerIdentity-confirmed` lies beside the broker's id, so it also reveals a lost store. It has one line of
//! fixed length:
//!
//! ```text
//! 00000000000000004969 00000000000000005120 1 0123456789
//! confirm offset       end of the log       | CRC-32 of the other fields
//!                                           1 if the log is complete
//! ```
//!
//! Crash: the line is in one sector and is written with one call. The offsets can be 100 ms old after a crash (1 s on a
//! master without replicas), and 2 s after a power loss. A missing file means offset 0, and a corrupt one an incomplete
//! log as well.

use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use config::replace::{beside, replace};
use config::{FlushDiskType, MessageStoreConfig};
use parking_lot::Mutex;
use store::StoreError;
use store::abort::AbortFile;
use store::record::crc32;
use thiserror::Error;

use super::divergence::Removal;

/// What a broker knows about its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Confirmed {
    /// All in-sync replicas had the log up to here.
    pub offset: u64,
    /// The end of the log, with `SYNC_FLUSH` as far as it was on disk.
    pub end: u64,
    /// Whether the log has every message that the broker has acknowledged to a producer or a master.
    pub is_complete: bool,
}

/// The elected master lacks messages that this replica knows as confirmed.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error(
    "replication has stopped: the master lacks the commit log from offset {from} on, but it was confirmed up to \
     {confirmed}, and this replica may have the last copy of acknowledged messages. To discard them, run `mqadmin \
     resetMasterFlushOffset -b THIS_BROKER -o {from}`; see docs/failover.md"
)]
pub struct ConfirmedTruncation {
    /// The first offset that would be removed.
    pub from: u64,
    /// The end of the confirmed log.
    pub confirmed: u64,
}

impl Default for Confirmed {
    fn default() -> Confirmed {
        Confirmed { offset: 0, end: 0, is_complete: true }
    }
}

impl Confirmed {
    /// Returns the state after a startup that has found this range of the log.
    pub fn recovered(self, log: Range<u64>) -> Confirmed {
        let kept = if log.is_empty() { 0 } else { log.end };
        let is_complete = self.is_complete && self.offset.max(self.end) <= kept;
        Confirmed { offset: self.offset.min(kept), end: self.end.min(kept), is_complete }
    }

    /// Checks a removal. A full resync is allowed: it removes only what has expired on the master.
    ///
    /// # Errors
    /// It removes confirmed messages.
    pub fn check(self, removal: Removal) -> Result<(), ConfirmedTruncation> {
        match removal {
            Removal::From(from) if from < self.offset => Err(ConfirmedTruncation { from, confirmed: self.offset }),
            Removal::From(_) | Removal::All => Ok(()),
        }
    }

    fn encode(self) -> String {
        let fields = format!("{:020} {:020} {}", self.offset, self.end, u8::from(self.is_complete));
        format!("{fields} {:010}\n", crc32(fields.as_bytes()))
    }

    fn decode(bytes: &[u8]) -> Option<Confirmed> {
        let mut fields = std::str::from_utf8(bytes).ok()?.split(' ');
        let (offset, end) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
        let confirmed = Confirmed { offset, end, is_complete: fields.next()? == "1" };
        (confirmed.encode().as_bytes() == bytes).then_some(confirmed)
    }
}

/// Marks the log as incomplete if it may have lost acknowledged messages that were not fsynced. To be called before the
/// store is opened, which erases the traces of the last shutdown.
///
/// # Errors
/// The disk.
pub(crate) fn note_power_loss(config: &MessageStoreConfig) -> Result<(), StoreError> {
    let lost_pages =
        AbortFile::new(&config.root_dir()).read()?.is_some_and(|stop| stop.sync_failed || !stop.is_of_this_boot());
    if !lost_pages || !config.all_ack_in_sync_state_set || config.flush_disk_type == FlushDiskType::Sync {
        return Ok(());
    }
    let path = path_of(config);
    let marked = read(&path).and_then(|confirmed| overwrite(&path, Confirmed { is_complete: false, ..confirmed }));
    marked.map(drop).map_err(|source| StoreError::Io { path, source })
}

fn path_of(config: &MessageStoreConfig) -> PathBuf {
    beside(&config.broker_identity_file(), "-confirmed")
}

fn read(path: &Path) -> io::Result<Confirmed> {
    match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Confirmed::default()),
        bytes => Ok(Confirmed::decode(&bytes?).unwrap_or_else(|| {
            tracing::warn!(file = %path.display(), "the file is corrupt, so the commit log counts as incomplete");
            Confirmed { is_complete: false, ..Confirmed::default() }
        })),
    }
}

/// Writes and fsyncs the file, in place if possible: that needs no free space.
fn overwrite(path: &Path, confirmed: Confirmed) -> io::Result<File> {
    let line = confirmed.encode();
    if !std::fs::metadata(path).is_ok_and(|metadata| metadata.len() == line.len() as u64) {
        replace(path, line.as_bytes())?;
    }
    let file = OpenOptions::new().write(true).open(path)?;
    file.write_all_at(line.as_bytes(), 0)?;
    file.sync_data()?;
    Ok(file)
}

/// [`Confirmed`] in memory, and its file. Any thread may use it.
pub(super) struct ConfirmedFile {
    path: PathBuf,
    offset: AtomicU64,
    end: AtomicU64,
    is_complete: AtomicBool,
    saved: Mutex<Saved>,
}

struct Saved {
    file: File,
    /// What the last successful fsync has covered.
    synced: Confirmed,
    is_failing: bool,
}

impl ConfirmedFile {
    /// Reads the file, and compares it with the range of the recovered log.
    ///
    /// # Errors
    /// The disk.
    pub(super) fn open(config: &MessageStoreConfig, log: Range<u64>) -> Result<ConfirmedFile, StoreError> {
        let path = path_of(config);
        let error = |source| StoreError::Io { path: path.clone(), source };
        let before = read(&path).map_err(error)?;
        let confirmed = before.recovered(log.clone());
        if !confirmed.is_complete {
            tracing::warn!(
                end = log.end,
                previous_end = before.end,
                "the commit log may lack acknowledged messages: the other replicas are preferred in elections until \
                 this broker has caught up"
            );
        }
        let file = overwrite(&path, confirmed).map_err(error)?;
        Ok(ConfirmedFile {
            path,
            offset: AtomicU64::new(confirmed.offset),
            end: AtomicU64::new(confirmed.end),
            is_complete: AtomicBool::new(confirmed.is_complete),
            saved: Mutex::new(Saved { file, synced: confirmed, is_failing: false }),
        })
    }

    fn get(&self) -> Confirmed {
        let (offset, end) = (self.offset.load(Ordering::SeqCst), self.end.load(Ordering::SeqCst));
        Confirmed { offset, end, is_complete: self.is_complete() }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.is_complete.load(Ordering::SeqCst)
    }

    pub(super) fn set_complete(&self) {
        if !self.is_complete() {
            self.is_complete.store(true, Ordering::SeqCst);
        }
    }

    /// Raises the confirm offset and sets the end, in memory. Returns the new state.
    pub(super) fn update(&self, offset: u64, end: u64) -> Confirmed {
        self.end.store(end, Ordering::SeqCst);
        self.offset.fetch_max(offset, Ordering::SeqCst);
        self.get()
    }

    /// Whether the disk lacks a change.
    pub(super) fn is_dirty(&self) -> bool {
        self.saved.lock().synced != self.get()
    }

    /// Writes the file, so that it survives a crash of the process.
    pub(super) fn write(&self) {
        self.save(|_, _| Ok(()));
    }

    /// Writes and fsyncs the file.
    pub(super) fn sync(&self) {
        self.save(|saved, confirmed| saved.file.sync_data().map(|()| saved.synced = confirmed));
    }

    /// A failure is only logged: an older offset protects less, and the next call tries again.
    fn save(&self, then: impl FnOnce(&mut Saved, Confirmed) -> io::Result<()>) {
        let mut saved = self.saved.lock();
        let confirmed = self.get();
        let result =
            saved.file.write_all_at(confirmed.encode().as_bytes(), 0).and_then(|()| then(&mut saved, confirmed));
        let was_failing = std::mem::replace(&mut saved.is_failing, result.is_err());
        if let (Err(error), false) = (result, was_failing) {
            tracing::error!(file = %self.path.display(), %error, "cannot save the confirm offset");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(dir: &Path) -> MessageStoreConfig {
        let store_path_root_dir = dir.to_str().unwrap().into();
        MessageStoreConfig { store_path_root_dir, all_ack_in_sync_state_set: true, ..MessageStoreConfig::default() }
    }

    #[test]
    fn a_shorter_log_stays_incomplete_until_it_has_caught_up() {
        let dir = tempfile::tempdir().unwrap();
        let open = |log| ConfirmedFile::open(&config(dir.path()), log).unwrap();
        let file = open(0..0);
        file.update(500, 600);
        file.write();
        assert_eq!(open(0..700).get(), Confirmed { offset: 500, end: 600, is_complete: true });
        assert_eq!(open(0..550).get(), Confirmed { offset: 500, end: 550, is_complete: false });
        assert_eq!(open(0..400).get(), Confirmed { offset: 400, end: 400, is_complete: false });
        let file = open(0..600);
        assert!(!file.is_complete());
        file.set_complete();
        assert!(file.is_dirty());
        file.sync();
        assert!(!file.is_dirty() && open(0..600).is_complete());
        assert_eq!(open(1024..1024).get(), Confirmed { offset: 0, end: 0, is_complete: false }, "it has no message");
        for corrupt in ["", "x", "00000000000000000400 00000000000000000400 1 0000000000\n"] {
            std::fs::write(path_of(&config(dir.path())), corrupt).unwrap();
            assert_eq!(open(0..600).get(), Confirmed { offset: 0, end: 0, is_complete: false });
        }
    }

    #[test]
    fn a_power_loss_makes_the_log_incomplete_unless_acknowledged_messages_were_fsynced() {
        for (flush_disk_type, is_same_boot, is_complete) in [
            (FlushDiskType::Async, true, true),
            (FlushDiskType::Async, false, false),
            (FlushDiskType::Sync, false, true),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let config = MessageStoreConfig { flush_disk_type, ..config(dir.path()) };
            match is_same_boot {
                true => AbortFile::new(dir.path()).create(0).unwrap(),
                false => std::fs::write(dir.path().join("abort"), "").unwrap(),
            }
            note_power_loss(&config).unwrap();
            assert_eq!(ConfirmedFile::open(&config, 0..100).unwrap().is_complete(), is_complete);
        }
    }
}
