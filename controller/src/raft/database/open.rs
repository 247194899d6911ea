//! Opens the file, and makes sure that it belongs to this member.

use std::io::ErrorKind;
use std::path::Path;

use config::replace::{create_dir, sync_dir};
use config::setup::{check_directory, check_file};
use parking_lot::RwLock;
use redb::backends::InMemoryBackend;
use redb::{Builder, DatabaseError, StorageBackend};
use thiserror::Error;
use tokio::sync::watch;

use super::{Database, Failure, LOG, Reader, STATE, Snapshots, end, state};

const FILE: &str = "raft.redb";
/// The version of the layout.
const FORMAT: u32 = 1;
/// Memory for pages. The state is a few kilobytes.
const CACHE: usize = 4 << 20;

/// Why a database was not opened.
#[derive(Debug, Error)]
pub enum OpenError {
    /// The directory or file cannot be used.
    #[error("it cannot be opened: {0}")]
    Io(std::io::Error),
    /// Another process has it open.
    #[error("another process uses it")]
    InUse,
    /// The content is damaged.
    #[error("it is corrupt: {0}")]
    Damaged(String),
    /// The file belongs to something else.
    #[error("it belongs to {0}")]
    Foreign(String),
}

impl Database {
    /// Opens the database in `dir`, or creates it.
    pub(crate) fn open(dir: &Path, group: &str, member: &str) -> Result<Database, OpenError> {
        let path = dir.join(FILE);
        if !exists(dir)? {
            create(dir, &path).map_err(OpenError::Io)?;
        }
        Database::new(builder().create(path), group, member)
    }

    /// As [`Database::open`], on a copy in memory. Nothing is written, and another process may have the file open.
    pub(crate) fn open_copy(dir: &Path, group: &str, member: &str) -> Result<Database, OpenError> {
        let copy = InMemoryBackend::new();
        if exists(dir)? {
            let bytes = std::fs::read(dir.join(FILE)).map_err(OpenError::Io)?;
            let copied = copy.set_len(bytes.len() as u64).and_then(|()| copy.write(0, &bytes));
            copied.map_err(|error| OpenError::Io(std::io::Error::other(error)))?;
        }
        Database::new(builder().create_with_backend(copy), group, member)
    }

    /// Opens or creates the database on a disk of a test.
    #[cfg(test)]
    pub(crate) fn on(disk: crate::raft::disk::Disk, group: &str, member: &str) -> Result<Database, OpenError> {
        Database::new(builder().create_with_backend(disk), group, member)
    }

    fn new(opened: Result<redb::Database, DatabaseError>, group: &str, member: &str) -> Result<Database, OpenError> {
        let redb = opened.map_err(|error| match error {
            DatabaseError::DatabaseAlreadyOpen | DatabaseError::LockProtocolMismatch => OpenError::InUse,
            DatabaseError::UpgradeRequired(version) => other_version(&format!("file format {version} is too old")),
            // The library has no variant for a newer format.
            DatabaseError::Storage(redb::StorageError::Corrupted(reason)) if reason.contains("file format version") => {
                other_version(&reason)
            }
            DatabaseError::Storage(redb::StorageError::Corrupted(reason)) => OpenError::Damaged(reason),
            DatabaseError::Storage(redb::StorageError::Io(error)) => match error.kind() {
                ErrorKind::InvalidData => OpenError::Foreign("another program".to_owned()),
                ErrorKind::UnexpectedEof => OpenError::Damaged(error.to_string()),
                _ => OpenError::Io(error),
            },
            error => OpenError::Io(std::io::Error::other(error)),
        })?;
        let snapshots = watch::Sender::new(Snapshots::default());
        let (committed, latency) = Default::default();
        let database = Database { redb: RwLock::new(Some(redb)), committed, snapshots, latency };
        let owner = database.claim(group, member).map_err(|failure| OpenError::Damaged(failure.to_string()))?;
        match owner {
            None => Ok(database),
            Some(owner) => Err(OpenError::Foreign(owner)),
        }
    }

    /// Makes an empty database this member's. Returns the owner if it is someone else's.
    fn claim(&self, group: &str, member: &str) -> Result<Option<String>, Failure> {
        let found = self.read(|txn| {
            if txn.list_tables()?.next().is_none() {
                return Ok(None);
            }
            let format = state(txn, "format", |row| row.u32())?;
            let text = |row: &mut Reader<'_>| Ok(String::from_utf8_lossy(row.rest()).into_owned());
            let (group, member) = (state(txn, "group", text)?, state(txn, "member", text)?);
            Ok(Some((format, group, member)))
        })?;
        match found {
            None => self.write(|txn| {
                let mut table = txn.open_table(STATE)?;
                table.insert("format", FORMAT.to_be_bytes().as_slice())?;
                table.insert("group", group.as_bytes())?;
                table.insert("member", member.as_bytes())?;
                txn.open_table(LOG)?;
                Ok(None)
            }),
            Some((Some(FORMAT), Some(its_group), Some(its_member))) => {
                *self.committed.lock() = self.read(|txn| state(txn, "committed", |row| row.position()))?.flatten();
                let stored = self.snapshot()?.map_or(0, |(meta, _)| end(meta.last_log_id.as_ref()));
                self.snapshots.send_modify(|snapshots| snapshots.stored = stored);
                let owner = format!("the member {its_member} of the group {its_group}");
                Ok((its_group != group || its_member != member).then_some(owner))
            }
            Some((Some(format), ..)) if format > FORMAT => Ok(Some(format!("a newer version ({format})"))),
            Some(_) => Ok(Some("another program".to_owned())),
        }
    }
}

fn other_version(reason: &str) -> OpenError {
    OpenError::Foreign(format!("another version of this program ({reason}); start that version"))
}

/// Whether `dir` has a database. Fails if it could be neither opened nor created.
fn exists(dir: &Path) -> Result<bool, OpenError> {
    let path = dir.join(FILE);
    match std::fs::metadata(&path) {
        // The engine would make a new database of it.
        Ok(file) if file.len() == 0 => Err(OpenError::Damaged(format!("{FILE} is empty"))),
        Ok(_) => check_file(&path).map(|()| true).map_err(OpenError::Io),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            check_directory(dir, "controllerStorePath").map(|()| false).map_err(OpenError::Io)
        }
        Err(error) => Err(OpenError::Io(error)),
    }
}

fn builder() -> Builder {
    let mut builder = Builder::new();
    builder.set_cache_size(CACHE).set_check_integrity_on_open(true);
    builder
}

/// Creates an empty database. The file gets its name when it is complete, so a crash leaves no part of one.
fn create(dir: &Path, path: &Path) -> std::io::Result<()> {
    create_dir(dir, sync_dir)?;
    let unfinished = dir.join("raft.redb.new");
    std::fs::File::create(&unfinished)?;
    builder().create(&unfinished).and_then(redb::Database::close).map_err(std::io::Error::other)?;
    std::fs::rename(&unfinished, path)?;
    sync_dir(dir)
}
