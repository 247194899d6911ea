//! A directory with the backups of one store.
//!
//! ```text
//! backup.lock                  locked exclusively by a backup, and shared by readers
//! backup-NUMBER.json           the manifest of each backup
//! backup-NUMBER.hold           empty; this backup does not expire
//! chunks/CRC32-LENGTH-VARIANT  parts of files, shared by the backups; never changed
//! ```
//!
//! Crash: a manifest is renamed into place after its chunks are fsynced, and chunks are removed after the last
//! manifest that names them. So every manifest can be restored. An interrupted backup leaves chunks, which the next one
//! reuses if their bytes are right and removes otherwise.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use config::replace::replace_with;

use super::manifest::{Chunk, Manifest};
use super::pace::Pace;
use super::{create_private_dir, invalid, is_empty};
use crate::ctl::{CtlError, list, read_error};
use crate::dirs::sync_dir;

const LOCK: &str = "backup.lock";
const CHUNKS: &str = "chunks";
const HOLD: &str = "hold";
/// Backups have messages and passwords.
const FILE_MODE: u32 = 0o600;
/// Enough for a log of 10 TB and a million queues.
const MAX_MANIFEST_LEN: u64 = 256 << 20;

/// A backup directory that is locked.
pub(super) struct Repository {
    dir: PathBuf,
    lock: File,
    /// The bytes of the chunks that were added.
    written: u64,
    pub(super) pace: Pace,
}

impl Drop for Repository {
    fn drop(&mut self) {
        // Closing is not enough: a child process that another thread is starting shares the lock until its `exec`.
        let _ = self.lock.unlock();
    }
}

impl Repository {
    /// Opens a directory for a new backup. A missing or empty one becomes a backup directory.
    pub(super) fn create(dir: &Path) -> Result<Repository, CtlError> {
        create_private_dir(dir)?;
        let path = dir.join(LOCK);
        if !is_empty(dir)? && !path.exists() {
            return Err(invalid(dir, "this directory has other files than backups: name an empty one"));
        }
        let lock = File::options().write(true).create(true).truncate(false).mode(FILE_MODE).open(&path);
        let repository = Repository::locked(dir, lock.map_err(|source| read_error(&path, source))?, File::try_lock)?;
        create_private_dir(&dir.join(CHUNKS))?;
        Ok(repository)
    }

