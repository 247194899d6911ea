//! Reads index files in parts.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::{CtlError, list, read_error};
use crate::index::Geometry;

const HEADER_BYTES: usize = 40;
const SLOT_BYTES: usize = 4;
const ENTRY_BYTES: usize = 20;

/// An open index file.
#[derive(Debug)]
pub(super) struct IndexFile {
    pub(super) path: PathBuf,
    pub(super) header: IndexHeader,
    file: File,
    geometry: Geometry,
}

#[derive(Debug, Default)]
pub(super) struct IndexHeader {
    pub(super) begin_timestamp: i64,
    pub(super) end_timestamp: i64,
    pub(super) begin_phys: i64,
    pub(super) end_phys: i64,
    pub(super) slot_count: i32,
    pub(super) count: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IndexEntry {
    pub(super) hash: i32,
    pub(super) phys: i64,
    pub(super) seconds: i32,
    pub(super) older: u32,
}

impl IndexFile {
    /// The files of a directory, oldest first.
    pub(super) fn all(dir: &Path, geometry: Geometry) -> Result<Vec<IndexFile>, CtlError> {
        list(dir)?.into_iter().filter(|path| path.is_file()).map(|path| IndexFile::open(path, geometry)).collect()
    }

    fn open(path: PathBuf, geometry: Geometry) -> Result<IndexFile, CtlError> {
        let error = |source| read_error(&path, source);
        let file = File::open(&path).map_err(error)?;
        let len = file.metadata().map_err(error)?.len();
        if len != geometry.file_len() as u64 {
            let what = format!(
                "{len} bytes, but with {} slots and {} entries it must have {} (give the broker's configuration with --conf)",
                geometry.slots,
                geometry.capacity,
                geometry.file_len()
            );
            return Err(CtlError::Bad { path, what });
        }
        let mut index = IndexFile { path, header: IndexHeader::default(), file, geometry };
        index.read_header()?;
        Ok(index)
    }

    pub(super) fn read_header(&mut self) -> Result<(), CtlError> {
        let head = self.read(0, HEADER_BYTES)?;
        let long = |at: usize| head[at..].first_chunk().map_or(0, |bytes| i64::from_be_bytes(*bytes));
        let int = |at: usize| head[at..].first_chunk().map_or(0, |bytes| i32::from_be_bytes(*bytes));
        self.header = IndexHeader {
            begin_timestamp: long(0),
            end_timestamp: long(8),
            begin_phys: long(16),
            end_phys: long(24),
            slot_count: int(32),
            count: int(36),
        };
        Ok(())
    }

    /// Returns the number after that of the last entry. The first entry has the number 1.
    pub(super) fn used(&self) -> u32 {
        u32::try_from(self.header.count).unwrap_or(0).min(self.geometry.capacity)
    }

    /// Returns the bytes of the hash table. A slot has the big-endian number of its newest entry.
    pub(super) fn slots(&self) -> Result<Vec<u8>, CtlError> {
        self.read(HEADER_BYTES, self.geometry.slots as usize * SLOT_BYTES)
    }

    pub(super) fn entries(&self, numbers: Range<u32>) -> Result<Vec<IndexEntry>, CtlError> {
        let start = HEADER_BYTES + self.geometry.slots as usize * SLOT_BYTES + numbers.start as usize * ENTRY_BYTES;
        let decode = |bytes: &[u8; ENTRY_BYTES]| {
            let word = |at: usize| bytes[at..].first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes));
            let phys = (i64::from(word(4)) << 32) | i64::from(word(8));
            IndexEntry { hash: word(0) as i32, phys, seconds: word(12) as i32, older: word(16) }
        };
        Ok(self.read(start, numbers.len() * ENTRY_BYTES)?.as_chunks().0.iter().map(decode).collect())
    }

    fn read(&self, at: usize, len: usize) -> Result<Vec<u8>, CtlError> {
        let mut bytes = vec![0; len];
        self.file.read_exact_at(&mut bytes, at as u64).map_err(|source| read_error(&self.path, source))?;
        Ok(bytes)
    }
}
