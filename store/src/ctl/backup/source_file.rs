//! An open file of the store that is backed up. It stays readable when the broker deletes or replaces it.

use std::fs::{self, File, Metadata};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::invalid;
use super::manifest::{CHUNK_LEN, Chunk, StoredFile};
use super::repository::Repository;
use crate::ctl::{CtlError, list, read_error, scan};
use crate::record::Checksums;
use crate::segment::{ColdPages, offset_of};

pub(super) struct SourceFile {
    pub(super) path: PathBuf,
    file: File,
    /// From the time when it was opened.
    metadata: Metadata,
}

impl SourceFile {
    /// Returns `None` if the file does not exist.
    pub(super) fn open(path: &Path) -> Result<Option<SourceFile>, CtlError> {
        match File::open(path).and_then(|file| Ok((file.metadata()?, file))) {
            Ok((metadata, file)) => Ok(Some(SourceFile { path: path.to_owned(), file, metadata })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(read_error(path, source)),
        }
    }

    /// Opens the files that are named by an offset, in its order. Retention may delete the first ones meanwhile, so
    /// they are opened last: this leaves no gap.
    pub(super) fn open_sequence(dirs: &[PathBuf]) -> Result<Vec<(u64, SourceFile)>, CtlError> {
        let mut files = Vec::new();
        for (base, path) in list_sequence(dirs)?.into_iter().rev() {
            // A file that is being created is empty.
            files.extend(SourceFile::open(&path)?.filter(|file| file.len() > 0).map(|file| (base, file)));
        }
        files.reverse();
        Ok(files)
    }

    pub(super) fn len(&self) -> u64 {
        self.metadata.len()
    }

    /// Whether its path still names this file.
    pub(super) fn is_in_place(&self) -> bool {
        fs::metadata(&self.path).is_ok_and(|now| identity(&now) == identity(&self.metadata))
    }

    /// Whether it is in place, with the same length and modification time.
    pub(super) fn is_unchanged(&self) -> bool {
        let state = |metadata: &Metadata| (identity(metadata), metadata.len(), metadata.modified().ok());
        fs::metadata(&self.path).is_ok_and(|now| state(&now) == state(&self.metadata))
    }

    /// Reads `len` bytes at a position into `buffer`.
    pub(super) fn read(&self, at: u64, len: usize, buffer: &mut Vec<u8>) -> Result<(), CtlError> {
        buffer.resize(len, 0);
        self.file.read_exact_at(buffer, at).map_err(|source| self.error(source))
    }

    /// Returns the pages before `end` that are not in the page cache.
    pub(super) fn cold_pages(&self, end: u64) -> ColdPages {
        ColdPages::of(&self.file, end.min(self.len()) as usize)
    }

    /// Evicts the pages that a read has brought into the page cache, unless the broker has mapped them since.
    pub(super) fn evict(&self, cold: &ColdPages, read: Range<u64>) {
        for range in cold.to_evict(read.start as usize..read.end as usize) {
            platform::evict(&self.file, range.start as u64..range.end as u64);
        }
    }

    /// As [`scan::next_intact`], in a log file that begins at `base`.
    pub(super) fn next_intact(
        &self,
        base: u64,
        search: Range<u64>,
        checksums: Checksums,
    ) -> Result<Option<u64>, CtlError> {
        scan::next_intact(&self.file, base..base + self.len(), search, checksums).map_err(|source| self.error(source))
    }

    fn error(&self, source: io::Error) -> CtlError {
        match source.kind() {
            io::ErrorKind::UnexpectedEof => invalid(&self.path, "the file was truncated during the backup"),
            _ => read_error(&self.path, source),
        }
    }

    /// Stores the bytes before `end`. The chunks begin where those of the `previous` backup of the file do, as long as
    /// they are the same, so that only appended bytes are new.
    pub(super) fn store(
        &self,
        end: u64,
        previous: &[Chunk],
        repository: &mut Repository,
    ) -> Result<Vec<Chunk>, CtlError> {
        let (mut chunks, mut at, mut buffer) = (Vec::new(), 0, Vec::new());
        for &chunk in previous {
            if at + u64::from(chunk.len) > end {
                break;
            }
            self.read(at, chunk.len as usize, &mut buffer)?;
            if crc32fast::hash(&buffer) != chunk.crc32 || !repository.has_bytes(chunk, &buffer) {
                break;
            }
            chunks.push(chunk);
            at += u64::from(chunk.len);
        }
        chunks.extend(self.store_range(at..end, repository)?);
        Ok(chunks)
    }

    /// Stores the bytes at some positions.
    pub(super) fn store_range(&self, range: Range<u64>, repository: &mut Repository) -> Result<Vec<Chunk>, CtlError> {
        let (mut chunks, mut buffer) = (Vec::new(), Vec::new());
        for at in range.clone().step_by(CHUNK_LEN) {
            self.read(at, (range.end - at).min(CHUNK_LEN as u64) as usize, &mut buffer)?;
            chunks.push(repository.add(&buffer)?);
        }
        Ok(chunks)
    }

    /// Its path in the store below `root`.
    pub(super) fn name(&self, root: &Path) -> Result<&str, CtlError> {
        let name = self.path.strip_prefix(root).ok().and_then(Path::to_str);
        name.ok_or_else(|| invalid(&self.path, "the name is not UTF-8"))
    }

    /// Its entry in a manifest.
    pub(super) fn stored_as(&self, name: &str, chunks: Vec<Chunk>) -> StoredFile {
        let modified = self.metadata.modified().unwrap_or(SystemTime::UNIX_EPOCH).max(SystemTime::UNIX_EPOCH);
        StoredFile { path: name.to_owned(), len: self.len(), mode: self.metadata.mode() & 0o777, modified, chunks }
    }
}

/// The entries of some directories that are named by an offset, in its order.
pub(super) fn list_sequence(dirs: &[PathBuf]) -> Result<Vec<(u64, PathBuf)>, CtlError> {
    let mut files = Vec::new();
    for dir in dirs {
        files.extend(list(dir)?.into_iter().filter_map(|path| Some((offset_of(&path).ok()?, path))));
    }
    files.sort();
    Ok(files)
}

/// The directories in a directory. One that is being deleted is skipped; one that cannot be inspected is an error.
pub(super) fn list_dirs(dir: &Path) -> Result<Vec<PathBuf>, CtlError> {
    let mut dirs = Vec::new();
    for path in list(dir)? {
        if metadata_of(&path)?.is_some_and(|found| found.is_dir()) {
            dirs.push(path);
        }
    }
    Ok(dirs)
}

/// Returns `None` if nothing has this path.
pub(super) fn metadata_of(path: &Path) -> Result<Option<Metadata>, CtlError> {
    match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        found => found.map(Some).map_err(|source| read_error(path, source)),
    }
}

fn identity(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}