    /// Opens a backup directory for reading.
    pub(super) fn open(dir: &Path) -> Result<Repository, CtlError> {
        match File::open(dir.join(LOCK)) {
            Ok(lock) => Repository::locked(dir, lock, File::try_lock_shared),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(invalid(dir, format!("no backups here (a backup directory has a file `{LOCK}`)")))
            }
            Err(source) => Err(read_error(&dir.join(LOCK), source)),
        }
    }

    fn locked(dir: &Path, file: File, lock: fn(&File) -> Result<(), TryLockError>) -> Result<Repository, CtlError> {
        match lock(&file) {
            Ok(()) => Ok(Repository { dir: dir.to_owned(), lock: file, written: 0, pace: Pace::Unlimited }),
            Err(TryLockError::WouldBlock) => Err(invalid(dir, "another store-ctl is using this directory")),
            Err(TryLockError::Error(source)) => Err(read_error(&dir.join(LOCK), source)),
        }
    }

    /// The numbers of the backups, oldest first.
    pub(super) fn numbers(&self) -> Result<Vec<u32>, CtlError> {
        let number = |path: &PathBuf| {
            let number = path.file_name()?.to_str()?.strip_prefix("backup-")?.strip_suffix(".json")?.parse().ok()?;
            (*path == self.manifest_path(number)).then_some(number)
        };
        let mut numbers: Vec<u32> = list(&self.dir)?.iter().filter_map(number).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// The number of the backup that a user has named, by default the newest.
    pub(super) fn select(&self, wanted: Option<u32>) -> Result<u32, CtlError> {
        let numbers = self.numbers()?;
        match (wanted, numbers.last()) {
            (_, None) => Err(invalid(&self.dir, "no backup in this directory is complete")),
            (None, Some(newest)) => Ok(*newest),
            (Some(number), _) if numbers.contains(&number) => Ok(number),
            (Some(number), _) => Err(invalid(&self.dir, format!("there is no backup {number}, only {numbers:?}"))),
        }
    }

    pub(super) fn manifest(&self, number: u32) -> Result<Manifest, CtlError> {
        let (path, mut bytes) = (self.manifest_path(number), Vec::new());
        read_up_to(&path, MAX_MANIFEST_LEN, &mut bytes).map_err(|source| read_error(&path, source))?;
        Manifest::decode(&bytes).map_err(|what| invalid(&path, what))
    }

    /// Completes a backup whose chunks were added.
    pub(super) fn commit(&self, number: u32, manifest: &Manifest) -> Result<(), CtlError> {
        let path = self.manifest_path(number);
        let bytes = manifest.encode().map_err(|what| invalid(&path, what))?;
        if bytes.len() as u64 > MAX_MANIFEST_LEN {
            return Err(invalid(&path, format!("the manifest would exceed the limit of {MAX_MANIFEST_LEN} bytes")));
        }
        let write = |file: &mut File| {
            file.set_permissions(fs::Permissions::from_mode(FILE_MODE))?;
            file.write_all(&bytes)
        };
        sync_dir(&self.dir.join(CHUNKS))
            .and_then(|()| replace_with(&path, write, |_| Ok(())))
            .map_err(|source| read_error(&path, source))
    }

    /// Keeps a backup from expiring.
    pub(super) fn hold(&self, number: u32) -> Result<(), CtlError> {
        let path = self.manifest_path(number).with_extension(HOLD);
        let created = File::options().write(true).create(true).truncate(false).mode(FILE_MODE).open(&path);
        created.and_then(|_| sync_dir(&self.dir)).map_err(|source| read_error(&path, source))
    }

    pub(super) fn is_held(&self, number: u32) -> Result<bool, CtlError> {
        let path = self.manifest_path(number).with_extension(HOLD);
        path.try_exists().map_err(|source| read_error(&path, source))
    }

    /// Removes the holds of backups that were dropped, because their numbers may be used again.
    pub(super) fn remove_unused_holds(&self) -> Result<(), CtlError> {
        for path in list(&self.dir)?.iter().filter(|path| path.extension().is_some_and(|ending| ending == HOLD)) {
            if path.with_extension("json").try_exists().is_ok_and(|exists| !exists) {
                fs::remove_file(path).map_err(|source| read_error(path, source))?;
            }
        }
        Ok(())
    }

    /// Removes the manifests of some backups.
    pub(super) fn remove<'a>(&self, numbers: impl IntoIterator<Item = &'a u32>) -> Result<(), CtlError> {
        for &number in numbers {
            let path = self.manifest_path(number);
            fs::remove_file(&path).map_err(|source| read_error(&path, source))?;
        }
        sync_dir(&self.dir).map_err(|source| read_error(&self.dir, source))
    }

    /// Removes the chunks that no backup needs, and returns the bytes of the others.
    pub(super) fn remove_unused_chunks(&self) -> Result<u64, CtlError> {
        let mut used = BTreeSet::new();
        for number in self.numbers()? {
            used.extend(self.manifest(number)?.chunks().copied());
        }
        for path in list(&self.dir.join(CHUNKS))? {
            if chunk_named(&path).is_some_and(|chunk| !used.contains(&chunk)) {
                fs::remove_file(&path).map_err(|source| read_error(&path, source))?;
            }
        }
        Ok(super::manifest::len_of(&used))
    }

    /// Stores bytes, unless a chunk has them already.
    pub(super) fn add(&mut self, bytes: &[u8]) -> Result<Chunk, CtlError> {
        let mut chunk = Chunk { crc32: crc32fast::hash(bytes), len: bytes.len() as u32, variant: 0 };
        loop {
            let path = self.chunk_path(chunk);
            let error = |source| read_error(&path, source);
            match File::options().write(true).create_new(true).mode(FILE_MODE).open(&path) {
                Ok(file) => {
                    self.pace.write(&file, bytes).map_err(error)?;
                    self.written += bytes.len() as u64;
                    return Ok(chunk);
                }
                Err(source) if source.kind() != io::ErrorKind::AlreadyExists => return Err(error(source)),
                // An interrupted backup may not have fsynced it.
                Err(_) if self.has_bytes(chunk, bytes) => {
                    return File::open(&path).and_then(|file| file.sync_all()).map(|()| chunk).map_err(error);
                }
                Err(_) => chunk.variant += 1,
            }
        }
    }

    /// Whether a chunk can be read, and begins with these bytes.
    pub(super) fn has_bytes(&self, chunk: Chunk, bytes: &[u8]) -> bool {
        let mut stored = Vec::with_capacity(bytes.len());
        self.has(chunk)
            && read_up_to(&self.chunk_path(chunk), bytes.len() as u64, &mut stored).is_ok()
            && stored == bytes
    }

    /// Whether a chunk exists with its length. It is not read.
    pub(super) fn has(&self, chunk: Chunk) -> bool {
        fs::metadata(self.chunk_path(chunk)).is_ok_and(|found| found.len() == u64::from(chunk.len))
    }

    /// Reads a chunk into `buffer`, and checks it. After an error `buffer` has the bytes that could be read.
    pub(super) fn read(&self, chunk: Chunk, buffer: &mut Vec<u8>) -> Result<(), CtlError> {
        let path = self.chunk_path(chunk);
        read_up_to(&path, u64::from(chunk.len) + 1, buffer).map_err(|source| read_error(&path, source))?;
        if buffer.len() != chunk.len as usize || crc32fast::hash(buffer) != chunk.crc32 {
            return Err(invalid(&path, "the chunk is corrupt: its length or checksum does not match"));
        }
        Ok(())
    }

    /// The bytes of the chunks that were added.
    pub(super) fn written(&self) -> u64 {
        self.written
    }

    pub(super) fn manifest_path(&self, number: u32) -> PathBuf {
        self.dir.join(format!("backup-{number:06}.json"))
    }

    pub(super) fn chunk_path(&self, Chunk { crc32, len, variant }: Chunk) -> PathBuf {
        self.dir.join(CHUNKS).join(format!("{crc32:08x}-{len}-{variant}"))
    }
}

fn chunk_named(path: &Path) -> Option<Chunk> {
    let (crc32, rest) = path.file_name()?.to_str()?.split_once('-')?;
    let (len, variant) = rest.split_once('-')?;
    Some(Chunk { crc32: u32::from_str_radix(crc32, 16).ok()?, len: len.parse().ok()?, variant: variant.parse().ok()? })
}

fn read_up_to(path: &Path, limit: u64, buffer: &mut Vec<u8>) -> io::Result<()> {
    buffer.clear();
    // Opening a pipe would block.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let file = File::open(path)?;
    let len = (&file).take(limit).read_to_end(buffer)?;
    // A backup's pages must not displace those of a broker.
    platform::evict(&file, 0..len as u64);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_the_lock() {
        let dir = tempfile::tempdir().unwrap();
        let repository = Repository::create(dir.path()).unwrap();
        let _inherited = repository.lock.try_clone().unwrap();
        assert!(Repository::open(dir.path()).is_err());
        drop(repository);
        assert!(Repository::open(dir.path()).is_ok());
    }
}
