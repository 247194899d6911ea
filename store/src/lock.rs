//! The file `lock`: one broker a store.
//!
//! The lock is an fcntl byte lock, as that of Java's `FileChannel.tryLock`, so that a Java broker and this one
//! exclude each other. Such a lock belongs to the process: a second store in the same process would get it too, and
//! closing any descriptor of the file releases it. The open stores of this process are therefore listed here as
//! well.
//!
//! The content is `lock` or a *mark*, see [`crate::Store::set_marked`]. Java and releases without marks write `lock` at
//! every startup.

use std::collections::HashSet;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use parking_lot::Mutex;
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::process::{FlockType, fcntl_getlk};

use crate::error::{StoreError, io_error};

const UNMARKED: &[u8; 4] = b"lock";
const MARKED: &[u8; 4] = b"mark";

/// Device and inode of every lock file that this process holds.
static HELD: LazyLock<Mutex<HashSet<(u64, u64)>>> = LazyLock::new(Mutex::default);

/// Holds the store until it is dropped.
#[derive(Debug)]
pub struct StoreLock {
    id: (u64, u64),
    path: PathBuf,
    is_marked: bool,
    // Closing the file releases the lock.
    file: Option<File>,
}

impl StoreLock {
    /// Locks the store in a root directory.
    ///
    /// # Errors
    /// [`StoreError::Locked`] when another store has it, or the system's refusal.
    pub fn take(root: &Path) -> Result<StoreLock, StoreError> {
        let path = root.join("lock");
        let io_error = |source| StoreError::Io { path: path.clone(), source };
        let mut held = HELD.lock();
        if std::fs::metadata(&path).is_ok_and(|meta| held.contains(&(meta.dev(), meta.ino()))) {
            return Err(StoreError::Locked { path });
        }
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path).map_err(io_error)?;
        fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive).map_err(|error| match io::Error::from(error) {
            error if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::PermissionDenied) => {
                StoreError::Locked { path: path.clone() }
            }
            error => io_error(error),
        })?;
        let mut content = [0; MARKED.len()];
        let is_marked = file.read_exact_at(&mut content, 0).is_ok() && content == *MARKED;
        if !is_marked {
            file.write_all_at(UNMARKED, 0).map_err(io_error)?;
        }
        let meta = file.metadata().map_err(io_error)?;
        let id = (meta.dev(), meta.ino());
        held.insert(id);
        Ok(StoreLock { id, path, is_marked, file: Some(file) })
    }

    pub(crate) fn is_marked(&self) -> bool {
        self.is_marked
    }

    pub(crate) fn set_marked(&mut self, marked: bool) -> Result<(), StoreError> {
        if let Some(file) = self.file.as_ref().filter(|_| marked != self.is_marked) {
            let written = file.write_all_at(if marked { MARKED } else { UNMARKED }, 0).and_then(|()| file.sync_data());
            written.map_err(|source| io_error(&self.path, source))?;
            self.is_marked = marked;
        }
        Ok(())
    }

    /// Whether a broker has the store open. The lock is not taken, and no file is created.
    pub fn is_held(root: &Path) -> bool {
        let path = root.join("lock");
        // Closing the file would release a lock of this process.
        let held = HELD.lock();
        std::fs::metadata(&path).is_ok_and(|meta| held.contains(&(meta.dev(), meta.ino())))
            || File::open(&path)
                .is_ok_and(|file| matches!(fcntl_getlk(file, &FlockType::WriteLock.into()), Ok(Some(_))))
    }
}

impl Drop for StoreLock {
    fn drop(&mut self) {
        let mut held = HELD.lock();
        drop(self.file.take());
        held.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let lock = StoreLock::take(dir.path()).unwrap();
        assert!(matches!(StoreLock::take(dir.path()), Err(StoreError::Locked { .. })));
        assert_eq!(std::fs::read(dir.path().join("lock")).unwrap(), b"lock");
        drop(lock);
        drop(StoreLock::take(dir.path()).unwrap());
    }
}
