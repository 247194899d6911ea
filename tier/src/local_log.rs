//! The commit log that a tier is compared with: that of an open store, or only its files.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use config::MessageStoreConfig;
use store::{ReadError, Store};

use crate::error::{Error, Result};
use crate::format::LastRecord;

/// This many zeros count as the unwritten rest of a file.
const UNWRITTEN_BYTES: usize = 4096;
/// A record repeats its log offset here.
const OFFSET_FIELD: std::ops::Range<usize> = 28..36;

/// The methods may block on the disk.
pub(crate) trait LocalLog {
    fn start(&self) -> u64;
    fn is_empty(&self) -> bool;
    /// Whether the log is shorter than a log with this end and this last record.
    fn ends_before(&self, end: u64, last: Option<LastRecord>) -> bool;
    /// Whether the log has something else in the place of a record.
    fn contradicts(&self, record: LastRecord) -> bool;
}

impl LocalLog for Store {
    fn start(&self) -> u64 {
        self.log_range().start
    }

    fn is_empty(&self) -> bool {
        self.log_range().is_empty()
    }

    fn ends_before(&self, end: u64, _: Option<LastRecord>) -> bool {
        self.log_range().end < end
    }

    fn contradicts(&self, record: LastRecord) -> bool {
        match self.record(record.offset) {
            Ok(local) => LastRecord::new(record.offset, &local) != record,
            Err(ReadError::NoRecord) => self.corrupt_range_at(record.offset).is_none(),
            // It was deleted meanwhile, or the tier has the only intact copy.
            Err(_) => false,
        }
    }
}

/// The files of a commit log by their first offset. They are read without the store's lock.
pub(crate) struct LogFiles(BTreeMap<u64, PathBuf>);

impl LogFiles {
    pub(crate) fn open(config: &MessageStoreConfig) -> Result<LogFiles> {
        let mut files = BTreeMap::new();
        for dir in
            config.commit_log_dirs().into_iter().chain(config.read_only_commit_log_dirs()).filter(|it| it.exists())
        {
            let entries = dir.read_dir().map_err(|error| Error::Local(format!("{}: {error}", dir.display())))?;
            files.extend(
                entries.flatten().filter_map(|it| Some((it.file_name().to_str()?.parse::<u64>().ok()?, it.path()))),
            );
        }
        Ok(LogFiles(files))
    }

    pub(crate) fn file_starts(&self) -> impl DoubleEndedIterator<Item = u64> {
        self.0.keys().copied()
    }

    /// The record that begins at an offset.
    pub(crate) fn read(&self, offset: u64) -> Option<Vec<u8>> {
        let header = self.bytes(offset, OFFSET_FIELD.end)?;
        let len = u32::from_be_bytes(*header.first_chunk()?) as usize;
        (header.get(OFFSET_FIELD)? == offset.to_be_bytes()).then(|| self.bytes(offset, len))?
    }

    /// Reads `len` bytes, or fewer at the end of a file.
    fn bytes(&self, offset: u64, len: usize) -> Option<Vec<u8>> {
        let (start, path) = self.0.range(..=offset).next_back()?;
        let (file, position) = (File::open(path).ok()?, offset - start);
        let mut bytes = vec![0; file.metadata().ok()?.len().checked_sub(position)?.min(len as u64) as usize];
        file.read_exact_at(&mut bytes, position).ok().map(|()| bytes)
    }

    fn is_unwritten(&self, offset: u64) -> bool {
        self.bytes(offset, UNWRITTEN_BYTES).is_none_or(|bytes| bytes.iter().all(|byte| *byte == 0))
    }
}

impl LocalLog for LogFiles {
    fn start(&self) -> u64 {
        self.file_starts().next().unwrap_or(0)
    }

    fn is_empty(&self) -> bool {
        self.file_starts().all(|start| self.is_unwritten(start))
    }

    fn ends_before(&self, _: u64, last: Option<LastRecord>) -> bool {
        last.is_some_and(|last| last.offset >= self.start() && self.is_unwritten(last.offset))
    }

    fn contradicts(&self, record: LastRecord) -> bool {
        self.read(record.offset).is_none_or(|local| LastRecord::new(record.offset, &local) != record)
    }
}
